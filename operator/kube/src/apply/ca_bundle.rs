//! Publishes the CA certificates in ConfigMaps: in the cluster's namespace, and in namespaces that request them.
//!
//! A namespace opts in with the label [`names::CA_OF`]. The spec cannot select namespaces, because its author could then plant a
//! CA in any namespace that the operator can write to.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, Patch};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use crate::objects::set_file;
use crate::{
    Error, Kube, delete_params, if_unchanged, ignore_not_found, names, patch_params, post_params,
};
use operator_api::crd::PodMetadata;
use operator_api::k8s::set_label;
use operator_api::k8s::types::{ConfigMap, Namespace};
use operator_api::typed;
use operator_plan::common_metadata;
use operator_plan::problem::Problem;
use operator_plan::security::ca_bundle::{self, Published};

const KEY: &str = "ca.crt";

/// Maximum number of namespaces that the status names.
const PROBLEMS_MAX: usize = 5;

/// Maximum number of copies written in one reconcile, so that thousands of namespaces do not delay a repair.
const WRITES_MAX: usize = 100;

/// A request that brings the ConfigMap of a namespace up to date.
enum Write {
    Create(Box<ConfigMap>),
    Patch(Value),
    Delete { uid: Option<String> },
}

fn text_of(map: &ConfigMap) -> &str {
    map.data
        .as_ref()
        .and_then(|data| data.get(KEY))
        .map_or("", String::as_str)
}

/// Turns any API server rejection into a problem, so that a failing webhook in another namespace does not block the cluster.
fn to_problem(name: &str, error: Error, remedy: &str) -> Result<Problem, Error> {
    let problem = error.status().map(|status| {
        Problem::ca_not_published(format!("ConfigMap {name}"), &status.message, remedy)
    });
    problem.ok_or(error)
}

impl Kube {
    /// Creates, updates and deletes the CA ConfigMaps. Returns problems for those that could not be written.
    pub(crate) async fn publish_authorities(&self) -> Result<Vec<Problem>, Error> {
        let name = names::ca_bundle(&self.name);
        let text = self
            .cluster
            .spec
            .ca_bundle()
            .and(self.secrets.as_ref())
            .map(ca_bundle::text);
        if text.is_none() && self.objects.config_map(&name).is_none() {
            return Ok(Vec::new());
        }

        let remedy = "let the operator list Namespaces and ConfigMaps";
        let live = match self.live_bundles().await {
            Ok(live) => live,
            Err(error) => return Ok(vec![to_problem(&name, error, remedy)?]),
        };
        let (wanted, list_error) = self.bundle_namespaces(&live).await;

        let due = |namespace: &String| {
            let text = if wanted.contains(namespace) {
                text.as_deref()
            } else {
                None
            };
            let write = self.due_write(namespace, live.get(namespace), text)?;
            Some((namespace.clone(), write))
        };
        let mut namespaces: BTreeSet<_> = live.keys().chain(&wanted).collect();
        namespaces.remove(&self.namespace);
        let mut writes: Vec<_> = namespaces.into_iter().filter_map(due).collect();

        let mut problems = Vec::new();
        if writes.len() > WRITES_MAX {
            problems.push(Problem::ca_not_published(
                format!("ConfigMap {name}"),
                &format!(
                    "{} more copies are not up to date",
                    writes.len() - WRITES_MAX
                ),
                &format!(
                    "wait, because the operator updates only {WRITES_MAX} copies per reconcile"
                ),
            ));
            // Shuffle on every reconcile, so that namespaces that reject their copies cannot starve the others.
            let now = self.now();
            writes.sort_by_cached_key(|(namespace, _)| {
                operator_plan::plan::hash(&format!("{now} {namespace}"))
            });
            writes.truncate(WRITES_MAX);
        }
        writes.extend(due(&self.namespace));

        for (namespace, write) in writes {
            // Keep the cluster's own ConfigMap until all copies are deleted: it signals that cleanup is still pending.
            if namespace == self.namespace && text.is_none() && !problems.is_empty() {
                break;
            }
            if let Err(error) = self.write_bundle(&namespace, write).await {
                let remedy = "allow the operator to write this ConfigMap in that namespace, or delete the existing ConfigMap with the same name";
                problems.push(to_problem(&format!("{namespace}/{name}"), error, remedy)?);
            }
        }
        problems.truncate(PROBLEMS_MAX);
        if let Some(error) = list_error {
            problems.push(to_problem(&name, error, remedy)?);
        }
        Ok(problems)
    }

    /// The ConfigMaps that a CA rotation waits for. Those in namespaces that have not opted in are ignored, because anyone could
    /// have created them.
    pub(crate) async fn published_authorities(&self) -> Result<Vec<Published>, Error> {
        let published = |(namespace, map): (String, ConfigMap)| {
            let changed = map
                .annotations()
                .get(names::CA_CHANGED)
                .and_then(|time| time.parse::<Timestamp>().ok());
            Published {
                namespace,
                text: text_of(&map).to_owned(),
                // Use the absolute value, so that a timestamp far in the future does not block a CA rotation.
                age_seconds: changed.map(|time| self.now().duration_since(time).as_secs().abs()),
            }
        };
        let mut live = self.live_bundles().await?;
        let (wanted, _) = self.bundle_namespaces(&live).await;
        live.retain(|namespace, map| {
            wanted.contains(namespace) && map.metadata.deletion_timestamp.is_none()
        });
        Ok(live.into_iter().map(published).collect())
    }

    fn bundle_label(&self) -> String {
        format!("{}{}", names::CA_OF, self.name)
    }

    /// The existing ConfigMaps by namespace.
    async fn live_bundles(&self) -> Result<BTreeMap<String, ConfigMap>, Error> {
        let api: Api<ConfigMap> = if self.shared.watches_all_namespaces {
            Api::all(self.shared.client.clone())
        } else {
            self.api()
        };
        let labels = format!(
            "{},{}={}",
            names::any(),
            self.bundle_label(),
            self.namespace
        );
        let found = api.list(&ListParams::default().labels(&labels)).await?;
        let own = found
            .into_iter()
            .filter(|map| map.name_any() == names::ca_bundle(&self.name));
        Ok(own
            .filter_map(|map| Some((map.namespace()?, map)))
            .collect())
    }

    /// The namespaces that should have the ConfigMap. If Namespaces cannot be listed, the existing copies are
    /// maintained, and the error is returned too.
    async fn bundle_namespaces(
        &self,
        live: &BTreeMap<String, ConfigMap>,
    ) -> (BTreeSet<String>, Option<Error>) {
        let mut all = BTreeSet::from([self.namespace.clone()]);
        if self.shared.watches_all_namespaces {
            let api: Api<Namespace> = Api::all(self.shared.client.clone());
            let labels = format!("{}={}", self.bundle_label(), self.namespace);
            let params = ListParams::default().labels(&labels);
            let found = match api.list_metadata(&params).await {
                Ok(found) => found,
                Err(error) => {
                    all.extend(live.keys().cloned());
                    return (all, Some(error.into()));
                }
            };
            let active = found
                .into_iter()
                .filter(|found| found.metadata.deletion_timestamp.is_none());
            all.extend(active.filter_map(|found| found.metadata.name));
        }
        (all, None)
    }

    async fn write_bundle(&self, namespace: &str, write: Write) -> Result<(), Error> {
        self.check_leadership()?;
        let api: Api<ConfigMap> = Api::namespaced(self.shared.client.clone(), namespace);
        let name = names::ca_bundle(&self.name);
        match write {
            Write::Create(map) => drop(api.create(&post_params(), &map).await?),
            Write::Patch(patch) => drop(
                api.patch(&name, &patch_params(), &Patch::Merge(&patch))
                    .await?,
            ),
            Write::Delete { uid } => {
                ignore_not_found(api.delete(&name, &delete_params(uid, None)).await)?
            }
        }
        Ok(())
    }

    /// The write that sets a namespace's ConfigMap to `text`, or deletes it if `text` is `None`. Returns `None` if it is up to
    /// date.
    fn due_write(
        &self,
        namespace: &str,
        live: Option<&ConfigMap>,
        text: Option<&str>,
    ) -> Option<Write> {
        match (live, text) {
            (None, None) => None,
            (None, Some(text)) => Some(Write::Create(Box::new(self.new_bundle(namespace, text)))),
            (Some(live), None) => Some(Write::Delete { uid: live.uid() }),
            (Some(live), Some(text)) => {
                let common = &self.cluster.spec.common_metadata;
                let mut metadata =
                    common_metadata::patch(&live.metadata, common, &PodMetadata::default());
                if text_of(live) != text {
                    metadata.get_or_insert_default()["annotations"][names::CA_CHANGED] =
                        json!(self.now().to_string());
                }
                if namespace == self.namespace && live.owner_references().is_empty() {
                    metadata.get_or_insert_default()["ownerReferences"] =
                        json!([self.cluster.owner_reference()]);
                }
                let patch = json!({"metadata": metadata?, "data": {KEY: text}});
                Some(Write::Patch(if_unchanged(patch, &live.metadata)))
            }
        }
    }

    fn new_bundle(&self, namespace: &str, text: &str) -> ConfigMap {
        let name = names::ca_bundle(&self.name);
        // A copy cannot have an owner in another namespace. It also omits the usual labels, or a cluster in that namespace would
        // treat it as its own.
        let mut metadata = if namespace == self.namespace {
            self.cluster.child_metadata(&name)
        } else {
            typed! { ObjectMeta { name, namespace } }
        };
        set_label(&mut metadata, names::MANAGED_BY, names::MANAGER);
        set_label(&mut metadata, &self.bundle_label(), &self.namespace);
        common_metadata::add(&mut metadata, &self.cluster.spec.common_metadata);

        let mut map = typed! { ConfigMap { metadata } };
        set_file(&mut map, KEY, text);
        map
    }
}
