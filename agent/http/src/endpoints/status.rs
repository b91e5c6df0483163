//! `/v1/status/`. Both endpoints fail on a client that reaches no server, so that a probe can rely on the status code.

use crate::Context;
use crate::blocking::check_scope;
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;

/// `GET /v1/status/leader`: the leader's server address, or an empty string.
pub(crate) async fn leader(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(context.settings(), &request.params)?;
    let leader = context.node().route().leader_address().await?;
    let leader = leader.map(|address| address.to_string());
    Ok(context.json(&request.params, &leader.unwrap_or_default()))
}

/// `GET /v1/status/peers`: the voters' server addresses; empty while they are unknown.
pub(crate) async fn peers(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(context.settings(), &request.params)?;
    let peers = context.node().route().peer_addresses().await?;
    Ok(context.json(&request.params, &peers))
}
