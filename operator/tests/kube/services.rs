//! Additions of the spec to Services and pods, and their removal when the spec changes.

use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, Operator, PLACE};
use crate::support::cluster::{ended, settled, three};

/// Changes a field, and checks that the cluster converges and then causes no more writes.
async fn change(platform: &FakeKube, operator: &Operator, field: &str, value: Value) {
    platform.world().change(field, value);
    rest(platform, operator).await;
}

async fn rest(platform: &FakeKube, operator: &Operator) {
    assert!(platform.settle(operator).await, "{}", platform.why());
    platform.round(operator).await;
    platform.world().writes.clear();
    for _ in 0..3 {
        platform.round(operator).await;
    }
    let writes = platform.world().writes.clone();
    assert!(writes.is_empty(), "{writes:?}");
}

fn service(platform: &FakeKube, name: &str) -> Value {
    let world = platform.world();
    world.get("services", name).cloned().unwrap_or_default()
}

#[tokio::test]
async fn changing_the_service_type_removes_the_fields_of_the_old_type() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    rest(&platform, &operator).await;
    let address = service(&platform, PLACE.1)["spec"]["clusterIP"].clone();
    let balancer = |class: &str| {
        json!({
            "type": "LoadBalancer", "annotations": {"example.com/a": "1"}, "labels": {"team": "x"}, "loadBalancerClass": class,
            "loadBalancerSourceRanges": ["10.0.0.0/8"], "externalTrafficPolicy": "Local",
        })
    };
    change(&platform, &operator, "service", balancer("example.com/one")).await;
    let open = service(&platform, PLACE.1);
    assert_eq!(open["spec"]["externalTrafficPolicy"], "Local");
    assert_eq!(open["metadata"]["labels"]["team"], "x");
    assert_eq!(open["metadata"]["annotations"]["example.com/a"], "1");
    // The cloud's controller writes to the same object.
    platform.world().edit("services", PLACE.1)["metadata"]["annotations"]["cloud/b"] = json!("2");
    rest(&platform, &operator).await;
    change(&platform, &operator, "service", balancer("example.com/two")).await;
    let open = service(&platform, PLACE.1);
    assert_eq!(open["spec"]["loadBalancerClass"], "example.com/two");

    change(&platform, &operator, "service", json!({"type": "NodePort"})).await;
    assert!(service(&platform, PLACE.1)["spec"]["ports"][0]["nodePort"].is_u64());
    change(&platform, &operator, "service", Value::Null).await;
    let closed = service(&platform, PLACE.1);
    let spec = closed["spec"].as_object().unwrap();
    let mut fields: Vec<_> = spec.keys().collect();
    fields.sort();
    fields.retain(|field| !field.starts_with("sessionAffinity"));
    assert_eq!(fields, ["clusterIP", "ports", "selector", "type"]);
    assert_eq!(spec["type"], "ClusterIP");
    assert_eq!(spec["clusterIP"], address, "the cluster IP must not change");
    assert!(spec["ports"][0]["nodePort"].is_null());
    assert_eq!(closed["metadata"]["annotations"], json!({"cloud/b": "2"}));
    assert!(closed["metadata"]["labels"]["team"].is_null());
}

#[tokio::test]
async fn a_client_stays_with_one_server_unless_the_service_is_a_load_balancer() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    let affinity = || service(&platform, PLACE.1)["spec"]["sessionAffinity"].clone();
    assert_eq!(affinity(), "ClientIP");

    for (kind, expected) in [
        ("LoadBalancer", Value::Null),
        ("NodePort", json!("ClientIP")),
    ] {
        change(&platform, &operator, "service", json!({"type": kind})).await;
        assert_eq!(affinity(), expected, "{kind}");
    }
}

#[tokio::test]
async fn the_dns_service_is_created_readdressed_and_removed() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    rest(&platform, &operator).await;
    change(&platform, &operator, "dns", json!({})).await;
    assert_eq!(
        service(&platform, "demo-dns")["spec"]["ports"][0]["port"],
        53
    );
    for address in ["10.96.0.53", "10.96.0.54"] {
        change(&platform, &operator, "dns", json!({"clusterIP": address})).await;
        let found = service(&platform, "demo-dns");
        assert_eq!(found["spec"]["clusterIP"], address);
    }
    change(&platform, &operator, "dns", json!({"enabled": false})).await;
    assert!(service(&platform, "demo-dns").is_null());
}

/// The disruption budget is still updated while the API server refuses a Service.
#[tokio::test]
async fn a_refused_service_blocks_no_other_object() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    rest(&platform, &operator).await;
    platform.world().edit("poddisruptionbudgets", "demo-server")["spec"]["maxUnavailable"] =
        json!(3);
    let refused = json!({"type": "ClusterIP", "externalTrafficPolicy": "Local"});
    platform.world().change("service", refused);
    assert!(platform.round(&operator).await.is_some());
    let text = platform.world().condition("ObjectsApplied");
    assert!(text.starts_with("False Refused"), "{text}");
    let world = platform.world();
    let budget = world.get("poddisruptionbudgets", "demo-server").unwrap();
    assert_eq!(budget["spec"]["maxUnavailable"], 1);
}

/// The pods are never ready, but the servers still become voters.
#[tokio::test]
async fn servers_with_a_failing_sidecar_still_form_a_cluster_and_can_be_updated() {
    let sidecar = |image: &str| json!([{"name": "log", "image": image}]);
    let platform = FakeKube::new(json!({"servers": 3, "sidecars": sidecar("bad")}));
    let operator = platform.operator();
    rest(&platform, &operator).await;
    ended(&platform, 3, "with a sidecar that fails");
    change(&platform, &operator, "sidecars", sidecar("good")).await;
    ended(&platform, 3, "with one that works");
    let images = |platform: &FakeKube| -> Vec<Value> {
        let world = platform.world();
        let pods = world.list("pods");
        pods.map(|pod| pod["spec"]["containers"][1]["image"].clone())
            .collect()
    };
    assert_eq!(images(&platform), ["good", "good", "good"]);
    change(&platform, &operator, "sidecars", json!([])).await;
    assert_eq!(images(&platform), [Value::Null, Value::Null, Value::Null]);
}

#[tokio::test]
async fn the_grpc_port_exists_only_while_the_mesh_is_enabled() {
    let platform = settled(three()).await;
    let operator = platform.operator();
    rest(&platform, &operator).await;
    for (mesh, expected) in [(json!({}), true), (json!({"enabled": false}), false)] {
        change(&platform, &operator, "mesh", mesh).await;
        ended(&platform, 3, "after the change");
        let has_port = |ports: &Value, key: &str| {
            let mut ports = ports.as_array().unwrap().iter();
            ports.any(|port| port[key] == 8502)
        };
        let ports = &service(&platform, PLACE.1)["spec"]["ports"];
        assert_eq!(has_port(ports, "port"), expected);
        for pod in platform.world().list("pods") {
            let ports = &pod["spec"]["containers"][0]["ports"];
            assert_eq!(has_port(ports, "containerPort"), expected);
        }
    }
}
