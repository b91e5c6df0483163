//! Locks and semaphores in the KV store, each held by a session.

mod leadership;
mod renewal;
mod semaphore;

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use agent_client::api::session::{Behavior, NewSession};
use agent_client::{Client, Error, KvPair, KvPut, api};
use agent_types::duration::GoDuration;
pub(crate) use leadership::Leadership;
use renewal::Renewal;
use semaphore::Semaphore;

/// The `Flags` value of lock keys. It must be the same as in Consul's client, so that locks taken by either client exclude each
/// other.
const LOCK_FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;

/// TTL of the session, which is renewed well before it expires.
const SESSION_TTL: Duration = Duration::from_secs(15);

/// The wait time of a blocking query, and the timeout for its response.
const WAIT: &str = "15s";
const TIME_MAX: Duration = Duration::from_secs(60);

/// Pause before the next attempt if acquiring a free lock fails. The usual cause is the lock delay after a session was lost.
const RETRY: Duration = Duration::from_secs(2);

/// Extra time beyond the time limit for the requests that acquire a free lock.
const REQUEST_GRACE: Duration = Duration::from_secs(10);

/// Pause after a failed query of the lock while it is held.
const MONITOR_PAUSE: Duration = Duration::from_secs(1);

/// Timeout for releasing the lock. After this time, the session expires anyway, which releases the lock.
const RELEASE_TIME_MAX: Duration = SESSION_TTL;

/// A session that competes for a lock, or for a slot of a semaphore. The session is renewed until this value is dropped.
pub struct Contender {
    guard: Guard,
    renewal: Renewal,
}

/// Why a lock or a slot of a semaphore cannot be acquired.
#[derive(Debug, thiserror::Error)]
pub enum AcquireError {
    /// A request has failed.
    #[error(transparent)]
    Client(#[from] Error),
    /// Other holders kept the lock for the whole wait.
    #[error("timed out")]
    TimedOut,
    /// The key of the lock belongs to a semaphore.
    #[error(
        "existing key does not match lock use: {0} belongs to a semaphore. Pass the same -n as its holders"
    )]
    Semaphore(String),
    /// The holders of the semaphore use another limit.
    #[error("semaphore limit conflict (lock: {lock}, local: {local})")]
    Limit {
        /// The limit that is stored in the key.
        lock: usize,
        /// The limit of this contender.
        local: usize,
    },
    /// The key of the semaphore is used for something else.
    #[error("existing key does not match semaphore use: {0}")]
    Foreign(String),
    /// Another session holds this session's contender key.
    #[error("failed to make contender entry: {0} is locked by another session")]
    Contender(String),
    /// The session has ended during the wait.
    #[error("the session has ended, or its contender key was deleted: run the command again")]
    SessionEnded,
    /// The lock was acquired, but may already have expired.
    #[error("the session cannot be renewed")]
    NotRenewed,
}

/// A lock on a key, for one holder.
struct Lock {
    client: Client,
    key: String,
    session: String,
}

/// The lock or semaphore slot that a [`Contender`] competes for.
enum Guard {
    Lock(Lock),
    Semaphore(Semaphore),
}

/// The key of the lock under a prefix.
pub fn key(prefix: &str) -> String {
    format!("{prefix}/.lock")
}

impl Contender {
    /// Creates a session called `name`. `limit` is the maximum number of holders; more than 1 selects a semaphore.
    pub async fn new(client: &Client, prefix: &str, limit: u32, name: &str) -> Result<Self, Error> {
        let client = client.with_timeout(TIME_MAX);
        // Semaphore sessions use the `Delete` behavior, because nothing else would remove the contender key of a killed process.
        let behavior = if limit == 1 {
            Behavior::Release
        } else {
            Behavior::Delete
        };
        let created = Instant::now();
        let session = create_session(&client, name, behavior).await?;
        let renewal = Renewal::start(client.clone(), &session, created);

        let guard = match limit {
            1 => Guard::Lock(Lock {
                client,
                key: key(prefix),
                session,
            }),
            limit => Guard::Semaphore(Semaphore {
                client,
                prefix: prefix.to_owned(),
                session,
                limit: limit as usize,
            }),
        };
        Ok(Self { guard, renewal })
    }

    /// Acquires the lock. `wait` is the maximum time to wait for other holders; zero waits without a limit.
    pub async fn acquire(&self, wait: Duration) -> Result<(), AcquireError> {
        let deadline = (!wait.is_zero()).then(|| Instant::now() + wait);
        let with_grace = deadline.map(|end| end + REQUEST_GRACE);
        until(with_grace, self.guard.acquire(deadline)).await??;

        // The lock may have been acquired right after an outage, when the last session renewal is old. Wait for a recent renewal
        // before the caller relies on the lock.
        let renewed = timeout(SESSION_TTL, self.renewal.current()).await;
        renewed.map_err(|_| AcquireError::NotRenewed)
    }

    /// Waits until the lock is lost, and returns the reason. More than `retries` failed queries in a row count as a loss.
    pub async fn lost(&self, retries: u32) -> String {
        tokio::select! {
            biased;
            why = self.guard.lost(retries) => why,
            () = self.renewal.lapsed() => {
                format!("the session could not be renewed for {}", GoDuration(SESSION_TTL))
            }
        }
    }

    /// Releases the lock if it is held, and destroys the session.
    pub async fn release(self) {
        drop(self.renewal);
        let _ = timeout(RELEASE_TIME_MAX, self.guard.release()).await;
    }
}

impl Guard {
    async fn acquire(&self, deadline: Option<Instant>) -> Result<(), AcquireError> {
        match self {
            Guard::Lock(lock) => lock.acquire(deadline).await,
            Guard::Semaphore(semaphore) => semaphore.acquire(deadline).await,
        }
    }

    async fn lost(&self, retries: u32) -> String {
        match self {
            Guard::Lock(lock) => lock.lost(retries).await,
            Guard::Semaphore(semaphore) => semaphore.lost(retries).await,
        }
    }

    async fn release(&self) {
        match self {
            Guard::Lock(lock) => lock.release().await,
            Guard::Semaphore(semaphore) => semaphore.release().await,
        }
    }
}

impl Lock {
    /// Waits until the session holds the lock.
    async fn acquire(&self, deadline: Option<Instant>) -> Result<(), AcquireError> {
        let put = KvPut {
            flags: Some(LOCK_FLAGS),
            acquire: Some(self.session.clone()),
            ..KvPut::default()
        };
        let mut index = 0;
        loop {
            // The first query does not block, so the deadline does not apply to it.
            let query_deadline = if index > 0 { deadline } else { None };
            let (pair, next) = until(query_deadline, self.fetch(index)).await??;
            index = next;
            if pair
                .as_ref()
                .is_some_and(|pair| pair.flags == semaphore::FLAGS)
                && self.has_contenders().await?
            {
                return Err(AcquireError::Semaphore(self.key.clone()));
            }
            if pair.is_some_and(|pair| pair.session.is_some_and(|id| id != self.session)) {
                continue;
            }
            if self.client.kv_put(&self.key, Vec::new(), &put).await? {
                return Ok(());
            }
            until(deadline, sleep(RETRY)).await?;
            index = 0;
        }
    }

    /// Whether any session holds or waits for a slot of a semaphore under the same prefix.
    async fn has_contenders(&self) -> Result<bool, Error> {
        let pairs = self
            .client
            .kv_list(self.key.trim_end_matches(".lock"), &[])
            .await?;
        Ok(pairs
            .iter()
            .any(|pair| pair.flags == semaphore::FLAGS && pair.session.is_some()))
    }

    /// Waits until the session has lost the lock, and returns the reason.
    async fn lost(&self, retries: u32) -> String {
        let mut index = 0;
        let mut failures = 0;
        loop {
            match self.fetch(index).await {
                Ok((Some(pair), next)) if pair.session.as_deref() == Some(&self.session) => {
                    (index, failures) = (next, 0);
                }
                Ok(_) => return "the session no longer holds the lock".to_owned(),
                Err(error) if failures >= retries => return error.to_string(),
                Err(_) => {
                    failures += 1;
                    sleep(MONITOR_PAUSE).await;
                }
            }
        }
    }

    /// Runs a blocking query for the lock key. Returns the entry, if any, and the response's index.
    async fn fetch(&self, index: u64) -> Result<(Option<KvPair>, u64), Error> {
        let mut request = api::kv::get(&self.key).consistent();
        if index > 0 {
            request = request.blocking(index, WAIT);
        }
        let (pairs, next) = crate::kv::read_with_index(&self.client, &request).await?;
        Ok((pairs.into_iter().next(), next))
    }

    /// Releases the lock and destroys the session. Errors are ignored, because the lock is released with the session.
    async fn release(&self) {
        let put = KvPut {
            flags: Some(LOCK_FLAGS),
            release: Some(self.session.clone()),
            ..KvPut::default()
        };
        let released = self.client.kv_put(&self.key, Vec::new(), &put).await;
        if matches!(released, Ok(true))
            && let Ok((Some(pair), _)) = self.fetch(0).await
            && pair.session.is_none()
        {
            let _ = self
                .client
                .kv_delete(&self.key, Some(pair.modify_index))
                .await;
        }
        let destroy = api::session::destroy(&self.session);
        let _ = self.client.execute(&destroy).await;
    }
}

async fn create_session(client: &Client, name: &str, behavior: Behavior) -> Result<String, Error> {
    let session = NewSession::named(name)
        .behavior(behavior)
        .ttl(&agent_types::duration::print(SESSION_TTL));
    Ok(client.send(&api::session::create(&session)).await?.id)
}

/// Awaits a future, with a timeout if there is a deadline.
async fn until<T>(
    deadline: Option<Instant>,
    wait: impl Future<Output = T>,
) -> Result<T, AcquireError> {
    match deadline {
        Some(deadline) => timeout_at(deadline, wait)
            .await
            .map_err(|_| AcquireError::TimedOut),
        None => Ok(wait.await),
    }
}
