//! Resources take over the objects of earlier resources with the same name, and no others.

use http::Method;
use operator::controller::consul_objects::ObjectKind;
use serde_json::{Value, json};

use super::{Scene, plural, synced};

impl Scene {
    async fn single() -> Self {
        Self::with(json!({"servers": 1})).await
    }

    /// Writes an object, as a restored snapshot or another client would.
    fn put(&self, path: &str, object: Value) -> Value {
        let stored = self.consul(&Method::PUT, path, object);
        assert!(!stored.is_null(), "{path}");
        stored
    }

    /// Creates and reconciles a resource, and returns the status and reason of `Synced`.
    async fn sync(&self, kind: ObjectKind, name: &str, spec: Value) -> String {
        self.make(kind, name, spec);
        synced(&self.reconcile(kind, name).await).0
    }

    /// Creates a token resource, and returns the secret ID in its Secret.
    async fn token(&self, name: &str, spec: Value) -> Value {
        assert_eq!(
            self.sync(ObjectKind::Token, name, spec).await,
            "True Synced"
        );
        json!(self.platform.world().secret(name, "token"))
    }

    /// Adds the token of a live operator of another datacenter.
    fn federate(&self, namespace: &str) {
        let description = format!("Operator of ConsulCluster {namespace}/c in datacenter west");
        self.put(
            "/v1/acl/token",
            json!({"Description": description, "Policies": [{"Name": "global-management"}]}),
        );
    }
}

/// For each kind with a name: the path that creates its object, the object with this mark as release 0.7.0 wrote it, and a spec.
fn objects(name: &str, owner: &str) -> [(ObjectKind, &'static str, Value, Value); 4] {
    let acl = |kind: &str| json!({"Name": name, "Description": format!("{kind} {owner}")});
    let entry = json!({"Kind": "service-defaults", "Name": name, "Meta": {"consulcluster.dev/resource": owner}});
    [
        (
            ObjectKind::Policy,
            "/v1/acl/policy",
            acl("ConsulACLPolicy"),
            json!({"rules": "operator = \"read\"", "manualChanges": "Report"}),
        ),
        (
            ObjectKind::Role,
            "/v1/acl/role",
            acl("ConsulACLRole"),
            json!({}),
        ),
        (
            ObjectKind::ConfigEntry,
            "/v1/config",
            entry,
            json!({"kind": "service-defaults"}),
        ),
        (
            ObjectKind::AuthMethod,
            "/v1/acl/auth-method",
            acl("ConsulAuthMethod"),
            json!({"bindingRules": [{"namespace": "shop", "bindType": "service"}]}),
        ),
    ]
}

fn token_of(owner: &str) -> Value {
    json!({"Description": format!("ConsulACLToken {owner}"), "ServiceIdentities": [{"ServiceName": "web"}]})
}

fn web() -> Value {
    json!({"serviceIdentities": [{"serviceName": "web"}]})
}

#[tokio::test]
async fn objects_are_taken_over_only_from_a_resource_of_the_same_name_that_is_gone() {
    let scene = Scene::single().await;
    let keys = serde_json::from_str(include_str!("../../fake_kube/signing-keys.json")).unwrap();
    scene.platform.world().store("openid", "jwks", keys);
    scene.federate("west");
    let stale = json!({"AuthMethod": "x", "BindType": "policy", "BindName": "all"});
    scene.put("/v1/acl/binding-rule", stale);

    for (name, owner) in [
        ("x", "old/x"),
        ("y", "old/other"),
        ("z", "west/z"),
        ("p", "of a person"),
    ] {
        for (kind, path, object, spec) in objects(name, owner) {
            let stored = scene.put(path, object);
            // Auth methods are not replicated, so this one cannot be the other datacenter's.
            let is_taken = name == "x" || (name == "z" && kind == ObjectKind::AuthMethod);
            let wanted = if is_taken {
                "True Synced"
            } else {
                "False AlreadyExists"
            };
            assert_eq!(
                scene.sync(kind, name, spec).await,
                wanted,
                "{kind:?} {owner}"
            );
            if is_taken {
                assert_eq!(scene.get(kind, name)["status"]["consulID"], stored["ID"]);
            }
        }
    }

    assert_eq!(
        scene.read("/v1/acl/policy/name/x")["Rules"],
        "operator = \"read\""
    );
    assert_eq!(
        scene.read("/v1/acl/policy/name/z")["Description"],
        "ConsulACLPolicy west/z"
    );
    let method = scene.read("/v1/acl/auth-method/x");
    assert_eq!(method["Config"]["BoundAudiences"], json!(["demo.prod.svc"]));
    let rules = scene.read("/v1/acl/binding-rules");
    assert!(
        rules
            .as_array()
            .unwrap()
            .iter()
            .all(|rule| rule["BindType"] == "service"),
        "{rules}"
    );

    scene.delete(ObjectKind::ConfigEntry, "x");
    scene.reconcile(ObjectKind::ConfigEntry, "x").await;
    assert!(scene.read("/v1/config/service-defaults/x").is_null());
}

#[tokio::test]
async fn an_object_with_a_description_from_its_spec_has_a_mark_too() {
    const PATH: &str = "/v1/acl/policy/name/kv";
    let kind = ObjectKind::Policy;
    let scene = Scene::single().await;
    let spec = json!({"rules": "", "description": "Keys (all)", "manualChanges": "Report"});
    let described = |text: &str| json!({"Name": "kv", "Rules": "", "Description": text});
    let id = scene.put("/v1/acl/policy", described("Keys (all)"))["ID"].take();
    let path = format!("/v1/acl/policy/{}", id.as_str().unwrap());
    assert_eq!(scene.sync(kind, "kv", spec).await, "False AlreadyExists");

    // A restored snapshot, and then an object that release 0.7.0 wrote for this resource.
    for description in ["Keys (all) (ConsulACLPolicy old/kv)", "Keys (all)"] {
        scene.put(&path, described(description));
        assert_eq!(synced(&scene.reconcile(kind, "kv").await).0, "True Synced");
        assert_eq!(
            scene.read(PATH)["Description"],
            "Keys (all) (ConsulACLPolicy prod/kv)"
        );
    }

    // Adding the mark does not revert a manual change.
    scene.put(
        &path,
        json!({"Name": "kv", "Rules": "acl = \"read\"", "Description": "Keys (all)"}),
    );
    let (state, message) = synced(&scene.reconcile(kind, "kv").await);
    assert_eq!(state, "False ChangedInConsul");
    assert!(message.contains("Consul: Rules;"), "{message}");
}

#[tokio::test]
async fn a_token_resource_without_a_secret_takes_over_the_token_of_its_predecessor() {
    let kind = ObjectKind::Token;
    let scene = Scene::single().await;
    let original = scene.put("/v1/acl/token", token_of("old/app"));
    scene.pass(1);
    scene.put("/v1/acl/token", token_of("old/app"));
    let count = scene.platform.world().consul.count("token");
    assert_eq!(
        scene.token("app", web()).await,
        original["SecretID"],
        "not its clone"
    );
    assert_eq!(scene.platform.world().consul.count("token"), count);

    // In the same namespace, the spec may have changed.
    scene.platform.world().remove(plural(kind), "app");
    scene.platform.world().remove("secrets", "app");
    assert_eq!(scene.token("app", json!({})).await, original["SecretID"]);
    let path = format!("/v1/acl/token/{}", original["AccessorID"].as_str().unwrap());
    assert_eq!(scene.read(&path)["ServiceIdentities"], json!([]));

    // A deleted token is replaced by a new one, not by a clone.
    let clone = scene.put("/v1/acl/token", token_of("prod/app"));
    scene.consul(&Method::DELETE, &path, Value::Null);
    let status = scene.reconcile(kind, "app").await;
    assert_eq!(synced(&status).0, "True Synced");
    assert_ne!(status["consulID"], clone["AccessorID"]);
}

#[tokio::test]
async fn an_expiring_token_is_taken_over_with_the_one_that_it_replaced() {
    let scene = Scene::single().await;
    let [previous, current] = [1, 2400].map(|seconds| {
        scene.pass(seconds);
        let mut token = token_of("old/app");
        token["ExpirationTTL"] = json!("1h");
        scene.put("/v1/acl/token", token)
    });
    let mut spec = web();
    spec["expirationTTL"] = json!("1h");
    assert_eq!(scene.token("app", spec).await, current["SecretID"]);
    assert_eq!(
        scene.get(ObjectKind::Token, "app")["status"]["previousID"],
        previous["AccessorID"]
    );
}

#[tokio::test]
async fn a_name_alone_does_not_give_a_resource_the_token_of_somebody_else() {
    let scene = Scene::single().await;
    // Both datacenters run in a namespace with the same name.
    scene.federate("prod");
    scene.federate("west");
    let mut expiring = web();
    expiring["expirationTTL"] = json!("1h");
    for (name, owner, spec) in [
        ("a", "west/a", web()),
        ("b", "prod/b", web()),
        ("c", "team/c", json!({})),
        ("d", "old/d", expiring),
        ("e", "old/other", web()),
    ] {
        let other = scene.put("/v1/acl/token", token_of(owner));
        assert_ne!(scene.token(name, spec).await, other["SecretID"], "{owner}");
        let path = format!("/v1/acl/token/{}", other["AccessorID"].as_str().unwrap());
        assert_eq!(scene.read(&path), other);
    }
}
