//! `/v1/status/`

use crate::blocking::check_scope;
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use crate::{Api, Server};
use agent_node as node;

/// `GET /v1/status/leader`: the leader's server address, or an empty string.
pub(crate) async fn leader<A: Api>(
    server: &Server<A>,
    request: &Request,
) -> Result<Response, Error> {
    check_scope(server.settings(), &request.params)?;
    let leader = server.api().leader_address().await?;
    let leader = leader.map(|address| address.to_string());
    Ok(server.json(&request.params, &leader.unwrap_or_default()))
}

/// `GET /v1/status/peers`: the voters' server addresses; empty while they are unknown.
pub(crate) async fn peers<A: Api>(
    server: &Server<A>,
    request: &Request,
) -> Result<Response, Error> {
    check_scope(server.settings(), &request.params)?;
    // Clients use this endpoint to find out whether a cluster exists, so a missing leader yields an empty list, not an error.
    let peers = match server.api().peer_addresses().await {
        Err(error @ (node::Error::NoPath | node::Error::Unreachable)) => return Err(error.into()),
        peers => peers.unwrap_or_default(),
    };
    Ok(server.json(&request.params, &peers))
}
