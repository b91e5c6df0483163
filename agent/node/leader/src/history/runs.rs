//! History entries about the processes of the voters: their releases, restarts and failures. Does no I/O.

use std::sync::Arc;

use super::Observed;
use agent_gossip::{Member, Status};
use agent_raft::RaftId;
use agent_state::{HistoryEntry, HistoryEvent, RunStage, ServerRun};
use agent_types::restart::{STOPPED_TAG, is_tag_in_time};
use agent_types::version::RELEASE_TAG;

impl Observed<'_> {
    /// The entry for a voter whose process has restarted, stopped or failed since its last history entry.
    pub(super) fn change_of_run(&self, history: &[Arc<HistoryEntry>]) -> Option<HistoryEntry> {
        let mut voters = self.status.voters.iter();
        voters.find_map(|&id| self.change_of_voter(id, history))
    }

    /// Whether the history has an earlier run of a voter, but not its current state.
    pub(super) fn has_unrecorded_restart(&self, id: RaftId, history: &[Arc<HistoryEntry>]) -> bool {
        recorded_run(id, history).is_some() && self.change_of_voter(id, history).is_some()
    }

    fn change_of_voter(&self, id: RaftId, history: &[Arc<HistoryEntry>]) -> Option<HistoryEntry> {
        let peer = self.status.peers.get(&id)?;
        let mut members = self.members.iter();
        let member = members.find(|member| member.id == peer.node_id)?;
        // A process with another Raft id has new data, and is no longer this voter.
        let raft_id = member.tags.get("raft_id");
        if raft_id.is_some_and(|tag| tag.parse() != Ok(id)) {
            return None;
        }
        let run = run_of(member, self.unix_ms)?;

        let recorded = recorded_run(id, history);
        // Never record an older state than the history has, because a new leader's gossip may lag behind it.
        let position = |run: &ServerRun| (run.generation, run.stage);
        if recorded.as_ref().map(position) >= Some(position(&run)) {
            return None;
        }

        let text = describe(&peer.name, &run, recorded.as_ref());
        Some(self.entry(HistoryEvent::Voter, id, &peer.name, text, run.evidence()))
    }
}

/// The latest run of a server in the history, since the server last joined.
fn recorded_run(id: RaftId, history: &[Arc<HistoryEntry>]) -> Option<ServerRun> {
    history
        .iter()
        .rev()
        .filter(|entry| entry.raft_id == id)
        .take_while(|entry| entry.event != HistoryEvent::Joined)
        .find_map(|entry| entry.run())
}

/// The state of a member's current process; `None` if the member is leaving the cluster.
fn run_of(member: &Member, unix_ms: u64) -> Option<ServerRun> {
    let stage = match (member.status, member.tags.get(STOPPED_TAG)) {
        (Status::Leaving | Status::Left, _) => return None,
        (Status::Alive, None) => RunStage::Running,
        (Status::Alive, Some(_)) => RunStage::Stopped,
        (Status::Failed, Some(stopped)) if is_tag_in_time(stopped, unix_ms) => RunStage::Stopped,
        (Status::Failed, _) => RunStage::Failed,
    };
    Some(ServerRun {
        generation: member.generation,
        stage,
        release: member.tags.get(RELEASE_TAG).unwrap_or_default().to_owned(),
    })
}

fn describe(name: &str, run: &ServerRun, recorded: Option<&ServerRun>) -> String {
    let release = &run.release;
    match (run.stage, recorded) {
        (RunStage::Running, None) => format!("{name} runs release {release}"),
        (RunStage::Running, Some(_)) => format!("{name} is back, with release {release}"),
        (RunStage::Stopped, _) => format!("{name} stopped gracefully"),
        (RunStage::Failed, Some(before)) if before.stage == RunStage::Stopped => {
            format!("{name} has not returned after its stop")
        }
        (RunStage::Failed, _) => format!("{name} failed"),
    }
}
