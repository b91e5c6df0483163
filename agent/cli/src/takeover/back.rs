//! `agent takeover cancel` and `back`: return a host to Consul. They differ in one point: only `back` copies data.
//!
//! Consul first starts isolated, because its data may be outdated. Applications reach it only once it has all writes.

use std::path::PathBuf;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::board::Board;
use super::decide::{self, Report, Verdict};
use super::host::{Host, Mode, POLL_INTERVAL, Phase, retry};
use super::scratch::Scratch;
use super::{Step, ensure, fallback, names, with_next};
use crate::{Failure, Io, migrate};
use agent_client::archive::{self, ARCHIVE_BYTES_MAX, About};
use agent_client::{Client, MemberStatus};
use agent_data_dir::takeover::plan::{self, Plan, blocks_quorum};
use agent_data_dir::takeover::progress::Seen;
use agent_data_dir::{self as data_dir, takeover};
use agent_env::{bounded_file, write_atomic};

/// How long a server that may have writes waits for a majority of the others to cancel.
const MAJORITY_TIME_MAX: Duration = Duration::from_secs(10);

/// A client that accepts no connection for this long counts as lost.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
const CONNECTIONS_MAX: usize = 256;

const FORMED: &str = "The new cluster has elected a leader, so a cancel could lose writes.\nNext: run 'agent takeover swap' on all servers to finish, or 'agent takeover back' to return to Consul with these writes.";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Cancel,
    Back,
}

pub(super) async fn run(verb: Verb, step: &Step, io: &mut Io<'_>) -> Result<String, Failure> {
    let Some(mut host) = Host::open(&step.unit, step.wait).await? else {
        let text = format!(
            "The unit {} was never armed on this host, so nothing was changed.",
            step.unit.name
        );
        return match verb {
            Verb::Cancel => Ok(text),
            Verb::Back => Err(Failure::Message(format!(
                "{text} To undo a swap by hand, see docs/start/migration.md."
            ))),
        };
    };
    let name = match verb {
        Verb::Cancel => "cancel",
        Verb::Back => "back",
    };
    let repeat = format!(
        "run 'agent takeover {name}' on all servers that are up, at once, and then repeat it here."
    );

    if host.record.phase == Phase::Swapped {
        fallback::check(&host, step).await?;
    }
    if host.config.server {
        leave_as_server(&mut host, verb, step).await?;
    } else {
        leave_as_client(&mut host, verb).await?;
    }
    if host.record.phase == Phase::Returning {
        complete(&host, step, &repeat, io).await?;
        host.enter(Phase::Resuming)?;
    }
    if host.record.phase == Phase::Resuming {
        host.run(Mode::Consul)?;
    }
    host.enter(Phase::Disarmed)?;
    host.unit.remove_watcher()?;
    plan::forget_rehearsal(&host.env, &host.record.directory)?;

    // This write also shows that Consul has a leader.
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

pub(super) fn unfinished(node: &str) -> Failure {
    Failure::Message(format!(
        "{node} is returning to Consul.\nNext: repeat 'agent takeover cancel' or 'agent takeover back' on all servers, and then on the clients."
    ))
}

async fn leave_as_client(host: &mut Host<'_>, verb: Verb) -> Result<(), Failure> {
    let has_swapped = matches!(host.record.phase, Phase::Swapping | Phase::Swapped);
    if !has_swapped && verb == Verb::Cancel {
        return Ok(());
    }

    let seen = host.see_servers().await;
    // A client that was swapped with -force knows no servers.
    let has_consul = seen.is_empty() || seen.contains(&Seen::Consul);
    ensure(has_consul && !seen.iter().any(Seen::is_serving), || {
        format!(
            "The servers have not returned to Consul ({}).\nNext: run 'agent takeover back' on all servers first.",
            host.describe(&seen)
        )
    })?;
    if has_swapped || host.mode()?.is_none() {
        host.enter(Phase::Returning)?;
    }
    Ok(())
}

/// Stops the new agent, and records the report of this server. A server that was never swapped has none.
async fn leave_as_server(host: &mut Host<'_>, verb: Verb, step: &Step) -> Result<(), Failure> {
    let phase = host.record.phase;
    let directory = host.record.directory.clone();
    match phase {
        Phase::Disarmed | Phase::Armed | Phase::Resuming => {
            return ensure(!takeover::has_former_raft(&directory), || {
                "This server was swapped by hand: see docs/start/migration.md for the way back."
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

    // A server that may have writes, and cannot copy them, leaves only after a majority of the servers.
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

/// Why the writes of the new cluster cannot be copied safely now.
async fn obstacle_to_copy(
    host: &mut Host<'_>,
    step: &Step,
    seen: &[Seen],
) -> Result<Option<String>, Failure> {
    if host.mode()? == Some(Mode::Agent) {
        host.note_swapped_clients(&step.client).await;
        host.note_consul_clients(&step.client).await;

        // Without a response, the reports decide later: the way back must also work if the new cluster is broken.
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

    let net = &host.env.net;
    let clients = host.record.clients.iter().filter(|_| !step.ignores_clients);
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

/// Writes a snapshot with the whole log of the stopped agent. `None` if the agent has not replaced Consul's data.
async fn save_state(host: &Host<'_>) -> Result<Option<Report>, Failure> {
    let (env, directory) = (&host.env, &host.record.directory);
    let _lock = data_dir::lock(directory, "stop it first")?;
    if !takeover::has_former_raft(directory) || !data_dir::has_raft(directory) {
        return Ok(None);
    }

    let raft = directory.join(data_dir::RAFT);
    let state = agent_raft::clone::read_state(env, &raft).await;
    let state = state.map_err(Failure::because(&format!("Cannot read {}", raft.display())))?;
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
        written.map_err(Failure::because(&format!(
            "Cannot write {}",
            path.display()
        )))?;
    }
    Ok(Some(report))
}

fn snapshot_path(host: &Host<'_>, report: &Report) -> PathBuf {
    let (term, index) = report.last;
    let name = format!("back-{:x}-{term}-{index}.snap", report.raft_id);
    host.record.directory.join(takeover::FORMER).join(name)
}

/// Restores Consul's files in the data directory of the stopped agent.
pub(super) fn give_directory_back(host: &Host<'_>) -> Result<(), Failure> {
    let _lock = data_dir::lock(&host.record.directory, "stop it first")?;
    takeover::undo(&host.env, &host.record.directory)?;
    Ok(())
}

/// Starts Consul, and waits until it has all writes. One of the servers copies them.
async fn complete(
    host: &Host<'_>,
    step: &Step,
    repeat: &str,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let node = &host.record.node;
    // The new cluster cannot form without every server.
    let was_never_swapped = host.config.server && host.record.report.is_none();
    let (mode, client) = if was_never_swapped {
        (Mode::Consul, step.client.clone())
    } else {
        (Mode::Isolated, host.isolated_client(step.token.as_deref())?)
    };
    Plan::remove(&host.env, &host.record.directory)?;
    if host.mode()? != Some(mode) {
        host.stop()?;
        give_directory_back(host)?;
    }
    host.run(mode)?;

    let board = Board(&client);
    let claimed = retry(host.wait, async || {
        if host.config.server {
            // First, so that no swap can begin while this server is returning.
            board.disarm(node).await?;
        }
        let Some(unfinished) = board.unfinished("consistent").await? else {
            return Ok(None);
        };

        // A host that was lost during an earlier swap knows nothing about this one.
        let is_own = host.record.plan.as_ref().map(Plan::cluster) == Some(unfinished);
        match &host.record.report {
            Some(own) if is_own => {
                let is_copier = take_turn(host, &client, own).await?;
                Ok(is_copier.then_some((own, unfinished)))
            }
            None if is_own => board.complete().await.map(|()| None),
            None if was_never_swapped => Ok(None),
            Some(_) | None => Err(Failure::Message(
                "The servers have not finished their return to Consul".to_owned(),
            )),
        }
    })
    .await;

    let is_serving = claimed.is_err() && host.see_servers().await.iter().any(Seen::is_serving);
    let next = if is_serving {
        "the new cluster still serves. Run 'agent takeover back' on all servers, or 'agent takeover swap' here."
    } else {
        repeat
    };
    if let Some((report, cluster)) = claimed.map_err(with_next(next))? {
        copy(host, step, &client, report, cluster, io).await?;
        retry(host.wait, async || board.complete().await).await?;
    }

    if host.record.report.is_some() {
        // The WAL store of Consul 1.16 cannot read a segment from which it has removed uncommitted entries, as the former
        // leader does now. Consul then panics at its next start, unless a snapshot covers that segment.
        let _ = client
            .with_timeout(host.wait)
            .stream("/v1/snapshot?stale")
            .await;
    }

    Ok(())
}

/// Acts on the servers' reports. Returns whether this server is to copy, and fails while it has to wait.
async fn take_turn(host: &Host<'_>, consul: &Client, own: &Report) -> Result<bool, Failure> {
    let (board, node) = (Board(consul), &host.record.node);
    let (returned, reports): (Vec<_>, Vec<_>) =
        board.exchange(node, own).await?.into_iter().unzip();

    let claim = board.copier().await?;
    if let Some((copier, _)) = claim.as_ref().filter(|(copier, _)| copier != node) {
        let members = consul
            .members()
            .await
            .map_err(Failure::because("Error querying Consul"))?;
        let is_alive = members
            .iter()
            .any(|member| member.name == *copier && member.status == MemberStatus::Alive);
        ensure(!is_alive, || {
            format!("'agent takeover back' has not finished copying the data on {copier}")
        })?;
    }

    let index = claim.map_or(0, |(_, index)| index);
    match decide::verdict(own, &reports, host.record.servers.len()) {
        Verdict::NothingToCopy => {
            // With the claim, because a server that has seen fewer reports may want to copy.
            board.claim(node, index).await?;
            board.complete().await.map(|()| false)
        }
        Verdict::Copy => {
            board.claim(node, index).await?;
            // Again, because another server may have finished, and deleted its claim.
            Ok(board.unfinished("consistent").await?.is_some())
        }
        Verdict::Wait => Err(Failure::Message(format!(
            "The new cluster may have writes, and none of these servers can copy all of them: {}. Only 'agent takeover back' copies, and only while no client runs Consul",
            names(&returned)
        ))),
    }
}

/// Makes Consul's data equal to this server's last state in the new cluster.
async fn copy(
    host: &Host<'_>,
    step: &Step,
    consul: &Client,
    report: &Report,
    cluster: Uuid,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let node = &host.record.node;
    let path = snapshot_path(host, report);
    let archive = bounded_file::read_up_to(&path, ARCHIVE_BYTES_MAX as u64);
    let archive = archive.map_err(Failure::because(&format!("Cannot read {}", path.display())))?;
    let token = step.token.as_deref().filter(|_| host.config.acl.enabled);
    let scratch = Scratch::start(archive.into(), &host.config.datacenter, token).await?;

    // The copy deletes every key that the source lacks, so the source gets those of the way back.
    let source = scratch.client();
    Board(&source).clear().await?;
    Board(&source).begin(cluster).await?;
    Board(&source).claim(node, 0).await?;
    for (name, report) in Board(consul).exchange(node, report).await? {
        Board(&source).exchange(&name, &report).await?;
    }

    if token.is_some() {
        // Consul before 1.11 starts with its legacy ACL system, which has no policies.
        retry(host.wait, async || {
            let policies = consul
                .get_json::<serde_json::Value>("/v1/acl/policies")
                .await;
            policies.map_err(Failure::because("Error querying Consul"))
        })
        .await?;
    }

    let replaced = async {
        let is_lost =
            |claim: Option<(String, u64)>| claim.is_none_or(|(copier, _)| copier != *node);
        while !Board(consul).copier().await.is_ok_and(is_lost) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let failed = tokio::select! {
        failed = migrate::mirror(source, consul.clone(), &host.config, io) => failed,
        () = replaced => Err(Failure::Message("Another server has taken over the copy".to_owned())),
    };
    let failed = failed.map_err(with_next("repeat 'agent takeover back' on all servers."))?;
    ensure(failed == 0 || step.is_forced, || {
        format!(
            "Consul has refused {failed} objects, which remain in {}.\nNext: to continue without them, run 'agent takeover back -force' on all servers.",
            path.display()
        )
    })
}
