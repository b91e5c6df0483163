//! Edits of the spec from a seed, good and bad ones, with admission, crashes and commands of the plugin.
//!
//! After every turn, at most one server and one client may be unable to come back.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use operator::plan::Step;
use serde_json::{Value, json};

use crate::fake_kube::{Admission, BAD_LEVEL, CUTS, FakeKube, Looked, READ_ONLY, SERVER_KEY};
use crate::image_check::settled;
use crate::perturbation::run_until;
use crate::rollout::{bad_edits, endangered, replace_at_once, revert};
use crate::security::unprotected;
use crate::simulation::{Random, number};

/// Seeds of an ordinary run. `SEEDS=2000` runs more, from `FIRST` on.
const SEEDS: u64 = 2;

/// Seeds that once failed.
const FOUND: [u64; 2] = [56, 68];

fn edits() -> Vec<Vec<(&'static str, Value)>> {
    let others = [
        ("config", json!({SERVER_KEY: {}})),
        ("config", json!({"log_level": "DEBUG"})),
        (
            "config",
            json!({"enable_debug": true, "log_level": BAD_LEVEL}),
        ),
        ("config", json!({"enable_debug": true})),
        ("image", json!("agent:2")),
        ("podMetadata", json!({"labels": {"team": "a"}})),
        (
            "resources",
            json!({"requests": {"cpu": "1", "memory": "1Gi"}}),
        ),
        ("updatePolicy", json!({"checkImage": false})),
    ];
    let log_volume = vec![
        ("config", json!({"log_file": READ_ONLY})),
        ("volumes", json!([{"name": "logs", "emptyDir": {}}])),
        (
            "volumeMounts",
            json!([{"name": "logs", "mountPath": READ_ONLY}]),
        ),
    ];
    bad_edits()
        .into_iter()
        .chain(others)
        .map(|edit| vec![edit])
        .chain([log_volume])
        .collect()
}

fn check(platform: &FakeKube) {
    // A server that is not ready has its turn early, and the pods here do not say that they have only just started.
    platform.world().probe();
    let world = platform.world();
    for set in ["demo-server", "demo-client"] {
        let ordinals = endangered(&world, set);
        assert!(
            ordinals.len() <= 1,
            "{set}: {ordinals:?} would not come back"
        );
    }
    let claims = world.list("persistentvolumeclaims");
    let deleted = claims.filter(|claim| !claim["metadata"]["deletionTimestamp"].is_null());
    assert!(deleted.count() <= 1, "several volumes are deleted at once");
}

async fn simulate(platform: &FakeKube, random: &mut Random, story: &mut Vec<String>) {
    use Admission::{Accepts, FullQuota, MinimumCpu, RewritesImages};
    let admission = random.pick(&[Accepts, FullQuota, FullQuota, MinimumCpu, RewritesImages]);
    platform.world().admission = admission;
    platform.world().kubelet_delay = random.pick(&[0, 2]);
    story.push(format!("{admission:?}"));
    let (mut operator, other) = (platform.operator(), platform.operator());
    let edits = edits();
    for _ in 0..=random.below(3) {
        for (field, value) in &edits[random.below(edits.len())] {
            story.push(format!("{field}: {value}"));
            platform.world().change(field, value.clone());
        }
        for _ in 0..random.below(25) {
            let pod = random.pick(&[
                "demo-server-0",
                "demo-server-1",
                "demo-server-2",
                "demo-client-0",
            ]);
            let (fault, exists) = (
                random.below(40),
                platform.world().get("pods", pod).is_some(),
            );
            match fault {
                0 if exists => platform.world().agents.kill(pod),
                1 if exists => platform.world().terminate(pod, false),
                2 | 3 => platform.world().cut = Some((random.below(4), random.pick(&CUTS))),
                // The operator is away.
                4 => (0..10).for_each(|_| platform.world().turn()),
                _ => {}
            }
            let looked = if fault == 5 && platform.world().sees_all() {
                futures::join!(
                    platform.round_beside(&operator, &other),
                    replace_at_once(platform, 3)
                )
                .0
            } else {
                platform.round_beside(&operator, &other).await
            };
            story.push(format!("  fault {fault} at {pod}: {looked:?}"));
            if looked == Looked::Died {
                operator = platform.operator();
            }
            check(platform);
        }
    }
    story.push("the bad edits are reverted".to_owned());
    platform.world().cut = None;
    platform.world().see_all();
    for (field, _) in bad_edits() {
        revert(&mut platform.world(), field);
    }
    run_until(platform, "the revert", |step| {
        check(platform);
        *step == Step::Steady
    })
    .await;
    crate::ended(platform, 3, "the revert");
    assert!(
        platform.world().agents.lost().is_empty(),
        "acknowledged and lost"
    );
}

#[tokio::test]
async fn no_edit_reaches_an_agent_before_its_turn() {
    let mut spec = unprotected(3);
    let alone = settled(spec.clone()).await;
    spec["clients"] = json!(2);
    let with_clients = settled(spec).await;
    let first = number("FIRST").unwrap_or(0);
    let mut broken = Vec::new();
    for seed in (first..first + number("SEEDS").unwrap_or(SEEDS)).chain(FOUND) {
        let (mut random, mut story) = (Random(seed), Vec::new());
        let platform = random.pick(&[&alone, &alone, &with_clients]).fork();
        let run = AssertUnwindSafe(simulate(&platform, &mut random, &mut story));
        if run.catch_unwind().await.is_err() {
            println!("FIRST={seed} SEEDS=1\n{}", story.join("\n"));
            broken.push(seed);
        }
    }
    assert_eq!(broken, [0; 0], "seeds that break a rule");
}
