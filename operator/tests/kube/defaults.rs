//! The defaults of new clusters, and clusters that were created before them.

use serde_json::{Value, json};

use crate::fake_kube::FakeKube;
use crate::support::cluster::{pods, settle, settled, three};

/// A steady cluster that was created without the defaults.
async fn formed_before_the_defaults(spec: Value) -> FakeKube {
    let platform = FakeKube::new(spec);
    let operator = platform.operator();
    assert!(platform.settle(&operator).await, "{}", platform.why());
    platform.world().forget_defaults();
    assert!(platform.settle(&operator).await, "{}", platform.why());
    platform
}

const DEFAULTS: &str = "consulcluster.dev/defaults";

/// The CPU request, the topology key and the shutdown delay of a server.
fn defaults(platform: &FakeKube) -> Value {
    let world = platform.world();
    let pod = &world.get("pods", "demo-server-0").unwrap()["spec"];
    let agent = &pod["containers"][0];
    let env = agent["env"].as_array().unwrap().iter();
    let delays = env.filter(|variable| variable["name"] == "AGENT_SHUTDOWN_DELAY");
    let delays: Vec<_> = delays.map(|variable| &variable["value"]).collect();
    json!([
        agent["resources"]["requests"]["cpu"],
        pod["topologySpreadConstraints"][0]["topologyKey"],
        delays
    ])
}

#[tokio::test]
async fn a_new_cluster_has_the_defaults_unless_its_spec_says_otherwise() {
    let platform = settled(three()).await;
    assert_eq!(
        defaults(&platform),
        json!(["100m", "topology.kubernetes.io/zone", ["2s"]])
    );
    assert!(
        !platform
            .world()
            .events
            .contains(&"FormerDefaults".to_owned())
    );
    let env = json!([{"name": "AGENT_SHUTDOWN_DELAY", "value": "20s"}]);
    let spec =
        json!({"servers": 1, "resources": {}, "affinity": {"podAntiAffinity": {}}, "env": env});
    assert_eq!(defaults(&settled(spec).await), json!([null, null, ["20s"]]));
}

#[tokio::test]
async fn an_older_cluster_gets_a_warning_and_restarts_only_when_it_is_annotated() {
    let platform = formed_before_the_defaults(three()).await;
    assert_eq!(defaults(&platform), json!([null, null, []]));
    let before = pods(&platform);
    platform.world().events.clear();
    settle(&platform).await;
    assert_eq!(pods(&platform), before);
    assert_eq!(platform.world().events, ["FormerDefaults"]);
    platform.world().edit("consulclusters", "demo")["metadata"]["annotations"][DEFAULTS] =
        json!("0.4.0");
    settle(&platform).await;
    assert_eq!(
        defaults(&platform),
        json!(["100m", "topology.kubernetes.io/zone", ["2s"]])
    );
}
