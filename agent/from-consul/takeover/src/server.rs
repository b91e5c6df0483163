//! Replaces the Raft data of a Consul server. The leader gets the state from Consul's last snapshot. A follower gets an empty
//! log, and an identity that can only join the new cluster.

use std::fs;
use std::io;
use std::path::Path;

use super::consul_raft::{BOLT_DB, ConsulRaft};
use super::plan::{self, Fence, Plan};
use super::{Error, FORMER, awaited, failed, has_former_raft, probe, rename};
use agent_config::Config;
use agent_data_dir::RAFT;
use agent_data_dir::consul_snapshot;
use agent_env::Env;
use agent_state::{Command, Outcome, RestoreCommand, Stamped, Store};

/// Directory with the new Raft data, until it replaces Consul's.
pub(super) const UNFINISHED: &str = "raft.takeover";

/// Returns the takeover plan if the directory has Consul Raft data that still must be replaced. Also completes an interrupted
/// replacement.
pub(super) fn pending_plan(env: &Env, directory: &Path) -> Result<Option<Plan>, Error> {
    let new = directory.join(UNFINISHED);
    let raft = directory.join(RAFT);
    if new.exists() && !raft.exists() && has_former_raft(directory) {
        rename(env, &new, &raft)?;
    }
    if ConsulRaft::find(directory).is_none() {
        return Ok(None);
    }
    match Plan::read(directory)? {
        None if agent_data_dir::cluster(directory).is_some() => {
            tracing::warn!(
                target: "agent",
                "{} also has the Raft data of a Consul server, which is not used: docs/start/migration.md shows how to bring data over",
                raft.display()
            );
            Ok(None)
        }
        None => Err(Error::NotPrepared(directory.to_owned())),
        plan => Ok(plan),
    }
}

/// Checks that the last snapshot lacks no write, as far as this server can tell, and replaces the Raft data.
pub(super) async fn replace_raft(env: &Env, config: &Config, plan: &Plan) -> Result<(), Error> {
    let directory = &config.data_dir;
    let consul =
        ConsulRaft::find(directory).ok_or_else(|| Error::NotPrepared(directory.clone()))?;
    let _lock = consul.lock()?;
    let new = directory.join(UNFINISHED);
    if new.exists() {
        fs::remove_dir_all(&new).map_err(failed("remove", &new))?;
    }

    if plan.is_leader() && !plan.has_formed {
        write_leader(env, directory, plan, &consul).await?;
    } else {
        if !plan.has_formed {
            check_term(env, plan, consul.term()?).await?;
            tracing::info!(target: "agent", "waiting for the data of Consul's leader {}", plan.leader.name);
        }
        agent_raft::clone::write_empty(env, &new, plan.cluster()).map_err(failed("write", &new))?;
    }

    // Create a directory named like Consul's log file, so that Consul cannot start here. Otherwise it would start without data,
    // and could form a cluster.
    let guarded = fs::create_dir(new.join(BOLT_DB)).and_then(|()| env.disk.sync_dir(&new));
    guarded.map_err(failed("write", &new))?;
    rename(
        env,
        &directory.join(RAFT),
        &directory.join(FORMER).join(RAFT),
    )?;
    rename(env, &new, &directory.join(RAFT))
}

/// Checks that this follower has not helped to elect a later Consul leader. `found` is the term in its Consul Raft data.
///
/// A follower on which Consul is replaced late starts elections once the leader has lost its quorum, which raises its term. None
/// of these elections can have succeeded if enough other followers stopped Consul in the plan's term.
pub async fn check_term(env: &Env, plan: &Plan, found: u64) -> Result<(), Error> {
    if found == plan.term || probe::others_block_elections(env, plan).await {
        return Ok(());
    }
    Err(Error::Election {
        prepared: plan.term,
        found,
        leader: plan.leader.name.clone(),
    })
}

async fn write_leader(
    env: &Env,
    directory: &Path,
    plan: &Plan,
    consul: &ConsulRaft,
) -> Result<(), Error> {
    match plan.saved {
        None => return Err(Error::NotSaved),
        Some(Fence::SameLog(saved)) if consul.fingerprint()? != saved => {
            return Err(Error::Written);
        }
        Some(_) => {}
    }
    let store = first_state(&plan::read_snapshot(directory)?, env.clock.unix_ms());
    let store = store.map_err(failed("convert the snapshot in", &directory.join(FORMER)))?;
    // Probe the followers again, because they may have gone back to Consul since the snapshot was saved.
    let followers = probe::waiting_followers(env, plan).await?;
    if !plan.fenced_by.iter().all(|id| followers.contains_key(id)) {
        return Err(Error::NotSaved);
    }
    let new = directory.join(UNFINISHED);
    let own = probe::peer(&plan.leader);
    let written =
        agent_raft::clone::write_founder(env, &new, plan.cluster(), store, own, followers);
    written.await.map_err(failed("write", &new))
}

/// The initial state of the new cluster. It is restored at the index after Consul's last one, so that no query returns a lower
/// index than it did in Consul.
pub fn first_state(archive: &[u8], unix_ms: u64) -> io::Result<Store> {
    let snapshot = consul_snapshot::read(archive).map_err(io::Error::other)?;
    for item in snapshot.left_out.iter().filter(|item| item.is_loss()) {
        tracing::warn!(target: "agent", %item, "Not restored from the Consul snapshot");
    }

    let bytes = bytes::Bytes::from(snapshot.store.encode());
    let id = uuid::Uuid::nil();
    let crc32c = crc32c::crc32c(&bytes);
    let restore = [
        RestoreCommand::Part {
            id,
            number: 0,
            bytes,
        },
        RestoreCommand::Commit {
            id,
            parts: 1,
            crc32c,
        },
    ];

    let marks = awaited::marks(&snapshot.store, unix_ms);
    let index = snapshot.about.index + 1;
    drop(snapshot);
    let mut store = Store::default();
    for command in restore.into_iter().map(Command::Restore).chain(marks) {
        if let Outcome::Error { text, .. } = store.apply(index, &Stamped { unix_ms, command }) {
            return Err(io::Error::other(text));
        }
    }
    Ok(store)
}
