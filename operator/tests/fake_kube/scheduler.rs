//! The filters and scores of kube-scheduler that decide where agents run. Pure.
//!
//! Among nodes with equal scores the first one wins, so pods share a node unless their spec keeps them apart.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::config::items;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// A pod to place, and what the scheduler knows about the cluster.
pub(super) struct Scheduler<'a> {
    pub(super) pod: &'a Value,
    /// The PersistentVolume of the pod, or null.
    pub(super) volume: &'a Value,
    pub(super) nodes: &'a [Value],
    /// The other pods.
    pub(super) pods: Vec<&'a Value>,
}

impl Scheduler<'_> {
    /// The name of the best node, or the message of the condition `PodScheduled`.
    pub(super) fn choose(&self) -> Result<String, String> {
        let mut refusals: BTreeMap<String, usize> = BTreeMap::new();
        let mut feasible = Vec::new();
        for node in self.nodes {
            match self.refusal(node) {
                Some(why) => *refusals.entry(why).or_default() += 1,
                None => feasible.push(node),
            }
        }

        let scores = self.scores(&feasible);
        // `max_by_key` returns the last of equal elements.
        let scored = feasible.iter().zip(scores).rev();
        if let Some((node, _)) = scored.max_by_key(|(_, score)| *score) {
            return Ok(super::controllers::name(node));
        }

        let reasons = refusals.iter().map(|(why, count)| format!("{count} {why}"));
        let mut reasons: Vec<String> = reasons.collect();
        reasons.sort();
        let total = self.nodes.len();
        Err(format!(
            "0/{total} nodes are available: {}.",
            reasons.join(", ")
        ))
    }

    /// The reason of the first filter that refuses the node.
    fn refusal(&self, node: &Value) -> Option<String> {
        let cordon = json!({"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"});
        let room = node["status"]["allocatable"]["pods"].as_str();
        let room: usize = room.map_or(usize::MAX, |room| room.parse().unwrap());
        let residents = self.pods.iter().filter(|pod| runs_on(pod, node));

        let why = if node["spec"]["unschedulable"] == true && !self.tolerates(&cordon) {
            "node(s) were unschedulable"
        } else if let Some(taint) = self.untolerated_taint(node) {
            let [key, value] = ["key", "value"].map(|field| text(&taint[field]));
            return Some(format!("node(s) had untolerated taint {{{key}: {value}}}"));
        } else if !self.selects(node) {
            "node(s) didn't match Pod's node affinity/selector"
        } else if residents.count() >= room {
            "Too many pods"
        } else if !matches_node(&self.volume["spec"]["nodeAffinity"]["required"], node) {
            "node(s) didn't match PersistentVolume's node affinity"
        } else if labels(node)["storage"] == "full"
            && items(&self.pod["spec"]["volumes"]).any(|volume| volume["ephemeral"].is_object())
        {
            "node(s) did not have enough free storage"
        } else if labels(node)["storage"] == "over-quota"
            && items(&self.pod["spec"]["volumes"]).any(|volume| volume["ephemeral"].is_object())
        {
            "waiting for ephemeral volume controller to create the persistentvolumeclaim"
        } else if self
            .constraints("DoNotSchedule")
            .any(|constraint| self.exceeds_skew(constraint, node))
        {
            "node(s) didn't match pod topology spread constraints"
        } else if self.own_aversion(node, REQUIRED) > 0 {
            "node(s) didn't match pod anti-affinity rules"
        } else if self.aversion_of_others(node, REQUIRED) > 0 {
            "node(s) didn't satisfy existing pods anti-affinity rules"
        } else {
            return None;
        };
        Some(why.to_owned())
    }

    fn untolerated_taint<'n>(&self, node: &'n Value) -> Option<&'n Value> {
        items(&node["spec"]["taints"])
            .find(|taint| taint["effect"] != "PreferNoSchedule" && !self.tolerates(taint))
    }

    fn tolerates(&self, taint: &Value) -> bool {
        items(&self.pod["spec"]["tolerations"]).any(|toleration| {
            let covers = |field: &str| {
                text(&toleration[field]).is_empty() || toleration[field] == taint[field]
            };
            let has_value = toleration["operator"] == "Exists"
                || text(&toleration["value"]) == text(&taint["value"]);
            covers("key") && covers("effect") && has_value
        })
    }

    /// Whether the node matches the pod's node selector and required node affinity.
    fn selects(&self, node: &Value) -> bool {
        let spec = &self.pod["spec"];
        has_all(labels(node), &spec["nodeSelector"])
            && matches_node(&spec["affinity"]["nodeAffinity"][REQUIRED], node)
    }

    fn constraints(&self, mode: &'static str) -> impl Iterator<Item = &Value> {
        items(&self.pod["spec"]["topologySpreadConstraints"])
            .filter(move |constraint| constraint["whenUnsatisfiable"] == mode)
    }

    /// The number of pods that a spread constraint counts, for each eligible domain.
    fn spread(&self, constraint: &Value) -> BTreeMap<&str, i64> {
        let is_counted = |pod: &Value| {
            let mut keys = items(&constraint["matchLabelKeys"]).map(text);
            matches_labels(&constraint["labelSelector"], pod)
                && keys.all(|key| labels(pod)[key] == labels(self.pod)[key])
                && pod["metadata"]["deletionTimestamp"].is_null()
        };

        let mut counts = BTreeMap::new();
        for node in self.nodes {
            let is_eligible = (constraint["nodeAffinityPolicy"] == "Ignore" || self.selects(node))
                && (constraint["nodeTaintsPolicy"] != "Honor"
                    || self.untolerated_taint(node).is_none());
            if is_eligible && let Some(domain) = domain(constraint, node) {
                let pods = self.pods.iter().filter(|pod| runs_on(pod, node));
                let count: i64 = pods.map(|pod| i64::from(is_counted(pod))).sum();
                *counts.entry(domain).or_default() += count;
            }
        }
        counts
    }

    fn exceeds_skew(&self, constraint: &Value, node: &Value) -> bool {
        let counts = self.spread(constraint);
        let Some(count) = domain(constraint, node).and_then(|domain| counts.get(domain)) else {
            return true;
        };

        let lacks_domains = (counts.len() as u64) < constraint["minDomains"].as_u64().unwrap_or(1);
        let least = if lacks_domains {
            0
        } else {
            counts.values().copied().min().unwrap_or(0)
        };
        let itself = i64::from(matches_labels(&constraint["labelSelector"], self.pod));
        count + itself - least > constraint["maxSkew"].as_i64().unwrap()
    }

    /// The other pods, each with its node.
    fn placed_pods(&self) -> impl Iterator<Item = (&Value, &Value)> {
        self.pods.iter().filter_map(|pod| {
            let node = self.nodes.iter().find(|node| runs_on(pod, node))?;
            Some((*pod, node))
        })
    }

    /// The weight of the pod's anti-affinity terms that other pods would violate if it ran on `node`.
    fn own_aversion(&self, node: &Value, kind: &str) -> i64 {
        let weights = self
            .placed_pods()
            .map(|other| aversion((self.pod, node), other, kind));
        weights.sum()
    }

    /// The weight of the anti-affinity terms of other pods that the pod would violate on `node`.
    fn aversion_of_others(&self, node: &Value, kind: &str) -> i64 {
        let weights = self
            .placed_pods()
            .map(|other| aversion(other, (self.pod, node), kind));
        weights.sum()
    }

    /// The sum of three scores from 0 to 100, which have the same weight in the default profile.
    fn scores(&self, nodes: &[&Value]) -> Vec<i64> {
        let apart = nodes.iter().map(|node| {
            -self.own_aversion(node, PREFERRED) - self.aversion_of_others(node, PREFERRED)
        });
        let liked = nodes.iter().map(|node| {
            let terms = items(&self.pod["spec"]["affinity"]["nodeAffinity"][PREFERRED]);
            let met = terms.filter(|term| matches_term(&term["preference"], node));
            met.map(weight).sum()
        });

        let parts = [
            normalized(apart.collect()),
            normalized(liked.collect()),
            self.spread_scores(nodes),
        ];
        let total = |index: usize| parts.iter().map(|part| part[index]).sum();
        (0..nodes.len()).map(total).collect()
    }

    /// A node that lacks the label of any constraint gets no points.
    fn spread_scores(&self, nodes: &[&Value]) -> Vec<i64> {
        let crowding = |node: &&Value| -> Option<i64> {
            let of_constraint = |constraint: &Value| {
                let counts = self.spread(constraint);
                let count = *counts.get(domain(constraint, node)?)?;
                let skew = constraint["maxSkew"].as_f64().unwrap();
                Some(count as f64 * (counts.len() as f64 + 2.0).ln() + skew - 1.0)
            };
            let sum: Option<f64> = self.constraints("ScheduleAnyway").map(of_constraint).sum();
            Some(sum?.round() as i64)
        };

        let crowdings: Vec<Option<i64>> = nodes.iter().map(crowding).collect();
        let least = crowdings.iter().flatten().copied().min().unwrap_or(0);
        let most = crowdings.iter().flatten().copied().max().unwrap_or(0);
        let score = |crowding: Option<i64>| match crowding {
            None => 0,
            Some(_) if most == 0 => 100,
            Some(crowding) => 100 * (most + least - crowding) / most,
        };
        crowdings.into_iter().map(score).collect()
    }
}

/// The weight of the first pod's anti-affinity terms that the second pod violates. Each pod comes with its node.
fn aversion(
    (pod, node): (&Value, &Value),
    (other, other_node): (&Value, &Value),
    kind: &str,
) -> i64 {
    let is_violated = |entry: &&Value| {
        let term = entry.get("podAffinityTerm").unwrap_or(entry);
        matches_labels(&term["labelSelector"], other)
            && domain(term, node).is_some_and(|own| domain(term, other_node) == Some(own))
    };
    let terms = items(&pod["spec"]["affinity"]["podAntiAffinity"][kind]);
    terms.filter(is_violated).map(weight).sum()
}

fn weight(term: &Value) -> i64 {
    term["weight"].as_i64().unwrap_or(1)
}

/// Maps the lowest score to 0 and the highest to 100.
fn normalized(scores: Vec<i64>) -> Vec<i64> {
    let least = scores.iter().copied().min().unwrap_or(0);
    let most = scores.iter().copied().max().unwrap_or(0);
    let scale = |score: i64| 100 * (score - least) / (most - least).max(1);
    scores.into_iter().map(scale).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn labels(object: &Value) -> &Value {
    &object["metadata"]["labels"]
}

fn runs_on(pod: &Value, node: &Value) -> bool {
    pod["spec"]["nodeName"] == node["metadata"]["name"]
}

/// The node's value for the topology key of a term or constraint.
fn domain<'n>(rule: &Value, node: &'n Value) -> Option<&'n str> {
    labels(node)[text(&rule["topologyKey"])].as_str()
}

fn has_all(labels: &Value, wanted: &Value) -> bool {
    let mut wanted = wanted.as_object().into_iter().flatten();
    wanted.all(|(key, value)| labels[key] == *value)
}

fn meets_all(labels: &Value, requirements: &Value) -> bool {
    items(requirements).all(|requirement| {
        let value = &labels[text(&requirement["key"])];
        let is_listed = items(&requirement["values"]).any(|listed| listed == value);
        match text(&requirement["operator"]) {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => !value.is_null(),
            "DoesNotExist" => value.is_null(),
            other => panic!("the fake scheduler lacks the operator {other}"),
        }
    })
}

/// A missing label selector matches nothing.
fn matches_labels(selector: &Value, pod: &Value) -> bool {
    selector.is_object()
        && has_all(labels(pod), &selector["matchLabels"])
        && meets_all(labels(pod), &selector["matchExpressions"])
}

/// A missing node selector matches every node.
fn matches_node(selector: &Value, node: &Value) -> bool {
    selector.is_null() || items(&selector["nodeSelectorTerms"]).any(|term| matches_term(term, node))
}

fn matches_term(term: &Value, node: &Value) -> bool {
    let fields = json!({"metadata.name": node["metadata"]["name"]});
    meets_all(labels(node), &term["matchExpressions"]) && meets_all(&fields, &term["matchFields"])
}
