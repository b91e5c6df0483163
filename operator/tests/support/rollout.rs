//! Begins a rollout, and finds out how far it has come.

use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::cluster::{settled, unprotected};
use super::timeline::Timeline;
use crate::fake_kube::{FakeKube, World};

/// Resources that differ only in their amounts, so that pods are resized in place.
pub(crate) fn resources(cpu: &str, memory_mib: i64) -> Value {
    json!({"requests": {"cpu": cpu, "memory": "1Mi"}, "limits": {"memory": format!("{memory_mib}Mi")}})
}

/// Three servers that have run for long, just after an edit of these fields.
pub(crate) async fn edited(fields: Value) -> (FakeKube, Timeline) {
    static START: OnceCell<FakeKube> = OnceCell::const_new();
    let form = async || {
        let mut spec = unprotected(3);
        spec["resources"] = resources("500m", 1024);
        let platform = Box::pin(settled(spec)).await;
        platform.world().skip(600);
        platform
    };
    let platform = START.get_or_init(form).await.fork();
    platform.world().events.clear();
    for (field, value) in fields.as_object().unwrap() {
        platform.world().change(field, value.clone());
    }
    let timeline = Timeline::new(&platform);
    (platform, timeline)
}

pub(crate) fn servers(world: &World) -> impl Iterator<Item = &Value> {
    world.list("pods").filter(|pod| {
        pod["metadata"]["labels"]["consulcluster.dev/role"] == "server"
            && pod["metadata"]["deletionTimestamp"].is_null()
    })
}

pub(crate) fn updated(world: &World) -> usize {
    servers(world)
        .filter(|pod| pod["spec"]["containers"][0]["image"] == "agent:2")
        .count()
}

/// Ordinals of the pods that have a bad change, or would have it after a restart or their deletion.
pub(crate) fn affected(world: &World, set: &str) -> Vec<u64> {
    let Some(object) = world.get("statefulsets", set) else {
        return Vec::new();
    };
    let is_bad = |pod: &Value| !world.would_start(pod) || world.is_flawed(pod);
    let is_affected = |ordinal: &u64| {
        world
            .get("pods", &format!("{set}-{ordinal}"))
            .is_some_and(is_bad)
            || is_bad(&world.next_pod(set, *ordinal))
    };
    (0..object["spec"]["replicas"].as_u64().unwrap())
        .filter(is_affected)
        .collect()
}

/// Ordinals of the pods that would not come back after a crash of their container, or after their deletion.
pub(crate) fn endangered(world: &World, set: &str) -> Vec<u64> {
    let Some(object) = world.get("statefulsets", set) else {
        return Vec::new();
    };
    let is_safe = |ordinal: &u64| {
        let pod = world.get("pods", &format!("{set}-{ordinal}"));
        pod.is_none_or(|pod| world.would_start(pod))
            && world.would_start(&world.next_pod(set, *ordinal))
    };
    (0..object["spec"]["replicas"].as_u64().unwrap())
        .filter(|ordinal| !is_safe(ordinal))
        .collect()
}

/// Whether all servers are ready voters, and no agent has a bad change.
pub(crate) fn is_whole(world: &World) -> bool {
    let wanted = world.agents.desired.servers;
    world.agents.voters_anywhere() == wanted
        && servers(world).filter(|pod| world.is_ready(pod)).count() == wanted
        && affected(world, "demo-server").is_empty()
        && affected(world, "demo-client").is_empty()
}

pub(crate) fn is_rolled_back(world: &World) -> bool {
    world.condition("Stalled").starts_with("True RolledBack") && is_whole(world)
}

pub(crate) fn is_rolled_out(world: &World) -> bool {
    let cluster = world.cluster();
    cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"]
        && world
            .condition("Reconciling")
            .ends_with("the cluster matches the spec")
        && is_whole(world)
}

#[track_caller]
pub(crate) fn assert_stalled_with(platform: &FakeKube, parts: &[&str]) {
    let stalled = platform.world().condition("Stalled");
    assert!(
        parts.iter().all(|part| stalled.contains(part)),
        "{parts:?}: {stalled}"
    );
}
