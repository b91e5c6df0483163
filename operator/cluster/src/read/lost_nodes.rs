//! Reads the zones of the servers. With `spec.recovery.replaceLostServerAfterSeconds`, also reads the nodes and volumes of
//! servers that may have lost their node.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};

use super::{Reader, or_refusal, pod_refusal};
use crate::observe::lost_nodes::{self, NodeReference, NodeReport, ServerNode};
use crate::snapshot::Snapshot;
use crate::{Error, names, targets};
use operator_plan::placement::keep_apart::node_of;
use operator_plan::placement::{ZONE_LABEL, node_check};

/// Number of nodes in one page. A Node object can be 50 KB, and there may be thousands.
const PAGE_SIZE: u32 = 100;

impl Reader<'_> {
    /// Reads the servers' nodes. If the operator lacks a permission that a replacement needs, the report contains the refusal.
    pub(super) async fn node_report(&self, snapshot: &Snapshot) -> Result<NodeReport, Error> {
        let mut report = match or_refusal(self.read_nodes(snapshot).await)? {
            Ok(report) => report,
            Err(refusal) => NodeReport {
                refusal: Some(refusal.message),
                ..NodeReport::default()
            },
        };
        // A failure ends no reconcile: the zones in the status are then kept.
        let zones = or_refusal(self.zones(snapshot).await).ok();
        report.are_zones_refused = matches!(zones, Some(Err(_)));
        report.zones = zones.and_then(Result::ok);
        if lost_nodes::is_any_due(snapshot, &report) {
            report.check_refusals = self.node_check_refusals().await?;
        }
        Ok(report)
    }

    /// The zones of the servers' nodes.
    async fn zones(&self, snapshot: &Snapshot) -> kube::Result<BTreeMap<String, String>> {
        let pods = snapshot.objects.server_pods(self.name);
        let nodes: BTreeSet<&str> = pods.filter_map(|(_, pod)| node_of(pod)).collect();

        let api: Api<Node> = Api::all(self.client.clone());
        let mut zones = BTreeMap::new();
        for name in nodes {
            let node = api.get_metadata_opt(name).await?;
            if let Some(zone) = node.and_then(|node| node.metadata.labels?.remove(ZONE_LABEL)) {
                zones.insert(name.to_owned(), zone);
            }
        }
        Ok(zones)
    }

    /// Why checks for a spare node have no pod, for example because of a quota. The reason is only in the Events of their Jobs.
    async fn node_check_refusals(&self) -> Result<BTreeMap<String, String>, Error> {
        let params = targets::pods_of_role(self.name, names::NODE_CHECK);
        let jobs = or_refusal(self.api::<Job>().list(&params).await)?;

        let mut refusals = BTreeMap::new();
        for job in jobs.into_iter().flatten() {
            if let Some(refusal) = pod_refusal(self.api(), &job.metadata).await? {
                refusals.insert(job.name_any(), refusal);
            }
        }
        Ok(refusals)
    }

    async fn read_nodes(&self, snapshot: &Snapshot) -> kube::Result<NodeReport> {
        let mut report = NodeReport::default();
        for (ordinal, pod) in lost_nodes::suspects(snapshot) {
            let claim = snapshot.objects.claim(self.name, ordinal);
            let volume = self.volume(claim).await?;
            if let Some(node) = self.server_node(pod, claim, volume.as_ref()).await? {
                report.server_nodes.insert(ordinal, node);
            } else if let Some(zone) = volume.as_ref().and_then(lost_nodes::only_zone) {
                report.volume_zones.insert(ordinal, zone.clone());
            }
        }

        if lost_nodes::is_any_due(snapshot, &report) {
            report.are_most_nodes_lost = self.are_most_nodes_lost().await?;
        }
        Ok(report)
    }

    async fn volume(
        &self,
        claim: Option<&PersistentVolumeClaim>,
    ) -> kube::Result<Option<PersistentVolume>> {
        match claim.and_then(|claim| claim.spec.as_ref()?.volume_name.as_ref()) {
            Some(name) => Api::all(self.client.clone()).get_opt(name).await,
            None => Ok(None),
        }
    }

    /// The node that a server's pod runs on or that its volume needs. `None` if the pod is unscheduled and not bound to one node.
    async fn server_node(
        &self,
        pod: &Pod,
        claim: Option<&PersistentVolumeClaim>,
        volume: Option<&PersistentVolume>,
    ) -> kube::Result<Option<ServerNode>> {
        let only_node = claim
            .zip(volume)
            .and_then(|(claim, volume)| lost_nodes::only_node(claim, volume));

        let local_volume = only_node
            .as_ref()
            .and(volume)
            .and_then(|volume| volume.metadata.name.clone());
        let bound_node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        let Some(reference) = bound_node.map(NodeReference::Name).or(only_node) else {
            return Ok(None);
        };

        let api: Api<Node> = Api::all(self.client.clone());
        let (node_name, nodes) = match reference {
            NodeReference::Name(name) => {
                let found = api.get_opt(&name).await?;
                (name, Vec::from_iter(found))
            }
            NodeReference::Label { key, value } => {
                let selector = ListParams::default().labels(&format!("{key}={value}"));
                (value, api.list(&selector).await?.items)
            }
        };
        Ok(Some(ServerNode {
            node_name,
            nodes,
            local_volume,
            is_volume_retained: volume.is_some_and(node_check::is_retained),
        }))
    }

    async fn are_most_nodes_lost(&self) -> kube::Result<bool> {
        let api: Api<Node> = Api::all(self.client.clone());
        let mut params = ListParams::default().limit(PAGE_SIZE);
        let mut total = 0;
        let mut lost = 0;
        loop {
            let mut page = api.list(&params).await?;
            page.items.retain(|node| !lost_nodes::is_stopped(node));
            total += page.items.len();
            lost += page.iter().filter_map(lost_nodes::unready_since).count();

            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(2 * lost > total);
            }
        }
    }
}
