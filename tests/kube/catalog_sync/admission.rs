//! Settings that the API server refuses.

use serde_json::json;

use super::{apply_sync, env_without_operator};

#[test]
fn bad_settings_are_refused_with_field_and_remedy() {
    let env = env_without_operator("sync-admission");
    let requirement = json!({"matchExpressions": [{"key": "a", "operator": "In"}]});
    for (settings, message) in [
        (json!({}), "set toConsul, toKubernetes or both"),
        (
            json!({"toConsul": {"namespaces": ["*", "a"]}}),
            "use excludeNamespaces",
        ),
        (
            json!({"toConsul": {"namespaces": ["team-*"]}}),
            "patterns are not supported",
        ),
        (
            json!({"toConsul": {"nodeName": "a\"b"}}),
            "nodeName must have",
        ),
        (
            json!({"toConsul": {"failAfterSeconds": 5}}),
            "failAfterSeconds",
        ),
        (json!({"toConsul": {"selector": requirement}}), "set values"),
        (
            json!({"toKubernetes": {"port": 80}}),
            "port needs serviceType: ClusterIP",
        ),
        (
            json!({"toKubernetes": {"prefix": "VM_"}}),
            "prefix must start",
        ),
    ] {
        let error = env
            .try_apply("c", json!({"catalogSync": settings}))
            .expect_err(message);
        assert!(
            error.message.contains(message) && error.message.contains("spec.catalogSync"),
            "{error}"
        );
        let mut spec = settings;
        spec["cluster"] = json!("c");
        let error = apply_sync(&env, "s", spec).expect_err(message);
        assert!(error.message.contains(message), "{error}");
    }
    apply_sync(&env, "s", json!({"cluster": "c", "toConsul": {}})).expect("accepted");
    for (name, mut spec, message) in [
        ("t", json!({}), "set either cluster"),
        (
            "t",
            json!({"external": {"address": "consul:8500"}}),
            "http or https URL",
        ),
        (
            "t",
            json!({"external": {"address": "http://consul", "caSecret": "ca"}}),
            "begins with https://",
        ),
        ("s", json!({"cluster": "d"}), "cluster cannot change"),
    ] {
        spec["toConsul"] = json!({});
        let error = apply_sync(&env, name, spec).expect_err(message);
        assert!(error.message.contains(message), "{error}");
    }
}
