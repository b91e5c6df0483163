//! The final state of an installation, normalized so that it does not depend on the order of edits.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::script::Chart;
use crate::fake_kube::{PLACE, World};

/// Fields that differ between any two installations. They are ignored, including their children.
const UNIQUE: &[&str] = &[
    // Kubernetes assigns these.
    "controller-revision-hash",
    "creationTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "status",
    "uid",
    // The scheduler, the provisioner and a webhook assign these.
    "readinessGates",
    "volume.kubernetes.io/selected-node",
    "volumeName",
    // Consul assigns these, or replaces them.
    "AccessorID",
    "CreateIndex",
    "CreateTime",
    "ExpirationTTL",
    "ExpirationTime",
    "ID",
    "ModifyIndex",
    "SecretID",
    // These hold a UID, a token's ID or a generated CA.
    "ca.crt",
    "consulcluster.dev/cluster-uid",
    "consulcluster.dev/reserved-by",
    "consulcluster.dev/token",
];

/// Fields that depend on a cluster's history. They are ignored, including their children.
const HISTORIC: &[&str] = &[
    // Immutable in Kubernetes. The claims themselves are compared instead.
    "volumeClaimTemplates",
    // Kubernetes counts the changes of a DaemonSet's template.
    "deprecated.daemonset.template.generation",
    // The operator's records of earlier revisions, restarts and security features.
    "consulcluster.dev/ca-changed",
    "consulcluster.dev/checked",
    "consulcluster.dev/dns-baseline",
    "consulcluster.dev/reload",
    "consulcluster.dev/resizable-revisions",
    "consulcluster.dev/stages",
    "consulcluster.dev/stop-lock",
    // The number of token rotations, and the hash of a template that includes it.
    "consulcluster.dev/revision",
    "consulcluster.dev/token-serial",
];

/// The ConfigMap of a revision has this name, followed by a hash that depends on the cluster's past.
const REVISION_PREFIX: &str = "demo-config-";

const ROLE: &str = "consulcluster.dev/role";

/// Maximum number of differences to report for a failed seed.
const DIFFERENCES_MAX: usize = 20;

/// Every value of the objects in Kubernetes and Consul, and of the files that the agents have loaded, by its path.
pub(super) struct Outcome(BTreeMap<String, Value>);

impl Outcome {
    pub(super) fn of(world: &mut World, chart: &Chart) -> Self {
        let mut outcome = Outcome(BTreeMap::new());
        let mut revisions = BTreeMap::new();
        for (plural, name, object) in world.objects.iter() {
            if is_left_over(world, plural, object) {
                continue;
            }
            let mut path = format!("{plural}/{}", without_hash(name));
            if name.starts_with(REVISION_PREFIX) {
                // Number these within each role, so that a leftover ConfigMap of an old revision shows up as a difference.
                let role = object["metadata"]["labels"][ROLE].to_string();
                let count = revisions.entry(role.clone()).or_insert(0);
                *count += 1;
                path += &format!("/{role}/{count}");
            }
            outcome.add(path, object);
            if let Some(files) = world.loaded_files(object) {
                outcome.add(format!("files/{name}"), files);
            }
        }

        // The Service keeps an address that an earlier spec has asked for.
        if chart.spec["dns"]["clusterIP"].is_null() {
            outcome.0.remove("services/demo-dns spec clusterIP");
        }

        for resource in &chart.resources {
            let object = resource.in_consul(world);
            assert!(object.is_object(), "Consul lacks {}", resource.name);
            outcome.add(format!("consul/{}", resource.name), &object);
        }
        outcome
    }

    fn add(&mut self, path: String, value: &Value) {
        match value {
            Value::Object(fields) => {
                for (key, inner) in fields {
                    if !UNIQUE.contains(&key.as_str()) && !HISTORIC.contains(&key.as_str()) {
                        self.add(format!("{path} {key}"), inner);
                    }
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.add(format!("{path} {index}"), item);
                }
            }
            _ if path.starts_with("pods/") && path.ends_with(" nodeName") => {}
            // The operator's own required terms follow `spec.recovery` with the next revision. No edit sets others.
            _ if path.contains(" podAntiAffinity requiredDuring") => {}
            // The cloud chooses the addresses of load balancers, and those of removed servers stay.
            _ if path.starts_with("configmaps/demo-addresses data ") => {}
            _ if path.starts_with("secrets/") && path.contains(" data ") => {
                self.0.insert(path, json!("a random secret"));
            }
            Value::String(text) => {
                self.0.insert(path, json!(without_hash(text)));
            }
            _ => {
                self.0.insert(path, value.clone());
            }
        }
    }

    /// One line for each value that differs in a fresh installation.
    pub(super) fn differences(&self, fresh: &Outcome) -> Vec<String> {
        let paths: BTreeSet<&String> = self.0.keys().chain(fresh.0.keys()).collect();
        let difference = |path: &String| {
            let found = self.0.get(path).unwrap_or(&Value::Null);
            let wanted = fresh.0.get(path).unwrap_or(&Value::Null);
            (found != wanted).then(|| format!("{path}: {found}, fresh: {wanted}"))
        };
        let differences = paths.into_iter().filter_map(difference);
        differences.take(DIFFERENCES_MAX).collect()
    }
}

fn without_hash(name: &str) -> &str {
    if name.starts_with(REVISION_PREFIX) {
        REVISION_PREFIX
    } else {
        name
    }
}

/// Whether the operator keeps this object although the spec no longer needs it.
fn is_left_over(world: &World, plural: &str, object: &Value) -> bool {
    let spec = &world.cluster()["spec"];
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let is_mounted = |secret: &str| {
        let mut users = world.list("pods").chain(world.list("daemonsets"));
        users.any(|user| user["spec"].to_string().contains(secret))
    };

    match plural {
        // The volume of a removed agent.
        "persistentvolumeclaims" => world
            .get("pods", name.trim_start_matches("data-"))
            .is_none(),
        // The operator's default ServiceAccount, after the spec has named another one.
        "serviceaccounts" => name == PLACE.1 && spec["serviceAccountName"].is_string(),
        // Credentials, after the last client is gone or all security features are off.
        "secrets" if name == "demo-security" => !is_mounted("demo-server-secure"),
        "secrets" => name.ends_with("-secure") && !is_mounted(name),
        // The clients' StatefulSet without replicas, and its configuration.
        "statefulsets" | "configmaps" => {
            object["metadata"]["labels"][ROLE] == "client" && spec["clients"] == 0
        }
        _ => false,
    }
}
