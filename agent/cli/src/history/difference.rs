//! Prints changes to keys and config entries, asks for confirmation, and writes them with check-and-set.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, IsTerminal as _};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use similar::{ChangeTag, TextDiff};

use crate::kv::slashes::exact;
use crate::{Failure, Io, escape};
use agent_client::{Client, Error, api};
use agent_state::KvEntry;

/// Exit code if the user has not confirmed a change.
pub(crate) const UNCONFIRMED: u8 = 2;

/// Output limits: the maximum number of rows, of lines per row, and of characters per line.
const ROWS_MAX: usize = 100;
const LINES_MAX: usize = 20;
const LINE_CHARS_MAX: usize = 200;

/// Time after which the diff algorithm falls back to an approximation.
const DIFF_TIME_MAX: Duration = Duration::from_millis(100);

/// Maximum number of concurrent writes.
const WRITES_MAX: usize = 16;

/// Maximum number of keys in a transaction, and maximum size of a key with its value. Together they keep a transaction below
/// `txn_max_req_len`.
const BATCH_KEYS_MAX: usize = 128;
const BATCHED_KEY_BYTES_MAX: usize = 2048;

/// Number of keys between two reports of progress.
const PROGRESS_KEYS: usize = 10_000;

/// Two versions of a row (a key or a config entry). `None` means that the row does not exist in that version.
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Difference {
    /// The key, or `KIND/NAME`.
    pub(crate) name: String,
    pub(crate) before: Option<Version>,
    pub(crate) after: Option<Version>,
}

/// A key, or a config entry.
#[derive(PartialEq, Deserialize)]
#[serde(untagged)]
pub(crate) enum Version {
    Key(KvEntry),
    Entry(Map<String, Value>),
}

impl Version {
    fn text(&self) -> String {
        match self {
            Self::Key(entry) => {
                let text = std::str::from_utf8(entry.value()).map(str::to_owned);
                let text = text
                    .unwrap_or_else(|_| format!("(binary value of {} bytes)", entry.value().len()));
                match entry.meta().flags {
                    0 => text,
                    flags => format!("(flags {flags})\n{text}"),
                }
            }
            Self::Entry(fields) => {
                let mut fields = fields.clone();
                fields.retain(|name, _| !["CreateIndex", "ModifyIndex"].contains(&name.as_str()));
                format!("{:#}", Value::Object(fields))
            }
        }
    }
}

impl Difference {
    /// The modify index of the version to replace; 0 if the row does not exist.
    pub(super) fn cas(&self) -> u64 {
        match &self.before {
            None => 0,
            Some(Version::Key(entry)) => entry.meta().modify_index,
            Some(Version::Entry(fields)) => fields
                .get("ModifyIndex")
                .and_then(Value::as_u64)
                .unwrap_or(0),
        }
    }

    /// The transaction operation for this change; `None` for a config entry or a large key.
    fn operation(&self) -> Option<Value> {
        let (verb, value, flags) = match (&self.before, &self.after) {
            (_, Some(Version::Key(entry))) => ("cas", entry.value(), entry.meta().flags),
            (Some(Version::Key(_)), None) => ("delete-cas", &[][..], 0),
            _ => return None,
        };
        (self.name.len() + value.len() <= BATCHED_KEY_BYTES_MAX).then(|| {
            json!({"KV": {"Verb": verb, "Key": self.name, "Value": STANDARD.encode(value), "Flags": flags, "Index": self.cas()}})
        })
    }

    /// Writes the change with check-and-set. Returns false if the row no longer matches `before`.
    async fn write(&self, client: &Client) -> Result<bool, Error> {
        let cas = self.cas();
        match (&self.before, &self.after) {
            (_, Some(Version::Key(entry))) => {
                let request = api::kv::set(&self.name, entry.value().to_vec())
                    .param("flags", &entry.meta().flags.to_string());
                client.send(&exact(request.cas(cas), &self.name)).await
            }
            (_, Some(entry)) => {
                let request = api::config_entry::write(entry.text()).cas(cas);
                client.send(&request).await
            }
            (Some(Version::Entry(fields)), None) => {
                let field =
                    |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or_default();
                // Use the name stored in the entry. The history has only the lowercased name, but ACLs are checked against the
                // original spelling.
                let request = match field("Name") {
                    "" => api::config_entry::delete_by_key(&self.name),
                    name => api::config_entry::delete(field("Kind"), name),
                };
                client.send(&request.cas(cas)).await
            }
            (_, None) => {
                let request = api::kv::delete(&self.name).cas(cas);
                client.send(&exact(request, &self.name)).await
            }
        }
    }
}

/// Formats the first differences, each with its changed lines. `count` is the total number of differences.
pub(crate) fn print(differences: &[Difference], count: usize) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    for difference in differences.iter().take(ROWS_MAX) {
        let verb = match (&difference.before, &difference.after) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "change",
        };
        let _ = writeln!(out, "  {verb} {}", escape::line(&difference.name));
        let [before, after] = [&difference.before, &difference.after]
            .map(|row| row.as_ref().map(Version::text).unwrap_or_default());
        let diff = TextDiff::configure()
            .timeout(DIFF_TIME_MAX)
            .diff_lines(&before, &after);
        let mut lines = diff
            .iter_all_changes()
            .filter(|line| line.tag() != ChangeTag::Equal);
        let shown: Vec<_> = lines.by_ref().take(LINES_MAX).collect();
        for line in &shown {
            let others = shown.iter().filter(|other| other.tag() != line.tag());
            let text = excerpt(line.value(), others.map(|other| other.value()));
            let _ = writeln!(out, "    {} {}", line.tag(), escape::line(&text));
        }
        if let more @ 1.. = lines.count() {
            let _ = writeln!(out, "    and {more} more lines");
        }
    }
    if let more @ 1.. = count.saturating_sub(differences.len().min(ROWS_MAX)) {
        let _ = writeln!(out, "  and {more} more");
    }
    out
}

/// Shortens a long line to the part where it starts to differ from the most similar line in `others`.
fn excerpt<'a>(line: &str, others: impl Iterator<Item = &'a str>) -> String {
    let line = line.trim_end_matches(['\r', '\n']);
    let common = others.map(|other| {
        line.chars()
            .zip(other.chars())
            .take_while(|(a, b)| a == b)
            .count()
    });
    let is_long = line.chars().nth(LINE_CHARS_MAX).is_some();
    let common_len = if is_long {
        common.max().unwrap_or(0)
    } else {
        0
    };
    let start = common_len.saturating_sub(LINE_CHARS_MAX / 4);
    let mut letters = line.chars().skip(start);
    let text: String = letters.by_ref().take(LINE_CHARS_MAX).collect();
    let [head, tail] =
        [start > 0, letters.next().is_some()].map(|is_cut| if is_cut { "..." } else { "" });
    format!("{head}{text}{tail}")
}

/// Asks for confirmation on a terminal. Without a terminal, tells the user to rerun the command with the flags `again`.
pub(crate) fn confirm(again: &str, io: &mut Io<'_>) -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        writeln!(
            io.out,
            "Nothing was written. To apply these changes, run the command with {again}"
        )?;
        return Ok(false);
    }
    write!(io.out, "Restore? [y/N] ")?;
    io.out.flush()?;
    let mut answer = String::new();
    BufReader::new(&mut *io.input).read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Writes each difference with check-and-set. A config entry may be accepted only after another one has been written, so failed
/// writes are retried as long as each round makes progress.
pub(crate) async fn write(
    client: &Client,
    differences: Vec<Difference>,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let count = differences.len();
    let mut left: Vec<_> = differences.iter().collect();
    loop {
        let attempted = left.len();
        let mut failed = Vec::new();
        let mut sent = 0;
        for part in left.chunks(PROGRESS_KEYS) {
            for batch in part.chunks(BATCH_KEYS_MAX) {
                failed.extend(write_batch(client, batch).await);
            }
            sent += part.len();
            if sent < attempted {
                io.warn(format!("Wrote {} of {attempted}", sent - failed.len()));
            }
        }
        let Some((result, first)) = failed.first() else {
            return Ok(());
        };
        if failed.len() == attempted {
            let why = result.as_ref().map_or_else(Error::to_string, |_| {
                match first.before {
                    Some(Version::Entry(_)) => "it was modified concurrently, or this is not the primary datacenter (select it with -datacenter)",
                    _ => "it was modified concurrently",
                }.to_owned()
            });
            return Err(Failure::Message(format!(
                "{} of {count} changes were not written, such as {}: {why}. Run the command again to see what is left",
                failed.len(),
                first.name
            )));
        }
        left = failed
            .into_iter()
            .map(|(_, difference)| difference)
            .collect();
    }
}

/// Writes a batch in one transaction, falling back to individual writes. Returns the failures.
async fn write_batch<'a>(
    client: &Client,
    batch: &[&'a Difference],
) -> Vec<(Result<bool, Error>, &'a Difference)> {
    let operations: Option<Value> = batch
        .iter()
        .map(|difference| difference.operation())
        .collect();
    if let Some(operations) = operations
        && client
            .execute(&api::kv::transaction(operations.to_string()).flag("exact"))
            .await
            .is_ok()
    {
        return Vec::new();
    }
    let writes = futures::stream::iter(batch)
        .map(|difference| async move { (difference.write(client).await, *difference) });
    let mut results: Vec<_> = writes.buffer_unordered(WRITES_MAX).collect().await;
    results.retain(|(result, _)| !matches!(result, Ok(true)));
    results
}

/// The error for data that was modified concurrently, after the preview was shown.
pub(crate) fn written_meanwhile() -> Failure {
    let text = "Nothing was written, because the data was modified concurrently: review the difference again";
    Failure::Message(text.into())
}
