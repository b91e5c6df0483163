//! `spec.bootstrap.from`: a new cluster starts with the data of another one. Here, that is a cluster of this project, which
//! has the same API as Consul.

use serde_json::{Value, json};
use tests::{Kube, TestEnv};

use crate::secure::{get_with_token, secret_value};

#[test]
#[ignore = "make test-all"]
fn a_new_cluster_starts_with_the_data_of_another_one() {
    let env = TestEnv::new("data-copy");
    env.apply("old", json!({"servers": 1}));
    env.wait_ready("old");
    let token = secret_value(&env, "old-security", "token").expect("a token");
    let put = |pod: &str, path: &str, body: Value| {
        let path = Kube::secure_path(&env.namespace, pod, path, &token);
        let reply = env.kube.raw("PUT", &path, body.to_string().as_bytes());
        let reply = reply.expect("an answer");
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    put("old-server-0", "/v1/kv/greeting", json!("hello"));
    let service = json!({"Service": "db", "Port": 5432});
    let external = json!({"Node": "db1", "Address": "10.0.0.1", "Service": service});
    put("old-server-0", "/v1/catalog/register", external);

    let from = json!({
        "address": "https://old:8501",
        "tokenSecret": "old-security",
        "caSecret": "old-security",
        "tlsServerName": "server.dc1.consul",
    });
    let mut spec = json!({"servers": 1, "bootstrap": {"from": from}});
    env.apply("new", spec.clone());
    let copied = env.wait_ready("new")["status"]["copied"].take();
    assert_eq!(copied["phase"], "Completed", "{copied:#}");
    let keys = json!({"kind": "keys", "total": 1, "written": 1, "leftOut": 0});
    let kinds = copied["kinds"].as_array().expect("kinds");
    assert!(kinds.contains(&keys), "{copied:#}");
    // The token was copied, too.
    let get = |path: &str| get_with_token(&env, "new-server-0", path, &token).expect("an answer");
    assert_eq!(get("/v1/kv/greeting?raw"), "hello");
    assert_eq!(get("/v1/catalog/service/db")[0]["ServicePort"], 5432);

    // A second copy would overwrite this value, and the cluster would only be Ready after that copy had finished.
    put("new-server-0", "/v1/kv/greeting", json!("changed"));
    spec["bootstrap"]["from"]["catalog"] = json!("All");
    env.apply("new", spec);
    env.wait_ready("new");
    assert_eq!(get("/v1/kv/greeting?raw"), "changed");
}
