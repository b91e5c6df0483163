use std::collections::BTreeSet;

use super::*;
use agent_gossip::{Status as MemberStatus, Tags};
use agent_state::{Command, Outcome, Stamped};
use agent_types::restart::{RESTART_TIME_MAX, STOPPED_TAG};

const CLUSTER: Uuid = Uuid::from_u128(500);

fn node(id: RaftId) -> PeerNode {
    PeerNode {
        node_id: Uuid::from_u128(id.into()),
        name: format!("s{id}"),
        addr: ([127, 0, 0, id as u8], 8300).into(),
    }
}

/// A leader with its Raft status, gossip members and state.
struct Leader {
    status: Status,
    members: Vec<Arc<Member>>,
    store: Store,
    bootstrap: bool,
    unix_ms: u64,
    recorder: HistoryRecorder,
}

impl Leader {
    /// A server that begins to lead a cluster of these voters, which has no id yet.
    fn of_new_cluster(voters: &[RaftId], bootstrap: bool) -> Self {
        let mut leader = Self {
            status: Status::of_leader(voters[0], 1, 1),
            members: Vec::new(),
            store: Store::default(),
            bootstrap,
            unix_ms: 7,
            recorder: HistoryRecorder::default(),
        };
        leader.store.advance(1);
        for &id in voters {
            let flag: &[&str] = if bootstrap { &["bootstrap"] } else { &[] };
            leader.gossip(id, MemberStatus::Alive, flag);
            leader.status.peers.insert(id, node(id));
            leader.status.voters.insert(id);
        }
        leader
    }

    /// As [`Self::of_new_cluster`], after the cluster got its id.
    fn with_cluster_id(voters: &[RaftId], bootstrap: bool) -> Self {
        let mut leader = Self::of_new_cluster(voters, bootstrap);
        assert_eq!(leader.write(), [""; 0]);
        leader.apply(Command::SetClusterId(CLUSTER));
        leader
    }

    /// Replaces a member.
    fn gossip(&mut self, id: RaftId, status: MemberStatus, tags: &[&str]) {
        let mut all = Tags::from([("role", "consul"), ("port", "8300")]);
        for tag in tags {
            all.insert(*tag, "1");
        }
        let PeerNode { node_id, name, .. } = node(id);
        self.members.retain(|member| member.id != node_id);
        self.members.push(Arc::new(Member {
            name,
            id: node_id,
            addr: ([127, 0, 0, id as u8], 8301).into(),
            generation: 1,
            status,
            tags: all,
        }));
    }

    fn apply(&mut self, command: Command) {
        let index = self.store.last_index() + 1;
        let unix_ms = 0;
        let outcome = self.store.apply(index, &Stamped { unix_ms, command });
        assert_eq!(outcome, Outcome::Done);
        self.status.last_index = index;
    }

    fn observe(&mut self) {
        self.recorder.observe(&Observed {
            cluster: CLUSTER,
            status: &self.status,
            members: &self.members,
            store: &self.store,
            bootstrap: self.bootstrap,
            unix_ms: self.unix_ms,
        });
    }

    /// Writes everything that the history lacks, and returns the texts that are not about runs.
    fn write(&mut self) -> Vec<String> {
        self.write_and_select(|entry| entry.run().is_none())
    }

    /// Writes everything that the history lacks, and returns the texts about runs.
    fn write_runs(&mut self) -> Vec<String> {
        self.write_and_select(|entry| entry.run().is_some())
    }

    fn write_and_select(&mut self, is_wanted: fn(&HistoryEntry) -> bool) -> Vec<String> {
        let mut texts = Vec::new();
        self.observe();
        while let Some(entry) = self.recorder.next() {
            if is_wanted(&entry) {
                texts.push(entry.text.clone());
            }
            self.apply(Command::History(Box::new(entry)));
            self.observe();
        }
        texts
    }

    /// Another server with the same state takes over.
    fn hand_over(&mut self, to: RaftId) {
        self.status.id = to;
        self.status.leader = Some(to);
        self.status.term += 1;
        self.bootstrap = false;
        self.recorder = HistoryRecorder::default();
    }

    fn join(&mut self, id: RaftId) {
        self.gossip(id, MemberStatus::Alive, &[]);
        self.status.peers.insert(id, node(id));
    }

    fn promote(&mut self, id: RaftId) {
        let change = Change::Promote { id, node: node(id) };
        let matched = BTreeMap::from([(id, 11)]);
        self.recorder.note(&change, 12, &matched);
        self.status.voters.insert(id);
    }

    fn remove(&mut self, id: RaftId, reason: RemovalReason) {
        let node = node(id);
        let change = Change::Remove { id, node, reason };
        self.recorder.note(&change, 12, &BTreeMap::new());
        self.status.peers.remove(&id);
        self.status.voters.remove(&id);
    }

    fn last_evidence(&self) -> &str {
        self.last_entry().map_or("", |entry| &entry.evidence)
    }

    /// The last entry that is not about a run.
    fn last_entry(&self) -> Option<&Arc<HistoryEntry>> {
        let mut entries = self.store.history().iter();
        entries.rfind(|entry| entry.run().is_none())
    }

    /// Replaces a member by another run of its process.
    fn start(&mut self, id: RaftId, generation: u64, release: &str) -> &mut Member {
        self.gossip(id, MemberStatus::Alive, &[]);
        let member = Arc::make_mut(self.members.last_mut().unwrap());
        member.generation = generation;
        member.tags.insert("release", release);
        member
    }
}

#[test]
fn manual_bootstrap_is_recorded_step_by_step() {
    let mut leader = Leader::with_cluster_id(&[1], true);
    assert_eq!(leader.write(), ["s1 formed the cluster with -bootstrap"]);
    assert_eq!(
        leader.last_evidence(),
        format!("cluster id {CLUSTER}, voters: s1")
    );
    leader.join(2);
    assert_eq!(leader.write(), ["s2 joined"]);
    leader.promote(2);
    assert_eq!(leader.write(), ["s2 became a voter"]);
    assert_eq!(leader.last_evidence(), "last log index 12 on s1, 11 on s2");

    leader.hand_over(2);
    assert_eq!(leader.write(), ["s2 became the leader"]);
    leader.gossip(1, MemberStatus::Leaving, &["bootstrap"]);
    leader.remove(1, RemovalReason::Left);
    assert_eq!(leader.write(), ["s1 left"]);
    leader.gossip(1, MemberStatus::Left, &["bootstrap"]);
    let ended = "no server runs with -bootstrap any more: the manual bootstrap is complete";
    assert_eq!(leader.write(), [ended]);
    leader.join(1);
    leader.promote(1);
    assert_eq!(leader.write(), ["s1 joined", "s1 became a voter"]);
    assert_eq!(leader.write(), [""; 0]);
}

#[test]
fn history_names_the_server_with_bootstrap_expect_as_the_founder() {
    let mut leader = Leader::with_cluster_id(&[2, 1, 3], false);
    leader.gossip(3, MemberStatus::Alive, &["expect"]);
    let founded = "s3 formed the cluster with -bootstrap-expect 3";
    assert_eq!(leader.write()[0], founded);
}

#[test]
fn servers_formed_with_bootstrap_expect_are_recorded_as_voters_from_the_start() {
    let mut leader = Leader::with_cluster_id(&[2, 1, 3], false);
    assert_eq!(
        leader.write(),
        [
            "s1 formed the cluster with -bootstrap-expect 3",
            "s2 is a voter from the start",
            "s3 is a voter from the start",
            "s2 became the leader",
        ]
    );
    leader.join(4);
    leader.promote(4);
    leader.remove(3, RemovalReason::Failed);
    assert_eq!(
        leader.write(),
        [
            "s4 joined",
            "s4 became a voter",
            "s3 was removed: it failed, and the cluster tolerates more failures without it",
        ]
    );
}

#[test]
fn new_leader_records_the_history_events_that_the_previous_leader_missed() {
    let mut leader = Leader::with_cluster_id(&[1], true);
    leader.write();
    leader.join(2);
    leader.join(3);
    leader.status.voters = BTreeSet::from([1, 2]);
    leader.status.matched = BTreeMap::from([(1, 9)]);
    leader.hand_over(2);
    // The new leader has not applied the whole log yet.
    leader.status.last_index += 1;
    assert_eq!(leader.write(), [""; 0]);
    leader.store.advance(leader.status.last_index);
    assert_eq!(
        leader.write(),
        [
            "s2 joined",
            "s2 became a voter",
            "s3 joined",
            "s2 became the leader",
        ]
    );
}

#[test]
fn changes_are_recorded_when_they_are_committed() {
    let mut leader = Leader::with_cluster_id(&[1], true);
    leader.write();
    leader.join(2);
    leader.status.membership_committed = false;
    assert_eq!(leader.write(), [""; 0]);
    leader.status.membership_committed = true;
    leader.status.joint = true;
    assert_eq!(leader.write(), [""; 0]);
    leader.status.joint = false;
    assert_eq!(leader.write(), ["s2 joined"]);
}

/// A later leader cannot know how the cluster was formed.
#[test]
fn a_cluster_that_was_formed_without_a_history_never_gets_one() {
    // The cluster already has its id when this leadership begins.
    let mut leader = Leader::of_new_cluster(&[1], true);
    leader.apply(Command::SetClusterId(CLUSTER));
    assert_eq!(leader.write(), [""; 0]);
    leader.join(2);
    assert_eq!(leader.write(), [""; 0]);
    leader.hand_over(2);
    assert_eq!(leader.write(), [""; 0]);
    assert!(leader.store.history().is_empty());
}

#[test]
fn end_of_manual_bootstrap_is_not_recorded_while_a_server_may_still_have_the_flag() {
    let mut leader = Leader::with_cluster_id(&[1], true);
    leader.write();
    leader.join(2);
    leader.promote(2);
    leader.write();
    // All servers restart, and the next leader has not found the first one yet.
    leader.hand_over(2);
    let first = Uuid::from_u128(1);
    leader.members.retain(|member| member.id != first);
    assert_eq!(leader.write(), ["s2 became the leader"]);
    leader.gossip(1, MemberStatus::Failed, &["bootstrap"]);
    assert_eq!(leader.write(), [""; 0]);
    leader.gossip(1, MemberStatus::Alive, &[]);
    assert_eq!(leader.write().len(), 1);
    let last = leader.last_entry();
    assert_eq!(last.unwrap().event, HistoryEvent::BootstrapEnded);
}

#[test]
fn repair_is_recorded_once_after_the_repaired_server_becomes_a_voter() {
    let mut leader = Leader::with_cluster_id(&[1], false);
    leader.write();
    leader.join(2);
    let member = Arc::make_mut(leader.members.last_mut().unwrap());
    member.tags.insert("raft_id", "2");
    member.tags.insert(REPAIR_TAG, "rejoined:5");
    assert_eq!(leader.write(), ["s2 joined"]);

    leader.promote(2);
    let repair = "s2 set its damaged Raft data aside, and rejoined";
    assert_eq!(leader.write(), ["s2 became a voter", repair]);
    leader.hand_over(2);
    assert_eq!(leader.write(), ["s2 became the leader"]);
}

#[test]
fn releases_restarts_and_failures_are_recorded_once() {
    let mut leader = Leader::with_cluster_id(&[1, 2], false);
    leader.start(1, 1, "0.7.0");
    leader.start(2, 1, "0.7.0");
    let releases = ["s1 runs release 0.7.0", "s2 runs release 0.7.0"];
    assert_eq!(leader.write_runs(), releases);

    leader.start(2, 1, "0.7.0").tags.insert(STOPPED_TAG, "7");
    assert_eq!(leader.write_runs(), ["s2 stopped gracefully"]);
    leader.start(2, 2, "0.8.0");
    assert_eq!(leader.write_runs(), ["s2 is back, with release 0.8.0"]);
    leader.start(2, 2, "0.8.0").status = MemberStatus::Failed;
    assert_eq!(leader.write_runs(), ["s2 failed"]);

    // A leader whose gossip is behind adds nothing.
    leader.hand_over(1);
    leader.start(2, 1, "0.7.0");
    assert_eq!(leader.write_runs(), [""; 0]);
}

#[test]
fn stopped_server_is_recorded_as_failed_only_after_the_restart_window() {
    let mut leader = Leader::with_cluster_id(&[1, 2], false);
    leader.write();
    let member = leader.start(2, 1, "0.7.0");
    member.tags.insert(STOPPED_TAG, "7");
    member.status = MemberStatus::Failed;
    assert_eq!(leader.write_runs(), ["s2 stopped gracefully"]);

    leader.unix_ms += RESTART_TIME_MAX.as_millis() as u64;
    assert_eq!(leader.write_runs(), ["s2 has not returned after its stop"]);
}

/// An entry about a run is stored as a `Voter` event, which would hide the promotion.
#[test]
fn version_of_a_learner_is_recorded_only_after_its_promotion() {
    let mut leader = Leader::with_cluster_id(&[1], true);
    leader.write();
    leader.join(2);
    assert_eq!(leader.write_runs(), [""; 0]);
    leader.promote(2);
    assert_eq!(leader.write_runs().len(), 1);
}

#[test]
fn time_without_a_leader_is_recorded_unless_it_is_an_ordinary_failover() {
    let mut leader = Leader::with_cluster_id(&[1, 2, 3], false);
    leader.write();
    leader.unix_ms = 100_000;
    let start = tokio::time::Instant::now();
    let mut detector = OutageDetector::default();
    let mut see =
        |second| detector.see_leader(start + std::time::Duration::from_secs(second), 100_000);
    see(0);
    assert_eq!(see(2), None);

    leader.recorder.note_outage(see(44).unwrap());
    assert_eq!(leader.write(), ["the cluster had no leader for 42 s"]);
    let outage = leader.last_entry().unwrap().outage().unwrap();
    assert_eq!(outage.since_unix_ms, Some(58_000));
}

#[test]
fn first_leader_after_a_restart_of_all_servers_records_an_outage() {
    let mut leader = Leader::with_cluster_id(&[1], false);
    let unknown = Outage {
        since_unix_ms: None,
    };
    leader.recorder.note_outage(unknown);
    assert_eq!(
        leader.write_and_select(|entry| entry.outage().is_some()),
        [""; 0]
    );

    leader.hand_over(1);
    leader.start(1, 2, "0.8.0");
    leader.recorder.note_outage(unknown);
    assert_eq!(
        leader.write(),
        ["the cluster had no leader until s1 restarted"]
    );
}
