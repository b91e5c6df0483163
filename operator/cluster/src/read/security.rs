//! Asks the agents about their certificates, gossip keys and tokens. Anything that cannot be read counts as unknown.

use std::collections::BTreeMap;

use agent_client::api::keyring::{self, Keyring};
use agent_client::api::{acl, agent};
use futures::FutureExt as _;
use futures::future::join_all;
use kube::ResourceExt as _;
use serde_json::Value;

use super::Reader;
use super::node_agents::{node_agent_name, node_agent_targets};
use crate::agents::{AgentError, Target};
use crate::names;
use crate::snapshot::{DaemonAnswers, SecurityAnswers, Snapshot, TokenState};
use operator_api::crd::Stage;
use operator_kube::security::{foreign_token_removals, known_tokens};
use operator_plan::observe::{Datacenter, tls_files};
use operator_plan::security::federation::{self, DATACENTERS_MAX, Record, Records};
use operator_plan::security::token_rotation::{KnownToken, TokenOp};
use operator_plan::security::{self, ClusterSecrets};

impl Reader<'_> {
    pub(super) async fn security(
        &self,
        snapshot: &Snapshot,
        leader: Option<&Target>,
    ) -> SecurityAnswers {
        let mut answers = SecurityAnswers::default();
        let Some(secrets) = &snapshot.secrets.own else {
            return answers;
        };

        let spec = &snapshot.cluster.spec;
        let is_changing = secrets.next.is_some() || security::next(spec, secrets.stages).is_some();
        if spec.client_daemon_set && is_changing {
            answers.node_agents = self.node_agent_certificates(snapshot).boxed().await;
        }

        let Some(leader) = leader else {
            return answers;
        };
        if secrets.stages.acl > Stage::Disabled {
            let tokens = &secrets.tokens;
            answers.tokens = [
                self.token_state(snapshot, leader, security::AGENT_POLICY, &tokens.agent)
                    .await,
                self.token_state(snapshot, leader, security::DNS_POLICY, &tokens.dns)
                    .await,
            ];
        }
        if let Some((records, own_id)) = self.records(snapshot, leader).boxed().await {
            answers.records = Some(records);
            answers.record_id = own_id;
        }
        answers.keyring = self
            .keyring(snapshot, leader, secrets, answers.records.as_ref())
            .await;
        answers
    }

    /// See [`known_tokens`].
    pub(super) async fn management_tokens(
        &self,
        snapshot: &Snapshot,
        leader: Option<&Target>,
    ) -> Option<Vec<KnownToken>> {
        match &snapshot.secrets.own.as_ref()?.tokens.rotation {
            Some(state) => known_tokens(self.agents, leader?, &snapshot.cluster, state).await,
            None => Some(Vec::new()),
        }
    }

    /// See [`foreign_token_removals`]. `None` without a leader, or if `answers` already confirm the agents' token.
    pub(super) async fn foreign_tokens(
        &self,
        snapshot: &Snapshot,
        leader: Option<&Target>,
        answers: Option<&SecurityAnswers>,
    ) -> Option<Result<Vec<TokenOp>, AgentError>> {
        if answers.is_some_and(|answers| answers.tokens[0] == TokenState::Known) {
            return None;
        }
        let secrets = snapshot.secrets.own.as_ref()?;
        let removals = foreign_token_removals(self.agents, leader?, &snapshot.cluster, secrets);
        Some(removals.await)
    }

    async fn token_state(
        &self,
        snapshot: &Snapshot,
        leader: &Target,
        policy: &str,
        token: &str,
    ) -> TokenState {
        if self.agents.knows_token(leader, token).await {
            return TokenState::Known;
        }
        let request = acl::read_by_name(acl::Kind::Policy, policy);
        match self
            .agents
            .call(leader, request, snapshot.management_token())
            .boxed()
            .await
        {
            Ok(_) => TokenState::OnlyPolicy,
            Err(_) => TokenState::Missing,
        }
    }

    /// The gossip keyring, while a key is being rotated.
    async fn keyring(
        &self,
        snapshot: &Snapshot,
        leader: &Target,
        secrets: &ClusterSecrets,
        records: Option<&Records>,
    ) -> Option<Vec<Keyring>> {
        let awaited = federation::awaited_key(&snapshot.cluster, secrets, records);
        if !security::rotation_in_progress(secrets) && awaited.is_none() {
            return None;
        }

        let request = match snapshot.cluster.spec.secondary_of() {
            Some(_) => keyring::list_local(),
            None => keyring::list(),
        };
        let response = self
            .agents
            .call(leader, request.clone(), snapshot.management_token());
        request.parse(response.boxed().await.ok()?.as_bytes()).ok()
    }

    /// The federation records of all datacenters, and the ID of the policy with this datacenter's record. `None` if the cluster
    /// is not federated or a record cannot be read.
    async fn records(
        &self,
        snapshot: &Snapshot,
        leader: &Target,
    ) -> Option<(Records, Option<String>)> {
        let datacenters = snapshot.federation.datacenters.as_ref()?;
        let policies = self
            .query(leader, acl::list(acl::Kind::Policy))
            .await
            .ok()?;

        let mut all = BTreeMap::new();
        let listed: Vec<(&str, &str)> = Record::listed(&policies).collect();
        for (datacenter, id) in listed.iter().take(DATACENTERS_MAX) {
            let policy = self
                .query(leader, acl::read(acl::Kind::Policy, id))
                .await
                .ok()?;
            // Treat a damaged record as empty. The operator of that datacenter will write it again.
            let record = Record::of_policy(&policy).unwrap_or_default();
            all.insert((*datacenter).to_owned(), record);
        }

        let spec = &snapshot.cluster.spec;
        let is_alive = |datacenter: &Datacenter| !datacenter.servers.is_empty();
        let responds = |name: &str| {
            let found = datacenters.get(name);
            found.is_some_and(|found| is_alive(found) && found.error.is_none())
        };
        let alive = datacenters
            .iter()
            .filter(|(_, datacenter)| is_alive(datacenter));
        let records = Records {
            all,
            alive: alive.map(|(name, _)| name.clone()).collect(),
            is_writable: spec.secondary_of().is_none_or(responds),
        };

        let own = spec.agent_datacenter();
        let own = listed.iter().find(|(datacenter, _)| *datacenter == own);
        Some((records, own.map(|(_, id)| (*id).to_owned())))
    }

    async fn node_agent_certificates(&self, snapshot: &Snapshot) -> DaemonAnswers {
        let mut answers = DaemonAnswers::default();
        let objects = &snapshot.objects;
        let pods = self.daemon_pods().await;
        let set = objects.daemon_set.as_ref();
        if pods.is_err() || set.is_some_and(|set| !objects.node_agents.are_rolled_out(set)) {
            let name = names::client_agent(self.name);
            answers.unknown.push(format!("DaemonSet {name}"));
        }

        let pods = pods.unwrap_or_default();
        answers.nodes = pods
            .iter()
            .filter_map(|pod| node_agent_name(snapshot, pod))
            .collect();
        let queries = node_agent_targets(snapshot, &pods)
            .into_iter()
            .map(async |target| {
                let response = self.agents.call(&target, agent::self_(), None).await.ok();
                let has_expired = response.is_none() && self.agents.has_expired(&target).await;
                let own: Option<Value> = response.and_then(|text| serde_json::from_str(&text).ok());
                (own.as_ref().map(tls_files), has_expired, target)
            });
        for (digest, has_expired, target) in join_all(queries).await {
            match digest {
                Some(digest) => answers.responding.push((target, digest)),
                None if has_expired => {
                    let pod = pods.iter().find(|pod| pod.name_any() == target.pod);
                    answers.expired.extend(pod.map(|pod| pod.metadata.clone()));
                }
                None => answers.unknown.push(target.pod),
            }
        }
        answers
    }
}
