//! Users and controllers that interfere with the operator. Each test takes a minute or more, mostly waiting.

use serde_json::{Value, json};
use tests::{Invariants, Kube, Options, Resource, TestEnv, kubectl, source_path, wait_for};

use crate::backup::{has, put};
use crate::bad_days::{block, run, wait_reason};
use crate::secure::{get_with_token, secret_value, wait_until_secured};

fn wait_status_with(env: &TestEnv, part: &str) -> String {
    wait_for(&format!("the status contains {part:?}"), || {
        let status = env.get("c").map_err(|e| e.to_string())?["status"].to_string();
        if status.contains(part) {
            Ok(status)
        } else {
            Err(status)
        }
    })
}

#[test]
#[ignore = "make test-all"]
fn a_secondary_datacenter_becomes_ready_with_and_without_token_replication() {
    // Clusters that are joined through `spec.config` alone share no keys.
    let env = TestEnv::new("secondary").without_security();
    env.apply(
        "primary",
        json!({"servers": 1, "acl": {}, "config": {"primary_datacenter": "dc1"}}),
    );
    env.wait_ready("primary");
    let token = secret_value(&env, "primary-security", "token").expect("a token");
    for (name, replicates) in [("with", true), ("without", false)] {
        let config = json!({
            "primary_datacenter": "dc1",
            "retry_join_wan": [format!("primary-server.{}.svc", env.namespace)],
            "acl": {"enable_token_replication": replicates, "tokens": {"replication": token}},
        });
        env.apply(
            name,
            json!({"servers": 3, "datacenter": name, "acl": {}, "config": config}),
        );
        env.wait_ready(name);
    }
}

#[test]
#[ignore = "make test-all"]
fn restoring_an_outdated_security_secret_is_reported_with_a_working_remedy() {
    let env = TestEnv::new("older-secret");
    env.apply("c", json!({"servers": 1}));
    env.wait_ready("c");
    let folder = tempfile::tempdir().expect("a temporary folder");
    let in_folder =
        |commands: &str| run(&env, &format!("cd {}\n{commands}", folder.path().display()));
    in_folder(
        &block("docs/kubernetes/recovery.md", "Restore a lost Secret")
            .replace("three-servers", "c"),
    );
    let authorities = || secret_value(&env, "c-security", "ca.crt").expect("a CA");
    let before = authorities();
    run(
        &env,
        "kubectl annotate consulcluster c consulcluster.dev/rotate-authority=now",
    );
    wait_for("the CA is replaced", || {
        (!authorities().contains(&before))
            .then_some(())
            .ok_or("not yet")
    });

    in_folder("kubectl apply --server-side --force-conflicts -f c-security.yaml");
    let status = wait_status_with(&env, "delete the pods");
    assert!(status.contains("certificate"), "{status}");
    let pods = env.server_uids("c");
    run(&env, "kubectl delete pod c-server-0");
    env.wait_replaced("c", &pods);
    env.wait_condition("c", "Available", "True");
    wait_until_secured(&env);
    let token = secret_value(&env, "c-security", "token").expect("a token");
    get_with_token(&env, "c-server-0", "/v1/acl/token/self", &token).expect("the token works");
}

#[test]
#[ignore = "make test-all"]
fn a_limit_range_and_an_out_of_memory_kill_stop_a_rolling_change_at_one_server() {
    let env = TestEnv::new("memory");
    let spec = |limit: &str| json!({"servers": 3, "resources": {"limits": {"memory": limit}}, "podMetadata": {"labels": {"limit": limit}}});
    env.apply("c", spec("512Mi"));
    env.wait_ready("c");
    // Write more data than fits into the lower memory limit.
    for number in 0..40 {
        let path = Kube::agent_path(&env.namespace, "c-server-0", &format!("/v1/kv/{number}"));
        wait_for("a large value is written", || {
            let reply = env.kube.raw("PUT", &path, &vec![number; 500_000]);
            let reply = reply.map_err(|e| e.to_string())?;
            (reply.status == 200).then_some(()).ok_or(reply.text())
        });
    }
    let limits = json!({
        "apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "most"},
        "spec": {"limits": [{"type": "Container", "max": {"memory": "1Gi"}}]},
    });
    let path = Resource::new("api/v1", "limitranges").list(&env.namespace);
    env.kube.create(&path, &limits).expect("a LimitRange");
    // A refused pod is rolled back at the deadline, and a crash at once.
    for (limit, deadline_seconds, said) in [
        ("2Gi", 30, "maximum memory usage"),
        ("12Mi", 3600, "raise the memory limit"),
    ] {
        let before = env.server_uids("c");
        let mut mistake = spec(limit);
        mistake["updatePolicy"] = json!({"progressDeadlineSeconds": deadline_seconds});
        env.apply("c", mistake);
        wait_reason(&env, Resource::CLUSTERS, "c", "RolledBack");
        wait_status_with(&env, said);
        env.wait_pods_ready("c", 3);
        assert_eq!(env.server_uids("c").intersection(&before).count(), 2);
        env.apply("c", spec("512Mi"));
        env.wait_ready("c");
    }
    let events = env.events("c");
    let is_told = events.iter().any(|(reason, _)| reason == "OutOfMemory");
    assert!(is_told, "{events:#?}");
}

#[test]
#[ignore = "make test-all"]
fn a_spec_that_changes_during_the_bootstrap_gives_one_cluster() {
    let env = TestEnv::new("edited");
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    env.apply("c", json!({"servers": 3}));
    env.wait_phase("c", "Expanding");
    env.apply("c", json!({"servers": 5, "config": {"enable_debug": true}}));
    env.wait_phase("c", "Rotating");
    env.apply(
        "c",
        json!({"servers": 3, "podMetadata": {"labels": {"a": "b"}}}),
    );
    assert_eq!(env.wait_ready("c")["status"]["voters"], 3);
    rules.finish();
}

#[test]
#[ignore = "make test-all"]
fn a_second_operator_is_reported() {
    let env = TestEnv::new("twice");
    let _second = env.start_operator(&[]);
    env.apply("c", json!({"servers": 3}));
    wait_for("the Event", || {
        let events = env.events("c");
        let is_told = events.iter().any(|(reason, _)| reason == "SecondOperator");
        is_told.then_some(()).ok_or(format!("{events:?}"))
    });
}

#[test]
#[ignore = "make test-all"]
fn the_data_survives_every_kind_of_deletion() {
    let options = Options {
        exclusive: true,
        ..Default::default()
    };
    let env = TestEnv::with("deleted", &options);
    let spec = json!({"servers": 3});
    env.apply("c", spec.clone());
    let id: Value = env.wait_ready("c")["status"]["clusterID"].clone();
    put(&env, "c-server-0", "before");
    for deletion in [
        "consulcluster c --cascade=foreground",
        "consulcluster c --cascade=orphan",
        "crd consulclusters.consulcluster.dev",
    ] {
        run(&env, &format!("kubectl delete {deletion} --timeout=10m"));
        let crds = source_path("crds/consulclusters.consulcluster.dev.yaml");
        kubectl(&["apply", "--server-side", "-f", crds.to_str().expect("text")]).expect("the CRD");
        wait_for("it is created", || env.try_apply("c", spec.clone()));
        assert_eq!(env.wait_ready("c")["status"]["clusterID"], id, "{deletion}");
        wait_reason(&env, Resource::CLUSTERS, "c", "AllApplied");
        assert!(has(&env, "c-server-0", "before"), "{deletion}");
    }
}
