//! Entries of the KV store, how they are compared, and the transactions that write them. Pure.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use agent_client::escape_path;
use agent_types::key::has_extra_slashes;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use crate::request::Request;

/// Maximum number of operations in a transaction. Every Consul version with transactions accepts 64.
const OPERATIONS_MAX: usize = 64;
/// Maximum size of the body of a transaction. Consul accepts 512 KiB.
const BODY_BYTES_MAX: usize = 256 << 10;

/// A KV entry as the API returns it. The value stays in base64, which is the format that transactions need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Pair {
    pub(crate) key: String,
    pub(crate) flags: u64,
    #[serde(default)]
    pub(crate) value: Option<String>,
    #[serde(default)]
    pub(crate) session: Option<String>,
    #[serde(default)]
    pub(crate) modify_index: u64,
}

/// The marks (content hashes) of the entries that were copied, by key.
pub(crate) type Copied = HashMap<String, u64>;

impl Pair {
    /// The entry's mark: a hash of its value and flags.
    pub(crate) fn mark(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.flags, self.text()).hash(&mut hasher);
        hasher.finish()
    }

    fn text(&self) -> &str {
        self.value.as_deref().unwrap_or_default()
    }

    fn is_same(&self, other: &Pair) -> bool {
        self.flags == other.flags && self.text() == other.text()
    }

    /// The request that writes this entry alone, of any size.
    pub(crate) fn put(&self) -> Result<Request, base64::DecodeError> {
        let value = STANDARD.decode(self.text())?;
        let path = write_path(&self.key, &format!("flags={}", self.flags));
        Ok(Request::new(Method::PUT, path, value))
    }

    /// The request that writes this entry alone, without its key in the URL.
    pub(crate) fn transaction(&self) -> Request {
        transaction(&self.operation())
    }

    /// The operation of a transaction that writes this entry.
    fn operation(&self) -> String {
        let operation = json!({"KV": {
            "Verb": "set", "Key": self.key, "Value": self.text(), "Flags": self.flags
        }});
        operation.to_string()
    }
}

/// The transactions that delete these keys.
pub(crate) fn deletions<'a>(keys: &'a [&'a String]) -> impl Iterator<Item = Request> + 'a {
    keys.chunks(OPERATIONS_MAX).map(|keys| {
        let operations = keys
            .iter()
            .map(|key| json!({"KV": {"Verb": "delete", "Key": key}}).to_string());
        transaction(&operations.collect::<Vec<_>>().join(","))
    })
}

/// Builds a transaction request from comma-separated operations. With `?exact`, an agent keeps the leading slashes of keys.
fn transaction(operations: &str) -> Request {
    let body = format!("[{operations}]");
    Request::new(Method::PUT, "/v1/txn?exact".to_owned(), body)
}

/// The path of a key or a prefix.
///
/// Go servers redirect requests whose path has empty or dot segments, so the slashes and dots of such keys are escaped too.
/// Otherwise slashes are not escaped, because proxies may reject escaped slashes.
pub(crate) fn path(key: &str) -> String {
    let escaped = escape_path(key);
    let has_dots = key.split('/').any(|part| matches!(part, "." | ".."));
    let escaped = if key.starts_with('/') || key.contains("//") || has_dots {
        escaped.replace('/', "%2F").replace('.', "%2E")
    } else {
        escaped
    };
    format!("/v1/kv/{escaped}")
}

/// The path and query of a request that changes exactly this key, even if its name has extra slashes.
pub(crate) fn write_path(key: &str, query: &str) -> String {
    let exact = if has_extra_slashes(key) { "&exact" } else { "" };
    format!("{}?{query}{exact}", path(key))
}

/// The part of a key before its first unusual character. Consul rejects URLs whose path has non-printable characters, such as
/// control characters, even if they are escaped.
fn printable_part(key: &str) -> &str {
    let is_usual = |c: char| c == ' ' || c.is_ascii_graphic() || c.is_alphanumeric();
    let end = key.find(|c| !is_usual(c));
    &key[..end.unwrap_or(key.len())]
}

/// The longest prefix of a key that every Consul version accepts unchanged in a URL. Consul redirects paths with `//` or with a
/// `.` or `..` segment, and since 1.22 rejects leading and trailing spaces.
pub(crate) fn addressable_part(key: &str) -> &str {
    let key = printable_part(key);
    let mut end = 0;
    for part in key.split_inclusive('/') {
        if matches!(part, "/" | "." | "./" | ".." | "../") || key.starts_with(' ') {
            break;
        }
        end += part.len();
    }
    match key[..end].trim_end_matches(' ') {
        shorter if shorter.len() < end => addressable_part(shorter),
        whole => whole,
    }
}

/// Entries of the old side, grouped by the action that they need.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Differences {
    pub(crate) create: Vec<Pair>,
    pub(crate) change: Vec<Pair>,
    /// The marks (content hashes) of the unchanged entries.
    pub(crate) same: Vec<(String, u64)>,
}

/// Compares the old cluster's entries with the new cluster's. If `copied` is set, compares them with the hashes from the previous
/// copy instead.
pub(crate) fn compare(old: Vec<Pair>, new: &[Pair], copied: Option<&Copied>) -> Differences {
    let new: HashMap<&str, &Pair> = new.iter().map(|pair| (pair.key.as_str(), pair)).collect();
    let mut differences = Differences::default();
    for pair in old {
        let mark = pair.mark();
        let (is_known, is_same) = match copied {
            Some(copied) => {
                let copy = copied.get(&pair.key);
                (copy.is_some(), copy == Some(&mark))
            }
            None => {
                let there = new.get(pair.key.as_str());
                (
                    there.is_some(),
                    there.is_some_and(|there| pair.is_same(there)),
                )
            }
        };
        match (is_known, is_same) {
            (_, true) => differences.same.push((pair.key, mark)),
            (true, false) => differences.change.push(pair),
            (false, false) => differences.create.push(pair),
        }
    }
    differences
}

/// Entries that are written together.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) pairs: Vec<Pair>,
    /// The operations, without brackets.
    operations: String,
}

impl Batch {
    /// The request that writes all entries or none.
    pub(crate) fn transaction(&self) -> Request {
        transaction(&self.operations)
    }
}

/// Splits entries into transactions within the limits of both sides. An entry that exceeds the limit gets a batch of its own.
pub(crate) fn batches(pairs: Vec<Pair>) -> Vec<Batch> {
    let mut batches = Vec::new();
    let mut batch = Batch::default();
    for pair in pairs {
        let operation = pair.operation();
        let is_full = batch.pairs.len() == OPERATIONS_MAX
            || batch.operations.len() + operation.len() > BODY_BYTES_MAX;
        if is_full && !batch.pairs.is_empty() {
            batches.push(std::mem::take(&mut batch));
        }
        if !batch.pairs.is_empty() {
            batch.operations.push(',');
        }
        batch.operations.push_str(&operation);
        batch.pairs.push(pair);
    }
    batches.extend(Some(batch).filter(|batch| !batch.pairs.is_empty()));
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(key: &str, value: &str) -> Pair {
        Pair {
            key: key.to_owned(),
            value: Some(STANDARD.encode(value)),
            ..Pair::default()
        }
    }

    fn keys(pairs: &[Pair]) -> Vec<&str> {
        pairs.iter().map(|pair| pair.key.as_str()).collect()
    }

    #[test]
    fn values_and_flags_are_compared_but_locks_are_not() {
        let flagged = Pair {
            flags: 7,
            ..pair("flagged", "1")
        };
        let locked = Pair {
            session: Some("s".to_owned()),
            modify_index: 9,
            ..pair("locked", "1")
        };
        let empty = Pair {
            value: None,
            ..pair("empty", "")
        };
        let old = vec![pair("new", "1"), pair("other", "1"), flagged, locked, empty];
        let new = [
            pair("other", "2"),
            pair("flagged", "1"),
            pair("locked", "1"),
            pair("empty", ""),
        ];
        let found = compare(old, &new, None);
        assert_eq!(keys(&found.create), ["new"]);
        assert_eq!(keys(&found.change), ["other", "flagged"]);
        assert_eq!(found.same.len(), 2);
    }

    #[test]
    fn after_the_first_copy_only_changes_in_the_old_cluster_are_written() {
        let copied = Copied::from([("a".to_owned(), pair("a", "1").mark()), ("b".to_owned(), 0)]);
        let old = vec![pair("a", "1"), pair("b", "1"), pair("c", "1")];
        let found = compare(old, &[pair("a", "changed on the new side")], Some(&copied));
        assert_eq!(
            (keys(&found.create), keys(&found.change)),
            (vec!["c"], vec!["b"])
        );
    }

    #[test]
    fn transactions_stay_within_the_limits() {
        let small = (0..130).map(|n| pair(&format!("small/{n}"), "x"));
        let large = (0..3).map(|n| pair(&format!("large/{n}"), &"x".repeat(512 << 10)));
        let batches = batches(small.chain(large).collect());
        let sizes: Vec<_> = batches.iter().map(|batch| batch.pairs.len()).collect();
        assert_eq!(sizes, [64, 64, 2, 1, 1, 1]);
        let body = batches[2].transaction().body;
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        let wanted =
            json!({"KV": {"Verb": "set", "Key": "small/128", "Value": "eA==", "Flags": 0}});
        assert_eq!(body[0], wanted);
        for batch in batches.iter().filter(|batch| batch.pairs.len() > 1) {
            assert!(batch.transaction().body.len() <= BODY_BYTES_MAX + OPERATIONS_MAX);
        }
    }

    #[test]
    fn large_entry_is_written_as_a_raw_put() {
        let request = pair("a b", "value").put().unwrap();
        assert_eq!(request.path, "/v1/kv/a%20b?flags=0");
        assert_eq!(request.body, b"value");
    }

    #[test]
    fn slashes_and_dots_are_escaped_in_keys_with_empty_or_dot_segments() {
        for (key, wanted) in [
            ("", "/v1/kv/"),
            ("a/b.c/", "/v1/kv/a/b.c/"),
            ("/lead", "/v1/kv/%2Flead"),
            ("a//b", "/v1/kv/a%2F%2Fb"),
            ("d/../e", "/v1/kv/d%2F%2E%2E%2Fe"),
            (".", "/v1/kv/%2E"),
        ] {
            assert_eq!(path(key), wanted);
        }
    }

    #[test]
    fn key_is_cut_to_a_prefix_that_consul_neither_redirects_nor_refuses_in_a_url() {
        for (key, wanted) in [
            ("app/.env", "app/.env"),
            ("app/.", "app/"),
            ("app/../x", "app/"),
            ("a//b", "a/"),
            ("/a", ""),
            ("my key ", "my key"),
            ("a/. ", "a/"),
            (" a", ""),
        ] {
            assert_eq!(addressable_part(key), wanted, "{key:?}");
        }
    }

    #[test]
    fn key_is_cut_before_its_first_non_printable_character() {
        for (key, wanted) in [
            ("", ""),
            ("a b/é/日本-1", "a b/é/日本-1"),
            ("dir/a\tb", "dir/a"),
            ("no\u{a0}break", "no"),
            ("\u{7f}", ""),
        ] {
            assert_eq!(printable_part(key), wanted);
        }
    }
}
