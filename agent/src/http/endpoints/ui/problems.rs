//! Problems of a cluster, each with what to do about it. Pure. The remedies are those of `docs/troubleshooting.md`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::cluster::{last_contact, member, quorum};
use crate::leader::autopilot::ServerHealth;
use crate::node::ClusterObservations;
use crate::tls::expiry::{date, is_due};
use agent_client::tls::pem::Validity;
use agent_env::Shortage;
use agent_gossip::Status;
use agent_types::alarm::Alarm;

/// Most names in a list. More are counted.
const NAMES_MAX: usize = 5;

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Severity {
    /// Something does not work.
    Critical,
    /// Everything works, but less can go wrong.
    Warning,
}

/// A problem, with what to do about it.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Problem {
    severity: Severity,
    what: String,
    remedy: String,
}

impl Problem {
    fn critical(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            severity: Severity::Critical,
            what: what.into(),
            remedy: remedy.into(),
        }
    }

    fn warning(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::critical(what, remedy)
        }
    }
}

/// All problems, critical ones first. `servers` are those of the Raft configuration.
pub(super) fn problems(
    observed: &ClusterObservations,
    servers: &[ServerHealth],
    unix_ms: u64,
) -> Vec<Problem> {
    let mut found = Vec::new();
    found.extend(no_leader(observed, servers));
    found.extend(observed.disk_full.as_deref().map(full_disk));
    found.extend(observed.alarms.iter().map(alarm));
    found.extend(unhealthy_servers(servers));
    found.extend(failure_tolerance(observed, servers));
    found.extend(bootstrap_flags(observed, servers));
    found.extend(different_releases(observed, servers));
    found.extend(expiring_certificates(observed, unix_ms));
    found.extend(failed_members(observed, servers));
    found.sort_by_key(|problem| problem.severity);
    found
}

fn no_leader(observed: &ClusterObservations, servers: &[ServerHealth]) -> Option<Problem> {
    if observed.health.is_some() {
        return None;
    }
    let voters = servers.iter().filter(|server| server.voter);
    let alive = voters.clone().filter(|server| server.healthy).count();
    let voters = voters.count();
    let needed = quorum(voters);
    let (what, remedy) = if voters == 0 {
        (
            "No cluster leader: this agent reaches no server that belongs to a cluster.".to_owned(),
            "Run `agent join ADDRESS`, or start it with `-retry-join`.",
        )
    } else if alive >= needed {
        (
            format!("No cluster leader, although {alive} of {voters} voters are alive."),
            "This ends by itself in about a second; if it lasts, `agent monitor` on the servers shows why.",
        )
    } else {
        (
            format!("No cluster leader: {alive} of {voters} voters alive, {needed} needed."),
            "Start the servers that `agent members` shows as failed; if they are lost for good, recover from the lost quorum with `raft/peers.json`.",
        )
    };
    Some(match &observed.obstacle {
        Some(obstacle) => Problem::critical(format!("{what} {}", obstacle.what), obstacle.remedy),
        None => Problem::critical(what, remedy),
    })
}

fn full_disk(why: &str) -> Problem {
    let (shortage, error) = Shortage::parse_reason(why);
    if shortage != Shortage::DiskSpace {
        return Problem::critical(
            format!("This server is {shortage}, so it takes no writes and does not lead: {error}."),
            format!(
                "It continues by itself when that ends; to end it, {}.",
                shortage.remedy()
            ),
        );
    }
    Problem::critical(
        format!("The disk of this server is full, so it takes no writes and does not lead: {why}."),
        "Free space, which `df -h` shows; the server continues by itself when there is room.",
    )
}

fn alarm(alarm: &Alarm) -> Problem {
    match alarm.kind.is_critical() {
        true => Problem::critical(&alarm.what, &alarm.remedy),
        false => Problem::warning(&alarm.what, &alarm.remedy),
    }
}

fn unhealthy_servers(servers: &[ServerHealth]) -> Vec<Problem> {
    let last_index = servers.iter().map(|server| server.last_index).max();
    let unhealthy = servers.iter().filter(|server| !server.healthy);
    unhealthy
        .filter_map(|server| unhealthy_server(server, last_index.unwrap_or_default()))
        .collect()
}

fn unhealthy_server(server: &ServerHealth, last_index: u64) -> Option<Problem> {
    let ServerHealth { name, address, .. } = server;
    Some(match server.member_status.as_str() {
        "leaving" => return None,
        "alive" => {
            let contact = match last_contact(server) {
                Some(age) => format!("it last answered the leader {age} ago"),
                None => "it has not answered the leader yet".to_owned(),
            };
            let behind = last_index.saturating_sub(server.last_index);
            Problem::warning(
                format!(
                    "Server {name} is not healthy: {contact}, and is {behind} log entries behind."
                ),
                "Compare `last_log_index` in `agent info` on this server and on the leader, and look for `refused a snapshot` in its log.",
            )
        }
        "failed" => Problem::warning(
            format!("Server {name} has failed: it does not run, or the others cannot reach it."),
            format!("Start it again; if it is gone for good, run `agent force-leave {name}`."),
        ),
        _ => Problem::warning(
            format!("Server {name} is in the Raft configuration, but not in the gossip pool."),
            format!(
                "Start it again; if it is gone for good, run `agent operator raft remove-peer -address={address}`."
            ),
        ),
    })
}

/// How many more voters may fail, and whether another one would help.
fn failure_tolerance(observed: &ClusterObservations, servers: &[ServerHealth]) -> Vec<Problem> {
    let voters = servers.iter().filter(|server| server.voter).count();
    let Some(health) = observed.health.as_ref().filter(|_| servers.len() > 1) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    if health.failure_tolerance == 0 {
        found.push(Problem::warning(
            "If one more voter fails, the cluster has no leader and takes no writes.",
            "Bring back the servers that are not healthy, or add one with `agent -server -retry-join ADDRESS`.",
        ));
    }
    // Two voters tolerate no failure anyway.
    if voters > 2 && voters % 2 == 0 {
        let fewer = voters - 1;
        found.push(Problem::warning(
            format!("{voters} voters tolerate no more failures than {fewer}."),
            "Add a server with `agent -server -retry-join ADDRESS`, or run `agent leave` on one.",
        ));
    }
    found
}

/// Servers that still run with `-bootstrap` although there are others.
fn bootstrap_flags(observed: &ClusterObservations, servers: &[ServerHealth]) -> Vec<Problem> {
    if servers.len() < 2 {
        return Vec::new();
    }
    let has_flag = |server: &&ServerHealth| {
        member(observed, server.id).is_some_and(|member| {
            member.status == Status::Alive && member.tags.contains_key("bootstrap")
        })
    };
    let problem = |server: &ServerHealth| {
        let (name, count) = (&server.name, servers.len());
        Problem::warning(
            format!(
                "Server {name} runs with `-bootstrap`, although the cluster has {count} servers."
            ),
            "Run `agent leave` on it, and start it again with `-retry-join ADDRESS` and without `-bootstrap`.",
        )
    };
    servers.iter().filter(has_flag).map(problem).collect()
}

/// Servers of different releases, which gossip tags tell apart.
fn different_releases(observed: &ClusterObservations, servers: &[ServerHealth]) -> Option<Problem> {
    let mut releases: BTreeMap<Vec<(&str, &str)>, Vec<&str>> = BTreeMap::new();
    for server in servers {
        let Some(member) = member(observed, server.id) else {
            continue;
        };
        let tags = member.tags.iter();
        let tags = tags.filter(|(name, _)| *name == "build" || name.starts_with("ft_"));
        let names = releases.entry(tags.collect()).or_default();
        names.push(&server.name);
    }
    if releases.len() < 2 {
        return None;
    }
    let mut groups: Vec<Vec<&str>> = releases.into_values().collect();
    groups.sort_by_key(Vec::len);
    let most = groups.pop()?;
    let (others, most) = (list(&groups.concat()), list(&most));
    Some(Problem::warning(
        format!(
            "Not all servers run the same release: there is another one on {others} than on {most}."
        ),
        "Upgrade the older ones, one at a time; `agent version` shows the release.",
    ))
}

fn expiring_certificates(observed: &ClusterObservations, unix_ms: u64) -> Vec<Problem> {
    let seconds = |ms: u64| i64::try_from(ms / 1000).unwrap_or(i64::MAX);
    let now = seconds(unix_ms);
    let expiring = |name: String, validity: Validity, remedy: &str| {
        let date = date(validity.ends);
        match (is_due(validity, now), now > validity.ends) {
            (false, _) => None,
            (true, false) => Some(Problem::warning(
                format!("{name} expires at {date}."),
                remedy,
            )),
            (true, true) => Some(Problem::critical(
                format!("{name} expired at {date}."),
                remedy,
            )),
        }
    };
    let files = observed.certificates.iter().filter_map(|file| {
        let name = format!("The TLS certificate {}", file.path.display());
        expiring(
            name,
            file.validity,
            "Replace the file, then run `agent reload`.",
        )
    });
    let roots = observed.roots.iter().filter(|root| root.active);
    let roots = roots.filter_map(|root| {
        let validity = Validity {
            begins: seconds(root.not_before_ms),
            ends: seconds(root.not_after_ms),
        };
        let name = "The root certificate of the service mesh".to_owned();
        expiring(
            name,
            validity,
            "Run `agent connect ca set-config` with another key.",
        )
    });
    files.chain(roots).collect()
}

/// Failed members that are not servers of this cluster. Those are reported one by one.
fn failed_members(observed: &ClusterObservations, servers: &[ServerHealth]) -> Option<Problem> {
    let failed = observed.members.iter();
    let failed = failed.filter(|member| member.status == Status::Failed);
    let others = failed.filter(|member| servers.iter().all(|server| server.id != member.id));
    let names: Vec<&str> = others.map(|member| member.name.as_str()).collect();
    let first = names.first()?;
    Some(Problem::warning(
        match names.len() {
            1 => format!("Member {first} has failed."),
            count => format!("{count} members have failed: {}.", list(&names)),
        },
        "Start the agents again; run `agent force-leave NAME` for those that are gone for good.",
    ))
}

/// The names, or the first ones and the number of the others.
fn list(names: &[&str]) -> String {
    let shown = &names[..names.len().min(NAMES_MAX)];
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests;
