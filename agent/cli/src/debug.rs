//! `agent debug`: collects diagnostics into an archive with Consul's layout.

use std::fs::{DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::time::Instant;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io};
use agent_client::api::{self, Request};
use agent_client::{Client, Error};
use agent_types::duration::{self, GoDuration};

mod archive;
mod profiles;

/// The kinds of diagnostics.
const TARGETS: [&str; 6] = ["metrics", "logs", "pprof", "host", "agent", "members"];

/// Consul's minimum values of -duration and -interval.
const DURATION_MIN: Duration = Duration::from_secs(10);
const INTERVAL_MIN: Duration = Duration::from_secs(5);

/// Version of the archive's layout in `index.json`.
const LAYOUT: u8 = 1;

/// Collects diagnostics of an agent into an archive: configuration, members, host information, and
/// metrics, logs and profiles over a period of time.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Create a .tar.gz archive; -archive=false leaves a directory of files [default: true]
    #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
    archive: bool,
    /// What to collect: metrics, logs, pprof, host, agent or members; may be repeated [default: all]
    #[arg(long)]
    capture: Vec<String>,
    /// How long to collect metrics, logs and profiles
    #[arg(long, default_value = "5m")]
    duration: GoDuration,
    /// Interval between profiles
    #[arg(long, default_value = "30s")]
    interval: GoDuration,
    /// Path of the archive without .tar.gz, or of the directory [default: consul-debug-UNIXTIME]
    #[arg(long, default_value = "")]
    output: String,
}

/// What to collect, for how long and into which directory.
struct Plan {
    client: Client,
    targets: Vec<&'static str>,
    duration: Duration,
    interval: Duration,
    folder: PathBuf,
}

/// Why the capture of a target has ended early.
#[derive(Debug, thiserror::Error)]
enum CaptureError {
    #[error("{target}: {source}")]
    Write {
        target: &'static str,
        source: std::io::Error,
    },
    #[error("{target}: {source}")]
    Request { target: &'static str, source: Error },
    #[error("{target}: the agent closed the connection")]
    Closed { target: &'static str },
    /// Holds the body of the agent's response.
    #[error("pprof: {0}")]
    ProfileRefused(String),
    #[error("pprof: {0:?}")]
    ProfileNotWritten(Failure),
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let (duration, interval) = times(&flags)?;
    let client = flags.api.client(io)?;
    let own = client.send(&api::agent::self_()).await.map_err(|error| {
        Failure::Message(format!(
            "Capture validation failed: error querying target agent: {error}. verify connectivity and agent address"
        ))
    })?;

    let mut targets = chosen(&flags.capture)?;
    if own["DebugConfig"]["EnableDebug"] != true && targets.contains(&"pprof") {
        targets.retain(|target| *target != "pprof");
        writeln!(
            io.err,
            "[WARN] Unable to capture pprof. Set enable_debug to true on target agent to enable profiling."
        )?;
    }

    let folder = match flags.output.as_str() {
        "" => PathBuf::from(format!(
            "consul-debug-{}",
            jiff::Timestamp::now().as_second()
        )),
        output => PathBuf::from(output),
    };
    create_folder(&folder)?;
    let plan = Plan {
        client,
        targets,
        duration,
        interval,
        folder,
    };

    let version = own["Config"]["Version"].as_str().unwrap_or_default();
    let output = plan.output(flags.archive);
    writeln!(
        io.out,
        "Starting debugger and capturing static information..."
    )?;
    for (label, value) in [
        ("Agent Version", version),
        ("Interval", &duration::print(interval)),
        ("Duration", &duration::print(duration)),
        ("Output", &output),
        ("Capture", &plan.targets.join(", ")),
    ] {
        writeln!(io.out, "{label:>14}: '{value}'")?;
    }

    plan.write_index(version)?;
    plan.capture_static(io).await?;
    plan.capture_dynamic(io).await?;
    if flags.archive {
        archive::create(&plan.folder).map_err(Failure::because("Archive creation failed"))?;
    }
    writeln!(io.out, "Saved debug archive: {output}")?;
    Ok(0)
}

/// Validates and returns the duration and the interval.
fn times(flags: &Flags) -> Result<(Duration, Duration), Failure> {
    let GoDuration(duration) = flags.duration;
    let GoDuration(interval) = flags.interval;
    let print = duration::print;
    let wrong = if duration < DURATION_MIN {
        format!("duration must be longer than {}", print(DURATION_MIN))
    } else if interval < INTERVAL_MIN {
        format!("interval must be longer than {}", print(INTERVAL_MIN))
    } else if duration < interval {
        let duration = print(duration);
        let interval = print(interval);
        format!("duration ({duration}) must be longer than interval ({interval})")
    } else {
        return Ok((duration, interval));
    };
    Err(Failure::Message(format!(
        "Capture validation failed: {wrong}"
    )))
}

/// Resolves target names. An empty list selects all targets.
fn chosen(names: &[String]) -> Result<Vec<&'static str>, Failure> {
    if names.is_empty() {
        return Ok(TARGETS.to_vec());
    }
    let find = |name: &String| {
        // `cluster` is the former name of the target `members`.
        let wanted = if name == "cluster" { "members" } else { name };
        let found = TARGETS.into_iter().find(|target| *target == wanted);
        found.ok_or_else(|| {
            Failure::Message(format!(
                "Capture validation failed: target not found: {name}"
            ))
        })
    };
    names.iter().map(find).collect()
}

/// Creates the output directory, for its owner only. Fails if the directory or its archive exists.
fn create_folder(folder: &Path) -> Result<(), Failure> {
    let shown = folder.display();
    let exists = |path: &Path| path.symlink_metadata().is_ok();
    if exists(folder) || exists(&archive::path_of(folder)) {
        return Err(Failure::Message(format!(
            "Capture validation failed: output directory already exists: {shown}"
        )));
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(Failure::because(&format!(
        "Capture validation failed: could not create output directory {shown}"
    )))
}

/// Creates a file that only its owner can read: the diagnostics show what otherwise needs a token.
fn create_file(path: &Path) -> std::io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    options.mode(0o600).open(path)
}

impl Plan {
    fn wants(&self, target: &str) -> bool {
        self.targets.contains(&target)
    }

    fn output(&self, archive: bool) -> String {
        if archive {
            archive::path_of(&self.folder).display().to_string()
        } else {
            self.folder.display().to_string()
        }
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), Failure> {
        let path = self.folder.join(name);
        let failed = format!("cannot write {}", path.display());
        let folder = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        folder
            .and_then(|()| create_file(&path)?.write_all(bytes))
            .map_err(Failure::because(&failed))
    }

    fn write_index(&self, version: &str) -> Result<(), Failure> {
        let index = json!({
            "Version": LAYOUT,
            "AgentVersion": version,
            "Interval": duration::print(self.interval),
            "Duration": duration::print(self.duration),
            "Targets": self.targets,
        });
        self.write("index.json", format!("{index:#}\n").as_bytes())
    }

    /// Writes a file for each target that does not change over time. If a target fails, prints a warning and continues.
    async fn capture_static(&self, io: &mut Io<'_>) -> Result<(), Failure> {
        for (target, request) in [
            ("host", api::agent::host()),
            ("agent", api::agent::self_()),
            ("members", api::agent::members().returning()),
        ] {
            if !self.wants(target) {
                continue;
            }
            match self.client.send(&request).await {
                Ok(value) => {
                    self.write(&format!("{target}.json"), format!("{value:#}\n").as_bytes())?
                }
                Err(error) => io.warn(format!("Static capture failed: {target}: {error}")),
            }
        }
        Ok(())
    }

    /// Collects metrics, log and profiles until the duration is over or the user presses Ctrl-C.
    async fn capture_dynamic(&self, io: &mut Io<'_>) -> Result<(), Failure> {
        let end = Instant::now() + self.duration;
        let now = jiff::Timestamp::now();
        writeln!(
            io.out,
            "Beginning capture interval {now} ({})",
            self.interval.as_secs()
        )?;
        // Capture the log at DEBUG: TRACE would include every step of Raft, which is megabytes within seconds.
        let follow = async {
            let all = tokio::join!(
                self.follow("metrics", api::agent::metrics_stream(), "metrics.json", end),
                self.follow("logs", api::agent::monitor("DEBUG"), "consul.log", end),
                profiles::capture(self, end),
            );
            [all.0, all.1, all.2]
        };
        let ended = tokio::select! {
            ended = follow => ended,
            _ = tokio::signal::ctrl_c() => {
                writeln!(io.out, "Capture interrupted, keeping the data collected so far")?;
                return Ok(());
            }
        };
        for failure in ended.into_iter().filter_map(Result::err) {
            io.warn(format!("Error encountered during collection: {failure}"));
        }
        Ok(())
    }

    /// Writes a streamed response to a file until `end`.
    async fn follow(
        &self,
        target: &'static str,
        request: Request,
        name: &str,
        end: Instant,
    ) -> Result<(), CaptureError> {
        if !self.wants(target) {
            return Ok(());
        }
        let write_failed = |source| CaptureError::Write { target, source };
        let request_failed = |source| CaptureError::Request { target, source };
        let file = self.folder.join(name);
        let mut file = create_file(&file).map_err(write_failed)?;
        let stream = self.client.follow(&request).await;
        let mut stream = stream.map_err(request_failed)?;
        loop {
            let chunk = tokio::select! {
                () = tokio::time::sleep_until(end) => return Ok(()),
                chunk = stream.chunk() => chunk.map_err(request_failed)?,
            };
            match chunk {
                Some(chunk) => file.write_all(&chunk).map_err(write_failed)?,
                None => return Err(CaptureError::Closed { target }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capture_targets_are_validated_and_default_to_all() {
        assert_eq!(chosen(&[]).unwrap(), TARGETS);
        let names = ["cluster", "host"].map(str::to_owned);
        assert_eq!(chosen(&names).unwrap(), ["members", "host"]);
        let wrong = chosen(&["zz".to_owned()]);
        assert!(
            matches!(wrong, Err(Failure::Message(text)) if text.ends_with("target not found: zz"))
        );
    }
}
