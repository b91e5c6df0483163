//! The results of comparing or copying one kind of object.

use crate::Kind;
use crate::object::Omission;

/// Maximum number of names that are kept, so that a report about a million keys stays small.
const NAMES_MAX: usize = 1000;

/// A bounded list of object names, with the total count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    /// The total number of names.
    pub count: usize,
    /// The first 1000 names.
    pub first: Vec<String>,
}

impl Names {
    /// Adds a name.
    pub(crate) fn push(&mut self, name: &str) {
        self.count += 1;
        if self.first.len() < NAMES_MAX {
            self.first.push(name.to_owned());
        }
    }

    /// Appends the names of another list.
    pub(crate) fn append(&mut self, other: Names) {
        let space = NAMES_MAX - self.first.len();
        self.count += other.count;
        self.first.extend(other.first.into_iter().take(space));
    }
}

impl<'a> Extend<&'a str> for Names {
    fn extend<T: IntoIterator<Item = &'a str>>(&mut self, names: T) {
        names.into_iter().for_each(|name| self.push(name));
    }
}

/// The objects of one kind that were written, or that a plan would write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// Whether this is a plan: nothing was written yet.
    pub is_plan: bool,
    /// Objects that the new side did not have.
    pub created: Names,
    /// Objects of which the new side had another version.
    pub changed: Names,
    /// Copies of objects that the old side no longer has.
    pub deleted: Names,
    /// Number of objects that were the same on both sides.
    pub same: usize,
    /// Objects that belong to the new side alone, and stay as they are.
    pub only_new: Names,
    /// Objects of the old side that are not copied on purpose.
    pub left_out: Vec<Omission>,
    /// Objects of the old side that cannot be copied.
    pub failed: Vec<Omission>,
    /// Number of keys that are locked on the old side.
    pub locked: usize,
}

impl Tally {
    /// Number of objects that are identical on both sides.
    pub fn present(&self) -> usize {
        if self.is_plan {
            self.same
        } else {
            self.copied() + self.same
        }
    }

    /// Number of objects that are copied.
    pub(crate) fn copied(&self) -> usize {
        self.created.count + self.changed.count
    }

    /// Number of objects of the old side.
    pub fn total(&self) -> usize {
        self.copied() + self.same + self.left_out.len() + self.failed.len()
    }

    /// Number of writes.
    pub fn writes(&self) -> usize {
        self.copied() + self.deleted.count
    }

    /// Adds the counts and names of another tally.
    pub(crate) fn append(&mut self, other: Tally) {
        self.created.append(other.created);
        self.changed.append(other.changed);
        self.deleted.append(other.deleted);
        self.same += other.same;
        self.only_new.append(other.only_new);
        self.left_out.extend(other.left_out);
        self.failed.extend(other.failed);
        self.locked += other.locked;
    }
}

/// The tallies of all kinds that were asked for.
pub type Tallies = Vec<(Kind, Tally)>;

/// Receives progress updates and messages during a migration.
pub trait Observer {
    /// `done` of about `total` objects of a kind are finished.
    fn progress(&self, kind: Kind, done: usize, total: usize);
    /// Reports a message for the user.
    fn note(&self, text: &str);
}

/// Number of objects that cannot be copied.
pub fn failed_count(tallies: &Tallies) -> usize {
    tallies.iter().map(|(_, tally)| tally.failed.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_that_a_dry_run_would_create_do_not_count_as_present() {
        let mut tally = Tally {
            is_plan: true,
            same: 2,
            ..Tally::default()
        };
        tally.created.extend(["a", "b", "c"]);
        assert_eq!((tally.present(), tally.total()), (2, 5));
        tally.is_plan = false;
        assert_eq!((tally.present(), tally.total()), (5, 5));
    }

    #[test]
    fn all_names_are_counted_but_only_the_first_1000_are_kept() {
        let mut names = Names::default();
        for n in 0..NAMES_MAX {
            names.push(&n.to_string());
        }
        let more = names.clone();
        names.append(more);
        names.extend(["last"]);
        assert_eq!(
            (names.count, names.first.len()),
            (2 * NAMES_MAX + 1, NAMES_MAX)
        );
    }
}
