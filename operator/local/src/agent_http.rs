//! Queries local agents over HTTP.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_client::api::{self, Request};
use agent_client::{Client, Error};
use futures::future::join_all;
use http::StatusCode;
use serde_json::Value;
use tokio::time::timeout;

use super::tokens::Tokens;
use operator_api::names::HTTP_PORT;
use operator_driver::agent_query::{self, Fetch};
use operator_plan::observe::Answers;

/// Time limit for all queries of one agent. A local agent that takes longer is stuck and must not
/// delay the others.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);

/// The two HTTP clients for one agent. They may send different tokens.
#[derive(Debug, Clone)]
pub(super) struct AgentClient {
    /// For paths below `/v1/agent/`, except `force-leave`.
    pub(super) agent: Client,
    /// For requests that the servers answer.
    pub(super) servers: Client,
}

/// HTTP clients by address, so that connections are reused.
#[derive(Debug, Default)]
pub(super) struct Clients {
    tokens: Tokens,
    by_address: BTreeMap<String, AgentClient>,
    leader: Option<String>,
}

impl Clients {
    /// Clients that send these tokens.
    pub(super) fn new(tokens: Tokens) -> Self {
        Clients {
            tokens,
            ..Clients::default()
        }
    }

    /// Client for the agent at that address.
    pub(super) fn of(&mut self, address: &str) -> Result<AgentClient, Error> {
        if let Some(client) = self.by_address.get(address) {
            return Ok(client.clone());
        }
        let client = Client::new(&format!("{address}:{HTTP_PORT}"))?;
        let client = AgentClient {
            agent: self.tokens.for_agent(&client)?,
            servers: self.tokens.for_servers(&client)?,
        };
        self.by_address.insert(address.to_owned(), client.clone());
        Ok(client)
    }

    /// Queries agents, given by name and address, and returns the responses of those that respond. The leader is queried first. A
    /// follower that then has the leader's last entry therefore has every write that was acknowledged before the query.
    pub(super) async fn ask_all(
        &mut self,
        asked: Vec<(String, String)>,
    ) -> BTreeMap<String, Answers> {
        let (first, others): (Vec<_>, Vec<_>) = asked
            .into_iter()
            .partition(|(name, _)| Some(name) == self.leader.as_ref());
        let mut all = BTreeMap::new();
        for group in [first, others] {
            let clients = group
                .into_iter()
                .filter_map(|(name, address)| Some((name, self.of(&address).ok()?)));
            let asked = clients.map(|(name, client)| async move {
                ask_one(&name, &client).await.map(|answers| (name, answers))
            });
            all.extend(join_all(asked).await.into_iter().flatten());
        }
        self.leader = agent_query::leader(&all);
        all
    }
}

async fn ask_one(name: &str, client: &AgentClient) -> Option<Answers> {
    let client = AgentClient {
        agent: client.agent.with_timeout(ANSWER_TIME_MAX),
        servers: client.servers.with_timeout(ANSWER_TIME_MAX),
    };
    let asked = agent_query::ask(name, &client);
    timeout(ANSWER_TIME_MAX, asked).await.ok()?.ok()
}

impl Fetch for AgentClient {
    type Error = Error;

    async fn fetch(&self, request: Request<Value>) -> Result<Value, Error> {
        if request.path.starts_with("/v1/agent/") {
            self.agent.send(&request).await
        } else {
            self.servers.send(&request).await
        }
    }

    async fn readiness(&self) -> Result<(StatusCode, String), Error> {
        let response = self.agent.response_to(&api::agent::ready()).await?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        Ok((response.status, text))
    }
}
