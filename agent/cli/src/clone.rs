//! `agent clone`: turns copied data directories into a new cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use uuid::Uuid;

use super::{CommandResult, Failure, Io};
use agent_data_dir as data_dir;
use agent_data_dir::clone::{BEFORE_CLONE, Role};
use agent_env::Env;
use agent_raft::Position;

/// Turns copies of the data directories of a cluster into a new cluster with the same data, a new
/// cluster ID, and no record of the original's agents. The server with the most complete log
/// becomes the only voter; the others join it as new servers. Nothing is deleted.
#[derive(Args)]
pub(crate) struct Flags {
    /// Copied data directories of stopped servers and clients
    #[arg(value_name = "DIRECTORY...")]
    directories: Vec<PathBuf>,
}

/// A directory with Raft log entries.
#[derive(Clone, Copy)]
struct Source<'a> {
    directory: &'a Path,
    cluster: Uuid,
    last: Position,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let directories = flags.directories;
    check_directories(&directories)?;
    let locks = directories.iter().map(|directory| lock(directory));
    let _locks = locks.collect::<Result<Vec<_>, _>>()?;

    let env = Env::real();
    let source = most_complete(&env, &directories).await?;
    let cluster = env.random.uuid();
    let role = |directory: &Path| match source {
        Some(source) if source.directory == directory => Role::Voter(cluster),
        Some(_) if data_dir::has_raft(directory) => Role::EmptyServer(cluster),
        _ => Role::Unbound,
    };

    let mut plan: Vec<_> = directories.iter().map(|path| (path, role(path))).collect();
    // Commit the voter's directory last, so that a rerun after a crash still selects the same directory as the voter.
    plan.sort_by_key(|(_, role)| matches!(role, Role::Voter(_)));
    for (directory, role) in &plan {
        let prepared = data_dir::clone::prepare(&env, directory, *role).await;
        prepared.map_err(failed(directory, "no directory was changed"))?;
    }
    for (directory, _) in &plan {
        let committed = data_dir::clone::commit(&env, directory);
        committed.map_err(failed(directory, "fix this and run the command again"))?;
    }

    if let Some(Source { cluster: from, .. }) = source {
        writeln!(io.out, "Cloned cluster {from} as cluster {cluster}")?;
    }
    for (directory, role) in plan.iter().rev() {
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

/// Selects the directory with the most complete log, comparing the term and then the index of the last entry. By Raft's rules,
/// that log has every entry that any of the other servers knows to be committed. The first directory wins a tie.
async fn most_complete<'a>(
    env: &Env,
    directories: &'a [PathBuf],
) -> Result<Option<Source<'a>>, Failure> {
    let mut best: Option<Source<'_>> = None;
    for directory in directories {
        let finished = data_dir::clone::finish(env, directory);
        finished.map_err(failed(directory, "fix this and run the command again"))?;
        let last = data_dir::clone::last_entry(env, directory).await;
        let remedy =
            "move the raft subdirectory aside, so that the clone uses the other data directories";
        let Some(last) = last.map_err(failed(directory, remedy))? else {
            continue;
        };
        let unknown = || std::io::Error::other("raft/identity.json names no cluster");
        let cluster = data_dir::cluster(directory).ok_or_else(unknown);
        let cluster = cluster.map_err(failed(directory, remedy))?;
        if let Some(other) = best.filter(|other| other.cluster != cluster) {
            return Err(Failure::Message(format!(
                "{} belongs to cluster {}, and {} to cluster {cluster}: all directories must belong to the same cluster",
                other.directory.display(),
                other.cluster,
                directory.display()
            )));
        }
        if best.is_none_or(|best| best.last < last) {
            best = Some(Source {
                directory,
                cluster,
                last,
            });
        }
    }
    Ok(best)
}

fn failed(directory: &Path, remedy: &'static str) -> impl FnOnce(std::io::Error) -> Failure {
    let shown = directory.display().to_string();
    move |error| Failure::Message(format!("cannot clone {shown}: {error}; {remedy}"))
}
