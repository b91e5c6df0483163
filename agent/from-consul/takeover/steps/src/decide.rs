//! Decides from the servers' reports how to restore all acknowledged writes to Consul. Performs no I/O.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use agent_raft::RaftId;
use agent_takeover::plan::blocks_quorum;

/// A server's state at the time when it left the new cluster. After reporting, the server never votes in that cluster again with
/// this Raft ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) raft_id: RaftId,
    /// Whether the server has evidence that the new cluster has elected a leader.
    pub(crate) has_seen_leader: bool,
    /// Term and index of the server's last log entry.
    pub(crate) last: (u64, u64),
    /// The voters according to the server's log: two sets during a membership change, and none if the log is empty.
    pub(crate) voters: Vec<BTreeSet<RaftId>>,
    /// Whether this server has verified that no client can write to Consul during a copy.
    pub(crate) may_copy: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The new cluster has committed nothing, and can no longer commit anything.
    NothingToCopy,
    /// The new cluster can no longer commit, and this server has all committed entries.
    Copy,
    /// This server has the longest log among a majority of the servers, but the missing voters may have committed more entries.
    TooFewVoters,
    /// More reports are needed, or another server must copy.
    Wait,
}

/// Decides what the server with the report `own` must do. `reports` includes `own`. `servers` is the number of Consul servers at
/// the time of the swap.
pub(crate) fn verdict(own: &Report, reports: &[Report], servers: usize) -> Verdict {
    let without_leader = reports.iter().filter(|report| !report.has_seen_leader);
    if blocks_quorum(without_leader.count(), servers) {
        return Verdict::NothingToCopy;
    }

    // Apply the rule of a Raft election. If the reporting voters overlap every quorum, each committed entry is on one of them. If
    // none of them is ahead of this server, this server has all committed entries.
    let covers = |voters: &BTreeSet<RaftId>| {
        let is_covered =
            |report: &&Report| voters.contains(&report.raft_id) && report.last <= own.last;
        blocks_quorum(reports.iter().filter(is_covered).count(), voters.len())
    };
    // Require reports from a majority. Otherwise this server might be a latecomer, and its copy would overwrite a Consul cluster
    // that is already in use again.
    let has_majority = reports.len() > servers / 2;
    if !has_majority || !own.may_copy || !own.has_seen_leader || own.voters.is_empty() {
        Verdict::Wait
    } else if own.voters.iter().all(covers) {
        Verdict::Copy
    } else if reports.iter().all(|report| report.last <= own.last) {
        Verdict::TooFewVoters
    } else {
        Verdict::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(raft_id: RaftId, index: u64, voters: &[&[RaftId]]) -> Report {
        Report {
            raft_id,
            has_seen_leader: index > 0,
            last: (2, index),
            voters: voters
                .iter()
                .map(|ids| ids.iter().copied().collect())
                .collect(),
            may_copy: true,
        }
    }

    #[test]
    fn return_to_consul_loses_no_committed_entry_with_any_majority_of_servers() {
        for count in 1..=5_u32 {
            let ids: Vec<RaftId> = (0..count.into()).collect();
            let majority = ids.len() / 2 + 1;
            for lengths in 0..3_u64.pow(count) {
                let length = |id| lengths / 3_u64.pow(id) % 3;
                let mut sorted: Vec<_> = (0..count).map(length).collect();
                sorted.sort_unstable();
                let committed = sorted[ids.len() - majority];

                for present in 1..1_u32 << count {
                    let present = (0..count).filter(|id| present >> id & 1 == 1);
                    let reports: Vec<_> = present
                        .map(|id| report(id.into(), length(id), &[&ids]))
                        .collect();
                    let kept = |own: &Report| match verdict(own, &reports, ids.len()) {
                        Verdict::NothingToCopy => Some(0),
                        Verdict::Copy => Some(own.last.1),
                        Verdict::TooFewVoters => panic!("all servers vote: {reports:?}"),
                        Verdict::Wait => None,
                    };
                    match reports.iter().filter_map(kept).min() {
                        Some(kept) => assert!(kept >= committed, "{reports:?}"),
                        None => assert!(reports.len() < majority, "{reports:?}"),
                    }
                }
            }
        }
    }

    #[test]
    fn return_to_consul_needs_a_quorum_of_the_current_raft_voters() {
        for (voters, expected) in [
            (&[&[1, 3][..]][..], Verdict::Copy),
            (&[&[1, 4, 5]], Verdict::TooFewVoters),
            (&[&[1, 2, 3], &[1, 3, 4]], Verdict::TooFewVoters),
        ] {
            let reports = [report(1, 9, voters), report(2, 5, &[&[1, 2, 3]])];
            assert_eq!(verdict(&reports[0], &reports, 3), expected, "{voters:?}");
            assert_eq!(verdict(&reports[0], &reports[..1], 3), Verdict::Wait);
            assert_eq!(verdict(&reports[1], &reports, 3), Verdict::Wait);
        }
    }
}
