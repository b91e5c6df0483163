//! Requests of a sync to one agent.

use std::sync::Arc;
use std::time::Duration;

use agent_client::api::{Request, catalog, health, kv};
use bytes::Bytes;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use operator_catalog_sync::catalog::{Outcome, Registered, Transaction};
use operator_catalog_sync::{Blocker, excerpt};
use operator_kube::agents::{ProxyError, Target, send_through_proxy};

/// Time limit for a write. By default, agents wait up to 7 s for a leader.
const WRITE_TIME_MAX: Duration = Duration::from_secs(10);
/// Time limit for a read, which may be large, or block for [`WAIT`].
const READ_TIME_MAX: Duration = Duration::from_secs(30);
/// Size limit of a response. It is larger than the data that one sync may register, and smaller than the operator's memory limit
/// in the chart.
const BODY_BYTES_MAX: usize = 48 << 20;
/// Longest wait of a blocking query.
pub(super) const WAIT: &str = "20s";
/// Pause before a request that a rate limit refused is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Time after which a rate-limited request fails, so that the sync tries another server or a changed token.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);

/// Callback for each refusal by a rate limit. Returns whether to send the request again.
type OnRateLimit = dyn Fn(&Blocker) -> bool + Send + Sync;

/// A client of one agent, with a token.
pub(super) struct Consul {
    transport: Transport,
    on_rate_limit: Arc<OnRateLimit>,
}

/// How requests reach the agent.
#[derive(Clone)]
pub(super) enum Transport {
    Direct(agent_client::Client),
    /// Through the API server's pod proxy.
    Proxy(kube::Client, Target),
}

/// A response with any status.
pub(super) struct Reply {
    pub(super) status: StatusCode,
    /// `X-Consul-Index`, or 0.
    pub(super) index: u64,
    /// Whether ACLs have hidden a part of the result.
    pub(super) is_filtered: bool,
    pub(super) body: Bytes,
}

/// Why a request got no usable response.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Direct(#[from] agent_client::Error),
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("a response has more than {BODY_BYTES_MAX} bytes")]
    TooLarge,
}

/// Converts an error text from Consul into a [`Blocker`].
pub(super) fn refusal(text: &str) -> Blocker {
    let text = excerpt(text);
    // Match on the text: a leader refuses with 503, but a 503 from a proxy means an unknown outcome.
    if text.contains("rate limit exceeded") {
        let message = format!(
            "Consul refused a request: {text}. Raise the limit, or throttle the client that exhausts it"
        );
        return Blocker {
            is_rate_limited: true,
            ..Blocker::blocked("ConsulUnavailable", message)
        };
    }
    if text.contains("Permission denied") || text.contains("ACL not found") {
        Blocker::blocked(
            "TokenRefused",
            format!(
                "Consul refused the token: {text}. With spec.external, put a token with the rules of docs/kubernetes/catalog-sync.md into tokenSecret"
            ),
        )
    } else {
        Blocker::blocked(
            "ConsulUnavailable",
            format!("a request to Consul failed: {text}"),
        )
    }
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, Blocker> {
    let result = tokio::time::timeout(limit, request).await;
    let result = result.unwrap_or(Err(RequestError::Timeout(limit)));
    result.map_err(|error| refusal(&error.to_string()))
}

fn unreadable(error: &serde_json::Error) -> Blocker {
    // Omit the parser's message, which would quote the response of an arbitrary server at that address.
    let line = error.line();
    let column = error.column();
    refusal(&format!(
        "the response is not that of a Consul agent (line {line}, column {column})"
    ))
}

impl Reply {
    pub(super) fn success(self) -> Result<Self, Blocker> {
        if self.status.is_success() {
            return Ok(self);
        }
        Err(self.error())
    }

    fn error(&self) -> Blocker {
        let text = String::from_utf8_lossy(&self.body);
        refusal(&format!("{} {text}", self.status.as_u16()))
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, Blocker> {
        serde_json::from_slice(&self.body).map_err(|error| unreadable(&error))
    }
}

impl Consul {
    /// A client that sends each request once.
    pub(super) fn new(transport: Transport) -> Self {
        Self {
            transport,
            on_rate_limit: Arc::new(|_: &Blocker| false),
        }
    }

    /// A copy of the client that retries each rate-limited request individually. Restarting a whole sequence of requests after
    /// each refusal would not work, because a sequence longer than the limit's burst would never finish.
    pub(super) fn retrying(
        &self,
        on_rate_limit: impl Fn(&Blocker) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            transport: self.transport.clone(),
            on_rate_limit: Arc::new(on_rate_limit),
        }
    }

    /// Pauses before a rate-limited request is retried, or returns the error if it should not be retried.
    async fn pause_or_fail(&self, error: Blocker, began: Instant) -> Result<(), Blocker> {
        if !error.is_rate_limited
            || began.elapsed() >= RETRY_TIME_MAX
            || !(self.on_rate_limit)(&error)
        {
            return Err(error);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        Ok(())
    }

    /// Sends a request, and returns the response whatever its status.
    pub(super) async fn send<T>(&self, request: Request<T>) -> Result<Reply, Blocker> {
        let request: Request = request.returning();
        let limit = if request.method == Method::GET {
            READ_TIME_MAX
        } else {
            WRITE_TIME_MAX
        };
        let began = Instant::now();
        loop {
            let reply = within(limit, self.exchange(&request)).await?;
            let error = matches!(reply.status.as_u16(), 429 | 500..).then(|| reply.error());
            match error.filter(|error| error.is_rate_limited) {
                Some(error) => self.pause_or_fail(error, began).await?,
                None => return Ok(reply),
            }
        }
    }

    async fn exchange(&self, request: &Request) -> Result<Reply, RequestError> {
        let response = match &self.transport {
            Transport::Direct(client) => {
                let client = client.with_answer_bytes_max(BODY_BYTES_MAX);
                client.response_to(request).await?
            }
            Transport::Proxy(client, target) => send_through_proxy(client, target, request).await?,
        };
        Ok(Reply {
            status: response.status,
            index: response.index().unwrap_or(0),
            is_filtered: response
                .headers
                .contains_key("x-consul-results-filtered-by-acls"),
            body: response.body,
        })
    }

    /// Sends a request, and fails unless the status is 2xx.
    pub(super) async fn execute<T>(&self, request: Request<T>) -> Result<Reply, Blocker> {
        self.send(request).await?.success()
    }

    pub(super) async fn transact(&self, transaction: &Transaction) -> Result<Outcome, Blocker> {
        let reply = self.send(kv::transaction(transaction.body())).await?;
        if matches!(reply.status.as_u16(), 400 | 500)
            && let Some(outcome) = Outcome::of_refusal(&String::from_utf8_lossy(&reply.body))
        {
            return Ok(outcome);
        }
        match reply.status {
            StatusCode::CONFLICT => reply.json(),
            _ => reply.success()?.json(),
        }
    }

    /// Reads a node with its services and checks.
    pub(super) async fn read_node(&self, node: &str) -> Result<Registered, Blocker> {
        // Parse each response before fetching the next, so that only one is in memory.
        let services = catalog::node(node);
        let registered = Registered::read(&self.get_large(services).await?);
        let checks = self.get_large(health::node(node)).await?;
        let registered = registered.and_then(|it| it.with_checks(&checks));
        registered.map_err(|error| unreadable(&error))
    }

    /// Streams a response of many megabytes into one buffer. [`Consul::execute`] would briefly hold it twice.
    async fn get_large<T>(&self, request: Request<T>) -> Result<Bytes, Blocker> {
        let Transport::Direct(client) = &self.transport else {
            return Ok(self.execute(request).await?.body);
        };
        let read = || async {
            let mut stream = client.follow(&request).await?;
            let mut body = Vec::new();
            while let Some(chunk) = stream.chunk().await? {
                if body.len() + chunk.len() > BODY_BYTES_MAX {
                    return Err(RequestError::TooLarge);
                }
                body.extend_from_slice(&chunk);
            }
            Ok(Bytes::from(body))
        };
        let began = Instant::now();
        loop {
            match within(READ_TIME_MAX, read()).await {
                Ok(body) => return Ok(body),
                Err(error) => self.pause_or_fail(error, began).await?,
            }
        }
    }

    /// The indexes of the services and of the checks of a node, without the content.
    pub(super) async fn node_indexes(&self, node: &str) -> Result<[u64; 2], Blocker> {
        // Use filters that match nothing, because only the index of each response is needed.
        let services = catalog::node(node).filter(r#"ID == """#);
        let checks = health::node(node).filter(r#"CheckID == """#);
        Ok([
            self.execute(services).await?.index,
            self.execute(checks).await?.index,
        ])
    }
}

#[cfg(test)]
mod tests {
    use agent_testing::{ScriptedAnswer, ScriptedServer};

    use super::*;

    #[tokio::test]
    async fn only_the_rate_limited_request_of_a_sequence_is_retried() {
        const LIMITED: ScriptedAnswer = (429, "rate limit exceeded");
        const EMPTY: ScriptedAnswer = (200, "null");
        let answers = [
            LIMITED,
            EMPTY,
            LIMITED,
            EMPTY,
            EMPTY,
            LIMITED,
            EMPTY,
            (503, "unknown outcome"),
        ];
        let server = ScriptedServer::start(&answers).await;
        let consul = Consul::new(Transport::Direct(
            agent_client::Client::new(&server.address).unwrap(),
        ));
        assert!(consul.node_indexes("n").await.unwrap_err().is_rate_limited);
        let consul = consul.retrying(|_| true);
        consul.node_indexes("n").await.unwrap();
        consul.read_node("n").await.unwrap();
        assert!(consul.execute(kv::transaction("null")).await.is_err());
        assert_eq!(server.lines().len(), answers.len());
    }
}
