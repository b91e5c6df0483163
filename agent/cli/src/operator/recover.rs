//! `agent operator raft recover`.

use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use clap::Args;

use super::server_directory;
use crate::api::ApiFlags;
use crate::ignored::{self, Rule};
use crate::status;
use crate::{CommandResult, Failure, Io, Line, escape, flags};
use agent_env::Env;
use agent_raft::recovery::LostServer;
use agent_types::colour::Palette;
use agent_types::diagnosis::{self, Diagnosis, Kind, Survivor};

/// Recovers a cluster whose quorum is permanently lost. Run it on one of the remaining servers while all of them are running. It
/// compares their logs. If this server has the latest one, it writes raft/peers.json, so that the server is the only voter
/// after a restart. Writes that had reached only the lost servers are lost. Needs operator:read and agent:read.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Data directory of the server [default: the one that the agent reports]
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Compare the logs, and write nothing
    #[arg(long)]
    dry_run: Option<bool>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::with("-data-dir", "-dry-run")], io)?;
    let client = flags.api.client(io)?;
    let (diagnosis, _) = status::fetch(&client, None).await?;
    let survivor = chosen(&diagnosis)?;
    let name = escape::line(&survivor.name);
    writeln!(
        io.out,
        "{}",
        status::server_table(&diagnosis, Palette::Plain)
    )?;
    // A recovery treats the servers that have not reported their log as lost.
    let (unread, lost): (Vec<&str>, Vec<LostServer>) = diagnosis
        .servers
        .iter()
        .filter(|server| server.last_index.is_none())
        .map(|server| {
            let lost = LostServer {
                id: server.id,
                address: server.address,
            };
            (server.name.as_str(), lost)
        })
        .unzip();
    match &unread[..] {
        [] => writeln!(io.out, "{name} has the most complete log.")?,
        unread => writeln!(
            io.out,
            "{name} has the latest log that could be read. These servers were not compared, and may have later writes: {}.",
            escape::line(&unread.join(", "))
        )?,
    }
    if flags::on(flags.dry_run) {
        return Ok(0);
    }
    if survivor.name != diagnosis.node {
        let ip = survivor.address.ip();
        let text = format!("Nothing was written: run this command on {name} ({ip}).");
        return Err(Failure::Message(text));
    }
    let mut damage = diagnosis.problems.clone();
    damage.retain(|problem| problem.kind == Kind::DamagedData);
    if !damage.is_empty() {
        return Err(Failure::Message(format!(
            "Nothing was written, because {name} might not start again.\n{}",
            diagnosis::print(&damage).trim_end()
        )));
    }

    let directory = server_directory::find(&client, flags.data_dir.as_deref()).await?;
    let raft = directory.path.join("raft");
    let failed = format!("Error writing peers.json in {}", raft.display());
    let path = write(&raft, survivor, &lost).map_err(Failure::because(&failed))?;
    writeln!(
        io.out,
        "Wrote {}.\n\n\
         Next: restart the agent on {name}. It becomes the only voter, and other remaining servers rejoin.\n\
         Then start new servers with empty data directories, and join them.\n\
         Never start a lost server with its old data: run 'agent operator raft set-aside -data-dir=DIR' there first.\n\
         If a lost server returns before the restart, the file has no effect.",
        path.display()
    )?;
    Ok(0)
}

/// The server to recover from, or an error that explains why there is none.
fn chosen(diagnosis: &Diagnosis) -> Result<&Survivor, Failure> {
    if let Some(survivor) = &diagnosis.survivor {
        return Ok(survivor);
    }
    let outages = [
        Kind::NoServers,
        Kind::NoLeader,
        Kind::QuorumLost,
        Kind::Other,
    ];
    let mut problems = diagnosis.problems.clone();
    problems.retain(|problem| outages.contains(&problem.kind));
    Err(Failure::Message(match diagnosis.leader.as_str() {
        "" => format!(
            "A recovery is not safe in this state. Nothing was written.\n{}",
            diagnosis::print(&problems).trim_end()
        ),
        leader => {
            format!("The cluster needs no recovery: {leader} is its leader. Nothing was written.")
        }
    }))
}

/// Writes `peers.json`, owned by the directory's owner even if root runs the command.
fn write(raft: &Path, survivor: &Survivor, given_up: &[LostServer]) -> std::io::Result<PathBuf> {
    let owner = raft.metadata()?;
    let path = agent_raft::recovery::write_peers(&Env::real(), raft, survivor, given_up)?;
    if path.metadata()?.uid() != owner.uid() {
        chown(&path, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(path)
}
