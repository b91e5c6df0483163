//! The checks along the path to an upstream, each with its remedy. Performs no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use jiff::Timestamp;

use crate::admin::{Chain, Cluster, Envoy, Listener, Next};
use agent_types::cidr;
use agent_types::diagnosis::quote;
use agent_types::spiffe::ServiceId;

const SEE_STATUS: &str =
    "'agent connect proxy-status' shows which resources Envoy has rejected or is missing.";

/// How the user names an upstream.
pub enum Upstream {
    /// The ID of the upstream's own listener.
    Id(String),
    /// The address that the application dials through a transparent proxy.
    Ip(IpAddr),
}

/// The result of one check.
pub struct Check {
    /// The part of the path that was checked.
    pub stage: &'static str,
    /// Whether requests pass that part.
    pub outcome: Outcome,
    /// What the check has found.
    pub found: String,
    /// Empty if the check has passed.
    pub remedy: String,
}

/// Whether requests pass a part of the path.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Outcome {
    /// All requests pass.
    Passed,
    /// The check cannot tell whether requests succeed, or only some requests do.
    Uncertain,
    /// No request passes.
    Failed,
}

/// The result of evaluating the intentions for a source and a destination.
pub enum Decision {
    /// The connection is allowed.
    Allowed,
    /// An intention denies the connection.
    Denied,
    /// No intention matches, and the default policy denies the connection.
    DeniedByDefault,
    /// The intention has L7 permissions, so the decision depends on the request.
    ByRequest,
}

impl Check {
    fn new(
        stage: &'static str,
        outcome: Outcome,
        found: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            stage,
            outcome,
            found: found.into(),
            remedy: remedy.into(),
        }
    }

    fn passed(stage: &'static str, found: impl Into<String>) -> Self {
        Self::new(stage, Outcome::Passed, found, "")
    }

    fn failed(stage: &'static str, found: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(stage, Outcome::Failed, found, remedy)
    }
}

/// Runs the checks that need only Envoy. Also returns the services that currently receive the requests.
pub fn follow(envoy: &Envoy, upstream: &Upstream, now: Timestamp) -> (Vec<Check>, Vec<ServiceId>) {
    let mut checks = vec![connection(envoy)];
    let (check, chains) = listener(envoy, upstream);
    checks.push(check);
    if chains.is_empty() {
        return (checks, Vec::new());
    }

    let names = clusters(envoy, chains.iter().copied());
    if names.is_empty() {
        checks.push(Check::failed(
            "route",
            "the listener does not route to any Envoy cluster",
            SEE_STATUS,
        ));
        return (checks, Vec::new());
    }

    let is_http = chains
        .iter()
        .any(|chain| matches!(chain.next, Next::Routes(_)));
    let protocol = if is_http {
        "HTTP requests"
    } else {
        "TCP connections"
    };
    checks.push(Check::passed(
        "route",
        format!("{protocol} go to {}", destinations(envoy, chains)),
    ));

    let mut services = Vec::new();
    for name in names {
        let (check, used) = endpoints(envoy, name);
        checks.push(check);
        let service = used.and_then(|cluster| cluster.destination.clone());
        services.extend(service.filter(|id| !services.contains(id)));
    }
    checks.push(certificate(envoy, now));
    (checks, services)
}

/// The targets of the filter chains, formatted for display.
pub fn destinations<'a>(envoy: &'a Envoy, chains: impl IntoIterator<Item = &'a Chain>) -> String {
    let names = clusters(envoy, chains).into_iter().map(short_name);
    names.collect::<Vec<_>>().join(", ")
}

/// Describes the agent's decision about a connection.
pub fn intention(
    source: &ServiceId,
    destination: &ServiceId,
    decision: Result<Decision, agent_client::Error>,
) -> Check {
    let from = &source.service;
    let to = &destination.service;
    let arguments = format!("{} {}", quote(from), quote(to));
    let allow = format!("agent intention create -allow -replace {arguments}");
    let (outcome, found, remedy) = match decision {
        Ok(Decision::Allowed) => (Outcome::Passed, "is allowed".to_owned(), String::new()),
        Ok(Decision::Denied) => (
            Outcome::Failed,
            "is denied by an intention".to_owned(),
            allow,
        ),
        Ok(Decision::DeniedByDefault) => (
            Outcome::Failed,
            "has no intention, and is denied by default".to_owned(),
            allow,
        ),
        Ok(Decision::ByRequest) => (
            Outcome::Uncertain,
            "has permissions: they are evaluated for each HTTP request, and deny TCP".to_owned(),
            format!(
                "agent config read -kind service-intentions -name {}",
                quote(to)
            ),
        ),
        Err(error) => (
            Outcome::Uncertain,
            format!("was not checked: {error}"),
            format!("Pass -http-addr, and a token with service:read on {to}."),
        ),
    };
    Check::new(
        "intention",
        outcome,
        format!("{from} => {to} {found}"),
        remedy,
    )
}

fn connection(envoy: &Envoy) -> Check {
    if envoy.is_connected {
        return Check::passed("agent", "Envoy is connected");
    }
    Check::new(
        "agent",
        Outcome::Uncertain,
        "Envoy is not connected, so it receives no configuration updates",
        "See Envoy's log for the reason. If the agent refuses Envoy's token, 'agent connect proxy-status' also reports that.",
    )
}

/// Checks the listener of an upstream. Also returns the filter chains that match its connections, or none if the check fails.
fn listener<'a>(envoy: &'a Envoy, upstream: &Upstream) -> (Check, Vec<&'a Chain>) {
    let failed =
        |found: String, remedy: &str| (Check::failed("listener", found, remedy), Vec::new());
    let is_meant = |listener: &&Listener| match upstream {
        Upstream::Id(id) => listener.id == *id,
        Upstream::Ip(_) => listener.is_transparent(),
    };
    let candidates = envoy.listeners.iter().filter(is_meant);
    // If several listeners match, prefer an inactive one. After a port change that Envoy rejected, the application dials the new
    // port, which belongs to the inactive listener.
    let Some(listener) = candidates.min_by_key(|listener| listener.is_active) else {
        return match upstream {
            _ if envoy.listeners.is_empty() => {
                failed("Envoy has no configuration yet".to_owned(), SEE_STATUS)
            }
            Upstream::Id(id) if envoy.is_gateway() => failed(
                format!("this proxy is a gateway, and none of its listeners has the ID {id}"),
                "Pass an ID that 'agent troubleshoot upstreams' lists. If a listener or service is missing there, check the gateway's config entry, and 'agent connect proxy-status'.",
            ),
            Upstream::Id(id) if envoy.has_rejected_listener => failed(
                format!("there is no listener for {id}, and Envoy has rejected a listener"),
                "If the upstream is registered, its port may be in use: 'agent connect proxy-status' shows the rejection.",
            ),
            Upstream::Id(id) => failed(
                format!("there is no listener for {id}"),
                "Add the upstream to the registration of the sidecar, with a LocalBindPort. If the upstream is already registered, the agent's log says why it is left out. 'agent troubleshoot upstreams' lists the upstreams that Envoy has.",
            ),
            Upstream::Ip(_) => failed(
                "this proxy is not in transparent mode".to_owned(),
                "Set Mode = \"transparent\" in its registration or in proxy-defaults, or use -upstream-envoy-id.",
            ),
        };
    };

    let address = &listener.address;
    match (&listener.error, listener.is_active) {
        (Some(error), false) => {
            let remedy = "Correct the error that Envoy reports. If the port is in use, choose another one, or free it.";
            return failed(format!("Envoy has rejected it: {}", error.trim()), remedy);
        }
        (None, false) => {
            return failed(
                format!("{address} waits for its routes or certificates"),
                SEE_STATUS,
            );
        }
        (_, true) => {}
    }

    let mut chains: Vec<&Chain> = listener.chains.iter().collect();
    if let Upstream::Ip(ip) = upstream {
        chains.retain(|chain| chain.ranges.iter().any(|range| contains(range, *ip)));
        if chains.is_empty() {
            return failed(
                format!("{ip} is not the address of an upstream"),
                "Allow the connection with an intention, and dial the virtual IP of the service: NAME.virtual.consul.",
            );
        }
    }

    let mut inbound = envoy
        .listeners
        .iter()
        .filter(|other| listener.is_outbound && !other.is_outbound);
    let check = match (
        &listener.error,
        inbound.find(|other| other.overlaps(listener)),
    ) {
        (None, Some(own)) => Check::new(
            "listener",
            Outcome::Uncertain,
            format!(
                "{address} overlaps with the listener {} on {}",
                own.id, own.address
            ),
            "Change the LocalBindPort of the upstream.",
        ),
        (None, None) if envoy.has_rejected_listener => Check::new(
            "listener",
            Outcome::Uncertain,
            format!(
                "{address} accepts connections, but Envoy has rejected a listener since its start"
            ),
            "'agent connect proxy-status' shows whether Envoy still rejects that listener.",
        ),
        (None, None) => Check::passed("listener", format!("{address} accepts connections")),
        (Some(error), _) => {
            let found = format!("{address} runs an old version: {}", error.trim());
            Check::new(
                "listener",
                Outcome::Uncertain,
                found,
                "Correct the error that Envoy reports.",
            )
        }
    };
    (check, chains)
}

fn contains(range: &str, ip: IpAddr) -> bool {
    range.parse() == Ok(ip) || cidr::parse(range).is_some_and(|range| cidr::contains(&range, ip))
}

fn clusters<'a>(
    envoy: &'a Envoy,
    chains: impl IntoIterator<Item = &'a Chain>,
) -> BTreeSet<&'a str> {
    let lists = chains.into_iter().filter_map(|chain| match &chain.next {
        Next::Routes(name) => envoy.routes.get(name),
        Next::Clusters(names) => Some(names),
    });
    lists.flatten().map(String::as_str).collect()
}

/// The name of a cluster without the trust domain.
fn short_name(cluster: &str) -> &str {
    let end = cluster
        .rfind(".internal.")
        .or_else(|| cluster.rfind(".query."));
    end.map_or(cluster, |end| &cluster[..end])
}

/// Checks the endpoints of a cluster. Also returns the cluster that receives the traffic, which for a failover cluster is one of
/// its members.
fn endpoints<'a>(envoy: &'a Envoy, name: &str) -> (Check, Option<&'a Cluster>) {
    let stage = "endpoints";
    let target = short_name(name);
    let Some(own) = envoy.clusters.get(name) else {
        return (
            Check::failed(
                stage,
                format!("Envoy lacks the cluster {target}"),
                SEE_STATUS,
            ),
            None,
        );
    };

    let members: Vec<&Cluster> = own
        .members
        .iter()
        .filter_map(|name| envoy.clusters.get(name))
        .collect();
    let at = members
        .iter()
        .position(|member| member.healthy > 0)
        .unwrap_or(0);
    let cluster = members.get(at).copied().unwrap_or(own);
    let Cluster {
        endpoints, healthy, ..
    } = cluster;
    let service = cluster
        .destination
        .as_ref()
        .map_or(target, |id| &id.service);
    let target = match at {
        0 => target.to_owned(),
        _ => format!("{service}, the failover of {target},"),
    };
    let found = format!("{target} has {healthy} of {endpoints} healthy");

    let check = if cluster.is_passthrough {
        Check::passed(
            stage,
            format!("{target} connects to the address that was dialed"),
        )
    } else if *endpoints == 0 {
        let remedy = format!(
            "Register an instance of {service} with a sidecar, or link it to a terminating gateway. If there is an instance, check the Filter of the subset; the Meta or tags of a terminating gateway must match it too. Also check 'agent connect proxy-status' for a missing permission."
        );
        Check::failed(stage, format!("{target} has no endpoints"), remedy)
    } else if *healthy == 0 && cluster.ejected > 0 {
        let remedy = format!(
            "Requests to these endpoints have failed, so Envoy avoids them for a while. Repair the instances of {service}."
        );
        Check::failed(stage, found, remedy)
    } else if *healthy == 0 {
        let remedy = format!(
            "Repair the failing checks of {service} and of its sidecars: agent watch -type=checks -state=critical"
        );
        Check::failed(stage, found, remedy)
    } else if cluster.failed_connections > 0 {
        let found = format!(
            "{found}; failed connections so far: {}",
            cluster.failed_connections
        );
        let remedy = format!(
            "If the number of failed connections grows, check that the sidecars of {service} run, that no firewall blocks their ports, and that the service is registered with the same upper and lower case."
        );
        Check::new(stage, Outcome::Uncertain, found, remedy)
    } else {
        Check::passed(stage, found)
    };
    (check, Some(cluster))
}

fn certificate(envoy: &Envoy, now: Timestamp) -> Check {
    let stage = "certificate";
    match envoy.identity.as_ref().zip(envoy.certificate_expires_at) {
        None => Check::failed(stage, "Envoy has no mesh certificate", SEE_STATUS),
        Some((id, end)) if end <= now => Check::failed(
            stage,
            format!("the certificate of {} expired at {end}", id.service),
            "Envoy gets a new certificate when it is connected to its agent, and the cluster has a leader: run 'agent status'.",
        ),
        Some((id, end)) => Check::passed(
            stage,
            format!("the certificate of {} is valid until {end}", id.service),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A transparent proxy whose only upstream has failed over.
    fn envoy() -> Envoy {
        let id = |service: &str| ServiceId {
            host: "td".into(),
            namespace: "default".into(),
            datacenter: "dc1".into(),
            service: service.into(),
        };
        let target = |service: &str, healthy: usize| Cluster {
            destination: Some(id(service)),
            endpoints: 1,
            healthy,
            ..Cluster::default()
        };
        let aggregate = Cluster {
            members: vec!["0".into(), "1".into()],
            ..Cluster::default()
        };
        let clusters = [
            ("api", aggregate),
            ("0", target("api", 0)),
            ("1", target("backup", 1)),
        ];
        let chain = Chain {
            ranges: vec!["240.0.0.1".into(), "10.1.0.0/16".into()],
            next: Next::Clusters(vec!["api".into()]),
        };
        Envoy {
            is_connected: true,
            listeners: vec![Listener {
                id: "outbound_listener".into(),
                is_active: true,
                chains: vec![chain],
                ..Listener::default()
            }],
            clusters: clusters
                .map(|(name, cluster)| (name.to_owned(), cluster))
                .into(),
            identity: Some(id("web")),
            certificate_expires_at: Timestamp::from_second(100).ok(),
            ..Envoy::default()
        }
    }

    /// The stage of the first failed check, and the services whose intentions must be checked.
    fn end(envoy: &Envoy, ip: &str, second: i64) -> (&'static str, Vec<String>) {
        let now = Timestamp::from_second(second).unwrap();
        let (checks, services) = follow(envoy, &Upstream::Ip(ip.parse().unwrap()), now);
        let failed = checks.iter().find(|check| check.outcome == Outcome::Failed);
        let services = services.into_iter().map(|id| id.service).collect();
        (failed.map_or("", |check| check.stage), services)
    }

    #[test]
    fn troubleshoot_follows_an_upstream_ip_to_its_failover_cluster() {
        let mut envoy = envoy();
        for ip in ["240.0.0.1", "10.1.2.3"] {
            assert_eq!(end(&envoy, ip, 0), ("", vec!["backup".to_owned()]));
        }
        assert_eq!(end(&envoy, "240.0.0.2", 0).0, "listener");
        assert_eq!(end(&envoy, "240.0.0.1", 100).0, "certificate");
        envoy.clusters.remove("1");
        assert_eq!(
            end(&envoy, "240.0.0.1", 0),
            ("endpoints", vec!["api".to_owned()])
        );
        envoy.listeners[0].chains[0].next = Next::Routes("missing".into());
        assert_eq!(end(&envoy, "240.0.0.1", 0).0, "route");
    }

    #[test]
    fn listener_check_reports_a_gateway_a_rejected_listener_or_a_port_conflict() {
        let check = |envoy: &Envoy, id: &str| listener(envoy, &Upstream::Id(id.into())).0;
        let mut envoy = envoy();
        envoy.listeners[0].id = "api".into();
        envoy.listeners[0].is_outbound = true;
        envoy.listeners[0].address = "127.0.0.1:20000".into();
        assert_eq!(check(&envoy, "api").outcome, Outcome::Passed);
        assert!(check(&envoy, "other").found.contains("gateway"));
        envoy.has_rejected_listener = true;
        assert!(check(&envoy, "api").found.contains("has rejected"));
        envoy.listeners.push(Listener {
            id: "public_listener".into(),
            address: "0.0.0.0:20000".into(),
            ..Listener::default()
        });
        assert!(check(&envoy, "api").found.contains("public_listener"));
        assert!(!check(&envoy, "other").found.contains("gateway"));
    }
}
