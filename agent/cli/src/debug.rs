//! `agent debug`: collects diagnostics into an archive with Consul's layout.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io};
use agent_client::api;
use agent_recipes::debug::{Capture, TARGETS, archive};
use agent_types::duration::{self, GoDuration};

/// Consul's minimum values of -duration and -interval.
const DURATION_MIN: Duration = Duration::from_secs(10);
const INTERVAL_MIN: Duration = Duration::from_secs(5);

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

    let directory = match flags.output.as_str() {
        "" => PathBuf::from(format!(
            "consul-debug-{}",
            jiff::Timestamp::now().as_second()
        )),
        output => PathBuf::from(output),
    };
    let capture = Capture {
        client,
        targets,
        duration,
        interval,
        directory,
    };
    capture
        .create_directory()
        .map_err(Failure::because("Capture validation failed"))?;

    let version = own["Config"]["Version"].as_str().unwrap_or_default();
    let output = if flags.archive {
        archive::path_of(&capture.directory)
    } else {
        capture.directory.clone()
    };
    let output = output.display().to_string();
    writeln!(
        io.out,
        "Starting debugger and capturing static information..."
    )?;
    for (label, value) in [
        ("Agent Version", version),
        ("Interval", &duration::print(interval)),
        ("Duration", &duration::print(duration)),
        ("Output", &output),
        ("Capture", &capture.targets.join(", ")),
    ] {
        writeln!(io.out, "{label:>14}: '{value}'")?;
    }

    let failed = capture.collect_static(version).await;
    for error in failed.map_err(|error| Failure::Message(error.to_string()))? {
        io.warn(format!("Static capture failed: {error}"));
    }
    collect_dynamic(&capture, io).await?;
    if flags.archive {
        archive::create(&capture.directory).map_err(Failure::because("Archive creation failed"))?;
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

/// Collects metrics, log and profiles until the duration is over or the user presses Ctrl-C.
async fn collect_dynamic(capture: &Capture, io: &mut Io<'_>) -> Result<(), Failure> {
    let now = jiff::Timestamp::now();
    let interval = capture.interval.as_secs();
    writeln!(io.out, "Beginning capture interval {now} ({interval})")?;
    tokio::select! {
        failed = capture.collect_dynamic() => {
            for error in failed {
                io.warn(format!("Error encountered during collection: {error}"));
            }
        }
        _ = tokio::signal::ctrl_c() => {
            writeln!(io.out, "Capture interrupted, keeping the data collected so far")?;
        }
    }
    Ok(())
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
