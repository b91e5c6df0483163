//! Runs a command on remote nodes with Consul's protocol.
//!
//! The job is a key under `PREFIX/SESSION/`, and a user event announces it to the nodes. Under the same prefix, each node writes
//! an acknowledgement, the command's output and its exit code. All keys are deleted with the session.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::kv::read_with_index;
use agent_client::api::session::{Behavior, NewSession};
use agent_client::{Client, KvPut, api};
use agent_types::remote_exec::{ACK, EVENT, EXIT, JOB, OUTPUT, Spec};

/// TTL of the session. The session is renewed every half TTL.
const SESSION_TTL: Duration = Duration::from_secs(15);

/// Pause after a blocking query that returned without a change.
const PAUSE: Duration = Duration::from_millis(100);

/// A job and its session, which is renewed until this value is dropped.
pub struct Job {
    client: Client,
    prefix: String,
    session: String,
    renewal: AbortOnDropHandle<()>,
}

/// Regular expressions that select the nodes of a job. An empty one matches all nodes.
pub struct Filter<'a> {
    /// For the names of nodes.
    pub node: &'a str,
    /// For the names of services.
    pub service: &'a str,
    /// For the tags of those services.
    pub tag: &'a str,
}

/// The reports of the nodes that run a job.
pub struct Results<'a> {
    job: &'a Job,
    wait: Duration,
    /// The index for the next blocking query.
    index: u64,
    seen: BTreeSet<String>,
    /// The keys that were listed, but not read yet.
    pending: VecDeque<String>,
    tally: Tally,
}

/// What a node has reported.
pub enum Event {
    /// The node has received the job.
    Acknowledged,
    /// The command still runs, without output.
    Heartbeat,
    /// The command has printed these bytes.
    Output(Bytes),
    /// The command has ended with this exit code.
    Completed(String),
}

/// The progress of a job.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tally {
    /// Number of nodes that have received the job.
    pub acknowledged: usize,
    /// Number of nodes on which the command has ended.
    pub completed: usize,
    /// Number of nodes with an exit code other than 0.
    failed: usize,
}

/// Why a job has failed. The messages are Consul's.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The session cannot be created.
    #[error("Failed to create session: {0}")]
    CreateSession(agent_client::Error),
    /// The job cannot be encoded.
    #[error("Failed to create job file: {0}")]
    Encode(serde_json::Error),
    /// The job's key cannot be written.
    #[error("Failed to create job file: {0}")]
    Upload(agent_client::Error),
    /// Another session holds the job's key.
    #[error("Failed to create job file: {0} is locked")]
    Locked(String),
    /// The user event cannot be sent.
    #[error("Failed to fire event: {0}")]
    Fire(agent_client::Error),
    /// The keys of the nodes cannot be read.
    #[error("Failed to read results: {0}")]
    Read(agent_client::Error),
}

impl Job {
    /// Creates the session of a job whose keys are under `prefix`. `datacenter` defaults to the agent's.
    pub async fn create(
        client: Client,
        prefix: &str,
        datacenter: Option<&str>,
    ) -> Result<Self, Error> {
        let client = client.in_datacenter(datacenter);
        let mut session = create_session(&client, None).await;
        // The agent's node is not in another datacenter's catalog, so create the session on one of that datacenter's servers.
        if session.is_err()
            && datacenter.is_some()
            && let Some(server) = healthy_server(&client).await
        {
            session = create_session(&client, Some(&server)).await;
        }
        let session = session?;

        let renewal = tokio::spawn(renew(client.clone(), session.clone()));
        Ok(Self {
            client,
            prefix: prefix.trim_matches('/').to_owned(),
            session,
            renewal: AbortOnDropHandle::new(renewal),
        })
    }

    /// The ID of the session.
    pub fn session(&self) -> &str {
        &self.session
    }

    /// Stores the command where the nodes read it.
    pub async fn upload(&self, spec: &Spec) -> Result<(), Error> {
        let put = KvPut {
            acquire: Some(self.session.clone()),
            ..KvPut::default()
        };
        let text = serde_json::to_vec(spec).map_err(Error::Encode)?;
        let key = format!("{}{JOB}", self.folder());
        let written = self.client.kv_put(&key, text, &put).await;
        if !written.map_err(Error::Upload)? {
            return Err(Error::Locked(key));
        }
        Ok(())
    }

    /// Announces the job to the nodes, and returns the ID of the user event.
    pub async fn fire(&self, filter: &Filter<'_>) -> Result<String, Error> {
        let payload = json!({"Prefix": self.prefix, "Session": self.session});
        let mut params = Vec::new();
        for (name, value) in [
            ("node", filter.node),
            ("service", filter.service),
            ("tag", filter.tag),
        ] {
            if !value.is_empty() {
                params.push((name, Some(value)));
            }
        }
        let request = api::event::fire(EVENT, payload.to_string()).params(params);
        Ok(self.client.send(&request).await.map_err(Error::Fire)?.id)
    }

    /// The reports of the nodes. They end when none has arrived for `wait`.
    pub fn results(&self, wait: Duration) -> Results<'_> {
        Results {
            job: self,
            wait,
            index: 0,
            seen: BTreeSet::new(),
            pending: VecDeque::new(),
            tally: Tally::default(),
        }
    }

    /// Destroys the session and deletes the keys. Errors are ignored, because the keys expire with the session.
    pub async fn clean_up(self) {
        self.renewal.abort();
        let delete = async {
            let destroy = api::session::destroy(&self.session);
            let _ = self.client.execute(&destroy).await;
            let _ = self.client.kv_delete_tree(&self.folder()).await;
        };
        let _ = timeout(SESSION_TTL, delete).await;
    }

    fn folder(&self) -> String {
        format!("{}/{}/", self.prefix, self.session)
    }

    /// Reads a key that a node has written. Returns the node and its report, or `None` for an unknown key.
    async fn read(&self, key: &str) -> Result<Option<(String, Event)>, Error> {
        let rest = key.strip_prefix(&self.folder()).unwrap_or_default();
        let (node, what) = rest.split_once('/').unwrap_or((rest, ""));
        if what == ACK {
            return Ok(Some((node.to_owned(), Event::Acknowledged)));
        }
        if what != EXIT && !what.starts_with(OUTPUT) {
            return Ok(None);
        }

        let pair = self.client.kv_get(key, &[]).await.map_err(Error::Read)?;
        let value = pair.map(|pair| pair.value).unwrap_or_default();
        let event = if what == EXIT {
            Event::Completed(String::from_utf8_lossy(&value).into_owned())
        } else if value.is_empty() {
            Event::Heartbeat
        } else {
            Event::Output(value)
        };
        Ok(Some((node.to_owned(), event)))
    }
}

impl Results<'_> {
    /// Waits for the next report, and returns it with the name of its node. Returns `None` if none arrives in time.
    pub async fn receive(&mut self) -> Result<Option<(String, Event)>, Error> {
        loop {
            while let Some(key) = self.pending.pop_front() {
                if let Some((node, event)) = self.job.read(&key).await? {
                    self.tally.add(&event);
                    return Ok(Some((node, event)));
                }
            }

            // Wait twice as long while a node is known to be running the command.
            let is_running = self.tally.acknowledged > self.tally.completed;
            let patience = self.wait * if is_running { 2 } else { 1 };
            let Ok(keys) = timeout(patience, self.new_keys()).await else {
                return Ok(None);
            };
            self.pending = keys.map_err(Error::Read)?.into();
        }
    }

    /// The progress according to the reports so far.
    pub fn tally(&self) -> Tally {
        self.tally
    }

    /// Waits until the nodes have written further keys.
    async fn new_keys(&mut self) -> Result<Vec<String>, agent_client::Error> {
        loop {
            let mut request = api::kv::keys(&self.job.folder());
            if self.index > 0 {
                request = request.blocking(self.index, "10s");
            }
            let (mut keys, next) = read_with_index(&self.job.client, &request).await?;
            keys.retain(|key| !key.ends_with(JOB) && self.seen.insert(key.clone()));
            let moved = next != self.index;
            self.index = next;

            if !keys.is_empty() {
                // Sort the exit codes last, so that a node's output comes before its exit code.
                keys.sort_by_key(|key| key.ends_with(EXIT));
                return Ok(keys);
            }
            if !moved {
                sleep(PAUSE).await;
            }
        }
    }
}

impl Tally {
    /// Whether the command has ended with exit code 0 on every node that received it.
    pub fn has_succeeded(self) -> bool {
        self.failed == 0 && self.completed >= self.acknowledged
    }

    fn add(&mut self, event: &Event) {
        match event {
            Event::Acknowledged => self.acknowledged += 1,
            Event::Completed(code) => {
                self.completed += 1;
                self.failed += usize::from(code != "0");
            }
            Event::Heartbeat | Event::Output(_) => {}
        }
    }
}

/// The node name of a server whose checks pass.
async fn healthy_server(client: &Client) -> Option<String> {
    let request = api::health::service("consul").flag("passing");
    let found = client.send(&request).await.ok()?;
    found[0]["Node"]["Node"].as_str().map(str::to_owned)
}

/// Creates a session on `node`, or on the agent's node by default.
async fn create_session(client: &Client, node: Option<&str>) -> Result<String, Error> {
    let session = NewSession::named("Remote Exec")
        .node(node)
        .ttl(&agent_types::duration::print(SESSION_TTL))
        .behavior(Behavior::Delete)
        .without_checks();
    let created = client.send(&api::session::create(&session)).await;
    Ok(created.map_err(Error::CreateSession)?.id)
}

/// Renews the session until it is cancelled. A failed renewal is retried before the session expires.
async fn renew(client: Client, session: String) {
    let request = api::session::renew(&session);
    loop {
        sleep(SESSION_TTL / 2).await;
        if let Err(error) = client.response_to(&request).await {
            tracing::debug!("cannot renew session {session}: {error}");
        }
    }
}
