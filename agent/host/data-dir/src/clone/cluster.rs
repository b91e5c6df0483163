//! Turns the copied data directories of a cluster into a new cluster.

use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::Role;
use agent_env::Env;
use agent_raft::Position;

/// The remedy for a failure after which some directories may have changed.
const REPEAT: &str = "fix this and run the command again";

/// The result of a clone.
pub struct Cloned<'a> {
    /// ID of the new cluster.
    pub cluster: Uuid,
    /// The directory whose data the new cluster has. `None` if no directory has log entries.
    pub source: Option<Source<'a>>,
    /// The new role of each directory, with the voter last.
    pub roles: Vec<(&'a PathBuf, Role)>,
}

/// A directory with Raft log entries.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    directory: &'a Path,
    /// ID of the original cluster.
    pub cluster: Uuid,
    /// The last entry of the log.
    pub last: Position,
}

/// Why the directories cannot be cloned.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("cannot clone {directory}: {source}; {remedy}")]
    Directory {
        directory: PathBuf,
        source: io::Error,
        remedy: &'static str,
    },
    #[error(
        "{} belongs to cluster {}, and {} to cluster {}: all directories must belong to the same cluster",
        .0[0].0.display(), .0[0].1, .0[1].0.display(), .0[1].1
    )]
    DifferentClusters([(PathBuf, Uuid); 2]),
}

/// Gives each directory a new identity. The one with the most complete log becomes the only voter. The caller holds the locks.
pub async fn clone<'a>(env: &Env, directories: &'a [PathBuf]) -> Result<Cloned<'a>, Error> {
    let source = most_complete(env, directories).await?;
    let cluster = env.random.uuid();
    let role = |directory: &Path| match source {
        Some(source) if source.directory == directory => Role::Voter(cluster),
        Some(_) if crate::has_raft(directory) => Role::EmptyServer(cluster),
        _ => Role::Unbound,
    };

    let mut roles: Vec<_> = directories.iter().map(|path| (path, role(path))).collect();
    // Commit the voter's directory last, so that a rerun after a crash still selects the same directory as the voter.
    roles.sort_by_key(|(_, role)| matches!(role, Role::Voter(_)));
    for (directory, role) in &roles {
        let prepared = super::prepare(env, directory, *role).await;
        prepared.map_err(failed(directory, "no directory was changed"))?;
    }
    for (directory, _) in &roles {
        super::commit(env, directory).map_err(failed(directory, REPEAT))?;
    }
    Ok(Cloned {
        cluster,
        source,
        roles,
    })
}

/// Selects the directory with the most complete log, comparing the term and then the index of the last entry. By Raft's rules,
/// that log has every entry that any of the other servers knows to be committed. The first directory wins a tie.
async fn most_complete<'a>(
    env: &Env,
    directories: &'a [PathBuf],
) -> Result<Option<Source<'a>>, Error> {
    let mut best: Option<Source<'_>> = None;
    for directory in directories {
        let finished = super::finish(env, directory);
        finished.map_err(failed(directory, REPEAT))?;
        let last = super::last_entry(env, directory).await;
        let remedy =
            "move the raft subdirectory aside, so that the clone uses the other data directories";
        let Some(last) = last.map_err(failed(directory, remedy))? else {
            continue;
        };
        let unknown = || io::Error::other("raft/identity.json names no cluster");
        let cluster = crate::cluster(directory).ok_or_else(unknown);
        let cluster = cluster.map_err(failed(directory, remedy))?;
        if let Some(other) = best.filter(|other| other.cluster != cluster) {
            return Err(Error::DifferentClusters([
                (other.directory.to_owned(), other.cluster),
                (directory.clone(), cluster),
            ]));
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

fn failed(directory: &Path, remedy: &'static str) -> impl FnOnce(io::Error) -> Error {
    let directory = directory.to_owned();
    move |source| Error::Directory {
        directory,
        source,
        remedy,
    }
}
