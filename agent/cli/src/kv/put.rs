//! `agent kv put`.

use clap::Args;

use super::{slashes, strip_slash};
use crate::api::{ApiFlags, ServerFlags};
use crate::ignored::{self, Rule};
use crate::{CommandResult, Failure, Io, Line};
use agent_client::KvPut;
use agent_types::go_base64;

/// Sets the value of a key.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Acquire the lock on the key for -session; the key is created if it does not exist
    #[arg(long)]
    acquire: Option<bool>,
    /// The given value is base64-encoded; decode it first
    #[arg(long)]
    base64: Option<bool>,
    /// Check-and-set: write only if the key's ModifyIndex is -modify-index
    #[arg(long)]
    cas: Option<bool>,
    /// Unsigned integer to store with the value, with an application-defined meaning [default: 0]
    #[arg(long)]
    flags: Option<u64>,
    /// ModifyIndex that -cas requires; 0 means that the key must not exist [default: 0]
    #[arg(long)]
    modify_index: Option<u64>,
    /// Release the lock on the key that -session holds
    #[arg(long)]
    release: Option<bool>,
    /// Session ID for -acquire and -release
    #[arg(long, default_value = "")]
    session: String,
    /// Key and value; a value of `-` reads standard input, and `@FILE` a file
    #[arg(value_names = ["KEY", "[VALUE]"])]
    key_and_value: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::STALE_WRITE], io)?;
    let (key, value) = match &flags.key_and_value[..] {
        [] => return Err(Failure::Usage("Error! Missing KEY argument".into())),
        [key] => (key, Vec::new()),
        [key, value] => (key, read_value(value, &flags, io)?),
        more => {
            let text = format!("Too many arguments (expected 1 or 2, got {})", more.len());
            return Err(Failure::Usage(text));
        }
    };
    if strip_slash(key).is_empty() {
        return Err(Failure::Usage("Error! Missing KEY argument".into()));
    }
    let put = conditions(&flags)?;

    let client = flags.api.client(io)?;
    let key = slashes::Folders::default()
        .key(&client, key, &flags.server.params())
        .await;
    let written = client.kv_put(key, value, &put).await;
    let acquire = put.acquire.is_some();
    let release = put.release.is_some();
    let prefix = match put.cas {
        Some(_) => format!("Error! Did not write to {key}"),
        None => "Error! Failed writing data".to_owned(),
    };
    if !written.map_err(Failure::because(&prefix))? {
        return Err(Failure::Message(match put.cas {
            Some(0) => format!("{prefix}: CAS performed with index=0 and key already exists."),
            Some(_) => format!("{prefix}: CAS failed"),
            None if acquire => "Error! Did not acquire lock".to_owned(),
            None => "Error! Did not release lock".to_owned(),
        }));
    }
    match (acquire, release) {
        (true, _) => writeln!(io.out, "Success! Lock acquired on: {key}")?,
        (_, true) => writeln!(io.out, "Success! Lock released on: {key}")?,
        _ => writeln!(io.out, "Success! Data written to: {key}")?,
    }
    Ok(0)
}

/// The query parameters of the write.
fn conditions(flags: &Flags) -> Result<KvPut, Failure> {
    let on = |flag: Option<bool>| flag == Some(true);
    let usage = |text: &str| Err(Failure::Usage(text.into()));
    if flags.modify_index.is_some() && !on(flags.cas) {
        return usage("Cannot specify -modify-index without -cas!");
    }
    if [flags.cas, flags.acquire, flags.release]
        .into_iter()
        .filter(|&f| on(f))
        .count()
        > 1
    {
        return usage("-cas, -acquire and -release are mutually exclusive");
    }
    let locks = on(flags.acquire) || on(flags.release);
    if locks && flags.session.is_empty() {
        return usage("Missing -session (required with -acquire and -release)");
    }
    if !locks && !flags.session.is_empty() {
        return usage("-session requires -acquire or -release");
    }
    Ok(KvPut {
        flags: flags.flags,
        cas: on(flags.cas).then(|| flags.modify_index.unwrap_or(0)),
        acquire: on(flags.acquire).then(|| flags.session.clone()),
        release: on(flags.release).then(|| flags.session.clone()),
        datacenter: flags.server.datacenter().map(str::to_owned),
    })
}

fn read_value(text: &str, flags: &Flags, io: &mut Io<'_>) -> Result<Vec<u8>, Failure> {
    let value = io.read_data(text, super::VALUE_BYTES_MAX)?;
    if flags.base64 != Some(true) {
        return Ok(value);
    }
    go_base64::decode(value.trim_ascii())
        .map_err(Failure::because("Error! Cannot base 64 decode data"))
}
