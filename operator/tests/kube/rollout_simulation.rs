//! Edits of the spec from a seed, good and bad ones, with admission, crashes and commands of the plugin.
//!
//! After every turn, at most one server and one client may be unable to come back, and a replaced token stays revoked.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use operator::plan::Step;
use serde_json::{Value, json};

use crate::fake_kube::{
    Admission, BAD_LEVEL, BANNED, CUTS, FakeKube, Looked, READ_ONLY, SERVER_KEY,
};
use crate::image_check::{rounds, settled};
use crate::perturbation::run_until;
use crate::rollout::{bad_edits, endangered, replace_at_once, revert};
use crate::security::{annotate, rest, unprotected};
use crate::simulation::{Random, number};

/// Seeds of an ordinary run. `SEEDS=2000` runs more, from `FIRST` on.
const SEEDS: u64 = 2;

/// Seeds that once failed.
const FOUND: [u64; 2] = [56, 68];

const ROTATE_TOKEN: &str = "consulcluster.dev/rotate-token";

/// Fields of the spec that change together.
type Edit = Vec<(&'static str, Value)>;

/// Mistakes in the other fields of a pod. Only odd seeds draw them, so those in [`FOUND`] keep their faults.
fn pod_mistakes() -> Vec<Edit> {
    let apart =
        json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": BANNED}]});
    let spread = json!({"maxSkew": 1, "topologyKey": BANNED, "whenUnsatisfiable": "DoNotSchedule"});
    let mount = json!({"name": "logs", "mountPath": READ_ONLY, "subPath": BANNED});
    vec![
        vec![("affinity", json!({"podAntiAffinity": apart}))],
        vec![("imagePullSecrets", json!([{"name": BANNED}]))],
        vec![("nodeSelector", json!({"pool": BANNED}))],
        vec![("podMetadata", json!({"labels": {"team": BANNED}}))],
        vec![("serviceAccountName", json!(BANNED))],
        vec![("sidecars", json!([{"name": "log", "image": "bad"}]))],
        vec![("tolerations", json!([{"key": BANNED}]))],
        vec![("topologySpreadConstraints", json!([spread]))],
        vec![
            ("volumes", json!([{"name": "logs", "emptyDir": {}}])),
            ("volumeMounts", json!([mount])),
        ],
    ]
}

fn edits() -> Vec<Edit> {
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

/// A cluster with ACLs that is asked for a new management token, and the token that it has.
async fn rotating() -> (FakeKube, String) {
    let platform = settled(json!({"servers": 3})).await;
    // These agents only store a token that the operator has created.
    annotate(&platform, ROTATE_TOKEN, "1");
    rest(&platform).await;
    let token = platform.world().secret("demo-security", "token").unwrap();
    annotate(&platform, ROTATE_TOKEN, "2");
    (platform, token)
}

fn check(platform: &FakeKube, old_token: Option<&str>) {
    let world = platform.world();
    assert!(
        !old_token.is_some_and(|token| world.would_revive(token)),
        "the next leader would create the old token again"
    );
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

async fn simulate(
    platform: &FakeKube,
    mistakes: &[Edit],
    old_token: Option<&str>,
    random: &mut Random,
    story: &mut Vec<String>,
) {
    use Admission::{Accepts, FullQuota, MinimumCpu, RewritesImages};
    let admission = random.pick(&[Accepts, FullQuota, FullQuota, MinimumCpu, RewritesImages]);
    platform.world().admission = admission;
    platform.world().kubelet_delay = random.pick(&[0, 2]);
    // A server that is not ready has its turn early, and the pods here do not say that they have only just started.
    platform.world().probes_at_once = true;
    story.push(format!("{admission:?}"));
    let (mut operator, other) = (platform.operator(), platform.operator());
    let mut edits = edits();
    edits.extend_from_slice(mistakes);
    if old_token.is_some() {
        rounds(platform, random.below(12)).await;
    }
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
            check(platform, old_token);
        }
    }
    story.push("the bad edits are reverted".to_owned());
    platform.world().cut = None;
    platform.world().see_all();
    for (field, _) in bad_edits().into_iter().chain(mistakes.concat()) {
        revert(&mut platform.world(), field);
    }
    run_until(platform, "the revert", |step| {
        check(platform, old_token);
        *step == Step::Steady
            && old_token.is_none_or(|token| !platform.world().consul.has_token(token))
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
    let found = FOUND.into_iter().filter(|_| first == 0);
    let mut with_acls = None;
    for seed in (first..first + number("SEEDS").unwrap_or(SEEDS)).chain(found) {
        let (mut random, mut story) = (Random(seed), Vec::new());
        let rotates = seed % 8 == 7;
        if rotates && with_acls.is_none() {
            with_acls = Some(Box::pin(rotating()).await);
        }
        let (platform, old_token) = match &with_acls {
            Some((start, token)) if rotates => (start.fork(), Some(token.as_str())),
            _ => (random.pick(&[&alone, &alone, &with_clients]).fork(), None),
        };
        let mistakes = if seed % 2 == 1 {
            pod_mistakes()
        } else {
            Vec::new()
        };
        let run = AssertUnwindSafe(simulate(
            &platform,
            &mistakes,
            old_token,
            &mut random,
            &mut story,
        ));
        if run.catch_unwind().await.is_err() {
            println!(
                "seed {seed}; again: FIRST={seed} SEEDS=1\n{}",
                story.join("\n")
            );
            broken.push(seed);
        }
    }
    assert_eq!(broken, [0; 0], "seeds that break a rule");
}
