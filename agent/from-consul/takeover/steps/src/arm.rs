//! `agent takeover arm`, and the watcher that swaps an armed client automatically.

use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;
use uuid::Uuid;

use crate::board::Board;
use crate::consul::{Consul, swapped_node};
use crate::fallback::{self, Baseline};
use crate::host::{Host, Mode, POLL_INTERVAL, Phase, Record, retry};
use crate::invocation::consul_pid;
use crate::{Error, Observer, Step, ensure, swapped};
use agent_env::Env;
use agent_local::consul_files::Registrations;
use agent_takeover::progress::{self, Greeting, Seen};
use agent_takeover::{self as takeover, plan};

/// Interval at which an armed client polls the servers before the swap begins.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Records how Consul runs on this host. On a client, also starts the unit that runs [`watch`].
pub async fn arm(step: &Step, observer: &mut dyn Observer) -> Result<String, Error> {
    let unit = &step.unit;
    let mut host = Host::discover(step).await?;
    let node = host.record.node.clone();
    let next = "Next: when all hosts are armed, run 'agent takeover swap' on all servers at once.";
    if let Some(record) = Record::read(unit)? {
        match record.phase {
            Phase::Disarmed | Phase::Armed => {}
            Phase::Swapping => {
                host.record = record;
                restore_key(&host, step).await?;
                return Ok(format!("{node} is armed.\n{next}"));
            }
            Phase::Swapped => return Ok(swapped(&node)),
            Phase::Returning | Phase::Resuming => return Err(crate::back::unfinished(&node)),
        }
    } else if let Ok(Some(node)) = swapped_node(&step.client).await {
        return Ok(swapped(&node));
    }

    let consul = host.find_consul(step.client.clone()).await?;
    check(&host, &consul)?;
    host.record.servers = consul.servers().await?;
    let seen = host.see_servers().await;
    ensure(seen.contains(&Seen::Consul), || {
        format!(
            "{node} reaches no Consul server ({}). Check that the token has node:read for the servers, and that they are running.",
            host.describe(&seen)
        )
    })?;

    for bound in unit.bound()? {
        observer.warn(&format!("Warning on {node}: the swap restarts {bound}, because systemd stops it together with Consul."));
    }

    host.record.baseline = Some(Baseline::take(&host, step));
    host.enter(Phase::Armed)?;
    if !consul.is_server {
        unit.install_watcher(&host.record.agent)?;
    }
    // Write the `armed/` key last, because `swap` treats it as evidence that the steps above have completed.
    Board(&step.client).arm(&node, &host.record.servers).await?;
    Ok(format!("{node} is armed.\n{next}"))
}

/// Restores this host's `armed/` key, which a failed `prepare` may have deleted. Does so only if the host's last `swap` ended
/// before any server stopped Consul.
async fn restore_key(host: &Host<'_>, step: &Step) -> Result<(), Error> {
    let seen = host.see_servers().await;
    if host.unit.is_switched() || seen.iter().any(|seen| matches!(seen, Seen::Agent(_))) {
        return Ok(());
    }
    let Record { node, servers, .. } = &host.record;
    Board(&step.client).arm(node, servers).await
}

/// Checks that the unit can switch from the running Consul to this binary, and back.
pub(crate) fn check(host: &Host<'_>, consul: &Consul) -> Result<(), Error> {
    let Record {
        node, directory, ..
    } = &host.record;
    ensure(consul.node == host.config.node_name, || {
        format!(
            "Consul runs as {}, but its next start would be as {}. Restore the node name, or restart Consul.",
            consul.node, host.config.node_name
        )
    })?;
    ensure(plan::is_rehearsed(directory), || {
        format!("{node} is not prepared: run 'agent takeover prepare' there first.")
    })?;
    let pid = host.unit.main_pid()?.unwrap_or_default();
    ensure(consul_pid(directory) == Some(pid), || {
        format!(
            "Consul is not the main process of the unit {} on {node}. Start it without a wrapper, or swap this host by hand (docs/start/migration.md).",
            host.unit.name
        )
    })?;

    let configured = &host.config.data_dir;
    ensure(
        configured.canonicalize().ok() == directory.canonicalize().ok(),
        || {
            format!(
                "Consul on {node} uses {}, but its next start would use {}. Restore data_dir.",
                directory.display(),
                configured.display()
            )
        },
    )?;

    // Check both the binary's path and its target: a symlink under /proc/PID/root is resolved outside the unit's sandbox, so it
    // may appear to exist although the sandbox hides the target.
    let link = Path::new(&host.record.agent);
    for path in [link, &link.canonicalize().unwrap_or_default()] {
        let path = path.display();
        ensure(
            Path::new(&format!("/proc/{pid}/root{path}")).exists(),
            || {
                format!(
                    "The sandbox of Consul's unit on {node} hides {path}. Install this binary in /usr/local/bin."
                )
            },
        )?;
    }
    fallback::check_command(host)?;
    fallback::check_socket(host)
}

/// Waits until a server of this client's cluster is swapped and serving, and then swaps the client.
pub async fn watch(step: &Step, observer: &mut dyn Observer) -> Result<String, Error> {
    let unit = &step.unit;
    let env = Env::real();
    let mut turn = env.random.next_u64() as usize;
    let mut reported = String::new();
    let is_armed = |record: &Record| matches!(record.phase, Phase::Armed | Phase::Swapping);

    while let Some(record) = Record::read(unit)?.filter(is_armed) {
        let position = turn.checked_rem(record.servers.len());
        let Some(server) = position.map(|at| record.servers[at].clone()) else {
            break;
        };
        let greeting = progress::greeting(&env, server.address).await.ok();
        if greeting == Some(Greeting::Serving) && !record.has_failed_prepare() {
            // This reads the configuration again: certificates and keys may have been replaced since `arm`.
            let host = Host::open(step).await?;
            let Some(mut host) = host.filter(|host| is_armed(&host.record)) else {
                break;
            };
            let obstacle = match progress::see(&env, &host.config, &server).await {
                seen if seen.is_serving() => match check_client(&host) {
                    Ok(()) => return switch(&mut host, seen.serving_cluster()).await,
                    Err(why) => Some(why.to_string()),
                },
                Seen::Unknown(why) => {
                    Some(format!("Cannot verify the server {}: {why}", server.name))
                }
                Seen::Agent(_) | Seen::Consul => None,
            };
            if let Some(obstacle) = obstacle.filter(|obstacle| *obstacle != reported) {
                observer.warn(&obstacle);
                reported = obstacle;
            }
        }
        let is_imminent = greeting == Some(Greeting::Waiting);
        sleep(if is_imminent {
            POLL_INTERVAL
        } else {
            WATCH_INTERVAL
        })
        .await;
        turn = turn.wrapping_add(1);
    }
    Ok("This host is not armed any more.".to_owned())
}

/// `agent takeover swap` on a client.
pub(crate) async fn swap_client(host: &mut Host<'_>, step: &Step) -> Result<String, Error> {
    let seen = host.see_servers().await;
    let cluster = seen.iter().find_map(Seen::serving_cluster);
    if host.record.phase != Phase::Swapped && !step.is_forced {
        ensure(!host.record.has_failed_prepare(), || {
            format!(
                "{} was not swapped, because its last 'agent takeover prepare' has failed.\nNext: correct the errors that 'prepare' reports and repeat it, or add -force to this command.",
                host.record.node
            )
        })?;
        check_client(host)?;
        ensure(cluster.is_some(), || {
            format!(
                "{} was not swapped, because no new server has a leader ({}).\nNext: run 'agent takeover swap' on all servers at once.",
                host.record.node,
                host.describe(&seen)
            )
        })?;
    }
    switch(host, cluster).await
}

/// Checks that the new agent can start on a client that still runs Consul. The check must be quick, because the client is paused.
fn check_client(host: &Host<'_>) -> Result<(), Error> {
    let Record {
        node,
        directory,
        agent,
        ..
    } = &host.record;
    // Skip the checks if the unit is already switched or is stopped. There is then no running Consul to protect, and a stopped
    // unit's runtime directory may be missing.
    if host.unit.is_switched() || host.unit.is_inactive()? {
        return Ok(());
    }

    let failed = format!("Consul keeps running on {node}, because the new agent could not start");
    ensure(Path::new(agent).is_file(), || {
        format!("{failed}: {agent} is missing.")
    })?;
    if let Err(why) = agent_validate::check(&host.config)
        && !plan::accepted_errors(directory).contains(&why.to_string())
    {
        return Err(Error::Refused(format!("{failed}. {why}")));
    }
    Registrations::read(directory).map_err(Error::because(&failed))?;
    Ok(())
}

/// Starts this agent, and waits until it has joined `cluster`, or any cluster if that is unknown.
async fn switch(host: &mut Host<'_>, cluster: Option<Uuid>) -> Result<String, Error> {
    let node = host.record.node.clone();
    let unit = host.unit;
    let mut stays_stopped = host.record.phase == Phase::Armed && unit.is_inactive()?;
    host.enter(Phase::Swapping)?;
    if stays_stopped {
        host.select(Mode::Agent)?;
        unit.reload()?;
        // Check again, because Consul may have started in the meantime if the host is booting.
        stays_stopped = unit.is_inactive()?;
    }

    if !stays_stopped {
        host.run(Mode::Agent)?;
        retry(host.wait, async || {
            let joined = takeover::joined_cluster(&host.record.directory);
            let has_joined = joined.is_some() && joined == cluster.or(joined) && host.mode()?.is_some();
            ensure(has_joined, || {
                format!("The new agent on {node} has not joined the cluster: see 'journalctl -u {}', and then repeat 'agent takeover swap'.", unit.name)
            })
        })
        .await?;
    }

    host.enter(Phase::Swapped)?;
    unit.remove_watcher()?;
    Ok(swapped(&node))
}
