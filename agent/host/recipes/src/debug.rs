//! Captures the diagnostics of an agent in a directory or an archive with Consul's layout.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use agent_client::Client;
use agent_client::api::{self, Request};
use agent_types::duration;

pub mod archive;
mod profiles;

/// The kinds of diagnostics.
pub const TARGETS: [&str; 6] = ["metrics", "logs", "pprof", "host", "agent", "members"];

/// Version of the archive's layout in `index.json`.
const LAYOUT: u8 = 1;

/// What to collect, for how long and into which directory.
pub struct Capture {
    /// The client of the agent.
    pub client: Client,
    /// Some of [`TARGETS`].
    pub targets: Vec<&'static str>,
    /// How long to collect metrics, logs and profiles.
    pub duration: Duration,
    /// Interval between profiles.
    pub interval: Duration,
    /// The output directory.
    pub directory: PathBuf,
}

/// Why the output cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum OutputError {
    /// The directory or its archive exists.
    #[error("output directory already exists: {}", .0.display())]
    Exists(PathBuf),
    /// The directory cannot be created.
    #[error("could not create output directory {}: {}", .0.display(), .1)]
    Create(PathBuf, #[source] io::Error),
    /// A file cannot be written.
    #[error("cannot write {}: {}", .0.display(), .1)]
    Write(PathBuf, #[source] io::Error),
}

/// A target that is missing or incomplete. The other targets are still collected.
#[derive(Debug, thiserror::Error)]
#[error("{target}: {cause}")]
pub struct TargetError {
    target: &'static str,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Output(#[from] OutputError),
    #[error(transparent)]
    Request(#[from] agent_client::Error),
    #[error("the agent closed the connection")]
    Closed,
    /// Holds the body of the agent's response.
    #[error("{0}")]
    ProfileRefused(String),
}

impl Capture {
    /// Creates the output directory, for its owner only.
    ///
    /// # Errors
    /// Also fails if the directory or its archive exists.
    pub fn create_directory(&self) -> Result<(), OutputError> {
        let directory = &self.directory;
        let exists = |path: &Path| path.symlink_metadata().is_ok();
        if exists(directory) || exists(&archive::path_of(directory)) {
            return Err(OutputError::Exists(directory.clone()));
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(|error| OutputError::Create(directory.clone(), error))
    }

    /// Writes the index, and a file for each target that does not change over time. Returns the targets that have failed.
    ///
    /// # Errors
    /// A file cannot be written.
    pub async fn collect_static(&self, version: &str) -> Result<Vec<TargetError>, OutputError> {
        let index = json!({
            "Version": LAYOUT,
            "AgentVersion": version,
            "Interval": duration::print(self.interval),
            "Duration": duration::print(self.duration),
            "Targets": self.targets,
        });
        self.write("index.json", format!("{index:#}\n").as_bytes())?;

        let mut failed = Vec::new();
        for (target, request) in [
            ("host", api::agent::host()),
            ("agent", api::agent::self_()),
            ("members", api::agent::members().returning()),
        ] {
            if !self.targets.contains(&target) {
                continue;
            }
            match self.client.send(&request).await {
                Ok(value) => {
                    self.write(&format!("{target}.json"), format!("{value:#}\n").as_bytes())?;
                }
                Err(error) => {
                    let cause = error.into();
                    failed.push(TargetError { target, cause });
                }
            }
        }
        Ok(failed)
    }

    /// Collects metrics, log and profiles until the duration is over. Returns the targets that have ended early.
    pub async fn collect_dynamic(&self) -> Vec<TargetError> {
        let end = Instant::now() + self.duration;
        let metrics = self.follow(api::agent::metrics_stream(), "metrics.json", end);
        // Capture the log at DEBUG: TRACE would include every step of Raft, which is megabytes within seconds.
        let logs = self.follow(api::agent::monitor("DEBUG"), "consul.log", end);
        let failed = tokio::join!(
            self.collect_if_wanted("metrics", metrics),
            self.collect_if_wanted("logs", logs),
            self.collect_if_wanted("pprof", profiles::collect(self, end)),
        );
        <[_; 3]>::from(failed).into_iter().flatten().collect()
    }

    async fn collect_if_wanted(
        &self,
        target: &'static str,
        collect: impl Future<Output = Result<(), Cause>>,
    ) -> Option<TargetError> {
        if !self.targets.contains(&target) {
            return None;
        }
        let cause = collect.await.err()?;
        Some(TargetError { target, cause })
    }

    /// Writes a streamed response to a file until `end`.
    async fn follow(&self, request: Request, name: &str, end: Instant) -> Result<(), Cause> {
        let path = self.directory.join(name);
        let write_failed = |error| OutputError::Write(path.clone(), error);
        let mut file = create_file(&path).map_err(write_failed)?;
        let mut stream = self.client.follow(&request).await?;
        loop {
            let chunk = tokio::select! {
                () = tokio::time::sleep_until(end) => return Ok(()),
                chunk = stream.chunk() => chunk?.ok_or(Cause::Closed)?,
            };
            file.write_all(&chunk).map_err(write_failed)?;
        }
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), OutputError> {
        let path = self.directory.join(name);
        path.parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| create_file(&path)?.write_all(bytes))
            .map_err(|error| OutputError::Write(path, error))
    }
}

/// Creates a file that only its owner can read: the diagnostics show what otherwise needs a token.
fn create_file(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    options.mode(0o600).open(path)
}
