//! `agent takeover`: replaces Consul in its own data directories.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use clap::{Parser, ValueEnum};

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io, command, flags};
use agent_data_dir as data_dir;
use agent_data_dir::takeover::consul_raft::ConsulRaft;
use agent_data_dir::takeover::plan::{self, Fence, Plan};
use agent_data_dir::takeover::{self, CANCEL, FORMER, probe};
use agent_env::Env;
use agent_local::consul_files::Registrations;
use consul::Consul;

mod consul;

/// Most snapshots that are taken until one has everything. Writes may still be on their way at the first.
const ATTEMPTS_MAX: usize = 5;

#[derive(Clone, Copy, ValueEnum)]
enum Command {
    /// Checks a running Consul agent, and prepares its data directory
    Prepare,
    /// Saves the last snapshot on Consul's leader, and proves that it lacks no write
    Save,
    /// Gives the data directory of a stopped agent back to Consul
    Undo,
}

/// Run this on the machine of the Consul agent, as its user or as root, with a management token. The order is: 'prepare' on
/// all agents, replace Consul on the followers, 'save' on the leader, replace Consul there and on the clients.
#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Data directory of the agent [default: the one that it reports]
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

/// Gives the data directory of a stopped agent back to Consul: with today's services, checks and maintenance, and on a
/// server with the Raft data from before the takeover.
#[derive(Parser)]
struct UndoFlags {
    /// Data directory of the agent
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Proceed although the new cluster has formed, whose writes Consul lacks
    #[arg(long)]
    force: Option<bool>,
}

/// Runs the command.
pub(super) async fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let (command, args) = command::parse("takeover", args)?;
    let env = Env::real();
    match command {
        Command::Prepare => prepare(&env, &connect("takeover prepare", args, io).await?, io).await,
        Command::Save => save(&env, &connect("takeover save", args, io).await?, io).await,
        Command::Undo => undo(&env, flags::parse("takeover undo", args)?, io).await,
    }
}

async fn connect(name: &'static str, args: &[String], io: &mut Io<'_>) -> Result<Consul, Failure> {
    let flags: Flags = flags::parse(name, args)?;
    Consul::find(flags.api.client(io)?, flags.data_dir.as_deref()).await
}

async fn prepare(env: &Env, consul: &Consul, io: &mut Io<'_>) -> CommandResult {
    let (node, directory) = (&consul.node, &consul.directory);
    let registrations = Registrations::read(directory).map_err(takeover::Error::from)?;
    if !consul.is_server {
        let servers = consul.servers().await?;
        if servers.is_empty() {
            io.warn(format!("{node} shows no server to this token: it needs retry_join to find them after the swap."));
        }
        plan::write_servers(env, directory, &servers)?;
        give_to_owner(directory, &[FORMER])?;
        writeln!(
            io.out,
            "{node} is a client, and ready with {registrations}."
        )?;
        return Ok(0);
    }
    if takeover::has_former_raft(directory) {
        return Err(Failure::Message(format!(
            "{} has Raft data from an earlier takeover: move it elsewhere first.",
            directory.join(FORMER).display()
        )));
    }
    let plan = consul.plan().await?;
    if raft_of(consul)?.term()? != plan.term {
        return Err(consul::electing());
    }
    let role = if plan.is_leader() {
        let (_, mut snapshot) = consul.snapshot().await?;
        if let Some(primary) = &consul.primary {
            snapshot
                .left_out
                .retain(|item| item.kind != "ConnectCAConfig");
            io.warn(format!(
                "Swap the primary datacenter {primary} first, and name its servers in retry_join_wan here. Until this datacenter reaches them, it signs no certificates for the mesh or auto_encrypt."
            ));
        }
        for item in snapshot.left_out.iter().filter(|item| item.is_loss()) {
            io.warn(format!("Not supported: {item}"));
        }
        "the leader"
    } else {
        "a follower"
    };
    plan.write(env, directory)?;
    give_to_owner(directory, &[FORMER])?;
    writeln!(
        io.out,
        "{node} is {role} in term {}, and ready with {registrations}.",
        plan.term
    )?;
    Ok(0)
}

async fn save(env: &Env, consul: &Consul, io: &mut Io<'_>) -> CommandResult {
    let (node, directory) = (&consul.node, &consul.directory);
    let Some(mut plan) = Plan::read(directory)?.filter(Plan::is_leader) else {
        return Err(Failure::Message(format!(
            "{node} was not prepared as the leader: run this command on the server that 'agent takeover prepare' has named."
        )));
    };
    probe::waiting_followers(env, &plan).await?;
    let unproven = |why: &str| Failure::Message(format!("{why}. {CANCEL}"));
    for _ in 0..ATTEMPTS_MAX {
        let (archive, snapshot) = consul.snapshot().await.map_err(|failure| match failure {
            Failure::Message(why) => unproven(&why),
            other => other,
        })?;
        let peers = consul.peers().await?;
        if let Some(new) = peers
            .iter()
            .find(|peer| plan.servers().all(|known| known.id != peer.id))
        {
            return Err(unproven(&format!(
                "Server {} has joined since 'agent takeover prepare'",
                new.node
            )));
        }
        // Before the indexes are read, so that the fingerprint covers no entry that they do not.
        let fence = if peers.iter().any(|peer| peer.voter && peer.id != plan.own) {
            Fence::NoQuorum
        } else {
            Fence::SameLog(raft_of(consul)?.fingerprint()?)
        };
        let (index, raft) = (snapshot.about.index, consul.raft().await?);
        let needed = match fence {
            // After a restart, Consul applies its log only once it has a quorum.
            Fence::NoQuorum if raft.commit_index == 0 => {
                return Err(unproven(&format!(
                    "Consul has restarted on {node}, so its snapshot may lack writes"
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
        give_to_owner(directory, &[FORMER])?;
        let proof = match fence {
            Fence::NoQuorum => "Consul has no quorum, and accepts no more",
            Fence::SameLog(_) => "If Consul accepts another, this agent will refuse to start",
        };
        writeln!(
            io.out,
            "Saved all writes up to index {index}. {proof}.\nNext: replace Consul on {node} and on the clients."
        )?;
        return Ok(0);
    }
    Err(unproven(
        "Consul still accepts writes: stop what writes to it, and try again",
    ))
}

async fn undo(env: &Env, flags: UndoFlags, io: &mut Io<'_>) -> CommandResult {
    let Some(directory) = flags.data_dir.filter(|path| path.is_dir()) else {
        return Err(Failure::Usage(
            "-data-dir must name the agent's data directory".to_owned(),
        ));
    };
    let _lock = data_dir::lock(&directory, "stop it first").map_err(Failure::from)?;
    give_to_owner(&directory, &["agent.lock"])?;
    if takeover::has_former_raft(&directory) && !flags::on(flags.force) {
        let has_formed = takeover::may_have_writes(env, &directory).await;
        give_to_owner(&directory, &[data_dir::RAFT])?;
        if has_formed {
            let text = "The new cluster has formed, and Consul's data lacks its writes. Follow \"Go back\" in docs/start/migration.md, which copies them and adds -force.";
            return Err(Failure::Message(text.to_owned()));
        }
    }
    let aside = takeover::undo(env, &directory)?;
    give_to_owner(&directory, &["services", "checks"])?;
    if let Some(aside) = aside {
        writeln!(
            io.out,
            "Moved this agent's Raft data to {}.",
            aside.display()
        )?;
    }
    writeln!(io.out, "Next: start Consul on {}.", directory.display())?;
    Ok(0)
}

fn raft_of(consul: &Consul) -> Result<ConsulRaft, Failure> {
    ConsulRaft::find(&consul.directory).ok_or_else(|| {
        let directory = consul.directory.display();
        Failure::Message(format!(
            "{directory} has no Raft data of Consul: copy the data with 'agent migrate' instead."
        ))
    })
}

/// Gives the files that root has written below these names to the agent's user, who owns the node ID.
fn give_to_owner(directory: &Path, names: &[&str]) -> Result<(), Failure> {
    fn give(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
        let found = fs::symlink_metadata(path)?;
        if found.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), owner))?;
        }
        // A hard link may lead to a file outside of the directory.
        if found.uid() != owner.uid() && (found.is_dir() || found.nlink() == 1) {
            lchown(path, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(())
    }
    let Ok(owner) = fs::metadata(directory.join("node-id")).or_else(|_| fs::metadata(directory))
    else {
        return Ok(());
    };
    let paths = names.iter().map(|name| directory.join(name));
    let given = paths
        .filter(|path| path.exists())
        .try_for_each(|path| give(&path, &owner));
    given.map_err(Failure::because(
        "Error giving the new files to the agent's user",
    ))
}

impl From<takeover::Error> for Failure {
    fn from(error: takeover::Error) -> Self {
        Self::Message(format!("Error: {error}"))
    }
}
