//! Reads the nodes and volumes of servers that may have lost their node. Only with `spec.recovery.replaceLostServerAfterSeconds`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use kube::Api;
use kube::api::ListParams;

use super::{Reader, or_refusal};
use crate::Error;
use crate::observe::lost_nodes::{self, NodeReference, NodeReport, Placement};
use crate::snapshot::Snapshot;

/// Number of nodes in one page. A Node object can be 50 KB, and there may be thousands.
const PAGE_SIZE: u32 = 100;

impl Reader<'_> {
    /// Reads the nodes of unready servers. If the operator lacks the permission, the report contains the refusal.
    pub(super) async fn node_report(&self, snapshot: &Snapshot) -> Result<NodeReport, Error> {
        match or_refusal(self.read_nodes(snapshot).await)? {
            Ok(report) => Ok(report),
            Err(refusal) => Ok(NodeReport {
                refusal: Some(refusal.message),
                ..NodeReport::default()
            }),
        }
    }

    async fn read_nodes(&self, snapshot: &Snapshot) -> kube::Result<NodeReport> {
        let mut placements = BTreeMap::new();
        for (ordinal, pod) in lost_nodes::suspects(snapshot) {
            if let Some(placement) = self.placement(snapshot, ordinal, pod).await? {
                placements.insert(ordinal, placement);
            }
        }

        let mut report = NodeReport {
            placements,
            ..NodeReport::default()
        };
        if lost_nodes::is_any_due(snapshot, &report) {
            report.are_most_nodes_lost = self.are_most_nodes_lost().await?;
        }
        Ok(report)
    }

    /// The node that a server's pod runs on or that its volume needs. `None` if the pod is unscheduled and can run anywhere.
    async fn placement(
        &self,
        snapshot: &Snapshot,
        ordinal: usize,
        pod: &Pod,
    ) -> kube::Result<Option<Placement>> {
        let claim = snapshot.objects.claim(self.name, ordinal);
        let volume_name = claim.and_then(|claim| claim.spec.as_ref()?.volume_name.as_ref());
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        let volume = match volume_name {
            Some(name) => volumes.get_opt(name).await?,
            None => None,
        };
        let only_node = claim
            .zip(volume.as_ref())
            .and_then(|(claim, volume)| lost_nodes::only_node(claim, volume));

        let local_volume = only_node.as_ref().and(volume_name).cloned();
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
        Ok(Some(Placement {
            node_name,
            nodes,
            local_volume,
        }))
    }

    async fn are_most_nodes_lost(&self) -> kube::Result<bool> {
        let api: Api<Node> = Api::all(self.client.clone());
        let mut params = ListParams::default().limit(PAGE_SIZE);
        let mut total = 0;
        let mut lost = 0;
        loop {
            let page = api.list(&params).await?;
            total += page.items.len();
            lost += page.iter().filter_map(lost_nodes::unready_since).count();

            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(2 * lost > total);
            }
        }
    }
}
