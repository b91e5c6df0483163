//! Reads the DaemonSet and its agents. There may be thousands of them, so their pods are only listed when necessary.

use std::collections::BTreeSet;

use agent_client::api::catalog;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::Value;

use super::{Reader, or_refusal, pod_refusal};
use crate::agents::Target;
use crate::node_agents::pods::{self, AgentPod};
use crate::node_agents::{NodeAgents, strategy};
use crate::objects::PodRole;
use crate::observe::has_reached_spec;
use crate::rollout::{changed_containers, stored_record};
use crate::snapshot::{KubeObjects, OutdatedAgents, Snapshot};
use crate::{Error, names, pod_status, targets};
use operator_kube::credentials_by_pod;
use operator_plan::observe::live_settings;

/// Number of pods in one page of the listing. Only a summary of each is kept.
const PAGE_SIZE: u32 = 250;

/// Number of pods that are read to find out why they are pending.
const PENDING_PODS_MAX: u32 = 10;

impl Reader<'_> {
    /// The DaemonSet of client agents, if the spec asks for one.
    pub(super) async fn daemon_set(&self) -> Result<Option<DaemonSet>, Error> {
        if !self.cluster.spec.client_daemon_set {
            return Ok(None);
        }
        let name = names::client_agent(self.name);
        Ok(or_refusal(self.api().get_opt(&name).await)?.unwrap_or_default())
    }

    /// Pods of the DaemonSet.
    pub(super) async fn daemon_pods(&self) -> Result<Vec<Pod>, Error> {
        if !self.cluster.spec.client_daemon_set {
            return Ok(Vec::new());
        }
        let own = targets::pods_of_role(self.name, "client-agent");
        Ok(self.api().list(&own).await?.items)
    }

    /// Reads the state of the node agents from their DaemonSet. Also lists its pods, but only while a change may be in progress.
    pub(super) async fn node_agents(
        &self,
        set: &DaemonSet,
        objects: &KubeObjects,
    ) -> Result<NodeAgents, Error> {
        let mut agents = NodeAgents::new(set);
        if !self.needs_node_agent_pods(set, objects) {
            return Ok(agents);
        }

        // List all pods, because there is no selector for pods that are not ready.
        let changed = changed_containers(set);
        let role = PodRole::ClientAgents.role();
        let mut params = targets::pods_of_role(self.name, role).limit(PAGE_SIZE);
        loop {
            let page = self.api::<Pod>().list(&params).await?;
            let summarize = |pod| AgentPod::new(pod, &changed, self.now());
            agents.pods.extend(page.items.iter().filter_map(summarize));

            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break;
            }
        }

        let status = set.status.clone().unwrap_or_default();
        let lacks_pods = status.current_number_scheduled < status.desired_number_scheduled;
        if lacks_pods && stored_record(set).is_some() {
            agents.refusal = self.lasting_refusal(set).await?;
        }
        Ok(agents)
    }

    /// Whether the pods must be listed. They are listed only while a change may be in progress. Listing them whenever a pod is
    /// unavailable would mean a listing in every reconcile, because a large Kubernetes cluster always has some node down.
    fn needs_node_agent_pods(&self, set: &DaemonSet, objects: &KubeObjects) -> bool {
        let status = set.status.clone().unwrap_or_default();
        let is_updating = stored_record(set).is_some()
            || strategy::is_paused(set)
            || !pods::is_processed(set)
            || status.updated_number_scheduled.unwrap_or(0) < status.current_number_scheduled;

        // Kubernetes counts the pod of a dead node as misscheduled, because of the node's taint.
        let has_unavailable_pods =
            status.number_ready < status.desired_number_scheduled || status.number_misscheduled > 0;
        let has_reached_spec = has_reached_spec(self.cluster, self.cluster.status.as_ref());
        is_updating
            || (has_unavailable_pods && !has_reached_spec && self.are_servers_ready(objects))
    }

    /// Whether the agent containers of all servers are ready; sidecars are ignored. Until they are, the operator polls the
    /// servers and does not wait for node agents.
    fn are_servers_ready(&self, objects: &KubeObjects) -> bool {
        let ready = objects.server_pods(self.name).filter(|(_, pod)| {
            pod.metadata.deletion_timestamp.is_none()
                && pod_status::agent_container(pod).is_some_and(|agent| agent.ready)
        });
        i64::try_from(ready.count())
            .is_ok_and(|ready| ready >= i64::from(self.cluster.spec.servers))
    }

    /// Why a pod of the DaemonSet is pending.
    pub(super) async fn pending_node_agent(
        &self,
        set: &DaemonSet,
    ) -> Result<Option<String>, Error> {
        let status = set.status.clone().unwrap_or_default();
        if status.number_ready >= status.desired_number_scheduled {
            return Ok(None);
        }

        let pending = targets::pods_of_role(self.name, PodRole::ClientAgents.role())
            .fields("status.phase=Pending")
            .limit(PENDING_PODS_MAX);
        let pods = self.api::<Pod>().list(&pending).await?;
        Ok(pods.iter().find_map(|pod| {
            let problem = pod_status::start_problem(pod, self.now())?;
            Some(format!("{} does not start: {problem}", pod.name_any()))
        }))
    }

    /// Why the DaemonSet cannot create all of its pods.
    pub(super) async fn daemon_refusal(&self, set: &DaemonSet) -> Result<Option<String>, Error> {
        let status = set.status.clone().unwrap_or_default();
        if status.current_number_scheduled >= status.desired_number_scheduled {
            return Ok(None);
        }
        pod_refusal(self.api(), &set.metadata).await
    }

    /// The node agents that have not loaded their current files, or why that is unknown. Queries the catalog instead of each
    /// agent.
    pub(super) async fn outdated_node_agents(
        &self,
        snapshot: &Snapshot,
        leader: &Target,
    ) -> Result<OutdatedAgents, String> {
        let wanted = operator_plan::live_settings::hash(&snapshot.cluster);
        let prefix = snapshot.cluster.spec.prefix(&snapshot.name);
        let request = catalog::nodes()
            .stale()
            .filter(&outdated_filter(&wanted, prefix));
        let nodes = self
            .agents
            .call(leader, request, snapshot.management_token())
            .await;
        let nodes: Vec<Value> = serde_json::from_str(&nodes.map_err(|error| error.to_string())?)
            .map_err(|error| format!("the catalog cannot be read: {error}"))?;

        let behind = behind(&nodes, &wanted);
        let can_mark = operator_plan::live_settings::can_mark_node_agents(&snapshot.cluster);
        let unmarked = node_names(&nodes, |node| {
            let name = node["Node"].as_str().unwrap_or_default();
            can_mark && names::may_be_node_agent(prefix, name) && !is_marked(node)
        });
        if behind.is_empty() && unmarked.is_empty() {
            return Ok(OutdatedAgents::default());
        }

        // The outdated catalog nodes may be other agents, or their pods may be gone.
        let pods = self
            .daemon_pods()
            .await
            .map_err(|error| error.to_string())?;
        let (ready, unready): (Vec<_>, Vec<_>) = pods.into_iter().partition(pod_status::is_ready);
        let ready = node_agent_targets(snapshot, &ready);
        let unready = node_agent_targets(snapshot, &unready);
        let all = ready.iter().chain(&unready);
        Ok(OutdatedAgents {
            settings: all
                .filter(|agent| behind.contains(&agent.node))
                .cloned()
                .collect(),
            is_any_updated: ready.iter().any(|agent| !behind.contains(&agent.node)),
            unmarked: ready
                .into_iter()
                .filter(|agent| unmarked.contains(&agent.node))
                .collect(),
        })
    }

    /// Those of the `failed` members that are agents of the DaemonSet and have no pod. `None` if the pods or the catalog cannot be read.
    ///
    /// The pod of a dead node stays until the Node is deleted, so this needs no permission to read Nodes.
    pub(super) async fn node_agents_without_pods(
        &self,
        snapshot: &Snapshot,
        leader: &Target,
        failed: Vec<String>,
    ) -> Option<Vec<String>> {
        let mut without_pods = BTreeSet::from_iter(failed);
        for pod in self.daemon_pods().await.ok()? {
            if let Some(host) = intended_host(&pod) {
                without_pods.remove(&name_on_host(snapshot, host));
            }
        }
        if without_pods.is_empty() {
            return Some(Vec::new());
        }

        let request = catalog::nodes().filter(&format!("{:?} in Meta", names::NODE_AGENT));
        let token = snapshot.management_token();
        let nodes = self.agents.call(leader, request, token).await.ok()?;
        let nodes: Vec<Value> = serde_json::from_str(&nodes).ok()?;
        Some(
            node_names(&nodes, is_marked)
                .intersection(&without_pods)
                .cloned()
                .collect(),
        )
    }
}

/// Node name of an agent of the DaemonSet. None before its pod is scheduled.
pub(super) fn node_agent_name(snapshot: &Snapshot, pod: &Pod) -> Option<String> {
    Some(name_on_host(
        snapshot,
        pod.spec.as_ref()?.node_name.as_ref()?,
    ))
}

fn name_on_host(snapshot: &Snapshot, host: &str) -> String {
    let prefix = snapshot.cluster.spec.prefix(&snapshot.name);
    format!("{prefix}-client-{host}")
}

/// The Kubernetes node that a DaemonSet's pod is for. Until the pod is scheduled, only its node affinity names that node.
fn intended_host(pod: &Pod) -> Option<&String> {
    let spec = pod.spec.as_ref()?;
    spec.node_name.as_ref().or_else(|| {
        let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
        let required = &affinity.required_during_scheduling_ignored_during_execution;
        let terms = required.as_ref()?.node_selector_terms.iter();
        let mut fields = terms.flat_map(|term| &term.match_fields).flatten();
        let name = fields.find(|field| field.key == "metadata.name" && field.operator == "In")?;
        name.values.as_ref()?.first()
    })
}

/// The agents of the DaemonSet that can be queried.
pub(super) fn node_agent_targets(snapshot: &Snapshot, pods: &[Pod]) -> Vec<Target> {
    let credentials = credentials_by_pod(&snapshot.cluster, snapshot.secrets.own.as_ref());
    let target = |pod: &Pod| {
        Some(Target {
            node: node_agent_name(snapshot, pod)?,
            pod: pod.metadata.name.clone()?,
            namespace: snapshot.namespace.clone(),
            address: pod_status::agent_address(pod)?.to_owned(),
            credentials: credentials(pod, false),
        })
    };
    pods.iter().filter_map(target).collect()
}

/// Selects the catalog nodes whose live settings hash differs from `wanted`, and the clients that are not marked as node agents.
fn outdated_filter(wanted: &str, prefix: &str) -> String {
    let key = names::LIVE_SETTINGS;
    let settings = match wanted {
        "" => format!("{key:?} in Meta"),
        wanted => format!("Meta[{key:?}] != {wanted:?}"),
    };
    let clients = names::client(prefix);
    let mark = names::NODE_AGENT;
    format!("{settings} or ({clients:?} in Node and {mark:?} not in Meta)")
}

/// The names of the catalog nodes whose live settings differ from `wanted`.
fn behind(nodes: &[Value], wanted: &str) -> BTreeSet<String> {
    node_names(nodes, |node| live_settings(node) != wanted)
}

fn is_marked(node: &Value) -> bool {
    node["Meta"][names::NODE_AGENT].is_string()
}

fn node_names(nodes: &[Value], is_selected: impl Fn(&Value) -> bool) -> BTreeSet<String> {
    let selected = nodes.iter().filter(|node| is_selected(node));
    let names = selected.filter_map(|node| node["Node"].as_str());
    names.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn catalog_query_filters_for_nodes_with_another_settings_hash_or_without_the_mark() {
        let unmarked = r#"("demo-client" in Node and "operator-node-agent" not in Meta)"#;
        assert_eq!(
            outdated_filter("0a1b", "demo"),
            format!(r#"Meta["operator-live-settings"] != "0a1b" or {unmarked}"#)
        );
        assert_eq!(
            outdated_filter("", "demo"),
            format!(r#""operator-live-settings" in Meta or {unmarked}"#)
        );
    }

    #[test]
    fn unscheduled_pod_belongs_to_the_node_in_its_affinity() {
        let field = json!({"key": "metadata.name", "operator": "In", "values": ["a"]});
        let required = json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
        let rules = json!({"requiredDuringSchedulingIgnoredDuringExecution": required});
        let pod = json!({"spec": {"containers": [], "affinity": {"nodeAffinity": rules}}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        assert_eq!(intended_host(&pod).unwrap(), "a");
        assert_eq!(intended_host(&Pod::default()), None);
    }

    #[test]
    fn node_without_a_settings_hash_is_outdated_only_if_the_spec_has_live_settings() {
        let nodes = json!([
            {"Node": "a", "Meta": {"operator-live-settings": "new"}},
            {"Node": "b", "Meta": {"operator-live-settings": "old"}},
            {"Node": "c", "Meta": null},
        ]);
        let behind = |wanted: &str| behind(nodes.as_array().unwrap(), wanted);
        assert_eq!(behind("new"), ["b", "c"].map(str::to_owned).into());
        assert_eq!(behind(""), ["a", "b"].map(str::to_owned).into());
    }
}
