//! Checks that run while faults are active: a working majority accepts writes, a ready server is writable, and the status reports
//! a broken server.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use agent_raft::RaftId;

use super::ending::status;
use super::plan::Action;
use super::{Broken, CHECK_INTERVAL, Leader, Swarm, probes};
use crate::cluster::RaftView;

/// Time limit for a working majority to accept a write (rule 13).
pub(super) const WRITE_TIME_MAX: Duration = Duration::from_secs(10);

/// How long a server may stay ready without taking part in a write.
const READY_TIME_MAX: Duration = Duration::from_secs(15);

/// Time after which the status must show a broken server: several rounds of failure detection.
const NOTICE_TIME: Duration = Duration::from_secs(25);

#[derive(Default)]
pub(super) struct Progress {
    /// Each working majority, with the time since which it has been working.
    majorities: BTreeMap<Vec<u8>, Duration>,
    /// Each ready server, with the time since which it has been ready.
    ready: BTreeMap<u8, Duration>,
    /// The start times of the faults during which the status was queried.
    asked: BTreeSet<Duration>,
    /// The start times of the faults during which the status showed no problem, each with the host that was queried.
    missed: Rc<RefCell<Vec<(Duration, u8)>>>,
}

impl Swarm {
    pub(super) fn check_progress(&mut self) {
        self.find_leader();
        self.check_writes();
        self.check_failed_writes();
        self.check_readiness();
        self.check_status_of_faults();
    }

    pub(super) fn is_ready(&self, host: u8) -> bool {
        self.cluster.ask(host, |node| node.own_health().not_ready()) == Some(None)
    }

    /// Whether a host votes in every configuration of the last leader.
    pub(super) fn is_voter(&self, host: u8) -> bool {
        let both = self.leader.as_ref().zip(self.cluster.raft(host));
        both.is_some_and(|(leader, raft)| {
            leader.voters.iter().all(|voters| voters.contains(&raft.id))
        })
    }

    /// The highest commit index in the primary datacenter.
    pub(super) fn committed(&self) -> u64 {
        let servers = self.topology.servers().into_iter();
        let indexes = servers.filter_map(|host| Some(self.cluster.raft(host)?.committed));
        indexes.max().unwrap_or(0)
    }

    fn find_leader(&mut self) {
        let servers = self.topology.servers().into_iter();
        let running = servers.filter(|host| self.cluster.is_up(*host));
        let states = running.filter_map(|host| Some((host, self.cluster.raft(host)?)));
        let leaders = states.filter(|(_, raft)| raft.leads);
        if let Some((host, raft)) = leaders.max_by_key(|(_, raft)| raft.term) {
            let cluster = raft.cluster;
            let voters = raft.voters;
            self.leader = Some(Leader {
                host,
                cluster,
                voters,
            });
        }
    }

    /// The sets of servers that must accept writes: they work, reach each other, have all committed entries, and are a majority
    /// in every configuration that may be in effect.
    pub(super) fn working_majorities(&self) -> Vec<Vec<u8>> {
        if self.losses.is_forked {
            return Vec::new();
        }
        let Some(leader) = &self.leader else {
            return Vec::new();
        };

        let servers = self.topology.servers().into_iter();
        let working: Vec<(u8, RaftView)> = servers
            .filter(|host| self.is_working(*host))
            .filter_map(|host| Some((host, self.cluster.raft(host)?)))
            .filter(|(_, raft)| raft.cluster == leader.cluster && !raft.voters.is_empty())
            .collect();

        let majority = |subset: u32| {
            let chosen = working.iter().enumerate();
            let chosen =
                chosen.filter_map(|(bit, server)| (subset >> bit & 1 == 1).then_some(server));
            let ids: BTreeSet<RaftId> = chosen.clone().map(|(_, raft)| raft.id).collect();
            let configurations = chosen.clone().flat_map(|(_, raft)| &raft.voters);
            let hosts: Vec<u8> = chosen.map(|(host, _)| *host).collect();
            let reaches_all = |host: &u8| {
                hosts
                    .iter()
                    .all(|other| self.faults.are_linked(*host, *other))
            };
            let owes = configurations
                .chain(&leader.voters)
                .all(|voters| voters.intersection(&ids).count() > voters.len() / 2)
                && hosts.iter().all(reaches_all)
                && hosts
                    .iter()
                    .any(|host| self.cluster.has_all_committed(*host));
            owes.then_some(hosts)
        };
        (1..1 << working.len()).filter_map(majority).collect()
    }

    /// When the primary datacenter last acknowledged a write.
    fn last_write(&self) -> Duration {
        let hosts = self.topology.primary().into_iter();
        let times = hosts.filter_map(|host| self.probes.written.get(&host).copied());
        times.max().unwrap_or_default()
    }

    fn check_writes(&mut self) {
        let now = self.now();
        let written = self.last_write();
        let before = std::mem::take(&mut self.progress.majorities);
        // Only the time since the last write counts.
        if now - written <= CHECK_INTERVAL {
            return;
        }
        for hosts in self.working_majorities() {
            let since = before.get(&hosts).copied().unwrap_or(now);
            if now - since > WRITE_TIME_MAX + probes::INTERVAL {
                let what = format!(
                    "the majority {hosts:?} has been working since {since:?}, but accepts no write: {}",
                    self.describe()
                );
                self.report(Broken::NoWrites, what);
            }
            self.progress.majorities.insert(hosts, since);
        }
    }

    fn check_readiness(&mut self) {
        let now = self.now();
        let written = self.last_write();
        for host in self.topology.servers() {
            if self.faults.has(host, Action::Freeze) || !self.is_ready(host) {
                self.progress.ready.remove(&host);
                continue;
            }
            let since = *self.progress.ready.entry(host).or_insert(now);
            let is_too_long = |other: Duration| now - since.max(other) > READY_TIME_MAX;
            let mut stalls = self.faults.of(host, Action::StallDisk);
            if stalls.any(|stall| is_too_long(stall.since)) {
                let what = format!("n{host} is ready although its disk is stalled");
                self.report(Broken::FalseReady, what);
            } else if is_too_long(written) {
                let what = format!(
                    "n{host} is ready although no write succeeds: {}",
                    self.describe()
                );
                self.report(Broken::FalseReady, what);
            }
        }
    }

    fn check_status_of_faults(&mut self) {
        let now = self.now();
        if self.losses.is_forked {
            return;
        }

        let missed = self.progress.missed.take();
        for fault in &self.faults.0 {
            use Action::{Crash, Deafen, Freeze, Isolate, Mute, PowerLoss, StallDisk};
            if !matches!(
                fault.action,
                Crash | PowerLoss | Freeze | StallDisk | Isolate | Mute | Deafen
            ) || now - fault.since < NOTICE_TIME
                || !fault.hosts.iter().any(|host| self.is_voter(*host))
            {
                continue;
            }
            if let Some((_, host)) = missed.iter().find(|(since, _)| *since == fault.since) {
                let what = format!("the status on n{host} shows no problem during {fault:?}");
                self.report(Broken::MissedProblem, what);
            }

            let mut others = self.topology.servers().into_iter();
            let other = others.find(|host| !fault.hosts.contains(host) && self.is_working(*host));
            if let Some(host) = other
                && self.progress.asked.insert(fault.since)
            {
                let api = self.api(host);
                let missed = Rc::clone(&self.progress.missed);
                let since = fault.since;
                self.outside.spawn(async move {
                    if status(api)
                        .await
                        .is_ok_and(|status| status.problems.is_empty())
                    {
                        missed.borrow_mut().push((since, host));
                    }
                });
            }
        }
    }
}
