//! Recovery steps, which run only after the user has confirmed them in the spec.
//!
//! Only the agent can access its volume, so the operator passes an order in a configuration file that all pods mount. The order
//! names one server. That agent executes it once, at its next start, so the file can stay until the cluster has recovered.

use serde_json::json;

use crate::objects::{self, Object as _};
use crate::{Error, Kube, names};
use operator_plan::plan::QuorumRecovery;

impl Kube {
    /// Orders the surviving server to become the only voter at its next start. The order identifies the server's log by its last
    /// entry.
    pub(crate) async fn recover(&mut self, alone: &QuorumRecovery) -> Result<(), Error> {
        let QuorumRecovery {
            server,
            address: _,
            node_id: _,
            cluster,
            raft_id,
            last_log_term,
            last_log_index,
        } = alone;
        let number = self.number(server)?;
        let order = json!({"quorum_recovery": {
            "cluster_id": cluster,
            "raft_id": raft_id,
            "last_log_term": last_log_term,
            "last_log_index": last_log_index,
        }});
        self.write_order(names::RECOVERY, &order).await?;
        self.recreate_pod(number).await
    }

    /// Orders the server to move its data aside at its next start.
    pub(crate) async fn move_aside(&mut self, server: &str, token: &str) -> Result<(), Error> {
        let number = self.number(server)?;
        if self.objects.claim(&self.name, number).is_none() {
            return Err(Error::Incomplete(format!(
                "{server} has no volume with data to move aside"
            )));
        }
        let order = json!({"raft_set_aside": {"node_name": server, "token": token}});
        self.write_order(names::RECOVERY, &order).await?;
        // Annotate the claim before deleting the pod. If the operator crashes in between, the kubelet restarts the container,
        // with the same result.
        let note = json!({"metadata": {"annotations": {names::MOVED_ASIDE: token}}});
        let claim = names::claim(&self.name, number);
        self.patch_claim(&claim, note).await?;
        self.recreate_pod(number).await
    }

    /// Adds an order for agents to the shared ConfigMap.
    pub(crate) async fn write_order(&self, key: &str, order: impl ToString) -> Result<(), Error> {
        let mut config = objects::config(&self.cluster);
        let live = self.api().get_opt(config.name()).await?;
        self.complete_shared_config(&mut config, live.as_ref());
        objects::set_file(&mut config, key, &order.to_string());
        self.put(&config).await
    }
}
