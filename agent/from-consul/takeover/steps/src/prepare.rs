//! `agent takeover prepare`: rehearses the swap, and records the result in Consul's data directory.

use std::path::Path;

use crate::board::Board;
use crate::consul::{self, Consul};
use crate::invocation::own_binary;
use crate::manual::give_to_owner;
use crate::{Error, Observer, ParseFlags, ensure, rehearsal, swapped};
use agent_client::Client;
use agent_env::Env;
use agent_local::consul_files::Registrations;
use agent_takeover::plan::{self, Plan};
use agent_types::escape;

/// Rehearses the swap on the host of the Consul agent that `client` queries. A failure disarms the host.
///
/// `data_dir` overrides the directory that Consul reports. `is_forced` accepts the errors that the rehearsal finds.
pub async fn prepare(
    client: Client,
    data_dir: Option<&Path>,
    is_forced: bool,
    parse_flags: ParseFlags,
    observer: &mut dyn Observer,
) -> Result<String, Error> {
    let env = &Env::real();
    if let Some(node) = consul::swapped_node(&client).await? {
        return Ok(swapped(&node));
    }

    let consul = Consul::find(client, data_dir).await?;
    let prepared = rehearse(env, &consul, is_forced, parse_flags, observer).await;
    if prepared.is_err() {
        disarm(env, &consul, observer).await?;
    }
    prepared
}

async fn rehearse(
    env: &Env,
    consul: &Consul,
    is_forced: bool,
    parse_flags: ParseFlags,
    observer: &mut dyn Observer,
) -> Result<String, Error> {
    let node = &consul.node;
    let directory = &consul.directory;
    let registrations =
        Registrations::read(directory).map_err(Error::because(&format!("Error on {node}")))?;
    let plan = if consul.is_server {
        Some(consul.plan().await?)
    } else {
        None
    };

    let mut findings = rehearsal::check_host(consul, &own_binary()?, parse_flags).await?;
    if plan.as_ref().is_some_and(Plan::is_leader) {
        rehearsal::check_cluster(consul, &mut findings).await?;
    }
    findings
        .warnings
        .extend_from_slice(registrations.left_out());
    for (kind, findings) in [("Warning", &findings.warnings), ("Error", &findings.errors)] {
        for finding in findings {
            observer.warn(&escape::lines(&format!("{kind} on {node}: {finding}")));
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
            observer.warn(&format!("No server is visible to this token on {node}: the agent needs retry_join to find the servers after the swap."));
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
async fn disarm(env: &Env, consul: &Consul, observer: &mut dyn Observer) -> Result<(), Error> {
    let node = &consul.node;
    let may_be_armed = plan::is_rehearsed(&consul.directory);
    let deleted = Board(&consul.client).disarm(node).await;
    plan::forget_rehearsal(env, &consul.directory)?;

    match deleted {
        _ if !may_be_armed => {}
        Ok(()) => observer.warn(&format!("{node} is now disarmed.")),
        Err(_) => observer.warn(&format!(
            "The KV key that marks {node} as armed could not be deleted, so the servers may still count this host as armed. If a swap is unfinished, repeat 'agent takeover swap' on all servers. Otherwise run 'agent takeover cancel' on {node}."
        )),
    }
    Ok(())
}
