//! A sync's permissions in Kubernetes and in Consul, and the marks on the objects that it owns.

use super::{Blocker, Key, sha1_hex};
use operator_api::crd::{ConsulCatalogSyncSpec, SyncedServiceType, ToConsul, ToKubernetes};

/// The limits that the operator's administrator sets for syncs.
///
/// A sync acts with the operator's permissions, and everybody who may edit a namespace can create
/// one. So by default it does only what such a user could do anyway.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// Whether syncs run at all.
    pub is_enabled: bool,
    /// Namespaces whose syncs may use privileged features, such as access to other namespaces.
    pub trusted_namespaces: Vec<String>,
    /// The only namespace that the operator has permissions in, if it is restricted to one.
    pub watched_namespace: Option<String>,
}

impl Policy {
    /// Checks the spec of a sync in that namespace.
    ///
    /// # Errors
    /// The field that is not allowed, and how to allow it.
    pub fn permit(&self, namespace: &str, spec: &ConsulCatalogSyncSpec) -> Result<(), Blocker> {
        if !self.is_enabled {
            return Err(Blocker::stalled(
                "SyncDisabled",
                "catalog sync is turned off in the operator: set catalogSync.enabled=true in its Helm chart, or run it with --catalog-sync and the roles of `operator rbac --catalog-sync`",
            ));
        }

        let export = spec.to_consul.as_ref();
        let import = spec.to_kubernetes.as_ref();
        let reads_others =
            export.is_some_and(|to| only_namespace(to, namespace) != Some(namespace));
        let writes_other = import.is_some_and(|to| target_namespace(to, namespace) != namespace);
        let elsewhere = [
            (reads_others, "toConsul.namespaces names other namespaces"),
            (
                writes_other,
                "toKubernetes.namespace names another namespace",
            ),
        ];
        let first = |all: &[(bool, &'static str)]| {
            all.iter()
                .find(|(applies, _)| *applies)
                .map(|(_, what)| *what)
        };
        if let (Some(what), Some(watched)) = (first(&elsewhere), &self.watched_namespace) {
            let message = format!(
                "{what}, but the operator only watches {watched}: remove the field, or remove watchNamespace from the operator's Helm chart"
            );
            return Err(Blocker::stalled("NamespaceNotWatched", message));
        }

        let privileged = [
            (
                spec.external.is_some(),
                "external makes the operator connect to an address of your choice",
            ),
            // Kubernetes' role `edit` may not write EndpointSlices either (CVE-2021-25740).
            (
                import.is_some_and(|to| to.service_type == SyncedServiceType::ClusterIP),
                "toKubernetes.serviceType: ClusterIP writes EndpointSlices with any address",
            ),
        ];
        let is_trusted = self
            .trusted_namespaces
            .iter()
            .any(|trusted| trusted == namespace);
        match first(&elsewhere).or(first(&privileged)) {
            Some(what) if !is_trusted => {
                let message = format!(
                    "{what}, which is only allowed for a sync in a trusted namespace: add {namespace} to catalogSync.trustedNamespaces in the operator's Helm chart (--catalog-sync-trusted-namespaces)"
                );
                Err(Blocker::stalled("NamespaceNotTrusted", message))
            }
            _ => Ok(()),
        }
    }
}

/// The one namespace whose Services a sync in `own` registers. None if there are several.
pub fn only_namespace<'a>(settings: &'a ToConsul, own: &'a str) -> Option<&'a str> {
    match settings.namespaces.as_slice() {
        [] => Some(own),
        [only] if only != "*" => Some(only),
        _ => None,
    }
}

/// Whether a sync in `own` registers the Services of a namespace.
pub fn reads_namespace(settings: &ToConsul, own: &str, namespace: &str) -> bool {
    let has = |list: &[String], name: &str| list.iter().any(|listed| listed == name);
    match settings.namespaces.as_slice() {
        [] => namespace == own,
        list if has(list, "*") => !has(&settings.exclude_namespaces, namespace),
        list => has(list, namespace),
    }
}

/// The namespace in which a sync in `own` creates Services.
pub fn target_namespace<'a>(settings: &'a ToKubernetes, own: &'a str) -> &'a str {
    settings.namespace.as_deref().unwrap_or(own)
}

/// Identity of a sync among all syncs that share a catalog. It omits the resource's UID, so that a recreated resource finds its
/// instances.
pub fn owner(kubernetes_uid: &str, sync: &Key) -> String {
    format!("{kubernetes_uid}/{sync}")
}

/// Value of the owner label on a sync's Services and EndpointSlices. It is a hash, because namespace and name can be too long for
/// a label value.
pub fn label_value(sync: &Key) -> String {
    sha1_hex(&sync.to_string())[..16].to_owned()
}

/// The ACL policy and token that the operator creates for a sync with one of its clusters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclNames {
    /// Name of the policy.
    pub policy: String,
    /// Accessor ID of the token. It is not secret; Consul chooses the secret ID.
    pub accessor_id: String,
}

impl AclNames {
    /// Derives the names from the [`owner`], so that a crash cannot leave an untracked token behind.
    pub fn of(owner: &str) -> Self {
        let hex = sha1_hex(owner);
        let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &hex[range]);
        Self {
            policy: format!("catalog-sync-{}", &hex[..12]),
            accessor_id: parts.join("-"),
        }
    }
}

/// The minimal ACL rules that a sync needs.
pub fn acl_rules(spec: &ConsulCatalogSyncSpec) -> String {
    let mut rules = Vec::new();
    let services = match &spec.to_consul {
        Some(export) => {
            let node = &export.node_name;
            rules.push(format!("node {node:?} {{ policy = \"write\" }}"));
            if export.fail_after_seconds.is_some() {
                rules.push(format!("session {node:?} {{ policy = \"write\" }}"));
            }
            // The sync needs write access to all service names, because an annotation can give a Service any name.
            "write"
        }
        None => "read",
    };
    rules.push(format!("service_prefix \"\" {{ policy = {services:?} }}"));
    let import = spec.to_kubernetes.as_ref();
    if import.is_some_and(|to| to.service_type == SyncedServiceType::ClusterIP) {
        rules.push("node_prefix \"\" { policy = \"read\" }".to_owned());
    }
    rules.join("\n")
}
