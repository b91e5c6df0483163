//! The query parameters that each route uses, and what happens to the others. Pure.
//!
//! Another parameter is refused if the request might do something else than its sender meant. Otherwise it is listed in a warning
//! header.

use std::collections::BTreeSet;

use super::route::{
    Acl, Agent, Catalog, Config, Connect, Coordinate, Event, Health, Local, Mesh, Operator, Query,
    Route, Session, Tokens, Ui, Unsupported,
};
use crate::error::Error;
use crate::request::Params;
use agent_types::suggest;

/// The response header that names the ignored parameters.
pub(super) const WARNING: &str = "X-Consul-Query-Warning";

/// Clients add these to every request.
const COMMON: [&str; 6] = ["dc", "token", "pretty", "datacenter", "ns", "partition"];
const BLOCKING: [&str; 2] = ["index", "wait"];
/// Consistency parameters. They count as used even on routes without a cache or stale mode, whose results also satisfy them.
const CONSISTENCY: [&str; 5] = ["stale", "consistent", "cached", "max_stale", "leader"];

/// Parameters that clients also put on writes, where they restrict nothing. `_` and `_dc` defeat caches.
const HARMLESS: [&str; 6] = ["expanded", "near", "raw", "relay-factor", "_", "_dc"];
/// Parameters without which a read returns unhealthy or unwanted instances, or those of another datacenter.
const SELECTING: [&str; 6] = ["passing", "tag", "filter", "node-meta", "dc", "datacenter"];

/// Flags that make a write delete more.
const WIDENING: [&str; 3] = ["recurse", "prune", "replace-existing-checks"];
/// How programs spell that a flag is off.
const OFF: [&str; 8] = ["false", "f", "0", "no", "off", "null", "none", "undefined"];

/// Maximum number of names in a warning, and maximum length of each, because proxies limit the size of headers.
const NAMES_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

/// Checks the parameters of a request, and returns the warning about those that have no effect. Removes the flags of a write that
/// are switched off, such as `recurse=false`.
///
/// # Errors
/// 400 if ignoring a parameter could do harm.
pub(super) fn check(
    route: Route,
    method: &str,
    params: &mut Params,
) -> Result<Option<Box<str>>, Error> {
    let mut ignored = BTreeSet::new();
    let mut has_flag_off = false;
    for (name, value) in params.pairs() {
        if !is_used(route, method, name) {
            check_unused(route, method, name, value)?;
            if ignored.len() < NAMES_MAX {
                ignored.insert(quoted(name));
            }
        } else if method != "GET" {
            check_condition(route, name, value)?;
            has_flag_off |= is_flag_off(name, value);
        }
    }

    if has_flag_off {
        params.remove(is_flag_off);
    }
    if ignored.is_empty() {
        return Ok(None);
    }
    let names = Vec::from_iter(ignored).join(", ");
    Ok(Some(format!("Ignored parameters: {names}").into()))
}

fn check_unused(route: Route, method: &str, name: &str, value: &str) -> Result<(), Error> {
    let is_harmless = HARMLESS.contains(&name)
        || BLOCKING.contains(&name)
        || CONSISTENCY.contains(&name)
        || is_flag_off(name, value)
        || (value.is_empty() && SELECTING.contains(&name))
        // Java clients repeat the name of an event.
        || (route == Route::Event(Event::Fire) && name == "name");
    if is_harmless {
        return Ok(());
    }

    let used = COMMON.iter().chain(specific(route, method)).copied();
    let is_strict = is_strict(route, method);
    let meant = suggest::closest(
        name,
        used.filter(|used| is_strict || SELECTING.contains(used)),
    );
    let name = quoted(name);
    match meant {
        Some(meant) => Err(Error::bad_request(format!(
            "Unknown query parameter {name}: did you mean {meant:?}?"
        ))),
        None if is_strict => Err(Error::bad_request(format!(
            "This {method} request does not support the query parameter {name}, and changed nothing: remove the parameter"
        ))),
        None => Ok(()),
    }
}

/// Refuses an empty `cas`, as from an unset shell variable, on the routes that would write without a condition.
fn check_condition(route: Route, name: &str, value: &str) -> Result<(), Error> {
    let skips_empty = matches!(route, Route::Config(_) | Route::Connect(_));
    if skips_empty && name == "cas" && value.is_empty() {
        return Err(Error::bad_request(
            "The query parameter \"cas\" is empty: set it to the ModifyIndex, or remove it",
        ));
    }
    Ok(())
}

fn is_flag_off(name: &str, value: &str) -> bool {
    WIDENING.contains(&name) && OFF.iter().any(|off| value.eq_ignore_ascii_case(off))
}

/// Whether any unknown parameter is refused, because it may be meant as a condition or a limit of the write.
fn is_strict(route: Route, method: &str) -> bool {
    match route {
        // The path says all that these writes do. Refusing one would hide a failure, keep a dead instance or lose a lock.
        Route::Local(
            Local::CheckPass
            | Local::CheckWarn
            | Local::CheckFail
            | Local::CheckUpdate
            | Local::ServiceDeregister,
        )
        | Route::Session(Session::Renew)
        | Route::Acl(Acl::Logout) => false,
        // Reads that have a body.
        Route::Mesh(Mesh::DiscoveryChain)
        | Route::Connect(Connect::Authorize)
        | Route::Tokens(Tokens::Authorize)
        | Route::Acl(Acl::TemplatedPolicyPreview)
        | Route::Ui(_) => false,
        _ => method != "GET",
    }
}

/// Quotes and shortens a name, and replaces the characters that are not valid in a header.
fn quoted(name: &str) -> String {
    let printable = |c: char| if matches!(c, ' '..='~') { c } else { '?' };
    let name: String = name.chars().take(NAME_CHARS_MAX).map(printable).collect();
    format!("{name:?}")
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
        (Route::Kv, "GET") => &["raw", "recurse", "keys", "separator", "seperator", "exact", "page-size", "page-after", "changes-since"],
        (Route::Kv, "PUT") => &["cas", "flags", "acquire", "release", "exact"],
        (Route::Kv, _) => &["cas", "recurse", "exact"],
        (Route::History(_), _) => &["recurse", "deleted", "exact"],
        (Route::Undo(_), _) => &["recurse", "to", "time", "read-at", "count", "exact"],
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
        (Route::Connect(Connect::Intention), "GET") => &["source", "destination", "source-type", "by", "name"],
        (Route::Connect(Connect::Intention), _) => &["source", "destination"],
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
        (Route::Acl(Acl::PolicyCreate | Acl::Policy), "PUT") => &["migrate"],
        (Route::Acl(Acl::Roles), _) => &["policy"],
        (Route::Acl(Acl::BindingRules), _) => &["authmethod"],
        (Route::Unsupported(Unsupported::PeeredServices), _) => &["peer"],
        (Route::Txn, _) => &["stale", "consistent", "cached", "max_stale", "leader", "exact"],
        (Route::Connect(Connect::Authorize), _) => &CONSISTENCY,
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

    #[test]
    fn warning_is_shortened_and_sanitized_for_an_http_header() {
        let warning = |query: &str| check(Route::Kv, "GET", &mut Params::parse(query));
        let few = warning("a&b%0D%0Ac:%C3%A4&a").unwrap();
        assert_eq!(few.as_deref(), Some(r#"Ignored parameters: "a", "b??c:?""#));
        let many: Vec<_> = (0..1000).map(|n| format!("{n:0900}")).collect();
        assert!(warning(&many.join("&")).unwrap().unwrap().len() < 1000);
    }
}
