//! The sample for people who come from HashiCorp's chart.

use tests::{TestEnv, source_path};

use crate::bad_days::run;

#[test]
#[ignore = "make test-all"]
fn from_chart_sample_serves_plain_http_and_passes_the_host_ip_to_the_agent() {
    let env = TestEnv::new("from-chart").without_security();
    let sample = source_path("deploy/samples/from-chart.yaml");
    // Expose `HOST_IP` as node metadata, because the agent's API shows its metadata but not its telemetry sinks.
    let edit = r#"s/-hcl=/&node_meta { host = "$(HOST_IP)" } /"#;
    run(
        &env,
        &format!("sed '{edit}' {} | kubectl apply -f -", sample.display()),
    );
    env.wait_ready("consul");
    env.wait_pods_ready("consul", 3);
    run(&env, "kubectl get service consul-dns");
    for service in ["consul", "consul-server"] {
        run(
            &env,
            &format!("kubectl exec consul-server-0 -- agent kv put -http-addr={service}:8500 a b"),
        );
    }
    let node = run(
        &env,
        "kubectl get pod consul-server-0 -o jsonpath={.status.hostIP}",
    );
    let own = env
        .kube
        .agent(&env.namespace, "consul-server-0", "/v1/agent/self")
        .expect("an answer");
    assert_eq!(own["Meta"]["host"], node);
    let table = run(&env, "kubectl get consulcluster");
    assert!(
        table.contains("WithinQuota") && table.trim_end().ends_with('s'),
        "{table}"
    );
}
