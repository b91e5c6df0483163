//! Distinguishes a cluster's objects from foreign objects with the same names. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::objects::Kind;
use super::{Error, names};
use operator_api::crd::ConsulCluster;
use operator_plan::problem::{Blocks, Problem};

/// Annotation of Helm: name of the release that installed an object.
const HELM_RELEASE: &str = "meta.helm.sh/release-name";

/// The owner of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ownership {
    /// This cluster.
    Ours,
    /// An earlier ConsulCluster with the same name. Kubernetes is about to delete the object.
    Earlier,
    /// Another owner, with its kind and name if the object's metadata has them.
    Foreign(Option<String>),
}

fn controller(object: &ObjectMeta) -> Option<&OwnerReference> {
    let mut owners = object.owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true))
}

/// Whether the object has the cluster as its controller. Only such objects are deleted.
pub(super) fn is_controlled(object: &ObjectMeta, cluster: &ConsulCluster) -> bool {
    let uid = cluster.metadata.uid.as_ref();
    uid.is_some() && controller(object).map(|owner| &owner.uid) == uid
}

/// Determines the owner of an object that has the name of one of the cluster's objects.
pub(super) fn ownership(object: &ObjectMeta, cluster: &ConsulCluster) -> Ownership {
    if is_controlled(object, cluster) {
        return Ownership::Ours;
    }

    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    if let Some(owner) = controller(object) {
        let is_cluster =
            owner.kind == "ConsulCluster" && owner.api_version.starts_with("consulcluster.dev/");
        return if is_cluster && owner.name == name {
            Ownership::Earlier
        } else {
            Ownership::Foreign(Some(format!("{} {}", owner.kind, owner.name)))
        };
    }

    // An object with the cluster's labels and no controller belongs to this cluster. That covers the Secret and the volumes that
    // outlive a resource, objects restored from a backup, and objects that were orphaned when their resource was deleted.
    if object
        .labels
        .as_ref()
        .is_some_and(|labels| names::marks(labels, name))
    {
        return Ownership::Ours;
    }

    let release = object
        .annotations
        .as_ref()
        .and_then(|all| all.get(HELM_RELEASE));
    Ownership::Foreign(release.map(|release| format!("Helm release {release}")))
}

/// Checks that an existing object belongs to this cluster.
///
/// # Errors
/// The object has another owner, or belongs to an earlier ConsulCluster of the same name and is about to be deleted. It must not
/// be used in either case.
pub(super) fn check(
    cluster: &ConsulCluster,
    kind: Kind,
    name: &str,
    found: &ObjectMeta,
) -> Result<(), Error> {
    let own = cluster.metadata.name.as_deref().unwrap_or_default();
    let object = format!("{kind:?} {name}");
    match ownership(found, cluster) {
        Ownership::Ours => Ok(()),
        Ownership::Earlier => Err(Error::Changed(format!(
            "{object} still belongs to an earlier ConsulCluster {own}"
        ))),
        Ownership::Foreign(owner) => {
            let blocks = kind.blocks(name, own);
            let problem = Problem::foreign_object(object, owner.as_deref(), blocks);
            Err(Error::Impossible(Box::new(problem)))
        }
    }
}

/// The owner name, `NAMESPACE/NAME`, that is recorded on claims and volumes.
pub(super) fn volume_owner(namespace: &str, cluster: &str) -> String {
    format!("{namespace}/{cluster}")
}

/// Returns a problem if this Service, which has the name of one of the cluster's Services, has another owner.
pub fn foreign_service(service: &ObjectMeta, cluster: &ConsulCluster) -> Option<Problem> {
    let Ownership::Foreign(owner) = ownership(service, cluster) else {
        return None;
    };
    let object = format!("Service {}", service.name.as_deref().unwrap_or_default());
    Some(Problem::foreign_object(
        object,
        owner.as_deref(),
        Blocks::Nothing,
    ))
}

/// Whether a server of the cluster may use this volume claim. A StatefulSet labels its claims, so a claim with other labels
/// belongs to another application. A claim without labels was created manually for the server.
pub(super) fn is_usable_claim(claim: &ObjectMeta, cluster: &str) -> bool {
    let labels = claim.labels.clone().unwrap_or_default();
    labels.is_empty() || labels.get(names::CLUSTER).map(String::as_str) == Some(cluster)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{UID, cluster, parse};

    fn owned_by(kind: &str, name: &str, uid: &str) -> ObjectMeta {
        let version = match kind {
            "ConsulCluster" => "consulcluster.dev/v1alpha1",
            _ => "apps/v1",
        };
        let owner = json!({"apiVersion": version, "kind": kind, "name": name, "uid": uid, "controller": true});
        parse(json!({"ownerReferences": [owner], "labels": names::labels("demo")}))
    }

    #[test]
    fn the_controller_reference_determines_the_owner() {
        let foreign = |owner: &str| Ownership::Foreign(Some(owner.into()));
        for (kind, name, uid, expected) in [
            ("ConsulCluster", "demo", UID, Ownership::Ours),
            ("ConsulCluster", "demo", "u0", Ownership::Earlier),
            (
                "ConsulCluster",
                "other",
                "u2",
                foreign("ConsulCluster other"),
            ),
            ("Deployment", "demo", "u3", foreign("Deployment demo")),
        ] {
            let found = owned_by(kind, name, uid);
            assert_eq!(ownership(&found, &cluster("{}")), expected, "{kind} {name}");
            assert_eq!(is_controlled(&found, &cluster("{}")), uid == UID);
        }
    }

    #[test]
    fn object_without_a_controller_belongs_to_the_cluster_whose_labels_it_has() {
        let ours = parse(json!({"labels": names::labels("demo")}));
        assert_eq!(ownership(&ours, &cluster("{}")), Ownership::Ours);
        assert!(
            !is_controlled(&ours, &cluster("{}")),
            "only controlled objects are deleted"
        );
        for strange in [
            json!({}),
            json!({"labels": {"app": "demo"}}),
            json!({"labels": {names::CLUSTER: "demo"}}),
            json!({"labels": names::labels("other")}),
        ] {
            let found = ownership(&parse(strange.clone()), &cluster("{}"));
            assert_eq!(found, Ownership::Foreign(None), "{strange}");
        }
        let helm = parse(json!({"annotations": {HELM_RELEASE: "shop"}}));
        let release = Ownership::Foreign(Some("Helm release shop".into()));
        assert_eq!(ownership(&helm, &cluster("{}")), release);
    }

    #[test]
    fn volumes_of_other_applications_are_not_used() {
        for (labels, usable) in [
            (json!({names::CLUSTER: "demo"}), true),
            (json!({}), true),
            (json!({names::CLUSTER: "other"}), false),
            (json!({"app": "shop"}), false),
        ] {
            let claim = parse(json!({"labels": labels}));
            assert_eq!(is_usable_claim(&claim, "demo"), usable, "{labels}");
        }
    }
}
