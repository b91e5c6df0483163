//! `agent operator raft set-aside`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};

use super::server_directory::{self, ServerDirectory};
use crate::api::ApiFlags;
use crate::ignored::{self, Rule};
use crate::leave::check_node;
use crate::status;
use crate::{CommandResult, Failure, Io, Line, flags};
use agent_client::Client;
use agent_data_dir as data_dir;
use agent_env::Env;
use agent_types::diagnosis::{Diagnosis, Kind, Server};

/// Maximum time to wait for an agent to exit after it has left.
const EXIT_TIME_MAX: Duration = Duration::from_secs(30);

/// Interval between attempts to lock the data directory. It is shorter than systemd's restart delay of 100 ms, so that this
/// command gets the lock before the agent is restarted.
const LOCK_INTERVAL: Duration = Duration::from_millis(10);

/// Moves the Raft data of a server aside, so that it joins as a new server at its next start. Run it on the server's
/// machine. A running server leaves first, which needs operator:read and agent:write. Nothing is deleted.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Name of the running server, as a confirmation
    #[arg(long)]
    node: Option<String>,
    /// Data directory of the server. Without -node, the server must be stopped [default: the one that the agent reports]
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Proceed although the cluster has no leader, or would lose its quorum
    #[arg(long)]
    force: Option<bool>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::without("-force", "-node")], io)?;
    let (directory, wait) = match (&flags.node, &flags.data_dir) {
        (Some(node), _) => {
            let client = flags.api.client(io)?;
            (stop(&client, node, &flags).await?, EXIT_TIME_MAX)
        }
        (None, Some(directory)) => (directory.clone(), Duration::ZERO),
        (None, None) => {
            let text = "Give -node=NAME for a server that is running, or -data-dir=DIR for one that is stopped.";
            return Err(Failure::Usage(text.to_owned()));
        }
    };
    let shown = directory.display();
    if !data_dir::has_raft(&directory) {
        return Err(Failure::Message(format!(
            "{shown} has no Raft data: nothing was moved"
        )));
    }
    let _lock = lock(&directory, Instant::now() + wait).await?;
    let moved = data_dir::move_raft_aside(&directory, &Env::real().clock.unix_ms().to_string());
    let aside = moved.map_err(Failure::because(&format!(
        "Error moving the Raft data in {shown}"
    )))?;
    writeln!(
        io.out,
        "Moved the Raft data to {}.\n\nNext: start the agent without -bootstrap, and join it to the cluster.",
        aside.display()
    )?;
    Ok(0)
}

/// Makes the server leave, and returns its data directory.
async fn stop(client: &Client, wanted: &str, flags: &Flags) -> Result<PathBuf, Failure> {
    let found = server_directory::find(client, flags.data_dir.as_deref()).await?;
    let ServerDirectory { node, path } = found;
    check_node(&node, wanted)?;
    if !flags::on(flags.force)
        && let Some(danger) = danger(&status::fetch(client, None).await?.0)
    {
        let text = format!("The cluster of {node} {danger}. Run 'agent status', or add -force.");
        return Err(Failure::Message(text));
    }
    // Check write access first, so that the server is not stopped in vain.
    rustix::fs::access(&path, rustix::fs::Access::WRITE_OK).map_err(|error| {
        let path = path.display();
        Failure::Message(format!(
            "Cannot write to {path}: {error}. Run this command as the agent's user or as root."
        ))
    })?;
    client
        .leave()
        .await
        .map_err(Failure::because("Error leaving"))?;
    Ok(path)
}

/// Why stopping this server would endanger the cluster; `None` if it is safe.
fn danger(diagnosis: &Diagnosis) -> Option<&'static str> {
    if !diagnosis.leader.is_empty() {
        let text = "would lose its quorum, because another server is unhealthy";
        return is_essential(diagnosis).then_some(text);
    }
    // If the servers' histories have diverged, the diagnosis has a remedy step for this server only if the other side has a
    // leader. In that case, this server's data is not needed for a recovery.
    let problems = diagnosis.problems.iter();
    let diverged = problems.filter(|problem| problem.kind == Kind::DivergedHistory);
    let mut steps = diverged.flat_map(|problem| &problem.steps);
    let is_refused = steps.any(|step| step.node == diagnosis.node);
    let text = "has no leader, and may need this data for a recovery";
    (diagnosis.voters > 0 && !is_refused).then_some(text)
}

/// Whether the quorum depends on the responding server, because another voter is down.
fn is_essential(diagnosis: &Diagnosis) -> bool {
    let (own, others): (Vec<&Server>, Vec<&Server>) = diagnosis
        .servers
        .iter()
        .filter(|server| server.is_voter())
        .partition(|server| server.name == diagnosis.node);
    diagnosis.failure_tolerance == 0
        && own.iter().any(|server| server.healthy)
        && others.iter().any(|server| !server.healthy)
}

async fn lock(directory: &Path, deadline: Instant) -> Result<agent_env::FileLock, Failure> {
    loop {
        match data_dir::lock(directory, "stop it, or add -node=NAME") {
            Err(_) if Instant::now() < deadline => sleep(LOCK_INTERVAL).await,
            result => return result.map_err(Failure::from),
        }
    }
}
