//! `agent takeover prepare`: rehearses the swap, and records the result in Consul's data directory.

use super::board::Board;
use super::consul::{self, Consul};
use super::invocation::own_binary;
use super::manual::give_to_owner;
use super::{PrepareFlags, ensure, rehearsal, swapped};
use crate::{Failure, Io, flags};
use agent_env::Env;
use agent_local::consul_files::Registrations;
use agent_takeover::plan::{self, Plan};
use agent_types::escape;

pub(super) async fn prepare(
    env: &Env,
    flags: PrepareFlags,
    io: &mut Io<'_>,
) -> Result<String, Failure> {
    let client = flags.consul.api.client(io)?;
    if let Some(node) = consul::swapped_node(&client).await? {
        return Ok(swapped(&node));
    }

    let consul = Consul::find(client, flags.consul.data_dir.as_deref()).await?;
    let prepared = rehearse(env, &consul, flags::on(flags.force), io).await;
    if prepared.is_err() {
        disarm(env, &consul, io).await?;
    }
    prepared
}

async fn rehearse(
    env: &Env,
    consul: &Consul,
    is_forced: bool,
    io: &mut Io<'_>,
) -> Result<String, Failure> {
    let node = &consul.node;
    let directory = &consul.directory;
    let registrations =
        Registrations::read(directory).map_err(Failure::because(&format!("Error on {node}")))?;
    let plan = if consul.is_server {
        Some(consul.plan().await?)
    } else {
        None
    };

    let mut findings = rehearsal::check_host(consul, &own_binary()?).await?;
    if plan.as_ref().is_some_and(Plan::is_leader) {
        rehearsal::check_cluster(consul, &mut findings).await?;
    }
    findings
        .warnings
        .extend_from_slice(registrations.left_out());
    for (kind, findings) in [("Warning", &findings.warnings), ("Error", &findings.errors)] {
        for finding in findings {
            io.warn(escape::lines(&format!("{kind} on {node}: {finding}")));
        }
    }
    ensure(findings.errors.is_empty() || is_forced, || {
        format!(
            "{node} is not ready.\nNext: correct the errors and repeat this command, or accept them with -force."
        )
    })?;

    let role = if let Some(plan) = plan {
        plan.write(env, directory)?;
        let role = if plan.is_leader() {
            "the leader"
        } else {
            "a follower"
        };
        format!("{role} in term {}", plan.term)
    } else {
        let servers: Vec<_> = consul
            .servers()
            .await?
            .iter()
            .map(|server| server.gossip)
            .collect();
        if servers.is_empty() {
            io.warn(format!("No server is visible to this token on {node}: the agent needs retry_join to find the servers after the swap."));
        }
        plan::write_servers(env, directory, &servers)?;
        "a client".to_owned()
    };
    plan::note_rehearsal(env, directory, &findings.errors)?;
    give_to_owner(directory)?;
    Ok(format!(
        "{node} is {role}, and ready with {registrations}.\nNext: when all hosts are ready, run 'agent takeover arm' on each of them."
    ))
}

/// Prevents this host from swapping, and stops the servers from counting it as armed. Unlike `cancel`, this does not need root.
async fn disarm(env: &Env, consul: &Consul, io: &mut Io<'_>) -> Result<(), Failure> {
    let node = &consul.node;
    let may_be_armed = plan::is_rehearsed(&consul.directory);
    let deleted = Board(&consul.client).disarm(node).await;
    plan::forget_rehearsal(env, &consul.directory)?;

    match deleted {
        _ if !may_be_armed => {}
        Ok(()) => io.warn(format!("{node} is now disarmed.")),
        Err(_) => io.warn(format!(
            "The KV key that marks {node} as armed could not be deleted, so the servers may still count this host as armed. If a swap is unfinished, repeat 'agent takeover swap' on all servers. Otherwise run 'agent takeover cancel' on {node}."
        )),
    }
    Ok(())
}
