//! `agent kv undo` and `agent config undo`.

use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use serde::Deserialize;

use super::difference;
use super::{Selection, Target};
use crate::api::ApiFlags;
use crate::help::CONNECTION;
use crate::omissions::Omissions;
use crate::{CommandResult, Failure, Io, escape, flags};
use agent_client::{Client, api};
use agent_recipes::difference::Difference;

/// Timeout of a request. It is long because an undo of many keys is a single request.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Restores keys or config entries to their state at an index or a time; by default, to their state before the last change. Shows
/// the difference and asks for confirmation first. Refuses if any of them was modified concurrently. The exit code is 2 if
/// nothing was written because there was no confirmation, and 3 if the restore may be incomplete.
#[derive(Args)]
pub(crate) struct Flags<S: Selection> {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query; config entries need the primary one [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    /// Restore the state at this index
    #[arg(long)]
    index: Option<u64>,
    /// Restore the state at this time: 2026-01-02T15:04:05Z, or 10m for ten minutes ago
    #[arg(long)]
    time: Option<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: Option<bool>,
    /// Refuse if any selected key or entry was modified after this index; an earlier preview prints the index to use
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
    #[serde(default, rename = "ResultsFilteredByACLs")]
    is_filtered: bool,
}

/// Runs the command.
pub(crate) async fn run<S: Selection>(flags: Flags<S>, io: &mut Io<'_>) -> CommandResult {
    let to = match (flags.index, &flags.time) {
        (Some(_), Some(_)) => return Err(Failure::Usage("Give -index or -time, not both".into())),
        (Some(index), None) => Some(("to", index.to_string())),
        (None, Some(text)) => Some(("time", parse_time(text)?.to_string())),
        (None, None) => None,
    };

    let client = flags.api.client(io)?.with_timeout(TIME_MAX);
    let client = client.in_datacenter(flags.datacenter.as_deref());
    let target = Target::of(&flags.selection, &client).await?;
    let plan = read_plan(&client, &target, to.as_ref()).await?;
    let hint = target.recurse_hint();
    if to.is_none() && plan.index == plan.read_at {
        let name = escape::line(&target.name);
        return Err(Failure::Message(format!(
            "The history has no changes for \"{name}\", or they have expired.{hint} {}",
            S::REMEDY
        )));
    }

    writeln!(io.out, "Back to index {}:", plan.index)?;
    write!(
        io.out,
        "{}",
        difference::print(&plan.differences, plan.count)
    )?;
    let mut omissions = Omissions::default();
    omissions.add_names(
        "These items are left out, because the history lacks their earlier value",
        &plan.unknown,
    );
    omissions.add_locks(&plan.locked);
    if plan.is_filtered {
        omissions.add_hidden();
    }
    // A gap in the history matters only for a prefix, or if no change was found. If the change of a single key or entry was
    // found, its earlier value is certain.
    let has_gap = plan.index < plan.complete_since && (target.is_prefix || plan.count == 0);
    if has_gap {
        omissions.add(format!(
            "The history lacks changes up to index {}: the history was off, full or purged, or the changes have expired. More may have been deleted than is listed.",
            plan.complete_since
        ));
    }
    if has_gap || !plan.unknown.is_empty() {
        omissions.add(S::REMEDY);
    }
    write!(io.out, "{omissions}")?;

    let partial = format!(
        "Wrote {} changes, but the restore may be incomplete.",
        plan.count
    );
    let finish = |io: &mut Io<'_>, success: String| omissions.finish(&success, &partial, io);
    if plan.count == 0 {
        return finish(io, format!("Nothing to undo.{hint}"));
    }
    let read_at = flags.unchanged_since.unwrap_or(plan.read_at);
    let mut again = format!("-yes -index={} -unchanged-since={read_at}", plan.index);
    if flags.time.is_some() {
        again.push_str(" instead of -time");
    }
    if !flags::on(flags.yes) && !difference::confirm(&again, io)? {
        return Ok(difference::UNCONFIRMED);
    }

    if S::TABLE == "kv" {
        let request = api::history::undo(target.table, &target.name)
            .param("to", &plan.index.to_string())
            .param("read-at", &read_at.to_string())
            .param("count", &plan.count.to_string());
        let done = client.send(&target.with_scope(request)).await;
        if !done.map_err(Failure::because("Error undoing"))? {
            return Err(difference::written_meanwhile());
        }
    } else {
        let now = read_plan(&client, &target, Some(&("to", plan.index.to_string()))).await?;
        if now.differences != plan.differences
            || plan
                .differences
                .iter()
                .any(|difference| difference.cas() > read_at)
        {
            return Err(difference::written_meanwhile());
        }
        difference::write(&client, plan.differences, io).await?;
    }
    finish(
        io,
        format!(
            "Success! Wrote {} changes to go back to index {}",
            plan.count, plan.index
        ),
    )
}

/// Asks the servers what an undo would write. `to` is the query parameter that selects an index or a time.
async fn read_plan(
    client: &Client,
    target: &Target,
    to: Option<&(&str, String)>,
) -> Result<Plan, Failure> {
    let to = to.map(|(name, value)| (*name, Some(value.as_str())));
    let request = api::history::undo_plan(target.table, &target.name).params(to);
    let plan = client.send(&target.with_scope(request)).await;
    plan.map_err(Failure::because("Error reading the history"))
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
