//! Measures planned changes of a three-server cluster on real pods under a constant write load: their duration, and the longest
//! write outage. Also measures the snapshot and restore of a large state.

use std::time::{Duration, Instant};

use serde_json::json;
use tests::{
    Attempt, Kube, Resource, TestEnv, Watch, Writers, longest_gap, outages, unexpected_failures,
    wait_for,
};

use crate::fill::fill;
use crate::table::{Row, count, row};
use crate::value::VALUE;

/// The number of writes to wait for before and after a change.
const PROGRESS: usize = 100;

/// Runs planned changes under a write load, and reports their median duration and the longest write outage.
pub(super) fn measure(rounds: u64) -> [Row; 3] {
    let env = TestEnv::new("changes").without_security();
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);
    let mut rolled = Vec::new();
    let mut gaps = Vec::new();
    let mut scaled = Vec::new();
    for round in 0..rounds {
        let (took, gap) = roll(&env, round);
        rolled.push(took.as_secs_f64());
        gaps.push(gap.as_secs_f64());
        scaled.push(scale(&env, round).as_secs_f64());
    }
    let longest_gap = gaps.into_iter().fold(0.0, f64::max);
    [
        row("rolling restart of 3 servers under write load", "s").ours(rolled),
        row("longest write outage during a rolling restart", "s").ours(longest_gap),
        row("scaling from 3 to 5 servers", "s").ours(scaled),
    ]
}

/// Runs `change` under a write load. Returns the write attempts, the duration of the change, and the number of unexpected
/// failures.
fn under_load(env: &TestEnv, change: impl FnOnce()) -> (Vec<Attempt>, Duration, usize) {
    let watch = Watch::start(
        env.kube.address(),
        Resource::PODS.list(&env.namespace),
        |_| {},
    );
    let writers = Writers::start(&env.kube, &env.namespace, "c", 3);
    writers.wait_for_progress(PROGRESS);
    let begun = Instant::now();
    change();
    let took = begun.elapsed();
    writers.wait_for_progress(PROGRESS);
    let attempts = writers.check(&env.kube, &env.namespace, "c-server-0");
    let away = outages(&watch.stop(), "c");
    let failed = unexpected_failures(&attempts, &away).len();
    // Delete the keys, so that they are not mistaken for the next round's writes.
    let path = Kube::agent_path(&env.namespace, "c-server-0", "/v1/kv/writers/?recurse=true");
    let reply = env.kube.raw("DELETE", &path, b"").expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    (attempts, took, failed)
}

/// Performs a rolling restart, in which the leader is replaced last. Returns its duration and the longest write outage.
fn roll(env: &TestEnv, round: u64) -> (Duration, Duration) {
    let before = env.server_uids("c");
    let (attempts, took, failed) = under_load(env, || {
        let annotations = json!({"round": round.to_string()});
        let spec = json!({"servers": 3, "podMetadata": {"annotations": annotations}});
        env.apply("c", spec);
        env.wait_replaced("c", &before);
    });
    assert_eq!(
        failed, 0,
        "writes failed on servers that were not being replaced"
    );
    (took, longest_gap(&attempts))
}

/// Measures scaling from three to five voters. Then scales back to three, which is not measured.
fn scale(env: &TestEnv, round: u64) -> Duration {
    let become_ = |servers: usize| {
        let annotations = json!({"round": round.to_string()});
        let spec = json!({"servers": servers, "podMetadata": {"annotations": annotations}});
        let begun = Instant::now();
        env.apply("c", spec);
        let object = env.wait_ready("c");
        assert_eq!(object["status"]["voters"], servers, "{object:#}");
        begun.elapsed()
    };
    let took = become_(5);
    become_(3);
    wait_for("three pods are left", || {
        let left = env.servers("c").len();
        (left == 3).then_some(()).ok_or(left)
    });
    env.wait_pods_ready("c", 3);
    took
}

/// Measures how long it takes to snapshot a state with this many keys, and to restore it into a running cluster.
pub(super) fn restore(keys: usize) -> [Row; 2] {
    let env = TestEnv::new("large").without_security();
    env.apply("c", json!({"servers": 3}));
    env.wait_ready("c");
    let leader = env.leader("c", 3).expect("somebody leads");
    let path = Kube::agent_path(&env.namespace, &leader, "/v1/txn");
    fill(env.kube.address(), &path, "large/", 0..keys);

    env.claim("keep");
    let spec = json!({"cluster": "c", "destination": {"pvc": {"claimName": "keep", "path": "consul"}}, "encryption": {"disabled": true}});
    let begun = Instant::now();
    env.make(Resource::SNAPSHOTS, "ConsulSnapshot", "large", &spec);
    env.wait_phase_of(Resource::SNAPSHOTS, "large", "Completed");
    let saved = begun.elapsed().as_secs_f64();

    let spec = json!({"cluster": "c", "source": {"snapshot": "large"}});
    let begun = Instant::now();
    env.make(Resource::RESTORES, "ConsulRestore", "back", &spec);
    env.wait_phase_of(Resource::RESTORES, "back", "Completed");
    let restored = begun.elapsed().as_secs_f64();
    env.wait_ready("c");

    let state = format!("{} keys of {} bytes", count(keys), VALUE.len());
    [
        row(
            format!("`ConsulSnapshot` of {state}, with verification"),
            "s",
        )
        .ours(saved),
        row(format!("`ConsulRestore` of {state}"), "s").ours(restored),
    ]
}
