//! Asks the leader about the other datacenters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_client::api::{Request, acl, agent, raft};
use futures::future::join_all;
use serde_json::Value;
use tokio::time::timeout;

use super::Reader;
use crate::agents::{AgentCredentials, AgentError, Target};
use crate::observe::{Observation, observe};
use crate::snapshot::{FederationAnswers, Snapshot};
use crate::{Error, targets};
use operator_plan::observe::{Datacenter, Replication};
use operator_plan::problem::one_line;
use operator_plan::security::federation::DATACENTERS_MAX;

/// Time limit for a request that involves another datacenter, so that an unreachable datacenter does not delay local steps.
pub(crate) const REMOTE_TIME_MAX: Duration = Duration::from_secs(3);

/// Why a query that may involve another datacenter has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("no response within {} s", REMOTE_TIME_MAX.as_secs())]
    Timeout,
    #[error("{}", one_line(&.0.reason))]
    Agent(#[from] AgentError),
    #[error(transparent)]
    Parse(#[from] serde_json::Error),
}

impl Reader<'_> {
    /// The federation as the leader sees it.
    pub(super) async fn federation(&self, snapshot: &Snapshot) -> Result<FederationAnswers, Error> {
        let mut answers = FederationAnswers::default();
        let Some(leader) = federated_leader(snapshot)? else {
            return Ok(answers);
        };

        answers.datacenters = self.datacenters(&leader).await;
        if self.cluster.spec.secondary_of().is_some() {
            let status = self.query(&leader, acl::replication()).await;
            answers.replication =
                status.map_or(Replication::Pending, |status| Replication::of(&status));
        }
        Ok(answers)
    }

    /// The response to a query that may involve another datacenter, or why there is none.
    pub(crate) async fn query(
        &self,
        target: &Target,
        request: Request<Value>,
    ) -> Result<Value, QueryError> {
        let answer = timeout(REMOTE_TIME_MAX, self.agents.call(target, request, None)).await;
        let text = answer.map_err(|_| QueryError::Timeout)??;
        Ok(serde_json::from_str(&text)?)
    }

    /// The datacenters in the WAN pool, each with the result of a test request.
    async fn datacenters(&self, leader: &Target) -> Option<BTreeMap<String, Datacenter>> {
        let members = self
            .query(leader, agent::members_wan().returning())
            .await
            .ok()?;
        let own = self.cluster.spec.agent_datacenter();
        let mut all = Datacenter::all_of(&members);
        let mut requests = Vec::new();
        for (name, datacenter) in &mut all {
            if *name != own && requests.len() < DATACENTERS_MAX {
                requests.push(self.check_request(leader, name, datacenter));
            }
        }
        join_all(requests).await;
        Some(all)
    }

    /// Sends a request to the leader of another datacenter, and notes why it fails.
    async fn check_request(&self, leader: &Target, name: &str, datacenter: &mut Datacenter) {
        let request = raft::leader().datacenter(name).returning();
        datacenter.error = match self.query(leader, request).await {
            Ok(address) if address == "" => Some("it has no leader".to_owned()),
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        };
    }
}

/// The leader of a federated cluster, without the management token: a new secondary datacenter does not know that
/// token, and these queries need none.
fn federated_leader(snapshot: &Snapshot) -> Result<Option<Target>, Error> {
    if !snapshot.is_federated() {
        return Ok(None);
    }

    let Observation {
        desired, observed, ..
    } = observe(snapshot)?;
    let leader = targets::leader(snapshot.targets.clone(), &desired, &observed);
    Ok(leader.map(|leader| Target {
        credentials: Arc::new(AgentCredentials {
            management: None,
            operator: None,
            ..(*leader.credentials).clone()
        }),
        ..leader
    }))
}
