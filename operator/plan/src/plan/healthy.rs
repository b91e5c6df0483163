//! A type that proves that a cluster is healthy, and the disruptive steps that require this proof.

use std::ops::Deref;

use super::cluster_state::{ClusterState, Leader};
use super::rollout::Role;
use super::safety::{StopMode, Unsafe, may_stop, settled};
use super::{Slot, Step, Waiting};

/// A cluster with a leader, in which no server is stopping and every running server of the spec is a caught-up voter.
pub(super) struct Healthy<'a> {
    state: &'a ClusterState<'a>,
    leader: Leader<'a>,
}

impl<'a> Deref for Healthy<'a> {
    type Target = ClusterState<'a>;

    fn deref(&self) -> &Self::Target {
        self.state
    }
}

impl<'a> Healthy<'a> {
    /// Step 4 of the manual bootstrap: checks that every running server responds, is a voter, has the leader's log and is ready.
    pub(super) fn prove(state: &'a ClusterState<'a>) -> Result<Self, Waiting> {
        for slot in state.slots() {
            if state.stopping(state.server(slot), slot) {
                return Err(Waiting::Exit(slot.name.clone()));
            }
        }

        let runs = |slot: &&Slot| state.server(slot).running().is_some();
        let running = || state.wanted().filter(runs);
        if let Some(silent) = running().find(|slot| state.server(slot).answers.is_none()) {
            return Err(Waiting::Answer(silent.name.clone()));
        }
        let Some(leader) = state.leader else {
            // Include surplus servers, because they may still be voters.
            let silent = |slot: &&Slot| state.server(slot).is_silent();
            let silent = state.slots().iter().find(silent);
            return Err(silent.map_or(Waiting::Leader, |slot| Waiting::Answer(slot.name.clone())));
        };

        if let Some(slot) = running().find(|slot| state.peer(slot).is_none()) {
            return Err(Waiting::Peer(slot.name.clone()));
        }
        let missing = |slot: &Slot| Waiting::Voters {
            have: running().filter(|slot| state.votes(slot)).count(),
            want: running().count(),
            missing: slot.name.clone(),
        };
        if let Some(slot) = running().find(|slot| !state.votes(slot)) {
            return Err(missing(slot));
        }

        // The configuration and `num_peers` are from two requests and must agree.
        let have = usize::try_from(leader.raft.num_peers)
            .unwrap_or(usize::MAX)
            .saturating_add(1);
        if have != state.voters() {
            let want = state.voters();
            let missing = leader.slot.name.clone();
            return Err(Waiting::Voters {
                have,
                want,
                missing,
            });
        }

        // While a server runs with `-bootstrap`, the others must have the last log entry, as the manual bootstrap procedure
        // requires.
        let limit = if state.flagged().is_some() {
            0
        } else {
            state.desired.update_policy.max_lag()
        };
        let late = running()
            .find_map(|slot| Some((slot, state.behind(slot).filter(|behind| *behind > limit)?)));
        if let Some((slot, behind)) = late {
            return Err(Waiting::Replication {
                server: slot.name.clone(),
                behind,
            });
        }

        if let Some((slot, why)) = running().find_map(|slot| Some((slot, state.unfit(slot)?))) {
            return Err(Waiting::NotReady {
                server: slot.name.clone(),
                reason: why.to_owned(),
            });
        }

        // A server that lost its data is listed as a voter until the leader has replaced its old peer.
        match running().find(|slot| !state.caught_up(slot)) {
            Some(slot) => Err(missing(slot)),
            None => Ok(Healthy { state, leader }),
        }
    }

    pub(super) fn leader(&self) -> Leader<'a> {
        self.leader
    }

    /// The step that restarts a server, if that is safe for the quorum.
    pub(super) fn replace(&self, slot: &Slot) -> Result<Step, Unsafe> {
        may_stop(self, slot, StopMode::Stop)?;
        // A rollback does not wait for `minReadySeconds`, because the last good revision is known to work.
        if !self.rollouts.is_rolled_back(Role::Servers) {
            settled(self, slot)?;
        }
        Ok(Step::replace_server(slot))
    }

    /// The step that removes a server, if that is safe for the quorum.
    pub(super) fn remove(&self, slot: &Slot) -> Result<Step, Unsafe> {
        may_stop(self, slot, StopMode::Leave)?;
        Ok(Step::RemoveServer {
            server: slot.name.clone(),
        })
    }

    /// The step that restarts the first server without `-bootstrap`, if that is safe for the quorum.
    pub(super) fn restart_first(&self, slot: &Slot) -> Result<Step, Unsafe> {
        let leave = self.voters() > 1;
        let how = if leave {
            StopMode::Leave
        } else {
            StopMode::Stop
        };
        may_stop(self, slot, how)?;
        Ok(Step::RestartFirstWithoutBootstrap {
            server: slot.name.clone(),
            leave,
        })
    }
}
