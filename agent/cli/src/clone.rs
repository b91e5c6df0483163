//! `agent clone`: turns copied data directories into a new cluster.

use std::path::{Path, PathBuf};

use clap::Args;

use super::{CommandResult, Failure, Io};
use agent_data_dir as data_dir;
use agent_data_dir::clone::cluster::{self, Cloned, Source};
use agent_data_dir::clone::{BEFORE_CLONE, Role};
use agent_env::Env;

/// Turns copies of the data directories of a cluster into a new cluster with the same data, a new
/// cluster ID, and no record of the original's agents. The server with the most complete log
/// becomes the only voter; the others join it as new servers. Nothing is deleted.
#[derive(Args)]
pub(crate) struct Flags {
    /// Copied data directories of stopped servers and clients
    #[arg(value_name = "DIRECTORY...")]
    directories: Vec<PathBuf>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let directories = flags.directories;
    check_directories(&directories)?;
    let locks = directories.iter().map(|directory| lock(directory));
    let _locks = locks.collect::<Result<Vec<_>, _>>()?;

    let Cloned {
        cluster,
        source,
        roles,
    } = cluster::clone(&Env::real(), &directories)
        .await
        .map_err(|error| Failure::Message(error.to_string()))?;

    if let Some(Source { cluster: from, .. }) = source {
        writeln!(io.out, "Cloned cluster {from} as cluster {cluster}")?;
    }
    for (directory, role) in roles.iter().rev() {
        let what = match (role, source) {
            (Role::Voter(_), Some(Source { last, .. })) => {
                format!("the only voter, with the data up to index {}", last.index)
            }
            (Role::EmptyServer(_), _) => "a new server without data".to_owned(),
            _ => "a new agent that belongs to no cluster".to_owned(),
        };
        writeln!(io.out, "  {}: {what}", directory.display())?;
    }
    writeln!(
        io.out,
        "The previous files are in {BEFORE_CLONE}TIME in each directory.\n\
         Next: remove the original's addresses from retry_join and retry_join_wan, and any \
         node_id. Start the agents without -bootstrap, and join them to the voter.\n\
         Servers on other machines start with empty data directories: each run of this command \
         creates a separate cluster."
    )?;
    Ok(0)
}

/// Rejects paths that are not data directories, before a lock file is created in them.
fn check_directories(directories: &[PathBuf]) -> Result<(), Failure> {
    if directories.is_empty() {
        let text = "Must specify at least one data directory";
        return Err(Failure::Usage(text.to_owned()));
    }
    let mut seen = Vec::new();
    for directory in directories {
        let shown = directory.display();
        let found = directory.canonicalize().ok();
        let Some(found) = found.filter(|found| data_dir::clone::is_used(found)) else {
            return Err(Failure::Message(format!(
                "{shown} is not the data directory of an agent: it has neither node-id nor raft"
            )));
        };
        if seen.contains(&found) {
            return Err(Failure::Usage(format!("{shown} is given twice")));
        }
        seen.push(found);
    }
    Ok(())
}

fn lock(directory: &Path) -> Result<agent_env::FileLock, Failure> {
    data_dir::lock(directory, "stop it, or clone a copy of the directory").map_err(Failure::from)
}
