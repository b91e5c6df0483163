//! A quick check whether a steady cluster is unchanged.
//!
//! Watches report changes of Kubernetes objects, but not those of agents. Secrets are not watched
//! either, because the right to watch them includes reading all of them. So the operator usually
//! only queries the agents of a steady cluster and the resource versions of its Secrets. If both
//! are unchanged and the agents' token is still valid, nothing else is read. Any difference leads to
//! a full reconciliation; the quick check itself never chooses a step.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use agent_types::Secret as Token;
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;

use super::agents::{Agents, Target};
use super::snapshot::Snapshot;
use operator_api::crd::Stage;
use operator_driver::agent_query;
use operator_plan::observe::Answers;

/// Resource version of each Secret by name. None if it does not exist.
pub(super) type Versions = BTreeMap<String, Option<String>>;

/// The requests of a quick check, and their expected results.
#[derive(Debug, Clone)]
pub(crate) struct SteadyCheck {
    secrets: Api<Secret>,
    versions: Versions,
    targets: Arc<[Target]>,
    leader: Option<String>,
    /// Hash of all agents' answers. The answers themselves are not stored, because they are only compared.
    digest: u64,
    /// The agents' token, if ACLs are enabled. It disappears when a snapshot of another cluster is restored.
    agent_token: Option<Token>,
}

impl SteadyCheck {
    pub(super) fn new(secrets: Api<Secret>, snapshot: &Snapshot) -> Self {
        let own = snapshot.secrets.own.as_ref();
        let with_acls = own.filter(|own| own.stages.acl > Stage::Disabled);
        SteadyCheck {
            secrets,
            versions: snapshot.secrets.watched.clone(),
            targets: snapshot.targets.as_slice().into(),
            leader: agent_query::leader(&snapshot.answers),
            digest: digest(snapshot.answers.clone()),
            agent_token: with_acls.map(|own| Token(own.tokens.agent.clone())),
        }
    }

    /// Whether the agents give the same answers and the Secrets are unchanged.
    pub(crate) async fn is_unchanged(&self, agents: &Agents) -> bool {
        // The kubelet probes the servers' readiness, and the watch of their pods reports a change.
        let (same, answers) = futures::join!(self.secrets_last(), agents.ask_states(&self.targets));
        same && digest(answers) == self.digest && self.token_lasts(agents).await
    }

    async fn token_lasts(&self, agents: &Agents) -> bool {
        let mut targets = self.targets.iter();
        let leader = targets.find(|target| Some(&target.node) == self.leader.as_ref());
        let (Some(token), Some(leader)) = (&self.agent_token, leader) else {
            return true;
        };
        agents.knows_token(leader, &token.0).await
    }

    /// Whether the Secrets are unchanged. An error counts as a change; the full reconcile then reports it.
    async fn secrets_last(&self) -> bool {
        let now = versions_of(&self.secrets, self.versions.keys()).await;
        now.is_ok_and(|now| now == self.versions)
    }
}

/// Resource versions of Secrets, without their data.
pub(super) async fn versions_of(
    secrets: &Api<Secret>,
    names: impl IntoIterator<Item = &String>,
) -> Result<Versions, kube::Error> {
    let reads = names
        .into_iter()
        .map(async |name| -> Result<_, kube::Error> {
            let found = secrets.get_metadata_opt(name).await?;
            let version = found.and_then(|found| found.metadata.resource_version);
            Ok((name.clone(), version))
        });
    Ok(try_join_all(reads).await?.into_iter().collect())
}

/// Hashes the agents' answers. Ignores log indexes, which grow with every write, and readiness, which the quick check does not query.
fn digest(answers: BTreeMap<String, Answers>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (name, mut answers) in answers {
        answers.not_ready = None;
        if let Some(raft) = &mut answers.raft {
            raft.last_log_index = 0;
            raft.commit_index = 0;
        }
        // Gossip lists members in any order.
        answers.members.sort_by(|a, b| a.name.cmp(&b.name));
        (name, format!("{answers:?}")).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use operator_plan::observe::{GossipMember, GossipStatus, Raft, RaftRole};

    fn said(change: impl Fn(&mut Answers)) -> u64 {
        let seen = |name: &str| GossipMember {
            name: name.to_owned(),
            ..GossipMember::default()
        };
        let mut answers = Answers {
            raft: Some(Raft::default()),
            members: vec![seen("a"), seen("b")],
            ..Answers::default()
        };
        change(&mut answers);
        digest(BTreeMap::from([("a".to_owned(), answers)]))
    }

    #[test]
    fn the_digest_ignores_log_growth_and_member_order() {
        let before = said(|_| {});
        let same: [fn(&mut Answers); 2] = [
            |answers| answers.raft.as_mut().unwrap().last_log_index = 7,
            |answers| answers.members.reverse(),
        ];
        assert!(same.iter().all(|change| said(change) == before));
        let news: [fn(&mut Answers); 4] = [
            |answers| answers.raft.as_mut().unwrap().role = RaftRole::Leader,
            |answers| answers.raft.as_mut().unwrap().term = 2,
            |answers| answers.members[1].status = GossipStatus::Failed,
            |answers| answers.cluster = Some(uuid::Uuid::nil()),
        ];
        assert!(news.iter().all(|change| said(change) != before));
    }
}
