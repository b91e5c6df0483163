//! Catalog sync with a real API server and real agents.

mod admission;
mod interruptions;
mod permissions;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::{Kube, Options, Resource, TestEnv};

use crate::secure::secret_value;

const SYNCS: Resource = Resource::new("apis/consulcluster.dev/v1alpha1", "consulcatalogsyncs");
const SLICES: Resource = Resource::new("apis/discovery.k8s.io/v1", "endpointslices");

/// An environment whose operator runs syncs and trusts the namespace.
fn trusted_env(name: &str) -> TestEnv {
    let env = env_without_operator(name);
    env.helm("install", &trusting(&env));
    env
}

fn env_without_operator(name: &str) -> TestEnv {
    let options = Options {
        no_operator: true,
        ..Default::default()
    };
    TestEnv::with(name, &options)
}

fn trusting(env: &TestEnv) -> Vec<String> {
    let values = format!(
        "catalogSync.enabled=true,catalogSync.trustedNamespaces={{{}}}",
        env.namespace
    );
    vec!["--set".to_owned(), values]
}

/// The first server of the cluster `c`.
struct Consul<'a> {
    env: &'a TestEnv,
}

impl<'a> Consul<'a> {
    fn of(env: &'a TestEnv) -> Self {
        env.wait_ready("c");
        Self { env }
    }

    fn path(&self, path: &str) -> String {
        Kube::agent_path(&self.env.namespace, "c-server-0", path)
    }

    fn get(&self, path: &str) -> Result<Value, String> {
        self.env
            .kube
            .get(&self.path(path))
            .map_err(|e| e.to_string())
    }

    #[track_caller]
    fn put(&self, path: &str, body: Value) -> String {
        let reply = self
            .env
            .kube
            .raw("PUT", &self.path(path), body.to_string().as_bytes());
        let reply = reply.expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.text()
    }

    /// Registers a service on a node of the same name, as an agent on a VM would.
    fn register(&self, name: &str, address: &str, port: u16, status: &str) {
        let check = json!({"Name": "alive", "Status": status, "ServiceID": name});
        let service = json!({"Service": name, "Port": port});
        self.put(
            "/v1/catalog/register",
            json!({"Node": name, "Address": address, "Service": service, "Check": check}),
        );
    }

    /// Waits until exactly these instances of a service pass, each as `ADDRESS:PORT`.
    #[track_caller]
    fn wait_passing(&self, service: &str, wanted: &[&str]) {
        wait_for(&format!("{service} has {wanted:?}"), || {
            let rows = self.get(&format!("/v1/health/service/{service}?passing"))?;
            let rows = rows
                .as_array()
                .into_iter()
                .flatten()
                .map(|row| &row["Service"]);
            let found: BTreeSet<String> = rows
                .map(|it| format!("{}:{}", text(&it["Address"]), it["Port"]))
                .collect();
            found
                .iter()
                .eq(wanted)
                .then_some(())
                .ok_or(format!("{found:?}"))
        });
    }
}

/// Like [`tests::wait_for`], but prints each step, to show how far a failed test got.
#[track_caller]
fn wait_for<T>(what: &str, condition: impl FnMut() -> Result<T, String>) -> T {
    println!("waiting until {what}");
    tests::wait_for(what, condition)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Applies a Service without a selector. By default, it gets the same name in the catalog.
fn apply_service(env: &TestEnv, name: &str, mut annotations: Value) {
    if annotations["consul.hashicorp.com/service-name"].is_null() {
        annotations["consul.hashicorp.com/service-name"] = json!(name);
    }
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "annotations": annotations},
        "spec": {"clusterIP": "None", "ports": [{"name": "http", "port": 80}]},
    });
    env.kube
        .apply(&Resource::SERVICES.one(&env.namespace, name), &service)
        .expect("a Service");
}

/// Applies the slice of a Service: addresses, and whether they are ready.
fn apply_slice(env: &TestEnv, service: &str, endpoints: &[(&str, bool)]) {
    let endpoint = |(address, ready): &(&str, bool)| json!({"addresses": [address], "conditions": {"ready": ready}});
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": service, "labels": {"kubernetes.io/service-name": service}},
        "ports": [{"name": "http", "port": 8080}], "endpoints": endpoints.iter().map(endpoint).collect::<Vec<_>>(),
    });
    env.kube
        .apply(&SLICES.one(&env.namespace, service), &slice)
        .expect("a slice");
}

fn apply_sync(env: &TestEnv, name: &str, spec: Value) -> Result<Value, tests::ApiError> {
    let sync = json!({
        "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulCatalogSync", "metadata": {"name": name}, "spec": spec,
    });
    env.kube.apply(&SYNCS.one(&env.namespace, name), &sync)
}

/// Waits until the condition `Synced` of a sync has this reason for its spec, and returns the message.
#[track_caller]
fn wait_reason(env: &TestEnv, name: &str, reason: &str) -> String {
    wait_for(&format!("the sync {name} is {reason}"), || {
        let sync = env
            .kube
            .get(&SYNCS.one(&env.namespace, name))
            .map_err(|e| e.to_string())?;
        let mut conditions = sync["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        let found = conditions
            .find(|it| it["type"] == "Synced")
            .unwrap_or(&Value::Null);
        let is_current = found["observedGeneration"] == sync["metadata"]["generation"];
        (is_current && found["reason"] == reason)
            .then(|| text(&found["message"]).to_owned())
            .ok_or(found.to_string())
    })
}

/// Waits until a field of an object has a value. Each field of an object that does not exist is null.
#[track_caller]
fn wait_field(env: &TestEnv, path: &str, pointer: &str, wanted: Value) {
    wait_for(&format!("{path} has {wanted} at {pointer}"), || {
        let object = match env.kube.get(path) {
            Err(error) if error.status == 404 => Value::Null,
            other => other.map_err(|e| e.to_string())?,
        };
        (*object.pointer(pointer).unwrap_or(&Value::Null) == wanted)
            .then_some(())
            .ok_or(object.to_string())
    });
}

#[test]
fn services_and_the_catalog_are_synced_both_ways_until_the_sync_is_turned_off() {
    let env = trusted_env("sync");
    let namespace = &env.namespace;
    // Use an upper-case datacenter, because the sync's ACL policy needs the name in lower case.
    let mut spec = json!({"servers": 1, "datacenter": "DC1"});
    spec["catalogSync"] = json!({"toConsul": {}, "toKubernetes": {"serviceType": "ClusterIP"}});
    env.apply("c", spec.clone());
    apply_service(&env, "web", json!({}));
    apply_slice(&env, "web", &[("10.1.0.1", true), ("10.1.0.2", true)]);
    apply_service(
        &env,
        "bad",
        json!({"consul.hashicorp.com/service-name": " "}),
    );
    let consul = Consul::of(&env);

    consul.wait_passing("web", &["10.1.0.1:8080", "10.1.0.2:8080"]);
    apply_slice(&env, "web", &[("10.1.0.1", false), ("10.1.0.3", true)]);
    consul.wait_passing("web", &["10.1.0.3:8080"]);
    // A Service with a selector and a real pod.
    let server = text(&env.servers("c")[0]["status"]["podIP"]).to_owned();
    consul.wait_passing(&format!("c-{namespace}"), &[&format!("{server}:8501")]);

    // A pod reaches a service of the catalog by the name of its Service. The operator's pod stands in for that service.
    let address = text(&env.operators()[0]["status"]["podIP"]).to_owned();
    consul.register("db", &address, 8080, "passing");
    let slice = SLICES.one(namespace, "db.consul-ipv4-8080-0");
    wait_field(&env, &slice, "/endpoints/0/addresses/0", json!(address));
    let url = format!("http://db.{namespace}.svc.cluster.local:8080/healthz");
    consul.put(
        "/v1/agent/check/register",
        json!({"Name": "reaches", "HTTP": url, "Interval": "1s"}),
    );
    wait_field(
        &env,
        &consul.path("/v1/agent/checks"),
        "/reaches/Status",
        json!("passing"),
    );
    consul.register("db", &address, 8080, "critical");
    wait_field(&env, &slice, "", Value::Null);
    consul.register("db", "fd00::1", 8080, "passing");
    let service = Resource::SERVICES.one(namespace, "db");
    wait_field(
        &env,
        &service,
        "/spec/ipFamilyPolicy",
        json!("PreferDualStack"),
    );

    let cluster = Resource::CLUSTERS.one(namespace, "c");
    wait_field(
        &env,
        &cluster,
        "/status/catalogSync/reason",
        json!("ServicesFailed"),
    );
    let events = format!(
        "{}?fieldSelector=involvedObject.name=bad",
        Resource::EVENTS.list(namespace)
    );
    wait_field(&env, &events, "/items/0/reason", json!("CatalogSyncFailed"));
    apply_service(&env, "bad", json!({}));
    wait_field(
        &env,
        &cluster,
        "/status/catalogSync/reason",
        json!("Synced"),
    );

    let has_policy = || {
        consul
            .get("/v1/acl/policies")
            .expect("policies")
            .to_string()
            .contains("catalog-sync-")
    };
    assert!(has_policy());
    spec.as_object_mut().expect("a spec").remove("catalogSync");
    env.apply("c", spec);
    wait_field(&env, &cluster, "/status/catalogSync", Value::Null);
    assert_eq!(consul.get("/v1/catalog/node/k8s-sync"), Ok(Value::Null));
    assert!(
        env.kube
            .get(&Resource::SERVICES.one(namespace, "db"))
            .is_err()
    );
    assert!(
        env.kube
            .get(&Resource::SERVICES.one(namespace, "web"))
            .is_ok()
    );
    assert!(!has_policy());
}

#[test]
#[ignore = "make test-all"]
fn two_catalog_syncs_can_share_an_external_consul_cluster() {
    let env = trusted_env("sync-external");
    let namespace = &env.namespace;
    env.apply("c", json!({"servers": 1}));
    apply_service(&env, "web", json!({}));
    apply_slice(&env, "web", &[("10.1.0.1", true)]);
    let consul = Consul::of(&env);
    let external = json!({
        "address": format!("https://c.{namespace}.svc:8501"), "tlsServerName": "server.dc1.consul",
        "tokenSecret": "access", "caSecret": "c-security",
    });
    let mut spec =
        json!({"external": external, "toConsul": {}, "toKubernetes": {"services": ["db"]}});
    apply_sync(&env, "east", spec.clone()).expect("a sync");
    assert!(wait_reason(&env, "east", "SecretMissing").contains("create the Secret access"));
    let secret = Resource::SECRETS.one(namespace, "access");
    let store = |token: &str| {
        let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "access"}, "stringData": {"token": token}});
        env.kube.apply(&secret, &object).expect("a Secret");
    };
    store("0d3f3a52-0000-4000-8000-000000000000");
    wait_reason(&env, "east", "TokenRefused");
    // With a trailing newline, as `--from-file` stores it.
    store(&format!(
        "{}\n",
        secret_value(&env, "c-security", "token").expect("a token")
    ));
    wait_reason(&env, "east", "Synced");

    // The Service's type changes in place, and a manual change is reverted.
    consul.register("db", "10.2.0.1", 5432, "passing");
    let db = Resource::SERVICES.one(namespace, "db");
    wait_field(&env, &db, "/spec/externalName", json!("db.service.consul"));
    for (kind, pointer, value) in [
        ("ClusterIP", "/spec/ports/0/port", json!(5432)),
        (
            "ExternalName",
            "/spec/externalName",
            json!("db.service.consul"),
        ),
    ] {
        spec["toKubernetes"]["serviceType"] = json!(kind);
        apply_sync(&env, "east", spec.clone()).expect("a sync");
        wait_field(&env, &db, pointer, value);
    }
    env.kube
        .patch(&db, &json!({"spec": {"externalName": "example.com"}}))
        .expect("patched");
    wait_field(&env, &db, "/spec/externalName", json!("db.service.consul"));

    apply_sync(
        &env,
        "west",
        json!({"external": external, "toConsul": {}, "adoptExisting": true}),
    )
    .expect("a sync");
    assert!(wait_reason(&env, "west", "NodeConflict").contains(&format!("{namespace}/east")));
    apply_sync(
        &env,
        "west",
        json!({"external": external, "toConsul": {"nodeName": "west"}}),
    )
    .expect("a sync");
    wait_reason(&env, "west", "Synced");
    let nodes = || {
        let rows = consul.get("/v1/catalog/service/web").expect("instances");
        let rows = rows.as_array().into_iter().flatten();
        rows.map(|row| text(&row["Node"]).to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(nodes(), ["k8s-sync", "west"]);

    // Delete the Secret first, as `kubectl delete -f` does.
    env.kube.delete(&secret).expect("deleted");
    env.kube
        .delete(&SYNCS.one(namespace, "east"))
        .expect("deleted");
    wait_field(&env, &SYNCS.one(namespace, "east"), "", Value::Null);
    assert_eq!(nodes(), ["west"]);
    assert!(env.kube.get(&db).is_err());
    let retain = json!({"spec": {"deletionPolicy": "Retain"}});
    env.kube
        .patch(&SYNCS.one(namespace, "west"), &retain)
        .expect("patched");
    env.kube
        .delete(&SYNCS.one(namespace, "west"))
        .expect("deleted");
    wait_field(&env, &SYNCS.one(namespace, "west"), "", Value::Null);
    assert_eq!(nodes(), ["west"]);
}
