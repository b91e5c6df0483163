//! Validation of `ConsulCluster`s by the API server, and the messages of its errors.

use serde_json::{Value, json};
use tests::{Options, Resource, TestEnv, kubectl, source_path};

fn env_without_operator() -> TestEnv {
    TestEnv::with(
        "admission",
        &Options {
            no_operator: true,
            ..Default::default()
        },
    )
}

#[test]
fn every_invalid_cluster_is_refused_with_a_message_that_names_the_field() {
    let env = env_without_operator();
    for (name, spec, parts) in [
        ("c", json!({"servers": 2}), &["servers", "1, 3, 5 or 7"][..]),
        ("a.b", json!({}), &["metadata.name", "no dots"]),
        ("1st", json!({}), &["metadata.name", "start with a letter"]),
        ("c", json!({"servers": 9}), &["servers"]),
        ("c", json!({"servers": 0}), &["servers"]),
        ("c", json!({"servers": "three"}), &["servers"]),
        (
            "c",
            json!({"servers": 3, "ephemeral": true}),
            &["ephemeral", "servers: 1"],
        ),
        (
            "c",
            json!({"extraArgs": ["-bootstrap"]}),
            &["extraArgs", "sets itself", "-bootstrap"],
        ),
        (
            "c",
            json!({"extraArgs": ["--bootstrap-expect=3"]}),
            &["extraArgs", "sets itself"],
        ),
        (
            "c",
            json!({"config": {"bootstrap": true}}),
            &["config", "sets itself: bootstrap"],
        ),
        (
            "c",
            json!({"config": {"retry_join": ["10.0.0.1"]}}),
            &["config", "retry_join"],
        ),
        (
            "c",
            json!({"mesh": {}, "extraArgs": ["-hcl=ports { GRPC = 9502 }"]}),
            &["mesh sets the gRPC ports"],
        ),
        (
            "c",
            json!({"mesh": {}, "externalAccess": {"type": "HostPort", "clientGossipPort": 8502}}),
            &["mesh uses port 8502"],
        ),
        ("c", json!({"image": ""}), &["image", "at least 1"]),
        ("c", json!({"domain": ""}), &["domain"]),
        (
            "c",
            json!({"storage": {"size": "lots"}}),
            &["storage.size", "such as 10Gi"],
        ),
        (
            "c",
            json!({"storage": {"size": "0"}}),
            &["storage.size", "above 0"],
        ),
        (
            "c",
            json!({"storage": {"retain": {"whenDeleted": "Perhaps"}}}),
            &["whenDeleted", "Retain", "Delete"],
        ),
        (
            "c",
            json!({"imagePullPolicy": "Sometimes"}),
            &["imagePullPolicy", "IfNotPresent"],
        ),
        (
            "c",
            json!({"updatePolicy": {"maxLag": -1}}),
            &["updatePolicy.maxLag"],
        ),
        (
            "c",
            json!({"tls": {"mode": "Secret"}}),
            &["tls.secretRef is required with mode: Secret"],
        ),
        (
            "c",
            json!({"tls": {"mode": "Secret", "secretRef": {"name": "mine"}}, "clients": 1}),
            &["tls.clientSecretRef is needed"],
        ),
        (
            "c",
            json!({"gossip": {"rotateDays": 0}}),
            &["gossip.rotateDays"],
        ),
        (
            "c",
            json!({"restoreFrom": {"file": "/a/path"}}),
            &["restoreFrom needs a snapshot, or a destination"],
        ),
        (
            "c",
            json!({"restoreFrom": {"snapshot": "x", "file": "y"}}),
            &["either a snapshot, or a destination"],
        ),
        (
            "c",
            json!({"bootstrap": {"from": {"address": "consul:8500"}}}),
            &["spec.bootstrap.from", "URL of an agent"],
        ),
        (
            "c",
            json!({"bootstrap": {"from": {"address": "http://consul:8500", "caSecret": "a"}}}),
            &["spec.bootstrap.from", "begins with https://"],
        ),
        (
            "c",
            json!({"bootstrap": {"from": {"address": "http://consul:8500"}}, "restoreFrom": {"snapshot": "x"}}),
            &["bootstrap.from is not allowed with restoreFrom"],
        ),
        (
            "c",
            json!({"service": {"externalTrafficPolicy": "Local"}}),
            &["spec.service", "needs type: NodePort or LoadBalancer"],
        ),
        (
            "c",
            json!({"dns": {"type": "NodePort", "loadBalancerClass": "a"}}),
            &["spec.dns", "need type: LoadBalancer"],
        ),
        (
            "c",
            json!({"dns": {"clusterIP": "None"}}),
            &["dns.clusterIP"],
        ),
        (
            "c",
            json!({"env": [{"name": "AGENT_BOOTSTRAP_PERMIT", "value": "x"}]}),
            &["spec.env", "sets itself"],
        ),
        (
            "c",
            json!({"volumes": [{"name": "secure", "emptyDir": {}}]}),
            &["spec.volumes", "data, config, secure"],
        ),
        (
            "c",
            json!({"volumeMounts": [{"name": "x", "mountPath": "/consul/data/x"}]}),
            &["spec.volumeMounts", "/consul"],
        ),
        (
            "c",
            json!({"sidecars": [{"name": "agent", "image": "x"}]}),
            &["spec.sidecars", "must not be named agent"],
        ),
        ("c", json!({"datacenter": "no spaces"}), &["datacenter"]),
        ("c", json!({"clients": -1}), &["clients"]),
        ("c", json!({"nodePrefix": "-x"}), &["nodePrefix"]),
        (
            "a-name-of-more-than-forty-characters-is-too-long",
            json!({}),
            &["metadata.name", "40"],
        ),
    ] {
        let list = Resource::CLUSTERS.list(&env.namespace);
        let error = env
            .kube
            .create(&list, &tests::cluster(name, spec.clone()))
            .expect_err(&format!("{spec} was accepted"));
        assert_eq!(error.status, 422, "{spec}: {error}");
        for part in parts {
            assert!(
                error.message.contains(part),
                "{spec}: no {part:?} in {error}"
            );
        }
    }
}

#[test]
fn changes_of_immutable_fields_are_rejected() {
    let env = env_without_operator();
    let storage = |size: &str| json!({"size": size, "storageClassName": "standard"});
    let first = json!({"servers": 3, "datacenter": "dc1", "storage": storage("2Gi")});
    env.apply("c", first.clone());
    let changed = |field: &str, value: Value| {
        let mut spec = first.clone();
        spec[field] = value;
        spec
    };
    for (spec, parts) in [
        (
            changed("datacenter", json!("dc2")),
            &["datacenter cannot change"][..],
        ),
        (
            changed("servers", json!(7)),
            &["servers changes by at most two"],
        ),
        (
            changed("nodePrefix", json!("x")),
            &["nodePrefix cannot change"],
        ),
        (
            changed("domain", json!("example.")),
            &["domain cannot change"],
        ),
        (changed("ephemeral", json!(true)), &["ephemeral"]),
        (
            changed(
                "bootstrap",
                json!({"from": {"address": "http://consul:8500"}}),
            ),
            &["bootstrap.from", "but not added"],
        ),
        // Removing the whole field sets it to its default, which is a change, too.
        (
            changed("storage", Value::Null),
            &["storage.storageClassName cannot change"],
        ),
        (
            changed(
                "storage",
                json!({"size": "2Gi", "storageClassName": "other"}),
            ),
            &["storageClassName"],
        ),
    ] {
        let error = env
            .try_apply("c", spec.clone())
            .expect_err(&format!("{spec} was accepted"));
        for part in parts {
            assert!(
                error.message.contains(part),
                "{spec}: no {part:?} in {error}"
            );
        }
    }
    // The size may be raised or lowered, because only the operator can tell whether the volumes have grown.
    env.apply("c", changed("storage", storage("1Gi")));
    env.apply("c", changed("storage", storage("3Gi")));
    env.apply(
        "c",
        json!({"servers": 5, "datacenter": "dc1", "storage": storage("3Gi")}),
    );
}

#[test]
fn the_source_of_the_first_restore_changes_only_until_it_has_completed() {
    let env = env_without_operator();
    let path = Resource::CLUSTERS.one(&env.namespace, "c");
    let change = |from: Value| {
        let patch = json!({"spec": {"restoreFrom": from}});
        env.kube.patch(&path, &patch).is_ok()
    };
    let reach = |phase: &str| {
        let status = json!({"status": {"restored": {"phase": phase}}});
        let written = env.kube.patch(&format!("{path}/status"), &status);
        written.expect("a status");
    };
    let from = |name: &str| json!({"snapshot": name});

    env.apply("c", json!({"restoreFrom": from("a")}));
    assert!(change(from("b")) && change(Value::Null));
    assert!(!change(from("a")), "the cluster may have data");
    reach("Pending");
    assert!(change(from("a")) && change(from("b")));
    reach("Completed");
    assert!(!change(from("a")));
    assert!(change(from("b")) && change(Value::Null));
    assert!(!change(from("b")));
}

/// `kubectl scale` is subject to the same validation.
#[test]
fn the_scale_subresource_rejects_an_even_number_of_servers() {
    let env = env_without_operator();
    env.apply("c", json!({"servers": 3}));
    let path = format!("{}/scale", Resource::CLUSTERS.one(&env.namespace, "c"));
    let error = env
        .kube
        .patch(&path, &json!({"spec": {"replicas": 4}}))
        .expect_err("four servers were accepted");
    assert!(
        error.message.contains("servers must be 1, 3, 5 or 7"),
        "{error}"
    );
    env.kube
        .patch(&path, &json!({"spec": {"replicas": 5}}))
        .expect("five servers are accepted");
}

#[test]
fn the_cluster_id_cannot_be_changed_or_removed() {
    let env = env_without_operator();
    env.apply("c", json!({"servers": 3}));
    let path = format!("{}/status", Resource::CLUSTERS.one(&env.namespace, "c"));
    let id = |id: Value| json!({"status": {"clusterID": id}});
    let first = "7b1ad4c0-5b0c-4d6c-8c8e-000000000001";
    env.kube
        .patch(&path, &id(json!(first)))
        .expect("written once");
    for other in [json!("7b1ad4c0-5b0c-4d6c-8c8e-000000000002"), json!(null)] {
        let error = env
            .kube
            .patch(&path, &id(other.clone()))
            .expect_err(&format!("{other} was accepted"));
        assert!(
            error.message.contains("cannot change once it is set"),
            "{error}"
        );
    }
}

#[test]
fn every_sample_is_accepted() {
    let env = env_without_operator();
    let samples = source_path("deploy/samples");
    let mut count = 0;
    for sample in std::fs::read_dir(&samples).expect("deploy/samples is a folder") {
        let path = sample.expect("readable").path();
        // The CRDs of the Gateway API are not installed.
        if path.ends_with("gateway.yaml") {
            continue;
        }
        let file = path.to_str().expect("the path is text");
        kubectl(&[
            "apply",
            "--dry-run=server",
            "-n",
            &env.namespace,
            "-f",
            file,
        ])
        .unwrap_or_else(|output| panic!("{file}: {output}"));
        count += 1;
    }
    assert!(count >= 3, "{count} samples");
}

#[test]
fn every_sample_requests_cpu_and_memory_for_its_agents() {
    let mut count = 0;
    for sample in std::fs::read_dir(source_path("deploy/samples")).expect("samples") {
        let path = sample.expect("readable").path();
        let text = std::fs::read_to_string(&path).expect("readable");
        for document in text.split("\n---\n") {
            let object: Value = serde_yaml::from_str(document).expect("YAML");
            if object["kind"] != "ConsulCluster" {
                continue;
            }
            let spec = &object["spec"];
            let has_clients = spec["clients"].as_u64() > Some(0) || spec["clientDaemonSet"] == true;
            let clients = has_clients.then_some(&spec["clientPods"]);
            for pods in clients.into_iter().chain([spec]) {
                let requests = &pods["resources"]["requests"];
                let is_set = !requests["cpu"].is_null() && !requests["memory"].is_null();
                assert!(is_set, "{}: {pods}", path.display());
            }
            count += 1;
        }
    }
    assert!(count >= 3, "{count} clusters");
}

#[test]
fn invalid_metadata_pod_auth_method_and_encryption_settings_are_refused() {
    let env = env_without_operator();
    let label = |key: &str, value: &str| json!({"commonMetadata": {"labels": {key: value}}});
    for (spec, part) in [
        (
            label("consulcluster.dev/role", "a"),
            "remove the key consulcluster.dev/role",
        ),
        (label("app.kubernetes.io/name", "a"), "remove the key"),
        (label("a b", "a"), "use keys like"),
        (label("team", "a b"), "commonMetadata.labels.team"),
        (
            json!({"serverPods": {"config": {"bootstrap": true}}}),
            "serverPods.config.bootstrap",
        ),
        (
            json!({"clientPods": {"config": {"primary_datacenter": "a"}}}),
            "to spec.config",
        ),
        (
            json!({"initContainers": [{"name": "agent", "image": "a"}]}),
            "initContainers must not",
        ),
        (json!({"dnsPolicy": "None"}), "dnsConfig.nameservers"),
        (
            json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["10.0.0.10"]}}),
            "dnsConfig.searches",
        ),
        (json!({"dnsPolicy": "Default"}), "ClusterFirst"),
        (
            json!({"podSecurityContext": {"runAsUser": 0}}),
            "runAsNonRoot: false",
        ),
        (
            json!({"tls": {"mode": "Disabled", "caBundle": {}}}),
            "remove tls.caBundle",
        ),
    ] {
        let message = env.try_apply("c", spec).expect_err(part).to_string();
        assert!(message.contains(part), "{message}");
    }
    env.apply("c", label("app.kubernetes.io/part-of", ""));
    env.apply(
        "c",
        json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["10.0.0.10"], "searches": ["cluster.local"]}}),
    );
    env.apply(
        "c",
        json!({"containerSecurityContext": {"runAsUser": 0, "runAsNonRoot": false}}),
    );

    let rule = |namespace: &str, kind: &str| json!({"bindingRules": [{"namespace": namespace, "bindType": kind}]});
    for (kind, mut spec, part) in [
        ("ConsulAuthMethod", rule("shop", "policy"), "set bindName"),
        (
            "ConsulAuthMethod",
            rule("*", "service"),
            "bindingRules[0].namespace",
        ),
        (
            "ConsulAuthMethod",
            json!({"bindingRules": [], "maxTokenTTL": "1d"}),
            "at least 1m",
        ),
        (
            "ConsulSnapshot",
            json!({"destination": {"s3": {"bucket": "abc", "kmsKeyID": "a"}}}),
            "kmsKeyID needs",
        ),
    ] {
        spec["cluster"] = json!("c");
        let version = "consulcluster.dev/v1alpha1";
        let path = format!(
            "/apis/{version}/namespaces/{}/{}s",
            env.namespace,
            kind.to_lowercase()
        );
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": "a"}, "spec": spec});
        let message = env.kube.create(&path, &object).expect_err(part).to_string();
        assert!(message.contains(part), "{message}");
    }
}
