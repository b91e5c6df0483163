//! Typed Kubernetes objects whose pod spec also contains raw JSON from the user.
//!
//! Sidecars, volumes and the like may have fields that `k8s-openapi` does not know. They must reach
//! the API server and the revision hash as the user wrote them. So each typed list holds one
//! placeholder without a name, which serialization replaces by the user's elements.

use operator_api::crd::KubernetesObject;
use operator_api::k8s::types::{Container, ObjectMeta, PodSpec, PodTemplateSpec};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

/// A pod template or a workload, with the parts of its pod that are passed through.
#[derive(Debug, Clone, PartialEq)]
pub struct Manifest<T> {
    /// The operator's own fields, and the placeholders.
    pub typed: T,
    /// The replacements for the placeholders.
    pub user: UserParts,
}

/// A pod template, whose first container runs the agent.
pub type Template = Manifest<PodTemplateSpec>;

/// The parts of a pod that are passed through.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct UserParts {
    pub(super) env: Vec<KubernetesObject>,
    pub(super) volume_mounts: Vec<KubernetesObject>,
    pub(super) volumes: Vec<KubernetesObject>,
    pub(super) init_containers: Vec<KubernetesObject>,
    pub(super) sidecars: Vec<KubernetesObject>,
    /// The affinity of clients. Its placeholder is an empty affinity.
    pub affinity: Option<KubernetesObject>,
}

impl<T> Manifest<T> {
    /// An object without placeholders, such as one that was read from the API server.
    pub fn new(typed: T) -> Self {
        let user = UserParts::default();
        Manifest { typed, user }
    }

    /// Converts the typed part, for example from a template to its workload.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Manifest<U> {
        Manifest {
            typed: convert(self.typed),
            user: self.user,
        }
    }
}

impl<T: Serialize> Manifest<T> {
    /// The complete object.
    pub fn to_json(&self) -> Value {
        self.user.fill_in(json!(self.typed))
    }
}

impl<T: Serialize> Serialize for Manifest<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_json().serialize(serializer)
    }
}

impl Template {
    /// The pod's metadata.
    pub fn metadata(&mut self) -> &mut ObjectMeta {
        self.typed.metadata.get_or_insert_default()
    }

    /// The pod's spec.
    pub fn pod(&mut self) -> &mut PodSpec {
        self.typed.spec.get_or_insert_default()
    }

    /// The agent's container.
    pub fn agent(&mut self) -> &mut Container {
        &mut self.pod().containers[0]
    }
}

impl UserParts {
    /// Replaces the placeholders in a serialized pod template or workload.
    pub fn fill_in(&self, mut object: Value) -> Value {
        let pod = match object.pointer_mut("/spec/template/spec") {
            Some(pod) => pod,
            None => &mut object["spec"],
        };
        for (path, elements) in [
            ("/containers/0/env", &self.env),
            ("/containers/0/volumeMounts", &self.volume_mounts),
            ("/containers", &self.sidecars),
            ("/initContainers", &self.init_containers),
            ("/volumes", &self.volumes),
        ] {
            if let Some(Value::Array(list)) = pod.pointer_mut(path)
                && let Some(index) = list.iter().position(|element| element["name"] == "")
            {
                list.splice(index..=index, elements.iter().cloned().map(Value::Object));
            }
        }

        if let Some(affinity) = &self.affinity
            && pod["affinity"] == json!({})
        {
            pod["affinity"] = json!(affinity);
        }
        object
    }
}

/// Appends the placeholder for `elements` to a list, and returns them for [`UserParts`].
pub(super) fn reserve<T: Default>(
    list: &mut Vec<T>,
    elements: &[KubernetesObject],
) -> Vec<KubernetesObject> {
    if !elements.is_empty() {
        list.push(T::default());
    }
    elements.to_vec()
}
