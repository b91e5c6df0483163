//! Forms a cluster, runs its operator, and reads the result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use operator::plan::Step;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::fake_kube::{FakeKube, PLACE, World};

pub(crate) fn three() -> Value {
    json!({"servers": 3})
}

/// A spec with all security features disabled.
pub(crate) fn off() -> [(&'static str, Value); 3] {
    [
        ("gossip", json!({"enabled": false})),
        ("tls", json!({"mode": "Disabled"})),
        ("acl", json!({"enabled": false})),
    ]
}

pub(crate) fn unprotected(servers: usize) -> Value {
    let mut spec = json!({"servers": servers});
    for (field, off) in off() {
        spec[field] = off;
    }
    spec
}

/// A steady cluster. Each spec is formed once per process, and every caller gets its own fork.
pub(crate) async fn settled(spec: Value) -> FakeKube {
    static FORMED: Mutex<BTreeMap<String, Arc<OnceCell<FakeKube>>>> = Mutex::new(BTreeMap::new());
    let cell = Arc::clone(FORMED.lock().unwrap().entry(spec.to_string()).or_default());
    let form = Box::pin(async move {
        let platform = FakeKube::new(spec);
        let operator = platform.operator();
        assert!(platform.settle(&operator).await, "{}", platform.why());
        platform
    });
    cell.get_or_init(|| form).await.fork()
}

/// Runs until the cluster is steady, and some rounds more.
pub(crate) async fn settle(platform: &FakeKube) {
    let operator = platform.operator();
    assert!(platform.settle(&operator).await, "{}", platform.why());
    for _ in 0..3 {
        platform.round(&operator).await;
    }
}

pub(crate) async fn rounds(platform: &FakeKube, count: usize) -> Option<Step> {
    let operator = platform.operator();
    let mut last = None;
    for _ in 0..count {
        last = platform.round(&operator).await;
    }
    last
}

/// Runs until no change is in progress.
pub(crate) async fn rest(platform: &FakeKube) {
    let operator = platform.operator();
    for _ in 0..400 {
        let step = platform.round(&operator).await;
        if step == Some(Step::Steady) && platform.world().rests() {
            assert!(platform.world().condition("Stalled").starts_with("False"));
            return;
        }
    }
    let message = platform.world().cluster()["status"]["security"].clone();
    panic!("did not converge: {message}; {}", platform.why());
}

pub(crate) fn ended(platform: &FakeKube, servers: usize, what: &str) {
    let world = platform.world();
    assert_eq!(world.agents.formed, 1, "{what}");
    assert_eq!(world.agents.flagged(), 0, "{what}");
    assert_eq!(world.agents.voters_anywhere(), servers, "{what}");
    assert!(
        world.get("configmaps", "demo-bootstrap-permit").is_none(),
        "{what}: the permit is still there"
    );
    assert!(
        world.condition("Ready").starts_with("True"),
        "{what}: {}",
        world.condition("Ready")
    );
    assert!(
        world.condition("Bootstrapped").starts_with("True"),
        "{what}"
    );
}

pub(crate) fn annotate(platform: &FakeKube, annotation: &str, value: &str) {
    let mut world = platform.world();
    let cluster = world.edit("consulclusters", PLACE.1);
    cluster["metadata"]["annotations"][annotation] = json!(value);
}

/// UIDs of all pods, which change with a restart.
pub(crate) fn pods(platform: &FakeKube) -> Vec<String> {
    let world = platform.world();
    let uids = world
        .list("pods")
        .map(|pod| pod["metadata"]["uid"].to_string());
    uids.collect()
}

/// Removes a field from the spec.
pub(crate) fn revert(world: &mut World, field: &str) {
    world.change(field, Value::Null);
    world.edit("consulclusters", PLACE.1)["spec"]
        .as_object_mut()
        .unwrap()
        .remove(field);
}

pub(crate) fn has_event(platform: &FakeKube, reason: &str) -> bool {
    platform.world().events.iter().any(|event| event == reason)
}

pub(crate) fn is_stalled(world: &World) -> bool {
    world.condition("Stalled").starts_with("True")
}
