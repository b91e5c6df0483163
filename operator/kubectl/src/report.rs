//! `report`: collects diagnostic data into one archive, without secrets.
//!
//! It runs with the user's permissions. The report lists anything that the user may not read.

mod agents;
mod archive;
mod collect;
mod logs;
mod objects;
mod operator;
mod redact;
#[cfg(test)]
mod tests;

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent_types::duration::GoDuration;
use anyhow::{Context as _, bail};
use clap::Args as ClapArgs;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::read::KubeContext;
use archive::Archive;
use collect::Collector;
pub(super) use operator::operator_agent_image;

/// Time limit for everything except `--duration`.
const TIME_MAX: Duration = Duration::from_secs(600);

/// Arguments of `report`.
#[derive(Debug, ClapArgs)]
pub(super) struct ReportArgs {
    /// Name of the ConsulCluster; optional if the namespace has only one
    cluster: Option<String>,
    /// File to write, or - for standard output [default: consulcluster-NAMESPACE-NAME-TIME.tar.gz]
    #[arg(long, short)]
    output: Option<PathBuf>,
    /// Also record the servers' debug logs and metrics for this duration, for example 30s
    #[arg(long, default_value = "0s")]
    duration: GoDuration,
    /// Namespace of the operator [default: found by its label]
    #[arg(long)]
    operator_namespace: Option<String>,
}

/// Runs `report`.
pub(super) async fn run(context: &KubeContext, args: &ReportArgs) -> anyhow::Result<()> {
    let cluster = context.cluster(args.cluster.as_deref()).await?;
    let now = Timestamp::now();
    let name = format!(
        "consulcluster-{}-{}-{}",
        context.namespace,
        cluster.name_any(),
        now.strftime("%Y%m%d-%H%M%S")
    );
    let default = || PathBuf::from(format!("{name}.tar.gz"));
    let path = args.output.clone().unwrap_or_else(default);
    let cannot_write = || format!("cannot write {}", path.display());
    let to_stdout = path == Path::new("-");
    let out: Box<dyn Write> = if !to_stdout {
        Box::new(create(&path).with_context(cannot_write)?)
    } else if io::stdout().is_terminal() {
        bail!("the report is a binary file: redirect the output, or name a file with --output")
    } else {
        Box::new(io::stdout())
    };
    let archive = Archive::new(out, name, u64::try_from(now.as_second()).unwrap_or(0));
    let collector = Collector::new(context, &cluster, archive);
    let gaps = write(collector, args, now).await;
    // Remove an incomplete archive, because it cannot be opened.
    if gaps.is_err() && !to_stdout && path.is_file() {
        let _ = std::fs::remove_file(&path);
    }
    for gap in gaps.with_context(cannot_write)? {
        eprintln!("missing from the report: {gap}");
    }
    if to_stdout {
        Ok(())
    } else {
        crate::print(&format!("{}\n", path.display()))
    }
}

/// Creates the report file so that only the user can read it.
fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)
}

/// Collects the report and completes the archive. Returns descriptions of the missing parts.
async fn write(
    mut collector: Collector<'_>,
    args: &ReportArgs,
    now: Timestamp,
) -> io::Result<Vec<String>> {
    let GoDuration(recorded) = args.duration;
    let early_end = tokio::select! {
        collected = collector.collect(recorded, args.operator_namespace.as_deref()) => {
            collected?;
            None
        }
        _ = tokio::signal::ctrl_c() => Some("everything after the interruption".to_owned()),
        () = tokio::time::sleep(TIME_MAX.saturating_add(recorded)) => {
            Some(format!("everything after {} minutes", TIME_MAX.as_secs() / 60))
        }
    };
    collector.gaps.extend(early_end);
    // Redact the errors too, because an API server or agent may echo part of the request.
    let redact = |gap: &String| collector.redactor.text(gap);
    let gaps: Vec<String> = collector.gaps.iter().map(redact).collect();
    let readme = readme(&collector, &gaps, now);
    collector.archive.add("README.txt", &readme)?;
    collector.archive.finish()?;
    Ok(gaps)
}

fn readme(collector: &Collector<'_>, gaps: &[String], now: Timestamp) -> String {
    let namespace = &collector.context.namespace;
    let name = collector.cluster.name_any();
    let operators: Vec<_> = collector.operator_images.iter().cloned().collect();
    let operators = match operators.as_slice() {
        [] => "not found".to_owned(),
        images => images.join(", "),
    };
    let mut text = format!(
        "Report on ConsulCluster {name} in namespace {namespace}

time      {now:.0}
plugin    {}
operator  {operators}

status.txt   output of `kubectl consulcluster status`
objects/     Kubernetes objects of the cluster, their Events, nodes and storage classes
agents/      API responses of the servers, as `agent debug` collects them
logs/        logs of all containers; .previous.log is from before the last restart
operator/    the operator's pods and logs, which may mention other clusters

Secrets were left out. {} replaces tokens, keys, passwords and similar values. Secrets are listed
by name, version and size only. Names, addresses and labels are not changed: review the
files before you publish them.
",
        env!("CARGO_PKG_VERSION"),
        redact::REDACTED,
    );
    if !gaps.is_empty() {
        text.push_str("\nMissing:\n");
    }
    for gap in gaps {
        text.push_str(&format!("- {gap}\n"));
    }
    text
}

/// Why a part of the report is missing or incomplete.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("{}", reason(.0))]
    Api(Box<kube::Error>),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Stream(#[from] io::Error),
    #[error(transparent)]
    Serialize(#[from] serde_json::Error),
    #[error("no response within {} s", .0.as_secs())]
    NoResponse(Duration),
    #[error("not complete within {} s", .0.as_secs())]
    Incomplete(Duration),
    #[error("the agent closed the connection")]
    Closed,
}

impl From<kube::Error> for ReadError {
    fn from(error: kube::Error) -> Self {
        ReadError::Api(Box::new(error))
    }
}

/// The message of an error from the API server or an agent.
fn reason(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        kube::Error::Api(status) => format!("status {}", status.code),
        other => agent_client::with_causes(other),
    }
}
