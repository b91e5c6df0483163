//! What a chart has led to, in a form that does not depend on the way there.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::script::Chart;
use crate::fake_kube::{PLACE, World};

/// Fields that differ between any two installations, with everything in them.
const UNIQUE: &[&str] = &[
    // Kubernetes assigns these.
    "controller-revision-hash",
    "creationTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "status",
    "uid",
    // Consul assigns these, or replaces them.
    "AccessorID",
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

/// Fields that show a cluster's past, with everything in them.
const HISTORIC: &[&str] = &[
    // Kubernetes refuses changes. The claims themselves are compared.
    "volumeClaimTemplates",
    // The operator's records of earlier revisions and restarts.
    "consulcluster.dev/checked",
    "consulcluster.dev/relabeled-revision",
    "consulcluster.dev/reload",
    "consulcluster.dev/resizable-revisions",
    "consulcluster.dev/stop-lock",
    // The number of token rotations, and the hash of a template that includes it.
    "consulcluster.dev/revision",
    "consulcluster.dev/token-serial",
];

/// The ConfigMap of a revision has this name, followed by a hash that depends on the cluster's past.
const REVISION_PREFIX: &str = "demo-config-";

/// Limit for the report of a failed seed.
const DIFFERENCES_MAX: usize = 20;

/// Every value of the objects in Kubernetes and Consul, and of the files that the agents have loaded, by its path.
pub(super) struct Outcome(BTreeMap<String, Value>);

impl Outcome {
    pub(super) fn of(world: &mut World, chart: &Chart) -> Self {
        let mut outcome = Outcome(BTreeMap::new());
        let mut revisions = BTreeMap::new();
        for ((plural, name), object) in &world.objects {
            if is_left_over(world, plural, name) {
                continue;
            }
            let mut path = format!("{plural}/{}", without_hash(name));
            if name.starts_with(REVISION_PREFIX) {
                // Numbered within its role, so that the ConfigMap of an old revision shows.
                let role = object["metadata"]["labels"]["consulcluster.dev/role"].to_string();
                let count = revisions.entry(role.clone()).or_insert(0);
                *count += 1;
                path += &format!("/{role}/{count}");
            }
            outcome.add(path, object);
            if let Some(files) = world.loaded_files(object) {
                outcome.add(format!("files/{name}"), files);
            }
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
            _ if has_unique_value(&path) => {
                self.0.insert(path, json!("any value"));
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

/// Secrets are random, and the cloud chooses the addresses of load balancers.
fn has_unique_value(path: &str) -> bool {
    let is_unique = path.starts_with("secrets/") || path.starts_with("configmaps/demo-addresses ");
    is_unique && path.contains(" data ")
}

/// Whether the object is meant to outlast its use.
fn is_left_over(world: &World, plural: &str, name: &str) -> bool {
    match plural {
        // The volume of a removed agent is retained.
        "persistentvolumeclaims" => world
            .get("pods", name.trim_start_matches("data-"))
            .is_none(),
        // The operator keeps its own ServiceAccount when the spec names another one.
        "serviceaccounts" => {
            name == PLACE.1 && world.cluster()["spec"]["serviceAccountName"].is_string()
        }
        // The operator deletes no Secret when the last client goes, or a security feature is turned off.
        "secrets" => name.ends_with("-secure") && !is_mounted(world, name),
        _ => false,
    }
}

fn is_mounted(world: &World, secret: &str) -> bool {
    let mut workloads = world.list("statefulsets").chain(world.list("daemonsets"));
    workloads.any(|workload| workload["spec"]["template"].to_string().contains(secret))
}
