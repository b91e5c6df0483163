//! The HTTP API of a simulated host, and a client that classifies its responses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent_client::{KvPair, KvPut};
use agent_config::Config;
use agent_dns as dns;
use agent_env::{Env, Net};
use agent_http::{self as http, Build, Parts, Process, Server};
use agent_metrics::{self as metrics, Metrics};
use agent_node::Node;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::promise::Verdict;

/// Time limit for a request. After it the outcome is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Wait time of a blocking query: longer than any run, so that only a change ends it.
const WAIT: Duration = Duration::from_secs(600);

/// The process-level operations that the API needs. A simulated host only supports reloading.
struct SimProcess {
    node: Node,
    edited: EditedConfig,
}

/// The configuration that the next reload applies.
pub(crate) type EditedConfig = Arc<Mutex<Option<Config>>>;

impl Process for SimProcess {
    fn debug_config(&self, _: &http::Settings) -> serde_json::Value {
        serde_json::Value::Null
    }

    fn follow_log(&self, _: tracing::Level, _: bool) -> BoxStream<'static, Bytes> {
        Box::pin(futures::stream::empty())
    }

    fn reload(&self) -> Result<(), Box<dyn std::error::Error>> {
        if let Some(config) = &*self.edited.lock() {
            self.node.reload(config)?;
        }
        Ok(())
    }
}

/// Serves the API and DNS of a node on the current host, until the host stops.
pub(crate) async fn serve(
    node: &Node,
    env: Env,
    config: &Config,
    edited: EditedConfig,
) -> anyhow::Result<()> {
    let listeners = http::bind(&*env.net, &config.http, &config.unix_sockets).await?;
    let metrics = Metrics::new(Arc::clone(&env.clock), metrics::Settings::default());
    if !config.dns.addresses.is_empty() {
        let bound = dns::bind(&*env.net, &config.dns.addresses).await?;
        let settings = dns::Settings::new(config);
        let shutdown = CancellationToken::new();
        let server = dns::Server::new(node.clone(), env.clone(), settings, &metrics, shutdown);
        tokio::spawn(server.run(bound));
    }

    let build = Build {
        version: "simulated",
        revision: "",
        date: "",
    };
    let server = Server::new(Parts {
        node: node.clone(),
        settings: http::Settings::new(config, node.id(), build),
        metrics: Arc::new(metrics),
        env,
        process: Arc::new(SimProcess {
            node: node.clone(),
            edited,
        }),
        shutdown: CancellationToken::new(),
    });
    tokio::spawn(server.run(listeners));
    Ok(())
}

/// Outcome of a write.
pub(crate) enum WriteOutcome {
    /// The node responded. The value is whether the write's condition held.
    Answered(bool),
    /// The write is known to have had no effect.
    Refused,
    Unknown,
}

/// Outcome of a session renewal.
pub(crate) enum RenewOutcome {
    /// The TTL of the session has restarted.
    Renewed,
    /// The session does not exist.
    NotFound,
    Unknown,
}

/// A write to one key.
pub(crate) enum Change<'a> {
    Put(&'a str, KvPut),
    Delete,
}

/// How a key is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadMode {
    Default,
    Consistent,
    /// A list request for the prefix, which followers serve locally.
    List,
    Stale,
}

impl ReadMode {
    pub(crate) const ALL: [Self; 4] = [Self::Default, Self::Consistent, Self::List, Self::Stale];

    fn params(self) -> &'static [(&'static str, Option<&'static str>)] {
        match self {
            Self::Default | Self::List => &[],
            Self::Consistent => &[("consistent", None)],
            Self::Stale => &[("stale", None)],
        }
    }
}

/// The response to a blocking query.
pub(crate) struct Watched {
    /// The `X-Consul-Index` header.
    pub(crate) index: u64,
    pub(crate) entry: Option<KvPair>,
}

/// An API client on a simulated host.
#[derive(Clone)]
pub(crate) struct Client(pub(crate) agent_client::Client);

impl Client {
    /// Creates a client for the agent whose API listens on `address`.
    pub(crate) fn new(address: SocketAddr, net: Arc<dyn Net>) -> Self {
        let client = agent_client::Client::with_net(&address.to_string(), net);
        Self(client.expect("a socket address is a valid agent address"))
    }

    pub(crate) async fn change(&self, key: &str, change: Change<'_>) -> WriteOutcome {
        let done = async {
            match change {
                Change::Put(value, put) => self.0.kv_put(key, value.to_owned(), &put).await,
                Change::Delete => self.0.kv_delete(key, None).await,
            }
        };
        match timeout(REQUEST_TIMEOUT, done).await {
            Ok(Ok(done)) => WriteOutcome::Answered(done),
            Ok(Err(error)) if had_no_effect(&error) => WriteOutcome::Refused,
            Ok(Err(_)) | Err(_) => WriteOutcome::Unknown,
        }
    }

    /// Creates a session without checks, on a catalog node that has no agent. The session lasts for the whole run, unless it has
    /// a TTL.
    pub(crate) async fn session(&self, ttl: Option<&str>) -> Option<String> {
        let node = r#"{"Node": "clients", "Address": "10.0.1.1"}"#;
        let ttl = ttl.map_or_else(String::new, |ttl| format!(r#", "TTL": "{ttl}""#));
        let session = format!(r#"{{"Node": "clients", "NodeChecks": [], "LockDelay": "0s"{ttl}}}"#);
        let made = async {
            let node = Bytes::from_static(node.as_bytes());
            let _: bool = self.0.put_json("/v1/catalog/register", node).await?;
            self.0
                .put_json("/v1/session/create", Bytes::from(session))
                .await
        };
        let made: Result<CreatedSession, agent_client::Error> =
            timeout(REQUEST_TIMEOUT, made).await.ok()?;
        Some(made.ok()?.id)
    }

    /// Renews a session.
    pub(crate) async fn renew(&self, session: &str) -> RenewOutcome {
        let path = format!("/v1/session/renew/{session}");
        match timeout(REQUEST_TIMEOUT, self.0.put(&path, Bytes::new())).await {
            Ok(Ok(response)) if response.status == 200 => RenewOutcome::Renewed,
            Ok(Ok(response)) if response.status == 404 => RenewOutcome::NotFound,
            Ok(_) | Err(_) => RenewOutcome::Unknown,
        }
    }

    /// Reads a key. The outer `None` means that there was no answer.
    pub(crate) async fn read(&self, key: &str, mode: ReadMode) -> Option<Option<KvPair>> {
        if let ReadMode::List = mode {
            let listed = timeout(REQUEST_TIMEOUT, self.0.kv_list(key, &[])).await;
            let mut found = listed.ok()?.ok()?.into_iter();
            return Some(found.find(|pair| pair.key == key));
        }
        timeout(REQUEST_TIMEOUT, self.0.kv_get(key, mode.params()))
            .await
            .ok()?
            .ok()
    }

    /// Lists the keys with this prefix. `None` if there was no answer.
    pub(crate) async fn keys(&self, prefix: &str, mode: ReadMode) -> Option<Vec<String>> {
        let keys = self.0.kv_keys(prefix, "", mode.params());
        timeout(REQUEST_TIMEOUT, keys).await.ok()?.ok()
    }

    /// Sends a blocking query for a key. `None` if there was no answer.
    pub(crate) async fn watch(&self, key: &str, mode: ReadMode, index: u64) -> Option<Watched> {
        let mode = match mode {
            ReadMode::Default => "",
            ReadMode::Consistent => "&consistent",
            ReadMode::List => "&recurse",
            ReadMode::Stale => "&stale",
        };
        let path = format!("/v1/kv/{key}?index={index}&wait={}s{mode}", WAIT.as_secs());
        let response = self.0.with_timeout(WAIT * 2).get(&path).await.ok()?;
        let mut entries: Vec<KvPair> = match response.status.as_u16() {
            200 => serde_json::from_slice(&response.body).expect("entries"),
            404 => Vec::new(),
            _ => return None,
        };
        Some(Watched {
            index: response.index().expect("an answer has an index"),
            entry: entries.pop(),
        })
    }
}

#[derive(serde::Deserialize)]
struct CreatedSession {
    #[serde(rename = "ID")]
    id: String,
}

/// Whether an error guarantees that the request had no effect.
fn had_no_effect(error: &agent_client::Error) -> bool {
    match error {
        agent_client::Error::Status { body, .. } => Verdict::of_error(body) != Verdict::Unknown,
        other => other.is_before_sending(),
    }
}
