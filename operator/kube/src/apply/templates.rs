//! Sets the pod template and the partition of a StatefulSet according to its rollout. Nothing here stops a pod.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use kube::api::Patch;
use serde_json::{Value, json};

use super::api_writes::patch_despite_status;
use crate::diff::holds;
use crate::objects::{self, Kind, Object, Workload as _, replica_count};
use crate::rollout::stored_record;
use crate::trial::{self, Fallback, Gate, former_template};
use crate::{Error, Kube, names, patch_params, pod_status};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use operator_api::k8s::annotate;
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::{State, Target};
use operator_plan::pods::Manifest;

/// Interval at which the StatefulSet controller is prompted to retry creating a refused pod.
const WAKE_INTERVAL_SECONDS: i64 = 30;

impl Kube {
    /// The StatefulSet that the spec asks for.
    pub(crate) fn wanted_set(
        &self,
        mode: Mode,
        replicas: usize,
    ) -> Result<Manifest<StatefulSet>, Error> {
        let image = self.image()?;
        let live = self.objects.set(mode);
        if mode == Mode::Client {
            return Ok(objects::client_set(&self.cluster, &image, replicas, live));
        }
        let mut set = objects::servers(&self.cluster, &image, replicas, live);
        let checked: Vec<_> = self
            .facts
            .wanted
            .iter()
            .map(|wanted| wanted.check.as_str())
            .collect();
        annotate(&mut set.typed.metadata, names::CHECKED, checked.join(" "));
        Ok(set)
    }

    /// The revision label that pods should have. While a spec change waits for its pre-rollout check, this is the revision of the
    /// current template.
    pub(crate) fn wanted_revision(&self, mode: Mode) -> &str {
        self.desired.revision_of(mode)
    }

    /// Reverts manual changes of a StatefulSet, and gives it the template of the spec.
    pub(crate) async fn apply_template(&mut self, mode: Mode) -> Result<(), Error> {
        let target = self.rollouts.workload_target(mode.into());
        if target != Target::Change || !self.close_gate(mode).await? {
            return Ok(());
        }
        let Some(set) = self.objects.set(mode) else {
            return Ok(());
        };
        let object = self.wanted_set(mode, replica_count(set))?;
        if holds(&serde_json::to_value(set)?, &object.to_json()) {
            return Ok(());
        }
        let stored = self.update_workload(&object, &set.metadata).await?;
        tracing::info!(
            cluster = self.name,
            set = object.name(),
            "updated an object that differed from the spec"
        );
        self.objects.store_set(mode, stored);
        self.apply_gate(mode).await
    }

    /// Closes the rollout gate before the template changes to a new revision. Returns whether the template may be written now.
    async fn close_gate(&mut self, mode: Mode) -> Result<bool, Error> {
        let set = self.objects.set(mode);
        let Some(set) = set.filter(|set| set.revision() != self.wanted_revision(mode)) else {
            return Ok(true);
        };

        let fallback = Fallback::next(set);
        if Fallback::of(set).is_none() {
            if self.rollouts.record(mode.into()).is_none() {
                return Ok(true);
            }
            match self.pin_revision(set).await {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => {
                    let Some(refusal) = error.refusal() else {
                        return Err(error);
                    };
                    self.warn_unguarded(&format!(
                        "{refusal}; let the operator patch statefulsets/status"
                    ));
                    return Ok(true);
                }
            }
        }
        self.write_gate(mode, Some(&fallback), Gate::Closed).await?;
        Ok(true)
    }

    fn warn_unguarded(&mut self, why: &str) {
        let note =
            format!("a deleted pod gets the new template before the rollout reaches it: {why}");
        self.warnings.push(("UnguardedRollout", note));
    }

    /// Sets `status.currentRevision` to the revision of the current template. Under `OnDelete`, it would otherwise stay at the
    /// first revision, which has `-bootstrap`. Returns whether the StatefulSet controller has confirmed the value.
    async fn pin_revision(&self, set: &StatefulSet) -> Result<bool, Error> {
        if !pod_status::is_processed(set) {
            return Ok(false);
        }
        let Some(status) = &set.status else {
            return Ok(false);
        };
        if status.current_revision == status.update_revision {
            return Ok(true);
        }
        self.set_current_revision(set, status.update_revision.as_deref())
            .await?;
        Ok(false)
    }

    async fn set_current_revision(
        &self,
        set: &StatefulSet,
        revision: Option<&str>,
    ) -> Result<(), Error> {
        self.check_leadership()?;
        // The controller may overwrite the revision from its cache. Resetting `observedGeneration` makes it write the status
        // again, which shows whether it kept the value.
        let patch = json!({
            "metadata": {"resourceVersion": set.metadata.resource_version},
            "status": {"currentRevision": revision, "observedGeneration": 0},
        });
        let api = self.api::<StatefulSet>();
        let name = set.name_any();
        api.patch_status(&name, &patch_params(), &Patch::Merge(&patch))
            .await?;
        Ok(())
    }

    /// Stores the rollout's state on the StatefulSet. Must be called before acting on that state.
    pub(crate) async fn store_rollout(&mut self, mode: Mode) -> Result<(), Error> {
        let record = self.rollouts.record(mode.into());
        let set = self.objects.set(mode);
        let Some(set) = set.filter(|set| stored_record(*set).as_ref() != record) else {
            return Ok(());
        };

        let note = record.map(serde_json::to_string).transpose()?;
        let patch = json!({"metadata": {"annotations": {names::ROLLOUT: note}}});
        let stored = self.merge_set(set, patch).await?;
        self.objects.store_set(mode, stored);
        Ok(())
    }

    /// Restores the StatefulSet's previous template. The gate must be closed, or the controller would delete pods.
    async fn restore_template(
        &self,
        mode: Mode,
        set: &StatefulSet,
        former: &PodTemplateSpec,
    ) -> Result<StatefulSet, Error> {
        let mut object = self.wanted_set(mode, replica_count(set))?.typed;
        object.spec.get_or_insert_default().template = former.clone();
        annotate(&mut object.metadata, names::CHECKED, self.objects.checked());
        Box::pin(self.update_workload(&object, &set.metadata)).await
    }

    /// Updates the rollout gate. Closes the gate after a pod has been replaced, rolls back a failed template, and removes the
    /// gate when the trial is over.
    pub(crate) async fn apply_gate(&mut self, mode: Mode) -> Result<(), Error> {
        let set = self.objects.set(mode);
        let Some((set, mut fallback)) = set.zip(set.and_then(Fallback::of)) else {
            return Ok(());
        };

        let role = mode.into();
        if self.rollouts.workload_target(role) == Target::Good
            && let Some(former) = former_template(set)
        {
            self.write_gate(mode, Some(&fallback), Gate::Closed).await?;
            if let Some(set) = self.objects.set(mode) {
                let restored = self.restore_template(mode, set, &former).await?;
                self.objects.store_set(mode, restored);
            }
            return self.write_gate(mode, None, Gate::Open).await;
        }

        // Keep the gate until it is safe for all pods to get the current template.
        let is_complete = *self.rollouts.state(role) == State::Idle
            && set.revision() == self.wanted_revision(mode);
        let is_reverted =
            set.revision() == fallback.revision && !self.rollouts.changes_template(role);
        if is_complete || is_reverted || !self.rollouts.has_turns(role) {
            return self.write_gate(mode, None, Gate::Open).await;
        }

        let gate = fallback.gate(&self.objects, set, self.now());
        if let Some(revision) = fallback.lost_fallback(&self.objects, set) {
            // Set `currentRevision` only once. If the restored backup lacked that ControllerRevision, the StatefulSet controller
            // reverts the value.
            if fallback.restored == set.metadata.uid {
                self.warn_unguarded(
                    "the StatefulSet has lost its previous revision; complete or revert the change",
                );
            } else {
                match self.set_current_revision(set, Some(&revision)).await {
                    Err(error) if error.refusal().is_none() => return Err(error),
                    _ => fallback.restored = set.uid(),
                }
            }
        }
        self.write_gate(mode, Some(&fallback), gate).await
    }

    /// Prompts the StatefulSet controller to retry creating a refused pod. Its own backoff grows to 15 minutes, but it reacts to
    /// every change of the StatefulSet.
    pub(crate) async fn wake_controller(&mut self, mode: Mode) -> Result<(), Error> {
        let Some(set) = self.objects.set(mode) else {
            return Ok(());
        };
        let period = self.now().as_second() / WAKE_INTERVAL_SECONDS;
        let note = self.objects.pod_refusal(set).map(|_| period.to_string());
        if set.annotations().get(names::CREATE_ATTEMPT) == note.as_ref() {
            return Ok(());
        }

        let patch = json!({"metadata": {"annotations": {names::CREATE_ATTEMPT: note}}});
        let stored = self.merge_set(set, patch).await?;
        self.objects.store_set(mode, stored);
        Ok(())
    }

    /// Opens the gate for this agent's pod, if the rollout wants it on the new template. The controller may then delete the
    /// current pod.
    pub(crate) async fn give_turn(
        &mut self,
        mode: Mode,
        agent: &str,
        ordinal: usize,
    ) -> Result<(), Error> {
        if self.rollouts.target(mode.into(), agent) != Target::Change {
            return Ok(());
        }

        let set = self.objects.set(mode);
        let Some((set, mut fallback)) = set.zip(set.and_then(Fallback::of)) else {
            return Ok(());
        };
        let gate = fallback.give_turn(&self.objects, set, ordinal, self.now());
        let gate =
            gate.ok_or_else(|| Error::Changed("another pod is being replaced".to_owned()))?;
        self.write_gate(mode, Some(&fallback), gate).await
    }

    async fn write_gate(
        &mut self,
        mode: Mode,
        fallback: Option<&Fallback>,
        gate: Gate,
    ) -> Result<(), Error> {
        let set = self.objects.set(mode);
        let Some(set) =
            set.filter(|set| Fallback::of(set).as_ref() != fallback || Gate::of(set) != gate)
        else {
            return Ok(());
        };
        let patch = trial::patch(set, fallback, gate)?;
        let stored = self.merge_set(set, patch).await?;
        self.objects.store_set(mode, stored);
        Ok(())
    }

    async fn merge_set(&self, set: &StatefulSet, patch: Value) -> Result<StatefulSet, Error> {
        self.check_leadership()?;
        let stored = patch_despite_status(&self.api(), set, names::MANAGER, patch).await;
        stored.map_err(|error| self.about(Kind::StatefulSet, &set.name_any(), error))
    }

    /// Sets the replica count. Also applies the spec's template if the StatefulSet does not exist yet or has `-bootstrap`.
    pub(crate) async fn scale(&self, mode: Mode, replicas: usize) -> Result<(), Error> {
        let live = self.objects.set(mode);
        let Some(set) = live.filter(|set| !pod_status::has_bootstrap_template(set)) else {
            let set = self.wanted_set(mode, replicas)?;
            return self
                .apply_workload(&set, live.map(|live| &live.metadata))
                .await;
        };

        if replica_count(set) == 0
            && let Some(former) = former_template(set)
        {
            // Without pods, Kubernetes considers the rollout complete and drops the previous revision. So restore the previous
            // template for the new pods, and restart the trial.
            let set = self.restore_template(mode, set, &former).await?;
            let mut patch = trial::patch(&set, None, Gate::Open)?;
            patch["spec"]["replicas"] = json!(replicas);
            return self.merge_set(&set, patch).await.map(drop);
        }

        let mut patch = json!({"spec": {"replicas": replicas}});
        if Fallback::of(set).is_some() {
            patch["spec"]["updateStrategy"] = Gate::Closed.strategy();
        }
        self.merge_set(set, patch).await.map(drop)
    }
}
