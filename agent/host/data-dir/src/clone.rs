//! Gives the data directory of a stopped agent a new identity.
//!
//! A change is prepared in `clone.tmp`, and committed by renaming that directory to `clone.new`. Then the former files move into
//! `before-clone-TIME`, and the new ones into their place. After a crash, the directory is therefore unchanged, or [`finish`]
//! completes the change. None of the former files is deleted.

pub mod cluster;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::{OWNER, RAFT, has_raft};
use agent_env::{Env, write_atomic};
use agent_raft::Position;
use uuid::Uuid;

const NODE_ID: &str = "node-id";
const SERF: &str = "serf";

/// Directory that holds the new files while they are written.
const UNFINISHED: &str = "clone.tmp";
/// Directory that holds the new files once they are complete.
const COMMITTED: &str = "clone.new";
/// Directory in [`COMMITTED`] that collects the former files.
const FORMER: &str = "former";
/// Prefix of the final name of the directory with the former files. A timestamp follows.
pub const BEFORE_CLONE: &str = "before-clone-";

/// The role that a directory has after the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The only voter of the cluster with this id, keeping the directory's current state.
    Voter(Uuid),
    /// A server without data that can only join the cluster with this id.
    EmptyServer(Uuid),
    /// An agent that belongs to no cluster.
    Unbound,
}

/// Whether an agent has used this directory.
pub fn is_used(directory: &Path) -> bool {
    let names = [NODE_ID, RAFT, COMMITTED];
    names.iter().any(|name| directory.join(name).exists())
}

/// Position of the last Raft log entry; `None` if there is none.
pub async fn last_entry(env: &Env, directory: &Path) -> io::Result<Option<Position>> {
    if has_raft(directory) {
        agent_raft::clone::last_entry(env, &directory.join(RAFT)).await
    } else {
        Ok(None)
    }
}

/// Writes the files of a new identity next to the current files. The current files stay in effect until [`commit`].
pub async fn prepare(env: &Env, directory: &Path, role: Role) -> io::Result<()> {
    let new = directory.join(UNFINISHED);
    if new.exists() {
        fs::remove_dir_all(&new)?;
    }
    fs::create_dir_all(new.join(FORMER))?;
    let node_id = env.random.uuid();
    let raft = new.join(RAFT);
    match role {
        Role::Voter(cluster) => {
            let from = directory.join(RAFT);
            agent_raft::clone::write_voter(env, &from, &raft, cluster, node_id).await?;
        }
        Role::EmptyServer(cluster) => drop(agent_raft::clone::write_empty(env, &raft, cluster)?),
        Role::Unbound => {}
    }
    let text = node_id.to_string();
    write_atomic(&*env.disk, &new.join(NODE_ID), text.as_bytes())
}

/// Activates the files that [`prepare`] has written.
pub fn commit(env: &Env, directory: &Path) -> io::Result<()> {
    rename(env, &directory.join(UNFINISHED), &directory.join(COMMITTED))?;
    finish(env, directory)
}

/// Completes a committed change, if there is one.
pub fn finish(env: &Env, directory: &Path) -> io::Result<()> {
    let new = directory.join(COMMITTED);
    if !new.exists() {
        return Ok(());
    }
    let former = new.join(FORMER);
    if former.exists() {
        for name in identity_files(env, directory)? {
            let to = former.join(&name);
            fs::create_dir_all(to.parent().unwrap_or(&former))?;
            rename(env, &directory.join(name), &to)?;
        }
        let name = format!("{BEFORE_CLONE}{}", env.clock.unix_ms());
        rename(env, &former, &directory.join(name))?;
    }
    for name in env.disk.read_dir(&new)? {
        rename(env, &new.join(&name), &directory.join(name))?;
    }
    fs::remove_dir(new)?;
    env.disk.sync_dir(directory)
}

/// Relative paths of the files with the agent's identity and its known members. Gossip keyrings are excluded.
fn identity_files(env: &Env, directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files: Vec<PathBuf> = [RAFT, NODE_ID, OWNER].map(PathBuf::from).into();
    if directory.join(SERF).exists() {
        let names = env.disk.read_dir(&directory.join(SERF))?;
        let paths = names.iter().map(|name| Path::new(SERF).join(name));
        files.extend(paths.filter(|path| path.extension().is_none_or(|end| end != "keyring")));
    }
    files.retain(|name| directory.join(name).exists());
    Ok(files)
}

/// Renames a file or directory, and syncs so that the rename survives a crash.
pub fn rename(env: &Env, from: &Path, to: &Path) -> io::Result<()> {
    env.disk.rename(from, to)?;
    let mut parents = [to, from].into_iter().filter_map(Path::parent);
    parents.try_for_each(|parent| env.disk.sync_dir(parent))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: [&str; 5] = [
        "raft/identity.json",
        "node-id",
        "owner",
        "serf/local.snapshot",
        "serf/remote.snapshot",
    ];

    /// The renames of a commit, in their order.
    fn renames() -> Vec<(String, String)> {
        let aside = [RAFT, NODE_ID, OWNER, OLD[3], OLD[4]];
        let aside = aside.map(|name| (name.to_owned(), format!("{COMMITTED}/{FORMER}/{name}")));
        let back = [NODE_ID, RAFT].map(|name| (format!("{COMMITTED}/{name}"), name.to_owned()));
        let mut all = vec![(UNFINISHED.to_owned(), COMMITTED.to_owned())];
        all.extend(aside);
        all.push((format!("{COMMITTED}/{FORMER}"), format!("{BEFORE_CLONE}1")));
        all.extend(back);
        all
    }

    #[tokio::test]
    async fn interrupted_identity_change_is_completed_after_a_crash_at_any_step() {
        let env = Env::real();
        let id = Uuid::from_u128(7);
        for done in 1..=renames().len() {
            let temporary = tempfile::tempdir().unwrap();
            let dir = temporary.path();
            for name in OLD.into_iter().chain(["serf/local.keyring"]) {
                fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
                fs::write(dir.join(name), "old").unwrap();
            }
            prepare(&env, dir, Role::EmptyServer(id)).await.unwrap();
            for (from, to) in renames().into_iter().take(done) {
                fs::create_dir_all(dir.join(&to).parent().unwrap()).unwrap();
                fs::rename(dir.join(from), dir.join(to)).unwrap();
            }
            finish(&env, dir).unwrap();
            let names = env.disk.read_dir(dir).unwrap();
            assert_eq!(names[1..], [NODE_ID, RAFT, SERF], "after {done}");
            for name in OLD {
                assert_eq!(fs::read(dir.join(&names[0]).join(name)).unwrap(), b"old");
            }
            assert_eq!(crate::cluster(dir), Some(id), "after {done}");
            assert_ne!(fs::read(dir.join(NODE_ID)).unwrap(), b"old");
            let kept = env.disk.read_dir(&dir.join(SERF)).unwrap();
            assert_eq!(kept, ["local.keyring"]);
        }
    }
}
