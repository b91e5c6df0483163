//! Normalizes command output and DNS responses for comparison.

use hickory_proto::op::Message;
use hickory_proto::rr::Record;
use serde_json::{Value, json};

use crate::answer::{Identity, neutral, neutral_text};

/// Normalizes the output of a command. JSON is kept as JSON, and other text is split into lines. Only the first line of stderr is
/// kept, because usage text follows it.
pub(crate) fn printed(stdout: &str, stderr: &str, from: &Identity) -> Value {
    let shown = match serde_json::from_str(stdout) {
        Ok(json) => neutral(json, from),
        Err(_) => Value::from(lines(stdout, from)),
    };
    let error = lines(stderr.trim(), from).into_iter().next();
    json!({"stdout": shown, "stderr": error.unwrap_or_default()})
}

/// Normalizes a DNS response. The order of records is ignored.
pub(crate) fn resolved(message: &Message, from: &Identity) -> Value {
    let section = |records: &[Record]| {
        let texts = records.iter().map(|record| line(&record.to_string(), from));
        let mut texts: Vec<String> = texts.collect();
        texts.sort();
        texts
    };
    let flags = &message.metadata;
    json!({
        "code": flags.response_code.to_string(),
        "flags": {
            "aa": flags.authoritative,
            "ra": flags.recursion_available,
            "tc": flags.truncation,
        },
        "answers": section(&message.answers),
        "authorities": section(&message.authorities),
        "additionals": section(&message.additionals),
    })
}

fn lines(text: &str, from: &Identity) -> Vec<String> {
    text.trim_end().lines().map(|raw| line(raw, from)).collect()
}

/// Normalizes a line, and leaves a single space between words, because column widths depend on addresses and IDs.
fn line(text: &str, from: &Identity) -> String {
    let text = neutral_text(text, from);
    let mut before = "";
    let words = text.split_whitespace().map(|word| {
        let label = std::mem::replace(&mut before, word);
        neutral_word(label, word)
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Replaces times, short ID prefixes, and numbers that follow an index label with placeholders.
fn neutral_word<'a>(label: &str, word: &'a str) -> &'a str {
    let count = |of: fn(&u8) -> bool| word.bytes().filter(of).count();
    let digits = count(u8::is_ascii_digit);
    let separators = count(|byte| matches!(byte, b'-' | b':'));
    let is_numeric = word.bytes().all(|byte| !byte.is_ascii_alphabetic());
    if is_numeric && digits >= 6 && separators >= 2 {
        return "TIME";
    }
    if word.len() == 8 && digits > 0 && word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return "ID";
    }
    // The serial number of a DNS zone is a Unix timestamp.
    let is_number = digits == word.len() && word != "0";
    let label = label.trim_matches(|c: char| !c.is_ascii_alphabetic());
    let label = label.to_ascii_lowercase();
    let counts = label.ends_with("index") || label.ends_with("term") || word.len() == 10;
    if is_number && counts { "NUMBER" } else { word }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn identity() -> Identity {
        Identity {
            ip: Ipv4Addr::new(127, 70, 0, 1),
            version: "1.19.0".to_owned(),
        }
    }

    #[test]
    fn normalization_removes_ids_times_indexes_and_column_widths() {
        for (text, wanted) in [
            ("n     12a36153  127.70.0.1  dc1", "n ID IP dc1"),
            ("Last Index:      16", "Last Index: NUMBER"),
            ("ModifyIndex      0", "ModifyIndex 0"),
            ("Port  8080", "Port 8080"),
            (
                "Create Time:  2026-12-23 23:37:47.5 +0000 UTC",
                "Create Time: TIME TIME +0000 UTC",
            ),
            (
                "consul. 0 IN SOA ns.consul. hostmaster.consul. 1798069164 3600 600 86400 0",
                "consul. 0 IN SOA ns.consul. hostmaster.consul. NUMBER 3600 600 86400 0",
            ),
        ] {
            assert_eq!(line(text, &identity()), wanted);
        }
    }

    #[test]
    fn json_is_compared_as_json_and_errors_by_their_first_line() {
        let printed = |stdout, stderr| printed(stdout, stderr, &identity());
        assert_eq!(
            printed("{\"Address\": \"127.70.0.1\"}\n", ""),
            json!({"stdout": {"Address": "IP"}, "stderr": ""})
        );
        assert_eq!(
            printed("a\n\nb\n", "\nError!\nUsage: x\n"),
            json!({"stdout": ["a", "", "b"], "stderr": "Error!"})
        );
    }
}
