//! The defaults of the servers' pods.

use serde_json::{Value, json};

use crate::fake_kube::FakeKube;
use crate::support::cluster::{settled, three};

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
    let env = json!([{"name": "AGENT_SHUTDOWN_DELAY", "value": "20s"}]);
    let spec =
        json!({"servers": 1, "resources": {}, "affinity": {"podAntiAffinity": {}}, "env": env});
    assert_eq!(defaults(&settled(spec).await), json!([null, null, ["20s"]]));
}
