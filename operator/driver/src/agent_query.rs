//! Queries the state of an agent over HTTP, and checks that the expected agent responds.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use agent_client::api::{self, Request, autopilot, raft};
use http::StatusCode;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use tokio::time::timeout;

use operator_plan::observe::{Answers, RaftRole, Unreadable, answers};

/// Fetches JSON from one agent.
pub trait Fetch {
    /// Error of a request.
    type Error: Display;

    /// Sends a request, and parses the response.
    fn fetch(&self, request: Request<Value>) -> impl Future<Output = Result<Value, Self::Error>>;

    /// Sends [`api::agent::ready`], and returns status and text of the agent's answer.
    fn readiness(&self) -> impl Future<Output = Result<(StatusCode, String), Self::Error>>;
}

/// Why an agent gave no usable answers. `E` is the error of a request.
#[derive(Debug, thiserror::Error)]
pub enum Error<E> {
    /// A request failed.
    #[error("{0}")]
    Request(E),
    /// An agent with another node name responded. The name is quoted as JSON.
    #[error("a different agent, {0}, responded at this agent's address")]
    OtherAgent(String),
    /// A response cannot be parsed.
    #[error("the agent's response cannot be parsed: {0}")]
    Unreadable(Unreadable),
}

/// Time limit for querying the autopilot state. It is short because the query is optional, and all queries of a local agent must
/// finish within one second.
const HEALTH_TIME_MAX: Duration = Duration::from_millis(500);

/// How long a server must be unhealthy before it is reported. Autopilot marks it unhealthy after 200 ms without contact, which
/// happens on any busy machine.
const UNHEALTHY_TIME_MIN: SignedDuration = SignedDuration::from_secs(5);

/// Time limit for the autopilot settings, which are optional.
const SETTINGS_TIME_MAX: Duration = Duration::from_secs(1);

/// Queries the agent with that node name.
///
/// # Errors
/// The agent did not respond, another agent responded, or the response cannot be parsed.
pub async fn ask<F: Fetch>(name: &str, agent: &F) -> Result<Answers, Error<F::Error>> {
    let mut answers = ask_state(name, agent).await?;
    if answers.raft.is_some()
        && let Ok((StatusCode::SERVICE_UNAVAILABLE, why)) = agent.readiness().await
    {
        answers.not_ready = Some(why.trim().to_owned().into());
    }
    Ok(answers)
}

/// Like [`ask`], but does not ask a server whether it is ready.
///
/// # Errors
/// As for [`ask`].
pub async fn ask_state<F: Fetch>(name: &str, agent: &F) -> Result<Answers, Error<F::Error>> {
    let (own, members, configuration) = fetch_state(agent).await.map_err(|error| {
        tracing::trace!(node = name, %error, "no answer");
        Error::Request(error)
    })?;

    // Another agent may use the address by now.
    let found = &own["Config"]["NodeName"];
    if found.as_str() != Some(name) {
        tracing::debug!(node = name, %found, "a different agent responds at this address");
        return Err(Error::OtherAgent(found.to_string()));
    }

    let peers = configuration.as_ref().and_then(|read| read.as_ref().ok());
    let mut answers = answers(&own, &members, peers).map_err(|error| {
        tracing::warn!(node = name, %error, "unreadable answer");
        Error::Unreadable(error)
    })?;
    if let Some(Err(error)) = configuration {
        let error = error.to_string();
        match denial(&error) {
            Some(words) => answers.denied = words,
            None => answers.peers_error = operator_plan::problem::one_line(&error),
        }
    }

    if leads(&answers) {
        // Use a stale read: a leader without a quorum would block on a consistent read and then count as unresponsive.
        let settings = autopilot::configuration().stale().returning();
        let state = autopilot::state().stale().returning();
        let (settings, health) = futures::join!(
            timeout(SETTINGS_TIME_MAX, agent.fetch(settings)),
            timeout(HEALTH_TIME_MAX, agent.fetch(state))
        );
        if let Ok(Ok(health)) = health {
            answers.unhealthy = unhealthy(&health, Timestamp::now());
        }
        let settings = settings.ok().and_then(Result::ok);
        answers.min_quorum = settings.as_ref().and_then(min_quorum);
    }
    Ok(answers)
}

fn leads(answers: &Answers) -> bool {
    answers.raft.as_ref().map(|raft| raft.role) == Some(RaftRole::Leader)
}

/// The agent's message, if the error is an ACL denial. Matches on text, because the API server's proxy passes on nothing else.
fn denial(error: &str) -> Option<String> {
    let known = [
        "ACL not found",
        "Permission denied",
        "cannot resolve the token",
    ];
    let at = known.iter().find_map(|words| error.find(words))?;
    let words = error[at..].split([')', '\n']).next()?;
    Some(words.chars().take(300).collect())
}

/// Names of the servers that have been unhealthy for [`UNHEALTHY_TIME_MIN`].
fn unhealthy(state: &Value, now: Timestamp) -> Vec<String> {
    let name = |server: &Value| {
        let since: Timestamp = server["StableSince"].as_str()?.parse().ok()?;
        let lasts = server["Healthy"] == false && now.duration_since(since) >= UNHEALTHY_TIME_MIN;
        if !lasts {
            return None;
        }
        server["Name"].as_str().map(str::to_owned)
    };
    let servers = state["Servers"].as_object().into_iter().flatten();
    servers.filter_map(|(_, server)| name(server)).collect()
}

fn min_quorum(settings: &Value) -> Option<u32> {
    settings["MinQuorum"].as_u64()?.try_into().ok()
}

/// A request that only changes `MinQuorum`. Its response is `false` if the settings changed in the meantime.
pub fn with_min_quorum(settings: &Value, servers: u32) -> Request<bool> {
    let mut changed = settings.clone();
    changed["MinQuorum"] = servers.into();
    let seen = settings["ModifyIndex"].as_u64().unwrap_or(0);
    autopilot::set_configuration(&changed).cas(seen)
}

/// Name of the agent that says it is the leader.
pub fn leader(all: &BTreeMap<String, Answers>) -> Option<String> {
    let found = all.iter().find(|(_, answers)| leads(answers));
    found.map(|(name, _)| name.clone())
}

/// An agent's responses: its own state, the member list and, for a server, the result of the Raft configuration query.
type Fetched<E> = (Value, Value, Option<Result<Value, E>>);

async fn fetch_state<F: Fetch>(agent: &F) -> Result<Fetched<F::Error>, F::Error> {
    let own = agent.fetch(api::agent::self_()).await?;
    let members = agent.fetch(api::agent::members().returning()).await?;
    // Only servers have a Raft configuration.
    let configuration = match own["Config"]["Server"].as_bool() {
        Some(true) => Some(agent.fetch(raft::configuration().stale().returning()).await),
        _ => None,
    };
    Ok((own, members, configuration))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use serde_json::json;

    use super::*;

    /// A leader that lost its quorum: requests that need one get no response.
    struct Alone;

    impl Fetch for Alone {
        type Error = Infallible;

        async fn fetch(&self, request: Request<Value>) -> Result<Value, Infallible> {
            let member = json!({"Name": "a", "Addr": "10.0.0.1", "Port": 8301, "Status": 1, "Tags": {"role": "consul"}});
            match request.path.as_str() {
                "/v1/agent/self" => {
                    let raft = json!({"state": "Leader", "term": "2", "num_peers": "1", "last_log_index": "3", "commit_index": "3", "last_log_term": "2", "latest_configuration_index": "1"});
                    let config =
                        json!({"NodeName": "a", "NodeID": "x", "Version": "1", "Server": true});
                    Ok(json!({"Config": config, "Member": member, "Stats": {"raft": raft}}))
                }
                "/v1/agent/members" => Ok(json!([member])),
                "/v1/operator/raft/configuration?stale" => Ok(json!({"Servers": []})),
                _ => std::future::pending().await,
            }
        }

        async fn readiness(&self) -> Result<(StatusCode, String), Infallible> {
            let why = "no contact with a quorum\n".to_owned();
            Ok((StatusCode::SERVICE_UNAVAILABLE, why))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_without_a_quorum_can_be_queried() {
        let answers = ask("a", &Alone).await.expect("the leader responds");
        assert_eq!(answers.raft.map(|raft| raft.role), Some(RaftRole::Leader));
        assert_eq!(answers.min_quorum, None);
        assert_eq!(answers.not_ready.unwrap().text, "no contact with a quorum");
    }

    #[test]
    fn server_counts_as_unhealthy_only_after_several_seconds_in_that_state() {
        let server = |name: &str, healthy: bool, second: u8| json!({"Name": name, "Healthy": healthy, "StableSince": format!("2026-01-01T00:00:{second}Z")});
        let state = json!({"Servers": {"1": server("a", true, 10), "2": server("b", false, 10), "3": server("c", false, 19)}});
        let now = "2026-01-01T00:00:20Z".parse().unwrap();
        assert_eq!(unhealthy(&state, now), ["b"]);
    }
}
