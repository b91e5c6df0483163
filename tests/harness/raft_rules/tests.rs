use agent_raft::RaftState;

use super::*;

const CLUSTER: Uuid = Uuid::from_u128(7);

/// Builds an observation of one server.
struct ObservationBuilder(Observation);

fn server(id: RaftId) -> ObservationBuilder {
    ObservationBuilder(Observation {
        id,
        cluster: Some(CLUSTER),
        state: RaftState {
            term: 1,
            voters: vec![BTreeSet::from([1, 2, 3])],
            ..RaftState::default()
        },
        log: None,
    })
}

fn on_first_disk(process: u64) -> Source {
    Source { disk: 0, process }
}

fn entry(term: u64, index: u64) -> EntryDigest {
    EntryDigest {
        position: Position { term, index },
        digest: term * 1000 + index,
    }
}

impl ObservationBuilder {
    /// Sets the server's log to these entries. Entries up to index `written` are on disk.
    fn has(mut self, entries: &[EntryDigest], written: u64) -> Self {
        self.0.log = Some(LogChanges {
            purged: None,
            reset: true,
            entries: entries.to_vec(),
            written: written + 1,
        });
        self
    }

    /// Appends these entries to the server's log, and marks the whole log as on disk.
    fn gets(mut self, entries: &[EntryDigest]) -> Self {
        self.0.log = Some(LogChanges {
            purged: None,
            reset: false,
            entries: entries.to_vec(),
            written: entries.last().map_or(0, |last| last.position.index + 1),
        });
        self
    }

    fn purged(mut self, term: u64, index: u64) -> Self {
        let log = self.0.log.get_or_insert_default();
        log.purged = Some(Position { term, index });
        self
    }

    fn leads(mut self, term: u64) -> Self {
        (self.0.state.term, self.0.state.leads) = (term, true);
        self
    }

    fn commits(mut self, committed: u64, applied: u64) -> Self {
        (self.0.state.committed, self.0.state.applied) = (committed, applied);
        self
    }

    fn counts(mut self, replicated: u64) -> Self {
        self.0.state.replicated = replicated;
        self
    }
}

/// Returns a checker that has seen these observations in order, each from the first process of its server.
fn rules_after(observations: impl IntoIterator<Item = ObservationBuilder>) -> RaftRules {
    let mut rules = RaftRules::default();
    for ObservationBuilder(observation) in observations {
        rules.observe(on_first_disk(1), &observation).unwrap();
        rules.check_quorums().unwrap();
    }
    rules
}

#[track_caller]
fn assert_violation(
    mut rules: RaftRules,
    process: u64,
    ObservationBuilder(observation): ObservationBuilder,
    why: &str,
) {
    let violation = rules
        .observe(on_first_disk(process), &observation)
        .and_then(|()| rules.check_quorums());
    let violation = violation.expect_err("a rule is broken");
    assert!(violation.contains(why), "{violation}");
}

#[test]
fn a_term_with_two_leaders_is_a_violation() {
    let rules = rules_after([server(1).leads(1), server(1).leads(3), server(2).leads(2)]);
    assert_violation(rules, 1, server(2).leads(3), "lead in term 3");
}

#[test]
fn observing_the_same_leader_twice_in_a_term_is_no_violation() {
    rules_after([server(1).leads(1), server(2), server(1).leads(1)]);
}

#[test]
fn server_that_changes_its_cluster_is_a_violation() {
    let mut observation = server(1);
    observation.0.cluster = Some(Uuid::from_u128(8));
    assert_violation(rules_after([server(1)]), 1, observation, "is in cluster");
    let mut observation = server(1).leads(1);
    observation.0.cluster = None;
    assert_violation(rules_after([]), 1, observation, "leads without a cluster");
}

#[test]
fn different_entries_with_the_same_index_and_term_are_a_violation() {
    let mut other = entry(1, 2);
    other.digest += 1;
    let rules = rules_after([server(1).has(&[entry(1, 1), entry(1, 2)], 2)]);
    assert_violation(
        rules,
        1,
        server(2).has(&[entry(1, 1), other], 2),
        "there are two entries",
    );
}

#[test]
fn logs_that_differ_before_a_common_entry_are_a_violation() {
    let rules = rules_after([server(1).has(&[entry(1, 1), entry(3, 2)], 2)]);
    assert_violation(
        rules,
        1,
        server(2).has(&[entry(2, 1), entry(3, 2)], 2),
        "follows an entry of term 1 and one of term 2",
    );
    // The rule also applies if the preceding entry is purged.
    let rules = rules_after([server(1).has(&[entry(1, 1), entry(3, 2)], 2)]);
    let observation = server(2).has(&[entry(3, 2)], 2).purged(2, 1);
    assert_violation(rules, 1, observation, "follows an entry");
}

#[test]
fn committed_entries_cannot_change() {
    let rules = rules_after([server(1).has(&[entry(1, 1), entry(1, 2)], 2).commits(2, 2)]);
    let observation = server(2).has(&[entry(1, 1), entry(2, 2)], 2).commits(2, 1);
    assert_violation(rules, 1, observation, "committed entry");
    // The same server must not change committed entries either.
    let rules = rules_after([server(1).has(&[entry(1, 1), entry(1, 2)], 2).commits(2, 2)]);
    let observation = server(1).has(&[entry(1, 1), entry(2, 2)], 2).commits(2, 2);
    assert_violation(rules, 1, observation, "committed entry");
    // A server must not drop committed entries.
    let rules = rules_after([server(1).has(&[entry(1, 1), entry(1, 2)], 2).commits(2, 2)]);
    let observation = server(1).has(&[entry(1, 1)], 1).commits(2, 2);
    assert_violation(rules, 1, observation, "lacks committed entry 2");
}

#[test]
fn uncommitted_entries_may_change() {
    rules_after([
        server(1).has(&[entry(1, 1), entry(1, 2)], 2).commits(1, 1),
        server(1).has(&[entry(1, 1), entry(2, 2)], 2).commits(2, 2),
        server(2).has(&[entry(2, 2)], 2).purged(1, 1).commits(2, 2),
    ]);
}

#[test]
fn a_leader_has_all_committed_entries() {
    let all = [entry(1, 1), entry(1, 2)];
    let rules = rules_after([server(1).has(&all, 2).commits(2, 2)]);
    assert_violation(
        rules,
        1,
        server(2).has(&all[..1], 1).leads(2),
        "without committed entry",
    );
    rules_after([
        server(1).has(&all, 2).commits(2, 2),
        server(2).has(&all, 2).leads(2),
        server(3).has(&[], 0).purged(1, 2).leads(3),
    ]);
}

#[test]
fn a_leader_of_an_old_term_may_lack_entries_of_later_terms() {
    rules_after([
        server(1).has(&[entry(1, 1), entry(3, 2)], 2).commits(2, 2),
        server(2).has(&[entry(1, 1)], 1).leads(2),
    ]);
}

#[test]
fn commit_and_applied_index_cannot_decrease() {
    let all = [entry(1, 1), entry(1, 2)];
    let before = || rules_after([server(1).has(&all, 2).commits(2, 2)]);
    assert_violation(before(), 1, server(1).commits(1, 1), "went back");
    assert_violation(before(), 1, server(1).commits(2, 1), "went back");
    assert_violation(
        rules_after([]),
        1,
        server(1).has(&all, 2).commits(1, 2),
        "applied 2",
    );
    // A restarted process may start with lower indexes.
    before()
        .observe(on_first_disk(2), &server(1).has(&all, 2).commits(1, 1).0)
        .unwrap();
}

#[test]
fn entries_on_disk_survive_a_restart() {
    let all = [entry(1, 1), entry(1, 2), entry(1, 3)];
    let before = || rules_after([server(1).has(&all, 2)]);
    assert_violation(
        before(),
        2,
        server(1).has(&all[..1], 1),
        "was on disk and is gone",
    );
    assert_violation(
        before(),
        2,
        server(1).has(&[entry(1, 1), entry(2, 2)], 2),
        "was on disk and is gone",
    );
    // The last entry was not on disk, and purged entries are in a snapshot.
    before()
        .observe(on_first_disk(2), &server(1).has(&all[..2], 2).0)
        .unwrap();
    before()
        .observe(on_first_disk(2), &server(1).has(&[], 0).purged(1, 2).0)
        .unwrap();
}

#[test]
fn a_commit_is_on_the_disks_of_a_quorum() {
    let all = [entry(1, 1), entry(1, 2)];
    let rules = rules_after([server(1).has(&all, 2), server(2).has(&all, 1)]);
    assert_violation(rules, 1, server(1).leads(1).counts(2), "of a quorum");
    rules_after([
        server(1).has(&all, 1),
        server(2).has(&all[..1], 1),
        server(2).gets(&all[1..]),
        server(3).has(&[], 0).purged(1, 2),
        server(1).leads(1).counts(2),
    ]);
}

#[test]
fn commit_in_a_joint_configuration_needs_a_quorum_of_both_voter_sets() {
    let all = [entry(1, 1), entry(1, 2)];
    let joint = || {
        let mut observation = server(1).leads(1);
        let sets = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 4, 5])];
        observation.0.state.voters = sets.into();
        observation
    };
    let seen = || rules_after([server(2).has(&all, 2), joint().has(&all, 2)]);
    assert_violation(seen(), 1, joint().counts(2), "of a quorum");
    let mut rules = seen();
    rules
        .observe(on_first_disk(1), &server(5).has(&all, 2).0)
        .unwrap();
    rules
        .observe(on_first_disk(1), &joint().counts(2).0)
        .unwrap();
    rules.check_quorums().unwrap();
}

const COPIED_DISK: Source = Source {
    disk: 1,
    process: 1,
};

#[test]
fn a_rolled_back_disk_may_lack_entries_but_must_not_commit_conflicting_ones() {
    let all = [entry(1, 1), entry(1, 2)];
    let mut rules = rules_after([server(1).has(&all, 2).commits(2, 2)]);
    let rolled_back = server(1).has(&all[..1], 1).commits(1, 1);
    rules.observe(COPIED_DISK, &rolled_back.0).unwrap();
    let forked = server(1).gets(&[entry(2, 2)]).commits(2, 2);
    let violation = rules.observe(COPIED_DISK, &forked.0).unwrap_err();
    assert!(violation.contains("committed entry"), "{violation}");
}

#[test]
fn snapshot_whose_last_entry_differs_from_the_committed_one_is_a_violation() {
    let all = [entry(1, 1), entry(1, 2)];
    let rules = rules_after([server(1).has(&all, 2).commits(2, 2)]);
    let forked = server(2).has(&[], 2).purged(2, 2);
    assert_violation(rules, 1, forked, "in the snapshot of");
}

#[test]
fn entry_replicated_from_one_forked_history_to_the_other_is_a_violation() {
    let original = rules_after([server(1).has(&[entry(1, 1), entry(2, 2)], 2)]);
    let mut fork = RaftRules::default();
    let check = |fork: &RaftRules, ObservationBuilder(observation)| {
        fork.check_apart(&original, COPIED_DISK, &observation)
    };
    let inherited = || server(1).has(&[entry(1, 1)], 1);
    check(&fork, inherited()).unwrap();
    fork.observe(COPIED_DISK, &inherited().0).unwrap();
    check(&fork, server(1).gets(&[entry(3, 2)])).unwrap();
    check(&fork, server(1).gets(&[entry(2, 2)]).leads(2)).unwrap();
    let violation = check(&fork, server(1).gets(&[entry(2, 2)])).unwrap_err();
    assert!(violation.contains("two histories mix"), "{violation}");
}

#[test]
fn violations_are_still_detected_on_each_side_of_an_allowed_fork() {
    let first = [entry(1, 1), entry(1, 2)];
    let second = [entry(1, 1), entry(2, 2), entry(2, 3)];
    let forked = || {
        let mut rules = rules_after([server(1).has(&first, 2).commits(2, 2)]);
        rules.allow_fork();
        let other = server(2).leads(2).has(&second, 3).commits(2, 2);
        rules.observe(on_first_disk(1), &other.0).unwrap();
        rules
    };
    for (observation, why) in [
        (
            server(1).gets(&second[2..]).commits(2, 2),
            "follows another entry",
        ),
        (server(1).has(&second, 3).commits(2, 2), "is applied after"),
        (server(1).purged(2, 3).commits(3, 3), "is applied after"),
        (server(1).commits(1, 1), "went back"),
        (
            server(2).leads(2).commits(3, 2).counts(3),
            "not on the disks of a quorum",
        ),
    ] {
        assert_violation(forked(), 1, observation, why);
    }
}

#[test]
fn forked_histories_may_have_the_same_term_and_index_after_different_entries() {
    let first = [entry(1, 1), entry(9, 2), entry(9, 3)];
    let mut rules = rules_after([server(1).leads(9).has(&first, 3).commits(3, 3)]);
    rules.allow_fork();
    let leader = server(2).leads(9).gets(&[entry(9, 3)]);
    for observation in [
        server(2).purged(1, 2).commits(2, 2),
        leader.purged(1, 2).commits(3, 3),
    ] {
        assert_eq!(rules.observe(on_first_disk(1), &observation.0), Ok(()));
    }
}
