//! The query parameters that each route uses. Any others are listed in a warning header. Pure.

use super::route::{
    Acl, Agent, Catalog, Config, Connect, Coordinate, Event, Health, Local, Mesh, Operator, Query,
    Route, Ui, Unsupported,
};
use crate::request::Params;
use crate::unknown_fields::UnknownFields;

/// The response header that names the ignored parameters.
pub(super) const WARNING: &str = "X-Consul-Query-Warning";

/// Clients add these to every request.
const COMMON: [&str; 6] = ["dc", "token", "pretty", "datacenter", "ns", "partition"];
const BLOCKING: [&str; 2] = ["index", "wait"];
/// Consistency parameters. They count as used even on routes without a cache or stale mode, whose results also satisfy them.
const CONSISTENCY: [&str; 5] = ["stale", "consistent", "cached", "max_stale", "leader"];

/// The warning about the parameters of a request that have no effect, if there are any.
pub(super) fn warning(route: Route, method: &str, params: &Params) -> Option<Box<str>> {
    let names = params.pairs().map(|(name, _)| name);
    let mut ignored = names
        .filter(|name| !is_used(route, method, name))
        .peekable();
    ignored.peek()?;
    let ignored: UnknownFields = ignored.map(str::to_owned).collect();
    Some(format!("Ignored parameters: {}", ignored.names()).into())
}

fn is_used(route: Route, method: &str, name: &str) -> bool {
    let is_read = method == "GET" || route == Route::Mesh(Mesh::DiscoveryChain);
    COMMON.contains(&name)
        || specific(route, method).contains(&name)
        || (is_read && (CONSISTENCY.contains(&name) || (BLOCKING.contains(&name) && blocks(route))))
}

/// Whether the reads of a route are blocking queries.
fn blocks(route: Route) -> bool {
    match route {
        Route::Operator(route) => {
            matches!(route, Operator::AutopilotConfiguration | Operator::Usage)
        }
        Route::Status(_)
        | Route::Agent(_)
        | Route::Local(_)
        | Route::Snapshot
        | Route::Catalog(Catalog::Datacenters)
        | Route::Coordinate(Coordinate::Datacenters)
        | Route::Mesh(Mesh::ProxyStatus)
        | Route::Ui(Ui::Cluster)
        | Route::Acl(Acl::Replication) => false,
        _ => true,
    }
}

#[rustfmt::skip]
fn specific(route: Route, method: &str) -> &'static [&'static str] {
    match (route, method) {
        (Route::Kv, "GET") => &["raw", "recurse", "keys", "separator", "seperator"],
        (Route::Kv, "PUT") => &["cas", "flags", "acquire", "release"],
        (Route::Kv, _) => &["cas", "recurse"],
        (Route::History(_), _) => &["recurse", "deleted"],
        (Route::Undo(_), _) => &["recurse", "to", "time", "read-at", "count"],
        (Route::Health(Health::Node), _) => &["filter", "near"],
        (Route::Health(Health::Checks | Health::State) | Route::Catalog(Catalog::Nodes), _) => &["filter", "near", "node-meta"],
        (Route::Health(_), _) => &["passing", "tag", "filter", "near", "node-meta", "merge-central-config", "peer"],
        (Route::Catalog(Catalog::Services), _) => &["filter", "node-meta"],
        (Route::Catalog(Catalog::Service | Catalog::Connect), _) => &["tag", "filter", "near", "node-meta", "merge-central-config"],
        (Route::Catalog(Catalog::Node | Catalog::NodeServices), _) => &["filter", "merge-central-config"],
        (Route::Local(Local::Services | Local::Checks), _) => &["filter"],
        (Route::Agent(Agent::Members), _) => &["wan", "filter"],
        (Route::Agent(Agent::Join), _) => &["wan", "accept-primary"],
        (Route::Agent(Agent::Leave), _) => &["linger"],
        (Route::Agent(Agent::ForceLeave), _) => &["wan", "prune"],
        (Route::Agent(Agent::Monitor), _) => &["loglevel", "logjson"],
        (Route::Agent(Agent::Metrics) | Route::Local(Local::HealthById | Local::HealthByName) | Route::Ui(Ui::Syntax), _) => &["format"],
        (Route::Local(Local::Service), _) => &["hash", "wait"],
        (Route::Local(Local::ServiceRegister), _) => &["replace-existing-checks"],
        (Route::Local(Local::Maintenance | Local::ServiceMaintenance), _) => &["enable", "reason"],
        (Route::Local(Local::CheckPass | Local::CheckWarn | Local::CheckFail), _) => &["note"],
        (Route::Operator(Operator::RaftPeer), _) => &["id", "address"],
        (Route::Operator(Operator::RaftTransferLeader) | Route::Query(Query::All), "POST" | "PUT") => &["id"],
        (Route::Operator(Operator::Usage), _) => &["global"],
        (Route::Operator(Operator::Top), _) => &["local"],
        (Route::Operator(Operator::Keyring), _) => &["local-only"],
        (Route::Query(Query::One), "GET") => &["limit", "near", "connect"],
        (Route::Coordinate(Coordinate::Nodes | Coordinate::Node), _) => &["segment"],
        (Route::Config(Config::Entries) | Route::Connect(Connect::Intentions), "GET") => &["filter"],
        (Route::Config(_) | Route::Connect(Connect::CaConfiguration) | Route::Operator(Operator::AutopilotConfiguration), "PUT" | "DELETE") => &["cas"],
        (Route::Connect(Connect::Intention), _) => &["source", "destination", "source-type", "by", "name"],
        (Route::Connect(Connect::CaRoots | Connect::AgentCaRoots), _) => &["pem"],
        (Route::Event(Event::Fire), _) => &["node", "service", "tag"],
        (Route::Event(Event::List), _) => &["name"],
        (Route::Mesh(Mesh::DiscoveryChain), _) => &["compile-dc"],
        (Route::Ui(Ui::Cluster), _) => &["activity"],
        (Route::Ui(Ui::Nodes), _) => &["filter", "summary", "release"],
        (Route::Ui(Ui::Node), _) => &["release"],
        (Route::Ui(Ui::Services), _) => &["filter", "health"],
        (Route::Ui(Ui::Topology), _) => &["kind"],
        (Route::Snapshot, _) => &["format", "index-above"],
        (Route::Acl(Acl::Tokens), _) => &["policy", "role", "authmethod", "servicename"],
        (Route::Acl(Acl::Token | Acl::TokenSelf), "GET") => &["expanded"],
        (Route::Acl(Acl::Roles), _) => &["policy"],
        (Route::Acl(Acl::BindingRules), _) => &["authmethod"],
        (Route::Unsupported(Unsupported::PeeredServices), _) => &["peer"],
        (Route::Txn | Route::Connect(Connect::Authorize), _) => &CONSISTENCY,
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::super::route::ENDPOINTS;
    use super::*;

    #[test]
    fn every_query_parameter_that_a_handler_reads_is_declared_for_a_route() {
        let read = regex_lite::Regex::new(r#"^\s*\.\w+\("([\w-]+)""#).unwrap();
        let mut paths = vec![PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/endpoints")];
        let mut names = Vec::new();
        while let Some(path) = paths.pop() {
            if let Ok(entries) = path.read_dir() {
                paths.extend(entries.map(|entry| entry.unwrap().path()));
                continue;
            }
            let text = std::fs::read_to_string(path).unwrap();
            let calls = text.split("params").filter_map(|rest| read.captures(rest));
            names.extend(calls.map(|call| call[1].to_owned()));
        }
        names.retain(|name| {
            !ENDPOINTS.iter().any(|endpoint| {
                endpoint
                    .methods
                    .iter()
                    .any(|method| is_used(endpoint.route, method, name))
            })
        });
        // `relay-factor` is validated but has no effect.
        assert_eq!(names, ["relay-factor"]);
    }
}
