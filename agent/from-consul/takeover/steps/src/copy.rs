//! The second half of a rollback: copies the writes of the new cluster to Consul.
//!
//! Consul first starts isolated, because its data may be outdated. Applications can reach it only after it has all writes.

use tokio::time::sleep;
use uuid::Uuid;

use crate::back::{give_directory_back, snapshot_path};
use crate::board::Board;
use crate::consul::download_snapshot;
use crate::decide::{self, Report, Verdict};
use crate::host::{Host, Mode, POLL_INTERVAL, retry};
use crate::mirror::mirror;
use crate::scratch::Scratch;
use crate::{Error, Observer, Step, ensure, names, with_next};
use agent_client::archive::ARCHIVE_BYTES_MAX;
use agent_client::{Client, MemberStatus, api};
use agent_env::bounded_file;
use agent_takeover::plan::{self, Plan};
use agent_takeover::progress::Seen;

/// Starts Consul, and waits until it has all writes. One of the servers copies them.
pub(crate) async fn complete(
    host: &Host<'_>,
    step: &Step,
    repeat: &str,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let node = &host.record.node;
    // A server without a report was never swapped. The new cluster then never formed, because it needs every server, so Consul
    // need not be isolated.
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
            // Disarm first, so that no swap can begin while this server is returning to Consul.
            board.disarm(node).await?;
        }
        let Some(unfinished) = unfinished_swap(host, step, &board).await? else {
            return Ok(None);
        };

        // Check that this host took part in the unfinished swap. A host that was lost during an earlier swap has the plan of that
        // swap instead.
        let is_own = host.record.plan.as_ref().map(Plan::cluster) == Some(unfinished);
        match &host.record.report {
            Some(own) if is_own => {
                let is_copier = take_turn(host, step, &client, own, unfinished).await?;
                Ok(is_copier.then_some((own, unfinished)))
            }
            None if is_own => board.complete(unfinished).await.map(|()| None),
            None if was_never_swapped => Ok(None),
            Some(_) | None => {
                board.note_isolated(node).await?;
                Err(Error::Refused(
                    "The servers have not finished their return to Consul".to_owned(),
                ))
            }
        }
    })
    .await;

    let is_serving = claimed.is_err() && host.see_servers().await.iter().any(Seen::is_serving);
    let next = if is_serving {
        "the new cluster is still serving requests. Run 'agent takeover back' on all servers, or 'agent takeover swap' here."
    } else {
        repeat
    };
    if let Some((report, cluster)) = claimed.map_err(with_next(next))? {
        copy(host, step, &client, report, cluster, observer).await?;
        retry(host.wait, async || board.complete(cluster).await).await?;
    }

    if host.record.report.is_some() {
        // Make Consul take a snapshot, to work around a bug in the WAL store of Consul 1.16. The former leader now truncates its
        // uncommitted entries, and the store cannot read a truncated segment again. Consul would panic at its next start unless a
        // snapshot covers that segment.
        let _ = client
            .with_timeout(host.wait)
            .follow(&api::snapshot::save().stale())
            .await;
    }

    Ok(())
}

/// The ID of the new cluster if Consul may still lack its writes.
async fn unfinished_swap(
    host: &Host<'_>,
    step: &Step,
    board: &Board<'_>,
) -> Result<Option<Uuid>, Error> {
    let marked = board.unfinished().await?;
    let may_have_writes = host
        .record
        .report
        .as_ref()
        .is_some_and(|report| report.has_seen_leader);
    match host.record.plan.as_ref().map(Plan::cluster) {
        Some(own) if marked.is_none() && may_have_writes && !step.skips_checks => {
            Ok((!board.is_complete(own).await?).then_some(own))
        }
        _ => Ok(marked),
    }
}

/// Acts on the servers' reports. Returns whether this server must copy the data, or an error if it has to keep waiting.
async fn take_turn(
    host: &Host<'_>,
    step: &Step,
    consul: &Client,
    own: &Report,
    cluster: Uuid,
) -> Result<bool, Error> {
    let board = Board(consul);
    let node = &host.record.node;
    let (returned, reports): (Vec<_>, Vec<_>) =
        board.exchange(node, own).await?.into_iter().unzip();
    let mut members = consul
        .members()
        .await
        .map_err(Error::because("Error querying Consul"))?;
    members.retain(|member| member.status == MemberStatus::Alive && member.name != *node);

    let (copier, index) = board.copier().await?.unwrap_or_default();
    ensure(members.iter().all(|member| member.name != copier), || {
        format!("'agent takeover back' has not finished copying the data on {copier}")
    })?;

    match decide::verdict(own, &reports, host.record.servers.len()) {
        Verdict::NothingToCopy => {
            // Claim the copy before marking it complete, because a server that has seen fewer reports might otherwise start
            // copying.
            board.claim(node, index).await?;
            board.complete(cluster).await.map(|()| false)
        }
        verdict @ (Verdict::Copy | Verdict::TooFewVoters) => {
            if verdict == Verdict::TooFewVoters {
                check_lost(host, step, &returned).await?;
            }

            let isolated = board.isolated().await?;
            members.retain(|member| member.tags.get("role").is_some_and(|role| role == "node"));
            let clients = members.into_iter().map(|member| member.name);
            let open: Vec<_> = clients
                .filter(|name| !isolated.contains_key(name))
                .collect();
            ensure(open.is_empty() || step.ignores_clients, || {
                format!(
                    "The copy will overwrite what these Consul clients are writing: {}. Stop them, or add -ignore-clients",
                    names(&open)
                )
            })?;

            board.claim(node, index).await?;
            // Check again, because another server may have finished the copy and deleted its claim.
            Ok(unfinished_swap(host, step, &board).await?.is_some())
        }
        Verdict::Wait => Err(Error::Refused(format!(
            "The new cluster may have writes, and none of these servers can copy all of those writes: {}. Only 'agent takeover back' copies writes to Consul, and only while no client runs Consul. A federated datacenter needs -ignore-datacenters. If the other servers have returned earlier, add -skip-checks",
            names(&returned)
        ))),
    }
}

/// Checks that the servers without a report are unreachable, and that the user has agreed to lose their writes.
async fn check_lost(host: &Host<'_>, step: &Step, returned: &[String]) -> Result<(), Error> {
    let seen = host.see_servers().await;
    for (server, seen) in host.record.servers.iter().zip(&seen) {
        let is_lost = matches!(seen, Seen::Unknown(_));
        ensure(is_lost || returned.contains(&server.name), || {
            format!(
                "{} may have later writes, and has not returned to Consul",
                server.name
            )
        })?;
    }

    ensure(step.ignores_servers, || {
        format!(
            "Too few voters have returned with their data, so a missing server may have later writes ({}). If that server is lost, keep it stopped, and add -ignore-servers to return to Consul without its writes",
            host.describe(&seen)
        )
    })
}

/// Makes Consul's data equal to this server's last state in the new cluster.
async fn copy(
    host: &Host<'_>,
    step: &Step,
    consul: &Client,
    report: &Report,
    cluster: Uuid,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let node = &host.record.node;
    let path = snapshot_path(host, report);
    let archive = bounded_file::read_up_to(&path, ARCHIVE_BYTES_MAX as u64);
    let archive = archive.map_err(Error::because(&format!("Cannot read {}", path.display())))?;
    let token = if host.config.acl.enabled {
        step.token.as_deref()
    } else {
        None
    };
    let scratch = Scratch::start(archive.into(), &host.config.datacenter, token).await?;

    // Write the keys that coordinate the rollback to the source too, because the copy deletes every key that the source lacks.
    let source = scratch.client();
    Board(&source).clear().await?;
    Board(&source).begin(cluster).await?;
    Board(&source).claim(node, 0).await?;
    for (name, report) in Board(consul).exchange(node, report).await? {
        Board(&source).exchange(&name, &report).await?;
    }

    if token.is_some() {
        // Wait until Consul can list policies. Consul before 1.11 starts in legacy ACL mode, which has no policies.
        retry(host.wait, async || {
            let policies = consul.send(&api::acl::list(api::acl::Kind::Policy)).await;
            policies.map_err(Error::because("Error querying Consul"))
        })
        .await?;
    }

    // Save a snapshot first: the copy overwrites Consul's data, and no step may destroy data irrecoverably.
    let archive = retry(host.wait, async || download_snapshot(consul).await).await?;
    plan::write_snapshot(&host.env, &host.record.directory, &archive)?;
    drop(archive);

    let replaced = async {
        let is_lost =
            |claim: Option<(String, u64)>| claim.is_none_or(|(copier, _)| copier != *node);
        while !Board(consul).copier().await.is_ok_and(is_lost) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let failed = tokio::select! {
        failed = mirror(source, consul.clone(), &host.config, observer) => failed,
        () = replaced => Err(Error::Refused("Another server has taken over the copy".to_owned())),
    };
    let failed = failed.map_err(with_next("repeat 'agent takeover back' on all servers."))?;
    ensure(failed == 0 || step.is_forced, || {
        format!(
            "Consul has refused {failed} objects, which remain in {}.\nNext: to continue without them, run 'agent takeover back -force' on all servers.",
            path.display()
        )
    })
}
