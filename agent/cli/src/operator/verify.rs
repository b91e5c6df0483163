//! `agent operator raft verify`.

use clap::Parser;

use crate::api::ApiFlags;
use crate::table::{self, row};
use crate::{CommandResult, Failure, Io, flags};
use agent_client::{StateComparison, StateResult};

/// Compares the state of all servers at one log index. Exits with code 2 if they differ.
#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long)]
    datacenter: Option<String>,
}

/// Runs the command.
pub(super) async fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let flags: Flags = flags::parse("operator raft verify", args)?;
    let client = flags.api.client(io)?;
    let client = client.in_datacenter(flags.datacenter.as_deref());
    let comparison = client.raft_verify().await;
    let comparison = comparison.map_err(Failure::because("Error comparing the servers"))?;
    io.out
        .write_all(table::print(&rows(&comparison)).as_bytes())?;
    writeln!(io.out)?;
    if !comparison.mismatch {
        writeln!(io.out, "{}", summary(&comparison))?;
        return Ok(0);
    }
    writeln!(io.out, "The servers differ at index {}.", comparison.index)?;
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

fn summary(comparison: &StateComparison) -> String {
    let (index, servers) = (comparison.index, &comparison.servers);
    let agreeing = servers
        .iter()
        .filter(|one| one.result == StateResult::Agrees);
    match (agreeing.count(), servers.len()) {
        (_, 1) => "There is only one server, so nothing was compared.".to_owned(),
        (0, _) => "No servers could be compared.".to_owned(),
        (compared, all) => {
            format!("No difference at index {index}: compared {compared} of {all} servers.")
        }
    }
}
