//! The steps that work on a data directory and need no service manager: `save` and `undo`.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

use crate::consul::Consul;
use crate::{Error, with_next};
use agent_client::Client;
use agent_data_dir as data_dir;
use agent_env::Env;
use agent_takeover::consul_raft::ConsulRaft;
use agent_takeover::plan::{self, Fence, Plan};
use agent_takeover::{self as takeover, CANCEL, FORMER, probe};

/// Maximum number of attempts to take a snapshot that contains all writes. Writes may still be in flight during the first
/// attempt.
const ATTEMPTS_MAX: usize = 5;

/// Saves the last snapshot of Consul's leader, which `client` queries. `data_dir` overrides the directory that Consul reports.
pub async fn save(client: Client, data_dir: Option<&Path>) -> Result<String, Error> {
    let env = &Env::real();
    let consul = &Consul::find(client, data_dir).await?;
    let node = &consul.node;
    let Some(plan) = Plan::read(&consul.directory)?.filter(Plan::is_leader) else {
        return Err(Error::Refused(format!(
            "{node} was not prepared as the leader: run this command on the server that 'agent takeover prepare' has named."
        )));
    };
    let saved = save_snapshot(env, consul, plan).await;
    let (index, fence) = saved.map_err(with_next(&format!(
        "correct that, and repeat this command. {CANCEL}"
    )))?;
    let proof = match fence {
        Fence::NoQuorum => "Consul has no quorum, and accepts no more writes",
        Fence::SameLog(_) => "If Consul accepts another write, this agent will refuse to start",
    };
    Ok(format!(
        "Saved all writes up to index {index}. {proof}.\nNext: replace Consul on {node} and on the clients."
    ))
}

/// Stores a snapshot of Consul's leader. Returns its index, and the proof that it contains all writes.
pub(crate) async fn save_snapshot(
    env: &Env,
    consul: &Consul,
    mut plan: Plan,
) -> Result<(u64, Fence), Error> {
    let node = &consul.node;
    let directory = &consul.directory;
    plan.fenced_by = probe::waiting_followers(env, &plan)
        .await?
        .into_keys()
        .collect();
    for _ in 0..ATTEMPTS_MAX {
        let (archive, snapshot) = consul.snapshot().await?;
        let peers = consul.peers().await?;
        if let Some(new) = peers
            .iter()
            .find(|peer| plan.servers().all(|known| known.id != peer.id))
        {
            return Err(Error::Refused(format!(
                "Server {} has joined since the takeover began",
                new.node
            )));
        }

        // Take the fingerprint of the log before reading the Raft indexes, so that the indexes cover every entry that the
        // fingerprint covers.
        let fence = if peers.iter().any(|peer| peer.voter && peer.id != plan.own) {
            Fence::NoQuorum
        } else {
            Fence::SameLog(raft_of(directory)?.fingerprint()?)
        };
        let index = snapshot.about.index;
        let raft = consul.raft().await?;
        let needed = match fence {
            // A commit index of 0 means that Consul has restarted. It then applies its log only once it has a quorum again.
            Fence::NoQuorum if raft.commit_index == 0 => {
                return Err(Error::Refused(format!(
                    "Consul has restarted on {node}, so its snapshot may lack writes, and the swap must be cancelled"
                )));
            }
            Fence::NoQuorum => raft.commit_index,
            Fence::SameLog(_) => raft.last_index,
        };
        if index < needed {
            continue;
        }

        plan.saved = Some(fence);
        plan::write_snapshot(env, directory, &archive)?;
        plan.write(env, directory)?;
        give_to_owner(directory)?;
        return Ok((index, fence));
    }
    Err(Error::Refused(
        "Consul still accepts writes: stop the applications that write to it".to_owned(),
    ))
}

/// Gives the data directory of a stopped agent back to Consul. `is_forced` accepts that Consul lacks the new cluster's writes.
pub async fn undo(directory: &Path, is_forced: bool) -> Result<String, Error> {
    let env = &Env::real();
    let _lock = data_dir::lock(directory, "stop it first")?;
    give_to_owner(directory)?;
    if takeover::has_former_raft(directory) && !is_forced {
        let has_formed = takeover::may_have_writes(env, directory).await;
        give_to_owner(directory)?;
        if has_formed {
            let text = "The new cluster has formed, and may have writes that Consul's data lacks. Use 'agent takeover back', or copy these writes as docs/start/migration.md describes and add -force.";
            return Err(Error::Refused(text.to_owned()));
        }
    }
    let aside = takeover::undo(env, directory)?;
    give_to_owner(directory)?;

    let next = format!("Next: start Consul on {}.", directory.display());
    Ok(match aside {
        Some(aside) => format!(
            "Moved this agent's Raft data to {}.\n{next}",
            aside.display()
        ),
        None => next,
    })
}

pub(crate) fn raft_of(directory: &Path) -> Result<ConsulRaft, Error> {
    ConsulRaft::find(directory).ok_or_else(|| {
        let directory = directory.display();
        Error::Refused(format!(
            "{directory} has no Raft data of Consul: copy the data with 'agent migrate' instead."
        ))
    })
}

/// Changes the owner of the files that root has written to the agent's user, which is the owner of the gossip data.
pub(crate) fn give_to_owner(directory: &Path) -> Result<(), Error> {
    fn give(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
        let found = fs::symlink_metadata(path)?;
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                match give(&entry?.path(), owner) {
                    // A running agent may remove files concurrently.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    given => given?,
                }
            }
        }
        // Skip files with several hard links, because they may also be files outside this directory.
        if found.uid() != owner.uid() && (found.is_dir() || found.nlink() == 1) {
            lchown(path, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(())
    }
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let Ok(owner) = fs::metadata(directory.join("serf")).or_else(|_| fs::metadata(directory))
    else {
        return Ok(());
    };
    let names = [FORMER, data_dir::RAFT, "agent.lock", "services", "checks"];
    let paths = names.iter().map(|name| directory.join(name));
    let given = paths
        .filter(|path| path.exists())
        .try_for_each(|path| give(&path, &owner));
    given.map_err(Error::because(
        "Error giving the new files to the agent's user",
    ))
}
