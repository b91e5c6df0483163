//! Leader election with a lock and its session, for a command of which only one instance may be active at a time.

use tokio::time::Instant;

use super::{AcquireError, Lock, Renewal, create_session};
use agent_client::api::session::Behavior;
use agent_client::{Client, Error};

/// Number of consecutive failed queries after which the lock counts as lost.
const MONITOR_RETRIES: u32 = 3;

/// A session that may hold a lock. The session is renewed until this value is dropped.
pub(crate) struct Leadership {
    lock: Lock,
    renewal: Renewal,
}

impl Leadership {
    /// Creates the session.
    pub(crate) async fn new(client: &Client, key: &str) -> Result<Self, Error> {
        let created = Instant::now();
        let session =
            create_session(client, &format!("Lock at '{key}'"), Behavior::Release).await?;
        Ok(Self {
            renewal: Renewal::start(client.clone(), &session, created),
            lock: Lock {
                client: client.clone(),
                key: key.to_owned(),
                session,
            },
        })
    }

    /// Waits until the session holds the lock.
    pub(crate) async fn acquire(&self) -> Result<(), AcquireError> {
        self.lock.acquire(None).await
    }

    /// Waits until the session has lost the lock, and returns the reason.
    pub(crate) async fn lost(&self) -> String {
        tokio::select! {
            why = self.lock.lost(MONITOR_RETRIES) => why,
            () = self.renewal.lapsed() => "the session could not be renewed".to_owned(),
        }
    }

    /// Releases the lock and destroys the session. `client` may have a newer token than the client that created the session.
    pub(crate) async fn release(&mut self, client: Client) {
        self.lock.client = client;
        self.lock.release().await;
    }
}
