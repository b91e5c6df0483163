//! Routes gRPC methods to their handlers.

use std::sync::Arc;

use tokio::time::Instant;
use tonic::Status;

use super::Server;
use super::call::{Call, Response};
use super::services::{self, acl, ca, dataplane, dns, servers};
use agent_rpc::traffic::{Sample, Subject};
use agent_xds::discovery;

/// The method for state-of-the-world xDS, which sends all resources on each change.
const STATE_OF_THE_WORLD: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";

const DNS_QUERY: &str = "/hashicorp.consul.dns.DNSService/Query";

/// Maximum length of a method name in `agent top`. The name comes from the client, so it must be bounded.
const METHOD_CHARS_MAX: usize = 64;

/// Handles one call.
pub(super) async fn respond(server: Arc<Server>, call: Call) -> Response {
    server.usage.requests.count();
    let token = call.token();
    let _sample = sample(&server, &token, &call);
    match call.method() {
        discovery::METHOD => {
            // Exempt from rate limits. Otherwise other requests could delay new intentions and certificates for a proxy.
            let caller = services::caller(&server.node, &token).unlimited();
            call.bidirectional(server.usage.streams.open(), |requests| server.mesh.delta(caller, requests))
        }
        STATE_OF_THE_WORLD => Status::unimplemented(
            "only incremental xDS is served: set api_type to DELTA_GRPC in ads_config of Envoy's bootstrap",
        )
        .into_http(),
        DNS_QUERY => {
            let from = call.client().ip();
            call.unary(|request| dns::query(&server.dns, &token, from, request)).await
        }
        _ if server.node.is_server() => respond_as_server(&server, &token, call).await,
        other => Status::unimplemented(format!(
            "client agents serve xDS and DNS only: send {other} to a server"
        ))
        .into_http(),
    }
}

/// Records a call for `agent top`. A stream counts once, when it starts. The DNS server records its own queries.
fn sample(server: &Server, token: &str, call: &Call) -> Option<Box<Sample>> {
    if call.method() == DNS_QUERY {
        return None;
    }
    let secret = services::caller(&server.node, token).secret();
    let mut sample = server
        .node
        .limiter()
        .sample_request(&secret, Instant::now())?;
    let method = call.method().rsplit('.').next()?;
    let method: String = method.chars().take(METHOD_CHARS_MAX).collect();
    sample.describe(
        Some(call.client().ip()),
        format!("gRPC {method}"),
        Subject::Nothing,
    );
    Some(sample)
}

async fn respond_as_server(server: &Server, token: &str, call: Call) -> Response {
    let node = &services::caller(&server.node, token);
    // The agent's own permissions, for the methods that read more than the caller's token allows.
    let agent = &server.node;
    let streams = &server.usage.streams;
    match call.method() {
        "/hashicorp.consul.acl.ACLService/Login" => {
            call.unary(|request| acl::login(node, agent, request)).await
        }
        "/hashicorp.consul.acl.ACLService/Logout" => {
            call.unary(|request| acl::logout(node, request)).await
        }
        "/hashicorp.consul.connectca.ConnectCAService/Sign" => {
            call.unary(|request| ca::sign(node, request)).await
        }
        "/hashicorp.consul.connectca.ConnectCAService/WatchRoots" => {
            call.server_streaming(streams.open(), |()| ca::watch_roots(node, agent))
                .await
        }
        "/hashicorp.consul.dataplane.DataplaneService/GetEnvoyBootstrapParams" => {
            call.unary(|request| dataplane::bootstrap_params(node, agent, request))
                .await
        }
        "/hashicorp.consul.dataplane.DataplaneService/GetSupportedDataplaneFeatures" => {
            call.unary(|()| dataplane::features(node)).await
        }
        "/hashicorp.consul.serverdiscovery.ServerDiscoveryService/WatchServers" => {
            call.server_streaming(streams.open(), |request| {
                servers::watch(node, agent, request)
            })
            .await
        }
        other => Status::unimplemented(format!("unknown method {other}")).into_http(),
    }
}
