//! `agent operator raft list-peers`.

use clap::Args;

use crate::api::{ApiFlags, ServerFlags};
use crate::table::{self, row};
use crate::{CommandResult, Failure, Io};
use agent_client::{RaftConfiguration, api};

/// Lists the Raft peers.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let request = api::raft::configuration().params(flags.server.params());
    let configuration = client.send(&request).await.map_err(Failure::because(
        "Error getting peers: Failed to retrieve raft configuration",
    ))?;
    io.out
        .write_all(table::print(&rows(&configuration)).as_bytes())?;
    Ok(0)
}

fn rows(configuration: &RaftConfiguration) -> Vec<Vec<String>> {
    let header = [
        "Node",
        "ID",
        "Address",
        "State",
        "Voter",
        "RaftProtocol",
        "Commit Index",
        "Trails Leader By",
    ];
    let leader = configuration.servers.iter().find(|server| server.leader);
    let mut rows = vec![row(header)];
    for server in &configuration.servers {
        let node = match server.node.as_str() {
            "" => "(unknown)",
            name => name,
        };
        let state = if server.leader { "leader" } else { "follower" };
        let trails = match leader {
            Some(leader) if !server.leader => {
                format!(
                    "{} commits",
                    leader.last_index.saturating_sub(server.last_index)
                )
            }
            _ => "-".to_owned(),
        };
        rows.push(row([
            node,
            &server.id,
            &server.address,
            state,
            &server.voter.to_string(),
            &server.protocol_version,
            &server.last_index.to_string(),
            &trails,
        ]));
    }
    rows
}
