//! Stops all agents for `spec.hibernate`, and starts the servers again.
//!
//! The annotation [`names::HIBERNATED`] on the StatefulSet records the number of stopped servers. While it exists, only the
//! replica count changes. The pod template, the agents' configuration and the retention policy are frozen.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Value, json};

use crate::objects::Kind;
use crate::{Error, Kube, names};
use operator_plan::observe::Hibernation;

impl Kube {
    /// Removes all client pods. Clients leave when they are stopped.
    pub(crate) async fn stop_clients(&self) -> Result<(), Error> {
        if self.cluster.spec.client_daemon_set {
            let name = names::client_agent(&self.name);
            self.delete_own(Kind::DaemonSet, &name).await?;
        }
        if let Some(set) = &self.objects.clients {
            self.patch_set(set, json!({"spec": {"replicas": 0}}))
                .await?;
        }
        Ok(())
    }

    /// Removes all server pods.
    ///
    /// With `storage.retain.whenScaled: Delete`, Kubernetes deletes the volumes of pods that are removed by scaling down. So one
    /// write sets both the replica count to 0 and the policy to `Retain`, and an operator crash cannot separate the two. The
    /// policy stays `Retain` until the servers are back.
    pub(crate) async fn hibernate(&self, servers: usize) -> Result<(), Error> {
        let Some(set) = &self.objects.servers else {
            return Ok(());
        };
        let notes = json!({names::HIBERNATED: servers.to_string(), names::WOKEN: Value::Null});
        let patch = json!({
            "metadata": {"annotations": notes},
            "spec": {
                "replicas": 0,
                "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"},
            },
        });
        self.patch_set(set, patch).await
    }

    /// Starts servers with the template that they were stopped with.
    pub(crate) async fn wake(
        &self,
        set: &StatefulSet,
        hibernation: Hibernation,
        replicas: usize,
    ) -> Result<(), Error> {
        let revision = hibernation.woken_revision;
        let revision = revision.unwrap_or_else(|| self.desired.full_revision());
        let patch = json!({
            "metadata": {"annotations": {names::WOKEN: revision}},
            "spec": {"replicas": replicas},
        });
        self.patch_set(set, patch).await
    }

    /// Removes the hibernation annotations. The next reconcile applies the spec's template and retention policy.
    pub(crate) async fn end_hibernation(&self) -> Result<(), Error> {
        let Some(set) = &self.objects.servers else {
            return Ok(());
        };
        let notes = json!({names::HIBERNATED: Value::Null, names::WOKEN: Value::Null});
        self.patch_set(set, json!({"metadata": {"annotations": notes}}))
            .await
    }
}
