//! The planner's choice of the work that follows a step.

use serde_json::json;

use super::*;
use crate::observe::{Answers, Observed, Raft};
use crate::plan::{
    ClusterState, Desired, FederationCheck, Leader, Scope, Stall, Step, Task, Upkeep, Waiting,
};

const YEAR: i64 = 365 * 86_400;
const REFUSED: Step = Step::Stalled(Stall::ConfigRefused {
    error: String::new(),
});
const WAIT: Step = Step::Wait(Waiting::ConfigCheck);
const HIBERNATED: Step = Step::Hibernated { formed: true };

/// The tasks and the message for a cluster with a leader.
fn upkeep(world: &World, step: &Step) -> (Vec<Task>, String) {
    let desired = Desired::new(&world.cluster, |_, _| String::new());
    let observed = Observed::default();
    let leader = Leader {
        slot: &desired.server_slots[0],
        answers: &Answers::default(),
        raft: &Raft::default(),
    };
    let mut state = ClusterState::new(&desired, &observed);
    state.leader = Some(leader);
    let upkeep = Upkeep {
        cluster: &world.cluster,
        state,
        secrets: Some(&world.secrets),
        user_secrets: &world.user_secrets,
        may_change: !desired.paused,
        now: world.now,
    };
    let tasks = upkeep.tasks(step);
    let message = upkeep.waiting_rotations(&tasks).unwrap_or_default();
    (tasks, message)
}

#[test]
fn rotations_are_deferred_and_reported_while_the_cluster_is_not_steady() {
    let mut world = World::new("{}", all(Stage::Full));
    assert_eq!(
        upkeep(&world, &WAIT),
        (vec![Task::RevokeFormerTokens], String::new())
    );

    let request = |what| (format!("consulcluster.dev/rotate-{what}"), "1".to_owned());
    let requests = ["token", "gossip-key", "authority"].map(request);
    world.cluster.metadata.annotations = Some(requests.into());
    assert_eq!(upkeep(&world, &Step::Steady).1, "");
    for (step, scope, waits) in [
        (Step::Steady, Some(Scope::All), ""),
        (REFUSED, Some(Scope::WithoutRestarts), "token waits"),
        (HIBERNATED, Some(Scope::Hibernated), "gossip key waits"),
        (WAIT, None, "token and the gossip key and the certificates"),
    ] {
        let (mut tasks, message) = upkeep(&world, &step);
        tasks.retain(|task| *task != Task::RevokeFormerTokens);
        assert_eq!(tasks, Vec::from_iter(scope.map(Task::Secure)), "{step}");
        assert!(message.contains(waits), "{message}");
    }
}

#[test]
fn token_revocation_and_certificate_renewal_run_unless_the_cluster_is_paused() {
    // A stage change is pending as well.
    let mut world = World::new("{acl: {enabled: false}}", all(Stage::Full));
    world.secrets.tokens.rotation.as_mut().unwrap().revoked = vec!["old".to_owned()];
    world.now += YEAR;
    let urgent = [Task::RevokeFormerTokens, Task::Secure(Scope::Renewal)];
    assert_eq!(upkeep(&world, &WAIT).0, urgent);
    assert_eq!(upkeep(&world, &REFUSED).0, urgent);

    world.cluster.spec.paused = true;
    assert_eq!(upkeep(&world, &Step::Wait(Waiting::Paused)).0, []);
}

#[test]
fn secondary_datacenter_joins_the_primary_and_is_marked_verified_once_steady() {
    let mut world = World::new("{}", all(Stage::Full));
    let federation = json!({"primaryDatacenter": "main", "secretName": "export"});
    world.cluster.spec.federation = serde_json::from_value(federation).unwrap();
    let joining = Step::Wait(Waiting::Federation(FederationCheck::Members));
    assert_eq!(upkeep(&world, &joining).0, [Task::JoinPrimary]);

    let (tasks, _) = upkeep(&world, &Step::Steady);
    assert!(matches!(&tasks[..], [Task::SaveFederation(saved)] if saved.federation.verified));
}
