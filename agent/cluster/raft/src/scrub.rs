//! Scrubbing: a running server rereads its files, and rebuilds damaged ones from its in-memory state (safety rule 26).
//!
//! | damaged | replaced by |
//! | --- | --- |
//! | the newest snapshot | a new snapshot |
//! | a log segment | a new segment, whose header has the vote, and a snapshot that lets the log be purged |
//! | identity or epochs | the same file, written again |

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::TypeConfig;
use super::blocking::run_blocking;
use super::epochs::store::EpochStore;
use super::identity::Identity;
use super::log::{DiskSpace, LogReader};
use super::snapshot::{self, SnapshotReader, SnapshotStore};
use super::state_machine::StateMachine;
use super::storage::{LOG, SNAPSHOTS};
use super::telemetry::Telemetry;
use agent_env::{Env, Shortage};
use agent_types::repair::{Repair, RepairKind};

/// Time between two periodic passes. Startup counts as a pass, because it reads every file.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Average speed of a periodic pass: a gigabyte takes about four minutes.
const BYTES_PER_SECOND: u64 = 4 << 20;

/// Size of the steps in which a snapshot is read. A log segment is read in one step.
const STEP_BYTES: u64 = 4 << 20;

/// Maximum number of repairs within [`INTERVAL`]. More damage means that the disk cannot be trusted with new files either.
const REPAIRS_MAX: usize = 3;

/// Minimum time between two repairs on a disk that keeps failing. Such a disk is only repaired when a file cannot be read for a
/// follower.
const FAILING_DISK_PAUSE: Duration = Duration::from_secs(60);

/// Interval at which a repair checks whether Raft has taken the snapshot, or purged the log.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a server's files. This type is sent between servers, so only append variants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileState {
    /// The last pass found no damage.
    #[default]
    Intact,
    /// The last pass found this damage, and has repaired it.
    Repaired(String),
    /// This damage is being repaired, which needs disk space and a leader.
    Repairing(String),
    /// The disk keeps failing, so damage such as this is no longer repaired.
    Failing(String),
    /// The files could not be read to their end, for this reason.
    Unchecked(String),
}

/// Tracks the requests for scrub passes, and their results.
pub(super) struct Scrub {
    /// Number of requests so far.
    requests: watch::Sender<u64>,
    /// Number of requests that have been served, and the current state.
    progress: watch::Sender<(u64, FileState)>,
    last_repair: watch::Sender<Option<Repair>>,
    telemetry: Arc<Telemetry>,
}

impl Scrub {
    pub(super) fn new(telemetry: Arc<Telemetry>) -> Self {
        Self {
            requests: watch::Sender::default(),
            progress: watch::Sender::default(),
            last_repair: watch::Sender::default(),
            telemetry,
        }
    }

    /// Requests a pass at full speed. Returns the number of the request.
    pub(super) fn request(&self) -> u64 {
        let mut request = 0;
        self.requests.send_modify(|requests| {
            *requests += 1;
            request = *requests;
        });
        request
    }

    /// Requests a pass at full speed, and waits for its end.
    pub(super) async fn verify(&self) -> FileState {
        let request = self.request();

        // `self` has the sender, so this cannot fail.
        let mut progress = self.progress.subscribe();
        let _ = progress.wait_for(|(served, _)| *served >= request).await;
        self.state()
    }

    pub(super) fn state(&self) -> FileState {
        self.progress.borrow().1.clone()
    }

    pub(super) fn watch_repairs(&self) -> watch::Receiver<Option<Repair>> {
        self.last_repair.subscribe()
    }

    /// Logs and records that a damaged file was replaced.
    pub(super) fn record_rewrite(&self, damage: String, unix_ms: u64) {
        let kind = RepairKind::Rewritten;
        tracing::warn!(target: "raft", "repaired: this server has {}; check the disk: {damage}", kind.description());
        self.record(Repair {
            kind,
            unix_ms,
            damage,
        });
    }

    pub(super) fn record(&self, repair: Repair) {
        self.telemetry.record_repair(repair.kind);
        self.last_repair.send_replace(Some(repair));
    }
}

/// A file of the Raft data.
#[derive(Debug, Clone, Copy)]
enum DataFile {
    Snapshot,
    Segment(u32),
    Identity,
    Epochs,
}

/// The damaged files that a pass has found, each with its error.
#[derive(Default)]
struct Findings(Vec<(DataFile, String)>);

impl Findings {
    /// Records a read error as damage. Errors that say nothing about the file's content are returned instead.
    ///
    /// A permission error counts as damage only in a pass that follows a failed read for a follower, because that follower would
    /// otherwise never catch up.
    fn add(&mut self, file: DataFile, error: io::Error, cause: Cause) -> io::Result<()> {
        let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
        if Shortage::of(&error).is_some() || (is_denied && cause == Cause::Check) {
            return Err(error);
        }
        self.0.push((file, error.to_string()));
        Ok(())
    }

    /// Describes the first damaged file, and says how many other files are damaged.
    fn summary(&self) -> Option<String> {
        let ((_, first), others) = self.0.split_first()?;
        Some(match others.len() {
            0 => first.clone(),
            count => format!("{first} (and {count} more)"),
        })
    }
}

/// Why a pass runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The periodic pass is due, or a pass was requested.
    Check,
    /// A file could not be read for a follower.
    Follower,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    Slow,
    Full,
}

impl Pace {
    async fn pause_after(self, bytes: u64) {
        if self == Pace::Slow {
            sleep(Duration::from_millis(bytes * 1000 / BYTES_PER_SECOND)).await;
        }
    }
}

/// The task that scrubs.
pub(super) struct Scrubber {
    pub(super) env: Env,
    /// The `raft/` directory.
    pub(super) directory: PathBuf,
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    pub(super) log: LogReader,
    pub(super) disk_space: watch::Receiver<DiskSpace>,
    pub(super) snapshots: Arc<SnapshotStore>,
    pub(super) identity: Arc<Identity>,
    pub(super) epochs: Arc<EpochStore>,
    pub(super) scrub: Arc<Scrub>,
}

impl Scrubber {
    /// Runs until it is aborted.
    pub(super) async fn run(self) {
        let mut requests = self.scrub.requests.subscribe();
        let mut served = 0;
        let mut recent_repairs = VecDeque::new();
        loop {
            let is_failing = matches!(self.scrub.state(), FileState::Failing(_));
            let periodic = async {
                sleep(INTERVAL).await;
                self.find_damage(Pace::Slow, Cause::Check).await
            };
            let (cause, found) = tokio::select! {
                biased;
                _ = requests.wait_for(|requests| *requests > served) => (Cause::Check, None),
                () = self.read_failure(is_failing) => (Cause::Follower, None),
                found = periodic => (Cause::Check, Some(found)),
            };
            let found = match found {
                Some(found) => found,
                None => {
                    served = *requests.borrow();
                    self.find_damage(Pace::Full, cause).await
                }
            };

            recent_repairs.retain(|at: &Instant| at.elapsed() < INTERVAL);
            let state = match found {
                Ok(findings) => self.handle(findings, cause, &mut recent_repairs).await,
                Err(error) => {
                    tracing::warn!(target: "raft", "cannot verify the Raft files: {error}");
                    FileState::Unchecked(error.to_string())
                }
            };
            self.scrub.progress.send_replace((served, state));
        }
    }

    /// Waits until a file that a follower needs could not be read.
    async fn read_failure(&self, is_failing: bool) {
        if is_failing {
            sleep(FAILING_DISK_PAUSE).await;
        }
        tokio::select! {
            biased;
            () = self.snapshots.read_failure() => {}
            () = self.log.read_failure() => {}
        }
    }

    async fn find_damage(&self, pace: Pace, cause: Cause) -> io::Result<Findings> {
        let mut findings = Findings::default();

        // The snapshot comes first, because a repair of the log depends on it.
        if let Err(error) = self.verify_snapshot(pace).await {
            findings.add(DataFile::Snapshot, error, cause)?;
        }

        for number in self.log.segments() {
            let log = self.log.clone();
            let disk = self.env.disk.clone();
            let directory = self.directory.join(LOG);
            let verify = move || Ok(log.verify_segment(&*disk, &directory, number)?);
            match self.blocking(verify).await {
                Ok(bytes) => pace.pause_after(bytes).await,
                Err(error) => findings.add(DataFile::Segment(number), error, cause)?,
            }
        }

        let identity = self.identity.clone();
        if let Err(error) = self.blocking(move || Ok(identity.verify()?)).await {
            findings.add(DataFile::Identity, error, cause)?;
        }
        let epochs = self.epochs.clone();
        if let Err(error) = self.blocking(move || Ok(epochs.verify()?)).await {
            findings.add(DataFile::Epochs, error, cause)?;
        }
        Ok(findings)
    }

    async fn verify_snapshot(&self, pace: Pace) -> io::Result<()> {
        let snapshots = self.snapshots.clone();
        let file = self.blocking(move || Ok(snapshots.reopen_newest()?));
        let mut reader = file.await?.map(|file| file.read());
        while let Some(unfinished) = reader {
            reader = self.blocking(move || Ok(read_step(unfinished)?)).await?;
            pace.pause_after(STEP_BYTES).await;
        }
        Ok(())
    }

    /// Repairs the damage. After too many recent repairs, it repairs only if a read for a follower has failed, because that
    /// follower would otherwise never catch up.
    async fn handle(
        &self,
        findings: Findings,
        cause: Cause,
        recent_repairs: &mut VecDeque<Instant>,
    ) -> FileState {
        let Some(damage) = findings.summary() else {
            return FileState::Intact;
        };
        let is_failing = recent_repairs.len() >= REPAIRS_MAX;
        if is_failing {
            tracing::error!(target: "raft", "the disk keeps damaging files; replace the disk: {damage}");
            if cause == Cause::Check {
                return FileState::Failing(damage);
            }
        }

        recent_repairs.push_back(Instant::now());
        let repairing = FileState::Repairing(damage.clone());
        let progress = &self.scrub.progress;
        progress.send_modify(|(_, state)| *state = repairing);
        for (file, error) in findings.0 {
            let noun = match file {
                DataFile::Snapshot => "snapshot",
                DataFile::Segment(_) => "log segment",
                DataFile::Identity | DataFile::Epochs => "file",
            };
            tracing::error!(target: "raft", "replacing a {noun} that cannot be read; check the disk: {error}");

            if let Err(error) = self.replace(file).await {
                tracing::error!(target: "raft", "cannot replace the damaged {noun}: {error}");
                return FileState::Failing(damage);
            }
        }

        self.scrub
            .record_rewrite(damage.clone(), self.env.clock.unix_ms());
        if is_failing {
            FileState::Failing(damage)
        } else {
            FileState::Repaired(damage)
        }
    }

    async fn replace(&self, file: DataFile) -> io::Result<()> {
        // On a full disk, the log needs the rest of its segment for votes and for the purge that frees space.
        let mut disk_space = self.disk_space.clone();
        let has_space = disk_space.wait_for(|space| space.lacking().is_none());
        has_space.await.map_err(io::Error::other)?;

        // A whole directory may be missing.
        let disk = self.env.disk.clone();
        let directories = [LOG, SNAPSHOTS].map(|name| self.directory.join(name));
        let create = move || {
            let mut directories = directories.iter();
            directories.try_for_each(|path| agent_env::create_dir_durably(&*disk, path))
        };
        self.blocking(create).await?;

        match file {
            DataFile::Snapshot => self.take_snapshot().await,
            DataFile::Segment(number) => self.discard_segment(number).await,
            DataFile::Identity => {
                let rewritten = self.identity.in_background(Identity::rewrite).await;
                Ok(rewritten?)
            }
            DataFile::Epochs => {
                let epochs = self.epochs.clone();
                self.blocking(move || epochs.save()).await
            }
        }
    }

    /// Returns when a snapshot has been saved since the call.
    async fn take_snapshot(&self) -> io::Result<()> {
        let before = self.snapshots.newest_name();
        // openraft ignores this trigger while a snapshot is in progress. That snapshot is just as good.
        let triggered = self.raft.trigger().snapshot().await;
        triggered.map_err(io::Error::other)?;
        while self.snapshots.newest_name() == before {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns when the entries of this segment are in a snapshot, and its file is gone.
    async fn discard_segment(&self, number: u32) -> io::Result<()> {
        self.log.give_up_segment(number);

        // One snapshot and one purge are usually enough. If the segment has an entry that is not committed yet, they are
        // repeated.
        let metrics = self.raft.metrics();
        let mut requested_purge = None;
        while self.log.segments().contains(&number) {
            let (applied, snapshot, purged) = {
                let metrics = metrics.borrow_watched();
                (metrics.last_applied, metrics.snapshot, metrics.purged)
            };

            let has_purged = requested_purge.is_some() && purged >= requested_purge;
            if applied > snapshot && (requested_purge.is_none() || has_purged) {
                self.take_snapshot().await?;
                requested_purge = applied;
            } else if let Some(upto) = snapshot {
                let triggered = self.raft.trigger().purge_log(upto.index).await;
                triggered.map_err(io::Error::other)?;
                requested_purge = snapshot;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        run_blocking(self.env.disk.wants_threads(), work).await?
    }
}

/// Verifies about [`STEP_BYTES`] of a snapshot. Returns the reader if there is more.
fn read_step(mut reader: SnapshotReader) -> Result<Option<SnapshotReader>, snapshot::Error> {
    let mut bytes = 0;
    while bytes < STEP_BYTES {
        match reader.next() {
            Some(section) => bytes += section?.len() as u64,
            None => return Ok(None),
        }
    }
    Ok(Some(reader))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_without_read_permission_is_replaced_only_if_a_follower_needs_it() {
        for (cause, is_replaced) in [(Cause::Check, false), (Cause::Follower, true)] {
            let mut findings = Findings::default();
            let denied = io::ErrorKind::PermissionDenied.into();
            let added = findings.add(DataFile::Snapshot, denied, cause);
            assert_eq!(added.is_ok(), is_replaced);
            assert_eq!(findings.summary().is_some(), is_replaced);
        }
    }
}
