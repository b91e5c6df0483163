//! Takes over volumes that hold the data of another ConsulCluster, once the spec confirms the takeover.
//!
//! The owner, `NAMESPACE/NAME`, is recorded in an annotation on each claim and in a file on each volume. If the annotation names
//! another owner, the operator stops, whichever version the agents have. If the file names another owner, the agent itself
//! refuses to start. The file covers the cases in which the StatefulSet was restored too, or a claim lost its annotations.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::objects::{self, Kind};
use crate::{Error, Kube, names, ownership};
use operator_plan::plan::Mode;

impl Kube {
    /// `NAMESPACE/NAME` of this resource.
    pub(crate) fn owner(&self) -> String {
        ownership::volume_owner(&self.namespace, &self.name)
    }

    /// Stops all agents of workloads that were restored with the volumes. No volume is deleted.
    pub(crate) async fn stop_copies(&self) -> Result<(), Error> {
        self.hibernate(self.desired.servers).await?;
        self.stop_former_clients().await?;
        self.delete_pods().await
    }

    /// Orders the servers to form a new cluster from the data of `voter` at their next start.
    pub(crate) async fn clone_volumes(&mut self, voter: &str) -> Result<(), Error> {
        let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
        let order = json!({"raft_clone": {
            "owner": self.owner(),
            "cluster_id": id,
            "node_name": voter,
        }});
        self.take_over(Some(id), names::CLONE, order.to_string())
            .await
    }

    /// Orders the servers to accept the data of `from` unchanged.
    pub(crate) async fn move_volumes(&mut self, from: &str) -> Result<(), Error> {
        let order = format!("{from} {}", self.owner());
        self.take_over(None, names::MOVED, order).await
    }

    /// Writes the clone or move order for the agents, and then takes over the claims. This is safe if the operator crashes. Until
    /// the first claim names the new owner, the step is planned again. After that, the order already exists, and the usual steps
    /// start the servers.
    async fn take_over(&mut self, id: Option<Uuid>, key: &str, order: String) -> Result<(), Error> {
        let mut status = self.cluster.status.clone().unwrap_or_default();
        // The data is adopted, so `restoreFrom` and `bootstrap.from` are skipped.
        status.bootstrap_server = None;
        if let Some(id) = id {
            status.replaced_cluster_id = status.cluster_id.replace(id.to_string());
        }
        self.write_status(status).await?;
        self.withdraw_permit().await?;
        self.write_order(key, order).await?;
        self.stop_former_clients().await?;
        self.mark_claims(id).await?;

        let Some(live) = &self.objects.servers else {
            return Ok(());
        };
        // Apply the spec's template before the servers start. Pods from a restored template would join the original cluster
        // through its Service.
        let set = self.wanted_set(Mode::Server, self.with_volumes())?;
        let stored = self.update_workload(&set, &live.metadata).await?;
        self.objects.servers = Some(stored);
        if self.objects.hibernation().is_some() {
            self.end_hibernation().await?;
        }
        // Delete the pods, because new pods see the order immediately instead of at the kubelet's next restart.
        self.delete_pods().await
    }

    /// Records the new owner on all claims, including those that were created manually without labels.
    async fn mark_claims(&mut self, id: Option<Uuid>) -> Result<(), Error> {
        let mut notes = json!({names::OWNER: self.owner()});
        if let Some(id) = id {
            notes[names::CLUSTER_ID] = json!(id);
        }
        let labels = names::labels(&self.name);
        let patch: Value = json!({"metadata": {"labels": labels, "annotations": notes}});
        for number in 0..self.desired.server_slots.len() {
            let name = names::claim(&self.name, number);
            if self.objects.claim(&self.name, number).is_none() {
                let found = self.api::<PersistentVolumeClaim>().get_opt(&name).await?;
                match found.filter(|c| ownership::is_usable_claim(&c.metadata, &self.name)) {
                    Some(claim) => self.objects.claims.push(claim),
                    None => continue,
                }
            }
            self.patch_claim(&name, patch.clone()).await?;
        }
        Ok(())
    }

    /// Stops the clients, which would otherwise remain members of the previous cluster. They are started again when the servers
    /// are ready.
    pub(crate) async fn stop_former_clients(&self) -> Result<(), Error> {
        let clients = self.objects.clients.as_ref();
        if let Some(set) = clients.filter(|set| objects::replica_count(set) > 0) {
            self.patch_set(set, json!({"spec": {"replicas": 0}}))
                .await?;
        }

        if !self.cluster.spec.client_daemon_set {
            return Ok(());
        }
        let kind = Kind::DaemonSet;
        let name = names::client_agent(&self.name);
        let found = self.dynamic(kind).get_metadata_opt(&name).await?;
        // This also matches a restored or orphaned DaemonSet, which has no controller reference.
        match found.filter(|set| self.check_ownership(kind, &name, &set.metadata).is_ok()) {
            Some(set) => self.delete_found(kind, &set.metadata).await,
            None => Ok(()),
        }
    }

    async fn delete_pods(&self) -> Result<(), Error> {
        let pods = self.objects.pods.iter().chain(&self.objects.client_agents);
        for pod in pods.filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
            self.delete_found(Kind::Pod, &pod.metadata).await?;
        }
        Ok(())
    }
}
