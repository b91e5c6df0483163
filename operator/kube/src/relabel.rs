//! Applies a changed `spec.commonMetadata` to existing objects, without restarting a pod.
//!
//! New objects get the metadata when they are created, and Services whenever they are applied. Relabeling runs after the step of
//! a reconcile, because it makes the observation outdated.
//!
//! Kubernetes considers the pods of a changed template outdated, which fires its rollout alerts. So pods that have the template's
//! revision also get the label by which their controller counts them as updated.

use kube::ResourceExt as _;
use kube::api::{ListParams, Patch};
use serde_json::{Value, json};

use super::node_agents::{POD_GENERATION, generation_label};
use super::objects::{Kind, Workload, claim_template, replica_count};
use super::ownership::{Ownership, ownership};
use super::read::or_refusal;
use super::rollout::stored_record;
use super::trial::{CONTROLLER_REVISION, Fallback, Gate};
use super::{Error, Kube, if_unchanged, ignore_not_found, names, patch_params, pod_status};
use operator_api::crd::{CommonMetadata, ConsulCluster, PodMetadata};
use operator_api::k8s::types::{ObjectMeta, PersistentVolumeClaim, PodTemplateSpec, StatefulSet};
use operator_api::typed;
use operator_plan::common_metadata;
use operator_plan::problem::{Blocks, Problem};

/// Maximum number of patches in one reconcile, so that thousands of node agents do not delay a repair.
const PATCHES_MAX: usize = 100;

/// The inputs of relabeling. While they are unchanged, objects outside the observation need not be listed again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelabelState {
    common: CommonMetadata,
    /// UIDs of the pods. A new pod may have a claim from an older claim template.
    pods: Vec<Option<String>>,
    /// Until its template is updated, the DaemonSet creates pods with the former metadata.
    daemon_generation: Option<i64>,
}

struct Relabel {
    kind: Kind,
    name: String,
    patch: Value,
}

/// The patch for a pod template's metadata. `None` if it is up to date.
pub(super) fn template_changes(
    cluster: &ConsulCluster,
    template: &PodTemplateSpec,
) -> Option<Value> {
    pod_changes(cluster, template.metadata.as_ref()?)
}

/// The patch for a pod's metadata, ignoring the keys of `spec.podMetadata`.
fn pod_changes(cluster: &ConsulCluster, live: &ObjectMeta) -> Option<Value> {
    let spec = &cluster.spec;
    let own = spec.pod_metadata.clone().unwrap_or_default();
    common_metadata::patch(live, &spec.common_metadata, &own)
}

impl Kube {
    /// Applies `spec.commonMetadata` to all objects. `done` is the result of the previous call. Returns the state to pass to the
    /// next call, or `None` if there is nothing to remember.
    ///
    /// # Errors
    /// Transient API errors, or more objects need a patch than one reconcile may send.
    pub async fn relabel(
        &mut self,
        done: Option<RelabelState>,
    ) -> Result<Option<RelabelState>, Error> {
        let state = RelabelState {
            common: self.cluster.spec.common_metadata.clone(),
            pods: self
                .objects
                .pods
                .iter()
                .map(|pod| pod.metadata.uid.clone())
                .collect(),
            daemon_generation: self
                .objects
                .daemon_set
                .as_ref()
                .and_then(|set| set.metadata.generation),
        };

        let templates = self.template_patches();
        let pods = self
            .objects
            .pods
            .iter()
            .map(|pod| (Kind::Pod, &pod.metadata));
        let claims = self
            .objects
            .claims
            .iter()
            .map(|claim| (Kind::PersistentVolumeClaim, &claim.metadata));
        let is_outdated = pods
            .chain(claims)
            .any(|(kind, live)| self.metadata_patch(kind, live).is_some());
        let daemon_set = self.objects.daemon_set.as_ref();
        let awaits_labels = daemon_set.and_then(generation_label).is_some();

        // A key that was removed from the spec shows up as a leftover on pods and claims. If none of those exist yet, all objects
        // must be listed to find leftovers.
        let shows_removal = !self.objects.pods.is_empty() || !self.objects.claims.is_empty();
        let is_unchanged = match done {
            Some(done) => done == state,
            None => state.common.is_empty() && shows_removal,
        };
        let is_done = is_unchanged && !awaits_labels;

        let mut patches = templates;
        if is_outdated || !is_done || !patches.is_empty() {
            patches.extend(self.metadata_patches().await?);
        }
        let mut problem = None;
        for relabel in patches.iter().take(PATCHES_MAX) {
            problem = problem.or(self.send_patch(relabel).await?);
        }
        for set in self.objects.servers.iter().chain(&self.objects.clients) {
            match self.create_missing_claims(set).await {
                Err(Error::Impossible(refused)) => problem = problem.or(Some(*refused)),
                other => other?,
            }
        }

        if problem.is_some() {
            self.add_problems(problem);
            return Ok(None);
        }
        if patches.len() > PATCHES_MAX {
            return Err(Error::Changed(
                "more objects need spec.commonMetadata".to_owned(),
            ));
        }
        Ok((!state.common.is_empty()).then_some(state))
    }

    /// Patches of the pod templates that can change now without a restart.
    fn template_patches(&self) -> Vec<Relabel> {
        // Wait for the check: a label or annotation can break pod creation, for example through an injector, and no trial would
        // show that.
        if self.facts.is_unchecked {
            return Vec::new();
        }

        let sets = self.sets_at_rest();
        let mut all: Vec<_> = sets.filter_map(|set| self.template_patch(set)).collect();

        if let Some(set) = &self.objects.daemon_set
            && ownership(&set.metadata, &self.cluster) == Ownership::Ours
            && stored_record(set).is_none()
            && !self.daemon_is_rolling()
            && let Some(mut relabel) = self.template_patch(set)
        {
            // The rolling update resumes when all pods count as updated.
            relabel.patch["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
            all.push(relabel);
        }
        all
    }

    /// The StatefulSets that are not in a trial.
    fn sets_at_rest(&self) -> impl Iterator<Item = &StatefulSet> {
        let sets = self.objects.servers.iter().chain(&self.objects.clients);
        sets.filter(|set| Fallback::of(set).is_none() && Gate::of(set) == Gate::Open)
    }

    /// The label that makes the workload's controller count a pod as updated. `None` unless the pod has the template's revision.
    fn updated_label(&self, pod: &ObjectMeta) -> Option<(&'static str, &String)> {
        if let Some(set) = &self.objects.daemon_set
            && has_revision_of(set, pod)
        {
            return Some((POD_GENERATION, generation_label(set)?));
        }

        let set = self.sets_at_rest().find(|set| has_revision_of(*set, pod))?;
        let mut pods = self.objects.pods.iter();
        let pod = pods.find(|observed| observed.metadata.uid == pod.uid)?;

        // A pod with the right revision label may still be outdated: it may run with `-bootstrap`, be resizing, or be due for a
        // restart.
        let is_due = pod_status::has_bootstrap_flag(pod.spec.as_ref())
            || pod.annotations().contains_key(names::RESIZING)
            || pod_status::is_restart_due(set, pod, self.now());
        if is_due || !pod_status::is_processed(set) {
            return None;
        }
        Some((
            CONTROLLER_REVISION,
            set.status.as_ref()?.update_revision.as_ref()?,
        ))
    }

    fn template_patch(&self, set: &dyn Workload) -> Option<Relabel> {
        let template = template_changes(&self.cluster, set.template()?)?;
        // Patch the workload and its template together, because admission may require the labels on both.
        let own = self.changes(set.kind(), set.metadata());
        let patch = json!({"metadata": own, "spec": {"template": {"metadata": template}}});
        Some(Relabel {
            kind: set.kind(),
            name: set.name().to_owned(),
            patch: if_unchanged(patch, set.metadata()),
        })
    }

    /// Patches for all outdated objects. Pods and claims come last: every observation includes the servers' pods and claims, so
    /// an interrupted update is noticed.
    async fn metadata_patches(&self) -> Result<Vec<Relabel>, Error> {
        let mut all = Vec::new();
        let mounted = [true, false].map(|server| names::agent_secrets(&self.name, server));
        for name in mounted
            .into_iter()
            .chain([names::cluster_secrets(&self.name)])
        {
            if let Ok(Some(found)) =
                or_refusal(self.dynamic(Kind::Secret).get_metadata_opt(&name).await)?
            {
                all.extend(self.metadata_patch(Kind::Secret, &found.metadata));
            }
        }

        for kind in [
            Kind::ServiceAccount,
            Kind::ConfigMap,
            Kind::PodDisruptionBudget,
            Kind::NetworkPolicy,
            Kind::DaemonSet,
            Kind::StatefulSet,
            Kind::Pod,
            Kind::PersistentVolumeClaim,
        ] {
            let mut labels = names::selector(&self.name);
            if kind == Kind::Pod {
                labels = format!("{labels},{} in (server,client,client-agent)", names::ROLE);
            }
            let params = ListParams::default().labels(&labels);
            let found = or_refusal(self.dynamic(kind).list_metadata(&params).await)?;
            all.extend(
                found
                    .iter()
                    .flatten()
                    .filter_map(|found| self.metadata_patch(kind, &found.metadata)),
            );
        }
        Ok(all)
    }

    fn metadata_patch(&self, kind: Kind, live: &ObjectMeta) -> Option<Relabel> {
        let is_own = matches!(kind, Kind::Pod | Kind::PersistentVolumeClaim)
            || ownership(live, &self.cluster) == Ownership::Ours;
        if !is_own {
            return None;
        }

        let mut changes = self.changes(kind, live);
        if kind == Kind::Pod
            && let Some((key, value)) = self.updated_label(live)
            && label(live, key) != Some(value)
        {
            changes.get_or_insert_default()["labels"][key] = json!(value);
        }

        let mut metadata = changes?;
        metadata["uid"] = json!(live.uid);
        Some(Relabel {
            kind,
            name: live.name.clone()?,
            patch: json!({"metadata": metadata}),
        })
    }

    /// The patch for an object's metadata, ignoring keys that have a more specific source.
    fn changes(&self, kind: Kind, live: &ObjectMeta) -> Option<Value> {
        if kind == Kind::Pod {
            return pod_changes(&self.cluster, live);
        }

        let mut own = PodMetadata::default();
        if kind == Kind::PersistentVolumeClaim
            || live.name == Some(names::cluster_secrets(&self.name))
        {
            own.annotations = names::NOT_PRUNED
                .map(|(key, note)| (key.to_owned(), note.to_owned()))
                .into();
        }
        common_metadata::patch(live, &self.cluster.spec.common_metadata, &own)
    }

    /// Sends a patch, and returns a problem if it is refused. The problem blocks no agent, because agents work without the
    /// metadata.
    async fn send_patch(
        &self,
        Relabel { kind, name, patch }: &Relabel,
    ) -> Result<Option<Problem>, Error> {
        self.check_leadership()?;
        let sent = self
            .dynamic(*kind)
            .patch(name, &patch_params(), &Patch::Merge(patch))
            .await;
        let refusal = or_refusal(ignore_not_found(sent))?.err();
        Ok(refusal.map(|refusal| {
            Problem::refused(
                format!("{kind:?} {name}"),
                &refusal.message,
                Blocks::Nothing,
            )
        }))
    }

    /// Creates the claims that a StatefulSet is about to need. Its claim template is immutable, and admission may refuse claims
    /// with the outdated metadata.
    async fn create_missing_claims(&self, set: &StatefulSet) -> Result<(), Error> {
        let kind = Kind::PersistentVolumeClaim;
        let outdated =
            claim_template(set).filter(|claim| self.changes(kind, &claim.metadata).is_some());
        let Some(template) = outdated else {
            return Ok(());
        };

        if set.metadata.deletion_timestamp.is_some() {
            return Ok(());
        }

        let mut metadata = template.metadata.clone();
        let selector = set
            .spec
            .as_ref()
            .and_then(|spec| spec.selector.match_labels.clone());
        metadata
            .labels
            .get_or_insert_default()
            .extend(selector.unwrap_or_default());

        for ordinal in 0..replica_count(set) {
            let name = format!("{}-{}-{ordinal}", template.name_any(), set.name_any());
            if self.objects.pod_of(set, ordinal).is_none()
                && self
                    .api::<PersistentVolumeClaim>()
                    .get_opt(&name)
                    .await?
                    .is_none()
            {
                metadata.name = Some(name);
                let metadata = metadata.clone();
                let spec = template.spec.clone();
                self.create(&typed! { PersistentVolumeClaim { metadata, spec } })
                    .await?;
            }
        }
        Ok(())
    }
}

fn label<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a String> {
    metadata.labels.as_ref()?.get(key)
}

/// Whether the pod has the role and the revision of the workload's template.
fn has_revision_of(set: &dyn Workload, pod: &ObjectMeta) -> bool {
    let template = set
        .template()
        .and_then(|template| template.metadata.as_ref());
    template.is_some_and(|template| {
        [names::ROLE, names::REVISION]
            .into_iter()
            .all(|key| label(template, key) == label(pod, key))
    })
}
