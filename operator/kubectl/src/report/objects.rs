//! Reads the Kubernetes objects of a cluster.

use std::collections::BTreeSet;
use std::io;

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    ConfigMap, Event, Node, PersistentVolumeClaim, Pod, Service, ServiceAccount,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ApiResource, DynamicObject, ListParams, TypeMeta};
use kube::{Api, ResourceExt as _};
use serde_json::Value;

use super::super::read::KubeContext;
use super::ReadError;
use super::collect::{Collector, bounded};
use operator_api::crd::{
    ConsulCatalogSync, ConsulCluster, ConsulRestore, ConsulSnapshot, ConsulSnapshotSchedule,
};
use operator_api::names;
use operator_backup::JOB;
use operator_consul_objects::ObjectKind;

/// Maximum number of objects of a kind, and the page size of a list request.
const OBJECTS_MAX: usize = 2000;
const PAGE: u32 = 500;

/// Objects of one kind.
pub(super) type Objects = (ApiResource, Vec<Value>);

impl Collector<'_> {
    /// The ConsulCluster, and the other custom resources that name it.
    pub(super) async fn custom_resources(&mut self) -> Vec<Objects> {
        let own = self.cluster.name_any();
        // Read the resource again, because `self.cluster` lacks the fields that this release does not know.
        let api = self.context.stored::<ConsulCluster>();
        let cluster = match bounded(api.get(&own)).await {
            Ok(cluster) => serde_json::to_value(cluster).into_iter().collect(),
            Err(why) => {
                self.gap(format!("ConsulCluster {own}: {why}"));
                Vec::new()
            }
        };
        let mut found = vec![(ApiResource::erase::<ConsulCluster>(&()), cluster)];
        let backups = [
            ApiResource::erase::<ConsulSnapshotSchedule>(&()),
            ApiResource::erase::<ConsulSnapshot>(&()),
            ApiResource::erase::<ConsulRestore>(&()),
        ];
        let consul_objects = ObjectKind::ALL.map(ObjectKind::resource);
        let sync = ApiResource::erase::<ConsulCatalogSync>(&());
        for resource in backups.into_iter().chain(consul_objects).chain([sync]) {
            let mut objects = self.list(&resource, ListParams::default()).await;
            objects.retain(|object| object["spec"]["cluster"].as_str() == Some(own.as_str()));
            found.push((resource, objects));
        }
        found
    }

    /// Adds the objects of the cluster. Returns its pods.
    pub(super) async fn objects(&mut self, custom: Vec<Objects>) -> io::Result<Vec<Pod>> {
        let own = self.cluster.name_any();
        let labelled = ListParams::default().labels(&names::selector(&own));
        let mut all = custom;
        for resource in [
            ApiResource::erase::<StatefulSet>(&()),
            ApiResource::erase::<DaemonSet>(&()),
            ApiResource::erase::<PersistentVolumeClaim>(&()),
            ApiResource::erase::<Service>(&()),
            ApiResource::erase::<ServiceAccount>(&()),
            ApiResource::erase::<ConfigMap>(&()),
            ApiResource::erase::<PodDisruptionBudget>(&()),
            ApiResource::erase::<NetworkPolicy>(&()),
        ] {
            let objects = self.list(&resource, labelled.clone()).await;
            all.push((resource, objects));
        }

        // Jobs are owned by the custom resources, and their pods by the Jobs.
        let of_jobs = ListParams::default().labels(JOB);
        let job = ApiResource::erase::<Job>(&());
        let pod = ApiResource::erase::<Pod>(&());
        let owners = uids(all.iter().flat_map(|(_, objects)| objects));
        let mut jobs = self.list(&job, of_jobs.clone()).await;
        jobs.retain(|job| has_owner(job, &owners));
        let mut pods = self.list(&pod, labelled).await;
        if !jobs.is_empty() {
            let owners = uids(&jobs);
            let found = self.list(&pod, of_jobs).await;
            pods.extend(found.into_iter().filter(|pod| has_owner(pod, &owners)));
        }
        let typed = pods.iter().filter_map(read_pod).collect();
        let used_nodes = strings(&pods, "/spec/nodeName");
        all.extend([(job, jobs), (pod, pods)]);

        let event = ApiResource::erase::<Event>(&());
        let names: BTreeSet<String> = all
            .iter()
            .flat_map(|(resource, objects)| {
                let names = strings(objects, "/metadata/name").into_iter();
                names.map(move |name| format!("{}/{name}", resource.kind))
            })
            .collect();
        let mut events = self.list(&event, ListParams::default()).await;
        events.retain(|event| is_about(event, &names, &own));
        all.push((event, events));

        // A user who is limited to one namespace may read neither nodes nor StorageClasses.
        let node = ApiResource::erase::<Node>(&());
        let mut nodes = self.list_in(None, &node, ListParams::default()).await;
        nodes.retain(|node| has_name(node, &used_nodes));
        nodes.iter_mut().for_each(trim_node);
        all.push((node, nodes));
        let class = ApiResource::erase::<StorageClass>(&());
        let mut classes = self.list_in(None, &class, ListParams::default()).await;
        classes.iter_mut().for_each(trim_storage_class);
        all.push((class, classes));

        for (resource, objects) in all {
            self.add_objects(&format!("objects/{}.yaml", resource.plural), objects)?;
        }
        Ok(typed)
    }

    /// Objects in the namespace of the cluster.
    async fn list(&mut self, resource: &ApiResource, params: ListParams) -> Vec<Value> {
        let context = self.context;
        self.list_in(Some(&context.namespace), resource, params)
            .await
    }

    /// Lists objects in a namespace, or in all namespaces. A failure is recorded as a gap.
    pub(super) async fn list_in(
        &mut self,
        namespace: Option<&str>,
        resource: &ApiResource,
        params: ListParams,
    ) -> Vec<Value> {
        let plural = &resource.plural;
        let listed = pages(self.context, namespace, resource, params).await;
        match listed.as_ref().map(Vec::len) {
            Ok(..OBJECTS_MAX) => {}
            Ok(count) => self.gap(format!("{plural}: only the first {count} were read")),
            Err(why) => self.gap(format!("{plural}: {why}")),
        }
        listed.unwrap_or_default()
    }

    /// Adds objects as YAML documents.
    pub(super) fn add_objects(&mut self, file: &str, objects: Vec<Value>) -> io::Result<()> {
        let mut text = String::new();
        for mut object in objects {
            self.redactor.json(&mut object);
            text.push_str("---\n");
            text.push_str(&serde_yaml::to_string(&object).map_err(io::Error::other)?);
        }
        if text.is_empty() {
            Ok(())
        } else {
            self.archive.add(file, &text)
        }
    }
}

/// Lists objects page by page.
pub(super) async fn pages(
    context: &KubeContext,
    namespace: Option<&str>,
    resource: &ApiResource,
    mut params: ListParams,
) -> Result<Vec<Value>, ReadError> {
    let client = context.client.clone();
    let api: Api<DynamicObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client, namespace, resource),
        None => Api::all_with(client, resource),
    };
    params.limit = Some(PAGE);
    let mut objects = Vec::new();
    loop {
        let page = bounded(api.list(&params)).await?;
        for mut object in page.items {
            // Elements of a list do not contain their type.
            object.types = Some(TypeMeta {
                api_version: resource.api_version.clone(),
                kind: resource.kind.clone(),
            });
            objects.push(serde_json::to_value(object)?);
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() || objects.len() >= OBJECTS_MAX {
            return Ok(objects);
        }
    }
}

/// Whether the pod runs a server.
pub(super) fn is_server(pod: &Pod) -> bool {
    let role = pod.labels().get(names::ROLE);
    role.is_some_and(|role| role == "server")
}

pub(super) fn read_pod(object: &Value) -> Option<Pod> {
    serde_json::from_value(object.clone()).ok()
}

/// The distinct strings at this JSON pointer.
pub(super) fn strings<'a>(
    objects: impl IntoIterator<Item = &'a Value>,
    pointer: &str,
) -> BTreeSet<String> {
    let texts = objects
        .into_iter()
        .filter_map(|object| object.pointer(pointer)?.as_str());
    texts.map(str::to_owned).collect()
}

fn uids<'a>(objects: impl IntoIterator<Item = &'a Value>) -> BTreeSet<String> {
    strings(objects, "/metadata/uid")
}

fn has_name(object: &Value, names: &BTreeSet<String>) -> bool {
    let name = object["metadata"]["name"].as_str();
    name.is_some_and(|name| names.contains(name))
}

/// Whether one of these UIDs owns the object.
fn has_owner(object: &Value, uids: &BTreeSet<String>) -> bool {
    let owners = object["metadata"]["ownerReferences"].as_array();
    !strings(owners.into_iter().flatten(), "/uid").is_disjoint(uids)
}

/// Whether an Event is about one of these objects, given by kind and name, or about a pod or claim of the cluster that no
/// longer exists.
fn is_about(event: &Value, names: &BTreeSet<String>, cluster: &str) -> bool {
    let Some(name) = event["involvedObject"]["name"].as_str() else {
        return false;
    };
    let agents = [names::server(cluster), names::client(cluster)];
    let is_agent = |set: &String| {
        let pod = name.strip_prefix("data-").unwrap_or(name);
        names::number(set, pod).is_some()
    };
    let kind = event["involvedObject"]["kind"].as_str().unwrap_or_default();
    names.contains(&format!("{kind}/{name}")) || agents.iter().any(is_agent)
}

/// Removes the image list from a Node, because that list is longer than the rest of the object.
fn trim_node(node: &mut Value) {
    if let Some(status) = node["status"].as_object_mut() {
        status.remove("images");
    }
}

/// Removes the settings of the storage driver, which may contain credentials under any name.
fn trim_storage_class(class: &mut Value) {
    if let Some(class) = class.as_object_mut() {
        class.remove("parameters");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_of_a_cluster_include_those_of_pods_and_claims_that_are_gone() {
        let names = ["ConsulCluster/demo", "Job/nightly-save-1a2b"].map(str::to_owned);
        let names = BTreeSet::from(names);
        for (kind, name, expected) in [
            ("ConsulCluster", "demo", true),
            ("Deployment", "demo", false),
            ("Job", "nightly-save-1a2b", true),
            ("Pod", "demo-server-4", true),
            ("PersistentVolumeClaim", "data-demo-server-4", true),
            ("Pod", "demo-client-0", true),
            ("ConsulCluster", "demo-2", false),
            ("Pod", "demo-2-server-0", false),
        ] {
            let event = json!({"involvedObject": {"kind": kind, "name": name}});
            assert_eq!(is_about(&event, &names, "demo"), expected, "{name}");
        }
    }
}
