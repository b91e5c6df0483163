//! The state that hosts share through Consul during a takeover: keys under [`PREFIX`], and a session for each server that runs
//! `swap`.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::Error;
use crate::decide::Report;
use agent_client::api;
use agent_client::api::session::{NewSession, Session};
use agent_client::{Client, KvPut};
use agent_takeover::plan::{Plan, Server};

const PREFIX: &str = "consulcluster-takeover/";

/// Key prefix with one key for each armed host. The value lists the node IDs of the servers that the host knows.
const ARMED: &str = "armed/";
/// Prefix of the keys that are used during a rollback to Consul.
const BACK: &str = "back/";
const REPORTS: &str = "back/reports/";
/// Key prefix with one key for each client whose Consul agent is isolated.
const ISOLATED: &str = "back/isolated/";
/// Key that holds the name of the server that copies the data.
const COPIER: &str = "back/copier";
/// Key that holds the ID of the new cluster. It exists from the start of a swap until Consul has all writes again.
const SWAP: &str = "swap";
/// Key prefix with one key for each new cluster whose writes were copied to Consul. The absence of [`SWAP`] alone would not prove
/// that, because a Consul that has lost its data lacks that key too.
const RETURNED: &str = "returned/";

const CONSISTENT: &[(&str, Option<&str>)] = &[("consistent", None)];

pub(crate) struct Board<'a>(pub(crate) &'a Client);

impl Board<'_> {
    pub(crate) async fn arm(&self, node: &str, servers: &[Server]) -> Result<(), Error> {
        let ids: Vec<_> = servers.iter().map(|server| server.id).collect();
        self.put(&format!("{ARMED}{node}"), &json!(ids), None).await
    }

    pub(crate) async fn disarm(&self, node: &str) -> Result<(), Error> {
        let key = format!("{PREFIX}{ARMED}{node}");
        self.0.kv_delete(&key, None).await.map(drop).map_err(failed)
    }

    pub(crate) async fn armed(&self) -> Result<BTreeMap<String, Vec<Uuid>>, Error> {
        self.list(ARMED).await
    }

    /// Announces that `node` is running `swap` with this plan, and returns the servers that have not announced this yet.
    pub(crate) async fn meet(&self, node: &str, plan: &Plan) -> Result<Vec<String>, Error> {
        let mut missing = Vec::new();
        for server in plan.servers() {
            if self.sessions(&server.name, plan).await?.is_empty() {
                missing.push(server.name.clone());
            }
        }

        if missing.iter().any(|name| name == node) {
            // Use Consul's minimum TTL, so that the announcement of an interrupted command expires quickly.
            let session = NewSession::named(&session_name(plan)).ttl("10s");
            let created = self.0.send(&api::session::create(&session)).await;
            created.map_err(failed)?;
            missing.retain(|name| name != node);
        }
        Ok(missing)
    }

    /// Withdraws the announcement of [`Self::meet`].
    pub(crate) async fn leave(&self, node: &str, plan: &Plan) -> Result<(), Error> {
        for session in self.sessions(node, plan).await? {
            let destroy = api::session::destroy(&session.id);
            self.0.response_to(&destroy).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Publishes a server's report, and returns all reports by node name.
    pub(crate) async fn exchange(
        &self,
        node: &str,
        own: &Report,
    ) -> Result<BTreeMap<String, Report>, Error> {
        let mut reports = self.list(REPORTS).await?;
        if reports.insert(node.to_owned(), own.clone()).as_ref() != Some(own) {
            self.put(&format!("{REPORTS}{node}"), &json!(own), None)
                .await?;
        }
        Ok(reports)
    }

    /// The server that has claimed the job of copying the data, and the modify index of its claim.
    pub(crate) async fn copier(&self) -> Result<Option<(String, u64)>, Error> {
        let key = format!("{PREFIX}{COPIER}");
        let pair = self.0.kv_get(&key, CONSISTENT).await.map_err(failed)?;
        Ok(pair.map(|pair| {
            let name = serde_json::from_slice(&pair.value).unwrap_or_default();
            (name, pair.modify_index)
        }))
    }

    /// Makes `node` the server that copies the data, with a check-and-set on the current claim's `index`. Index 0 means that
    /// there is no claim yet.
    pub(crate) async fn claim(&self, node: &str, index: u64) -> Result<(), Error> {
        self.put(COPIER, &json!(node), Some(index)).await
    }

    /// Records that Consul may lack the writes of this cluster, and deletes the keys of an earlier rollback.
    pub(crate) async fn begin(&self, cluster: Uuid) -> Result<(), Error> {
        self.delete(BACK).await?;
        self.put(SWAP, &json!(cluster), None).await
    }

    /// The ID of the new cluster if Consul may still lack its writes.
    pub(crate) async fn unfinished(&self) -> Result<Option<Uuid>, Error> {
        self.read_swap(CONSISTENT).await
    }

    /// Like [`Self::unfinished`], but needs no quorum.
    pub(crate) async fn unfinished_stale(&self) -> Result<Option<Uuid>, Error> {
        self.read_swap(&[("stale", None)]).await
    }

    async fn read_swap(&self, query: &[(&str, Option<&str>)]) -> Result<Option<Uuid>, Error> {
        // Read the key directly, because a list silently omits keys that the token cannot read.
        let key = format!("{PREFIX}{SWAP}");
        let pair = self.0.kv_get(&key, query).await.map_err(failed)?;
        Ok(pair.map(|pair| serde_json::from_slice(&pair.value).unwrap_or_default()))
    }

    /// Records that Consul has all writes.
    pub(crate) async fn complete(&self, cluster: Uuid) -> Result<(), Error> {
        self.put(&format!("{RETURNED}{cluster}"), &json!(true), None)
            .await?;
        self.delete(SWAP).await?;
        self.delete(BACK).await
    }

    pub(crate) async fn is_complete(&self, cluster: Uuid) -> Result<bool, Error> {
        Ok(!self
            .list::<bool>(&format!("{RETURNED}{cluster}"))
            .await?
            .is_empty())
    }

    pub(crate) async fn note_isolated(&self, node: &str) -> Result<(), Error> {
        let name = format!("{ISOLATED}{node}");
        if self.list::<bool>(&name).await?.contains_key("") {
            return Ok(());
        }
        self.put(&name, &json!(true), None).await
    }

    pub(crate) async fn isolated(&self) -> Result<BTreeMap<String, bool>, Error> {
        self.list(ISOLATED).await
    }

    pub(crate) async fn clear(&self) -> Result<(), Error> {
        self.delete("").await
    }

    async fn delete(&self, prefix: &str) -> Result<(), Error> {
        let prefix = format!("{PREFIX}{prefix}");
        self.0
            .kv_delete_tree(&prefix)
            .await
            .map(drop)
            .map_err(failed)
    }

    async fn sessions(&self, node: &str, plan: &Plan) -> Result<Vec<Session>, Error> {
        // Use a stale read, because Consul may already have lost its quorum: a follower stops Consul as soon as it has seen the
        // sessions of all servers.
        let request = api::session::on_node(node).stale();
        let mut sessions = self.0.send(&request).await.map_err(failed)?;
        sessions.retain(|session| session.name == session_name(plan));
        Ok(sessions)
    }

    async fn put(&self, name: &str, value: &Value, cas: Option<u64>) -> Result<(), Error> {
        let key = format!("{PREFIX}{name}");
        let options = KvPut {
            cas,
            ..KvPut::default()
        };
        let put = self.0.kv_put(&key, value.to_string(), &options);
        if put.await.map_err(failed)? {
            Ok(())
        } else {
            Err(Error::Refused(format!(
                "Another server has changed the key {key}"
            )))
        }
    }

    async fn list<T: DeserializeOwned>(&self, name: &str) -> Result<BTreeMap<String, T>, Error> {
        let prefix = format!("{PREFIX}{name}");
        let pairs = self.0.kv_list(&prefix, CONSISTENT).await.map_err(failed)?;
        let entries = pairs.iter().filter_map(|pair| {
            let value = serde_json::from_slice(&pair.value).ok()?;
            Some((pair.key.strip_prefix(&prefix)?.to_owned(), value))
        });
        Ok(entries.collect())
    }
}

fn session_name(plan: &Plan) -> String {
    format!("agent takeover swap {}", plan.cluster())
}

fn failed(error: agent_client::Error) -> Error {
    let remedy = match &error {
        agent_client::Error::Status { status, .. } if *status == hyper::StatusCode::FORBIDDEN => {
            format!(
                ". Use a token from before the swap: on a server, a management token; on a client, a token that can write the keys below {PREFIX}"
            )
        }
        agent_client::Error::Connect { .. } => {
            ". If the agent is not running, see the log of its systemd unit with journalctl"
                .to_owned()
        }
        _ => String::new(),
    };
    Error::because("Error querying the local agent")(format!("{error}{remedy}"))
}
