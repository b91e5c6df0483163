//! What a comparison or a copy of a kind came to.

use crate::Kind;
use crate::object::Omission;

/// Most names that are kept, so that a report about a million keys stays small.
const NAMES_MAX: usize = 1000;

/// Names of objects: the number of all, and the first ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    /// Number of all.
    pub count: usize,
    /// The first thousand.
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

    /// Adds all of another collection.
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

/// What was written for a kind, or is to be written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// Whether this is a plan: nothing was written yet.
    pub is_plan: bool,
    /// Objects that the new side did not have.
    pub created: Names,
    /// Objects of which the new side had another version.
    pub changed: Names,
    /// Copies of what the old side no longer has.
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
    /// Number of objects that the new side has as the old side has them.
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

    /// Adds what was found in another part.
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

/// Sees how the work goes on.
pub trait Observer {
    /// `done` of about `total` objects of a kind are finished.
    fn progress(&self, kind: Kind, done: usize, total: usize);
    /// Something that the user should know.
    fn note(&self, text: &str);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_objects_are_not_present_yet() {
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
    fn all_names_are_counted_and_some_kept() {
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
