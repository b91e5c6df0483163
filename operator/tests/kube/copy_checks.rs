//! The simulations' checks of rule 30 notice a violation. Each test plays an operator that breaks the rule.

use operator::plan::Step;
use serde_json::json;

use crate::fake_kube::{Reconciled, World};
use crate::support::cluster::{settled, unprotected};
use crate::support::simulator::copies::{Before, Copies};

/// Checks a round of a steady cluster, in which nothing but `round` happens.
async fn check(servers: usize, prepare: fn(&mut World), round: fn(&mut World)) {
    let platform = settled(unprotected(servers)).await;
    let mut world = platform.world();
    prepare(&mut world);

    let before = Before::of(&world);
    round(&mut world);
    Copies::default().check(&before, &world, &Reconciled::Step(Step::Steady));
}

fn delete_claim(world: &mut World) {
    world.delete_claim("demo-server-0");
}

#[tokio::test]
#[should_panic(expected = "has a copy that the quorum needs")]
async fn a_round_fails_if_the_last_copy_is_given_up() {
    check(1, delete_claim, |world| {
        world.terminate("demo-server-0", false)
    })
    .await;
}

#[tokio::test]
#[should_panic(expected = "is not reported")]
async fn a_round_fails_if_a_deleted_claim_is_not_reported() {
    check(3, delete_claim, |_| {}).await;
}

#[tokio::test]
#[should_panic(expected = "is Some(1), and 0 nodes can fail")]
async fn a_round_fails_if_the_failure_tolerance_ignores_a_shared_node() {
    check(3, |world| world.use_nodes(&[("a", ""), ("b", "")]), |_| {}).await;
}

#[tokio::test]
#[should_panic(expected = "no node can take the server")]
async fn a_round_fails_if_a_volume_is_discarded_without_a_spare_node() {
    let lose_node = |world: &mut World| {
        world.use_nodes(&[("a", ""), ("b", ""), ("c", "")]);
        world.lose_node("demo-server-1");
    };
    let discard = |world: &mut World| {
        let write = "DELETE persistentvolumeclaims/data-demo-server-1";
        world.writes.push(write.to_owned());
    };
    check(3, lose_node, discard).await;
}

#[tokio::test]
#[should_panic(expected = "may evict the only server")]
async fn a_round_fails_if_the_only_server_can_be_consolidated() {
    let unprotect = |world: &mut World| {
        world.edit("pods", "demo-server-0")["metadata"]["annotations"] = json!({});
    };
    check(1, |_| {}, unprotect).await;
}
