use k8s_openapi::jiff::Timestamp;
use kube_core::DynamicObject;
use serde_json::{Value, json};

use super::differences::differences;
use super::token::renewal_time;
use super::*;
use operator_api::readiness::Readiness;

fn declared(kind: ObjectKind, name: &str, mut spec: Value) -> Declared {
    spec["cluster"] = json!("demo");
    let metadata = json!({"name": name, "namespace": "prod", "uid": "u", "generation": 2});
    let object: DynamicObject =
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
    Declared::read(kind, &object).unwrap()
}

fn entry(kind: &str, entry: Value) -> Declared {
    let spec = json!({"kind": kind, "entry": entry});
    declared(ObjectKind::ConfigEntry, "web", spec)
}

fn time(text: &str) -> Timestamp {
    text.parse().unwrap()
}

#[test]
fn entry_name_defaults_to_the_resource_name_except_for_singletons() {
    for (kind, key) in [
        ("service-defaults", "service-defaults/web"),
        ("proxy-defaults", "proxy-defaults/global"),
        ("mesh", "mesh/mesh"),
        ("exported-services", "exported-services/default"),
    ] {
        assert_eq!(entry(kind, json!({})).content.key, key);
    }
    let spec = json!({"kind": "service-intentions", "name": "*"});
    let any = declared(ObjectKind::ConfigEntry, "default-deny", spec);
    let paths: Vec<_> = any
        .read_requests(None)
        .into_iter()
        .map(|request| request.path)
        .collect();
    assert_eq!(paths, ["/v1/config/service-intentions/%2A"]);
}

#[test]
fn output_of_consul_config_read_is_accepted_as_an_entry() {
    let printed = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "CreateIndex": 7, "ModifyIndex": 9, "Meta": {"team": "a"}});
    let content = entry("service-defaults", printed).content;
    assert_eq!(content.problem, None);
    let body = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "Meta": {
        "team": "a", "external-source": "kubernetes", "consulcluster.dev/resource": "prod/web",
    }});
    assert_eq!(content.body, body);
    for (wrong, said) in [
        (json!({"Name": "other"}), "set spec.name instead"),
        (json!({"kind": "mesh"}), "spec.entry.kind is \"mesh\""),
        (json!({"Meta": "x"}), "spec.entry.Meta must be an object"),
    ] {
        let problem = entry("service-defaults", wrong).content.problem.unwrap();
        assert!(problem.contains(said), "{problem}");
    }
    let spec = json!({"kind": "mesh", "name": "other"});
    let only = declared(ObjectKind::ConfigEntry, "web", spec).content;
    let problem = only.problem.unwrap();
    assert!(problem.contains("is always \"mesh\""), "{problem}");
}

#[test]
fn entry_comparison_ignores_defaults_and_the_spelling_of_keys() {
    let kind = ObjectKind::ConfigEntry;
    let wanted = json!({"Kind": "service-defaults", "Name": "web", "protocol": "HTTP", "upstream_config": {"defaults": {"connect_timeout_ms": 5}}});
    let mut found = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "TransparentProxy": {}, "MeshGateway": {}, "Expose": {},
        "UpstreamConfig": {"Defaults": {"ConnectTimeoutMs": 5, "MeshGateway": {}}}, "CreateIndex": 1, "ModifyIndex": 2});
    assert_eq!(differences(kind, &wanted, &found), [""; 0]);
    found["UpstreamConfig"]["Defaults"]["ConnectTimeoutMs"] = json!(6);
    let path = "UpstreamConfig.Defaults.ConnectTimeoutMs";
    assert_eq!(differences(kind, &wanted, &found), [path]);
    // With an unknown field from a newer agent, only the desired fields are compared.
    found["LaterField"] = json!(true);
    let path = "upstream_config.defaults.connect_timeout_ms";
    let fields = differences(kind, &wanted, &found);
    assert!(fields.contains(&path.to_owned()), "{fields:?}");
    assert!(!fields.contains(&"LaterField".to_owned()), "{fields:?}");
}

#[test]
fn acl_policy_links_are_compared_by_name_regardless_of_order() {
    let spec = json!({
        "policies": ["a", "b"],
        "serviceIdentities": [{"serviceName": "web"}],
        "nodeIdentities": [{"nodeName": "n", "datacenter": "dc1"}],
    });
    let wanted = declared(ObjectKind::Role, "team", spec).content.body;
    let mut found = json!({
        "ID": "1", "Name": "team", "Description": "ConsulACLRole prod/team", "Hash": "x", "ModifyIndex": 5,
        "Policies": [{"ID": "2", "Name": "b"}, {"ID": "3", "Name": "a"}],
        "ServiceIdentities": [{"ServiceName": "web"}],
        "NodeIdentities": [{"NodeName": "n", "Datacenter": "dc1"}],
    });
    assert_eq!(differences(ObjectKind::Role, &wanted, &found), [""; 0]);
    found["TemplatedPolicies"] = json!([{"TemplateName": "builtin/dns"}]);
    found["Policies"] = json!([{"ID": "2", "Name": "b"}]);
    let fields = differences(ObjectKind::Role, &wanted, &found);
    assert_eq!(fields, ["Policies", "TemplatedPolicies"]);
}

#[test]
fn reading_a_missing_object_returns_none_instead_of_an_error() {
    use http::StatusCode;
    let missing = "token does not exist: ACL not found";
    assert_eq!(answer_to_read(StatusCode::FORBIDDEN, missing), Ok(None));
    assert_eq!(answer_to_read(StatusCode::NOT_FOUND, "no"), Ok(None));
    // The operator's own token is unknown.
    assert!(answer_to_read(StatusCode::FORBIDDEN, "ACL not found").is_err());
    assert_eq!(
        answer_to_write(StatusCode::OK, "false"),
        Err(Failure::ChangedMeanwhile)
    );
}

#[test]
fn tokens_are_renewed_when_a_third_of_their_time_is_left() {
    let mut token = json!({"CreateTime": "2026-11-23T12:00:00.5Z"});
    assert_eq!(renewal_time(&token), None);
    token["ExpirationTime"] = json!("2026-11-23T15:00:00.5Z");
    assert_eq!(renewal_time(&token), Some(time("2026-11-23T14:00:00Z")));
}

#[test]
fn unsynced_resource_is_requeued_often_until_the_stall_deadline() {
    let start = time("2026-11-23T12:00:00Z");
    let all = conditions(&Verdict::waiting("ClusterPaused", ""), &[], 1, start);
    let after = |text: &str| requeue_delay(&all, time(text)).as_secs();
    assert_eq!(after("2026-11-23T12:00:00Z"), 1);
    assert_eq!(after("2026-11-23T12:00:04Z"), 4);
    assert_eq!(after("2026-11-23T12:09:00Z"), 10);
    assert_eq!(after("2026-11-23T12:11:00Z"), 60);
}

#[test]
fn write_refused_by_consul_stalls_at_once_only_if_the_object_is_invalid() {
    let policy = |rules: &str| declared(ObjectKind::Policy, "kv", json!({"rules": rules}));
    let routes = json!({"Routes": [{"Match": {"HTTP": {"PathPrefix": "/x"}}}]});
    let role = declared(ObjectKind::Role, "team", json!({"policies": ["kv"]}));
    for (declared, wanted) in [
        (entry("service-router", routes), Readiness::Blocked),
        (
            entry("service-router", json!({"Rutes": []})),
            Readiness::Stalled,
        ),
        (policy("acl = \"read\""), Readiness::Blocked),
        (policy("key \"a\" {"), Readiness::Stalled),
        (policy("acls = \"deny\""), Readiness::Stalled),
        (role, Readiness::Blocked),
    ] {
        let verdict = Failure::RefusedByConsul("no".to_owned()).verdict(&declared);
        assert_eq!(verdict.readiness, wanted, "{}", declared.content.body);
    }
}

#[test]
fn status_of_a_synced_policy_names_its_rules_without_effect() {
    let policy = declared(
        ObjectKind::Policy,
        "kv",
        json!({"rules": "acls = \"write\""}),
    );
    let Verdict {
        readiness, message, ..
    } = Verdict::synced(&policy);
    assert_eq!(readiness, Readiness::Ready);
    assert!(
        message.contains("but unknown resource \"acls\""),
        "{message}"
    );
}
