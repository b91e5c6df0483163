//! `operator local snapshot`, and `spec.restoreFrom` with a local file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use agent_client::Client;
use agent_client::api::snapshot;
use agent_client::archive;
use agent_env::UnfinishedFile;
use agent_state::Store as State;
use anyhow::{Context as _, Result, anyhow, ensure};

use super::{ClusterSelector, locate};
use operator_api::crd::{ConsulCluster, JobPhase, Restored};
use operator_local::Local;
use operator_local::cluster_dir::ClusterDir;
use operator_plan::observe::Observed;
use operator_plan::plan::ClusterState;

/// Time limit for saving or restoring a snapshot.
const TIME_MAX: Duration = Duration::from_secs(600);

/// Arguments of `operator local snapshot`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// File for the snapshot; an existing file is replaced after the new one is complete
    file: PathBuf,
    #[command(flatten)]
    selector: ClusterSelector,
}

/// Runs the sub-command.
pub(super) async fn run(args: &Args) -> Result<()> {
    let dir = locate::find(&args.selector)?;
    let mut local = locate::driver(ClusterDir::open_read_only(&dir)?)?;
    let observed = local.observe().await?;
    let client = leader(&local, &observed)?;
    let answer = client.execute(&snapshot::save()).await?;
    let about = check(&answer.body)?;
    let path = args.file.display();
    write(&args.file, &answer.body).with_context(|| format!("cannot write {path}"))?;
    let found = read_file(&args.file).with_context(|| format!("cannot read {path} back"))?;
    ensure!(
        found == answer.body,
        "{path} does not match the snapshot that was just written to it"
    );
    let text = format!("Saved and verified snapshot to index {}\n", about.index);
    super::super::print(&text)
}

/// A client for the leader, with a timeout and a response size limit that suit snapshots.
fn leader(local: &Local, observed: &Observed) -> Result<Client> {
    let state = ClusterState::new(local.desired(), observed);
    let leader = state
        .leader
        .context("the cluster has no leader: see `operator local status`")?;
    let client = Client::new(&format!("{}:8500", leader.slot.address))?;
    let client = local.tokens().for_servers(&client)?;
    Ok(client
        .with_timeout(TIME_MAX)
        .with_answer_bytes_max(agent_env::bounded_file::snapshot_bytes_max()))
}

fn check(bytes: &bytes::Bytes) -> Result<archive::About> {
    let bytes =
        &agent_consul_snapshot::unwrap_own(bytes, agent_env::bounded_file::snapshot_bytes_max())?;
    if agent_consul_snapshot::is_archive(bytes) {
        return Ok(agent_consul_snapshot::convert(bytes)?.about);
    }
    let (about, state) = archive::read(bytes)?;
    State::decode(&state).map_err(|error| anyhow!("the snapshot cannot be read: {error}"))?;
    Ok(about)
}

/// Writes the snapshot to a temporary file and then renames it, so that `path` never holds a partial snapshot.
fn write(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    // The snapshot contains tokens and the CA's private key.
    let mut file = UnfinishedFile::create(path)?;
    file.write(bytes)?;
    file.finish()
}

/// The file in `spec.restoreFrom`, if it has not been restored yet.
fn restore_file(cluster: &ConsulCluster) -> Option<&Path> {
    let from = cluster.spec.restore_from.as_ref()?;
    let done = cluster.status.as_ref().and_then(|s| s.restored.as_ref());
    match (&from.file, &from.destination, done) {
        (Some(file), None, None) => Some(Path::new(file)),
        _ => None,
    }
}

/// Rejects an unreadable snapshot before any agent is started.
pub(super) fn check_restore_file(cluster: &ConsulCluster) -> Result<()> {
    let Some(file) = restore_file(cluster) else {
        return Ok(());
    };
    let name = || format!("spec.restoreFrom: {}", file.display());
    let bytes = read_file(file).with_context(name)?;
    check(&bytes.into()).with_context(name)?;
    Ok(())
}

/// Restores the file into a cluster that was just formed, and returns a message. It happens at most
/// once: the start is recorded on disk first, and a restore that was interrupted is not repeated.
pub(super) async fn restore_initial(
    local: &mut Local,
    observed: &Observed,
) -> Result<Option<String>> {
    let Some(file) = restore_file(local.cluster()).map(Path::to_owned) else {
        return Ok(None);
    };
    let status = local.cluster().status.clone().unwrap_or_default();
    if status.bootstrap_server.is_none() {
        let text = "skipped: the servers already had data";
        note(local, JobPhase::Completed, text)?;
        return Ok(Some(format!("spec.restoreFrom: {text}")));
    }

    let bytes = bytes::Bytes::from(read_file(&file)?);
    let about = check(&bytes)?;
    let client = leader(local, observed)?;
    note(local, JobPhase::Running, "started; the result is unknown")?;

    match client.execute(&snapshot::restore(bytes)).await {
        Ok(answer) => {
            let text = format!("restored to index {}", about.index);
            note(local, JobPhase::Completed, &text)?;
            let left_out = left_out(&answer.body);
            Ok(Some(format!("{}: {text}{left_out}", file.display())))
        }
        Err(error) => {
            note(local, JobPhase::Failed, &error.to_string())?;
            Err(anyhow!("{} could not be restored: {error}", file.display()))
        }
    }
}

/// Lists the items that the agent skipped when it restored a Consul snapshot, one per line. For other snapshots, the response is
/// empty.
fn left_out(answer: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Report {
        left_out: Vec<agent_consul_snapshot::LeftOutItem>,
    }
    let report: Option<Report> = serde_json::from_slice(answer).ok();
    let items = report.into_iter().flat_map(|report| report.left_out);
    let lines = items.map(|item| format!("\nnot restored: {item}"));
    lines.collect()
}

fn note(local: &mut Local, phase: JobPhase, message: &str) -> Result<()> {
    let mut status = local.cluster().status.clone().unwrap_or_default();
    status.restored = Some(Restored {
        phase,
        by: None,
        message: Some(message.to_owned()),
    });
    Ok(local.save_status(status)?)
}

fn read_file(path: &std::path::Path) -> std::io::Result<Vec<u8>> {
    agent_env::bounded_file::read_snapshot(path, archive::check_start)
}
