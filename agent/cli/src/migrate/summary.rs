//! Formats the results of a comparison or a copy. Pure.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::{escape, table};
use agent_migrate::{Kind, Names, Omission, Tallies, Tally};

/// Maximum number of names in a line that lists objects omitted for the same reason.
const NAMES_MAX: usize = 5;

/// Whether a comparison found objects that need to be written or cannot be copied.
pub(super) fn differs(tally: &Tally) -> bool {
    tally.writes() > 0 || !tally.failed.is_empty()
}

/// Formats what a copy would write. With `has_names`, also lists the objects by name.
pub(super) fn plan(plan: &Tallies, has_names: bool) -> String {
    let header = [
        "Kind",
        "To create",
        "To change",
        "To delete",
        "Same",
        "Only new",
        "Left out",
    ];
    let mut text = counts(plan, header, |tally| {
        [tally.only_new.count, tally.left_out.len()]
    });
    if has_names {
        for (kind, tally) in plan {
            list(
                &mut text,
                *kind,
                "missing in the new cluster",
                &tally.created,
            );
            list(&mut text, *kind, "different", &tally.changed);
            list(
                &mut text,
                *kind,
                "no longer in the old cluster",
                &tally.deleted,
            );
            list(&mut text, *kind, "only in the new cluster", &tally.only_new);
        }
    }
    add_omissions(&mut text, plan);
    text
}

/// Formats what a copy has written.
pub(super) fn result(result: &Tallies) -> String {
    let header = [
        "Kind", "Created", "Changed", "Deleted", "Same", "Left out", "Failed",
    ];
    let mut text = counts(result, header, |tally| {
        [tally.left_out.len(), tally.failed.len()]
    });
    let locked: usize = result.iter().map(|(_, tally)| tally.locked).sum();
    add_omissions(&mut text, result);
    text.push_str("Sessions and locks are not copied");
    if locked > 0 {
        let _ = write!(text, ": {locked} keys are locked in the old cluster");
    }
    text.push('\n');
    text
}

/// Formats the number of writes, and the objects that failed.
pub(crate) fn brief(result: &Tallies) -> String {
    let writes = |(_, tally): &(Kind, Tally)| {
        tally.created.count + tally.changed.count + tally.deleted.count
    };
    let mut text = format!(
        "Copied {} changes.\n",
        result.iter().map(writes).sum::<usize>()
    );
    let mut failures = result.clone();
    for (_, tally) in &mut failures {
        tally.left_out.clear();
    }
    add_omissions(&mut text, &failures);
    text
}

/// Formats a table with a row for each kind: the counts of created, changed, deleted and unchanged objects, and the two counts
/// from `further`.
fn counts(tallies: &Tallies, header: [&str; 7], further: fn(&Tally) -> [usize; 2]) -> String {
    let mut rows = vec![table::row(header)];
    for (kind, tally) in tallies {
        let Tally {
            created,
            changed,
            deleted,
            same,
            ..
        } = tally;
        let first = [created.count, changed.count, deleted.count, *same];
        let mut row = vec![kind.objects().to_owned()];
        row.extend(
            first
                .into_iter()
                .chain(further(tally))
                .map(|count| count.to_string()),
        );
        rows.push(row);
    }
    table::print(&rows)
}

/// Appends a line for each name.
fn list(text: &mut String, kind: Kind, what: &str, names: &Names) {
    for name in &names.first {
        let _ = writeln!(text, "{}: {what}: {}", kind.name(), escape::line(name));
    }
    let more = names.count - names.first.len();
    if more > 0 {
        let _ = writeln!(text, "{}: {what}: {more} more", kind.name());
    }
}

/// Appends a line for each reason why objects are not copied.
fn add_omissions(text: &mut String, tallies: &Tallies) {
    for (kind, tally) in tallies {
        for (what, omissions) in [("Left out", &tally.left_out), ("Failed", &tally.failed)] {
            for (reason, names) in by_reason(omissions) {
                let shown: Vec<_> = names
                    .iter()
                    .take(NAMES_MAX)
                    .map(|name| escape::line(name))
                    .collect();
                let more = match names.len() - shown.len() {
                    0 => String::new(),
                    more => format!(" and {more} more"),
                };
                let kind = kind.name();
                let names = shown.join(", ");
                let reason = escape::line(reason);
                let _ = writeln!(text, "{what}: {kind} {names}{more}: {reason}");
            }
        }
    }
}

fn by_reason(omissions: &[Omission]) -> BTreeMap<&str, Vec<&str>> {
    let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Omission { name, reason } in omissions {
        reasons.entry(reason).or_default().push(name);
    }
    reasons
}

/// Formats all tallies as JSON.
pub(super) fn json(tallies: &Tallies) -> String {
    let omissions = |omissions: &[Omission]| -> Vec<Value> {
        let omissions = omissions.iter();
        let shown =
            omissions.map(|omission| json!({"Name": omission.name, "Reason": omission.reason}));
        shown.collect()
    };
    let names = |names: &Names| json!({"Count": names.count, "Names": names.first});
    let kinds = tallies.iter().map(|(kind, tally)| {
        let shown = json!({
            "Created": names(&tally.created),
            "Changed": names(&tally.changed),
            "Deleted": names(&tally.deleted),
            "OnlyNew": names(&tally.only_new),
            "Same": tally.same,
            "Locked": tally.locked,
            "LeftOut": omissions(&tally.left_out),
            "Failed": omissions(&tally.failed),
        });
        (kind.name().to_owned(), shown)
    });
    let kinds: serde_json::Map<_, _> = kinds.collect();
    format!("{:#}\n", Value::Object(kinds))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tallies() -> Tallies {
        let mut tally = Tally {
            same: 3,
            locked: 2,
            ..Tally::default()
        };
        tally.created = Names {
            count: 1001,
            first: vec!["a\u{1b}".to_owned()],
        };
        tally.only_new = Names {
            count: 1,
            first: vec!["own".to_owned()],
        };
        let omission = |name: usize| Omission {
            name: name.to_string(),
            reason: "why".to_owned(),
        };
        tally.left_out = (1..=7).map(omission).collect();
        vec![(Kind::Keys, tally)]
    }

    #[test]
    fn plan_summary_shows_counts_and_lists_object_names_on_request() {
        let counts = "Kind  To create  To change  To delete  Same  Only new  Left out\n\
                      keys  1001       0          0          3     1         7\n";
        let reasons = "Left out: keys 1, 2, 3, 4, 5 and 2 more: why\n";
        assert_eq!(plan(&tallies(), false), format!("{counts}{reasons}"));
        let names = "keys: missing in the new cluster: a\\u{1b}\n\
                     keys: missing in the new cluster: 1000 more\n\
                     keys: only in the new cluster: own\n";
        assert_eq!(plan(&tallies(), true), format!("{counts}{names}{reasons}"));
    }

    #[test]
    fn migration_summary_says_that_locks_are_not_copied() {
        let text = result(&tallies());
        let wanted = "Sessions and locks are not copied: 2 keys are locked in the old cluster\n";
        assert!(text.ends_with(wanted), "{text}");
    }

    #[test]
    fn json_summary_includes_every_count() {
        let value: Value = serde_json::from_str(&json(&tallies())).unwrap();
        assert_eq!(value["keys"]["Created"]["Count"], 1001);
        assert_eq!(value["keys"]["Locked"], 2);
        assert_eq!(value["keys"]["LeftOut"][6]["Name"], "7");
    }
}
