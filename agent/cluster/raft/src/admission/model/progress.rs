//! Checks liveness: if the faults ended in this state, the rules would let the servers commit again.

use std::collections::HashSet;
use std::hash::BuildHasher as _;

use super::log::Entries;
use super::rules::{FastHash, Rules};
use super::world::{COPY, Checked, RECOVERY_TERM, Role, Server, Violation, World, require};

/// Maximum number of election attempts. They raise a server's term above every term that the search bounds allow.
const CAMPAIGNS_MAX: usize = 6;

/// Hashes of the groups of servers that are known to make progress.
#[derive(Default)]
pub(super) struct Progress(HashSet<u64, FastHash>);

impl Progress {
    pub(super) fn check(&mut self, rules: &mut Rules, world: &World) -> Checked {
        let log = |at: usize| world.servers[at].disk.log;
        if let Some(recovered) = world.recovered {
            return world.check_recovery(rules, recovered);
        }
        if world.has_forked || world.servers[COPY].incarnation > 0 {
            return Ok(());
        }
        for (pair, third) in [([0, 1], 2), ([0, 2], 1), ([1, 2], 0)] {
            let mut world = *world;
            world.servers[third] = Server::default();
            // Disable the checks of the other properties here, because the main search already covers them.
            (world.may_fork, world.has_disk_fault, world.led_terms) = (true, true, 1);
            if pair.iter().any(|at| log(*at).starts_with(world.committed))
                && self.0.insert(FastHash::default().hash_one(world))
            {
                let [a, b] = pair;
                require(
                    world.can_commit(rules, a, b)? || world.can_commit(rules, b, a)?,
                    Violation::Stuck,
                )?;
            }
        }
        Ok(())
    }
}

impl World {
    /// Whether `leader` can win the vote of `other`, and then replicate and commit its whole log on `other`.
    fn can_commit(mut self, rules: &mut Rules, leader: usize, other: usize) -> Checked<bool> {
        self.hello(rules, leader, other, true)?;
        self.hello(rules, other, leader, true)?;
        if self.servers[other].role == Role::Leader {
            self.supervise(rules, other)?;
        }
        // If `other` is still a leader whose heartbeats `leader` accepts, no election starts.
        if self.servers[other].role == Role::Leader
            && self.offer(rules, other, leader, Entries::default(), 0)?
        {
            return Ok(false);
        }
        for _ in 0..CAMPAIGNS_MAX {
            self.elect(rules, leader, other)?;
            if self.replicate(rules, leader, other)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Checks that a recovered server commits, and that every former voter whose log is a prefix of its log catches up.
    fn check_recovery(mut self, rules: &mut Rules, at: usize) -> Checked {
        let log = self.servers[at].disk.log;
        let is_other_side = !log.starts_with(self.committed) && !self.committed.starts_with(log);
        let has_forked = self.has_disk_fault && (self.has_forked || is_other_side);
        self.elect(rules, at, at)?;
        self.commit(rules, at)?;
        // Former voters that have entered a later term form a separate cluster.
        if self
            .servers
            .iter()
            .any(|server| server.disk.only_voter.is_none() && server.disk.vote.term > RECOVERY_TERM)
        {
            return Ok(());
        }
        require(self.servers[at].role == Role::Leader, Violation::Stuck)?;
        for old in (0..3).filter(|old| *old != at) {
            let is_recovering = rules.epochs(self.servers[old].disk.known).is_recovering();
            require(!is_recovering, Violation::StoppedByRecovery)?;
            if !has_forked
                && self.servers[at]
                    .disk
                    .log
                    .starts_with(self.servers[old].disk.log)
            {
                self.hello(rules, at, old, true)?;
                require(self.replicate(rules, at, old)?, Violation::Stuck)?;
            }
        }
        Ok(())
    }

    fn elect(&mut self, rules: &mut Rules, at: usize, voter: usize) -> Checked {
        if self.servers[at].role == Role::Leader {
            self.supervise(rules, at)?;
        }
        if self.servers[at].role != Role::Leader {
            self.servers[at].role = Role::Follower;
            self.campaign(rules, at)?;
        }
        if self.servers[at].role == Role::Candidate {
            self.ask(rules, at, voter)?;
        }
        if self.servers[at].role == Role::Winner {
            self.lead(rules, at)?;
        }
        Ok(())
    }

    /// Returns whether the follower applies the whole log.
    fn replicate(&mut self, rules: &mut Rules, from: usize, to: usize) -> Checked<bool> {
        let log = self.servers[from].disk.log;
        for _ in 0..=log.len() {
            if self.servers[from].role != Role::Leader {
                break;
            }
            self.append(rules, from, to)?;
            self.commit(rules, from)?;
            let leader = self.servers[from];
            let follower = self.servers[to].disk;
            if leader.connections & 1 << to != 0 && follower.log.up_to(follower.applied) == log {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
