//! Removes what a sync has created, when a direction is turned off or the sync is deleted.

use agent_client::api::catalog;
use k8s_openapi::api::core::v1::Service;
use kube::api::ListParams;
use kube::{Api, Resource as _, ResourceExt as _};

use super::connect::SECRET_MISSING;
use super::consul::{Consul, refusal};
use super::task::Task;
use super::{MISSING_PERMISSIONS, blocker};
use operator_api::crd::{ConsulCatalogSync, DeletionPolicy};
use operator_catalog_sync::Blocker;
use operator_catalog_sync::access::label_value;
use operator_catalog_sync::export::removal;
use operator_catalog_sync::import::OWNER_LABEL;
use operator_consul_objects::remains;
use operator_kube::{delete_params, events, ignore_not_found};
use operator_runtime::publish;
use operator_runtime::removal::is_crd_deleted;

impl Task {
    /// Cleans up after a deleted resource, and removes its finalizer.
    pub(super) async fn finalize(&self) -> Result<(), Blocker> {
        if is_crd_deleted(&self.client(), &ConsulCatalogSync::plural(&()))
            .await
            .map_err(blocker)?
        {
            return self.set_finalizer(false).await;
        }

        let status = self.stored.lock().clone();
        if self.spec.deletion_policy == DeletionPolicy::Retain {
            // Only the token is left to remove. Ignore errors, so that they do not block the deletion.
            let _ = self.leave_consul(None, status.owner).await;
            return self.set_finalizer(false).await;
        }

        let cleaned = async {
            if let Some(namespace) = &status.service_namespace {
                self.remove_services(namespace).await?;
            }
            self.leave_consul(status.node_name.as_deref(), status.owner.clone())
                .await
        };
        match cleaned.await {
            Ok(()) => {}
            // When a namespace is deleted, the Secret is deleted first, so waiting for it would block forever.
            Err(blocker) if blocker.reason == SECRET_MISSING => {
                let note = format!(
                    "a Secret of spec.external is gone, so the synced instances cannot be removed from the catalog: deregister the node {:?} in Consul",
                    status.node_name.unwrap_or_default()
                );
                self.report_left(note).await;
            }
            Err(blocker) => {
                let message = format!(
                    "cannot remove what was synced: {}. To delete the ConsulCatalogSync without this cleanup, set its spec.deletionPolicy to Retain",
                    blocker.message
                );
                return Err(Blocker { message, ..blocker });
            }
        }
        self.set_finalizer(false).await
    }

    async fn report_left(&self, note: String) {
        tracing::warn!(sync = %self.key, "{note}");
        let event = events::warning("InstancesLeft", note);
        publish(&self.worker.recorder, &self.reference, &event).await;
    }

    /// Removes the instances on a node, and the sync's token. `recorded` is the owner in the status, which is stored before the
    /// first write.
    async fn leave_consul(
        &self,
        node: Option<&str>,
        recorded: Option<String>,
    ) -> Result<(), Blocker> {
        let has_work = match &self.spec.external {
            Some(_) => node.is_some(),
            None => remains(self.cluster().await?.as_ref()),
        };
        if !has_work {
            return Ok(());
        }
        let Some(recorded) = recorded else {
            return Ok(());
        };
        // Recompute the owner, because the status may have been restored from a backup of another Kubernetes cluster. Fall back
        // to the recorded owner only if the operator lacks the permission to compute it, as happens after catalog sync was turned
        // off.
        let owner = match self.owner().await {
            Err(blocker) if blocker.reason == MISSING_PERMISSIONS => recorded,
            other => other?,
        };
        let (consul, has_acls) = self.connect_to_clean_up().await?;
        if let Some(node) = node {
            self.remove_instances(&consul, node, &owner).await?;
        }
        if has_acls {
            self.delete_token(&consul, &owner).await
        } else {
            Ok(())
        }
    }

    pub(super) async fn remove_instances(
        &self,
        consul: &Consul,
        node: &str,
        owner: &str,
    ) -> Result<(), Blocker> {
        let mut registered = consul.read_node(node).await?;
        // Check for instances that ACLs hide. That can only happen with an external cluster, because the cleanup of a
        // ConsulCluster uses a management token.
        if self.spec.external.is_some() {
            let request = catalog::node(node);
            registered.is_filtered = consul.execute(request).await?.is_filtered;
        }
        for transaction in removal(&registered, owner) {
            self.check_leadership()?;
            if let Some(reason) = consul.transact(&transaction).await?.first_error() {
                return Err(refusal(reason));
            }
        }
        if registered.is_filtered {
            self.report_left(format!("instances that the token may not read stay on the node {node:?}: deregister that node in Consul unless other services still use it")).await;
        }
        tracing::info!(sync = %self.key, node, "removed the instances from the catalog");
        Ok(())
    }

    /// Deletes the sync's Services in a namespace. Kubernetes deletes their EndpointSlices with them.
    pub(super) async fn remove_services(&self, namespace: &str) -> Result<(), Blocker> {
        let api: Api<Service> = Api::namespaced(self.client(), namespace);
        let own =
            ListParams::default().labels(&format!("{OWNER_LABEL}={}", label_value(&self.key)));
        for service in api.list(&own).await.map_err(blocker)? {
            let params = delete_params(service.uid(), service.resource_version());
            self.check_leadership()?;
            ignore_not_found(api.delete(&service.name_any(), &params).await).map_err(blocker)?;
        }
        tracing::info!(sync = %self.key, namespace, "removed the Services");
        Ok(())
    }
}
