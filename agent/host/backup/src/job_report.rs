//! The report of a Kubernetes Job. The kubelet publishes it as the termination message of the Job's container.
//!
//! The kubelet truncates a message at 4,096 bytes. The limit is lower if the pod has more than three containers, because they
//! share 12 KiB. A truncated report cannot be parsed, so this module shortens free-form texts to make the report fit. Numbers,
//! the checksum and the names of old snapshots are never shortened. The most important fields come first, in case the report is
//! truncated anyway.

use jiff::Timestamp;
use serde_json::{Value, json};

use agent_types::escape;

/// Maximum size of a report in bytes, which is one container's share in a pod with six containers.
const BYTES_MAX: usize = 2048;
/// Minimum length in bytes to which a text is shortened.
const TEXT_BYTES_MIN: usize = 80;
/// Marks the place where a text was shortened.
const MARK: &str = " [...] ";

/// The result of a job that saved or restored a snapshot.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Log index of the last command in the snapshot.
    pub index: u64,
    /// Term of the leader that took the snapshot.
    pub term: u64,
    /// Size in bytes.
    pub size: usize,
    /// SHA-256 checksum.
    pub sha256: String,
    /// Where the snapshot is.
    pub location: String,
    /// Of a restore: the name of the snapshot without directory or prefix.
    pub file: Option<String>,
    /// Of a restore: when the snapshot was taken.
    pub taken: Option<Timestamp>,
    /// Old snapshots that were deleted.
    pub deleted: Vec<String>,
    /// The locations that could not be deleted, each with its error.
    pub not_deleted: Vec<(String, String)>,
    /// Number of objects in a Consul snapshot that were not restored.
    pub left_out: usize,
}

impl Report {
    /// Whether the report has room to list another old snapshot, even if its deletion fails.
    pub fn has_room_for(&self, location: &str) -> bool {
        let mut longest = self.clone();
        let error = "x".repeat(TEXT_BYTES_MIN);
        longest.not_deleted.push((location.to_owned(), error));
        longest.encode(TEXT_BYTES_MIN).len() <= BYTES_MAX
    }

    /// Records a location that could not be deleted.
    pub fn add_not_deleted(&mut self, location: &str, error: &str) {
        let location = if self.has_room_for(location) {
            location.to_owned()
        } else {
            shorten(location, TEXT_BYTES_MIN)
        };
        self.not_deleted.push((location, error.to_owned()));
    }

    /// Encodes the report, shortening its texts only as much as needed to fit.
    pub fn json(&self) -> String {
        let lengths = [usize::MAX, 1024, 512, 256, 128];
        let mut reports = lengths.into_iter().map(|bytes| self.encode(bytes));
        reports
            .find(|report| report.len() <= BYTES_MAX)
            .unwrap_or_else(|| self.encode(TEXT_BYTES_MIN))
    }

    /// Encodes the report with each text shortened to at most `text_bytes`.
    fn encode(&self, text_bytes: usize) -> String {
        let not_deleted = self.not_deleted.iter().map(
            |(location, error)| json!({"Location": location, "Error": shorten(error, text_bytes)}),
        );
        let mut report = json!({
            "Index": self.index,
            "Term": self.term,
            "Size": self.size,
            "SHA256": self.sha256,
            "Deleted": self.deleted,
            "NotDeleted": not_deleted.collect::<Vec<Value>>(),
            "Location": shorten(&self.location, text_bytes),
        });
        if let Some(file) = &self.file {
            report["File"] = json!(shorten(file, text_bytes));
        }
        if let Some(taken) = self.taken {
            report["Taken"] = json!(taken);
        }
        if self.left_out > 0 {
            report["LeftOut"] = json!(self.left_out);
        }
        report.to_string()
    }
}

/// The report of a job that failed: its error, as one line. Without a report, the kubelet would use the last 2,048 bytes of the
/// log, which may lack the beginning of a long message.
pub fn failure(error: &str) -> String {
    shorten(&escape::line(error), BYTES_MAX)
}

/// The report of a failed restore that cannot have changed the cluster, so that the operator may try again.
pub fn unchanged(error: &str) -> String {
    let report = |text: &str| json!({"Unchanged": true, "Error": text}).to_string();
    report(&shorten(&escape::line(error), BYTES_MAX - report("").len()))
}

/// Shortens a text so that it takes at most `bytes_max` in a JSON string. Cuts the middle, because an error starts with the
/// operation and ends with the cause.
fn shorten(text: &str, bytes_max: usize) -> String {
    if text.chars().map(json_bytes).sum::<usize>() <= bytes_max {
        return text.to_owned();
    }
    let half = bytes_max.saturating_sub(MARK.len()) / 2;
    let start = fitting(text.chars(), half);
    let end = text.len() - fitting(text.chars().rev(), half);
    format!("{}{MARK}{}", &text[..start], &text[end..])
}

/// The UTF-8 length of the longest prefix of `chars` that takes at most `bytes_max` in a JSON string.
fn fitting(chars: impl Iterator<Item = char>, bytes_max: usize) -> usize {
    let mut used = 0;
    let fits = |c: &char| {
        used += json_bytes(*c);
        used <= bytes_max
    };
    chars.take_while(fits).map(char::len_utf8).sum()
}

/// Bytes that a character takes in a JSON string.
fn json_bytes(c: char) -> usize {
    match c {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        c if c < ' ' => 6,
        c => c.len_utf8(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Characters that take one to six bytes in a JSON string.
    const CHARACTERS: [&str; 5] = ["x", "\"", "\u{1}", "ü", "\u{1f600}"];

    fn report() -> Report {
        Report {
            index: u64::MAX,
            term: u64::MAX,
            size: usize::MAX,
            sha256: "f".repeat(64),
            ..Report::default()
        }
    }

    /// Encodes and parses a report, and checks the invariants that every report must satisfy.
    fn read(report: &Report) -> Value {
        let text = report.json();
        assert!(text.len() <= BYTES_MAX, "{} bytes: {text}", text.len());
        let value: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(value["Index"], report.index);
        assert_eq!(value["Size"], report.size);
        assert_eq!(value["SHA256"], report.sha256.as_str());
        value
    }

    #[test]
    fn long_locations_and_errors_are_shortened_to_fit_the_termination_message() {
        for character in CHARACTERS {
            let long = character.repeat(5000);
            let mut report = report();
            report.location = long.clone();
            let location = read(&report)["Location"].to_string();
            assert!(location.contains(MARK), "{location}");

            report.add_not_deleted("s3://keep/old.snap", &long);
            let first = read(&report)["NotDeleted"][0].clone();
            assert_eq!(first["Location"], "s3://keep/old.snap");
            assert!(first["Error"].to_string().contains(MARK), "{first}");

            // A temporary copy is not one of the old snapshots, so its name may be shortened.
            report.add_not_deleted(&long, &long);
            let second = read(&report)["NotDeleted"][1].clone();
            assert!(second["Location"].to_string().contains(MARK), "{second}");
        }
    }

    #[test]
    fn termination_message_never_shortens_the_names_of_old_snapshots() {
        for character in CHARACTERS {
            for length in [1, 50, 250] {
                for is_deleted in [true, false] {
                    let mut report = report();
                    report.location = character.repeat(length);
                    let mut names = Vec::new();
                    for number in 0..100 {
                        let name = format!("{number}{}", character.repeat(length));
                        if !report.has_room_for(&name) {
                            break;
                        }
                        if is_deleted {
                            report.deleted.push(name.clone())
                        } else {
                            report.add_not_deleted(&name, &"error ".repeat(500))
                        }
                        names.push(name);
                    }
                    assert!(!names.is_empty(), "no room for {length} {character:?}");
                    let value = read(&report);
                    let named: Vec<_> = if is_deleted {
                        value["Deleted"].as_array().expect("a list").clone()
                    } else {
                        let entries = value["NotDeleted"].as_array().expect("a list");
                        entries.iter().map(|e| e["Location"].clone()).collect()
                    };
                    assert_eq!(named, names);
                }
            }
        }
    }

    #[test]
    fn shorten_keeps_short_texts_whole_and_cuts_the_middle_of_long_ones() {
        assert_eq!(shorten("ünder \"80\"", 80), "ünder \"80\"");
        let text = format!("Error saving: {}: AccessDenied", "\n".repeat(100));
        let short = shorten(&text, 80);
        assert!(short.starts_with("Error saving: "), "{short}");
        assert!(short.ends_with(": AccessDenied"), "{short}");
        assert!(short.contains(MARK), "{short}");
        for character in CHARACTERS {
            for bytes_max in TEXT_BYTES_MIN..TEXT_BYTES_MIN + 10 {
                let short = shorten(&character.repeat(100), bytes_max);
                let json = Value::from(short.as_str()).to_string();
                assert!(json.len() - 2 <= bytes_max, "{bytes_max}: {json}");
            }
        }
    }

    #[test]
    fn termination_message_of_an_unchanged_cluster_is_json_within_the_size_limit() {
        for character in CHARACTERS {
            let text = unchanged(&character.repeat(5000));
            assert!(text.len() <= BYTES_MAX, "{} bytes", text.len());
            let value: Value = serde_json::from_str(&text).expect("JSON");
            assert_eq!(value["Unchanged"], true);
        }
    }

    #[test]
    fn termination_message_of_a_failure_is_one_line_within_the_size_limit() {
        let text = format!("Error saving snapshot: {}\nAccessDenied", "x".repeat(5000));
        let written = failure(&text);
        assert!(written.len() <= BYTES_MAX, "{} bytes", written.len());
        assert!(written.starts_with("Error saving snapshot: x"), "{written}");
        assert!(written.ends_with("AccessDenied"), "{written}");
        assert_eq!(written.lines().count(), 1);
    }
}
