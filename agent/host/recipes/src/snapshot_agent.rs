//! Saves snapshots at an interval, and reports the result in a check. If several instances run, only the lock holder saves.

use std::cell::RefCell;
use std::time::Duration;

use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::lock::{AcquireError, Leadership};
use agent_backup::{DOWNLOAD_TIME_MAX, SaveError, Storage, download_client, sha256};
use agent_client::api::{self, Request};
use agent_client::{Client, Error};
use agent_types::duration::print;

/// Timeout for requests other than the download of a snapshot.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// Timeout for releasing the lock and deregistering at shutdown.
const STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// TTL of the liveness check of this process. The check is renewed three times per TTL.
const ALIVE_TTL: Duration = Duration::from_secs(30);

/// Maximum pause after a failure. The pause also gives another process the chance to take the lock.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The settings of a snapshot agent.
pub struct Settings {
    /// Time between two snapshots.
    pub interval: Duration,
    /// Key of the lock.
    pub lock_key: String,
    /// Number of consecutive failures after which the lock is given up.
    pub max_failures: u32,
    /// Name of the service that is registered.
    pub service: String,
    /// Time after which the service of a dead process is deregistered; zero for never.
    pub deregister_after: Duration,
    /// The datacenter to save, if it is not the agent's.
    pub datacenter: Option<String>,
    /// Whether any server may take the snapshot, not only the leader.
    pub is_stale: bool,
    /// The warning for an owner who has not chosen whether snapshots are encrypted.
    pub warning: Option<String>,
}

/// The process in which a snapshot agent runs.
pub trait Host {
    /// Prints a line of the log.
    fn log(&mut self, text: &str);
    /// Builds a client from the current token and certificate files. On a failure, reports it and returns `None`.
    fn new_client(&mut self) -> Option<Client>;
}

/// A snapshot agent.
pub struct SnapshotAgent {
    settings: Settings,
    /// The client. It is rebuilt after a failure, because the token and certificate files may have changed.
    client: RefCell<Client>,
    /// The service ID of this snapshot agent. It is derived from the destination, so that several snapshot agents can register
    /// with the same local agent.
    id: String,
}

/// Why the snapshot agent no longer holds the lock.
enum End {
    Lost(String),
    /// It gave up the lock after this many consecutive failures.
    GaveUp(u32),
}

/// Why the snapshot agent did not get the lock.
#[derive(Debug, thiserror::Error)]
enum CampaignError {
    #[error("cannot register the service: {0}")]
    Register(Error),
    #[error("cannot create a session: {0}")]
    CreateSession(Error),
    #[error("cannot acquire the lock: {0}")]
    Acquire(#[from] AcquireError),
}

impl SnapshotAgent {
    /// Describes a snapshot agent that saves to `storage`. Sends no request.
    pub fn new(settings: Settings, client: Client, storage: &Storage) -> Self {
        let system = rustix::system::uname();
        let host = system.nodename().to_string_lossy();
        let place = sha256(format!("{host} {}", storage.place()).as_bytes());
        Self {
            id: format!("{}:{}", settings.service, &place[..8]),
            settings,
            client: RefCell::new(client),
        }
    }

    /// Saves one snapshot, without the lock. Returns a message about the result.
    pub async fn save(&self, storage: &mut Storage) -> Result<String, SaveError> {
        let client = download_client(&self.client());
        let mut request = api::snapshot::save();
        if let Some(datacenter) = &self.settings.datacenter {
            request = request.param("dc", datacenter);
        }
        if self.settings.is_stale {
            request = request.flag("stale");
        }
        let response = client.execute(&request).await;
        let response = response.map_err(|error| SaveError::NotStored(error.into()))?;
        storage.save(response.body).await
    }

    /// Saves snapshots until `stop` completes, and then releases the lock and deregisters the service.
    pub async fn run(&self, storage: &mut Storage, host: &mut impl Host, stop: impl Future) {
        let mut leadership = None;
        tokio::select! {
            _ = stop => {}
            () = self.stay_registered() => {}
            () = self.campaign(&mut leadership, storage, host) => {}
        }

        let clean_up = async {
            if let Some(leadership) = &mut leadership {
                leadership.release(self.lock_client()).await;
            }
            self.send(&api::service::deregister(&self.id)).await
        };
        // Cleanup is best effort: the session and the checks expire by themselves.
        let _ = timeout(STOP_TIME_MAX, clean_up).await;
    }

    /// Repeatedly acquires the lock, and saves snapshots while holding it. Never returns.
    async fn campaign(
        &self,
        held: &mut Option<Leadership>,
        storage: &mut Storage,
        host: &mut impl Host,
    ) {
        loop {
            let lead = async {
                self.register().await.map_err(CampaignError::Register)?;
                let created = Leadership::new(&self.lock_client(), &self.settings.lock_key).await;
                let leadership = held.insert(created.map_err(CampaignError::CreateSession)?);
                host.log("Waiting for the lock");
                let withdraw = async {
                    // If the lock is not acquired soon, another process holds it and reports the save status. Remove this
                    // process's own "saving" check, which may still be critical.
                    sleep(RETRY_PAUSE).await;
                    self.withdraw_report().await;
                    std::future::pending().await
                };
                tokio::select! {
                    acquired = leadership.acquire() => acquired?,
                    () = withdraw => {}
                }
                host.log("Acquired the lock");
                Ok::<_, CampaignError>(tokio::select! {
                    why = leadership.lost() => End::Lost(why),
                    failures = self.save_at_interval(storage, host) => End::GaveUp(failures),
                })
            };

            let end = lead.await;
            if let Some(client) = host.new_client() {
                *self.client.borrow_mut() = client;
            }
            match end {
                Ok(End::Lost(why)) => {
                    host.log(&format!("Error: lost the lock: {why}"));
                    // The next lock holder reports the save status from now on.
                    self.withdraw_report().await;
                }
                Ok(End::GaveUp(failures)) => host.log(&format!(
                    "Error: gave up the lock after {failures} failures"
                )),
                Err(why) => {
                    self.report("critical", &format!("Error: {why}"), host)
                        .await
                }
            }

            if let Some(leadership) = held {
                leadership.release(self.lock_client()).await;
            }
            *held = None;
            sleep(self.settings.interval.min(RETRY_PAUSE)).await;
        }
    }

    /// Saves snapshots until the limit of consecutive failures is reached, and returns the number of failures.
    async fn save_at_interval(&self, storage: &mut Storage, host: &mut impl Host) -> u32 {
        let interval = self.settings.interval;
        let mut failures = 0;
        loop {
            let result = self.save(storage).await;
            failures = match result {
                Err(SaveError::NotStored(_) | SaveError::Unverified(_)) => failures + 1,
                Ok(_) | Err(SaveError::Rotation { .. }) => 0,
            };
            let is_stored = !matches!(result, Err(SaveError::NotStored(_)));
            let (status, mut output) = match result {
                Ok(said) if self.settings.warning.is_some() => ("warning", said),
                Ok(said) => ("passing", said),
                Err(why) => ("critical", format!("Error saving snapshot: {why}")),
            };
            if let Some(warning) = &self.settings.warning {
                output = format!("{output}. {warning}");
            }
            self.report(status, &output, host).await;
            if is_stored {
                sleep(interval).await;
            }
            if failures >= self.settings.max_failures {
                return failures;
            }
            if !is_stored {
                sleep(interval.min(RETRY_PAUSE)).await;
            }
        }
    }

    /// Keeps the liveness check passing. Never returns. If an update fails for too long, the check turns critical.
    async fn stay_registered(&self) {
        loop {
            sleep(ALIVE_TTL / 3).await;
            let pass = api::service::pass_check(&self.check_id("alive"));
            if self.send(&pass).await.is_err() {
                // The local agent may have lost the registration, so register again.
                let _ = self.register().await;
            }
        }
    }

    async fn register(&self) -> Result<(), Error> {
        let mut alive = json!({
            "CheckID": self.check_id("alive"),
            "Name": "Consul Snapshot Agent Alive",
            "TTL": print(ALIVE_TTL),
            "Status": "passing",
        });
        if !self.settings.deregister_after.is_zero() {
            alive["DeregisterCriticalServiceAfter"] = json!(print(self.settings.deregister_after));
        }
        let service = json!({"ID": self.id, "Name": self.settings.service, "Check": alive});
        self.send(&api::service::register(&service)).await
    }

    /// Logs a result, and reports it in the "saving" check.
    async fn report(&self, status: &str, output: &str, host: &mut impl Host) {
        host.log(output);
        if let Err(error) = self.update_check(status, output).await {
            host.log(&format!("Error updating the check: {error}"));
        }
    }

    async fn update_check(&self, status: &str, output: &str) -> Result<(), Error> {
        let update = api::service::update_check(&self.check_id("saving"), status, output);
        if self.send(&update).await.is_ok() {
            return Ok(());
        }
        // Register the check as passing and then update it, because a new output reaches the catalog immediately only if the
        // status changes with it.
        let check = json!({
            "ID": self.check_id("saving"),
            "ServiceID": self.id,
            "Name": "Consul Snapshot Agent Saving Snapshots",
            "TTL": print(self.settings.interval.saturating_mul(2).saturating_add(DOWNLOAD_TIME_MAX)),
            "Status": "passing",
        });
        self.send(&api::service::register_check(&check)).await?;
        self.send(&update).await
    }

    /// Deregisters the "saving" check, if it exists.
    async fn withdraw_report(&self) {
        let request = api::service::deregister_check(&self.check_id("saving"));
        let _ = self.send(&request).await;
    }

    /// The ID of one of this process's checks.
    fn check_id(&self, name: &str) -> String {
        format!("{}:{name}", self.id)
    }

    fn client(&self) -> Client {
        self.client.borrow().with_timeout(REQUEST_TIME_MAX)
    }

    fn lock_client(&self) -> Client {
        self.client()
            .in_datacenter(self.settings.datacenter.as_deref())
    }

    async fn send(&self, request: &Request) -> Result<(), Error> {
        self.client().execute(request).await.map(drop)
    }
}
