//! The RBAC rules of the operator and of the users of its resources. `operator rbac` prints them,
//! and the chart and the manifests use the same ones.

use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule, Role};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use operator_api::typed;

/// Name of the roles.
pub const NAME: &str = "consul-operator";

const READ: [&str; 3] = ["get", "list", "watch"];
const MANAGE: [&str; 6] = ["get", "list", "watch", "create", "patch", "delete"];

/// The custom resources.
const CUSTOM: [&str; 10] = [
    "consulclusters",
    "consulsnapshots",
    "consulsnapshotschedules",
    "consulrestores",
    "consulconfigentries",
    "consulaclpolicies",
    "consulaclroles",
    "consulacltokens",
    "consulauthmethods",
    "consulcatalogsyncs",
];

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> PolicyRule {
    let owned = |list: &[&str]| list.iter().map(|&text| text.to_owned()).collect::<Vec<_>>();
    PolicyRule {
        api_groups: Some(vec![group.to_owned()]),
        resources: Some(owned(resources)),
        verbs: owned(verbs),
        ..PolicyRule::default()
    }
}

/// A rule for custom resources.
fn custom_rule(resources: &[&str], verbs: &[&str]) -> PolicyRule {
    rule("consulcluster.dev", resources, verbs)
}

/// Rules for every watched namespace.
pub fn rules() -> Vec<PolicyRule> {
    let with = |more: &[&'static str]| [&READ[..], more].concat();
    vec![
        custom_rule(&["consulclusters"], &READ),
        custom_rule(&["consulclusters/status"], &["update"]),
        // Required for `blockOwnerDeletion` where the API server checks it, for example on
        // OpenShift.
        custom_rule(&["consulclusters/finalizers"], &["update"]),
        // Snapshots. Schedules create snapshots and delete old ones, and `restoreFrom` creates and
        // replaces a restore. Only the pods of the Jobs read the credentials of the storage.
        custom_rule(&["consulsnapshots"], &MANAGE),
        custom_rule(&["consulsnapshotschedules"], &READ),
        custom_rule(&["consulrestores"], &with(&["create", "delete"])),
        custom_rule(
            &[
                "consulsnapshots/status",
                "consulsnapshotschedules/status",
                "consulrestores/status",
                "consulsnapshots/finalizers",
                "consulrestores/finalizers",
            ],
            &["update"],
        ),
        // Config entries and ACL objects. `patch` is needed for their finalizers, which are part of the resource.
        custom_rule(
            &[
                "consulconfigentries",
                "consulaclpolicies",
                "consulaclroles",
                "consulacltokens",
                "consulauthmethods",
            ],
            &with(&["patch"]),
        ),
        custom_rule(
            &[
                "consulconfigentries/status",
                "consulaclpolicies/status",
                "consulaclroles/status",
                "consulacltokens/status",
                "consulauthmethods/status",
                "consulacltokens/finalizers",
            ],
            &["update"],
        ),
        // `spec.catalogSync` creates a ConsulCatalogSync. Without `catalog_sync_rules`, its status reports the missing
        // permissions.
        custom_rule(
            &["consulcatalogsyncs"],
            &with(&["create", "update", "patch", "delete"]),
        ),
        custom_rule(&["consulcatalogsyncs/status"], &["update"]),
        rule("batch", &["jobs"], &MANAGE),
        rule("apps", &["statefulsets", "daemonsets"], &MANAGE),
        // Needed to set `currentRevision`, the revision of a pod that is recreated before its turn in a rollout.
        rule("apps", &["statefulsets/status"], &["patch"]),
        // `patch` is needed to label and annotate running servers, for example after an in-place resize.
        rule("", &["pods"], &with(&["patch", "delete"])),
        rule("", &["pods/log"], &["get"]),
        rule("", &["pods/resize"], &["patch"]),
        rule("", &["pods/eviction"], &["create"]),
        // A volume claim is only deleted to replace a lost server, if the spec allows that.
        rule("", &["persistentvolumeclaims"], &MANAGE),
        rule("", &["configmaps"], &MANAGE),
        // The clusters' Secrets and those that a spec refers to. They are never listed, watched or deleted, but OpenShift
        // requires `delete` to change an object's owner.
        rule("", &["secrets"], &["get", "create", "patch", "delete"]),
        rule("", &["services"], &MANAGE),
        rule("", &["serviceaccounts"], &MANAGE),
        rule("policy", &["poddisruptionbudgets"], &MANAGE),
        rule("networking.k8s.io", &["networkpolicies"], &MANAGE),
        // Events say why the StatefulSet controller failed to create pods.
        rule("", &["events"], &["list"]),
        rule("events.k8s.io", &["events"], &["create", "patch"]),
    ]
}

/// Additional rules that catalog sync needs in every watched namespace.
pub fn catalog_sync_rules() -> Vec<PolicyRule> {
    let verbs = ["list", "watch", "create", "patch", "delete"];
    vec![
        rule("discovery.k8s.io", &["endpointslices"], &verbs),
        rule("networking.k8s.io", &["ingresses"], &["list", "watch"]),
    ]
}

/// The cluster-scoped rules that catalog sync needs: node addresses for NodePort Services, and the UID that identifies the
/// Kubernetes cluster.
pub fn catalog_sync_role() -> ClusterRole {
    let identity = PolicyRule {
        resource_names: Some(vec!["kube-system".to_owned()]),
        ..rule("", &["namespaces"], &["get"])
    };
    ClusterRole {
        metadata: metadata(&format!("{NAME}-catalog-sync"), None),
        rules: Some(vec![rule("", &["nodes"], &["list", "watch"]), identity]),
        aggregation_rule: None,
    }
}

fn metadata(name: &str, namespace: Option<&str>) -> ObjectMeta {
    typed! { ObjectMeta { name, namespace: namespace.map(str::to_owned) } }
}

fn namespaced_rules(proxy: bool) -> Vec<PolicyRule> {
    let mut rules = rules();
    if proxy {
        // Access to agents through the API server, for an operator outside of the Kubernetes cluster.
        let verbs = ["get", "create", "update", "delete"];
        rules.push(rule("", &["pods/proxy"], &verbs));
    }
    rules
}

/// The rules for all namespaces.
pub fn cluster_role(proxy: bool) -> ClusterRole {
    let mut rules = namespaced_rules(proxy);
    // Namespaces request a CA ConfigMap with a label.
    rules.push(rule("", &["namespaces"], &["list", "watch"]));
    // Needed for the zones of the servers, and to check whether a server's node is lost and whether its volume can move.
    rules.push(rule("", &["nodes"], &["get", "list"]));
    rules.push(rule("", &["persistentvolumes"], &["get"]));
    ClusterRole {
        metadata: metadata(NAME, None),
        rules: Some(rules),
        aggregation_rule: None,
    }
}

/// The rules for one namespace.
pub fn role(namespace: &str, proxy: bool) -> Role {
    let mut rules = namespaced_rules(proxy);
    // In a Role, this covers only the Role's own namespace. The operator removes its finalizers when that is deleted.
    rules.push(rule("", &["namespaces"], &["get"]));
    Role {
        metadata: metadata(NAME, Some(namespace)),
        rules: Some(rules),
    }
}

/// The rules in the operator's own namespace: the Lease for the leader election, and noticing that this namespace is deleted.
pub fn lease_role(namespace: &str) -> Role {
    let verbs = ["get", "create", "update"];
    Role {
        metadata: metadata(&format!("{NAME}-lease"), Some(namespace)),
        rules: Some(vec![
            rule("coordination.k8s.io", &["leases"], &verbs),
            rule("", &["namespaces"], &["get"]),
        ]),
    }
}

/// Adds the custom resources to the roles that Kubernetes gives to users of a namespace.
///
/// `edit` includes restores, `spec.recovery` and ACL tokens: its holders can already delete the volumes
/// and read the management token.
pub fn user_roles() -> [ClusterRole; 2] {
    let role = |name: &str, added_to: &[&str], verbs: &[&str], scale_verbs: &[&str]| {
        let scale = custom_rule(&["consulclusters/scale"], scale_verbs);
        let labels = added_to.iter().map(|role| {
            let label = format!("rbac.authorization.k8s.io/aggregate-to-{role}");
            (label, "true".to_owned())
        });
        ClusterRole {
            metadata: ObjectMeta {
                labels: Some(labels.collect()),
                ..metadata(&format!("{NAME}-{name}"), None)
            },
            rules: Some(vec![custom_rule(&CUSTOM, verbs), scale]),
            aggregation_rule: None,
        }
    };
    let write = ["create", "update", "patch", "delete", "deletecollection"];
    // Kubernetes adds `view` to `edit`, and `edit` to `admin`.
    [
        role("view", &["view"], &READ, &["get"]),
        role("edit", &["edit", "admin"], &write, &["update", "patch"]),
    ]
}
