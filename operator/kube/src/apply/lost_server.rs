//! Gives a server on a lost node a new pod, and a new volume if the old one cannot move.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use kube::api::DeleteParams;

use super::api_writes::{delete_params, ignore_not_found};
use super::changed;
use crate::objects::Kind;
use crate::{Error, Kube};
use operator_api::crd::ReplacedServer;

/// Number of replacements that the status keeps.
const RECORDS_MAX: usize = 10;

impl Kube {
    pub(super) async fn replace_lost_server(
        &mut self,
        server: &str,
        node: &str,
        discarded_volume: Option<&str>,
    ) -> Result<(), Error> {
        let number = self.number(server)?;
        let Some(pod) = self.pod(number).cloned() else {
            return Ok(());
        };
        let claim = self.objects.claim(&self.name, number).cloned();

        // Wait while another server's claim is being deleted: that server still runs, but loses its data when its pod is
        // recreated.
        let mut others = self
            .objects
            .claims
            .iter()
            .filter(|other| Some(*other) != claim.as_ref());
        if let Some(other) = others.find(|other| other.metadata.deletion_timestamp.is_some()) {
            return changed(format!(
                "the volume of {} is being deleted",
                other.name_any()
            ));
        }

        self.lock_stop(number).await?;
        self.record_replacement(ReplacedServer {
            server: server.to_owned(),
            node: node.to_owned(),
            pod_uid: pod.uid().unwrap_or_default(),
            discarded_volume: discarded_volume.map(str::to_owned),
            time: Time(self.now()),
        })
        .await?;

        // Delete the claim first, or the next pod would use it. Kubernetes keeps the claim until the pod is gone.
        if discarded_volume.is_some()
            && let Some(claim) = claim
        {
            self.delete_found(Kind::PersistentVolumeClaim, &claim.metadata)
                .await?;
        }
        self.force_delete(&pod).await
    }

    /// Adds the record to the status, unless an interrupted attempt has done so.
    async fn record_replacement(&mut self, record: ReplacedServer) -> Result<(), Error> {
        let mut status = self.cluster.status.clone().unwrap_or_default();
        let records = &mut status.replaced_servers;
        if records.iter().any(|known| known.pod_uid == record.pod_uid) {
            return Ok(());
        }

        records.push(record);
        records.drain(..records.len().saturating_sub(RECORDS_MAX));
        self.write_status(status).await
    }

    /// Deletes a pod without waiting for its kubelet.
    async fn force_delete(&self, pod: &Pod) -> Result<(), Error> {
        self.check_leadership()?;
        let name = pod.name_any();
        let params = DeleteParams {
            grace_period_seconds: Some(0),
            ..delete_params(pod.uid(), None)
        };
        let deleted = self.api::<Pod>().delete(&name, &params).await;
        ignore_not_found(deleted).map_err(|error| self.about(Kind::Pod, &name, error))
    }
}
