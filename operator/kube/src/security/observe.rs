//! Observes the security of the running agents: their certificates, gossip keys and tokens, and
//! members that are not pods.

use std::collections::BTreeSet;

use agent_client::api::{self, acl, keyring};
use futures::FutureExt as _;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use super::super::agents::{Agents, Target};
use super::super::{Error, Kube, Shared, names, pod_status};
use crate::targets::{ready_servers, recorded_leader};
use operator_api::crd::{ConsulCluster, Stage};
use operator_plan::observe::{GossipStatus, Observed, tls_files};
use operator_plan::plan::Scope;
use operator_plan::security::token_rotation::{KnownToken, State, after_rotation};
use operator_plan::security::{self, ClusterSecrets, Evidence};

impl Kube {
    /// Collects the input of [`security::decide`]. Anything that cannot be read is recorded as unknown.
    pub(super) async fn evidence(
        &self,
        observed: &Observed,
        secrets: &ClusterSecrets,
        scope: Scope,
    ) -> Evidence {
        let mut evidence = Evidence {
            now: self.now().as_second(),
            ..Evidence::default()
        };
        if scope == Scope::Hibernated {
            return evidence;
        }

        for (name, agent) in observed.servers.iter().chain(&observed.clients) {
            let server = observed.servers.contains_key(name);
            match (&agent.answers, agent.running()) {
                (Some(answers), _) => {
                    let files = (server, answers.tls_files.clone());
                    evidence.files.insert(name.clone(), files);
                }
                (None, Some(_)) => evidence.unknown.push(name.clone()),
                (None, None) => {}
            }
        }

        let mut own: BTreeSet<String> = observed.servers.keys().cloned().collect();
        own.extend(observed.clients.keys().cloned());
        if self.needs_daemons(secrets) {
            own.extend(self.look_at_daemons(&mut evidence).await);
        }
        evidence.outside = outside(observed, &own);

        if secrets.stages.acl > Stage::Disabled {
            evidence.tokens_known = self.knows_token(observed, &secrets.tokens.agent).await
                && self.knows_token(observed, &secrets.tokens.dns).await;
        }
        if secrets.stages.acl == Stage::Full && scope == Scope::All {
            evidence.management_tokens = self.management_tokens(observed).boxed().await;
        }
        if secrets.next.is_some() && self.cluster.spec.ca_bundle().is_some() {
            evidence.ca_bundles = self.published_authorities().boxed().await.ok();
        }

        evidence.records = self.records(observed).boxed().await;
        let awaited =
            security::federation::awaited_key(&self.cluster, secrets, evidence.records.as_ref());
        if security::rotation_in_progress(secrets) || awaited.is_some() {
            let request = match self.desired.secondary_of {
                Some(_) => keyring::list_local(),
                None => keyring::list(),
            };
            let token = Some(secrets.tokens.management.as_str());
            let said = self.ask_leader(observed, request.clone(), token);
            let pools = said.await.ok();
            evidence.keyring = pools.and_then(|text| request.parse(text.as_bytes()).ok());
        }
        evidence
    }

    /// Whether the leader confirms that this token exists.
    pub(super) async fn knows_token(&self, observed: &Observed, token: &str) -> bool {
        match self.leader_target(observed) {
            Some(leader) => self.shared.agents.knows_token(&leader, token).await,
            None => false,
        }
    }

    /// See [`known_tokens`].
    pub(super) async fn management_tokens(&self, observed: &Observed) -> Option<Vec<KnownToken>> {
        let Some(state) = &self.secrets.as_ref()?.tokens.rotation else {
            return Some(Vec::new());
        };
        let leader = self.leader_target(observed)?;
        known_tokens(&self.shared.agents, &leader, &self.cluster, state).await
    }

    /// Whether the DaemonSet's agents must be queried. There may be thousands, so this is only done during a security change.
    fn needs_daemons(&self, secrets: &ClusterSecrets) -> bool {
        let changes =
            secrets.next.is_some() || security::next(&self.cluster.spec, secrets.stages).is_some();
        self.cluster.spec.client_daemon_set && changes
    }

    /// Queries the agents of the DaemonSet and returns the node names of all its pods.
    async fn look_at_daemons(&self, evidence: &mut Evidence) -> Vec<String> {
        let name = names::client_agent(&self.name);
        let rolled = match self.api::<DaemonSet>().get_opt(&name).await {
            Ok(Some(set)) => self.objects.node_agents.are_rolled_out(&set),
            Ok(None) => true,
            Err(_) => false,
        };
        if !rolled {
            evidence.unknown.push(format!("DaemonSet {name}"));
        }

        let Ok(pods) = self.reader().daemon_pods().await else {
            evidence.unknown.push(format!("DaemonSet {name}"));
            return Vec::new();
        };

        let targets = self.daemons(&pods);
        let asked = targets.iter().map(|target| async {
            let agents = &self.shared.agents;
            let response = agents.call(target, api::agent::self_(), None).await.ok();
            let has_expired = response.is_none() && agents.has_expired(target).await;
            let own: Option<Value> = response.and_then(|text| serde_json::from_str(&text).ok());
            (own.as_ref().map(tls_files), has_expired)
        });
        let found = futures::future::join_all(asked).await;
        for (target, (digest, has_expired)) in targets.into_iter().zip(found) {
            match digest {
                Some(digest) => drop(evidence.files.insert(target.node, (false, digest))),
                None if has_expired => evidence.expired.push(target.pod),
                None => evidence.unknown.push(target.pod),
            }
        }

        pods.iter()
            .filter_map(|pod| self.daemon_node(pod))
            .collect()
    }

    /// Node name of an agent of the DaemonSet. None before its pod is scheduled.
    fn daemon_node(&self, pod: &Pod) -> Option<String> {
        let prefix = self.cluster.spec.prefix(&self.name);
        let host = pod.spec.as_ref()?.node_name.as_ref()?;
        Some(format!("{prefix}-client-{host}"))
    }

    /// Agents of the DaemonSet that can be queried.
    pub(crate) fn daemons(&self, pods: &[Pod]) -> Vec<Target> {
        let credentials = self.credentials_by_pod();
        let target = |pod: &Pod| {
            Some(Target {
                node: self.daemon_node(pod)?,
                pod: pod.metadata.name.clone()?,
                namespace: self.namespace.clone(),
                address: pod_status::agent_address(pod)?.to_owned(),
                credentials: credentials(pod, false),
            })
        };
        pods.iter().filter_map(target).collect()
    }
}

/// Whether the leader confirms that no former management token has permissions. True if there are none.
///
/// # Errors
/// An API error, or the cluster's Secret is damaged.
pub async fn are_former_tokens_revoked(
    shared: &Shared,
    namespace: &str,
    cluster: &ConsulCluster,
) -> Result<bool, Error> {
    if security::stages(cluster).acl < Stage::Full {
        return Ok(true);
    }
    let (servers, secrets) = ready_servers(&shared.client, namespace, cluster).await?;
    let Some(state) = secrets.as_ref().and_then(after_rotation) else {
        return Ok(true);
    };

    // Query the leader, because a follower may not have installed a restored snapshot yet.
    let leader = recorded_leader(cluster);
    let Some(leader) = servers.iter().find(|server| Some(&*server.node) == leader) else {
        return Ok(false);
    };
    let known = known_tokens(&shared.agents, leader, cluster, state).await;
    Ok(known.is_some_and(|known| state.revocations(&known).is_empty()))
}

/// The current and former management tokens that exist. `None` if the leader gives no definite answer for one of them.
async fn known_tokens(
    agents: &Agents,
    leader: &Target,
    cluster: &ConsulCluster,
    state: &State,
) -> Option<Vec<KnownToken>> {
    let mut known = Vec::new();
    for secret in state.watched() {
        let response = agents.call(leader, acl::token_self(), Some(secret));
        match response.await {
            Err(error) if error.is_forbidden => {}
            other => known.push(KnownToken::read(cluster, secret, &other.ok()?)?),
        }
    }
    Some(known)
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
