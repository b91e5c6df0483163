//! `/v1/status/`. Both endpoints fail on a client that reaches no server, so that a probe can rely on the status code.

use crate::blocking::check_scope;
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use crate::{Api, Server};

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
    let peers = server.api().peer_addresses().await?;
    Ok(server.json(&request.params, &peers))
}
