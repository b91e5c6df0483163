//! Problems of the servers of a cluster that has a leader.

use std::collections::BTreeMap;

use super::observed::{last_contact, member, quorum};
use super::{consequences, damage, force_leave, leave, list, restarts};
use crate::ClusterObservations;
use agent_gossip::Status;
use agent_leader::autopilot::{ClusterHealth, ServerHealth};
use agent_types::diagnosis::{CONTACT_AGE_MAX, Kind, Problem, Severity, Step};

pub(super) fn problems(
    observed: &ClusterObservations,
    health: &ClusterHealth,
    servers: &[ServerHealth],
    unix_ms: u64,
) -> Vec<Problem> {
    let last_index = servers.iter().map(|server| server.last_index).max();
    let last_index = last_index.unwrap_or_default();
    let cluster = Cluster {
        observed,
        servers,
        restarting: restarts::restarting(observed, servers, unix_ms),
    };

    let mut found: Vec<Problem> = cluster
        .broken()
        .filter_map(|server| unhealthy_server(observed, server, last_index))
        .collect();
    let restarting = cluster.restarting.iter();
    found.extend(restarting.map(|name| restarts::notice(name, servers)));

    if servers.len() > 1 {
        if health.failure_tolerance == 0 {
            let mut tolerance = cluster.no_tolerance(last_index);
            if cluster.tolerance_returns() {
                consequences::merge_tolerance(&mut found, &mut tolerance);
            }
            found.push(tolerance);
        }
        found.extend(cluster.bootstrap_flags());
        found.extend(cluster.even_voters());
        found.extend(cluster.mixed_releases());
    }
    found
}

/// The `retry_join` setting that lists the healthy servers other than `except`.
pub(super) fn retry_join(
    observed: &ClusterObservations,
    servers: &[ServerHealth],
    except: &str,
) -> String {
    let others = servers.iter().filter(|s| s.healthy && s.name != except);
    let members = others.filter_map(|server| member(observed, server.id));
    let addresses: Vec<_> = members
        .map(|member| format!("\"{}\"", member.addr))
        .collect();
    format!("`retry_join = [{}]`", addresses.join(", "))
}

fn warning(kind: Kind, what: String, steps: Vec<Step>) -> Problem {
    Problem::new(kind, Severity::Warning, what, steps)
}

/// Whether a server responds to the leader although gossip has declared it failed.
fn lacks_only_gossip(server: &ServerHealth) -> bool {
    let age = server.last_contact;
    server.member_status == Some(Status::Failed) && age.is_some_and(|age| age <= CONTACT_AGE_MAX)
}

fn unhealthy_server(
    observed: &ClusterObservations,
    server: &ServerHealth,
    last_index: u64,
) -> Option<Problem> {
    let ServerHealth { name, address, .. } = server;
    if damage::is_damaged(observed, server.id) {
        return Some(damage::damaged_server(name));
    }

    let start = Step::manual(format!(
        "Start the agent on {name} ({}) again, or repair the network to it.",
        address.ip()
    ));
    // Treat a server as failed only once this agent's gossip agrees. The leader may notice the failure earlier, but until then
    // `force-leave` has no effect on this agent.
    let is_alive_here =
        member(observed, server.id).is_some_and(|member| member.status == Status::Alive);
    let status = match server.member_status {
        Some(Status::Failed) if is_alive_here => Some(Status::Alive),
        status => status,
    };
    Some(match status {
        Some(Status::Leaving) => return None,
        // `non_voters` reports this server.
        Some(Status::Alive) if !server.voter && is_alive_here => return None,
        Some(Status::Alive) => {
            let contact = match last_contact(server) {
                Some(age) => format!("it last answered the leader {age} ago"),
                None => "it has not answered the leader yet".to_owned(),
            };
            let behind = last_index.saturating_sub(server.last_index);
            let text = format!(
                "A server that has just started catches up by itself. Otherwise, check the status on {name}:"
            );
            warning(
                Kind::ServerUnhealthy,
                format!(
                    "Server {name} is not healthy: {contact}, and is {behind} log entries behind."
                ),
                vec![Step::agent(text, "status", &[]).on(name)],
            )
        }
        Some(Status::Failed) if lacks_only_gossip(server) => warning(
            Kind::ServerDown,
            format!("Server {name} responds to the leader, but gossip does not reach it."),
            vec![
                Step::manual(format!(
                    "Allow TCP and UDP to the gossip port of {name} (8301 by default), in both directions."
                )),
                Step::manual(format!(
                    "If its log says `No installed keys could decrypt the message`, it has missed a key rotation. Stop {name}, delete `serf/local.keyring` and `serf/remote.keyring` in its data directory, and start it with the current key in `encrypt`."
                )),
            ],
        ),
        Some(Status::Failed) => warning(
            Kind::ServerDown,
            format!("Server {name} has failed: it is not running, or is unreachable."),
            vec![start, force_leave(name)],
        ),
        Some(Status::Left) | None => {
            let text = format!("If {name} is permanently gone, remove it instead:");
            let peer = format!("-id={}", server.id);
            warning(
                Kind::ServerDown,
                format!("Server {name} is in the Raft configuration, but not in the gossip pool."),
                vec![
                    start,
                    Step::agent(text, "operator raft remove-peer", &[&peer]),
                ],
            )
        }
    })
}

struct Cluster<'a> {
    observed: &'a ClusterObservations,
    servers: &'a [ServerHealth],
    /// The names of the servers that are restarting.
    restarting: Vec<&'a str>,
}

impl Cluster<'_> {
    fn voters(&self) -> usize {
        self.servers.iter().filter(|server| server.voter).count()
    }

    /// The unhealthy servers that are not restarting.
    fn broken(&self) -> impl Iterator<Item = &ServerHealth> {
        let unhealthy = self.servers.iter().filter(|server| !server.healthy);
        unhealthy.filter(|server| !self.restarting.contains(&server.name.as_str()))
    }

    /// Whether the cluster would tolerate a failure if all of its servers were back.
    fn tolerance_returns(&self) -> bool {
        let is_peer = |name: &str| self.servers.iter().any(|server| server.name == name);
        let rejoining = self.restarting.iter().filter(|name| !is_peer(name));
        self.voters() + rejoining.count() > 2
    }

    /// Returns a step that tells the user to repair or wait for other servers, if stopping a server is not safe now. It must
    /// precede any remedy that stops a server.
    fn repair_first(&self) -> Option<Step> {
        let (leaving, broken): (Vec<_>, Vec<_>) = self
            .broken()
            .partition(|server| server.member_status == Some(Status::Leaving));
        let names = |servers: &[&ServerHealth]| {
            list(&Vec::from_iter(servers.iter().map(|server| &server.name)))
        };
        let text = if !broken.is_empty() {
            format!("Repair the unhealthy servers first: {}.", names(&broken))
        } else if !self.restarting.is_empty() {
            format!("Wait for the restart of {}.", list(&self.restarting))
        } else if !leaving.is_empty() {
            format!("Wait for {} to leave.", names(&leaving))
        } else {
            return None;
        };
        Some(Step::manual(text))
    }

    fn add_server(&self) -> Step {
        Step::manual(format!(
            "Start one more server, configured like the others but without `bootstrap`, with an empty data directory and {}.",
            retry_join(self.observed, self.servers, "")
        ))
    }

    fn no_tolerance(&self, last_index: u64) -> Problem {
        let steps = vec![self.repair_first().unwrap_or_else(|| self.add_server())];
        let voters = self.voters();
        let works =
            |server: &&ServerHealth| server.voter && (server.healthy || lacks_only_gossip(server));
        let working = self.servers.iter().filter(works).count();
        let quorum = quorum(voters);

        // A server with a stalled or full disk also responds, so check whether its log is behind.
        let trails = |server: &&ServerHealth| !server.healthy && server.last_index < last_index;
        let trailing = self.servers.iter().filter(works).filter(trails);
        let trailing: Vec<&str> = trailing.map(|server| server.name.as_str()).collect();

        let (severity, what) = if working < quorum {
            let what = format!(
                "Writes fail or are slow: {working} of {voters} voters healthy, {quorum} needed."
            );
            (Severity::Critical, what)
        } else if working - trailing.len() < quorum {
            let what = format!(
                "Writes may fail: the quorum depends on unhealthy voters that lack log entries: {}.",
                list(&trailing)
            );
            (Severity::Critical, what)
        } else {
            let what = "The failure tolerance is 0: if one more voter fails, the cluster loses its quorum.";
            (Severity::Warning, what.to_owned())
        };
        Problem::new(Kind::NoFailureTolerance, severity, what, steps)
    }

    fn even_voters(&self) -> Option<Problem> {
        let voters = self.voters();
        // Do not warn about two voters, which tolerate no failure anyway, or while a server is unhealthy, because it may be about
        // to leave.
        let has_learner = voters < self.servers.len();
        if has_learner || voters <= 2 || voters % 2 == 1 || self.repair_first().is_some() {
            return None;
        }
        let name = &self.servers.iter().rfind(|s| s.voter && !s.leader)?.name;
        let text = format!("Or remove one server, for example {name}. Run on {name}:");
        Some(warning(
            Kind::EvenVoters,
            format!(
                "{voters} voters tolerate no more failures than {}.",
                voters - 1
            ),
            vec![self.add_server(), leave(text, name)],
        ))
    }

    /// Servers that still run with `-bootstrap` although there are others.
    fn bootstrap_flags(&self) -> impl Iterator<Item = Problem> {
        let has_flag = |server: &&ServerHealth| {
            member(self.observed, server.id).is_some_and(|member| {
                member.status == Status::Alive && member.tags.contains_key("bootstrap")
            })
        };
        self.servers.iter().filter(has_flag).map(|server| {
            let name = &server.name;
            let count = self.servers.len();
            let steps = match self.repair_first() {
                Some(step) => vec![step],
                None => vec![
                    leave(format!("On {name}, stop the server gracefully:"), name),
                    Step::manual(format!(
                        "Start the agent on {name} again, without `bootstrap` and with {}.",
                        retry_join(self.observed, self.servers, name)
                    )),
                ],
            };
            let what = format!(
                "Server {name} runs with `-bootstrap`, although the cluster has {count} servers."
            );
            warning(Kind::BootstrapFlag, what, steps)
        })
    }

    fn mixed_releases(&self) -> Option<Problem> {
        let mut releases: BTreeMap<Vec<u64>, (&str, Vec<&str>)> = BTreeMap::new();
        for server in self.servers {
            let member = member(self.observed, server.id);
            let Some(release) =
                member.and_then(|member| member.tags.get(agent_types::version::RELEASE_TAG))
            else {
                continue;
            };
            let parts = release.split(['.', '-']);
            let order = parts.map_while(|part| part.parse().ok()).collect();
            let (_, names) = releases.entry(order).or_insert((release, Vec::new()));
            names.push(&server.name);
        }
        let groups = releases.values();
        let groups = groups.map(|(release, names)| format!("{release} on {}", list(names)));
        let groups = groups.collect::<Vec<_>>().join("; ");
        let (_, (newest, _)) = releases.pop_last()?;
        let older: Vec<&str> = releases
            .into_values()
            .flat_map(|(_, names)| names)
            .collect();
        let upgrade = Step::manual(format!(
            "Install {newest} on {}, and restart one server at a time. Wait until it is healthy before the next.",
            list(&older)
        ));
        let what = format!("The servers run different releases: {groups}.");
        let steps = self.repair_first().into_iter().chain([upgrade]).collect();
        (!older.is_empty()).then(|| warning(Kind::MixedReleases, what, steps))
    }
}
