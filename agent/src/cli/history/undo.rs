//! `agent kv undo` and `agent config undo`.

use std::time::Duration;

use clap::Parser;
use jiff::Timestamp;
use serde::Deserialize;

use super::Selection;
use super::difference::{self, Difference};
use crate::cli::api::ApiFlags;
use crate::cli::{CommandResult, Failure, Io, escape, flags};

/// Longest time for a request. An undo of many keys is one command.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Most names in a list of rows that stay.
const NAMES_MAX: usize = 20;

/// Takes keys or config entries back to an index or a time; without one, to before their last change. Shows the
/// difference and asks first. Refuses if one of them was written meanwhile. The exit code is 2 if nothing was written
/// for lack of a confirmation.
#[derive(Parser)]
struct Flags<S: Selection> {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query; config entries need the primary one [default: the agent's]
    #[arg(long)]
    datacenter: Option<String>,
    /// Go back to the state at this index
    #[arg(long)]
    index: Option<u64>,
    /// Go back to this time: 2026-01-02T15:04:05Z, or 10m for ten minutes ago
    #[arg(long)]
    time: Option<String>,
    /// Do not ask
    #[arg(long)]
    yes: Option<bool>,
    /// Refuse if one of them was written after this index, which an earlier preview has printed
    #[arg(long)]
    unchanged_since: Option<u64>,
    #[command(flatten)]
    selection: S,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Plan {
    index: u64,
    read_at: u64,
    complete_since: u64,
    count: usize,
    differences: Vec<Difference>,
    unknown: Vec<String>,
    locked: Vec<String>,
}

pub(super) async fn run<S: Selection>(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let flags: Flags<S> = flags::parse(&format!("{} undo", S::TABLE), args)?;
    let target = flags.selection.target()?;
    let to = match (flags.index, &flags.time) {
        (Some(_), Some(_)) => return Err(Failure::Usage("Give -index or -time, not both".into())),
        (Some(index), None) => vec![("to", index.to_string())],
        (None, Some(text)) => vec![("time", parse_time(text)?.to_string())],
        (None, None) => Vec::new(),
    };
    let client = flags.api.client(io)?.with_timeout(TIME_MAX);
    let client = client.in_datacenter(flags.datacenter.as_deref());
    let plan = client.get_json(&target.path("undo", &to)).await;
    let plan: Plan = plan.map_err(Failure::because("Error reading the history"))?;
    writeln!(io.out, "Back to index {}:", plan.index)?;
    write!(
        io.out,
        "{}",
        difference::print(&plan.differences, plan.count)
    )?;
    for (names, why) in [
        (&plan.unknown, "the history lacks their earlier value"),
        (&plan.locked, "a session holds them"),
    ] {
        if !names.is_empty() {
            let more = if names.len() > NAMES_MAX {
                " and more"
            } else {
                ""
            };
            let names = names[..names.len().min(NAMES_MAX)].join(", ");
            writeln!(
                io.out,
                "These stay, because {why}: {}{more}",
                escape::line(&names)
            )?;
        }
    }
    if plan.index < plan.complete_since {
        let since = plan.complete_since;
        writeln!(
            io.out,
            "The history begins after index {since}. What was deleted until then does not come back."
        )?;
    }
    if plan.count == 0 {
        let hint = if target.is_prefix || S::TABLE != "kv" {
            ""
        } else {
            " For a prefix, add -recurse."
        };
        writeln!(io.out, "Nothing to undo.{hint}")?;
        return Ok(0);
    }
    let read_at = flags.unchanged_since.unwrap_or(plan.read_at);
    let again = format!("-yes -index={} -unchanged-since={read_at}", plan.index);
    if !flags::on(flags.yes) && !difference::confirm(&again, io)? {
        return Ok(difference::UNCONFIRMED);
    }
    let changed = || {
        Failure::Message("Nothing was written, because somebody has written meanwhile: look at the difference again".into())
    };
    if S::TABLE == "kv" {
        let params = [
            ("to", plan.index),
            ("read-at", read_at),
            ("count", plan.count as u64),
        ];
        let path = target.path(
            "undo",
            &params.map(|(name, number)| (name, number.to_string())),
        );
        let done = client.put_json::<bool>(&path, bytes::Bytes::new()).await;
        if !done.map_err(Failure::because("Error undoing"))? {
            return Err(changed());
        }
    } else {
        let now = client
            .get_json(&target.path("undo", &[("to", plan.index.to_string())]))
            .await;
        let now: Plan = now.map_err(Failure::because("Error reading the history"))?;
        if now.differences != plan.differences
            || plan.differences.iter().any(|one| one.cas() > read_at)
        {
            return Err(changed());
        }
        difference::write(&client, plan.differences).await?;
    }
    writeln!(
        io.out,
        "Success! Changed {} back to index {}",
        plan.count, plan.index
    )?;
    Ok(0)
}

fn parse_time(text: &str) -> Result<Timestamp, Failure> {
    let ago = || {
        Timestamp::now()
            .checked_sub(agent_types::duration::parse(text).ok()?)
            .ok()
    };
    text.parse().ok().or_else(ago).ok_or_else(|| {
        Failure::Usage(format!(
            "invalid -time {text:?}: expected a time with its zone, such as 2026-01-02T15:04:05Z, or a duration, such as 10m"
        ))
    })
}
