//! Two clusters in two namespaces, each with its own operator, that only know each other's load balancers.

use std::io::Write as _;

use serde_json::{Value, json};
use tests::{TestEnv, kubectl, wait_for};

use super::network::{BALANCERS, LoadBalancers};
use super::{patch, plugin, put, text};
use crate::secure::{get_with_token, secret_value};

const SERVER: &str = "c-server-0";

fn secret(env: &TestEnv, key: &str) -> String {
    secret_value(env, "c-security", key).expect("a value")
}

/// Writes a key in another datacenter, and reads it there.
fn check_write(from: &TestEnv, to: &TestEnv, datacenter: &str, key: &str) {
    let token = secret(from, "token");
    let path = format!("/v1/kv/{key}");
    wait_for(&format!("{key} is written to {datacenter}"), || {
        put(
            from,
            SERVER,
            &format!("{path}?dc={datacenter}"),
            &token,
            &json!(1),
        )?;
        get_with_token(to, SERVER, &path, &token)
    });
}

fn wait_reason(env: &TestEnv, reason: &str) {
    wait_for(&format!("Federated has the reason {reason}"), || {
        let found = env.condition("c", "Federated", "False").unwrap_or_default();
        (found["reason"] == reason).then_some(()).ok_or(found)
    });
}

#[test]
#[ignore = "make test-all"]
fn two_clusters_federate_rotate_their_keys_and_each_survives_the_others_outage() {
    let primary = TestEnv::new("primary");
    let secondary = primary.beside("secondary");
    let _balancers = [&primary, &secondary].map(LoadBalancers::start);
    let access = json!({"type": "LoadBalancer", "agents": false});
    let federation = json!({"primaryDatacenter": "dc1"});
    let spec = json!({"servers": 1, "externalAccess": access, "federation": federation});
    primary.apply("c", spec);
    let federation = json!({"primaryDatacenter": "dc1", "secretName": "consul-federation"});
    let spec = json!({
        "servers": 3, "clients": 1, "datacenter": "dc2", "externalAccess": access, "federation": federation,
    });
    primary.wait_ready("c");
    wait_reason(&primary, "NoSecondary");
    let exported = wait_for("the Secret is exported", || {
        plugin(&primary, &["federation-secret", "--datacenter", "dc2"])
    });
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(exported.as_bytes()).expect("it is written");
    let path = file.path().to_str().expect("a text");
    kubectl(&["-n", &secondary.namespace, "apply", "-f", path]).expect("the Secret is created");
    secondary.apply("c", spec);

    secondary.wait_ready("c");
    for env in [&primary, &secondary] {
        env.wait_condition("c", "Federated", "True");
    }
    let events = ["Bootstrapped", "Federated"];
    secondary.assert_events_in_order("c", &events.map(|reason| format!("{reason}:")));
    let token = secret(&primary, "token");
    let members =
        get_with_token(&primary, SERVER, "/v1/agent/members?wan=1", &token).expect("members");
    let members = members.as_array().expect("a list");
    let is_external = |member: &Value| text(&member["Addr"]).starts_with(BALANCERS);
    assert!(
        members.len() == 4 && members.iter().all(is_external),
        "{members:?}"
    );
    check_write(&primary, &secondary, "dc2", "first");
    check_write(&secondary, &primary, "dc1", "first");

    let key = secret(&primary, "gossip.key");
    let authority = secret(&primary, "ca.crt");
    let annotations = json!({"consulcluster.dev/rotate-gossip-key": "1", "consulcluster.dev/rotate-authority": "1"});
    patch(&primary, &json!({"metadata": {"annotations": annotations}}));
    wait_for("no datacenter has the old key or trusts the old CA", || {
        for env in [&primary, &secondary] {
            let trusted = secret_value(env, "c-server-secure", "ca.pem")?;
            let keyring = get_with_token(env, SERVER, "/v1/operator/keyring", &token)?;
            let is_old = trusted.contains(authority.trim()) || keyring.to_string().contains(&key);
            let status = env.get("c").map_err(|error| error.to_string())?["status"].take();
            if is_old || !status["security"]["message"].is_null() {
                return Err(format!("{}: {}", env.namespace, status["security"]));
            }
        }
        Ok(())
    });
    assert_eq!(
        secret(&secondary, "gossip.key"),
        secret(&primary, "gossip.key")
    );
    check_write(&primary, &secondary, "dc2", "rotated");
    check_write(&secondary, &primary, "dc1", "rotated");

    // The secondary loses all its pods while the primary is away. Its client starts with the new key.
    patch(&primary, &json!({"spec": {"hibernate": true}}));
    primary.wait_condition("c", "Available", "False");
    let before = secondary.server_uids("c");
    let command = format!(
        "-n {} delete pods -l consulcluster.dev/cluster=c --wait=false",
        secondary.namespace
    );
    kubectl(&command.split(' ').collect::<Vec<_>>()).expect("the pods are deleted");
    secondary.wait_replaced("c", &before);
    wait_reason(&secondary, "PrimaryUnreachable");
    wait_for("a token of the primary writes in the secondary", || {
        put(&secondary, "c-client-0", "/v1/kv/alone", &token, &json!(1))
    });
    assert!(put(&secondary, SERVER, "/v1/kv/alone", "unknown", &json!(2)).is_err());

    patch(&primary, &json!({"spec": {"hibernate": false}}));
    secondary.wait_condition("c", "Federated", "True");
    check_write(&primary, &secondary, "dc2", "back");

    let remove = ["remove-datacenter", "--datacenter", "dc2"];
    let refusal = plugin(&primary, &remove).expect_err("it is refused");
    assert!(refusal.contains("is alive"), "{refusal}");
    kubectl(&["-n", &secondary.namespace, "delete", "consulcluster", "c"]).expect("it is deleted");
    let removed = wait_for("dc2 is removed", || plugin(&primary, &remove));
    assert!(removed.contains("servers 3, tokens 5"), "{removed}");
    wait_reason(&primary, "NoSecondary");
}
