use super::steps::Fault::*;
use super::steps::Step::*;
use super::world::Violation::*;
use super::world::{Checked, World};
use super::*;

const ONE_ELECTION: Bounds = Bounds {
    campaigns: 1,
    writes: 1,
    ..Bounds::each(0)
};
const TWO_ELECTIONS: Bounds = Bounds {
    campaigns: 2,
    ..ONE_ELECTION
};

/// The violation that occurs without each rule, and the steps to it. `explore(bounds, Some(rule))` finds such steps.
#[rustfmt::skip]
const COUNTEREXAMPLES: [(Rule, Violation, &[Step]); 15] = [
    (Rule::IgnoreLeftOut, Stuck, &[Write(0), Append(0, 1), Commit(0), Recover(2), Greet(0, 2)]),
    (Rule::RefuseFork, MixedHistories, &[
        Campaign(1), Ask(1, 0), Lead(1), Append(1, 0), Campaign(0), Ask(0, 1), Lead(0),
        Campaign(2), Restart(1, Rollback, &[2]), Ask(2, 1), Lead(2), Append(0, 2),
    ]),
    (Rule::FollowRecovery, Stuck, &[Write(0), Append(0, 1), Commit(0), Restart(1, Rollback, &[0, 2]), Recover(2)]),
    (Rule::KeepLiveLeader, StoppedByRecovery, &[
        Write(0), Append(0, 1), Commit(0), Greet(0, 2), Restart(1, Rollback, &[0, 2]),
        Recover(1), Campaign(1), Lead(1), Commit(1), Greet(1, 2),
    ]),
    (Rule::NoVoteInLedTerm, TwoLeaders, &[
        Campaign(1), Ask(1, 0), Lead(1), Restart(0, Rollback, &[1, 2]), Campaign(2), Ask(2, 0), Lead(2),
    ]),
    (Rule::NoVoteBelowFloor, IncompleteLeader, &[
        Write(0), Append(0, 1), Commit(0), Campaign(2), Restart(1, Rollback, &[0, 2]), Ask(2, 1), Lead(2),
    ]),
    (Rule::IgnoreDeadEntries, Stuck, &[
        Write(0), Append(0, 1), Commit(0), Campaign(2), Restart(1, Rollback, &[2]), Ask(2, 1), Lead(2),
    ]),
    (Rule::RefuseDeposedLeader, LostWrite, &[
        Write(0), Campaign(1), Ask(1, 2), Lead(1), Append(1, 2), Commit(1),
        Restart(2, Rollback, &[0, 1]), Append(0, 2), Commit(0),
    ]),
    (Rule::RefuseSecondLeader, MixedHistories, &[
        Duplicate(1), Campaign(1), Ask(1, 0), Lead(1), Append(1, 0), Campaign(3), Ask(3, 2), ConnectAndLead(3, 0), Append(3, 0),
    ]),
    (Rule::RefuseContradiction, MixedHistories, &[
        Write(0), Append(0, 1), Commit(0), Campaign(2), Restart(1, Rollback, &[2]), Ask(2, 1), Lead(2), Append(2, 0),
    ]),
    (Rule::NoCampaignAfterRecovery, SecondCluster, &[Recover(0), Restart(1, Crash, &[0, 2]), Campaign(1), Ask(1, 2)]),
    (Rule::NoCampaignBelowFloor, IncompleteLeader, &[Restart(0, RollbackToBootstrap, &[1, 2]), Campaign(0), Lead(0)]),
    (Rule::YieldToLaterLeader, Stuck, &[Write(0), Campaign(1), Ask(1, 2), Lead(1), Restart(2, Rollback, &[0, 1])]),
    (Rule::YieldToCommit, Stuck, &[
        Write(0), Append(0, 1), Commit(0), Campaign(2), Restart(1, Rollback, &[2]), Ask(2, 1), Lead(2),
    ]),
    (Rule::OutlastRecovery, StoppedByRecovery, &[Recover(1), Campaign(1), Lead(1), Commit(1), Greet(1, 0), Supervise(0)]),
];

/// Runs the `steps` that are possible, skips the others, and checks progress at the end.
fn replay(steps: &[Step], without: Option<Rule>) -> Checked<World> {
    let rules = &mut Rules::new(without);
    let mut state = State::first(rules, Bounds::each(9));
    for step in steps {
        if state.steps().contains(step) {
            state = state.after(rules, *step)?.unwrap_or(state);
        }
    }
    Progress::default().check(rules, &state.world)?;
    Ok(state.world)
}

fn assert_no_violation(all: &[Bounds]) {
    for bounds in all {
        let states = explore(*bounds, None).unwrap_or_else(|found| panic!("{bounds:?}: {found:?}"));
        println!("{states} states: {bounds:?}");
    }
}

#[test]
#[rustfmt::skip]
fn model_violates_no_safety_property_with_one_fault() {
    assert_no_violation(&[
        Bounds { crashes: 1, ..ONE_ELECTION },
        Bounds { rollbacks: 1, ..ONE_ELECTION },
        Bounds { copies: 1, writes: 0, ..ONE_ELECTION },
        Bounds { recoveries: 1, greetings: 1, ..ONE_ELECTION },
        Bounds { writes: 0, ..TWO_ELECTIONS },
    ]);
}

#[test]
fn disabling_any_admission_rule_violates_a_safety_property() {
    for (rule, violation, steps) in COUNTEREXAMPLES {
        assert_eq!(replay(steps, Some(rule)).err(), Some(violation), "{rule:?}");
        assert_eq!(replay(steps, None).err(), None, "{rule:?}");
    }
}

#[test]
fn search_finds_a_violation_when_a_rule_is_disabled() {
    let bounds = Bounds {
        rollbacks: 1,
        ..ONE_ELECTION
    };
    let rule = Some(Rule::NoCampaignBelowFloor);
    let (violation, steps) = explore(bounds, rule).unwrap_err();
    assert_eq!(replay(&steps, rule).err(), Some(violation));
}

/// In both cases the roll call reaches a server whose log has every committed entry.
#[test]
#[rustfmt::skip]
fn disk_rollback_can_lose_a_write_if_no_peer_reports_the_last_commit_or_leader() {
    let unknown_commit = [
        Write(0), Append(0, 1), Commit(0), Restart(0, Rollback, &[1, 2]),
        Campaign(2), Ask(2, 0), Lead(2), Append(2, 0), Commit(2),
    ];
    let unknown_leader = [
        Campaign(2), Ask(2, 1), Lead(2), Restart(1, Rollback, &[0]),
        Write(0), Append(0, 1), Commit(0), Append(2, 1), Commit(2),
    ];
    for steps in [unknown_commit, unknown_leader] {
        assert!(replay(&steps, None).unwrap().has_forked);
    }
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "make soak"]
    #[rustfmt::skip]
    fn no_property_is_violated_in_the_larger_soak_test_searches() {
        assert_no_violation(&[
            Bounds { campaigns: 3, ..ONE_ELECTION },
            Bounds { campaigns: 3, writes: 0, rollbacks: 1, ..ONE_ELECTION },
            Bounds { power_losses: 1, ..TWO_ELECTIONS },
            Bounds { rollbacks: 2, ..TWO_ELECTIONS },
            Bounds { rollbacks: 1, backups: 1, ..TWO_ELECTIONS },
            Bounds { rollbacks: 1, power_losses: 1, writes: 0, ..TWO_ELECTIONS },
            Bounds { rollbacks: 2, greetings: 1, writes: 2, ..ONE_ELECTION },
            Bounds { copies: 1, ..TWO_ELECTIONS },
            Bounds { recoveries: 1, crashes: 1, ..TWO_ELECTIONS },
            Bounds { recoveries: 1, rollbacks: 1, ..TWO_ELECTIONS },
            Bounds { recoveries: 1, rollbacks: 1, greetings: 2, ..ONE_ELECTION },
            Bounds { recoveries: 1, rollbacks: 1, copies: 1, crashes: 1, writes: 0, ..ONE_ELECTION },
        ]);
    }
}
