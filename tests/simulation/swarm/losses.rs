//! Which acknowledged writes must be kept. Only what `docs/reference/guarantees.md` names releases one:
//!
//! | cause | may be lost |
//! | --- | --- |
//! | a disk is rolled back, and no server with all committed entries is reachable when it starts | writes after its copy |
//! | a copy runs while its original cannot be reached | writes after the copy |
//! | a recovery | writes that the survivor does not have |
//! | a restore | writes after the snapshot |
//! | all servers are replaced | everything |
//! | a client follows a restore while none of its servers is alive | writes through that client, and through empty servers that it leads there |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Swarm;
use super::plan::Action;
use super::topology::{COPY, DRILL};

/// For how long after its start a rolled-back server must reach an intact one. A freeze that ends within that time does
/// not count.
const START_TIME: Duration = Duration::from_secs(5);

/// Time in which a client learns that a server is back.
const RETURN_TIME: Duration = Duration::from_secs(45);

#[derive(Default)]
pub(super) struct Losses {
    /// The writes that must be kept, each with an index up to which the log had been committed at its response.
    pub(super) kept: BTreeMap<String, u64>,
    /// Whether every state of the primary datacenter has the data of the formation.
    pub(super) has_base_data: bool,
    /// Whether there may be two histories.
    pub(super) is_forked: bool,
    pub(super) is_rebuilt: bool,
    /// Whether the servers were replaced, and have not restored the snapshot.
    pub(super) is_empty: bool,
    pub(super) has_copied: bool,
    /// Whether a person may have to repair something else.
    pub(super) needs_person: bool,
    /// Agents that may have followed a drill.
    pub(super) strays: BTreeSet<u8>,
    /// Agents that have left or were wiped: they may join any cluster.
    pub(super) unbound_clients: BTreeSet<u8>,
    /// Whether a restore may still take effect.
    is_restoring: bool,
    /// Counts restores and rebuilds. A write that overlaps one may be undone by it.
    pub(super) era: u64,
    /// Rolled-back servers, until an intact one has had its chance to reach them.
    rolled_back: BTreeMap<u8, RolledBack>,
    /// The original of the last copy, and its commit index then.
    original: Option<(u8, u64)>,
    /// When each client last had no server.
    without_server: BTreeMap<u8, Duration>,
    clusters: usize,
}

struct RolledBack {
    committed: u64,
    /// Since when it works.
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
        (self.is_rebuilt, self.is_empty, self.has_base_data) = (true, true, false);
    }
}

impl Swarm {
    pub(super) fn allow_new_cluster(&mut self) {
        self.losses.clusters += 1;
        self.cluster.allow_clusters(self.losses.clusters);
    }

    pub(super) fn need_person(&mut self, why: &str) {
        self.note(format!("a person may be needed: {why}"));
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

    /// Accepts the losses that the present faults allow. Runs before every step.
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
        // After a fork, what is committed is no longer tracked.
        !self.losses.is_forked && self.topology.servers().into_iter().any(is_intact)
    }

    /// Whether the agent of `host` would answer `from` in time, which has started at `started`.
    fn is_reachable(&self, host: u8, from: u8, started: Duration) -> bool {
        let mut freezes = self.faults.of(host, Action::Freeze);
        self.cluster.has_process(host)
            && self.services[&host].kill_at.is_none()
            // A start waits for the disk.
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
        // A server without data joins the cluster of whoever it meets first.
        if is_drilling && !self.losses.strays.is_empty() {
            let is_empty = |host: &u8| {
                self.cluster
                    .raft(*host)
                    .is_none_or(|of| of.cluster.is_none())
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
