//! `agent takeover swap` on a server. The servers wait for each other, the followers swap, and then the leader saves its data and
//! swaps.

use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;

use crate::board::Board;
use crate::consul::{Consul, swapped_node};
use crate::fallback::Baseline;
use crate::host::{Host, Mode, POLL_INTERVAL, Phase, retry};
use crate::invocation::own_binary;
use crate::{Error, Step, arm, back, ensure, manual, names, rehearsal, swapped, with_next};
use agent_client::Client;
use agent_local::consul_files::Registrations;
use agent_takeover::plan::{self, Fence, Plan};
use agent_takeover::progress::{self, Greeting, Seen};
use agent_takeover::{self as takeover, probe};
use agent_types::escape;

/// How long the command waits for the armed clients before it lists those that have not joined.
const CLIENTS_TIME_MAX: Duration = Duration::from_secs(15);

const REPEAT_OR_CANCEL: &str = "repeat 'agent takeover swap' on all servers at once, or run 'agent takeover cancel' on all of them.";

/// In older versions of Consul, a new leader of a secondary datacenter steps down unless it can fetch the primary's CA roots. It
/// skips that request only if it knows no server of the primary.
const RESTART_SECONDARY: &str = "If Consul keeps logging 'failed to establish leadership', it needs a restart: see \"Secondary datacenters\" in docs/start/migration.md.";

/// Replaces Consul with this binary. On a client, does what an armed client does by itself.
pub async fn swap(step: &Step) -> Result<String, Error> {
    let binary = own_binary()?;
    let mut host = match Host::open(step).await? {
        Some(host) => host,
        None => {
            // The host may already be swapped although it has no takeover record, because the last step of the migration guide
            // deletes the record.
            if let Ok(Some(node)) = swapped_node(&step.client).await {
                return Ok(swapped(&node));
            }
            Host::discover(step).await?
        }
    };
    if !Path::new(&host.record.agent).is_file() || host.mode()?.is_none() {
        // Use this binary: the recorded binary may have been removed, or may be the reason why the unit does not start.
        host.record.agent = binary;
    }

    let node = host.record.node.clone();
    if !host.config.server {
        ensure(step.is_forced || !host.record.servers.is_empty(), || {
            format!(
                "{node} is not armed: run 'agent takeover arm' there. If its servers are swapped already, use 'agent takeover swap -force'."
            )
        })?;
        return arm::swap_client(&mut host, step).await;
    }

    match host.record.phase {
        Phase::Disarmed => {
            let text = format!("{node} is not armed: run 'agent takeover arm' on all hosts first.");
            return Err(Error::Refused(text));
        }
        Phase::Armed | Phase::Swapping => {
            let plan = meet(&mut host, step).await?;
            let ready = make_ready(&host, step, &plan).await;
            ready.map_err(with_next(REPEAT_OR_CANCEL))?;
        }
        Phase::Swapped => {}
        Phase::Returning | Phase::Resuming => rejoin(&mut host).await?,
    }
    host.run(Mode::Agent)?;
    finish(&mut host, step).await
}

/// Waits until all servers run this command with the same plan, or one of them has started to swap with that plan.
async fn meet(host: &mut Host<'_>, step: &Step) -> Result<Plan, Error> {
    let begun = async |host: &Host<'_>, plan: &Plan| {
        let has_plan = |seen: &Seen| matches!(seen, Seen::Agent(progress) if progress.cluster == plan.cluster());
        host.unit.is_switched() || host.see_servers().await.iter().any(has_plan)
    };
    if let Some(plan) = &host.record.plan
        && begun(host, plan).await
    {
        return Ok(plan.clone());
    }

    let plan = begin(host, step).await?;
    let board = Board(&step.client);
    let node = &host.record.node;
    let all_present = retry(host.wait, async || {
        let mut missing = board.meet(node, &plan).await?;
        if missing.is_empty() {
            // A session remains for a few seconds after its host has failed, so also check that each server responds.
            let seen = host.record.servers.iter().zip(host.see_servers().await);
            let silent = seen.filter(|(_, seen)| *seen != Seen::Consul);
            missing.extend(silent.map(|(server, _)| server.name.clone()));
        }

        ensure(missing.is_empty(), || {
            format!(
                "Consul keeps running on {node}, because this command has not started on {}",
                names(&missing)
            )
        })
    });
    // Also stop waiting once another server has begun the swap, because Consul can lose its quorum before this server has seen
    // the last session.
    let others_begun = async {
        while !begun(host, &plan).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    let met = tokio::select! {
        met = all_present => met,
        () = others_begun => Ok(()),
    };
    if met.is_err() {
        // If this fails, the session expires by itself.
        let _ = board.leave(node, &plan).await;
    }
    met.map(|()| plan).map_err(with_next(REPEAT_OR_CANCEL))
}

/// Checks that all hosts are armed and that this server is still ready, and records the plan.
async fn begin(host: &mut Host<'_>, step: &Step) -> Result<Plan, Error> {
    let seen = host.see_servers().await;
    ensure(
        !seen.iter().any(|seen| matches!(seen, Seen::Agent(_))),
        || {
            format!(
                "An earlier swap is unfinished ({}).\nNext: run 'agent takeover cancel' on all servers.",
                host.describe(&seen)
            )
        },
    )?;

    let next = if host.config.is_secondary() {
        format!("{REPEAT_OR_CANCEL} {RESTART_SECONDARY}")
    } else {
        REPEAT_OR_CANCEL.to_owned()
    };
    let consul = host.find_consul(step.client.clone()).await;
    let consul = consul.map_err(with_next(&next))?;
    let plan = consul.plan().await.map_err(with_next(&next))?;
    ensure(plan.non_voters.is_empty(), || {
        "A server of Consul is not a voter: try again when 'consul operator raft list-peers' shows only voters.".to_owned()
    })?;

    let board = Board(&step.client);
    let armed = board.armed().await.map_err(with_next(&next))?;
    let (clients, outsiders) = consul
        .clients_and_outsiders(&host.config.datacenter)
        .await?;
    // A host counts as armed only if it knows at least one current server. A client that knows only removed servers would never
    // swap.
    let is_armed = |name: &String| {
        armed
            .get(name)
            .is_some_and(|ids| plan.servers().any(|server| ids.contains(&server.id)))
    };
    let mut hosts: Vec<_> = plan.servers().map(|server| &server.name).collect();
    if !step.ignores_clients {
        hosts.extend(clients.keys());
    }
    hosts.retain(|name| !is_armed(name));
    let unarmed: Vec<String> = hosts.into_iter().cloned().collect();
    ensure(unarmed.is_empty(), || {
        format!(
            "These hosts are not armed: {}.\nNext: run 'agent takeover arm' there. If they are clients that you swap by hand, add -ignore-clients.",
            names(&unarmed)
        )
    })?;

    if !step.is_forced {
        check_again(host, &consul, &plan).await?;
    }

    board
        .begin(plan.cluster())
        .await
        .map_err(with_next(REPEAT_OR_CANCEL))?;
    plan.write(&host.env, &host.record.directory)?;
    host.record.servers = plan.servers().cloned().collect();
    host.record.plan = Some(plan.clone());
    host.record.clients = clients;
    host.record.outsiders = outsiders;
    host.record.baseline = Some(Baseline::take(host, step));
    host.enter(Phase::Swapping)?;
    Ok(plan)
}

/// Repeats the checks of `arm` and `prepare`, which may have run days ago. No server stops Consul before all servers have passed
/// these checks.
async fn check_again(host: &Host<'_>, consul: &Consul, plan: &Plan) -> Result<(), Error> {
    let node = &host.record.node;
    arm::check(host, consul)?;
    Registrations::read(&consul.directory).map_err(Error::because(&format!("Error on {node}")))?;

    let accepted = plan::accepted_errors(&consul.directory);
    let mut errors = rehearsal::check_host(consul, &host.record.agent, host.parse_flags)
        .await?
        .errors;
    errors.retain(|error| !accepted.contains(error));
    ensure(errors.is_empty(), || {
        format!(
            "Consul keeps running, because {node} is no longer ready:\n{}\nNext: correct the errors, or accept them with -force, and repeat 'agent takeover swap' on all servers at once.",
            escape::lines(&errors.join("\n"))
        )
    })?;

    if plan.is_leader() {
        // Only check the conversion: the comparison that `prepare` runs could take longer than the other servers wait.
        consul.snapshot().await?;
    }
    Ok(())
}

/// Checks that the new agent can start. On the leader, this includes saving the final snapshot.
async fn make_ready(host: &Host<'_>, step: &Step, plan: &Plan) -> Result<(), Error> {
    let env = &host.env;
    let directory = &host.record.directory;
    let mode = host.mode()?;
    if takeover::has_former_raft(directory) || mode == Some(Mode::Agent) {
        return Ok(());
    }
    if plan.followers.is_empty() {
        return save_only_server(host, step, plan).await;
    }
    if !plan.is_leader() {
        let term = manual::raft_of(directory)?.term()?;
        takeover::check_term(env, plan, term).await?;
        return Ok(plan.write(env, directory)?);
    }
    if mode.is_none() {
        let saved = Plan::read(directory)?.and_then(|plan| plan.saved);
        return Ok(saved.map(drop).ok_or(takeover::Error::NotSaved)?);
    }

    let consul = host.find_consul(step.client.clone()).await?;
    retry(host.wait, async || {
        Ok(probe::waiting_followers(env, plan).await?)
    })
    .await?;
    // Check that the swap key is still set. Without it, clients would not wait for the data copy during a rollback.
    let marked = Board(&step.client).unfinished_stale().await?;
    ensure(marked == Some(plan.cluster()), || {
        "The key consulcluster-takeover/swap was changed, so the swap must be cancelled".to_owned()
    })?;
    manual::save_snapshot(env, &consul, plan.clone())
        .await
        .map(drop)
}

/// Saves the snapshot of a single-server cluster. Such a server can still commit writes, since it needs no followers, so this
/// checks that its log has not changed between the snapshot and the stop.
async fn save_only_server(host: &Host<'_>, step: &Step, plan: &Plan) -> Result<(), Error> {
    let save = async |client: Client| {
        let consul = host.find_consul(client).await?;
        let (_, fence) = manual::save_snapshot(&host.env, &consul, plan.clone()).await?;
        host.stop()?;

        let log = manual::raft_of(&consul.directory)?.fingerprint()?;
        ensure(fence == Fence::SameLog(log), || {
            "Consul keeps writing to its log".to_owned()
        })
    };

    // Try without restarting Consul first, because a restart takes seconds and resets its health checks.
    if save(step.client.clone()).await.is_ok() {
        return Ok(());
    }
    let client = host.isolated_client(step.token.as_deref())?;
    retry(host.wait, async || {
        host.run(Mode::Sealed)?;
        retry(host.wait, async || Board(&client).armed().await).await?;
        save(client.clone()).await
    })
    .await
}

/// Lets a server that has started to return to Consul rejoin the new cluster, without data.
async fn rejoin(host: &mut Host<'_>) -> Result<(), Error> {
    let seen = host.see_servers().await;
    let serving = seen.iter().find_map(Seen::serving_cluster);
    let plan = host
        .record
        .plan
        .clone()
        .filter(|plan| serving == Some(plan.cluster()));
    let plan = plan.ok_or_else(|| back::unfinished(&host.record.node))?;

    host.stop()?;
    back::give_directory_back(host)?;
    let plan = Plan {
        has_formed: true,
        ..plan
    };
    plan.write(&host.env, &host.record.directory)?;
    host.enter(Phase::Swapped)
}

/// Waits for the new leader and for the clients.
async fn finish(host: &mut Host<'_>, step: &Step) -> Result<String, Error> {
    let node = host.record.node.clone();
    let serving = retry(host.wait, async || {
        for own in host
            .record
            .servers
            .iter()
            .filter(|server| server.name == node)
        {
            let greeting = progress::greeting(&host.env, own.address).await.ok();
            ensure(greeting == Some(Greeting::Serving), String::new)?;
        }
        Ok(())
    });
    if serving.await.is_err() {
        return Err(Error::Refused(format!(
            "{node} has no leader yet ({}). See 'journalctl -u {}' on the servers.\nNext: {REPEAT_OR_CANCEL}",
            host.describe(&host.see_servers().await),
            host.unit.name
        )));
    }
    host.enter(Phase::Swapped)?;

    let joined = retry(CLIENTS_TIME_MAX.min(host.wait), async || {
        host.note_swapped_clients(&step.client).await;
        let late: Vec<_> = host.record.clients.keys().cloned().collect();
        ensure(late.is_empty() || step.ignores_clients, || {
            format!("{node} is swapped, but these clients have not joined yet: {}.\nNext: run 'agent takeover swap' there.", names(&late))
        })
    })
    .await;
    host.enter(Phase::Swapped)?;

    let cleared = retry(host.wait, async || Board(&step.client).clear().await).await;
    let next = format!("{node} is swapped. Run 'agent status' to see why it cannot write.");
    cleared.map_err(with_next(&next))?;
    joined?;
    Ok(format!(
        "{node} is swapped, and the cluster has a leader.\nNext: run 'agent status'."
    ))
}
