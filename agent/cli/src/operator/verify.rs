//! `agent operator raft verify`.

use clap::Args;

use crate::api::ApiFlags;
use crate::help::CONNECTION;
use crate::table::{self, row};
use crate::{CommandResult, Failure, Io};
use agent_client::{FileResult, StateComparison, StateResult};
use agent_types::escape;

/// Compares the state of all servers at one log index. Each server also rereads its files, and replaces damaged ones. Exits
/// with code 2 if the states differ, or a file stays damaged.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let client = client.in_datacenter(flags.datacenter.as_deref());
    let comparison = client.raft_verify().await;
    let comparison = comparison.map_err(Failure::because("Error comparing the servers"))?;
    io.out
        .write_all(table::print(&rows(&comparison)).as_bytes())?;
    writeln!(io.out)?;
    for line in file_lines(&comparison) {
        writeln!(io.out, "{line}")?;
    }
    if !comparison.mismatch {
        writeln!(io.out, "{}", summary(&comparison))?;
        let mut servers = comparison.servers.iter();
        let is_damaged = servers.any(|server| server.files == FileResult::Damaged);
        return Ok(if is_damaged { 2 } else { 0 });
    }
    writeln!(
        io.out,
        "The state of the servers differs at index {}.",
        comparison.index
    )?;
    let remedies = comparison.servers.iter().map(|server| &server.remedy);
    let mut remedies: Vec<_> = remedies.filter(|remedy| !remedy.is_empty()).collect();
    remedies.dedup();
    for remedy in remedies {
        writeln!(io.out, "{remedy}")?;
    }
    Ok(2)
}

fn rows(comparison: &StateComparison) -> Vec<Vec<String>> {
    let mut rows = vec![row(["Node", "Address", "Hash", "Result"])];
    for server in &comparison.servers {
        let tables = server.tables.join(", ");
        let result = match server.result {
            StateResult::Agrees => "agrees".to_owned(),
            StateResult::Differs => format!("differs in: {tables}"),
            StateResult::NoMajority => format!("no majority in: {tables}"),
            StateResult::NotCompared => format!("not compared: {}", server.reason),
        };
        let hash = match server.hash.as_str() {
            "" => "-",
            hash => hash,
        };
        rows.push(row([&server.node, &server.address, hash, &result]));
    }
    rows
}

/// The output lines for the results of the file verification.
fn file_lines(comparison: &StateComparison) -> Vec<String> {
    let servers = &comparison.servers;
    if servers
        .iter()
        .all(|server| server.files == FileResult::Intact)
    {
        return vec!["All files are intact.".to_owned()];
    }

    let lines = servers.iter().map(|server| {
        let node = &server.node;
        let detail = &server.files_detail;
        let line = match server.files {
            FileResult::Intact => format!("The files of {node} are intact."),
            FileResult::Repaired => {
                format!("{node} has replaced a damaged file; check its disk: {detail}")
            }
            FileResult::Damaged => {
                format!("{node} has a damaged file; run `agent status` there: {detail}")
            }
            FileResult::NotChecked => format!("The files of {node} were not checked: {detail}"),
        };
        escape::line(&line).into_owned()
    });
    lines.collect()
}

fn summary(comparison: &StateComparison) -> String {
    let index = comparison.index;
    let servers = &comparison.servers;
    let agreeing = servers
        .iter()
        .filter(|server| server.result == StateResult::Agrees);
    match (agreeing.count(), servers.len()) {
        (_, 1) => "There is only one server, so nothing was compared.".to_owned(),
        (0, _) => "No servers could be compared.".to_owned(),
        (compared, all) => {
            format!("No difference at index {index}: compared {compared} of {all} servers.")
        }
    }
}
