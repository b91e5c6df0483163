use std::sync::Arc;

use super::*;
use agent_gossip::Tags;

const CLUSTER: Uuid = Uuid::from_u128(500);
const POLICY: Policy = Policy {
    cleanup_dead_servers: true,
    min_quorum: 0,
    max_trailing_logs: 250,
};

struct Cluster {
    members: Vec<Arc<Member>>,
    peers: BTreeMap<RaftId, PeerNode>,
    voters: BTreeSet<RaftId>,
    matched: BTreeMap<RaftId, u64>,
    silent: BTreeSet<RaftId>,
    pruned: BTreeSet<RaftId>,
    unstable: BTreeSet<RaftId>,
    paused: BTreeSet<RaftId>,
    joint: bool,
}

impl Cluster {
    /// `n` servers that are alive, caught up and voters; server 1 is the leader.
    fn of(n: u64) -> Self {
        let mut cluster = Self {
            members: vec![],
            peers: BTreeMap::new(),
            voters: BTreeSet::new(),
            matched: BTreeMap::new(),
            silent: BTreeSet::new(),
            pruned: BTreeSet::new(),
            unstable: BTreeSet::new(),
            paused: BTreeSet::new(),
            joint: false,
        };
        for i in 1..=n {
            cluster.gossip(i, i, Some(CLUSTER));
            cluster.peers.insert(i, node(i));
            cluster.voters.insert(i);
            cluster.matched.insert(i, 1000);
        }
        cluster
    }

    fn gossip(&mut self, node_id: u64, raft_id: RaftId, cluster: Option<Uuid>) -> &mut Self {
        let mut tags = Tags::from([("role", "consul"), ("dc", "dc1"), ("port", "8300")]);
        tags.insert("raft_id", raft_id.to_string());
        if let Some(cluster) = cluster {
            tags.insert("cluster", cluster.to_string());
        }
        let member = Member {
            name: format!("s{node_id}"),
            id: Uuid::from_u128(node_id.into()),
            addr: ([127, 0, 0, node_id as u8], 8301).into(),
            generation: 1,
            status: Status::Alive,
            tags,
        };
        self.members.retain(|m| m.id != member.id);
        self.members.push(Arc::new(member));
        self
    }

    fn status(&mut self, node_id: u64, status: Status) -> &mut Self {
        for member in &mut self.members {
            if member.id == Uuid::from_u128(node_id.into()) {
                Arc::make_mut(member).status = status;
            }
        }
        self
    }

    fn view(&self) -> View<'_> {
        View {
            cluster: CLUSTER,
            datacenter: "dc1",
            own: 1,
            members: &self.members,
            peers: &self.peers,
            voters: &self.voters,
            joint: self.joint,
            last_index: 1000,
            matched: &self.matched,
            silent: &self.silent,
            pruned: &self.pruned,
            unstable: &self.unstable,
            paused: &self.paused,
        }
    }

    fn next(&self) -> Option<Change> {
        next_change(&self.view(), &POLICY)
    }
}

fn node(n: u64) -> PeerNode {
    PeerNode {
        node_id: Uuid::from_u128(n.into()),
        name: format!("s{n}"),
        addr: ([127, 0, 0, n as u8], 8300).into(),
    }
}

#[test]
fn nothing_changes_when_the_raft_configuration_matches_gossip() {
    assert_eq!(Cluster::of(3).next(), None);
}

#[test]
fn leaving_voter_is_not_removed_while_a_voter_needed_for_quorum_is_silent() {
    let mut cluster = Cluster::of(3);
    cluster.status(2, Status::Leaving).silent.insert(3);
    assert_eq!(cluster.next(), None);
    cluster.silent.clear();
    assert!(matches!(cluster.next(), Some(Change::Remove { id: 2, .. })));
}

#[test]
fn a_new_server_is_a_learner_until_it_has_caught_up() {
    let mut cluster = Cluster::of(1);
    cluster.gossip(2, 2, None);
    assert_eq!(
        cluster.next(),
        Some(Change::AddLearner {
            id: 2,
            node: node(2)
        })
    );
    cluster.peers.insert(2, node(2));
    assert_eq!(cluster.next(), None, "it has not answered yet");
    cluster.matched.insert(2, 700);
    assert_eq!(cluster.next(), None, "it trails by 300");
    cluster.matched.insert(2, 900);
    cluster.unstable.insert(2);
    assert_eq!(
        cluster.next(),
        None,
        "it has not been healthy for long enough"
    );
    cluster.unstable.clear();
    cluster.silent.insert(2);
    assert_eq!(cluster.next(), None, "it does not respond");
    cluster.silent.clear();
    assert_eq!(
        cluster.next(),
        Some(Change::Promote {
            id: 2,
            node: node(2)
        })
    );
}

#[test]
fn stabilization_time_restarts_while_a_learner_does_not_respond() {
    let mut cluster = Cluster::of(2);
    cluster.voters.remove(&2);
    let mut learners = StableLearners::default();
    let start = Instant::now();
    let time_min = Duration::from_secs(10);
    for (second, responds, is_stable) in [
        (0, true, false),
        (10, false, false),
        (19, true, false),
        (20, true, true),
    ] {
        cluster.silent = (!responds).then_some(2).into_iter().collect();
        let now = start + Duration::from_secs(second);
        let unstable = learners.unstable(&cluster.view(), &POLICY, time_min, now);
        assert_eq!(unstable.is_empty(), is_stable, "after {second} s");
    }
}

#[test]
fn a_server_that_gossip_does_not_list_is_removed_only_if_it_was_pruned() {
    let mut cluster = Cluster::of(3);
    cluster.members.pop();
    assert_eq!(cluster.next(), None);
    cluster.pruned.insert(3);
    assert!(matches!(cluster.next(), Some(Change::Remove { id: 3, .. })));
}

#[test]
fn a_server_of_another_cluster_is_reported_and_never_added() {
    let mut cluster = Cluster::of(1);
    let other = Uuid::from_u128(9);
    cluster.gossip(2, 2, Some(other));
    assert_eq!(cluster.next(), None);
    // A learner that turns out to belong to another cluster is not promoted.
    cluster.peers.insert(2, node(2));
    cluster.matched.insert(2, 1000);
    assert_eq!(cluster.next(), None);
}

#[test]
fn a_server_that_is_back_as_a_client_is_removed() {
    let mut cluster = Cluster::of(3);
    Arc::make_mut(&mut cluster.members[1]).tags = Tags::from([("role", "node"), ("dc", "dc1")]);
    let removal = Change::Remove {
        id: 2,
        node: node(2),
        reason: RemovalReason::Client,
    };
    assert_eq!(cluster.next(), Some(removal));
}

#[test]
fn server_that_left_is_removed_but_one_failed_voter_of_three_is_kept() {
    for (status, expected) in [
        (Status::Left, true),
        (Status::Leaving, true),
        (Status::Failed, false),
    ] {
        let mut cluster = Cluster::of(3);
        cluster.status(2, status);
        let removed = matches!(
            cluster.next(),
            Some(Change::Remove {
                id: 2,
                reason: RemovalReason::Left,
                ..
            })
        );
        assert_eq!(removed, expected, "{status}");
    }
}

#[test]
fn two_failed_voters_of_five_are_removed_unless_min_quorum_forbids_it() {
    let mut cluster = Cluster::of(5);
    cluster.status(2, Status::Failed).status(3, Status::Failed);
    assert!(matches!(
        cluster.next(),
        Some(Change::Remove {
            id: 2,
            reason: RemovalReason::Failed,
            ..
        })
    ));
    let floor = Policy {
        min_quorum: 5,
        ..POLICY
    };
    assert_eq!(next_change(&cluster.view(), &floor), None);
    let off = Policy {
        cleanup_dead_servers: false,
        ..POLICY
    };
    assert_eq!(next_change(&cluster.view(), &off), None);
}

#[test]
fn a_server_is_not_removed_if_the_others_have_no_quorum() {
    let mut cluster = Cluster::of(3);
    cluster.status(2, Status::Left).status(3, Status::Failed);
    assert_eq!(cluster.next(), None);
}

#[test]
fn the_old_raft_id_of_a_node_is_removed_before_the_new_one_is_added() {
    let mut cluster = Cluster::of(3);
    cluster.gossip(2, 22, None);
    let Some(Change::Remove {
        id: 2,
        reason: RemovalReason::Replaced,
        ..
    }) = cluster.next()
    else {
        panic!("{:?}", cluster.next())
    };
    cluster.peers.remove(&2);
    cluster.voters.remove(&2);
    assert_eq!(
        cluster.next(),
        Some(Change::AddLearner {
            id: 22,
            node: node(2)
        })
    );
}

#[test]
fn a_server_that_lost_its_node_id_replaces_the_peer_of_the_same_name() {
    let mut cluster = Cluster::of(3);
    cluster.gossip(4, 40, None);
    let renamed = cluster
        .members
        .iter_mut()
        .find(|m| m.id == Uuid::from_u128(4));
    Arc::make_mut(renamed.expect("just added")).name = "S3".into();
    // A peer that is alive is not replaced by a member with the same name.
    assert!(matches!(
        cluster.next(),
        Some(Change::AddLearner { id: 40, .. })
    ));

    cluster.members.retain(|m| m.id != Uuid::from_u128(3));
    assert_eq!(
        cluster.next(),
        Some(Change::Remove {
            id: 3,
            node: node(3),
            reason: RemovalReason::Replaced,
        })
    );
    cluster.peers.remove(&3);
    cluster.voters.remove(&3);
    assert!(matches!(
        cluster.next(),
        Some(Change::AddLearner { id: 40, .. })
    ));
}

#[test]
fn a_changed_server_address_is_updated() {
    let mut cluster = Cluster::of(3);
    cluster.peers.get_mut(&2).unwrap().addr = ([127, 0, 0, 99], 8300).into();
    assert_eq!(
        cluster.next(),
        Some(Change::SetAddress {
            id: 2,
            node: node(2)
        })
    );
}

#[test]
fn server_with_a_copied_raft_directory_does_not_replace_the_original() {
    let mut cluster = Cluster::of(3);
    cluster.gossip(4, 2, Some(CLUSTER));
    assert_eq!(cluster.next(), None);
    cluster.status(4, Status::Failed);
    assert_eq!(cluster.next(), None, "the original is alive");
    cluster.status(4, Status::Alive).status(2, Status::Failed);
    assert_eq!(
        cluster.next(),
        Some(Change::SetAddress {
            id: 2,
            node: node(4)
        })
    );
}

#[test]
fn server_with_a_new_node_id_but_the_same_raft_id_is_updated_instead_of_removed() {
    let mut cluster = Cluster::of(3);
    // As a learner, a failed server would be removed at once.
    cluster.voters.remove(&3);
    cluster
        .status(3, Status::Failed)
        .gossip(4, 3, Some(CLUSTER));
    assert_eq!(
        cluster.next(),
        Some(Change::SetAddress {
            id: 3,
            node: node(4)
        })
    );
}

#[test]
fn a_server_whose_change_was_refused_does_not_hold_up_the_others() {
    let mut cluster = Cluster::of(3);
    cluster.gossip(4, 4, None).gossip(5, 5, None);
    cluster.paused.insert(4);
    assert!(matches!(
        cluster.next(),
        Some(Change::AddLearner { id: 5, .. })
    ));
    cluster.paused.insert(5);
    assert_eq!(cluster.next(), None);

    let mut cluster = Cluster::of(5);
    cluster.status(2, Status::Left).status(3, Status::Left);
    cluster.paused.insert(2);
    assert!(matches!(cluster.next(), Some(Change::Remove { id: 3, .. })));

    // A failed learner does not count as a failed voter.
    let mut cluster = Cluster::of(6);
    cluster.voters.remove(&6);
    for failed in [2, 3, 6] {
        cluster.status(failed, Status::Failed);
    }
    assert!(matches!(cluster.next(), Some(Change::Remove { id: 6, .. })));
    cluster.paused.insert(6);
    assert!(matches!(cluster.next(), Some(Change::Remove { id: 2, .. })));
}

#[test]
fn a_joint_configuration_is_finished_before_other_changes() {
    let mut cluster = Cluster::of(3);
    cluster.joint = true;
    cluster.status(2, Status::Left);
    assert_eq!(cluster.next(), Some(Change::FinishJoint));
}

#[test]
fn the_leader_never_removes_itself() {
    let mut cluster = Cluster::of(3);
    for status in [Status::Leaving, Status::Failed, Status::Left] {
        cluster.status(1, status);
        assert_eq!(cluster.next(), None, "{status}");
    }
}
