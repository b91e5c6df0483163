//! `operator local snapshot`, and `spec.restoreFrom` with a local file.

use std::path::{Path, PathBuf};

use agent_backup::{Encryption, Location, Verified, decode, decrypt, download_client, read_file};
use agent_client::Client;
use agent_client::api::snapshot;
use agent_client::archive::About;
use agent_encryption::{PrivateKeys, Recipients};
use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;

use super::{ClusterSelector, locate};
use operator_api::crd::{ConsulCluster, JobPhase, Restored};
use operator_local::Local;
use operator_local::cluster_dir::ClusterDir;
use operator_plan::observe::Observed;
use operator_plan::plan::ClusterState;

/// The remedy for a restore that has started, but did not complete.
pub(super) const FINISH_BY_HAND: &str =
    "run `agent snapshot restore FILE` if the data is missing, and then remove spec.restoreFrom";

/// Arguments of `operator local snapshot`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// File for the snapshot; an existing file is replaced after the new one is complete
    file: PathBuf,
    /// Encrypt the file to this public key, which `agent snapshot keygen` prints; may be repeated
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    #[command(flatten)]
    selector: ClusterSelector,
}

/// Runs the sub-command.
pub(super) async fn run(args: &Args) -> Result<()> {
    let encryption = match &args.recipient[..] {
        [] => Encryption::Disabled,
        keys => Encryption::To(Recipients::parse(keys).context("--recipient")?),
    };
    let dir = locate::find(&args.selector)?;
    let mut local = locate::driver(ClusterDir::open_read_only(&dir)?)?;
    let observed = local.observe().await?;
    let client = leader(&local, &observed)?;
    let answer = client.execute(&snapshot::save()).await?;
    let written = Location::File(args.file.clone())
        .write(Verified::new(answer.body)?, &encryption)
        .await
        .with_context(|| format!("cannot write {}", args.file.display()))?;
    let index = written.about.index;
    let text = format!("Saved and verified snapshot to index {index}\n");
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
    Ok(download_client(&client))
}

/// Reads, decrypts and decodes a snapshot. Returns its metadata and its plain form.
fn open(file: &Path, keys: Option<&PrivateKeys>) -> Result<(About, Bytes)> {
    let read = || {
        let bytes = decrypt(read_file(file)?, keys)?;
        Ok((decode(&bytes)?.0, bytes))
    };
    read()
        .map_err(|error| match error {
            agent_backup::Error::NoPrivateKey => {
                anyhow!("the snapshot is encrypted: give its private key with --private-key FILE")
            }
            other => other.into(),
        })
        .with_context(|| format!("spec.restoreFrom: {}", file.display()))
}

/// The file in `spec.restoreFrom`, if its restore has not started yet.
pub(super) fn restore_file(cluster: &ConsulCluster) -> Option<&Path> {
    let from = cluster.spec.restore_from.as_ref()?;
    let done = cluster.status.as_ref().and_then(|s| s.restored.as_ref());
    match (&from.file, &from.destination, done) {
        (Some(file), None, None) => Some(Path::new(file)),
        _ => None,
    }
}

/// Whether the cluster has a `spec.restoreFrom` whose restore has not completed.
pub(super) fn lacks_data(cluster: &ConsulCluster) -> bool {
    let status = cluster.status.as_ref();
    let phase = status.and_then(|status| Some(status.restored.as_ref()?.phase));
    cluster.spec.restore_from.is_some() && phase != Some(JobPhase::Completed)
}

/// Rejects an unreadable snapshot before any agent is started.
pub(super) fn check_restore_file(
    cluster: &ConsulCluster,
    keys: Option<&PrivateKeys>,
) -> Result<()> {
    let Some(file) = restore_file(cluster) else {
        return Ok(());
    };
    open(file, keys)?;
    Ok(())
}

/// Restores the file into a cluster that was just formed, and returns a message. It happens at most
/// once: the start is recorded on disk first, and a restore that was interrupted is not repeated.
pub(super) async fn restore_initial(
    local: &mut Local,
    observed: &Observed,
    keys: Option<&PrivateKeys>,
) -> Result<Option<String>> {
    let status = local.cluster().status.clone().unwrap_or_default();
    if let Some(restored) = &status.restored
        && lacks_data(local.cluster())
    {
        bail!(
            "spec.restoreFrom: the restore did not complete ({}): {FINISH_BY_HAND}",
            restored.message.as_deref().unwrap_or_default()
        );
    }
    let Some(file) = restore_file(local.cluster()).map(Path::to_owned) else {
        return Ok(None);
    };
    if status.bootstrap_server.is_none() {
        let text = "skipped: the servers already had data";
        note(local, JobPhase::Completed, text)?;
        return Ok(Some(format!("spec.restoreFrom: {text}")));
    }

    let (about, bytes) = open(&file, keys)?;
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
