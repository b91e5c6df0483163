//! Distinguishes a cluster's objects from foreign objects with the same names. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::object::Kind;
use super::{Error, names};
use operator_api::crd::ConsulCluster;
use operator_plan::problem::{Blocks, Problem};

/// Annotation of Helm: name of the release that installed an object.
const HELM_RELEASE: &str = "meta.helm.sh/release-name";

/// The identity of a ConsulCluster, without its spec and status.
#[derive(Debug, Clone)]
pub struct Owner {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    uid: Option<String>,
}

/// The owner of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ownership {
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

impl Owner {
    /// The owner with this metadata.
    pub fn new(cluster: &ObjectMeta) -> Self {
        Owner {
            namespace: cluster.namespace.clone().unwrap_or_default(),
            name: cluster.name.clone().unwrap_or_default(),
            uid: cluster.uid.clone(),
        }
    }

    /// Whether the object has the cluster as its controller. Only such objects are deleted.
    pub fn controls(&self, object: &ObjectMeta) -> bool {
        self.uid.is_some() && controller(object).map(|owner| &owner.uid) == self.uid.as_ref()
    }

    /// Determines the owner of an object that has the name of one of the cluster's objects.
    pub fn ownership(&self, object: &ObjectMeta) -> Ownership {
        if self.controls(object) {
            return Ownership::Ours;
        }

        if let Some(owner) = controller(object) {
            let is_cluster = owner.kind == "ConsulCluster"
                && owner.api_version.starts_with("consulcluster.dev/");
            return if is_cluster && owner.name == self.name {
                Ownership::Earlier
            } else {
                Ownership::Foreign(Some(format!("{} {}", owner.kind, owner.name)))
            };
        }

        // An object with the cluster's labels and no controller belongs to this cluster. That covers the Secret and the volumes that
        // outlive a resource, objects restored from a backup, and objects that were orphaned when their resource was deleted.
        let labels = object.labels.as_ref();
        if labels.is_some_and(|labels| names::marks(labels, &self.name)) {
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
    pub fn check(&self, kind: Kind, found: &ObjectMeta) -> Result<(), Error> {
        let name = found.name.as_deref().unwrap_or_default();
        let object = format!("{kind:?} {name}");
        match self.ownership(found) {
            Ownership::Ours => Ok(()),
            Ownership::Earlier => Err(Error::Changed(format!(
                "{object} still belongs to an earlier ConsulCluster {}",
                self.name
            ))),
            Ownership::Foreign(owner) => {
                let blocks = kind.blocks(name, &self.name);
                Err(Problem::foreign_object(object, owner.as_deref(), blocks).into())
            }
        }
    }

    /// The problem of an object that the API server refuses with this message.
    pub fn refused(&self, kind: Kind, name: &str, refusal: &str) -> Problem {
        let blocks = kind.blocks(name, &self.name);
        Problem::refused(format!("{kind:?} {name}"), refusal, blocks)
    }

    /// Converts the error of a request for one object. A lasting refusal becomes [`Error::Impossible`], so that it does not block
    /// other objects.
    pub fn about(&self, kind: Kind, name: &str, error: Error) -> Error {
        match error.refusal() {
            Some(refusal) => Error::from(Problem {
                is_permanent: error.is_permanent(),
                ..self.refused(kind, name, refusal)
            }),
            None => error,
        }
    }
}

/// The owner name, `NAMESPACE/NAME`, that is recorded on claims and volumes.
pub fn volume_owner(namespace: &str, cluster: &str) -> String {
    format!("{namespace}/{cluster}")
}

/// Returns a problem if this Service, which has the name of one of the cluster's Services, has another owner.
pub fn foreign_service(service: &ObjectMeta, cluster: &ConsulCluster) -> Option<Problem> {
    let Ownership::Foreign(owner) = Owner::new(&cluster.metadata).ownership(service) else {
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
pub fn is_usable_claim(claim: &ObjectMeta, cluster: &str) -> bool {
    let labels = claim.labels.clone().unwrap_or_default();
    labels.is_empty() || labels.get(names::CLUSTER).map(String::as_str) == Some(cluster)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const UID: &str = "u1";

    fn parse(metadata: serde_json::Value) -> ObjectMeta {
        serde_json::from_value(metadata).unwrap()
    }

    fn cluster() -> Owner {
        Owner::new(&parse(json!({"name": "demo", "uid": UID})))
    }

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
            assert_eq!(cluster().ownership(&found), expected, "{kind} {name}");
            assert_eq!(cluster().controls(&found), uid == UID);
        }
    }

    #[test]
    fn object_without_a_controller_belongs_to_the_cluster_whose_labels_it_has() {
        let ours = parse(json!({"labels": names::labels("demo")}));
        assert_eq!(cluster().ownership(&ours), Ownership::Ours);
        assert!(
            !cluster().controls(&ours),
            "only controlled objects are deleted"
        );
        for strange in [
            json!({}),
            json!({"labels": {"app": "demo"}}),
            json!({"labels": {names::CLUSTER: "demo"}}),
            json!({"labels": names::labels("other")}),
        ] {
            let found = cluster().ownership(&parse(strange.clone()));
            assert_eq!(found, Ownership::Foreign(None), "{strange}");
        }
        let helm = parse(json!({"annotations": {HELM_RELEASE: "shop"}}));
        let release = Ownership::Foreign(Some("Helm release shop".into()));
        assert_eq!(cluster().ownership(&helm), release);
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
