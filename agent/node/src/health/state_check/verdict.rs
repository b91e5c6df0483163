//! Pure functions that decide which servers differ, which alarms are active, and when a comparison is due.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::hash;
use agent_raft::RaftId;
use agent_rpc::{Finding, Findings, StateHash, StateReport, Verdict};
use agent_types::alarm::{Alarm, AlarmKind};

/// Interval between comparisons while the leader and the set of server processes are unchanged.
const INTERVAL: Duration = Duration::from_secs(300);

/// Minimum pause after a periodic comparison, as a multiple of the hash duration.
const PAUSE_PER_HASH_TIME: u32 = 100;

/// The hash of each server, or why it gave none.
pub(super) type Hashes = BTreeMap<RaftId, Result<StateHash, MissingHash>>;

/// Why a server gave no hash.
#[derive(Debug, thiserror::Error)]
pub(super) enum MissingHash {
    #[error("the server has already applied entries beyond the compared index")]
    Ahead,
    #[error("the server has not caught up")]
    Behind,
    #[error("the leader cannot reach the server")]
    Unreachable,
    #[error("the server returned no hash in time")]
    Timeout,
    #[error(transparent)]
    Failed(agent_rpc::Error),
}

/// Compares one server with those of the same release.
pub(super) fn judge(own: &Result<StateHash, MissingHash>, all: &Hashes) -> Verdict {
    let own = match own {
        Ok(own) => own,
        Err(why) => return Verdict::NotCompared(why.to_string()),
    };
    let is_comparable =
        |other: &&StateHash| (&other.release, other.version) == (&own.release, own.version);
    let group: Vec<_> = all.values().flatten().filter(is_comparable).collect();
    if group.len() == 1 && all.len() > 1 {
        let why = format!("no other server of release {} returned a hash", own.release);
        return Verdict::NotCompared(why);
    }
    let count = |state: &StateHash| group.iter().filter(|other| **other == state).count();
    match group.iter().find(|state| count(state) * 2 > group.len()) {
        Some(majority) if *majority == own => Verdict::Agrees,
        Some(majority) => Verdict::Differs(hash::differing_tables(&[own, majority])),
        None => Verdict::NoMajority(hash::differing_tables(&group)),
    }
}

/// Selects the verdicts of a report that are conclusive enough to replace earlier findings.
pub(super) fn conclusive(report: &StateReport, sequence: (u64, u64), known: &Findings) -> Findings {
    let servers = &report.servers;
    // A tie does not replace earlier findings if one of the tied servers is already known to differ from the majority, because
    // that finding is more informative.
    let is_tie_explained = servers.iter().any(|server| {
        let before = known.get(&server.raft_id).map(|finding| &finding.verdict);
        matches!(
            (before, &server.verdict),
            (Some(Verdict::Differs(_)), Verdict::NoMajority(_))
        )
    });
    let mut findings = Findings::new();
    for server in servers {
        let is_conclusive = match server.verdict {
            // Agreement counts only among a majority of all servers, because a minority may share the same wrong state.
            Verdict::Agrees => {
                let same = servers.iter().filter(|other| other.hash == server.hash);
                same.count() * 2 > servers.len()
            }
            Verdict::Differs(_) => true,
            Verdict::NoMajority(_) => !is_tie_explained,
            Verdict::NotCompared(_) => false,
        };
        if is_conclusive {
            let finding = Finding {
                sequence,
                index: report.index,
                node: server.node.clone(),
                verdict: server.verdict.clone(),
            };
            findings.insert(server.raft_id, finding);
        }
    }
    findings
}

/// Keeps the newer finding for each server, and drops servers that are no longer in the Raft configuration.
pub(super) fn merge(known: &mut Findings, news: Findings, is_peer: impl Fn(&RaftId) -> bool) {
    for (id, finding) in news {
        let is_earlier = |old: &Finding| old.sequence < finding.sequence;
        if known.get(&id).is_none_or(is_earlier) {
            known.insert(id, finding);
        }
    }
    known.retain(|id, _| is_peer(id));
}

/// The alarm for a finding, if the finding is a mismatch.
pub(super) fn alarm(finding: &Finding) -> Option<Alarm> {
    let Finding { node, index, .. } = finding;
    let (others, tables, note) = match &finding.verdict {
        Verdict::Agrees | Verdict::NotCompared(_) => return None,
        Verdict::Differs(tables) => ("the majority", tables, ""),
        Verdict::NoMajority(tables) => ("another server", tables, " No state has a majority."),
    };
    let tables = tables.join(", ");
    Some(Alarm {
        kind: AlarmKind::StateMismatch,
        node: node.clone(),
        what: format!(
            "The state of server {node} differs from that of {others} at index {index}, in: {tables}.{note}"
        ),
        remedy: finding.verdict.remedy(node)?,
    })
}

/// Identifies the leader and the server processes at a comparison: the leader's term, and each reachable server with its gossip
/// generation.
pub(super) type Holders = (u64, BTreeSet<(RaftId, u64)>);

/// Records which servers and which index the last periodic comparison covered.
pub(super) struct LastCheck {
    pub(super) holders: Holders,
    /// The index that was compared; `None` if the comparison failed, or skipped a server.
    pub(super) index: Option<u64>,
    /// How long the leader took to hash its state.
    pub(super) hash_time: Duration,
}

impl LastCheck {
    /// Whether the next comparison is due. `elapsed` is the time since this comparison.
    pub(super) fn is_outdated(&self, holders: &Holders, index: u64, elapsed: Duration) -> bool {
        let has_changed = self.index != Some(index) && elapsed >= INTERVAL;
        elapsed >= self.hash_time * PAUSE_PER_HASH_TIME && (has_changed || self.holders != *holders)
    }
}
