//! `agent lock`: runs a command while holding a lock.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use rustix::process::{Signal, getpid, set_child_subreaper};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::api::{ApiFlags, IgnoredStale};
use super::child_process::{self, RunningCommand, StopSignals};
use super::help::CONNECTION;
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line, flags};
use agent_client::api::session::{Behavior, NewSession};
use agent_client::{Client, Error, KvPair, KvPut, api};
use agent_types::duration::GoDuration;

mod leadership;
mod renewal;
mod semaphore;

pub(super) use leadership::Leadership;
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

/// Extra time beyond `-timeout` for the requests that acquire a free lock.
const REQUEST_GRACE: Duration = Duration::from_secs(10);

/// Pause after a failed query of the lock while the command runs.
const MONITOR_PAUSE: Duration = Duration::from_secs(1);

/// Timeout for releasing the lock. After this time, the session expires anyway, which releases the lock.
const RELEASE_TIME_MAX: Duration = SESSION_TTL;

/// Runs a command while holding the lock PREFIX/.lock. If the lock is lost, and on SIGINT, SIGTERM, SIGHUP and SIGQUIT,
/// the command and all processes that it started are terminated before the lock is released.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    #[command(flatten)]
    _stale: IgnoredStale,
    /// Exit with code 2 if the command fails [default: true]
    #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
    child_exit_code: bool,
    /// Number of failed queries in a row after which the lock counts as lost
    #[arg(long, default_value_t = 3)]
    monitor_retry: u32,
    /// Maximum number of holders; more than 1 makes the lock a semaphore
    #[arg(long, default_value_t = 1)]
    n: u32,
    /// Name of the session [default: derived from the command and the key]
    #[arg(long, default_value = "")]
    name: String,
    /// Pass standard input to the command
    #[arg(long)]
    pass_stdin: Option<bool>,
    /// Run the command in a shell; -shell=false runs it directly [default: true]
    #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
    shell: bool,
    /// Maximum time to wait for other holders; 0s waits without a limit
    #[arg(long, default_value = "0s")]
    timeout: GoDuration,
    /// Same as -timeout, and takes precedence
    #[arg(long = "try")]
    try_for: Option<GoDuration>,
    /// Print each step
    #[arg(long)]
    verbose: Option<bool>,
    /// Prefix of the lock's key, and the command to run
    #[arg(value_names = ["PREFIX", "COMMAND..."], trailing_var_arg = true)]
    words: Vec<String>,
}

/// A lock on a key, for one holder.
struct Lock {
    client: Client,
    key: String,
    session: String,
}

/// The lock or semaphore slot that is held while the command runs.
enum Guard {
    Lock(Lock),
    Semaphore(Semaphore),
}

/// Why a lock or a slot of a semaphore cannot be acquired.
#[derive(Debug, thiserror::Error)]
pub(super) enum AcquireError {
    #[error(transparent)]
    Client(#[from] Error),
    #[error("timed out")]
    TimedOut,
    #[error(
        "existing key does not match lock use: {0} belongs to a semaphore. Pass the same -n as its holders"
    )]
    Semaphore(String),
    #[error("semaphore limit conflict (lock: {lock}, local: {local})")]
    Limit { lock: usize, local: usize },
    #[error("existing key does not match semaphore use: {0}")]
    Foreign(String),
    #[error("failed to make contender entry: {0} is locked by another session")]
    Contender(String),
    #[error("the session has ended, or its contender key was deleted: run the command again")]
    SessionEnded,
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

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [Rule::STALE_WRITE, Rule::with("-timeout", "-try")];
    ignored::check(line, &rules, io)?;

    let (prefix, command) = match &flags.words[..] {
        [prefix, command @ ..] if !command.is_empty() => (prefix.trim_matches('/'), command),
        _ => {
            let text = "Key prefix and child command must be specified";
            return Err(Failure::Usage(text.into()));
        }
    };
    if flags.n == 0 {
        return Err(Failure::Usage("Limit must be greater than 0".into()));
    }

    let verbose = flags.verbose == Some(true);
    let client = flags.api.client(io)?.with_timeout(TIME_MAX);
    let client = client.in_datacenter(flags.datacenter.as_deref());
    let key = format!("{prefix}/.lock");
    let created = Instant::now();
    let name = match flags.name.as_str() {
        "" => format!("Consul lock for '{}' at '{key}'", command.join(" ")),
        name => name.to_owned(),
    };
    // Semaphore sessions use the `Delete` behavior, because nothing else would remove the contender key of a killed process.
    let behavior = if flags.n == 1 {
        Behavior::Release
    } else {
        Behavior::Delete
    };
    let session = create_session(&client, &name, behavior).await;
    let session = session.map_err(Failure::because("Lock setup failed"))?;
    let renewal = Renewal::start(client.clone(), &session, created);
    let signals =
        StopSignals::listen_as_parent().map_err(Failure::because("Cannot handle signals"))?;

    if verbose {
        match flags.n {
            1 => writeln!(io.out, "Setting up lock at path: {key}")?,
            n => writeln!(
                io.out,
                "Setting up semaphore (limit {n}) at prefix: {prefix}"
            )?,
        }
    }
    let lock = match flags.n {
        1 => Guard::Lock(Lock {
            client,
            key,
            session,
        }),
        limit => Guard::Semaphore(Semaphore {
            client,
            prefix: prefix.to_owned(),
            session,
            limit: limit as usize,
        }),
    };

    let result = hold(&flags, &lock, &renewal, command, signals, io).await;
    drop(renewal);
    let _ = timeout(RELEASE_TIME_MAX, lock.release()).await;
    result
}

async fn create_session(client: &Client, name: &str, behavior: Behavior) -> Result<String, Error> {
    let session = NewSession::named(name)
        .behavior(behavior)
        .ttl(&agent_types::duration::print(SESSION_TTL));
    Ok(client.send(&api::session::create(&session)).await?.id)
}

/// Acquires the lock, and runs the command until it exits, the lock is lost, or a stop signal arrives.
async fn hold(
    flags: &Flags,
    lock: &Guard,
    renewal: &Renewal,
    command: &[String],
    mut signals: StopSignals,
    io: &mut Io<'_>,
) -> CommandResult {
    tokio::select! {
        acquired = acquire(flags, lock, renewal) => acquired?,
        _ = signals.next() => {
            let text = "Lock acquisition failed: interrupted by a signal";
            return Err(Failure::Message(text.into()));
        }
    }
    if flags::on(flags.verbose) {
        writeln!(io.out, "Lock acquired, running the command")?;
    }
    let mut running = start(flags, command).map_err(Failure::because("Child process died"))?;
    // From here on, an output error must not prevent the child from being stopped.
    let lost = tokio::select! {
        biased;
        signal = signals.next() => {
            io.warn("Shutdown triggered, killing child");
            stop(&mut running, signal, io).await;
            let has_ended_cleanly = running.status().is_some_and(|status| status.success());
            return Ok(if has_ended_cleanly { 0 } else { 1 });
        }
        why = lock.lost(flags.monitor_retry) => why,
        () = renewal.lapsed() => {
            format!("the session could not be renewed for {}", GoDuration(SESSION_TTL))
        }
        status = running.wait() => {
            let status = status.map_err(Failure::because("Child process died"))?;
            let code = exit_code(flags, status, io);
            // Stop the descendants only if the command was killed by a signal. If it exited normally, it left them running on
            // purpose, and they do not need the lock.
            if status.signal().is_some() {
                stop(&mut running, Signal::TERM, io).await;
            }
            return Ok(code);
        }
    };
    io.warn(format!("Lock lost, killing child: {lost}"));
    stop(&mut running, Signal::TERM, io).await;
    Ok(1)
}

/// Stops the command and all its descendants.
async fn stop(running: &mut RunningCommand, signal: Signal, io: &mut Io<'_>) {
    if !running.stop(signal).await {
        io.warn("Child processes cannot be killed, keeping the lock until they exit");
        running.all_ended().await;
    }
}

/// Acquires the lock within the time limit of `-try` or `-timeout`.
async fn acquire(flags: &Flags, lock: &Guard, renewal: &Renewal) -> Result<(), Failure> {
    let limit = match &flags.try_for {
        Some(GoDuration(time)) => *time,
        None => flags.timeout.0,
    };
    let deadline = (!limit.is_zero()).then(|| Instant::now() + limit);
    let failed = "Lock acquisition failed";
    until(
        deadline.map(|end| end + REQUEST_GRACE),
        lock.acquire(deadline),
    )
    .await
    .and_then(|acquired| acquired)
    .map_err(Failure::because(failed))?;
    // The lock may have been acquired right after an outage, when the last session renewal is old. Wait for a recent renewal
    // before running the command.
    let renewed = timeout(SESSION_TTL, renewal.current()).await;
    renewed.map_err(|_| Failure::Message(format!("{failed}: the session cannot be renewed")))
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

fn start(flags: &Flags, words: &[String]) -> std::io::Result<RunningCommand> {
    // Become a subreaper, so that orphaned descendants are reparented to this process and can still be stopped.
    set_child_subreaper(Some(getpid()))?;
    let mut command = child_process::command(flags.shell, words);
    if flags.pass_stdin != Some(true) {
        command.stdin(Stdio::null());
    }
    command.env("CONSUL_LOCK_HELD", "true");
    RunningCommand::start(&mut command, Vec::new())
}

/// Maps the child's exit status to this command's exit code, and reports a failure of the child.
fn exit_code(flags: &Flags, status: ExitStatus, io: &mut Io<'_>) -> u8 {
    if status.success() {
        return 0;
    }
    io.warn(format!("Child process exited with error: {status}"));
    if flags.child_exit_code { 2 } else { 0 }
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
