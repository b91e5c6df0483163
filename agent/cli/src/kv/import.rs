//! `agent kv import`.

use std::collections::HashSet;

use clap::Args;
use serde::Deserialize;

use super::slashes;
use crate::api::{ApiFlags, ServerFlags};
use crate::ignored::{self, Rule};
use crate::omissions::Omissions;
use crate::{CommandResult, Failure, Io, Line, escape};
use agent_client::api;
use agent_env::text_file;
use agent_recipes::kv::exact;
use agent_types::go_base64;

/// Imports keys from the JSON that `kv export` prints, or the response of /v1/kv/?recurse.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Prefix to add to every key
    #[arg(long, default_value = "")]
    prefix: String,
    /// JSON, or `-` to read standard input, or `@FILE` to read a file
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

/// An entry in the format of `kv export`, or of the API, whose field names are in CamelCase.
#[derive(Deserialize)]
#[serde(expecting = "an object with key, flags and value")]
struct Entry {
    #[serde(alias = "Key")]
    key: String,
    #[serde(alias = "Flags", default)]
    flags: Option<u64>,
    /// The value in base64. The API returns `null` for an empty value.
    #[serde(alias = "Value", default)]
    value: Option<String>,
    /// The session that holds the lock. Only the API's format has this field.
    #[serde(rename = "Session", default)]
    session: Option<String>,
}

/// Why the data to import cannot be parsed.
#[derive(Debug, thiserror::Error)]
enum ParseError {
    #[error(transparent)]
    Text(#[from] text_file::NotText),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let data = match &flags.data[..] {
        [data] => data.as_str(),
        [] => return Err(Failure::Usage("Error! Missing DATA argument".into())),
        more => {
            let text = format!("Too many arguments (expected 1, got {})", more.len());
            return Err(Failure::Usage(text));
        }
    };

    // Decode all entries before writing the first key. The input is limited to the maximum snapshot size, since an export is no
    // larger than a snapshot of all keys.
    let max_bytes = agent_client::archive::ARCHIVE_BYTES_MAX as u64;
    let entries = parse(&io.read_data(data, max_bytes)?).map_err(|error| {
        let hint = if std::path::Path::new(data).is_file() {
            format!("; to read the file, write @{data}")
        } else {
            String::new()
        };
        Failure::Message(format!("Cannot unmarshal data: {error}{hint}"))
    })?;

    let held = entries
        .iter()
        .filter(|entry| entry.session.as_ref().is_some_and(|id| !id.is_empty()));
    let mut omissions = Omissions::default();
    omissions.add_copied_locks(held.map(|entry| &entry.key));
    omissions.warn(io);

    let mut pairs = Vec::with_capacity(entries.len());
    for entry in entries {
        let failed = format!("Error base 64 decoding value for key {}", entry.key);
        let value = go_base64::decode(entry.value.unwrap_or_default().as_bytes());
        let value = value.map_err(Failure::because(&failed))?;
        let number = entry.flags.unwrap_or(0);
        pairs.push((
            join(super::strip_slash(&flags.prefix), &entry.key),
            number,
            value,
        ));
    }

    let client = flags.api.client(io)?;
    let names: HashSet<String> = pairs.iter().map(|(key, ..)| key.clone()).collect();
    let params = flags.server.params();
    let mut folders = slashes::Folders::default();
    let mut writes = Vec::with_capacity(pairs.len());
    // Decide on all names before the first write, because a stored name changes what a leading slash means.
    for (name, number, value) in &mut pairs {
        let has_twin = name.starts_with('/') && names.contains(name.trim_start_matches('/'));
        let key = if has_twin {
            name.as_str()
        } else {
            folders.key(&client, name, &params).await
        };
        let mut request =
            api::kv::set(key, std::mem::take(value)).param("flags", &number.to_string());
        if let Some(datacenter) = flags.server.datacenter() {
            request = request.datacenter(datacenter);
        }
        // An export lists keys as they are stored, so the agent decides only about a leading slash that tells no keys apart.
        if has_twin || !key.starts_with('/') {
            request = exact(request, key);
        }
        writes.push((key, request));
    }

    for (key, request) in writes {
        let failed = format!("Error! Failed writing data for key {key}");
        let written = client.send(&request).await;
        written.map_err(Failure::because(&failed))?;
        writeln!(io.out, "Imported: {}", escape::line(key))?;
    }
    Ok(0)
}

fn parse(bytes: &[u8]) -> Result<Vec<Entry>, ParseError> {
    let text = text_file::decode(bytes)?;
    Ok(serde_json::from_str(&text)?)
}

/// Joins prefix and key with one slash.
fn join(prefix: &str, key: &str) -> String {
    match prefix.trim_end_matches('/') {
        "" => key.to_owned(),
        prefix => format!("{prefix}/{}", key.trim_start_matches('/')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_and_key_are_joined_with_exactly_one_slash() {
        for (prefix, key, wanted) in [
            ("", "a/b", "a/b"),
            ("p", "a", "p/a"),
            ("p/", "a", "p/a"),
            ("p", "/a", "p/a"),
            ("/", "a", "a"),
        ] {
            assert_eq!(join(prefix, key), wanted);
        }
    }
}
