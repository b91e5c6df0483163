use proptest::prelude::*;

use super::*;

fn id(term: u64, index: u64) -> WireLogId {
    WireLogId { term, index }
}

/// A list of (term, leader, first index, last index).
fn epochs(terms: &[(u64, Incarnation, u64, u64)]) -> Epochs {
    let mut epochs = Epochs::default();
    for &(term, leader, first, last) in terms {
        epochs.record_leader(term, leader);
        epochs.record_committed(id(term, first));
        epochs.record_committed(id(term, last));
    }
    epochs
}

#[track_caller]
fn assert_fork(a: &Epochs, b: &Epochs, fork: Fork) {
    assert_eq!(a.merged(b), Err(fork));
    assert_eq!(b.merged(a), Err(fork));
}

#[test]
fn leaderships_end_with_the_applied_entry_and_name_this_process_for_unknown_leaders() {
    let mut epochs = Epochs::default();
    epochs.record_leader(1, 70);
    for (term, index) in [(1, 1), (1, 4), (2, 5), (2, 9), (3, 10)] {
        epochs.record_committed(WireLogId { term, index });
    }

    let leaderships = epochs.leaderships(WireLogId { term: 2, index: 7 }, 71);
    let found = leaderships
        .iter()
        .map(|known| (known.term, known.leader, known.indexes));
    assert_eq!(Vec::from_iter(found), [(1, 70, (1, 4)), (2, 71, (5, 7))]);
}

#[test]
fn merging_adds_the_commits_that_a_lagging_server_lacks() {
    let behind = epochs(&[(1, 11, 1, 40)]);
    let current = epochs(&[(1, 11, 1, 90), (3, 33, 91, 95)]);
    assert_eq!(behind.merged(&current).as_ref(), Ok(&current));
    assert_eq!(current.merged(&behind).as_ref(), Ok(&current));
    assert_eq!(current.last_committed(), Some(id(3, 95)));
}

#[test]
fn fork_is_detected_when_a_copied_server_elects_its_own_leader() {
    let copy = epochs(&[(1, 11, 1, 90), (2, 99, 91, 92)]);
    assert_fork(&epochs(&[(1, 11, 1, 91)]), &copy, Fork::Entries(91));
    // Both were stopped at the same index, so terms and indexes agree.
    let original = epochs(&[(1, 11, 1, 90), (2, 22, 91, 92)]);
    assert_fork(&original, &copy, Fork::Leaders(2));
}

#[test]
fn fork_is_detected_even_if_the_index_ranges_do_not_overlap() {
    let a = epochs(&[(6, 1, 200, 300)]);
    let b = epochs(&[(7, 2, 91, 95)]);
    assert_fork(&a, &b, Fork::Entries(91));
}

#[test]
fn entry_that_conflicts_with_a_committed_entry_is_a_fork() {
    let known = epochs(&[(2, 11, 10, 19), (5, 55, 20, 29)]);
    for fits in [id(1, 9), id(2, 5), id(2, 19), id(5, 99), id(6, 30)] {
        assert_eq!(known.check_entry(fits), Ok(()), "{fits:?}");
    }
    assert_eq!(known.check_entry(id(6, 29)), Err(Fork::Entries(29)));
    assert_eq!(known.check_entry(id(2, 25)), Err(Fork::Entries(20)));
}

#[test]
fn recovery_forgets_commits_that_the_log_lacks() {
    let old_voter = epochs(&[(1, 11, 1, 90), (2, 22, 91, 99)]);
    let mut recovered = old_voter.clone();
    recovered.record_recovery(id(1, 80), |_| None, 1002);
    assert_eq!(recovered.last_committed(), Some(id(1, 80)));
    assert!(recovered.is_recovering());
    let behind = epochs(&[(1, 11, 1, 70)]);
    assert_eq!(behind.merged(&recovered).unwrap().recovery_term(), 0);

    recovered.record_committed(id(1003, 81));
    assert!(!recovered.is_recovering());
    assert_eq!(behind.merged(&recovered).unwrap().recovery_term(), 1002);
    assert_fork(&old_voter, &recovered, Fork::Entries(81));
}

#[test]
fn recovery_forgets_commits_that_conflict_with_the_log() {
    let mut recovered = epochs(&[(1, 11, 1, 90)]);
    recovered.record_recovery(id(2, 95), |index| Some(1 + u64::from(index > 80)), 1002);
    assert_eq!(recovered.last_committed(), Some(id(1, 80)));
}

#[test]
fn recovery_of_another_server_does_not_change_the_epochs_of_a_running_cluster() {
    let running = epochs(&[(1, 11, 1, 90)]);
    let mut recovered = running.clone();
    recovered.record_recovery(id(1, 90), |_| None, 1001);
    recovered.record_leader(1002, 99);
    assert_eq!(running.merged(&recovered).as_ref(), Ok(&running));

    recovered.record_committed(id(1002, 91));
    let mut running = running.merged(&recovered).unwrap();
    running.record_committed(id(1, 91));
    assert_eq!(running, epochs(&[(1, 11, 1, 91)]));
}

#[test]
fn epoch_list_is_bounded_and_keeps_the_latest_terms() {
    let terms: Vec<_> = (1..1000).map(|term| (term, term, term, term)).collect();
    let long = epochs(&terms);
    assert_eq!(long.terms.len(), EPOCHS_MAX);
    assert_eq!(epochs(&terms[..9]).merged(&long), Ok(long));
}

#[test]
fn new_term_triggers_a_save_but_further_commits_in_a_known_term_do_not() {
    let saved = epochs(&[(1, 11, 1, 40)]);
    assert!(!saved.differs_in_substance(&epochs(&[(1, 11, 1, 50)])));
    assert!(saved.differs_in_substance(&epochs(&[(1, 11, 1, 40), (2, 22, 41, 41)])));
}

proptest! {
    #[test]
    fn partial_views_of_the_same_history_are_never_reported_as_a_fork(
        steps in prop::collection::vec((0..3_u64, any::<[bool; 4]>()), 1..60),
    ) {
let mut a = Epochs::default();
let mut b = Epochs::default();
let mut term = 0;
        for (index, (elections, seen)) in (0..).zip(steps) {
            term += elections;
            for (epochs, seen) in [&mut a, &mut b].into_iter().zip(seen.chunks(2)) {
                prop_assert_eq!(epochs.check_entry(id(term, index)), Ok(()));
                if seen[0] {
                    epochs.record_committed(id(term, index));
                }
                if seen[1] {
                    epochs.record_leader(term, term * 7);
                }
            }
        }
        prop_assert!(a.merged(&b).is_ok());
        prop_assert_eq!(a.merged(&b), b.merged(&a));
    }
}
