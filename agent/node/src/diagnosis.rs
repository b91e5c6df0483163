//! Diagnoses the problems of a cluster, each with remedy steps that fit the observed state. This module is pure.
//!
//! `docs/operate/status.md` lists the problems, and `tests/processes/diagnosis.rs` tests each remedy by carrying it out.

mod alarms;
mod consequences;
mod damage;
mod datacenters;
mod local;
mod lost_servers;
mod members;
mod non_voters;
pub mod observed;
mod outage;
mod proxies;
mod quorum;
mod quota;
mod restarts;
mod servers;
mod strangers;
mod sync;
mod takeover;

use crate::ClusterObservations;
use agent_ca::intermediate_validity;
use agent_client::tls::pem::Validity;
use agent_env::{Shortage, ShortageError};
use agent_leader::autopilot::ServerHealth;
use agent_tls::expiry::{ROTATE_CA, date, is_due};
use agent_types::diagnosis::Severity::{Critical, Warning};
use agent_types::diagnosis::{CatalogHealth, Kind, Problem, Step, quote};
pub use quorum::survivor;
pub use restarts::restarting;

/// Maximum number of names shown in a list. The rest are only counted.
const NAMES_MAX: usize = 5;

/// All problems, critical ones first. `servers` are those of the Raft configuration.
pub fn problems(
    observed: &ClusterObservations,
    servers: &[ServerHealth],
    unix_ms: u64,
) -> Vec<Problem> {
    let mut found = Vec::new();
    found.extend(
        observed
            .shortage
            .as_ref()
            .map(|why| shortage(&observed.node, why)),
    );
    found.extend(local::problems(observed));
    found.extend(damage::own_files(observed));
    found.extend(sync::not_stored(observed));
    found.extend(sync::not_loaded(observed));
    found.extend(alarms::problems(observed));
    found.extend(strangers::problems(observed));
    found.extend(
        observed
            .refused_servers
            .iter()
            .map(|server| non_voters::name_in_use(server)),
    );

    match &observed.health {
        // A stalled disk or a stuck task already explains the missing leader, and any further explanation would be a guess.
        None if local::explains_missing_leader(observed) => {}
        None if observed.awaited_leader.is_some() => {
            found.extend(takeover::waits_for_data(observed))
        }
        None => found.push(outage::problem(observed, servers)),
        // Report these problems only while there is a leader, because their remedies need one or would stop another server.
        Some(health) => {
            found.extend(non_voters::problems(observed, servers, unix_ms));
            found.extend(servers::problems(observed, health, servers, unix_ms));
            found.extend(members::failed(observed, servers));
            found.extend(members::acl_mismatch(observed));
            found.extend(takeover::missing_agents(observed));
            found.extend(takeover::consul_agents(observed));
            found.extend(unusable_first_root(observed, unix_ms));
            found.extend(damaged_root(observed));
            found.extend(expiring_root(observed, unix_ms));
            let usage = observed.state_usage.as_ref();
            found.extend(usage.and_then(|usage| quota::problem(usage, observed.owner.is_some())));
            found.extend(sync::not_synced(observed));
            found.extend(proxies::problems(&observed.proxies, &observed.node));
        }
    }

    found.extend(datacenters::problems(observed));
    found.extend(datacenters::not_replicated(observed, servers));
    found.extend(expiring_certificates(observed, unix_ms));
    found.extend(observed.catalog.iter().flat_map(failing_checks));

    consequences::mark_checks(&mut found, observed, servers);
    if let Some(owner) = &observed.owner {
        let managed = found
            .iter_mut()
            .filter(|problem| problem.kind.changes_agents());
        managed.for_each(|problem| problem.set_steps(vec![ask_operator(owner)]));
    }

    found.sort_by_key(|problem| problem.severity);
    found
}

/// Returns the problem that explains why a server has no leader. The server writes it to its log.
pub(crate) fn missing_leader(observed: &ClusterObservations, unix_ms: u64) -> Option<Problem> {
    let kinds = [Kind::NoLeader, Kind::QuorumLost, Kind::DiskStalled];
    let mut found = problems(observed, &observed::servers(observed), unix_ms).into_iter();
    found.find(|problem| kinds.contains(&problem.kind))
}

/// The remedy for an agent that runs in a pod of the ConsulCluster `owner` (`NAMESPACE/NAME`).
fn ask_operator(owner: &str) -> Step {
    let (namespace, name) = owner.split_once('/').unwrap_or(("default", owner));
    let namespace = quote(namespace);
    let name = quote(name);
    Step::shell(
        "The operator manages this cluster. See what it is doing, and whether it needs a decision from you:",
        format!("kubectl consulcluster status {name} --namespace {namespace}"),
    )
}

fn shortage(node: &str, why: &ShortageError) -> Problem {
    let ShortageError { shortage, detail } = why;
    let what = match shortage {
        Shortage::DiskSpace => format!("The disk of server {node} is full"),
        _ => format!("Server {node} is {shortage}"),
    };
    let remedy = shortage.remedy();
    Problem::new(
        Kind::Shortage,
        Critical,
        format!("{what}, so it accepts no writes and cannot lead: {detail}."),
        vec![Step::manual(format!(
            "On {node}, {remedy}. The server then continues by itself."
        ))],
    )
}

/// Returns a problem if the certificate has expired or is due for renewal.
fn expiring(
    kind: Kind,
    name: &str,
    validity: Validity,
    unix_ms: u64,
    steps: Vec<Step>,
) -> Option<Problem> {
    let now = seconds(unix_ms);
    let date = date(validity.ends);
    let (severity, verb) = if now > validity.ends {
        (Critical, "expired")
    } else {
        (Warning, "expires")
    };
    let what = format!("{name} {verb} at {date}.");
    is_due(validity, now).then(|| Problem::new(kind, severity, what, steps))
}

fn seconds(unix_ms: u64) -> i64 {
    i64::try_from(unix_ms / 1000).unwrap_or(i64::MAX)
}

fn expiring_certificates(observed: &ClusterObservations, unix_ms: u64) -> Vec<Problem> {
    let node = &observed.node;
    let files = observed.certificates.iter().filter_map(|file| {
        let path = file.path.display();
        // API clients, including `agent reload`, refuse an expired certificate, so offer SIGHUP as an alternative.
        let load = if seconds(unix_ms) > file.validity.ends {
            "Reload the agent to use the new files. If the API has only HTTPS, send SIGHUP to the agent instead:"
        } else {
            "Reload the agent to use the new files:"
        };
        let steps = vec![
            Step::manual(if file.is_ca {
                format!("Rotate the CA: {ROTATE_CA}.")
            } else {
                format!("On {node}, replace `{path}` and its private key with new ones.")
            }),
            Step::agent(load, "reload", &[]),
        ];
        let name = format!("The TLS certificate {path} of {node}");
        expiring(
            Kind::CertificateExpiry,
            &name,
            file.validity,
            unix_ms,
            steps,
        )
    });
    files.collect()
}

fn unusable_first_root(observed: &ClusterObservations, unix_ms: u64) -> Option<Problem> {
    let Validity { begins, ends } = observed.pending_root?;
    if (begins..ends).contains(&seconds(unix_ms)) {
        return None;
    }
    let node = &observed.node;
    let begins = date(begins);
    let ends = date(ends);
    let what = format!(
        "The service mesh has no CA: the root certificate in the configuration of {node} is valid only from {begins} to {ends}."
    );
    let remedy = "Replace or remove root_cert and private_key in connect.ca_config of the servers, and restart them one at a time.";
    let steps = vec![Step::manual(remedy)];
    Some(Problem::new(Kind::MeshRootExpiry, Critical, what, steps))
}

fn damaged_root(observed: &ClusterObservations) -> Option<Problem> {
    let why = observed
        .roots
        .iter()
        .find_map(|root| agent_ca::defect(root))?;
    let what = format!("Proxies cannot use a root certificate of the service mesh: {why}.");
    let steps = vec![match &observed.primary {
        None => Step::agent(
            "Set another RootCert with `agent connect ca set-config`, or create a self-signed root:",
            "connect ca rotate",
            &["-force"],
        ),
        Some(primary) => Step::manual(format!(
            "Run `agent status` with an agent of the primary datacenter {primary}, and follow its remedy."
        )),
    }];
    Some(Problem::new(Kind::MeshRootExpiry, Critical, what, steps))
}

fn expiring_root(observed: &ClusterObservations, unix_ms: u64) -> Option<Problem> {
    let root = observed.roots.iter().find(|root| root.active)?;
    let validity = Validity {
        begins: seconds(root.not_before_ms),
        ends: seconds(root.not_after_ms),
    };
    let steps = vec![match &observed.primary {
        None => Step::agent("Rotate it:", "connect ca rotate", &[]),
        Some(primary) => Step::manual(format!(
            "Run `agent connect ca rotate` with an agent of the primary datacenter {primary}."
        )),
    }];
    let name = "The root certificate of the service mesh";
    expiring(Kind::MeshRootExpiry, name, validity, unix_ms, steps)
        .or_else(|| expiring_intermediate(observed, intermediate_validity(root)?, unix_ms))
}

fn expiring_intermediate(
    observed: &ClusterObservations,
    validity: Validity,
    unix_ms: u64,
) -> Option<Problem> {
    let steps = vec![match &observed.primary {
        None => Step::agent(
            "Only the former primary datacenter could renew this certificate. Create a new root:",
            "connect ca rotate",
            &["-force"],
        ),
        Some(primary) => Step::manual(format!(
            "The leader's log says why it is not renewed. The leader must reach the primary datacenter {primary}, with a replication token that has operator:write."
        )),
    }];
    let name = "The intermediate certificate of the service mesh";
    expiring(Kind::MeshRootExpiry, name, validity, unix_ms, steps)
}

/// Builds a remedy step that makes the agent on `node` leave. The `-node` flag keeps the command from stopping a different agent
/// if the user's shell points to one.
fn leave(text: String, node: &str) -> Step {
    Step::agent(text, "leave", &[&format!("-node={node}")]).on(node)
}

fn force_leave(node: &str) -> Step {
    let text = format!("If {node} is permanently gone, remove it instead:");
    if node.starts_with('-') {
        Step::agent(text, "force-leave", &["--", node])
    } else {
        Step::agent(text, "force-leave", &[node])
    }
}

/// Reports critical services and nodes. These problems are only warnings, because the cluster itself works.
fn failing_checks(catalog: &CatalogHealth) -> Vec<Problem> {
    let kinds = [
        (Kind::CriticalNodes, catalog.nodes, "nodes", "node check"),
        (
            Kind::CriticalServices,
            catalog.services,
            "services",
            "instance",
        ),
    ];
    let failing = kinds
        .into_iter()
        .filter(|(_, counts, ..)| counts.critical > 0);
    let problems = failing.map(|(kind, counts, things, part)| {
        let critical = counts.critical;
        let total = counts.total;
        let verb = if critical == 1 { "has" } else { "have" };
        let what = format!("{critical} of {total} {things} {verb} a critical {part}.");
        let mut arguments = vec!["-type=checks", "-state=critical"];
        arguments.extend(catalog.stale.then_some("-stale"));
        let text = "List the critical checks, and fix the errors in their output:";
        Problem::new(
            kind,
            Warning,
            what,
            vec![Step::agent(text, "watch", &arguments)],
        )
    });
    problems.collect()
}

/// Joins up to `NAMES_MAX` names, followed by a count of the rest.
fn list(names: &[impl AsRef<str>]) -> String {
    let shown: Vec<&str> = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests;
