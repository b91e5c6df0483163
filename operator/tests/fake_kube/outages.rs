//! Temporary outages of an otherwise healthy Kubernetes cluster, and node drains.

use http::{Method, StatusCode};
use k8s_openapi::jiff::SignedDuration;
use serde_json::Value;

use super::World;
use super::api::{Answer, refuse};
use super::controllers::name;
use super::jobs::{has_ended, has_job};

const WEBHOOK_IS_DOWN: &str = "Internal error occurred: failed calling webhook \"policy.example.com\": no endpoints available for service \"policy\"";

/// Something that is unavailable for a while.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outage {
    /// No node has room for a new pod, as before an autoscaler adds one.
    Nodes,
    /// The node for the pod of this name is being replaced.
    NodeOf(String),
    /// A webhook for pods does not respond.
    PodWebhook,
    /// A sidecar injector does not respond. It is not called for the pods of Jobs.
    Injector,
    /// A webhook for the other built-in kinds does not respond.
    ObjectWebhook,
    /// A webhook denies writes of the other built-in kinds.
    ObjectPolicy,
    /// A quota has no room for another pod.
    PodQuota,
    /// A quota has no room for another object of the other built-in kinds.
    ObjectQuota,
    /// No image can be pulled.
    Registry,
    /// The API server refuses all requests of the operator.
    ApiServer,
}

impl World {
    /// Starts an outage, or extends it.
    pub(crate) fn begin_outage(&mut self, outage: Outage, seconds: i64) {
        let end = self.now + SignedDuration::from_secs(seconds);
        let known = self.outages.entry(outage).or_insert(end);
        *known = end.max(*known);
    }

    pub(crate) fn has_outage(&self, outage: &Outage) -> bool {
        self.outages.get(outage).is_some_and(|end| self.now < *end)
    }

    /// Names of the pods that have a node and have not ended.
    pub(crate) fn drainable_pods(&self) -> Vec<String> {
        let pods = self.list("pods");
        pods.filter(|pod| pod["spec"]["nodeName"].is_string() && !has_ended(pod))
            .map(name)
            .collect()
    }

    /// Evicts a pod as a drain does. False if the drain has to try again.
    ///
    /// Without a budget, the administrator waits until the other servers are ready.
    pub(crate) fn evict_for_drain(&mut self, name: &str) -> bool {
        let Some(pod) = self.get("pods", name) else {
            return true;
        };
        let is_protected = name.starts_with("demo-server-")
            && match self.get("poddisruptionbudgets", "demo-server") {
                Some(_) => !self.budget_allows_eviction(pod),
                None => !self.can_spare_server(),
            };
        if is_protected || self.has_outage(&Outage::ApiServer) {
            return false;
        }

        self.terminate(name, false);
        true
    }

    pub(crate) fn can_spare_server(&self) -> bool {
        let voters = self.agents.voters_anywhere();
        let is_ready = |ordinal: usize| {
            let pod = self.get("pods", &format!("demo-server-{ordinal}"));
            pod.is_some_and(|pod| self.is_ready(pod))
        };
        voters >= 3 && (0..voters).all(is_ready)
    }

    pub(super) fn lacks_node(&self, pod: &Value) -> bool {
        self.has_outage(&Outage::Nodes) || self.has_outage(&Outage::NodeOf(name(pod)))
    }

    /// Why admission refuses this pod at the moment.
    pub(super) fn pod_outage(&self, pod: &Value) -> Option<&'static str> {
        let awaits_injector = self.has_outage(&Outage::Injector) && !has_job(pod);
        if awaits_injector || self.has_outage(&Outage::PodWebhook) {
            Some(WEBHOOK_IS_DOWN)
        } else if self.has_outage(&Outage::PodQuota) {
            Some("exceeded quota: team, requested: pods=1, used: pods=20, limited: pods=20")
        } else {
            None
        }
    }

    /// The refusal of a write to this path below a namespace. Deletions, subresources and custom resources pass.
    pub(super) fn write_outage(&self, method: &Method, path: &[&str]) -> Option<Answer> {
        if *method == Method::DELETE || path.len() > 2 || path[0].starts_with("consul") {
            return None;
        }
        let creates = path
            .get(1)
            .is_none_or(|name| self.get(path[0], name).is_none());

        if self.has_outage(&Outage::ObjectWebhook) {
            Some(refuse(StatusCode::INTERNAL_SERVER_ERROR, WEBHOOK_IS_DOWN))
        } else if self.has_outage(&Outage::ObjectPolicy) {
            let why = "admission webhook \"policy.example.com\" denied the request";
            Some(refuse(StatusCode::FORBIDDEN, why))
        } else if creates && self.has_outage(&Outage::ObjectQuota) {
            let why = format!("exceeded quota: team, requested: count/{}=1", path[0]);
            Some(refuse(StatusCode::FORBIDDEN, &why))
        } else {
            None
        }
    }
}
