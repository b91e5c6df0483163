//! Carries out plans. Nothing is decided here.

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DynamicObject, Patch};
use kube::{Api, Resource as _, ResourceExt as _};
use serde_json::json;

use super::Worker;
use super::consul::Consul;
use super::reconcile::Interruption;
use operator_api::crd::ConsulObjectStatus;
use operator_api::k8s::non_empty;
use operator_consul_objects::{
    Declared, FINALIZER, Plan, Request, SecretWrite, Step, TOKEN_RECORD, Verdict, conditions,
    stalled_reason,
};
use operator_kube::events::{self, ClusterEvent};
use operator_kube::{Error, if_unchanged, patch_params, post_params};
use operator_runtime::{publish, removal};

/// The writes for one resource.
pub(super) struct Writer<'a> {
    worker: &'a Worker,
    declared: &'a Declared,
    api: Api<DynamicObject>,
    /// The resource as the API server has it.
    resource: DynamicObject,
    /// The status as the API server has it.
    stored: ConsulObjectStatus,
    /// The status of the last plan.
    status: ConsulObjectStatus,
    now: Timestamp,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        worker: &'a Worker,
        resource: DynamicObject,
        declared: &'a Declared,
        now: Timestamp,
    ) -> Self {
        Writer {
            worker,
            declared,
            api: worker.api(declared.kind, &declared.namespace),
            resource,
            stored: declared.status.clone(),
            status: declared.status.clone(),
            now,
        }
    }

    /// The status as the API server has it.
    pub(super) fn stored_status(&self) -> &ConsulObjectStatus {
        &self.stored
    }

    /// Carries out a plan. `consul` may be `None` for a plan that was made without reading Consul, which has no requests.
    pub(super) async fn apply(
        &mut self,
        plan: &Plan,
        consul: Option<&Consul<'_>>,
    ) -> Result<(), Interruption> {
        self.status = plan.status.clone();
        if let Some(is_wanted) = plan.needs_finalizer {
            self.set_finalizer(is_wanted).await?;
        }

        match &plan.step {
            Step::Report(verdict) => self.report(verdict).await?,
            Step::Write { requests, reverted } => {
                self.write_status().await?;
                self.send(consul, requests).await?;
                self.report_write(reverted).await;
            }
            Step::Record {
                secret,
                token_record,
                verdict,
                ..
            } => {
                if let Some(secret) = secret {
                    self.write_secret(secret).await?;
                }
                if let Some(record) = token_record {
                    self.write_token_record(record).await?;
                }
                self.report(verdict).await?;
            }
            Step::Finalize(requests) => {
                self.send(consul, requests).await?;
                self.set_finalizer(false).await?;
            }
        }
        Ok(())
    }

    /// Writes the status, and an Event if the resource is stalled for a new reason.
    pub(super) async fn report(&mut self, verdict: &Verdict) -> Result<(), Error> {
        let before = &self.declared.status.conditions;
        let generation = self.declared.generation;
        self.status.observed_generation = Some(generation);
        self.status.name = non_empty(&self.declared.content.name);
        self.status.conditions = conditions(verdict, before, generation, self.now);
        self.write_status().await?;

        let reason = stalled_reason(&self.status.conditions);
        if reason.is_some() && reason != stalled_reason(before) {
            let note = verdict.message.clone();
            self.publish(events::warning(verdict.reason, note)).await;
        }
        Ok(())
    }

    async fn send(
        &self,
        consul: Option<&Consul<'_>>,
        requests: &[Request],
    ) -> Result<(), Interruption> {
        for request in requests {
            let consul = consul.expect("a plan with requests has a Consul connection");
            self.worker.shared.check_leadership()?;
            consul.send(request.clone()).await?;
        }
        Ok(())
    }

    async fn report_write(&self, reverted: &[String]) {
        let Declared {
            namespace,
            resource,
            kind,
            ..
        } = self.declared;
        if reverted.is_empty() {
            tracing::info!(namespace, resource, ?kind, "written to Consul");
            return;
        }

        let note = format!("reverted manual changes in Consul: {}", reverted.join(", "));
        tracing::info!(namespace, resource, ?kind, "{note}");
        self.publish(events::normal("Reverted", note)).await;
    }

    async fn write_secret(&self, write: &SecretWrite) -> Result<(), Error> {
        self.worker.shared.check_leadership()?;
        let client = self.worker.shared.client.clone();
        let secrets: Api<Secret> = Api::namespaced(client, &self.declared.namespace);
        match write {
            SecretWrite::Create(secret) => secrets.create(&post_params(), secret).await?,
            SecretWrite::Patch { stored, patch } => {
                let patch = Patch::Merge(if_unchanged(patch.clone(), &stored.metadata));
                secrets
                    .patch(&stored.name_any(), &patch_params(), &patch)
                    .await?
            }
        };
        Ok(())
    }

    /// Writes the annotation [`TOKEN_RECORD`]. The token works without it, so a refusal is only logged.
    async fn write_token_record(&mut self, record: &str) -> Result<(), Error> {
        self.worker.shared.check_leadership()?;
        let Declared {
            namespace,
            resource,
            ..
        } = self.declared;
        let patch = Patch::Merge(json!({"metadata": {
            "resourceVersion": self.resource.metadata.resource_version,
            "annotations": {TOKEN_RECORD: record},
        }}));

        let patched = self.api.patch(resource, &patch_params(), &patch).await;
        match patched.map_err(Error::from) {
            Ok(patched) => self.resource = patched,
            Err(error) if error.refusal().is_some() => {
                tracing::warn!(namespace, resource, %error, "cannot record the token");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn set_finalizer(&mut self, is_wanted: bool) -> Result<(), Error> {
        let shared = &self.worker.shared;
        removal::set_finalizer(shared, &self.api, &mut self.resource, FINALIZER, is_wanted).await
    }

    /// Replaces the status that was read. Fails with a conflict if it was changed in the meantime.
    async fn write_status(&mut self) -> Result<(), Error> {
        if self.status == self.stored {
            return Ok(());
        }
        self.worker.shared.check_leadership()?;

        let mut changed = self.resource.clone();
        changed.data["status"] = serde_json::to_value(&self.status)?;
        let name = &self.declared.resource;
        self.resource = self
            .api
            .replace_status(name, &post_params(), &changed)
            .await?;
        self.stored = self.status.clone();
        Ok(())
    }

    async fn publish(&self, event: ClusterEvent) {
        let about = self.resource.object_ref(&self.declared.kind.resource());
        publish(&self.worker.recorder, &about, &event).await;
    }
}
