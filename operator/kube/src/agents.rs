//! HTTP client for the agents, by pod IP or through the API server's pod proxy.

mod connection;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use agent_client::api::{Request, acl, autopilot};
use agent_client::{Address, Client, Response};
use futures::future::join_all;
use http::StatusCode;
use serde_json::Value;

use super::client::TimeLimit;
use super::names::HTTP_PORT;
pub use connection::Connection;
use operator_driver::agent_query::{self, Fetch};
use operator_plan::observe::Answers;
use operator_plan::security::agent_files::HTTPS_PORT;

/// Time limit for all queries of one agent in one observation.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(3);

/// Time limit for a mutating request. The slowest one, a graceful leave, takes much less.
const CALL_TIME_MAX: Duration = Duration::from_secs(30);

/// How agents are reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// By pod IP.
    Direct,
    /// Through the API server's pod proxy, which needs permission for `pods/proxy`.
    Proxy,
}

/// The pod of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Node name of the agent.
    pub node: String,
    /// Name of the pod.
    pub pod: String,
    /// Namespace of the pod.
    pub namespace: String,
    /// Address of the pod.
    pub address: String,
    /// Credentials that the agent requires.
    pub credentials: Arc<AgentCredentials>,
}

impl Target {
    /// A client that reaches the agent by its pod IP.
    pub fn client(&self, token: Option<&str>) -> Result<Client, agent_client::Error> {
        let address = Address::host_and_port(&self.address, self.credentials.port());
        let mut client = Client::new(&address)?;
        if let Some((authorities, name)) = &self.credentials.https {
            client = client.with_authorities(authorities, name)?;
        }
        match token {
            Some(token) => client.with_token(token),
            None => Ok(client),
        }
    }

    /// Builds an error for this agent, with `is_forbidden` and `is_internal` unset.
    pub(crate) fn error(&self, reason: impl ToString) -> AgentError {
        AgentError {
            node: self.node.clone(),
            reason: reason.to_string(),
            is_forbidden: false,
            is_internal: false,
        }
    }

    /// A copy of this target that uses `token`, and no other token, for requests that are forwarded to the servers.
    fn with_token(&self, token: &str) -> Target {
        let credentials = AgentCredentials {
            management: Some(token.to_owned()),
            operator: None,
            ..(*self.credentials).clone()
        };
        Target {
            credentials: Arc::new(credentials),
            ..self.clone()
        }
    }
}

/// Certificate authorities and tokens for requests to an agent. `Debug` does not show them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AgentCredentials {
    /// Certificate authorities in PEM format, and the DNS name in the agent's certificate. None for
    /// HTTP.
    pub https: Option<(String, String)>,
    /// Token for requests that the servers answer.
    pub management: Option<String>,
    /// The operator's own token, which is tried before the management token. A restored snapshot may lack it.
    pub operator: Option<String>,
    /// Token for requests that the agent answers itself, even without a leader.
    pub recovery: Option<String>,
}

impl fmt::Debug for AgentCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.https.is_some() {
            "HTTPS"
        } else {
            "HTTP"
        };
        let token = if self.management.is_some() {
            ", token"
        } else {
            ""
        };
        write!(f, "AgentCredentials({scheme}{token})")
    }
}

impl AgentCredentials {
    /// Port of the HTTP API.
    pub fn port(&self) -> u16 {
        match self.https {
            Some(_) => HTTPS_PORT,
            None => HTTP_PORT,
        }
    }

    /// The token for a path. The agent's recovery token is sufficient for a leave, but not for a force-leave of other members or
    /// for reading host information.
    fn token(&self, path: &str) -> Option<&str> {
        let is_local = path.starts_with("/v1/agent/")
            && !path.starts_with("/v1/agent/force-leave/")
            && path != "/v1/agent/host";
        let token = if is_local {
            &self.recovery
        } else {
            &self.management
        };
        token.as_deref()
    }
}

/// An agent rejected a request or did not respond.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{node}: {reason}")]
pub struct AgentError {
    /// Node name.
    pub node: String,
    /// Reason, in the agent's words if it responded.
    pub reason: String,
    /// Whether the status was 403.
    pub is_forbidden: bool,
    /// Whether the status was 500.
    pub is_internal: bool,
}

/// Why a request through the pod proxy got no response.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The path or the token contains characters that are invalid in an HTTP request.
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    /// The connection to the API server failed.
    #[error(transparent)]
    Api(Box<kube::Error>),
}

/// Why a request to an agent failed. Unlike [`AgentError`], the message does not name the agent.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Direct(#[from] agent_client::Error),
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    /// The API server answered with this message instead of the agent.
    #[error("{0}")]
    ApiServer(String),
    #[error("{}", .0.reason)]
    Agent(#[from] AgentError),
    #[error(transparent)]
    Parse(#[from] serde_json::Error),
}

/// Why an agent does not respond.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Silence {
    /// Its certificate has expired.
    #[error(
        "its certificate has expired, and the agent will be restarted as soon as a valid certificate is available"
    )]
    Expired,
    /// A query failed. The message is ready for the status.
    #[error("{0}")]
    QueryFailed(String),
}

/// Says whether the certificate of an agent has expired.
pub type ExpiryProbe = Box<dyn Fn(&Target) -> bool + Send + Sync>;

/// Client for all agents. Connections are closed after use: steady clusters are queried once a
/// minute, and thousands of idle connections would cost more memory than reconnecting costs time.
pub struct Agents {
    client: kube::Client,
    reach: Reach,
    expiry_probe: Option<ExpiryProbe>,
}

impl Agents {
    /// Creates the client without sending anything.
    pub fn new(client: kube::Client, reach: Reach) -> Self {
        Agents {
            client,
            reach,
            expiry_probe: None,
        }
    }

    /// Replaces the TLS handshake that finds expired certificates, for simulated agents.
    #[must_use]
    pub fn with_expiry_probe(mut self, probe: ExpiryProbe) -> Self {
        self.expiry_probe = Some(probe);
        self
    }

    /// Whether the agent is unreachable because its certificate has expired. Always false through the API server's proxy, which
    /// does not verify certificates.
    pub async fn has_expired(&self, target: &Target) -> bool {
        if let Some(probe) = &self.expiry_probe {
            return probe(target);
        }
        let Ok(Way::Direct(client)) = self.way(target) else {
            return false;
        };
        target.credentials.https.is_some() && Box::pin(client.has_expired_certificate()).await
    }

    /// Queries all agents and returns the answers of those that respond. The leader is queried first. So if a server has the last
    /// log entry that the leader reported, it has every write that was acknowledged before the query.
    pub async fn ask_all(
        &self,
        targets: &[Target],
        leader: Option<&str>,
    ) -> BTreeMap<String, Answers> {
        self.ask_all_with_silences(targets, leader).await.0
    }

    /// Like [`Agents::ask_all`], but queries the agents in any order, and not for their readiness.
    pub async fn ask_states(&self, targets: &[Target]) -> BTreeMap<String, Answers> {
        let asked = targets.iter().map(|target| {
            bounded(target, ANSWER_TIME_MAX, async move {
                let way = self.way(target)?;
                let answers = agent_query::ask_state(&target.node, &Asked { target, way }).await;
                Ok((target.node.clone(), answers.map_err(|e| target.error(e))?))
            })
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Like [`Agents::ask_all`], but also returns why the other agents did not respond.
    pub async fn ask_all_with_silences(
        &self,
        targets: &[Target],
        leader: Option<&str>,
    ) -> (BTreeMap<String, Answers>, BTreeMap<String, Silence>) {
        let mut silences = BTreeMap::new();
        let (first, others): (Vec<_>, Vec<_>) = targets
            .iter()
            .partition(|target| Some(target.node.as_str()) == leader);
        let mut all = BTreeMap::new();
        for group in [first, others] {
            all.extend(self.ask(&group, &mut silences).await);
        }

        // If the leader is not the expected server, it was not queried first, and other answers may be older than its own. Query
        // the other agents again.
        let found = agent_query::leader(&all);
        if let Some(found) = found.filter(|found| Some(found.as_str()) != leader) {
            let again: Vec<_> = targets
                .iter()
                .filter(|target| target.node != found)
                .collect();
            all.extend(self.ask(&again, &mut silences).await);
        }

        silences.retain(|node, _| !all.contains_key(node));
        (all, silences)
    }

    async fn ask(
        &self,
        targets: &[&Target],
        silences: &mut BTreeMap<String, Silence>,
    ) -> Vec<(String, Answers)> {
        let asked = targets.iter().map(|target| {
            bounded(target, ANSWER_TIME_MAX, async move {
                let way = self.way(target)?;
                let answers = agent_query::ask(&target.node, &Asked { target, way }).await;
                if answers.is_err() && self.has_expired(target).await {
                    return Ok((target.node.clone(), Err(Silence::Expired)));
                }
                let answers = answers.map_err(|e| target.error(e))?;
                Ok((target.node.clone(), Ok(answers)))
            })
        });

        let mut answered = Vec::new();
        for result in join_all(asked).await {
            let failed = |error: AgentError| {
                (
                    error.node,
                    Err(Silence::QueryFailed(silence(&error.reason))),
                )
            };
            match result.unwrap_or_else(failed) {
                (node, Ok(answers)) => answered.push((node, answers)),
                (node, Err(why)) => drop(silences.insert(node, why)),
            }
        }
        answered
    }

    /// Sends a request and ignores the response body.
    ///
    /// # Errors
    /// The agent rejected it or did not respond. In the latter case it may still have acted on it.
    pub async fn tell(&self, target: &Target, request: Request) -> Result<(), AgentError> {
        self.call(target, request, None).await.map(drop)
    }

    /// Changes autopilot's `MinQuorum` and keeps the other settings.
    ///
    /// # Errors
    /// As for [`Agents::tell`], or the settings were changed at the same time.
    pub async fn set_min_quorum(&self, target: &Target, servers: u32) -> Result<(), AgentError> {
        let call = async {
            let way = self.way(target)?;
            let agent = Asked { target, way };
            let settings = agent.fetch(autopilot::configuration().returning()).await;
            let settings = settings.map_err(|e| target.error(e))?;
            let request = agent_query::with_min_quorum(&settings, servers).returning();
            let said = agent.way.call(target, &request).await?;
            match said.trim() {
                "true" => Ok(()),
                _ => Err(target.error("the autopilot settings were modified concurrently")),
            }
        };
        bounded(target, CALL_TIME_MAX, call).await
    }

    /// Sends a request and returns the response body. `token` replaces the management token.
    ///
    /// # Errors
    /// As for [`Agents::tell`].
    pub async fn call<T>(
        &self,
        target: &Target,
        request: Request<T>,
        token: Option<&str>,
    ) -> Result<String, AgentError> {
        let other = token.filter(|token| Some(*token) != target.credentials.management.as_deref());
        let target = other.map_or_else(|| target.clone(), |token| target.with_token(token));
        let call = async {
            let way = self.way(&target)?;
            way.call(&target, &request.returning()).await
        };
        bounded(&target, CALL_TIME_MAX, call).await
    }

    /// Whether the agent confirms that this token exists.
    pub async fn knows_token(&self, target: &Target, token: &str) -> bool {
        let own = self.call(target, acl::token_self(), Some(token));
        Box::pin(own).await.is_ok()
    }

    /// A copy of the target that uses the operator's own token. `None` if that token does not exist, for example just after a
    /// restore.
    ///
    /// Meant for Jobs and connections, which keep one token. Single requests skip this check and retry after a 403 instead.
    pub async fn with_own_token(&self, target: &Target) -> Option<Target> {
        let token = target.credentials.operator.as_ref()?;
        let is_known = self.knows_token(target, token).await;
        is_known.then(|| target.with_token(token))
    }

    fn way(&self, target: &Target) -> Result<Way, AgentError> {
        match self.reach {
            Reach::Proxy => Ok(Way::Proxy(self.client.clone())),
            Reach::Direct => {
                let client = target.client(None).map_err(|e| target.error(e))?;
                Ok(Way::Direct(client.with_timeout(CALL_TIME_MAX)))
            }
        }
    }
}

/// Formats the error of an unresponsive agent for the status, and adds a remedy if the operator's credentials are wrong.
fn silence(reason: &str) -> String {
    // Cut off the verification time, which would change the status in every reconcile.
    let reason = reason.split(": verification time").next().unwrap_or(reason);
    let text: String = operator_plan::problem::one_line(reason)
        .chars()
        .take(300)
        .collect();
    let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let remedy = if has(&["CertificateRequired", "certificate required"]) {
        "the operator and the kubelet have no client certificate: remove verify_incoming from spec.config, and use ACLs"
    } else if has(&["certificate", "ACL not found"]) {
        "the agent was started with a different Secret NAME-security: restore that Secret, or delete the pods one at a time so that they load the current one"
    } else {
        return text;
    };
    format!("{text}; {remedy}")
}

async fn bounded<T>(
    target: &Target,
    limit: Duration,
    call: impl Future<Output = Result<T, AgentError>>,
) -> Result<T, AgentError> {
    let result = tokio::time::timeout(limit, call).await;
    result
        .unwrap_or_else(|_| Err(target.error(format!("no response within {} s", limit.as_secs()))))
}

/// Connection to one agent.
enum Way {
    Direct(Client),
    Proxy(kube::Client),
}

impl Way {
    async fn call(&self, target: &Target, request: &Request) -> Result<String, AgentError> {
        let credentials = &target.credentials;
        if let Some(own) = &credentials.operator
            && request.path != acl::TOKEN_SELF_PATH
            && credentials.token(&request.path) == credentials.management.as_deref()
        {
            match self.call_once(&target.with_token(own), request).await {
                Err(failure) if failure.is_forbidden => {}
                other => return other,
            }
        }
        self.call_once(target, request).await
    }

    async fn call_once(&self, target: &Target, request: &Request) -> Result<String, AgentError> {
        match self {
            Way::Direct(client) => {
                let client = match target.credentials.token(&request.path) {
                    Some(token) => &client.with_token(token).map_err(|e| target.error(e))?,
                    None => client,
                };
                let response = client
                    .response_to(request)
                    .await
                    .map_err(|e| target.error(e))?;
                let status = response.status;
                let response = response.success().map_err(|e| AgentError {
                    is_forbidden: status == StatusCode::FORBIDDEN,
                    is_internal: status == StatusCode::INTERNAL_SERVER_ERROR,
                    ..target.error(e)
                })?;
                Ok(String::from_utf8_lossy(&response.body).into_owned())
            }
            Way::Proxy(client) => {
                let request = proxy_request(target, request);
                let request = request.map_err(|e| target.error(e))?;
                client.request_text(request).await.map_err(|e| AgentError {
                    is_forbidden: matches!(&e, kube::Error::Api(status) if status.code == 403),
                    is_internal: matches!(&e, kube::Error::Api(status) if status.code == 500),
                    ..target.error(e)
                })
            }
        }
    }
}

/// A request to an agent through the API server's pod proxy.
///
/// # Errors
/// The path or the token contains characters that are invalid in an HTTP request.
pub fn proxy_request<T>(
    target: &Target,
    request: &Request<T>,
) -> Result<http::Request<Vec<u8>>, http::Error> {
    let Target {
        pod,
        namespace,
        credentials,
        ..
    } = target;
    let scheme = if credentials.https.is_some() {
        "https:"
    } else {
        ""
    };
    let port = credentials.port();
    let path = &request.path;
    let uri = format!("/api/v1/namespaces/{namespace}/pods/{scheme}{pod}:{port}/proxy{path}");
    // Use the agents' time limit, because an agent may respond more slowly than the API server itself.
    let mut builder = http::Request::builder()
        .method(request.method.clone())
        .uri(uri)
        .extension(TimeLimit(CALL_TIME_MAX));
    if let Some(token) = credentials.token(path) {
        builder = builder.header("X-Consul-Token", token);
    }
    builder.body(request.body.to_vec())
}

/// Sends a request through the API server's pod proxy, and returns the response whatever its status.
///
/// # Errors
/// No complete response arrived. The agent may still have carried out the request.
pub async fn send_through_proxy(
    client: &kube::Client,
    target: &Target,
    request: &Request,
) -> Result<Response, ProxyError> {
    let failed = |error| ProxyError::Api(Box::new(error));
    let request = proxy_request(target, request)?.map(kube::client::Body::from);
    let (head, body) = client.send(request).await.map_err(failed)?.into_parts();
    Ok(Response {
        status: head.status,
        headers: head.headers,
        body: body.collect_bytes().await.map_err(failed)?,
    })
}

/// One agent to be queried.
struct Asked<'a> {
    target: &'a Target,
    way: Way,
}

impl Fetch for Asked<'_> {
    type Error = RequestError;

    async fn fetch(&self, request: Request<Value>) -> Result<Value, RequestError> {
        let text = self.way.call(self.target, &request.returning()).await?;
        Ok(serde_json::from_str(&text)?)
    }

    async fn readiness(&self) -> Result<(StatusCode, String), RequestError> {
        let request = agent_client::api::agent::ready();
        self.way.send(self.target, &request).await
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use agent_client::api::{agent, config_entry};
    use kube::client::Body;
    use tokio::time::Instant;

    use super::super::client;
    use super::*;

    #[test]
    fn unresponsive_agent_message_adds_a_remedy_for_wrong_credentials() {
        let no_verify = Some("remove verify_incoming");
        let other_secret = Some("restore that Secret");
        for (reason, remedy) in [
            ("invalid peer certificate: UnknownIssuer", other_secret),
            (
                "x509: certificate signed by unknown authority",
                other_secret,
            ),
            ("received fatal alert: CertificateRequired", no_verify),
            ("remote error: tls: certificate required", no_verify),
            ("403 (ACL not found)", other_secret),
            ("403 (Permission denied)", None),
            ("Connection refused (os error 111)", None),
            ("no response within 3 s", None),
        ] {
            let text = silence(reason);
            let added = text.strip_prefix(reason).expect(&text);
            assert!(
                remedy.map_or(added.is_empty(), |part| added.contains(part)),
                "{text}"
            );
        }

        let at = |time: u32, what: &str| {
            silence(&format!(
                "invalid peer certificate: certificate {what}: verification time {time} (UNIX)"
            ))
        };
        assert_eq!(at(1, "not valid yet"), at(2, "not valid yet"));
        assert_eq!(silence("two\n  lines"), "two lines");
        assert_eq!(silence(&"é".repeat(400)), "é".repeat(300));
    }

    #[tokio::test(start_paused = true)]
    async fn agent_calls_through_the_api_server_proxy_time_out_at_the_agent_limits() {
        let service = tower::service_fn(|_: http::Request<Body>| {
            std::future::pending::<Result<http::Response<Body>, Infallible>>()
        });
        let silent = kube::Client::new(service, "default");
        let silent = client::limited(silent, client::CALL_TIME_MAX);
        let agents = Agents::new(silent, Reach::Proxy);
        let target = Target {
            node: "a".to_owned(),
            pod: "c-server-0".to_owned(),
            namespace: "prod".to_owned(),
            address: "10.0.0.1".to_owned(),
            credentials: Arc::default(),
        };

        let began = Instant::now();
        let answers = agents.ask_all(std::slice::from_ref(&target), None).await;
        assert!(answers.is_empty());
        assert_eq!(began.elapsed().as_secs(), ANSWER_TIME_MAX.as_secs());

        let began = Instant::now();
        let left = agents.tell(&target, agent::leave()).await;
        let error = left.unwrap_err().to_string();
        assert!(error.contains("within 30 s"), "{error}");
        assert_eq!(began.elapsed().as_secs(), CALL_TIME_MAX.as_secs());

        let connection = agents.connect(target).unwrap();
        let read = connection.exchange(config_entry::read("mesh", "mesh"));
        let error = read.await.unwrap_err().to_string();
        assert!(error.contains("within 10 s"), "{error}");
    }
}
