//! The report that other programs read. Pure.

use serde_json::{Map, Value, json};

use crate::{Kind, Tally};

/// Maximum size of the report, which is Kubernetes' limit for a container's termination message.
const BYTES_MAX: usize = 4096;
/// Maximum number of characters of a message in the report.
const TEXT_MAX: usize = 500;

/// The phase of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Objects are compared and copied.
    Copying,
    /// The initial copy is complete, and changes are being copied.
    Following,
    /// The copy is complete.
    Done,
    /// Something was not copied.
    Failed,
}

impl Phase {
    fn name(self) -> &'static str {
        match self {
            Phase::Copying => "copying",
            Phase::Following => "following",
            Phase::Done => "done",
            Phase::Failed => "failed",
        }
    }
}

/// The report as JSON. It names as many objects that were left out as fit.
pub fn report(phase: Phase, message: &str, tallies: &[(Kind, Tally)]) -> String {
    let kinds = tallies.iter().map(|(kind, tally)| {
        let counts = json!({
            "total": tally.total(), "written": tally.present(), "left_out": tally.left_out.len()
        });
        (kind.name().to_owned(), counts)
    });
    let mut report = json!({
        "phase": phase.name(),
        "message": shortened(message),
        "kinds": kinds.collect::<Map<String, Value>>(),
        "left_out": [],
    });

    let mut size = report.to_string().len();
    let omissions = tallies.iter().flat_map(|(kind, tally)| {
        // List failures first, because they matter most to the reader.
        let all = tally.failed.iter().chain(&tally.left_out);
        all.map(|omission| {
            shortened(&format!(
                "{} {}: {}",
                kind.name(),
                omission.name,
                omission.reason
            ))
        })
    });

    let mut named = Vec::new();
    for text in omissions {
        let text = Value::String(text);
        size += text.to_string().len() + 1;
        if size > BYTES_MAX {
            break;
        }
        named.push(text);
    }
    report["left_out"] = Value::Array(named);
    report.to_string()
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_MAX) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Omission;

    #[test]
    fn migration_status_has_the_expected_json_format() {
        let mut tally = Tally {
            same: 2,
            ..Tally::default()
        };
        tally.created.extend(["a", "b", "c"]);
        tally.left_out.push(Omission {
            name: "x".to_owned(),
            reason: "why".to_owned(),
        });
        let report = report(Phase::Done, "all copied", &[(Kind::Keys, tally)]);
        let report: Value = serde_json::from_str(&report).unwrap();
        let wanted = json!({
            "phase": "done",
            "message": "all copied",
            "kinds": {"keys": {"total": 6, "written": 5, "left_out": 1}},
            "left_out": ["keys x: why"],
        });
        assert_eq!(report, wanted);
    }

    #[test]
    fn migration_status_fits_into_a_termination_message() {
        let omission = Omission {
            name: "\"é\u{1b}".repeat(200),
            reason: "x".repeat(10_000),
        };
        let tally = Tally {
            left_out: vec![omission; 100],
            ..Tally::default()
        };
        let tallies = Kind::ALL.map(|kind| (kind, tally.clone()));
        let report = report(Phase::Failed, &"\u{1b}".repeat(10_000), &tallies);
        assert!(report.len() <= BYTES_MAX, "{}", report.len());
        let report: Value = serde_json::from_str(&report).unwrap();
        assert_eq!(report["kinds"]["keys"]["left_out"], 100);
    }
}
