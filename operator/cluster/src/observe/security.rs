//! Observes the security of the running agents: their certificates, gossip keys and tokens, and members that are not pods.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use crate::snapshot::{LiveBundles, Snapshot, TokenState};
use crate::{names, objects};
use operator_plan::observe::{GossipStatus, Observed};
use operator_plan::security::Evidence;
use operator_plan::security::ca_bundle::Published;

/// The input of [`operator_plan::security::decide`]. It has only the time if the agents were not asked.
pub(super) fn evidence(snapshot: &Snapshot, observed: &Observed) -> Evidence {
    let details = &snapshot.details;
    let mut evidence = Evidence {
        now: snapshot.now.as_second(),
        ..Evidence::default()
    };
    let Some(answers) = &details.security else {
        return evidence;
    };

    let agents = || observed.servers.iter().chain(&observed.clients);
    for (name, agent) in agents() {
        if let Some(answers) = &agent.answers {
            let is_server = observed.servers.contains_key(name);
            evidence
                .files
                .insert(name.clone(), (is_server, answers.tls_files.clone()));
        } else if agent.running().is_some() {
            evidence.unknown.push(name.clone());
        }
    }

    let node_agents = &answers.node_agents;
    for (agent, digest) in &node_agents.responding {
        evidence
            .files
            .insert(agent.node.clone(), (false, digest.clone()));
    }
    evidence.unknown.extend_from_slice(&node_agents.unknown);

    let own = agents().map(|(name, _)| name).chain(&node_agents.nodes);
    let bundles = details
        .ca_bundles
        .as_ref()
        .and_then(|found| found.as_ref().ok());
    Evidence {
        expired: node_agents
            .expired
            .iter()
            .filter_map(|pod| pod.name.clone())
            .collect(),
        outside: outside(observed, &own.cloned().collect()),
        tokens_known: answers.tokens == [TokenState::Known; 2],
        management_tokens: details.management_tokens.clone(),
        keyring: answers.keyring.clone(),
        records: answers.records.clone(),
        ca_bundles: bundles.map(|bundles| published(bundles, snapshot.now)),
        ..evidence
    }
}

/// The ConfigMaps that a CA rotation waits for. Those in namespaces that have not opted in are ignored, because anyone could have
/// created them.
fn published(bundles: &LiveBundles, now: Timestamp) -> Vec<Published> {
    let describe = |(namespace, map): (&String, &ConfigMap)| {
        let changed = map.annotations().get(names::CA_CHANGED);
        let changed = changed.and_then(|time| time.parse::<Timestamp>().ok());
        Published {
            namespace: namespace.clone(),
            text: objects::bundle_text(map).to_owned(),
            // Use the absolute value, so that a timestamp far in the future does not block a CA rotation.
            age_seconds: changed.map(|time| now.duration_since(time).as_secs().abs()),
        }
    };
    let counts = |(namespace, map): &(&String, &ConfigMap)| {
        bundles.namespaces.contains(*namespace) && map.metadata.deletion_timestamp.is_none()
    };
    bundles.maps.iter().filter(counts).map(describe).collect()
}

/// Members that a server sees alive and that are not in `own`: agents outside of Kubernetes or in
/// another namespace.
fn outside(observed: &Observed, own: &BTreeSet<String>) -> BTreeSet<String> {
    let own: BTreeSet<_> = own.iter().map(|name| name.to_lowercase()).collect();
    let servers = observed.servers.values();
    let members = servers.filter_map(|agent| Some(&agent.answers.as_ref()?.members));
    let alive = members
        .flatten()
        .filter(|member| member.status == GossipStatus::Alive);
    let names = alive.map(|member| &member.name);
    let others = names.filter(|name| !own.contains(&name.to_lowercase()));
    others.cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use operator_plan::observe::{Agent, Answers, GossipMember};

    #[test]
    fn live_members_without_a_pod_are_external() {
        let seen = |(name, status): (&str, GossipStatus)| GossipMember {
            name: name.to_owned(),
            status,
            ..GossipMember::default()
        };
        let agent = |members: &[(&str, GossipStatus)]| Agent {
            answers: Some(Answers {
                members: members.iter().copied().map(seen).collect(),
                ..Answers::default()
            }),
            ..Agent::default()
        };
        let alive = GossipStatus::Alive;
        let failed = GossipStatus::Failed;
        let first = [("s0", alive), ("vm-1", failed), ("demo-client-Host", alive)];
        // One server may see a new member before the others do.
        let second = [
            ("S1", alive),
            ("vm-1", alive),
            ("vm-2", GossipStatus::Left),
            ("vm-3", failed),
        ];
        let mut observed = Observed::default();
        observed.servers.insert("s0".to_owned(), agent(&first));
        observed.servers.insert("s1".to_owned(), agent(&second));
        observed.servers.insert("s2".to_owned(), Agent::default());
        let own = ["s0", "s1", "demo-client-host"].map(str::to_owned).into();
        assert_eq!(outside(&observed, &own), ["vm-1".to_owned()].into());
    }
}
