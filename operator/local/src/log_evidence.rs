//! Reads the agents' logs: lines that are evidence of a step, and the last error of a failed start.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use super::cluster_dir::ClusterDir;
use super::slots;
use operator_plan::plan::{Desired, Slot};

/// The log lines to show: those that the documentation of the manual bootstrap refers to, and warnings.
const LINES: [&str; 9] = [
    "cluster leadership acquired",
    "EnableSingleNode disabled, and no known peers. Aborting election.",
    "Added peer ",
    "Removed peer ",
    "Two nodes are in bootstrap mode.",
    "belongs to another cluster, not adding Raft peer",
    "bootstrap mode is set, but cluster",
    "Raft data found, disabling bootstrap mode",
    "raft: repaired: ",
];

/// Size in bytes at which a log is rotated before the agent starts. One older log is kept.
const LOG_SIZE_MAX_BYTES: u64 = 16 << 20;

/// Maximum number of bytes to read from a log at a time.
const READ_SIZE_MAX_BYTES: u64 = 1 << 20;

/// A log line that is evidence of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evidence {
    /// Node name.
    pub node: String,
    /// The line without its timestamp.
    pub line: String,
}

/// Read position of each log.
#[derive(Debug, Default)]
pub(super) struct Tails {
    read_to: BTreeMap<String, u64>,
}

impl Tails {
    /// Skips everything that is already in the logs.
    pub(super) fn skip_to_end(&mut self, cluster_dir: &ClusterDir, desired: &Desired) {
        for Slot { name, .. } in slots(desired) {
            let size = fs::metadata(cluster_dir.log(name)).map_or(0, |meta| meta.len());
            self.read_to.insert(name.to_owned(), size);
        }
    }

    /// New evidence since the last call.
    pub(super) fn read(&mut self, cluster_dir: &ClusterDir, desired: &Desired) -> Vec<Evidence> {
        let mut evidence = Vec::new();
        for Slot { name: node, .. } in slots(desired) {
            let from = self.read_to.entry(node.to_owned()).or_default();
            let Some((text, to)) = since(&cluster_dir.log(node), *from) else {
                continue;
            };
            *from = to;
            let lines = text
                .lines()
                .filter(|line| LINES.iter().any(|known| line.contains(known)));
            evidence.extend(lines.map(|line| Evidence {
                node: node.to_owned(),
                line: without_time(line).to_owned(),
            }));
        }
        evidence
    }
}

/// Complete lines from a position on, and the position after them. A log that became shorter is
/// read from the start.
fn since(path: &Path, from: u64) -> Option<(String, u64)> {
    let mut file = File::open(path).ok()?;
    let size = file.metadata().ok()?.len();
    let from = if size < from { 0 } else { from };
    if size == from {
        return None;
    }
    file.seek(SeekFrom::Start(from)).ok()?;
    let mut text = Vec::new();
    file.take(READ_SIZE_MAX_BYTES).read_to_end(&mut text).ok()?;
    // An incomplete line is read next time, unless it exceeds the limit.
    let whole = match text.iter().rposition(|byte| *byte == b'\n') {
        Some(end) => end + 1,
        None if text.len() as u64 == READ_SIZE_MAX_BYTES => text.len(),
        None => return None,
    };
    let lines = String::from_utf8_lossy(&text[..whole]).into_owned();
    Some((lines, from + whole as u64))
}

/// Removes the timestamp of `2026-11-23T10:40:31.911Z [INFO] consul: ...`.
fn without_time(line: &str) -> &str {
    let line = line.trim();
    match line.split_once(' ') {
        Some((time, rest)) if time.ends_with('Z') && rest.starts_with('[') => rest,
        _ => line,
    }
}

/// Last error in a log, or else its last line.
pub(super) fn last_words(log: &Path) -> String {
    let size = fs::metadata(log).map_or(0, |meta| meta.len());
    let Some((text, _)) = since(log, size.saturating_sub(8 << 10)) else {
        return String::new();
    };
    let lines = || {
        text.lines()
            .rev()
            .take(20)
            .filter(|line| !line.trim().is_empty())
    };
    let error = lines().find(|line| {
        line.contains("[ERR") || line.starts_with("Error") || line.starts_with("error")
    });
    // Skip the usage hint that follows an error about a flag.
    let word = error
        .or_else(|| lines().find(|line| !line.starts_with("Run 'agent ")))
        .unwrap_or_default();
    without_time(word).chars().take(500).collect()
}

/// Rotates a large log. A failure only loses the older log.
pub(super) fn rotate(log: &Path) {
    if fs::metadata(log).is_ok_and(|meta| meta.len() > LOG_SIZE_MAX_BYTES) {
        let _ = fs::rename(log, log.with_extension("log.1"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_a_log_returns_only_complete_lines_after_the_offset() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("a.log");
        fs::write(&log, "one\ntwo\nthr").unwrap();
        let (text, to) = since(&log, 0).unwrap();
        assert_eq!((text.as_str(), to), ("one\ntwo\n", 8));
        assert_eq!(since(&log, to), None);
        fs::write(&log, "one\ntwo\nthree\n").unwrap();
        assert_eq!(since(&log, to).unwrap().0, "three\n");
        fs::write(&log, "new\n").unwrap();
        assert_eq!(since(&log, 14).unwrap(), ("new\n".to_owned(), 4));
    }

    #[test]
    fn timestamps_are_stripped_from_evidence_lines() {
        let dir = tempfile::tempdir().unwrap();
        let cluster_dir = ClusterDir::open(dir.path()).unwrap();
        let desired = crate::tests::desired("{}");
        let lines = "2026-11-23T10:40:31.911Z [INFO] consul: cluster leadership acquired\n2026-11-23T10:40:31.911Z [DEBUG] x: y\n";
        fs::write(cluster_dir.log("demo-server-0"), lines).unwrap();
        let mut tails = Tails::default();
        let expected = Evidence {
            node: "demo-server-0".into(),
            line: "[INFO] consul: cluster leadership acquired".into(),
        };
        assert_eq!(tails.read(&cluster_dir, &desired), [expected]);
        assert!(tails.read(&cluster_dir, &desired).is_empty());
    }

    #[test]
    fn last_words_returns_the_last_error_or_else_the_last_line() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("a.log");
        fs::write(
            &log,
            "==> Starting\nError: 127.0.0.1:8300 is in use\n==> Bye\n",
        )
        .unwrap();
        assert_eq!(last_words(&log), "Error: 127.0.0.1:8300 is in use");
        fs::write(&log, "only this\n\n").unwrap();
        assert_eq!(last_words(&log), "only this");
        assert_eq!(last_words(&dir.path().join("none")), "");
    }
}
