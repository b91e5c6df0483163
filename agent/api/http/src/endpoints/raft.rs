//! `/v1/operator/raft/`

use serde::Serialize;
use uuid::Uuid;

use crate::Context;
use crate::blocking::check_scope;
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, Limit, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::{Response, empty};
use agent_client::{ComparedServer, FileResult, StateComparison, StateResult};
use agent_node::{PeerRef, RaftServer};
use agent_rpc::FileState;
use agent_rpc::{ServerState, Verdict};
use hyper::StatusCode;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(
        GET,
        "/v1/operator/raft/configuration",
        CheckedByServer,
        configuration
    )
    .limit(Limit::Exempt),
    endpoint!(
        DELETE,
        "/v1/operator/raft/peer",
        CheckedByServer,
        remove_peer
    )
    .params(&["id", "address"])
    .limit(Limit::Exempt),
    // Consul's documentation and client use POST; PUT is accepted as for other writes.
    endpoint!(
        POST,
        "/v1/operator/raft/transfer-leader",
        CheckedByServer,
        transfer_leader
    )
    .params(&["id"])
    .limit(Limit::Exempt),
    endpoint!(
        PUT,
        "/v1/operator/raft/transfer-leader",
        CheckedByServer,
        transfer_leader
    )
    .params(&["id"])
    .limit(Limit::Exempt),
    endpoint!(PUT, "/v1/operator/raft/verify", CheckedByServer, verify).limit(Limit::Exempt),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<Entry>,
    index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    #[serde(rename = "ID")]
    id: Uuid,
    node: String,
    address: String,
    leader: bool,
    protocol_version: &'static str,
    voter: bool,
    last_index: u64,
}

async fn configuration(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let stale = request.params.has("stale");
    let (servers, index) = context.node().route().raft_configuration(stale).await?;
    let servers = servers.into_iter().map(entry).collect();
    Ok(context.json(&request.params, &Configuration { servers, index }))
}

fn entry(server: RaftServer) -> Entry {
    let RaftServer {
        id,
        node,
        address,
        leader,
        voter,
        last_index,
    } = server;
    Entry {
        id,
        node: if node.is_empty() {
            "(unknown)".into()
        } else {
            node
        },
        address: address.to_string(),
        leader,
        protocol_version: "3",
        voter,
        last_index,
    }
}

/// Removes a server from the Raft configuration.
async fn remove_peer(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let peer = match (
        request.params.non_empty("id"),
        request.params.non_empty("address"),
    ) {
        (Some(id), None) => PeerRef::Id(id.to_owned()),
        (None, Some(address)) => PeerRef::Address(address.to_owned()),
        (None, None) => {
            return Err(Error::bad_request(
                "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
            ));
        }
        (Some(_), Some(_)) => {
            return Err(Error::bad_request(
                "Must specify only one of ?id or ?address",
            ));
        }
    };
    context.node().remove_peer(peer).await?;
    Ok(empty(StatusCode::OK))
}

/// Transfers the leadership to another server.
async fn transfer_leader(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let id = match request.params.non_empty("id") {
        None => None,
        Some(text) => Some(
            Uuid::try_parse(text)
                .map_err(|_| Error::bad_request(format!("Invalid server id {text:?}")))?,
        ),
    };
    context.node().transfer_leader(id).await?;
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Transferred {
        success: bool,
    }
    Ok(context.json(&request.params, &Transferred { success: true }))
}

/// Compares the state of all servers, and has them verify their files.
async fn verify(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let report = context.node().verify_state().await?;

    // Do not fail on an error here: the state comparison is useful on its own.
    let files = context.node().verify_files().await;
    let with_files = |state: ServerState| {
        let files = match &files {
            Ok(files) => files.get(&state.raft_id).cloned(),
            Err(error) => Some(FileState::Unchecked(error.to_string())),
        };
        let absent = || FileState::Unchecked("the server was removed during the check".to_owned());
        compared(state, files.unwrap_or_else(absent))
    };
    let servers: Vec<_> = report.servers.into_iter().map(with_files).collect();
    let differs = |compared_server: &ComparedServer| {
        matches!(
            compared_server.result,
            StateResult::Differs | StateResult::NoMajority
        )
    };
    let comparison = StateComparison {
        index: report.index,
        mismatch: servers.iter().any(differs),
        servers,
    };
    Ok(context.json(&request.params, &comparison))
}

fn compared(server: ServerState, files: FileState) -> ComparedServer {
    let (files, files_detail) = match files {
        FileState::Intact => (FileResult::Intact, String::new()),
        FileState::Repaired(damage) => (FileResult::Repaired, damage),
        FileState::Repairing(damage) | FileState::Failing(damage) => (FileResult::Damaged, damage),
        FileState::Unchecked(reason) => (FileResult::NotChecked, reason),
    };
    let remedy = server.verdict.remedy(&server.node).unwrap_or_default();
    let (result, tables, reason) = match server.verdict {
        Verdict::Agrees => (StateResult::Agrees, Vec::new(), String::new()),
        Verdict::Differs(tables) => (StateResult::Differs, tables, String::new()),
        Verdict::NoMajority(tables) => (StateResult::NoMajority, tables, String::new()),
        Verdict::NotCompared(why) => (StateResult::NotCompared, Vec::new(), why),
    };
    ComparedServer {
        id: server.id.to_string(),
        node: server.node,
        address: server.address.to_string(),
        hash: server.hash,
        result,
        tables,
        reason,
        remedy,
        files,
        files_detail,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_without_a_name_is_shown_as_unknown() {
        let server = RaftServer {
            id: Uuid::nil(),
            node: String::new(),
            address: ([127, 0, 0, 1], 8300).into(),
            leader: false,
            voter: false,
            last_index: 9,
        };
        assert_eq!(entry(server).node, "(unknown)");
    }
}
