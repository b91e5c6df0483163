//! `/v1/status/`. Both endpoints fail on a client that reaches no server, so that a probe can rely on the status code.

use crate::Context;
use crate::blocking::check_scope;
use crate::endpoint::Permission::Public;
use crate::endpoint::{Endpoint, Limit, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    // Clients must find the leader before they can do anything else.
    endpoint!(GET, "/v1/status/leader", Public, leader).limit(Limit::Exempt),
    endpoint!(GET, "/v1/status/peers", Public, peers).limit(Limit::Exempt),
];

/// The leader's server address, or an empty string.
async fn leader(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let leader = context.node().route().leader_address().await?;
    let leader = leader.map(|address| address.to_string());
    Ok(context.json(&request.params, &leader.unwrap_or_default()))
}

/// The voters' server addresses; empty while they are unknown.
async fn peers(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let peers = context.node().route().peer_addresses().await?;
    Ok(context.json(&request.params, &peers))
}
