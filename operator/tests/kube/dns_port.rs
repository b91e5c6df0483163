//! Agents answer DNS queries from other pods only with `spec.dns`.

use serde_json::{Value, json};

use crate::fake_kube::FakeKube;
use crate::support::cluster::{pods, settle, settled};

const LOOPBACK: &str = r#"-hcl=addresses { dns = "{{ GetAllInterfaces | include \"flags\" \"loopback\" | join \"address\" \" \" }}" }"#;

/// A cluster with agents of every role.
async fn cluster(dns: Value) -> FakeKube {
    settled(json!({"servers": 1, "clients": 1, "clientDaemonSet": true, "dns": dns})).await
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
    }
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
