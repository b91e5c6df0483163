//! The heartbeat session. When it expires, the instances of a sync turn critical.
//!
//! The node has no agent that could run a TTL check. A check of type `session` fails on the servers when its session expires, and
//! renewing a session needs no Raft write.

use std::time::Duration;

use agent_client::api::session::{self, NewSession, Session};
use http::StatusCode;
use tokio::time::Instant;

use super::consul::Consul;
use operator_catalog_sync::Blocker;

/// The session of one node.
pub(super) struct Heartbeat {
    node: String,
    /// Name of the session. It contains the TTL, so that the expiry of a session with an earlier TTL does not fail the check.
    pub(super) name: String,
    ttl: Duration,
    /// None until a live session is known.
    id: Option<String>,
    /// When the next renewal is due.
    pub(super) due: Instant,
}

impl Heartbeat {
    pub(super) fn new(node: &str, fail_after_seconds: i32) -> Self {
        // Consul ends a session after twice its TTL.
        let ttl = Duration::from_secs(u64::from(fail_after_seconds.unsigned_abs() / 2));
        Self {
            node: node.to_owned(),
            name: format!("catalog-sync-{}s", ttl.as_secs()),
            ttl,
            id: None,
            due: Instant::now(),
        }
    }

    /// Renews the session if that is due. Returns whether there is a live one.
    pub(super) async fn renew(&mut self, consul: &Consul) -> Result<bool, Blocker> {
        if let Some(id) = &self.id
            && Instant::now() >= self.due
        {
            let reply = consul.send(session::renew(id)).await?;
            if reply.status == StatusCode::NOT_FOUND {
                self.id = None;
            } else {
                reply.success()?;
                self.due = Instant::now() + self.ttl / 4;
            }
        }
        Ok(self.id.is_some())
    }

    /// Takes over the session of a previous operator process, or creates a new session. With a live session, the instances pass
    /// their checks again.
    pub(super) async fn begin(&mut self, consul: &Consul) -> Result<(), Blocker> {
        let sessions = consul.execute(session::on_node(&self.node)).await?;
        let mut sessions = sessions
            .json::<Option<Vec<Session>>>()?
            .into_iter()
            .flatten();
        let session = match sessions.find(|session| session.name == self.name) {
            Some(session) => session,
            None => {
                let new = NewSession::named(&self.name)
                    .node(Some(&self.node))
                    .ttl(&format!("{}s", self.ttl.as_secs()))
                    .without_node_checks()
                    .without_checks();
                consul.execute(session::create(&new)).await?.json()?
            }
        };
        self.id = Some(session.id);
        self.due = Instant::now();
        Ok(())
    }
}
