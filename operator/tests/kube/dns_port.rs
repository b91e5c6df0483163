//! Agents answer DNS queries from other pods only with `spec.dns`.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::fake_kube::FakeKube;
use crate::support::cluster::{pods, settle, settled};

const LOOPBACK: &str = r#"-hcl=addresses { dns = "{{ GetAllInterfaces | include \"flags\" \"loopback\" | join \"address\" \" \" }}" }"#;
const WARNING: &str = "OpenDnsPort";

/// A cluster with agents of every role.
async fn cluster(dns: Value) -> FakeKube {
    settled(json!({"servers": 1, "clients": 1, "clientDaemonSet": true, "dns": dns})).await
}

/// Like [`cluster`], with the objects that release 0.7.0 made.
async fn cluster_of_0_7_0(dns: Value) -> FakeKube {
    let platform = cluster(dns).await;
    for object in platform.world().objects.values_mut() {
        forget(Arc::make_mut(object));
    }
    platform
}

fn forget(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.shift_remove("consulcluster.dev/dns-baseline");
            fields.values_mut().for_each(forget);
        }
        Value::Array(items) => {
            items.retain(|item| item != LOOPBACK);
            items.iter_mut().for_each(forget);
        }
        _ => {}
    }
}

/// For the server, the client and the node agents: whether they answer other pods.
fn open(platform: &FakeKube) -> [bool; 3] {
    let world = platform.world();
    [
        world.get("pods", "demo-server-0").unwrap(),
        world.get("pods", "demo-client-0").unwrap(),
        &world.get("daemonsets", "demo-client-agent").unwrap()["spec"]["template"],
    ]
    .map(|pod| {
        let args = pod["spec"]["containers"][0]["args"].as_array().unwrap();
        !args.contains(&json!(LOOPBACK))
    })
}

async fn change(platform: &FakeKube, field: &str, value: Value) {
    platform.world().change(field, value);
    settle(platform).await;
}

#[tokio::test]
async fn agents_answer_other_pods_only_while_the_spec_asks_for_dns() {
    for [first, second] in [[Value::Null, json!({})], [json!({}), Value::Null]] {
        let platform = cluster(first.clone()).await;
        assert_eq!(open(&platform), [first.is_object(); 3]);

        for dns in [second, first] {
            change(&platform, "dns", dns.clone()).await;
            assert_eq!(open(&platform), [dns.is_object(); 3], "{dns}");
        }
        assert!(!platform.world().events.contains(&WARNING.to_owned()));
    }
}

#[tokio::test]
async fn cluster_of_0_7_0_closes_its_dns_port_with_its_next_rollout() {
    let platform = cluster_of_0_7_0(Value::Null).await;
    let before = pods(&platform);
    settle(&platform).await;
    assert_eq!(pods(&platform), before);
    assert_eq!(open(&platform), [true; 3]);
    assert!(platform.world().events.contains(&WARNING.to_owned()));

    change(&platform, "env", json!([{"name": "A", "value": "b"}])).await;
    assert_eq!(open(&platform), [false; 3]);
}

#[tokio::test]
async fn warning_lasts_while_only_the_clients_or_the_node_agents_are_open() {
    let start = cluster(Value::Null).await;
    for (plural, name) in [
        ("statefulsets", "demo-client"),
        ("daemonsets", "demo-client-agent"),
    ] {
        let platform = start.fork();
        forget(platform.world().edit(plural, name));
        settle(&platform).await;
        assert!(
            platform.world().events.contains(&WARNING.to_owned()),
            "{name}"
        );
    }
}

#[tokio::test]
async fn cluster_of_0_7_0_closes_its_dns_port_when_dns_is_removed() {
    let platform = cluster_of_0_7_0(json!({})).await;
    let before = pods(&platform);
    settle(&platform).await;
    assert_eq!(pods(&platform), before);

    change(&platform, "dns", Value::Null).await;
    assert_eq!(open(&platform), [false; 3]);
}

#[tokio::test]
async fn recreated_stateful_set_keeps_the_pods_after_a_change_of_dns() {
    let platform = cluster(Value::Null).await;
    change(&platform, "dns", json!({})).await;
    let before = pods(&platform);

    platform.world().remove("statefulsets", "demo-server");
    platform.world().edit("pods", "demo-server-0")["metadata"]["ownerReferences"] = json!([]);
    settle(&platform).await;
    assert!(
        platform
            .world()
            .get("statefulsets", "demo-server")
            .is_some()
    );
    assert_eq!(pods(&platform), before);
}
