//! Settings for each role, and the fields for pod policies.

use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, TYPO};
use crate::support::cluster::{rest, rounds, settled};

/// A field of the client's pod and of the server's pod.
fn of_pods(platform: &FakeKube, pointer: &str) -> Value {
    let world = platform.world();
    json!(
        ["demo-client-0", "demo-server-0"]
            .map(|pod| world.get("pods", pod).unwrap().pointer(pointer))
    )
}

#[tokio::test]
async fn role_settings_override_shared_ones_and_restart_only_that_role() {
    let tolerations = json!([{"key": "shared", "operator": "Exists"}]);
    let platform = settled(json!({
        "servers": 1, "clients": 1, "config": {"limits": {"rpc_rate": 1, "rpc_max_burst": 2}},
        "nodeSelector": {"os": "linux"}, "tolerations": tolerations, "priorityClassName": "low",
    }))
    .await;
    let before = of_pods(&platform, "/metadata/uid");
    let own = json!({"config": {"Limits": {"rpc_rate": 5}}, "nodeSelector": {"disk": "ssd"}, "tolerations": [], "priorityClassName": "high"});
    for (field, changed, other) in [("clientPods", 0, 1), ("serverPods", 1, 0)] {
        let platform = platform.fork();
        platform.world().change(field, own.clone());
        rest(&platform).await;
        assert_eq!(of_pods(&platform, "/metadata/uid")[other], before[other]);
        let limits = platform.world().used("limits");
        assert_eq!(limits[changed], json!({"rpc_rate": 5, "rpc_max_burst": 2}));
        assert_eq!(limits[other]["rpc_rate"], 1);
        let pod = &of_pods(&platform, "/spec")[changed];
        assert_eq!(
            pod["nodeSelector"],
            json!({"os": "linux", "disk": "ssd", "kubernetes.io/os": "linux"})
        );
        assert_eq!(pod["priorityClassName"], "high");
        assert!(pod["tolerations"].is_null());

        // Shared settings are still reloaded, and a wrong one of the role stops no pod.
        let pods = of_pods(&platform, "/metadata/uid");
        platform
            .world()
            .change("config", json!({"log_level": "debug"}));
        rest(&platform).await;
        assert_eq!(platform.world().used("log_level"), ["debug", "debug"]);
        platform
            .world()
            .change(field, json!({"config": {TYPO: true}}));
        rounds(&platform, 20).await;
        assert!(
            platform.world().condition("Stalled").contains(TYPO),
            "{}",
            platform.why()
        );
        assert_eq!(of_pods(&platform, "/metadata/uid"), pods);
    }
}

#[tokio::test]
async fn pod_policies_are_merged_over_the_restricted_defaults() {
    let init = json!([{"name": "prepare", "image": "tool", "addedLater": true}]);
    let dns = json!({"nameservers": ["10.0.0.10"], "searches": ["cluster.local"]});
    let platform = settled(json!({
    "servers": 1, "clients": 1, "initContainers": init, "dnsPolicy": "None", "dnsConfig": dns,
    "podSecurityContext": {"runAsUser": 1000, "runAsNonRoot": false, "seccompProfile": {"type": "Unconfined"}}, "containerSecurityContext": {"capabilities": {"add": ["KILL"]}},
})).await;
    for (pointer, expected) in [
        ("/spec/initContainers", init),
        ("/spec/dnsPolicy", json!("None")),
        ("/spec/dnsConfig", dns),
        ("/spec/securityContext/runAsUser", json!(1000)),
        ("/spec/securityContext/fsGroup", json!(1000)),
        (
            "/spec/securityContext/seccompProfile/type",
            json!("Unconfined"),
        ),
        (
            "/spec/containers/0/securityContext/seccompProfile",
            Value::Null,
        ),
        (
            "/spec/containers/0/securityContext/runAsNonRoot",
            Value::Null,
        ),
        (
            "/spec/containers/0/securityContext/capabilities",
            json!({"add": ["KILL"], "drop": ["ALL"]}),
        ),
    ] {
        assert_eq!(of_pods(&platform, pointer), json!([expected, expected]));
    }
}
