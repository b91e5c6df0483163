//! `agent takeover cancel` and `agent takeover back`, which return a host to Consul. Only `back` copies the writes of the new
//! cluster to Consul, and it blocks other agents during that copy.

use std::path::PathBuf;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::timeout;

use crate::board::Board;
use crate::decide::Report;
use crate::host::{Host, Mode, Phase, Record, retry};
use crate::unit::Unit;
use crate::{Error, Observer, Step, copy, ensure, fallback, names, with_next};
use agent_client::archive::{self, About};
use agent_data_dir as data_dir;
use agent_env::write_atomic;
use agent_takeover as takeover;
use agent_takeover::plan::{self, blocks_quorum};
use agent_takeover::progress::Seen;

/// How long a server waits for a majority of the servers to cancel too, if it may hold writes of the new cluster.
const MAJORITY_TIME_MAX: Duration = Duration::from_secs(10);

/// A client that accepts no connection for this long counts as lost.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
const CONNECTIONS_MAX: usize = 256;

const FORMED: &str = "The new cluster has elected a leader, so a cancel could lose writes.\nNext: run 'agent takeover swap' on all servers to finish, or 'agent takeover back' to return to Consul with these writes.";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Cancel,
    Back,
}

/// Disarms this host. If the swap has begun, also starts Consul again, unless that could lose writes.
pub async fn cancel(step: &Step, observer: &mut dyn Observer) -> Result<String, Error> {
    run(Verb::Cancel, step, observer).await
}

/// Returns this host to Consul. One of the servers copies the writes of the new cluster.
pub async fn back(step: &Step, observer: &mut dyn Observer) -> Result<String, Error> {
    run(Verb::Back, step, observer).await
}

async fn run(verb: Verb, step: &Step, observer: &mut dyn Observer) -> Result<String, Error> {
    let Some(mut host) = Host::open(step).await? else {
        return without_record(verb, &step.unit);
    };
    let name = match verb {
        Verb::Cancel => "cancel",
        Verb::Back => "back",
    };
    let repeat = format!(
        "run 'agent takeover {name}' on all servers that are up, at once, and then repeat the command on this host."
    );

    let phase = host.record.phase;
    if !matches!(phase, Phase::Disarmed | Phase::Armed) {
        fallback::check_command(&host)?;
    }
    // Also run the checks for `back` after an interrupted `swap`, because the new cluster may be serving although the recorded
    // phase is still `Swapping`.
    if phase == Phase::Swapped || (phase == Phase::Swapping && verb == Verb::Back) {
        fallback::check(&host, step).await?;
    }
    if host.config.server {
        leave_as_server(&mut host, verb, step).await?;
    } else {
        leave_as_client(&mut host, verb).await?;
    }
    if host.record.phase == Phase::Returning {
        // Block the clients only if data may be copied, because Consul deregisters a blocked client. That includes a `cancel`
        // after an earlier `back`, which may have started a copy.
        let report = host.record.report.as_ref();
        if verb == Verb::Back || report.is_some_and(|report| report.may_copy) {
            host.block_possible_writers();
        }
        copy::complete(&host, step, &repeat, observer).await?;
        host.enter(Phase::Resuming)?;
    }
    if host.record.phase == Phase::Resuming {
        host.run(Mode::Consul)?;
    }
    host.enter(Phase::Disarmed)?;
    host.unit.remove_watcher()?;
    plan::forget_rehearsal(&host.env, &host.record.directory)?;

    // Delete the `armed/` key. A successful write also confirms that Consul has a leader.
    let node = &host.record.node;
    let disarmed = retry(host.wait, async || Board(&step.client).disarm(node).await).await;
    disarmed.map_err(with_next(&repeat))?;
    let next = if host.config.server {
        format!("run 'agent takeover {name}' on the clients")
    } else {
        "run 'consul members'".to_owned()
    };
    Ok(format!(
        "{node} runs Consul, and is not armed.\nNext: {next}."
    ))
}

fn without_record(verb: Verb, unit: &Unit) -> Result<String, Error> {
    let text = format!(
        "The unit {} was never armed on this host, so nothing was changed.",
        unit.name
    );
    let others = Record::active_units(unit);
    ensure(others.is_empty(), || {
        format!(
            "{text}\nNext: repeat this command with -unit={}.",
            others.join(" or -unit=")
        )
    })?;

    match verb {
        Verb::Cancel => Ok(text),
        Verb::Back => Err(Error::Refused(format!(
            "{text} To undo a swap by hand, see docs/start/migration.md."
        ))),
    }
}

pub(crate) fn unfinished(node: &str) -> Error {
    Error::Refused(format!(
        "{node} is returning to Consul.\nNext: repeat 'agent takeover cancel' or 'agent takeover back' on all servers, and then on the clients."
    ))
}

async fn leave_as_client(host: &mut Host<'_>, verb: Verb) -> Result<(), Error> {
    let has_swapped = matches!(host.record.phase, Phase::Swapping | Phase::Swapped);
    if !has_swapped && verb == Verb::Cancel {
        return Ok(());
    }

    let seen = host.see_servers().await;
    // An empty list passes the check, because a client that was swapped with -force has no recorded servers to probe.
    let has_consul = seen.is_empty() || seen.contains(&Seen::Consul);
    ensure(has_consul && !seen.iter().any(Seen::is_serving), || {
        format!(
            "The servers have not returned to Consul ({}).\nNext: run 'agent takeover back' on all servers, and repeat this command when they have finished.",
            host.describe(&seen)
        )
    })?;
    if has_swapped || host.mode()?.is_none() {
        host.enter(Phase::Returning)?;
    }
    Ok(())
}

/// Stops the new agent, and records this server's report. A server that was never swapped has no report.
async fn leave_as_server(host: &mut Host<'_>, verb: Verb, step: &Step) -> Result<(), Error> {
    let phase = host.record.phase;
    let directory = host.record.directory.clone();
    match phase {
        Phase::Disarmed | Phase::Armed | Phase::Resuming => {
            return ensure(!takeover::has_former_raft(&directory), || {
                "This server was swapped by hand: see docs/start/migration.md for how to return to Consul."
                    .to_owned()
            });
        }
        Phase::Swapping if !host.unit.is_switched() && !takeover::has_former_raft(&directory) => {
            return host.enter(Phase::Returning);
        }
        Phase::Swapping | Phase::Swapped | Phase::Returning => {}
    }

    let seen = host.see_servers().await;
    let obstacle = match verb {
        Verb::Cancel => Some(FORMED.to_owned()),
        Verb::Back => obstacle_to_copy(host, step, &seen).await?,
    };
    if phase == Phase::Returning {
        if let Some(report) = &mut host.record.report {
            report.may_copy |= obstacle.is_none();
        }
        return host.enter(Phase::Returning);
    }

    // If this server may hold writes but cannot copy them, it may leave the new cluster only after a majority of the servers has
    // returned to Consul.
    let may_leave = |seen: &[Seen]| match &obstacle {
        Some(why) => ensure(consul_count(seen) > seen.len() / 2, || why.clone()),
        None => Ok(()),
    };
    let has_served = phase == Phase::Swapped || seen.iter().any(Seen::is_serving);
    if has_served {
        may_leave(&seen)?;
    }

    host.stop()?;
    let mut report = save_state(host).await?;
    if has_served {
        report.get_or_insert_default().has_seen_leader = true;
    } else if report.as_ref().is_some_and(|report| report.has_seen_leader) {
        let wait = MAJORITY_TIME_MAX.min(host.wait);
        if let Err(refusal) = retry(wait, async || may_leave(&host.see_servers().await)).await {
            host.run(Mode::Agent)?;
            return Err(refusal);
        }
    }

    let may_copy = obstacle.is_none();
    host.record.report = report.map(|report| Report { may_copy, ..report });
    host.enter(Phase::Returning)
}

/// Returns the reason why the writes of the new cluster cannot be copied safely now, if there is one.
async fn obstacle_to_copy(
    host: &mut Host<'_>,
    step: &Step,
    seen: &[Seen],
) -> Result<Option<String>, Error> {
    if host.mode()? == Some(Mode::Agent) {
        host.note_swapped_clients(&step.client).await;
        host.note_consul_clients(&step.client).await;

        // Ignore a failed query, because the rollback must also work if the new cluster is broken. The servers' reports are
        // evaluated later in any case.
        if let Ok(raft) = step.client.raft_configuration(true).await {
            let voters: Vec<_> = raft.servers.iter().filter(|peer| peer.voter).collect();
            let servers = host.record.servers.iter();
            let original = servers
                .filter(|server| voters.iter().any(|peer| peer.id == server.id.to_string()))
                .count();
            let are_enough = blocks_quorum(original, voters.len())
                && original + consul_count(seen) > seen.len() / 2;
            if !voters.is_empty() && !are_enough {
                return Ok(Some("Too few of Consul's servers are still voters.\nNext: remove the servers that you have added since the swap, or copy the data to a new Consul cluster with 'agent migrate'.".to_owned()));
            }
        }
    }

    // Require the user's confirmation in a federation. Blocking the servers of other datacenters is not reliable: systemd may
    // lack IP filtering, and a gateway or NAT hides their addresses.
    let datacenters: Vec<_> = host.record.outsiders.datacenters.keys().cloned().collect();
    if !datacenters.is_empty() && !step.ignores_datacenters {
        return Ok(Some(format!(
            "The copy could overwrite what these datacenters write to {} meanwhile: {}.\nNext: in the datacenters that still run Consul, stop writes with ?dc=, global logins, and changes to ACLs, intentions and config entries. Then repeat this command with -ignore-datacenters.",
            host.config.datacenter,
            names(&datacenters)
        )));
    }

    let net = &host.env.net;
    if step.ignores_clients {
        return Ok(None);
    }
    let clients = host.record.clients.iter();
    let tries = stream::iter(clients).map(async |(name, address)| {
        let is_running = timeout(CONNECT_TIME_MAX, net.is_listening(*address)).await;
        (is_running == Ok(true)).then(|| name.clone())
    });
    let running: Vec<_> = tries
        .buffered(CONNECTIONS_MAX)
        .filter_map(async |name| name)
        .collect()
        .await;
    Ok((!running.is_empty()).then(|| {
        format!(
            "These clients still run Consul, and the copy would overwrite their writes: {}.\nNext: swap or stop their agents, and repeat this command. If they do not run Consul, add -ignore-clients.",
            names(&running)
        )
    }))
}

fn consul_count(seen: &[Seen]) -> usize {
    seen.iter().filter(|seen| **seen == Seen::Consul).count()
}

/// Writes a snapshot that includes the whole log of the stopped agent. Returns `None` if the agent has not replaced Consul's
/// data.
async fn save_state(host: &Host<'_>) -> Result<Option<Report>, Error> {
    let env = &host.env;
    let directory = &host.record.directory;
    let _lock = data_dir::lock(directory, "stop it first")?;
    if !takeover::has_former_raft(directory) || !data_dir::has_raft(directory) {
        return Ok(None);
    }

    let raft = directory.join(data_dir::RAFT);
    let state = agent_raft::clone::read_state(env, &raft).await;
    let state = state.map_err(Error::because(&format!("Cannot read {}", raft.display())))?;
    let report = Report {
        raft_id: state.raft_id,
        has_seen_leader: state.last.term > takeover::FOUNDING_TERM,
        last: (state.last.term, state.last.index),
        voters: state.voters,
        may_copy: false,
    };

    let path = snapshot_path(host, &report);
    if report.has_seen_leader && !path.exists() {
        let bytes = state.store.encode();
        let about = About::new(
            state.last.term,
            state.last.index,
            env.clock.unix_ms(),
            bytes.len() as u64,
        );
        let archive = archive::write(&about, vec![bytes.into()]).concat();
        let written = write_atomic(&*env.disk, &path, &archive);
        written.map_err(Error::because(&format!("Cannot write {}", path.display())))?;
    }
    Ok(Some(report))
}

pub(crate) fn snapshot_path(host: &Host<'_>, report: &Report) -> PathBuf {
    let (term, index) = report.last;
    let name = format!("back-{:x}-{term}-{index}.snap", report.raft_id);
    host.record.directory.join(takeover::FORMER).join(name)
}

/// Restores Consul's files in the data directory of the stopped agent.
pub(crate) fn give_directory_back(host: &Host<'_>) -> Result<(), Error> {
    let _lock = data_dir::lock(&host.record.directory, "stop it first")?;
    if host.config.server {
        takeover::undo(&host.env, &host.record.directory)?;
    } else {
        takeover::undo_client(&host.env, &host.record.directory)?;
    }
    Ok(())
}
