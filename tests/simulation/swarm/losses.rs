//! Tracks which acknowledged writes must be kept. A write may only be lost in the cases that `docs/reference/guarantees.md`
//! lists:
//!
//! | cause | may be lost |
//! | --- | --- |
//! | a disk is rolled back, and no server with all committed entries is reachable when its server starts | writes after the backup |
//! | a copy runs while its original cannot be reached | writes after the copy |
//! | a recovery | writes that the survivor does not have |
//! | a restore | writes after the snapshot |
//! | all servers are replaced | everything |
//! | a client joins a restored cluster while none of its own servers is alive | writes through that client, and through empty servers that join that cluster through it |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Swarm;
use super::plan::Action;
use super::topology::{COPY, DRILL};

/// Time after its start within which a rolled-back server must reach an intact server. A freeze that ends within this time is
/// ignored.
const START_TIME: Duration = Duration::from_secs(5);

/// Time limit for a client to learn that a server is back.
const RETURN_TIME: Duration = Duration::from_secs(45);

#[derive(Default)]
pub(super) struct Losses {
    /// The writes that must be kept, each with the commit index at the time of its response.
    pub(super) kept: BTreeMap<String, u64>,
    /// Whether every state of the primary datacenter contains the base data that was written during formation.
    pub(super) has_base_data: bool,
    /// Whether there may be two histories.
    pub(super) is_forked: bool,
    pub(super) is_rebuilt: bool,
    /// Whether the servers were replaced, and have not restored the snapshot.
    pub(super) is_empty: bool,
    pub(super) has_copied: bool,
    /// Whether the cluster may need a manual repair for another reason.
    pub(super) needs_person: bool,
    /// Agents that may have joined the cluster of a drill.
    pub(super) strays: BTreeSet<u8>,
    /// Agents that have left or were wiped: they may join any cluster.
    pub(super) unbound_clients: BTreeSet<u8>,
    /// Whether a restore may still take effect.
    is_restoring: bool,
    /// Number of restores and rebuilds so far. A write that overlaps one of them may be undone by it.
    pub(super) era: u64,
    /// Rolled-back servers that an intact server has not yet had enough time to reach.
    rolled_back: BTreeMap<u8, RolledBack>,
    /// The host of which the last copy was made, and its commit index at that time.
    original: Option<(u8, u64)>,
    /// When each client last had no server.
    without_server: BTreeMap<u8, Duration>,
    clusters: usize,
}

struct RolledBack {
    committed: u64,
    /// The time since which the server has been working.
    since: Option<Duration>,
}

impl Losses {
    /// Records a write that was sent in `era`, and acknowledged by `host`.
    pub(super) fn acknowledge(&mut self, key: String, host: u8, era: u64, committed: u64) {
        let is_at_risk = self.is_forked || self.is_restoring || self.strays.contains(&host);
        if era == self.era && !is_at_risk {
            self.kept.insert(key, committed);
        }
    }

    pub(super) fn begin_restore(&mut self, saved: &[String]) {
        self.kept.retain(|key, _| saved.contains(key));
        self.is_restoring = true;
    }

    pub(super) fn end_restore(&mut self, saved: Vec<String>, committed: u64, attempts: usize) {
        self.era += 1;
        // An attempt with an unknown outcome may be committed later.
        self.is_restoring = attempts > 1;
        if !self.is_forked {
            self.is_empty = false;
            self.kept = saved.into_iter().map(|key| (key, committed)).collect();
        }
    }

    pub(super) fn rebuild(&mut self) {
        self.era += 1;
        self.kept.clear();
        self.rolled_back.clear();
        self.is_rebuilt = true;
        self.is_empty = true;
        self.has_base_data = false;
    }
}

impl Swarm {
    pub(super) fn allow_new_cluster(&mut self) {
        self.losses.clusters += 1;
        self.cluster.allow_clusters(self.losses.clusters);
    }

    pub(super) fn need_person(&mut self, why: &str) {
        self.note(format!("a manual repair may be needed: {why}"));
        self.losses.needs_person = true;
    }

    /// Accepts a second history that begins after the index `committed`.
    pub(super) fn accept_fork(&mut self, committed: u64, why: &str) {
        self.note(format!("a loss after index {committed} is accepted: {why}"));
        self.losses.kept.retain(|_, index| *index <= committed);
        self.losses.is_forked = true;
        self.cluster.allow_fork();
    }

    pub(super) fn expose_rollback(&mut self, host: u8, committed: u64) {
        let since = None;
        let rolled_back = RolledBack { committed, since };
        self.losses.rolled_back.insert(host, rolled_back);
    }

    pub(super) fn expose_copy(&mut self, original: u8, committed: u64) {
        self.losses.has_copied = true;
        self.losses.original = Some((original, committed));
    }

    /// Accepts the losses that the current faults allow. Runs before every step.
    pub(super) fn watch_exposure(&mut self) {
        for (host, mut rolled_back) in std::mem::take(&mut self.losses.rolled_back) {
            let since = rolled_back.since.unwrap_or(self.now());
            if self.cluster.has_process(host) && !self.reaches_intact_server(host, since) {
                let why = format!("n{host} was rolled back, and reaches no intact server");
                self.accept_fork(rolled_back.committed, &why);
                continue;
            }
            rolled_back.since = self.is_working(host).then_some(since);
            if self.now() - since < START_TIME {
                self.losses.rolled_back.insert(host, rolled_back);
            }
        }

        if let Some((original, committed)) = self.losses.original
            && self.cluster.has_process(COPY)
            && !self.is_reachable(original, COPY, self.now())
        {
            self.losses.original = None;
            self.accept_fork(committed, "a copy does not reach its original");
        }
        self.watch_strays();
    }

    fn reaches_intact_server(&self, host: u8, started: Duration) -> bool {
        let is_intact = |other: u8| {
            self.is_reachable(other, host, started) && self.cluster.has_all_committed(other)
        };
        // After a fork, committed entries are no longer tracked.
        !self.losses.is_forked && self.topology.servers().into_iter().any(is_intact)
    }

    /// Whether the agent of `host` would respond in time to the agent of `from`, which started at `started`.
    fn is_reachable(&self, host: u8, from: u8, started: Duration) -> bool {
        let mut freezes = self.faults.of(host, Action::Freeze);
        self.cluster.has_process(host)
            && self.services[&host].kill_at.is_none()
            // An agent cannot finish starting while its disk is stalled.
            && (self.cluster.is_up(host) || !self.faults.has(host, Action::StallDisk))
            && self.faults.are_linked(host, from)
            && freezes.all(|freeze| freeze.until <= started + START_TIME)
    }

    fn watch_strays(&mut self) {
        let now = self.now();
        let is_drilling = self.cluster.has_process(DRILL);
        if self.faults.0.is_empty() {
            return;
        }

        for client in self.topology.clients() {
            let serves = |host: u8| self.is_working(host) && self.faults.are_linked(host, client);
            let has_server = self.topology.servers().into_iter().any(serves);
            if !has_server || self.faults.has(client, Action::Freeze) {
                self.losses.without_server.insert(client, now);
            }
            let lately = self.losses.without_server.get(&client);
            let may_follow = lately.is_some_and(|at| now - *at < RETURN_TIME)
                || self.losses.is_rebuilt
                || self.losses.unbound_clients.contains(&client);
            if is_drilling && may_follow && self.losses.strays.insert(client) {
                self.need_person(&format!("n{client} may follow the drill"));
            }
        }

        // A server without data joins the cluster of the first agent that it contacts.
        if is_drilling && !self.losses.strays.is_empty() {
            let is_empty = |host: &u8| {
                self.cluster
                    .raft(*host)
                    .is_none_or(|raft| raft.cluster.is_none())
            };
            let empty: Vec<u8> = self
                .topology
                .servers()
                .into_iter()
                .filter(is_empty)
                .collect();
            self.losses.strays.extend(empty);
        }
    }
}
