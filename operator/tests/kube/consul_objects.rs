//! The custom resources for config entries and ACL objects, against the in-memory Kubernetes. Its agents store these objects as
//! real agents do.

mod takeover;

use std::sync::{Arc, Mutex};

use http::Method;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use operator::controller::consul_objects::{ObjectKind, Worker};
use serde_json::{Value, json};

use crate::fake_kube::{Cut, FakeKube, PLACE};
use crate::support::cluster::{rest, settled, unprotected};
use crate::support::metadata::{assert_team_of, set_team};

const NOON: &str = "2026-11-23T12:00:00Z";

/// A running cluster, and a clock that each reconcile advances by a minute.
struct Scene {
    platform: FakeKube,
    worker: Worker,
    now: Arc<Mutex<Timestamp>>,
}

fn plural(kind: ObjectKind) -> &'static str {
    match kind {
        ObjectKind::ConfigEntry => "consulconfigentries",
        ObjectKind::Policy => "consulaclpolicies",
        ObjectKind::Role => "consulaclroles",
        ObjectKind::Token => "consulacltokens",
        ObjectKind::AuthMethod => "consulauthmethods",
    }
}

/// Status and reason of the condition `Synced`, and its message.
fn synced(status: &Value) -> (String, String) {
    let all = status["conditions"].as_array().cloned().unwrap_or_default();
    let found = all.iter().find(|condition| condition["type"] == "Synced");
    let text = |key: &str| found.map_or("", |found| found[key].as_str().unwrap());
    let short = format!("{} {}", text("status"), text("reason"));
    (short, text("message").to_owned())
}

fn is_stalled(status: &Value) -> bool {
    let mut all = status["conditions"].as_array().unwrap().iter();
    all.any(|condition| condition["type"] == "Stalled" && condition["status"] == "True")
}

impl Scene {
    /// A cluster with ACLs, which is the default for new clusters.
    async fn new() -> Self {
        Self::with(json!({"servers": 3})).await
    }

    async fn with(spec: Value) -> Self {
        let platform = settled(spec).await;
        rest(&platform).await;
        let now = Arc::new(Mutex::new(NOON.parse::<Timestamp>().unwrap()));
        let mut scene = Scene {
            worker: Worker::new(platform.operator().context()),
            platform,
            now,
        };
        scene.restart();
        scene
    }

    /// Starts another operator.
    fn restart(&mut self) {
        let clock = Arc::clone(&self.now);
        self.worker = Worker::new(self.platform.operator().context());
        self.worker.now = Box::new(move || *clock.lock().unwrap());
    }

    fn make(&self, kind: ObjectKind, name: &str, mut spec: Value) {
        spec["cluster"] = json!(PLACE.1);
        let created = self.now.lock().unwrap().to_string();
        let object = json!({
            "apiVersion": "consulcluster.dev/v1alpha1",
            "kind": "Any",
            "metadata": {"name": name, "creationTimestamp": created},
            "spec": spec,
        });
        self.platform.world().store(plural(kind), name, object);
    }

    /// Changes a field of a spec.
    fn change(&self, kind: ObjectKind, name: &str, field: &str, value: Value) {
        let mut world = self.platform.world();
        let object = world.edit(plural(kind), name);
        object["spec"][field] = value;
        let generation = object["metadata"]["generation"].as_i64().unwrap();
        object["metadata"]["generation"] = json!(generation + 1);
    }

    fn get(&self, kind: ObjectKind, name: &str) -> Value {
        let world = self.platform.world();
        world.get(plural(kind), name).cloned().unwrap_or_default()
    }

    /// Deletes a resource as Kubernetes does: if it has finalizers, it is only marked.
    fn delete(&self, kind: ObjectKind, name: &str) {
        let mut world = self.platform.world();
        let metadata = &mut world.edit(plural(kind), name)["metadata"];
        if metadata["finalizers"].as_array().is_none_or(Vec::is_empty) {
            world.remove(plural(kind), name);
        } else {
            metadata["deletionTimestamp"] = json!(NOON);
        }
    }

    /// Advances the clock by a minute, reconciles a resource, and returns its status.
    async fn reconcile(&self, kind: ObjectKind, name: &str) -> Value {
        self.pass(60);
        let reconciled = self.worker.reconcile(kind, PLACE.0, name).await;
        reconciled.unwrap_or_else(|error| panic!("{name}: {error}"));
        self.get(kind, name)["status"].clone()
    }

    fn pass(&self, seconds: i64) {
        let mut now = self.now.lock().unwrap();
        *now += SignedDuration::from_secs(seconds);
        self.platform.world().consul.now = *now;
    }

    /// Sends a request with full permissions to an agent.
    fn consul(&self, method: &Method, path: &str, body: Value) -> Value {
        self.platform.world().consul.request(method, path, &body)
    }

    fn read(&self, path: &str) -> Value {
        self.consul(&Method::GET, path, Value::Null)
    }
}

fn intention(action: &str) -> Value {
    json!({"Sources": [{"Name": "web", "Action": action}]})
}

#[tokio::test]
async fn a_config_entry_is_kept_in_sync_with_its_resource() {
    let kind = ObjectKind::ConfigEntry;
    let scene = Scene::with(unprotected(3)).await;
    let spec = json!({"kind": "service-intentions", "name": "db", "entry": intention("allow")});
    scene.make(kind, "web-to-db", spec);
    let status = scene.reconcile(kind, "web-to-db").await;
    assert_eq!(synced(&status).0, "True Synced");
    assert_eq!(
        (&status["name"], &status["observedGeneration"]),
        (&json!("db"), &json!(1))
    );
    const PATH: &str = "/v1/config/service-intentions/db";
    let entry = scene.read(PATH);
    assert_eq!(entry["Sources"][0]["Action"], "allow");
    let marks =
        json!({"external-source": "kubernetes", "consulcluster.dev/resource": "prod/web-to-db"});
    assert_eq!(entry["Meta"], marks);

    // Defaults that Consul adds do not count as drift, so nothing is written again.
    let writes = scene.platform.world().writes.len();
    assert_eq!(scene.reconcile(kind, "web-to-db").await, status);
    assert_eq!(scene.platform.world().writes.len(), writes);
    scene.change(kind, "web-to-db", "entry", intention("deny"));
    scene.reconcile(kind, "web-to-db").await;
    assert_eq!(scene.read(PATH)["Sources"][0]["Action"], "deny");

    scene.delete(kind, "web-to-db");
    scene.reconcile(kind, "web-to-db").await;
    assert_eq!(scene.read(PATH), Value::Null);
    assert_eq!(scene.get(kind, "web-to-db"), Value::Null);
}

#[tokio::test]
async fn manual_changes_to_consul_objects_are_reverted_or_reported() {
    let kind = ObjectKind::ConfigEntry;
    let scene = Scene::with(unprotected(1)).await;
    let spec = json!({"kind": "service-intentions", "name": "db", "entry": intention("allow")});
    scene.make(kind, "db", spec);
    scene.reconcile(kind, "db").await;
    const PATH: &str = "/v1/config/service-intentions/db";

    // Like `consul config write`, this also removes the operator's `Meta` keys.
    let by_hand = json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]});
    scene.consul(&Method::PUT, "/v1/config", by_hand.clone());
    let status = scene.reconcile(kind, "db").await;
    assert_eq!(synced(&status).0, "True Synced");
    assert_eq!(scene.read(PATH)["Sources"][0]["Action"], "allow");
    let events = scene.platform.world().events.clone();
    assert!(events.contains(&"Reverted".to_owned()), "{events:?}");

    scene.change(kind, "db", "manualChanges", json!("Report"));
    scene.reconcile(kind, "db").await;
    scene.consul(&Method::PUT, "/v1/config", by_hand);
    let (state, message) = synced(&scene.reconcile(kind, "db").await);
    assert_eq!(state, "False ChangedInConsul");
    assert!(message.contains("Sources[0].Action"), "{message}");
    assert_eq!(scene.read(PATH)["Sources"][0]["Action"], "deny");
    scene.consul(&Method::DELETE, PATH, Value::Null);
    let (state, _) = synced(&scene.reconcile(kind, "db").await);
    assert_eq!(state, "False DeletedInConsul");

    // A new spec is written in any case.
    scene.change(kind, "db", "entry", intention("allow"));
    assert_eq!(synced(&scene.reconcile(kind, "db").await).0, "True Synced");
    assert_eq!(scene.read(PATH)["Sources"][0]["Action"], "allow");
}

#[tokio::test]
async fn policy_role_and_token_resources_create_linked_acl_objects() {
    let scene = Scene::new().await;
    let grants = json!({"policies": ["kv"], "serviceIdentities": [{"serviceName": "web"}]});
    scene.make(ObjectKind::Role, "team", grants);
    // The policy does not exist yet, and the agent's error names it.
    let (state, message) = synced(&scene.reconcile(ObjectKind::Role, "team").await);
    assert_eq!(state, "False Refused");
    assert!(message.contains("No such ACL policy"), "{message}");

    let rules = json!({"rules": "key_prefix \"\" { policy = \"read\" }"});
    scene.make(ObjectKind::Policy, "kv", rules);
    let status = scene.reconcile(ObjectKind::Policy, "kv").await;
    assert_eq!(synced(&status).0, "True Synced");
    assert_eq!(
        status["consulID"],
        scene.read("/v1/acl/policy/name/kv")["ID"]
    );
    assert_eq!(
        synced(&scene.reconcile(ObjectKind::Role, "team").await).0,
        "True Synced"
    );

    scene.make(
        ObjectKind::Token,
        "app",
        json!({"roles": ["team"], "secretName": "app-token"}),
    );
    let status = scene.reconcile(ObjectKind::Token, "app").await;
    assert_eq!(synced(&status).0, "True Synced");
    let secret = |key: &str| scene.platform.world().secret("app-token", key).unwrap();
    let own = scene.read(&format!("/v1/acl/token/{}", secret("accessor")));
    assert_eq!(own["SecretID"], secret("token"));
    assert_eq!(own["Roles"][0]["Name"], "team");
    assert_eq!(status["consulID"], secret("accessor"));
    let resource = scene.get(ObjectKind::Token, "app");
    assert!(
        !resource.to_string().contains(&secret("token")),
        "{resource}"
    );
    let owner =
        scene.platform.world().get("secrets", "app-token").unwrap()["metadata"]["ownerReferences"]
            [0]
        .clone();
    assert_eq!(owner["uid"], resource["metadata"]["uid"]);

    // A deleted Secret is recreated with the same token, and a deleted token is replaced by a new one.
    let before = secret("token");
    scene.platform.world().remove("secrets", "app-token");
    scene.reconcile(ObjectKind::Token, "app").await;
    assert_eq!(secret("token"), before);
    let path = format!("/v1/acl/token/{}", secret("accessor"));
    scene.consul(&Method::DELETE, &path, Value::Null);
    scene.reconcile(ObjectKind::Token, "app").await;
    assert_ne!(secret("token"), before);
    let path = format!("/v1/acl/token/{}", secret("accessor"));
    assert_eq!(scene.read(&path)["SecretID"], secret("token"));
    scene.delete(ObjectKind::Token, "app");
    scene.reconcile(ObjectKind::Token, "app").await;
    assert_eq!(scene.read(&path), Value::Null);
}

#[tokio::test]
async fn a_missing_dependency_stalls_a_resource_only_at_the_deadline() {
    let mut scene = Scene::with(json!({"servers": 1})).await;
    let waiting = [
        (ObjectKind::Role, "False Refused"),
        (ObjectKind::Token, "False ClusterNotFound"),
    ];
    scene.make(ObjectKind::Role, "app", json!({"policies": ["kv"]}));
    scene.make(ObjectKind::Token, "app", json!({}));
    scene.change(ObjectKind::Token, "app", "cluster", json!("late"));

    for (seconds, is_overdue) in [(0, false), (599, false), (1, true)] {
        scene.pass(seconds);
        scene.restart();
        for (kind, state) in waiting {
            let delay = scene.worker.reconcile(kind, PLACE.0, "app").await.unwrap();
            let status = &scene.get(kind, "app")["status"];
            assert_eq!(synced(status).0, state);
            assert_eq!(is_stalled(status), is_overdue, "{status}");
            assert_eq!(delay.unwrap().as_secs() > 10, is_overdue);
        }
        let events = scene.platform.world().events.clone();
        assert_eq!(events.contains(&"Refused".to_owned()), is_overdue);
    }

    scene.make(ObjectKind::Policy, "kv", json!({"rules": ""}));
    scene.reconcile(ObjectKind::Policy, "kv").await;
    let status = scene.reconcile(ObjectKind::Role, "app").await;
    assert_eq!(synced(&status).0, "True Synced");
    assert!(!is_stalled(&status));
}

#[tokio::test]
async fn token_resource_keeps_its_token_after_a_velero_restore_but_a_copy_gets_a_new_one() {
    let kind = ObjectKind::Token;
    let scene = Scene::with(json!({"servers": 1})).await;
    scene.make(kind, "app", json!({}));
    let id = scene.reconcile(kind, "app").await["consulID"].clone();
    let annotations = scene.get(kind, "app")["metadata"]["annotations"].clone();
    // Velero drops UIDs, owners and the status.
    scene.platform.world().edit("secrets", "app")["metadata"]["ownerReferences"] = json!([]);
    for name in ["app", "copy"] {
        scene.make(kind, name, json!({}));
        scene.platform.world().edit(plural(kind), name)["metadata"]["annotations"] =
            annotations.clone();
        let status = scene.reconcile(kind, name).await;
        assert_eq!(synced(&status).0, "True Synced");
        assert_eq!(status["consulID"] == id, name == "app");
        let secret = scene.platform.world().get("secrets", name).unwrap().clone();
        assert_eq!(
            secret["metadata"]["ownerReferences"][0]["uid"],
            scene.get(kind, name)["metadata"]["uid"]
        );
    }
    scene.delete(kind, "app");
    scene.reconcile(kind, "app").await;
    let path = format!("/v1/acl/token/{}", id.as_str().unwrap());
    assert!(scene.read(&path).is_null());
}

/// A role refers to its policies by ID, and its own index does not change when one is deleted.
#[tokio::test]
async fn a_role_is_relinked_to_a_recreated_policy() {
    let scene = Scene::new().await;
    scene.make(ObjectKind::Policy, "kv", json!({"rules": ""}));
    scene.make(ObjectKind::Role, "team", json!({"policies": ["KV", "kv"]}));
    let id = scene.reconcile(ObjectKind::Policy, "kv").await["consulID"].clone();
    let status = scene.reconcile(ObjectKind::Role, "team").await;
    assert_eq!(synced(&status).0, "True Synced");
    let writes = scene.platform.world().writes.len();
    assert_eq!(scene.reconcile(ObjectKind::Role, "team").await, status);
    assert_eq!(scene.platform.world().writes.len(), writes);
    let path = format!("/v1/acl/policy/{}", id.as_str().unwrap());
    scene.consul(&Method::DELETE, &path, Value::Null);
    let status = scene.reconcile(ObjectKind::Role, "team").await;
    assert_eq!(synced(&status).0, "False Refused");
    let other = scene.reconcile(ObjectKind::Policy, "kv").await["consulID"].clone();
    assert_ne!(other, id);
    let status = scene.reconcile(ObjectKind::Role, "team").await;
    assert_eq!(synced(&status).0, "True Synced");
    let role = scene.read("/v1/acl/role/name/team");
    assert_eq!(role["Policies"][0]["ID"], other);
}

/// The status reports the refusal, and the token is not created repeatedly.
#[tokio::test]
async fn a_secret_that_is_refused_is_reported() {
    let kind = ObjectKind::Token;
    let scene = Scene::new().await;
    let tokens = scene.platform.world().consul.count("token");
    scene.make(kind, "app", json!({}));
    scene.platform.world().forbidden = "secrets";
    for _ in 0..2 {
        let (state, message) = synced(&scene.reconcile(kind, "app").await);
        assert_eq!(state, "False Refused");
        assert!(message.contains("admission webhook"), "{message}");
    }
    scene.platform.world().forbidden = "";
    assert_eq!(synced(&scene.reconcile(kind, "app").await).0, "True Synced");
    assert_eq!(scene.platform.world().consul.count("token"), tokens + 1);
}

#[tokio::test]
async fn a_token_is_renewed_before_it_expires() {
    let kind = ObjectKind::Token;
    let scene = Scene::new().await;
    scene.make(kind, "app", json!({"expirationTTL": "1h"}));
    let first = scene.reconcile(kind, "app").await["consulID"].clone();
    scene.pass(30 * 60);
    assert_eq!(scene.reconcile(kind, "app").await["consulID"], first);
    scene.pass(10 * 60);
    let status = scene.reconcile(kind, "app").await;
    assert_ne!(status["consulID"], first);
    assert_eq!(status["previousID"], first);
    let accessor = scene.platform.world().secret("app", "accessor").unwrap();
    assert_eq!(status["consulID"], accessor);
    // Both are valid until the old one expires, and both are deleted with the resource.
    let path = |id: &Value| format!("/v1/acl/token/{}", id.as_str().unwrap());
    scene.change(
        kind,
        "app",
        "serviceIdentities",
        json!([{"serviceName": "web"}]),
    );
    scene.reconcile(kind, "app").await;
    assert_eq!(
        scene.read(&path(&first))["ServiceIdentities"][0]["ServiceName"],
        "web"
    );
    scene.delete(kind, "app");
    scene.reconcile(kind, "app").await;
    assert_eq!(scene.read(&path(&first)), Value::Null);
    assert_eq!(scene.read(&path(&status["consulID"])), Value::Null);
}

#[tokio::test]
async fn an_existing_consul_object_is_only_adopted_on_request() {
    let kind = ObjectKind::Policy;
    let scene = Scene::new().await;
    let by_hand = json!({"Name": "kv", "Rules": "acl = \"read\""});
    let id = scene.consul(&Method::PUT, "/v1/acl/policy", by_hand)["ID"].clone();
    scene.make(kind, "kv", json!({"rules": ""}));
    let (state, message) = synced(&scene.reconcile(kind, "kv").await);
    assert_eq!(state, "False AlreadyExists");
    assert!(message.contains("spec.adopt"), "{message}");
    const PATH: &str = "/v1/acl/policy/name/kv";
    assert_eq!(scene.read(PATH)["Rules"], "acl = \"read\"");
    // An object that the resource does not own is not deleted with it.
    scene.delete(kind, "kv");
    assert_eq!(scene.get(kind, "kv"), Value::Null);
    scene.make(kind, "kv", json!({"rules": "", "adopt": true}));
    let status = scene.reconcile(kind, "kv").await;
    assert_eq!(synced(&status).0, "True Synced");
    assert_eq!(status["consulID"], id);
    assert_eq!(scene.read(PATH)["Rules"], "");
    // A restored snapshot may have the same policy with another ID.
    scene.consul(
        &Method::DELETE,
        &format!("/v1/acl/policy/{}", id.as_str().unwrap()),
        Value::Null,
    );
    let other = json!({"Name": "kv", "Rules": "acl = \"write\""});
    let other = scene.consul(&Method::PUT, "/v1/acl/policy", other)["ID"].clone();
    assert_eq!(scene.reconcile(kind, "kv").await["consulID"], other);
    assert_eq!(scene.read(PATH)["Rules"], "");
}

#[tokio::test]
async fn the_older_of_two_resources_for_the_same_consul_object_wins() {
    let kind = ObjectKind::Policy;
    let scene = Scene::new().await;
    scene.make(
        kind,
        "new",
        json!({"name": "kv", "rules": "acl = \"write\""}),
    );
    assert_eq!(synced(&scene.reconcile(kind, "new").await).0, "True Synced");
    // The operator did not see the older one before, for example because it was invalid.
    scene.make(
        kind,
        "old",
        json!({"name": "KV", "rules": "acl = \"read\""}),
    );
    scene.platform.world().edit(plural(kind), "old")["metadata"]["creationTimestamp"] =
        json!("2026-01-01T00:00:00Z");
    for _ in 0..2 {
        assert_eq!(synced(&scene.reconcile(kind, "old").await).0, "True Synced");
        let (state, message) = synced(&scene.reconcile(kind, "new").await);
        assert_eq!(state, "False Conflict");
        assert!(
            message.contains("ConsulACLPolicy \"old\" is older"),
            "{message}"
        );
    }
    const PATH: &str = "/v1/acl/policy/name/kv";
    assert_eq!(scene.read(PATH)["Rules"], "acl = \"read\"");
    scene.delete(kind, "new");
    assert_eq!(scene.get(kind, "new"), Value::Null);
    assert_eq!(scene.read(PATH)["Rules"], "acl = \"read\"");
}

#[tokio::test]
async fn renaming_a_resource_does_not_delete_its_consul_object() {
    let scene = Scene::with(json!({"servers": 1})).await;
    let entry = json!({"kind": "service-intentions", "name": "db", "entry": intention("deny")});
    let policy = json!({"name": "kv", "rules": ""});
    for (kind, spec, path) in [
        (
            ObjectKind::ConfigEntry,
            entry,
            "/v1/config/service-intentions/db",
        ),
        (ObjectKind::Policy, policy, "/v1/acl/policy/name/kv"),
    ] {
        scene.make(kind, "old", spec.clone());
        let id = scene.reconcile(kind, "old").await["consulID"].clone();
        scene.make(kind, "new", spec);
        scene.delete(kind, "old");
        // The cached list of resources lacks the new one.
        scene.pass(3);
        scene.worker.reconcile(kind, PLACE.0, "old").await.unwrap();
        assert_eq!(
            synced(&scene.get(kind, "old")["status"]).0,
            "False HandingOver"
        );
        let status = scene.reconcile(kind, "new").await;
        assert_eq!(synced(&status).0, "True Synced");
        assert_eq!(status["consulID"], id);
        assert!(scene.reconcile(kind, "old").await.is_null());
        assert!(scene.read(path).is_object());
        scene.delete(kind, "new");
        scene.reconcile(kind, "new").await;
        assert!(scene.read(path).is_null());
    }
}

#[tokio::test]
async fn resources_report_why_their_cluster_is_unusable() {
    let scene = Scene::with(unprotected(1)).await;
    scene.make(ObjectKind::Policy, "kv", json!({"rules": ""}));
    let (state, message) = synced(&scene.reconcile(ObjectKind::Policy, "kv").await);
    assert_eq!(state, "False ACLsDisabled");
    assert!(message.contains("spec.acl.enabled"), "{message}");
    let spec = json!({"kind": "service-defaults", "entry": {"Protocol": "http"}});
    scene.make(ObjectKind::ConfigEntry, "web", spec);
    scene.platform.world().change("paused", json!(true));
    let (state, _) = synced(&scene.reconcile(ObjectKind::ConfigEntry, "web").await);
    assert_eq!(state, "False ClusterPaused");
    scene.platform.world().change("paused", json!(false));
    let source = json!({"from": {"address": "http://old:8500"}});
    scene.platform.world().change("bootstrap", source);
    {
        let mut world = scene.platform.world();
        let cluster = world.edit("consulclusters", PLACE.1);
        cluster["status"]["copied"] = json!({"message": "failed: the token was refused"});
    }
    let (state, message) = synced(&scene.reconcile(ObjectKind::ConfigEntry, "web").await);
    assert_eq!(state, "False ClusterCopying");
    assert!(message.ends_with("the token was refused"), "{message}");
    scene.platform.world().change("bootstrap", Value::Null);
    scene.reconcile(ObjectKind::ConfigEntry, "web").await;
    // Once the cluster is gone, the finalizer is removed, so the resource can be deleted.
    let finalizers = |scene: &Scene| {
        let metadata = scene.get(ObjectKind::ConfigEntry, "web")["metadata"].clone();
        metadata["finalizers"].as_array().map_or(0, Vec::len)
    };
    assert_eq!(finalizers(&scene), 1);
    scene.platform.world().delete_cluster();
    let (state, _) = synced(&scene.reconcile(ObjectKind::ConfigEntry, "web").await);
    assert_eq!(state, "False ClusterNotFound");
    assert_eq!(finalizers(&scene), 0);
}

#[tokio::test]
async fn consul_objects_are_kept_when_a_crd_or_the_cluster_is_deleted() {
    let kind = ObjectKind::ConfigEntry;
    let path = "/v1/config/service-defaults/web";
    for terminating_crd in ["consulconfigentries", "consulclusters", ""] {
        let scene = Scene::with(unprotected(1)).await;
        scene.make(kind, "web", json!({"kind": "service-defaults"}));
        scene.reconcile(kind, "web").await;
        scene.delete(kind, "web");
        let now = scene.now.lock().unwrap().to_string();
        let deleted = |object: &mut Value| object["metadata"]["deletionTimestamp"] = json!(now);
        deleted(scene.platform.world().edit(plural(kind), "web"));
        let reconcile = async || scene.worker.reconcile(kind, PLACE.0, "web").await.unwrap();
        // The deletion of the CRD or the cluster becomes visible a moment later.
        let left = reconcile().await.unwrap();
        match terminating_crd {
            "" => deleted(scene.platform.world().edit("consulclusters", PLACE.1)),
            _ => scene.platform.world().terminating_crd = terminating_crd,
        }
        scene.pass(left.as_secs().try_into().unwrap());
        reconcile().await;
        assert!(scene.get(kind, "web").is_null(), "{terminating_crd}");
        assert_eq!(scene.read(path)["Name"], "web", "{terminating_crd}");
    }
}

#[tokio::test]
async fn deletion_protection_requires_a_confirmation_to_delete_an_object() {
    let kind = ObjectKind::Policy;
    let scene = Scene::new().await;
    let exists = |name: &str| {
        scene
            .read(&format!("/v1/acl/policy/name/{name}"))
            .is_object()
    };
    for name in ["revoked", "kept"] {
        scene.make(kind, name, json!({"rules": "operator = \"read\""}));
        scene.reconcile(kind, name).await;
        scene.delete(kind, name);
        for is_protected in [true, false] {
            scene
                .platform
                .world()
                .change("deletionProtection", json!(is_protected));
            assert_eq!(
                synced(&scene.reconcile(kind, name).await).0,
                "False DeletionNotConfirmed"
            );
            assert!(exists(name));
        }
    }
    let events = scene.platform.world().events.clone();
    assert!(events.contains(&"DeletionNotConfirmed".to_owned()));

    scene
        .platform
        .world()
        .change("deletionProtection", json!(true));
    scene.platform.world().edit(plural(kind), "revoked")["metadata"]["annotations"] =
        json!({"consulcluster.dev/confirm-deletion": "true"});
    scene.change(kind, "kept", "deletionPolicy", json!("Retain"));
    for name in ["revoked", "kept"] {
        scene.reconcile(kind, name).await;
        assert_eq!(scene.get(kind, name), Value::Null);
        assert_eq!(exists(name), name == "kept");
    }
}

/// An operator that is older than the CRDs cannot read every spec.
#[tokio::test]
async fn unparsable_resource_can_be_deleted_once_its_cluster_is_gone() {
    let kind = ObjectKind::ConfigEntry;
    let scene = Scene::with(unprotected(1)).await;
    scene.make(kind, "web", json!({"kind": "service-defaults"}));
    scene.reconcile(kind, "web").await;
    scene.change(kind, "web", "later", json!(true));
    scene.delete(kind, "web");
    for is_left in [true, false] {
        scene.pass(60);
        let reconciled = scene.worker.reconcile(kind, PLACE.0, "web").await;
        let error = reconciled.unwrap_err().to_string();
        assert!(
            error.contains("does not match this operator version"),
            "{error}"
        );
        assert_eq!(scene.get(kind, "web").is_object(), is_left);
        scene.platform.world().delete_cluster();
    }
}

#[tokio::test]
async fn an_invalid_entry_is_reported_with_the_agents_error() {
    let kind = ObjectKind::ConfigEntry;
    let scene = Scene::with(unprotected(1)).await;
    scene.make(kind, "web", json!({"kind": "service-default", "entry": {}}));
    let (state, message) = synced(&scene.reconcile(kind, "web").await);
    assert_eq!(
        (state.as_str(), message.as_str()),
        (
            "False Refused",
            "invalid config entry kind: service-default"
        )
    );
    scene.make(
        kind,
        "api",
        json!({"kind": "service-defaults", "entry": {"Protokol": "http"}}),
    );
    let (state, message) = synced(&scene.reconcile(kind, "api").await);
    assert_eq!(state, "False Refused");
    assert!(message.contains("Protokol"), "{message}");
    assert!(is_stalled(&scene.get(kind, "api")["status"]));
    // Nothing is written to Kubernetes meanwhile.
    let writes = |scene: &Scene| {
        let world = scene.platform.world();
        let own = world
            .writes
            .iter()
            .filter(|write| write.contains("consulconfigentries"));
        own.count()
    };
    let before = writes(&scene);
    scene.reconcile(kind, "api").await;
    assert_eq!(writes(&scene), before);
    scene.change(kind, "api", "entry", json!({"Protocol": "http"}));
    assert_eq!(synced(&scene.reconcile(kind, "api").await).0, "True Synced");
}

/// The operator is interrupted at each write. In the end there is exactly one object, and the resource has its ID.
#[tokio::test]
#[ignore = "make test-all"]
async fn objects_are_created_once_despite_an_interruption_at_any_request() {
    for cut in [Cut::Before, Cut::After, Cut::Conflict] {
        for at in 0..8 {
            let mut scene = Scene::with(json!({"servers": 1})).await;
            let tokens = scene.platform.world().consul.count("token");
            scene.make(ObjectKind::Policy, "kv", json!({"rules": "acl = \"read\""}));
            scene.make(ObjectKind::Token, "app", json!({"policies": ["kv"]}));
            scene.platform.world().cut = Some((at, cut));
            for _ in 0..4 {
                for (kind, name) in [(ObjectKind::Policy, "kv"), (ObjectKind::Token, "app")] {
                    scene.pass(60);
                    if scene.worker.reconcile(kind, PLACE.0, name).await.is_err() {
                        scene.restart();
                    }
                }
            }
            let what = format!("{cut:?} at {at}");
            let policy = scene.get(ObjectKind::Policy, "kv")["status"].clone();
            assert_eq!(synced(&policy).0, "True Synced", "{what}");
            let token = scene.get(ObjectKind::Token, "app")["status"].clone();
            assert_eq!(synced(&token).0, "True Synced", "{what}");
            let secret = |key: &str| scene.platform.world().secret("app", key).unwrap();
            assert_eq!(token["consulID"], secret("accessor"), "{what}");
            let own = scene.read(&format!("/v1/acl/token/{}", secret("accessor")));
            assert_eq!(own["SecretID"], secret("token"), "{what}");
            let now = scene.platform.world().consul.count("token");
            assert_eq!(now, tokens + 1, "{what}");
        }
    }
}

#[tokio::test]
async fn resources_of_a_secondary_datacenter_are_changed_and_deleted_in_the_primary() {
    let kind = ObjectKind::ConfigEntry;
    let path = "/v1/config/service-intentions/db";
    let scene = Scene::with(json!({"servers": 1})).await;
    let federation = json!({"primaryDatacenter": "east", "secretName": "east"});
    scene.platform.world().change("federation", federation);
    scene.platform.world().consul.is_secondary = true;
    let spec = json!({"kind": "service-intentions", "entry": intention("allow")});
    scene.make(kind, "db", spec);
    scene.reconcile(kind, "db").await;

    scene.platform.world().consul.is_primary_away = true;
    assert_eq!(synced(&scene.reconcile(kind, "db").await).0, "True Synced");
    scene.change(kind, "db", "entry", intention("deny"));
    assert_eq!(
        synced(&scene.reconcile(kind, "db").await).0,
        "False ClusterUnavailable"
    );
    scene.platform.world().consul.is_primary_away = false;
    scene.reconcile(kind, "db").await;
    assert_eq!(scene.read(path)["Sources"][0]["Action"], "deny");

    let tokens = scene.platform.world().consul.count("token");
    scene.make(ObjectKind::Token, "db", json!({}));
    scene.reconcile(ObjectKind::Token, "db").await;
    assert_eq!(scene.platform.world().consul.count("token"), tokens + 1);
    for kind in [kind, ObjectKind::Token] {
        scene.delete(kind, "db");
        assert!(scene.reconcile(kind, "db").await.is_null());
    }
    assert!(scene.read(path).is_null());
    assert_eq!(scene.platform.world().consul.count("token"), tokens);
}

#[tokio::test]
async fn an_auth_method_is_kept_in_sync_with_its_binding_rules_and_the_kubernetes_keys() {
    const PATH: &str = "/v1/acl/auth-method/pods";
    let kind = ObjectKind::AuthMethod;
    let scene = Scene::new().await;
    let web = json!({"namespace": "shop", "serviceAccount": "web", "bindType": "policy", "bindName": "read"});
    let any = json!({"namespace": "mesh", "bindType": "service"});
    scene.make(kind, "pods", json!({"bindingRules": [web, any, any]}));
    assert!(
        synced(&scene.reconcile(kind, "pods").await)
            .1
            .contains("publishes no keys")
    );

    let keys: Value = serde_json::from_str(include_str!("../fake_kube/signing-keys.json")).unwrap();
    scene.platform.world().store("openid", "jwks", keys.clone());
    assert_eq!(
        synced(&scene.reconcile(kind, "pods").await).0,
        "False BindNameNotFound"
    );
    scene.make(
        ObjectKind::Policy,
        "read",
        json!({"rules": "operator = \"read\""}),
    );
    scene.reconcile(ObjectKind::Policy, "read").await;

    for key in keys["keys"].as_array().unwrap() {
        scene
            .platform
            .world()
            .store("openid", "jwks", json!({"keys": [key]}));
        assert_eq!(
            synced(&scene.reconcile(kind, "pods").await).0,
            "True Synced"
        );
        assert_eq!(
            scene.read(PATH)["Config"]["JWTValidationPubKeys"],
            json!([key["pem"]])
        );
    }
    assert!(
        !scene
            .platform
            .world()
            .events
            .contains(&"Reverted".to_owned())
    );
    assert_eq!(
        scene.read(PATH)["Config"]["BoundAudiences"],
        json!(["demo.prod.svc"])
    );
    let rules = scene.read("/v1/acl/binding-rules");
    assert_eq!(
        rules[0]["Selector"],
        r#"value.namespace == "shop" and value.serviceaccount == "web""#
    );
    assert_eq!(rules[1]["BindName"], "${value.serviceaccount}");
    let writes = scene.platform.world().writes.len();
    scene.reconcile(kind, "pods").await;
    assert_eq!(scene.platform.world().writes.len(), writes);

    let by_hand = json!({"AuthMethod": "pods", "BindType": "policy", "BindName": "all"});
    assert!(
        scene
            .consul(&Method::PUT, "/v1/acl/binding-rule", by_hand)
            .is_object()
    );
    scene.reconcile(kind, "pods").await;
    assert_eq!(scene.read("/v1/acl/binding-rules"), rules);
    scene.change(kind, "pods", "bindingRules", json!([any]));
    scene.reconcile(kind, "pods").await;
    assert_eq!(scene.read("/v1/acl/binding-rules"), json!([rules[1]]));

    scene.delete(kind, "pods");
    scene.reconcile(kind, "pods").await;
    assert_eq!(scene.read(PATH), Value::Null);
}

#[tokio::test]
async fn the_secret_of_a_token_gets_the_common_metadata() {
    let scene = Scene::with(json!({"servers": 1})).await;
    scene.make(ObjectKind::Token, "app", json!({}));
    for team in [Some("a"), Some("b"), None] {
        set_team(&scene.platform, team);
        scene.reconcile(ObjectKind::Token, "app").await;
        assert_team_of(&scene.platform, "secrets", "app", team);
    }
}
