//! Checks rule 28 on the writes of the probes: each is applied once, and is answered if a quorum is within reach in time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent_client::{Error, Response};
use agent_gossip::Status;

use super::progress::WRITE_TIME_MAX;
use super::topology::is_remote;
use super::{Broken, Swarm};
use crate::cluster::lan_members;
use crate::promise::{Allowance, Promise, Ticket, Verdict};

/// Faults overlap, so a quorum gets as much time as under rule 13.
const ALLOWANCE: Allowance = Allowance {
    after_return: WRITE_TIME_MAX,
    after_start: Duration::from_secs(6),
};

pub(super) struct Once {
    pub(super) promise: Promise,
    /// Each origin with a working majority within its reach, and the time since which that has been so.
    served: BTreeMap<(u8, Vec<u8>), Duration>,
    /// The keys that an origin has reported as not written, each with the response.
    refused: BTreeMap<String, String>,
}

impl Default for Once {
    fn default() -> Self {
        Self {
            promise: Promise::new(ALLOWANCE),
            served: BTreeMap::new(),
            refused: BTreeMap::new(),
        }
    }
}

impl Swarm {
    /// Checks the response to the creation of a key that only this request writes.
    pub(super) fn check_creation(
        &mut self,
        host: u8,
        key: &str,
        ticket: Ticket,
        result: &Result<Response, Error>,
    ) {
        let now = self.now();
        self.once.promise.finish(ticket, result, now);
        // A snapshot carries keys into another cluster, but not the outcomes of their writes.
        let may_meet_itself = self.losses.is_rebuilt || self.losses.strays.contains(&host);
        match (Verdict::of(result), result) {
            (Verdict::Answered, Ok(response)) if response.body != "true" && !may_meet_itself => {
                let what = format!("n{host} answers false to the only creation of {key}");
                self.report(Broken::RepeatedWrite, what);
            }
            (Verdict::Refused | Verdict::Unavailable, _) if !is_remote(host) => {
                let response = crate::promise::describe(result);
                let what = format!("n{host} has answered at {now:?}: {response}");
                self.once.refused.insert(key.to_owned(), what);
            }
            _ => {}
        }
    }

    /// Checks that none of the keys of the primary datacenter was reported as not written.
    pub(super) fn check_refused_writes(&self, keys: &BTreeSet<String>) {
        let mut refused = self.once.refused.iter();
        if let Some((key, what)) = refused.find(|(key, _)| keys.contains(*key)) {
            self.fail(
                Broken::RefusedButApplied,
                format!("{key} exists, but {what}"),
            );
        }
    }

    pub(super) fn check_failed_writes(&mut self) {
        let now = self.now();
        let majorities = self.working_majorities();
        let before = std::mem::take(&mut self.once.served);
        for origin in self.topology.agents() {
            if !self.is_running(origin) {
                self.once.promise.excuse(origin);
            }
            for majority in &majorities {
                if self.is_within_reach(origin, majority) {
                    let pair = (origin, majority.clone());
                    let since = before.get(&pair).copied().unwrap_or(now);
                    self.once.served.insert(pair, since);
                }
            }
        }

        let Once {
            promise, served, ..
        } = &mut self.once;
        let served_since = |origin: u8| {
            let own = served.iter().filter(|((host, _), _)| *host == origin);
            own.map(|(_, since)| *since).min()
        };
        if let Err(what) = promise.check(now, served_since) {
            self.report(Broken::FailedWrite, what);
        }
    }

    /// Whether an origin works, belongs to the cluster of a majority, and reaches that majority and every leader.
    fn is_within_reach(&self, origin: u8, majority: &[u8]) -> bool {
        let is_of_cluster = !is_remote(origin)
            && self.losses.has_base_data
            && !self.losses.is_rebuilt
            && !self.losses.strays.contains(&origin);
        if !is_of_cluster || !self.is_working(origin) {
            return false;
        }

        let servers = self.topology.servers();
        if servers.contains(&origin) && !(majority.contains(&origin) && self.is_voter(origin)) {
            return false;
        }
        let leads = |host: &u8| {
            self.is_working(*host) && self.cluster.raft(*host).is_some_and(|raft| raft.leads)
        };
        let mut needed = servers.into_iter().filter(leads).chain(majority.to_vec());

        // After a long outage, rule 13 gives gossip minutes to find the servers again.
        let members = self.cluster.ask(origin, lan_members).unwrap_or_default();
        needed.all(|server| {
            let address = self.cluster.address(server);
            let mut alive = members
                .iter()
                .filter(|member| member.status == Status::Alive);
            self.faults.are_linked(origin, server)
                && alive.any(|member| member.addr.ip() == address)
        })
    }
}
