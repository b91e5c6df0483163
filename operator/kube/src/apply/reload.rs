//! Tells agents to reload changed settings. [`operator_plan::plan`] decides when servers and clients reload.

use std::collections::BTreeSet;

use agent_client::api::{Request, agent, catalog};
use futures::future::join_all;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::agents::{AgentError, Target};
use crate::objects::Kind;
use crate::{Error, Kube, names};
use operator_plan::observe::{Observed, live_settings};

/// Maximum number of DaemonSet agents that are reloaded at once.
const DAEMONS_MAX: usize = 50;

impl Kube {
    /// Tells these agents to reload.
    ///
    /// # Errors
    /// An agent rejected its new configuration and keeps running with the previous one.
    pub(crate) async fn reload(&self, agents: &[String]) -> Result<(), Error> {
        self.check_leadership()?;
        let mut targets = self.targets();
        targets.retain(|target| agents.contains(&target.node));

        // Add a suffix during a rollback, so that the annotation changes then too.
        let direction = if self.rollouts.holds_spec() {
            "-back"
        } else {
            ""
        };
        let hash = &format!("{}{direction}", self.desired.full_revision());
        for pod in &self.objects.pods {
            let name = pod.name_any();
            if targets.iter().any(|target| target.pod == name)
                && pod.annotations().get(names::RELOAD) != Some(hash)
            {
                // Annotating a pod makes the kubelet refresh its mounted files immediately instead of within a minute or two.
                let patch = json!({"metadata": {"annotations": {names::RELOAD: hash}}});
                if let Err(error) = self.merge(Kind::Pod, &name, &patch).await {
                    tracing::debug!(%error, "cannot annotate the pod");
                }
            }
        }
        Ok(self.reload_targets(&targets).await?)
    }

    /// Sends a reload to every target, even if one of them fails.
    async fn reload_targets(&self, targets: &[Target]) -> Result<(), AgentError> {
        let reloads = targets.iter().map(|target| async {
            let agents = &self.shared.agents;
            agents.tell(target, agent::reload()).await
        });
        join_all(reloads).await.into_iter().collect()
    }

    /// Reloads the DaemonSet agents that have outdated settings, and returns a message about those that are still pending. There
    /// may be thousands of agents, so the catalog is queried instead of each agent.
    pub(crate) async fn reload_daemons(
        &self,
        observed: &Observed,
    ) -> Result<Option<String>, Error> {
        let wanted = &self.desired.live_settings;
        let request = nodes_with_other_settings(wanted);
        let nodes = self.call_leader(observed, request).await?;
        let nodes = match behind(&nodes, wanted) {
            Ok(nodes) if nodes.is_empty() => return Ok(None),
            Ok(nodes) => nodes,
            Err(error) => return Ok(Some(format!("the catalog cannot be read: {error}"))),
        };

        let mut targets = self.daemons(&self.reader().daemon_pods().await?);
        targets.retain(|target| nodes.contains(&target.node));
        let Some(first) = targets.first() else {
            // The outdated catalog nodes are not DaemonSet agents, or their pods are gone.
            return Ok(None);
        };

        let others = match targets.len() {
            1 => String::new(),
            all => format!(" and {} more", all - 1),
        };
        let awaited = format!(
            "client agents have not loaded the changed spec.config yet (the kubelet updates the mounted files within a minute or two): {}{others}",
            first.pod
        );
        targets.truncate(DAEMONS_MAX);
        self.reload_targets(&targets).await?;
        Ok(Some(awaited))
    }
}

/// The request that lists the catalog nodes whose live settings hash differs from `wanted`.
fn nodes_with_other_settings(wanted: &str) -> Request<Vec<catalog::Node>> {
    let key = names::LIVE_SETTINGS;
    let filter = match wanted {
        "" => format!("{key:?} in Meta"),
        wanted => format!("Meta[{key:?}] != {wanted:?}"),
    };
    catalog::nodes().stale().filter(&filter)
}

/// The names of the nodes in a catalog response whose live settings differ from `wanted`.
fn behind(nodes: &str, wanted: &str) -> Result<BTreeSet<String>, serde_json::Error> {
    let nodes: Vec<Value> = serde_json::from_str(nodes)?;
    let others = nodes.iter().filter(|node| live_settings(node) != wanted);
    let names = others.filter_map(|node| node["Node"].as_str());
    Ok(names.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn catalog_query_filters_for_nodes_whose_settings_hash_differs() {
        assert_eq!(
            nodes_with_other_settings("0a1b").path,
            "/v1/catalog/nodes?stale&filter=Meta%5B%22operator-live-settings%22%5D%20%21%3D%20%220a1b%22"
        );
        assert_eq!(
            nodes_with_other_settings("").path,
            "/v1/catalog/nodes?stale&filter=%22operator-live-settings%22%20in%20Meta"
        );
    }

    #[test]
    fn node_without_a_settings_hash_is_outdated_only_if_the_spec_has_live_settings() {
        let nodes = json!([
            {"Node": "a", "Meta": {"operator-live-settings": "new"}},
            {"Node": "b", "Meta": {"operator-live-settings": "old"}},
            {"Node": "c", "Meta": null},
        ]);
        let behind = |wanted: &str| behind(&nodes.to_string(), wanted).unwrap();
        assert_eq!(behind("new"), ["b", "c"].map(str::to_owned).into());
        assert_eq!(behind(""), ["a", "b"].map(str::to_owned).into());
    }
}
