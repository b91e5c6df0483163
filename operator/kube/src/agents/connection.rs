//! A connection for several requests to one agent. Responses are returned whatever their HTTP status.

use std::time::Duration;

use agent_client::api::Request;
use http::StatusCode;
use serde_json::Value;

use super::{AgentError, Agents, RequestError, Target, Way, bounded, send_through_proxy};

/// Time limit for one request. By default, agents wait up to 7 s for a leader.
const EXCHANGE_TIME_MAX: Duration = Duration::from_secs(10);

/// Error texts that mean that the cluster is unavailable, not that the request is invalid. As in Consul, the HTTP status does not
/// distinguish the two.
const UNAVAILABLE: [&str; 6] = [
    // Returned for the operator's own token for a moment after a restore.
    "ACL not found",
    "No cluster leader",
    "No known Consul servers",
    "No path to datacenter",
    "Remote DC has no server currently reachable",
    "agent is shutting down",
];

/// The end of the error text of a write that may have been applied. The text begins with the cause.
const UNKNOWN_OUTCOME: &str = "; the outcome of the request is unknown";

/// Requests to one agent with the management token. Connections stay open while this exists.
pub struct Connection {
    target: Target,
    way: Way,
}

impl Agents {
    /// Prepares several requests to one agent. Nothing is sent yet.
    ///
    /// # Errors
    /// The target's address or credentials are invalid.
    pub fn connect(&self, target: Target) -> Result<Connection, AgentError> {
        let token = target.credentials.management.as_deref();
        let mut way = self.way(&target)?;
        if let (Way::Direct(client), Some(token)) = (&mut way, token) {
            // One client with the token, so that all requests share its connections.
            *client = client.with_token(token).map_err(|e| target.error(e))?;
        }
        Ok(Connection { target, way })
    }
}

impl Connection {
    /// Sends a request and returns status and body of the answer.
    ///
    /// # Errors
    /// The agent did not respond, or is currently unavailable. It may still have carried out the request.
    pub async fn exchange<T>(
        &self,
        request: Request<T>,
    ) -> Result<(StatusCode, String), AgentError> {
        let call = async {
            let response = self.way.send(&self.target, &request.returning()).await;
            let (status, body) = response.map_err(|e| self.target.error(e))?;
            if is_unavailable(status, &body) {
                Err(self.target.error(body))
            } else {
                Ok((status, body))
            }
        };
        bounded(&self.target, EXCHANGE_TIME_MAX, call).await
    }
}

impl Way {
    /// Sends a request, and returns the status and body of the agent's response. A direct request uses the token of its client.
    pub(super) async fn send(
        &self,
        target: &Target,
        request: &Request,
    ) -> Result<(StatusCode, String), RequestError> {
        let response = match self {
            Way::Direct(client) => client.response_to(request).await?,
            Way::Proxy(client) => send_through_proxy(client, target, request).await?,
        };
        let status = response.status;
        let body = String::from_utf8_lossy(&response.body).into_owned();
        match api_server_error(&body) {
            Some(message) if !status.is_success() => Err(RequestError::ApiServer(message)),
            _ => Ok((status, body)),
        }
    }
}

/// Whether an agent cannot serve any request now.
fn is_unavailable(status: StatusCode, body: &str) -> bool {
    let text = body.trim();
    matches!(status.as_u16(), 429 | 502..=504)
        || UNAVAILABLE.contains(&text)
        || text.ends_with(UNKNOWN_OUTCOME)
}

/// The message, if the API server answered instead of the agent, for example because the pod is
/// gone. An agent's errors are plain text.
fn api_server_error(body: &str) -> Option<String> {
    let answer: Value = serde_json::from_str(body).ok()?;
    let is_status = answer.get("kind")? == "Status" && answer.get("apiVersion").is_some();
    let message = answer.get("message").and_then(Value::as_str);
    is_status.then(|| message.unwrap_or("the API server refused it").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailability_is_distinguished_from_request_errors() {
        for (status, body, expected) in [
            (500, "No cluster leader\n", true),
            (503, "no room on the leader's disk: 0 bytes", true),
            (429, "rate limit exceeded", true),
            (403, "ACL not found", true),
            (
                500,
                "No such ACL policy with name \"No cluster leader\"",
                false,
            ),
            (403, "token does not exist: ACL not found", false),
            (200, "true", false),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(is_unavailable(status, body), expected, "{status} {body}");
        }
    }

    #[test]
    fn api_server_errors_are_distinguished_from_agent_errors() {
        let status = r#"{"kind": "Status", "apiVersion": "v1", "message": "pods \"a\" not found"}"#;
        assert_eq!(
            api_server_error(status).as_deref(),
            Some("pods \"a\" not found")
        );
        let entry = r#"{"Kind": "mesh", "Meta": {}}"#;
        assert_eq!(api_server_error(entry), None);
        assert_eq!(api_server_error("Requested policy does not exist"), None);
    }
}
