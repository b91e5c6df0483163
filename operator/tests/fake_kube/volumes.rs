//! The claims of agents, and their local or zonal PersistentVolumes.

use serde_json::{Value, json};

use super::World;
use super::controllers::name;
use super::nodes::{HOSTNAME, ZONE, dedicated_node};

const CLAIMS: &str = "persistentvolumeclaims";

fn claim_name(pod: &str) -> String {
    format!("data-{pod}")
}

fn is_deleted(claim: &Value) -> bool {
    !claim["metadata"]["deletionTimestamp"].is_null()
}

impl World {
    /// Deletes the claim of a pod. It stays `Terminating` while the pod has a node.
    pub(crate) fn delete_claim(&mut self, pod: &str) {
        if self.get(CLAIMS, &claim_name(pod)).is_none() || self.is_claim_deleted(pod) {
            return;
        }
        let now = self.now;
        let metadata = &mut self.edit(CLAIMS, &claim_name(pod))["metadata"];
        metadata["deletionTimestamp"] = json!(now);
        metadata["finalizers"] = json!(["kubernetes.io/pvc-protection"]);
    }

    /// Deletes a pod and its volume.
    pub(crate) fn delete_with_volume(&mut self, pod: &str) {
        self.delete_claim(pod);
        if self.get("pods", pod).is_some() {
            self.terminate(pod, false);
        }
    }

    /// Makes the volume of a pod outlive its deleted claim, and reserves it for the next claim of the same name.
    pub(crate) fn retain_volume(&mut self, pod: &str) {
        let volume = self.volume_of(pod).unwrap().to_owned();
        self.nodes.retained.insert(volume);
    }

    /// Whether the claim of a pod is `Terminating`.
    pub(crate) fn is_claim_deleted(&self, pod: &str) -> bool {
        self.get(CLAIMS, &claim_name(pod)).is_some_and(is_deleted)
    }

    /// The name of the PersistentVolume that the claim of a pod is bound to.
    pub(crate) fn volume_of(&self, pod: &str) -> Option<&str> {
        self.get(CLAIMS, &claim_name(pod))?["spec"]["volumeName"].as_str()
    }

    /// Creates the claim of a pod if it is missing. Where the scheduler chooses, the claim waits for its first consumer.
    pub(super) fn create_claim(&mut self, pod: &str, template: &Value, selector: &Value) {
        let name = claim_name(pod);
        if self.get(CLAIMS, &name).is_some() {
            return;
        }
        let mut claim = template.clone();
        claim["metadata"]["name"] = json!(name);
        super::merge(&mut claim["metadata"]["labels"], selector);
        self.store(CLAIMS, &name, claim);

        if !self.nodes.are_dedicated {
            let claim = self.edit(CLAIMS, &name);
            super::merge(claim, &json!({"spec": {"volumeName": null}}));
            claim["status"] = json!({"phase": "Pending"});
        }
    }

    /// Attaches the volume of a pod to a node, and provisions it first if the claim has none.
    pub(super) fn attach_volume(&mut self, pod: &str, node: &str) {
        let name = claim_name(pod);
        if self.nodes.are_dedicated || self.get(CLAIMS, &name).is_none() {
            return;
        }
        let unused_name = || format!("pv-{name}-{}", self.nodes.volumes.len());
        let volume = self.volume_of(pod).map_or_else(unused_name, str::to_owned);

        let former_node = self.nodes.volumes.insert(volume.clone(), node.to_owned());
        if former_node.is_none() || !self.nodes.volumes_move {
            let claim = self.edit(CLAIMS, &name);
            claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"] = json!(node);
            claim["spec"]["volumeName"] = json!(volume);
            claim["status"]["phase"] = json!("Bound");
        }
    }

    /// The PersistentVolume of this name.
    pub(super) fn volume(&self, name: &str) -> Value {
        let spec = json!({"persistentVolumeReclaimPolicy": self.nodes.reclaim_policy});
        let mut volume = json!({"metadata": {"name": name}, "spec": spec});
        let node = match self.nodes.volumes.get(name) {
            Some(node) => node.clone(),
            None if self.nodes.are_dedicated => dedicated_node(name.trim_start_matches("pv-data-")),
            None => return volume,
        };

        let (key, value) = if self.nodes.volumes_move {
            (ZONE, self.zone_of(&node))
        } else {
            (HOSTNAME, node)
        };
        if !value.is_empty() {
            let requirement = json!({"key": key, "operator": "In", "values": [value]});
            let terms = json!([{"matchExpressions": [requirement]}]);
            volume["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": terms}});
        }
        volume
    }

    /// Removes deleted claims and their disks. Only a pod that has a node protects its claim.
    pub(super) fn turn_claims(&mut self) {
        let deleted = self.list(CLAIMS).filter(|claim| is_deleted(claim));
        for claim in deleted.map(name).collect::<Vec<_>>() {
            let pod = claim.trim_start_matches("data-");
            let user = self.get("pods", pod);
            if user.is_none_or(|user| user["spec"]["nodeName"].is_null()) {
                self.release_volume(pod);
            }
        }
    }

    /// Removes the claim of a pod. A retained volume is bound to a new claim, and any other one is deleted.
    fn release_volume(&mut self, pod: &str) {
        let name = claim_name(pod);
        let mut claim = self.remove(CLAIMS, &name).unwrap();
        let volume = claim["spec"]["volumeName"].as_str();
        if volume.is_some_and(|volume| self.nodes.retained.remove(volume)) {
            let metadata = json!({"deletionTimestamp": null, "finalizers": null});
            super::merge(&mut claim["metadata"], &metadata);
            self.store(CLAIMS, &name, claim);
        } else {
            self.agents.lose(pod);
            self.renew_dedicated_node(pod);
        }
    }
}
