//! Warning Events about risks that are visible on a cluster's pods. Pure.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::events::{ClusterEvent, warning};
use super::{Kube, defaults, names, pod_status, spec_warnings};

/// How long an OOM kill is reported. This matches how long Kubernetes keeps Events.
const OUT_OF_MEMORY_AGE_MAX: SignedDuration = SignedDuration::from_hours(1);

impl Kube {
    /// Returns all Warning Events about the pods and the spec. Also includes the warnings of this reconcile: that a check Job was
    /// skipped, or that a deleted pod would get the new template before its turn in the rollout.
    pub fn pod_warnings(&self, now: Timestamp) -> Vec<ClusterEvent> {
        let kills = self.out_of_memory(now).map(|note| ("OutOfMemory", note));
        let starves = self.best_effort().map(|note| ("BestEffort", note));
        let former = self.former_defaults().map(|note| ("FormerDefaults", note));
        let failure = self.rollouts.failure();
        let new_failure = failure.filter(|failure| failure.at == self.observed_at);
        kills
            .chain(new_failure.map(|failure| ("TrialFailed", failure.to_string())))
            .chain(starves)
            .chain(former)
            .chain(spec_warnings::all(&self.cluster, self.secrets.as_ref()))
            .chain(self.warnings.iter().cloned())
            .map(|(reason, note)| warning(reason, note))
            .collect()
    }

    /// A message for each agent that was recently OOM-killed.
    pub(super) fn out_of_memory(&self, now: Timestamp) -> impl Iterator<Item = String> {
        self.objects.pods.iter().filter_map(move |pod| {
            let at = pod_status::out_of_memory_at(pod)?;
            let name = pod.name_any();
            let field = match names::number(&names::server(&self.name), &name) {
                Some(_) => "resources",
                None => "clientPods.resources",
            };
            (now.duration_since(at) < OUT_OF_MEMORY_AGE_MAX).then(|| {
                format!("{name} ran out of memory at {at}: raise the memory in spec.{field}")
            })
        })
    }

    fn best_effort(&self) -> Option<String> {
        let class = |pod: &Pod| pod.status.as_ref()?.qos_class.clone();
        let mut servers = self.objects.server_pods(&self.name);
        servers.find(|(_, pod)| class(pod).as_deref() == Some("BestEffort"))?;
        Some("the servers request no CPU or memory, so writes can fail when other pods on their nodes are busy: set spec.resources.requests, such as cpu: 100m and memory: 128Mi".to_owned())
    }

    fn former_defaults(&self) -> Option<String> {
        let name = &self.name;
        let namespace = &self.namespace;
        let key = names::DEFAULTS;
        let release = defaults::RELEASE;
        (!defaults::are_noted(&self.cluster.metadata)).then(|| {
            format!(
                "the servers lack the defaults of release {release}: resource requests, spreading over zones and a shutdown delay; to restart the servers with these defaults, run: kubectl annotate consulcluster {name} --namespace {namespace} {key}={release}"
            )
        })
    }
}
