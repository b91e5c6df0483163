//! `agent snapshot agent`: saves snapshots at an interval. If several instances run, only the lock holder saves.

mod settings;

use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::api::flag_or_variable;
use crate::child_process::StopSignals;
use crate::lock::{AcquireError, Leadership};
use crate::{CommandResult, Failure, Io, Line};
use agent_backup::{DOWNLOAD_TIME_MAX, SaveError, Storage, download_client, sha256};
use agent_client::api::{self, Request};
use agent_client::{Client, Error};
use agent_types::duration::print;
pub(super) use settings::Settings;

/// How the owner chooses, in a configuration file, whether snapshots are encrypted.
const IN_A_FILE: &str = "In the block snapshot_agent, write encryption { recipients = [\"age1...\"] } or encryption { disabled = true }";

/// Timeout for requests other than the download of a snapshot.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// Timeout for releasing the lock and deregistering at shutdown.
const STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// TTL of the liveness check of this process. The check is renewed three times per TTL.
const ALIVE_TTL: Duration = Duration::from_secs(30);

/// Maximum pause after a failure. The pause also gives another process the chance to take the lock.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// A running snapshot agent.
struct SnapshotAgent {
    settings: Settings,
    /// The client. It is rebuilt after a failure, because the token and certificate files may have changed.
    client: RefCell<Client>,
    /// The service ID of this snapshot agent. It is derived from the destination, so that several snapshot agents can register
    /// with the same local agent.
    id: String,
    /// The warning for an owner who has not chosen whether snapshots are encrypted.
    warning: Option<String>,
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

/// Runs the command.
pub(super) async fn run(flags: Settings, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let mut settings = flags.with_files(line.args, io)?;
    let token_file = flag_or_variable(
        settings.api.token_file.as_deref(),
        "CONSUL_HTTP_TOKEN_FILE",
        io,
    );
    if token_file.is_some_and(|file| !Path::new(&file).is_file()) {
        // Load the token once and cache it, because the token file may be a pipe, which can be read only once.
        settings.api.load_token(io)?;
    }

    let client = settings.api.client(io)?;
    let mut storage = settings.storage(io)?;

    // Keep running without a choice. If no save is possible, the check then turns critical instead of disappearing.
    let mut warning = None;
    if settings.encryption.read()?.is_none() {
        let advice = agent_backup::Error::EncryptionNotChosen;
        let text = format!("Warning: encryption is not configured, although {advice}. {IN_A_FILE}");
        log(io, &text);
        warning = Some(text);
    }

    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let place = sha256(format!("{host} {}", storage.place()).as_bytes());
    let agent = SnapshotAgent {
        id: format!("{}:{}", settings.service, &place[..8]),
        settings,
        warning,
        client: RefCell::new(client),
    };

    if agent.settings.interval.0.is_zero() {
        let said = agent
            .save(&mut storage)
            .await
            .map_err(Failure::because("Error saving snapshot"))?;
        writeln!(io.out, "{said}")?;
        return Ok(0);
    }

    let mut signals = StopSignals::listen().map_err(Failure::because("Cannot handle signals"))?;
    let mut leadership = None;
    tokio::select! {
        _ = signals.next() => {}
        () = agent.stay_registered() => {}
        () = agent.campaign(&mut leadership, &mut storage, io) => {}
    }

    let stop = async {
        if let Some(leadership) = &mut leadership {
            leadership.release(agent.lock_client()).await;
        }
        agent.send(&api::service::deregister(&agent.id)).await
    };
    // Cleanup is best effort: the session and the checks expire by themselves.
    let _ = timeout(STOP_TIME_MAX, stop).await;
    Ok(0)
}

impl SnapshotAgent {
    /// Repeatedly acquires the lock, and saves snapshots while holding it. Never returns.
    async fn campaign(
        &self,
        held: &mut Option<Leadership>,
        storage: &mut Storage,
        io: &mut Io<'_>,
    ) {
        loop {
            let lead = async {
                self.register().await.map_err(CampaignError::Register)?;
                let created = Leadership::new(&self.lock_client(), &self.settings.lock_key).await;
                let leadership = held.insert(created.map_err(CampaignError::CreateSession)?);
                log(io, "Waiting for the lock");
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
                log(io, "Acquired the lock");
                Ok::<_, CampaignError>(tokio::select! {
                    why = leadership.lost() => End::Lost(why),
                    failures = self.save_at_interval(storage, io) => End::GaveUp(failures),
                })
            };

            let end = lead.await;
            match self.settings.api.client(io) {
                Ok(client) => *self.client.borrow_mut() = client,
                Err(failure) => _ = io.finish("snapshot agent", Err(failure)),
            }
            match end {
                Ok(End::Lost(why)) => {
                    log(io, &format!("Error: lost the lock: {why}"));
                    // The next lock holder reports the save status from now on.
                    self.withdraw_report().await;
                }
                Ok(End::GaveUp(failures)) => log(
                    io,
                    &format!("Error: gave up the lock after {failures} failures"),
                ),
                Err(why) => self.report("critical", &format!("Error: {why}"), io).await,
            }

            if let Some(leadership) = held {
                leadership.release(self.lock_client()).await;
            }
            *held = None;
            sleep(self.settings.interval.0.min(RETRY_PAUSE)).await;
        }
    }

    /// Saves snapshots until the limit of consecutive failures is reached, and returns the number of failures.
    async fn save_at_interval(&self, storage: &mut Storage, io: &mut Io<'_>) -> u32 {
        let interval = self.settings.interval.0;
        let mut failures = 0;
        loop {
            let result = self.save(storage).await;
            failures = match result {
                Err(SaveError::NotStored(_) | SaveError::Unverified(_)) => failures + 1,
                Ok(_) | Err(SaveError::Rotation { .. }) => 0,
            };
            let is_stored = !matches!(result, Err(SaveError::NotStored(_)));
            let (status, mut output) = match result {
                Ok(said) if self.warning.is_some() => ("warning", said),
                Ok(said) => ("passing", said),
                Err(why) => ("critical", format!("Error saving snapshot: {why}")),
            };
            if let Some(warning) = &self.warning {
                output = format!("{output}. {warning}");
            }
            self.report(status, &output, io).await;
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

    async fn save(&self, storage: &mut Storage) -> Result<String, SaveError> {
        let client = download_client(&self.client());
        let request = api::snapshot::save().params(self.settings.server.params());
        let response = client.execute(&request).await;
        let response = response.map_err(|error| SaveError::NotStored(error.into()))?;
        storage.save(response.body).await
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
        if !self.settings.deregister_after.0.is_zero() {
            alive["DeregisterCriticalServiceAfter"] =
                json!(print(self.settings.deregister_after.0));
        }
        let service = json!({"ID": self.id, "Name": self.settings.service, "Check": alive});
        self.send(&api::service::register(&service)).await
    }

    /// Logs a result, and reports it in the "saving" check.
    async fn report(&self, status: &str, output: &str, io: &mut Io<'_>) {
        log(io, output);
        if let Err(error) = self.update_check(status, output).await {
            log(io, &format!("Error updating the check: {error}"));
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
            "TTL": print(self.settings.interval.0.saturating_mul(2).saturating_add(DOWNLOAD_TIME_MAX)),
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
            .in_datacenter(self.settings.server.datacenter())
    }

    async fn send(&self, request: &Request) -> Result<(), Error> {
        self.client().execute(request).await.map(drop)
    }
}

fn log(io: &mut Io<'_>, text: &str) {
    io.warn(format!("{} {text}", Timestamp::now().strftime("%FT%TZ")));
}
