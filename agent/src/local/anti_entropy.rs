//! Anti-entropy: writes the agent's services and checks to the catalog when they change, and compares all of them
//! regularly.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Local, MemberPeriod, Servers};
use crate::rpc::{Consistency, Error, ReadOptions, Reply};
use agent_env::Backoff;
use agent_gossip::interval_factor;
use agent_state::{Answer, Outcome, Query};

/// Time between two full syncs in a small cluster, plus a random time of up to the same length.
const INTERVAL: Duration = Duration::from_secs(60);

/// Largest number of nodes without a longer interval.
const SMALL_CLUSTER: usize = 128;

/// Pause after a failure, plus a random time of up to the same length.
const RETRY: Duration = Duration::from_secs(15);

/// Shortest pause after a failure, however many registrations wait: a refused write is an entry in the Raft log.
const RETRY_MIN: Duration = Duration::from_secs(1);

/// Pause after the first refusal by ACLs or lost response, which grows with each further one: the token may be created
/// soon, and a new leader may be there already.
const FIRST_RETRY: Duration = Duration::from_millis(250);

/// Upper bound of this pause: from here on, the pause after any other failure applies.
const FIRST_RETRY_MAX: Duration = RETRY.saturating_mul(2);

/// Largest age of the catalog data to compare with. Stale data only causes a repeated write, which changes nothing,
/// unless the catalog's tags are copied (`compare_first`).
const MAX_STALE: Duration = Duration::from_secs(2);

/// Random delay per node after servers become available, so that the agents do not all sync at once.
const STAGGER_PER_NODE: Duration = Duration::from_millis(20);

/// Upper bound of this delay, unless that would mean more than 500 syncs a second.
const STAGGER_MAX: Duration = Duration::from_secs(3);
const STAGGER_PER_NODE_MIN: Duration = Duration::from_millis(2);

/// How long a registration waits for the catalog. Source: Consul's default of `rpc_hold_timeout`, for which its
/// requests wait for a leader.
const REGISTRATION_WAIT: Duration = Duration::from_secs(7);

/// Why a sync failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Node(#[from] Error),
    #[error("{0}")]
    Refused(String),
}

impl Local {
    /// Writes soon what ACLs have denied, because the agent has other tokens.
    pub fn retry_denied(&self) {
        self.table().compare_first = true;
        self.changed();
        self.inner.sync_now.notify_one();
    }

    /// Waits until all changes made so far are in the catalog, so that clients find there what they have registered.
    ///
    /// Also returns when the servers refuse the changes or have no leader for too long. The changes are written later
    /// then.
    pub(super) async fn wait_for_catalog(&self) {
        let servers = self.inner.servers.borrow().clone();
        if !servers.is_some_and(|servers| servers.are_known()) {
            return;
        }
        let wanted = *self.inner.version.borrow();
        self.inner.sync_now.notify_one();
        let mut attempted = self.inner.attempted.subscribe();
        let attempt = async { drop(attempted.wait_for(|version| *version >= wanted).await) };
        tokio::select! {
            () = self.inner.stop.cancelled() => {}
            () = attempt => {}
            () = tokio::time::sleep(REGISTRATION_WAIT) => {}
        }
    }
}

/// Shortest time between two periodic full syncs of an agent among so many nodes.
pub fn full_sync_interval(nodes: usize) -> Duration {
    INTERVAL * interval_factor(nodes, SMALL_CLUSTER)
}

/// Keeps the catalog in sync with the agent until the agent stops.
pub(super) async fn run(local: Local, servers: Arc<dyn Servers>) {
    let stop = local.inner.stop.clone();
    // The servers that were alive at the last full sync, and those for which the next one is brought forward.
    let mut known = BTreeSet::new();
    let random = local.inner.env.random.clone();
    let mut version = local.watch();
    let mut full_sync_at = Instant::now();
    let mut short = Backoff::new(FIRST_RETRY, FIRST_RETRY_MAX);
    loop {
        let seen = *version.borrow_and_update();
        let all = Instant::now() >= full_sync_at || local.table().compare_first;
        if all {
            known = servers.alive();
        }
        let done = match all {
            true => sync_full(&local, &*servers).await,
            false => sync_changes(&local, &*servers).await,
        };
        if stop.is_cancelled() {
            return;
        }
        local.inner.attempted.send_replace(seen);
        match done {
            Ok(()) if all => {
                short.reset();
                let interval = full_sync_interval(servers.nodes());
                full_sync_at = Instant::now() + interval + random.time_below(interval);
            }
            Ok(()) => {}
            Err(failure) => {
                tracing::warn!(target: "agent", "failed to sync with the catalog, will retry: {failure}");
                full_sync_at = Instant::now();
                let mut pause = RETRY + random.time_below(RETRY);
                if matches!(failure, Failure::Node(Error::Denied(_) | Error::Unknown)) {
                    pause = pause.min(short.next_pause(&*random));
                }
                let registration = async {
                    tokio::time::sleep(RETRY_MIN).await;
                    local.inner.sync_now.notified().await;
                };
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(pause) => {}
                    () = registration => {}
                    () = servers.servers_changed() => {
                        tokio::select! {
                            () = stop.cancelled() => return,
                            () = tokio::time::sleep(stagger(&*servers, &*random)) => {}
                            () = local.inner.sync_now.notified() => {}
                        }
                    }
                }
                continue;
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep_until(full_sync_at) => {}
            _ = version.changed() => {}
            // The server may have lost its data or restored a snapshot, or this node was removed while it was taken for dead.
            () = new_period(&*servers, &mut known) => {
                full_sync_at = full_sync_at.min(Instant::now() + stagger(&*servers, &*random));
            }
        }
    }
}

/// Waits until a server or this node is alive in a period that is not in `known`, and updates `known`.
async fn new_period(servers: &dyn Servers, known: &mut BTreeSet<MemberPeriod>) {
    loop {
        // Subscribes before it looks, or a change in between would be lost.
        let changed = servers.servers_changed();
        let alive = servers.alive();
        let has_new = !alive.is_subset(known);
        *known = alive;
        if has_new {
            return;
        }
        changed.await;
    }
}

/// A random delay before a sync that many agents have the same reason for.
fn stagger(servers: &dyn Servers, random: &dyn agent_env::Random) -> Duration {
    let nodes = u32::try_from(servers.nodes()).unwrap_or(u32::MAX);
    let max = STAGGER_PER_NODE.saturating_mul(nodes).min(STAGGER_MAX);
    random.time_below(max.max(STAGGER_PER_NODE_MIN.saturating_mul(nodes)))
}

/// Compares the agent's services and checks with the catalog, then writes the differences.
async fn sync_full(local: &Local, servers: &dyn Servers) -> Result<(), Failure> {
    let options = match local.table().compare_first {
        true => ReadOptions::default(),
        false => ReadOptions {
            consistency: Consistency::Stale,
            max_stale: Some(MAX_STALE),
            ..ReadOptions::default()
        },
    };
    let own = local.node();
    let node = own.node.clone();
    let services = Query::NodeServices { node: node.clone() };
    let services = answer(servers.read(services, options.clone()).await?);
    let checks = answer(servers.read(Query::NodeChecks { node }, options).await?);
    let (Answer::NodeServices(found), Answer::Checks(checks)) = (services, checks) else {
        return Err(Failure::Refused(
            "unexpected response from a server".to_owned(),
        ));
    };
    let node = found.as_ref().map(|found| &*found.node);
    let services = found.as_ref().map_or(&[][..], |found| &found.services);
    local.table().compare(&own, node, services, &checks);
    sync_changes(local, servers).await
}

fn answer(reply: Reply) -> Answer {
    reply.answer
}

/// Writes all changes that are not in the catalog yet.
async fn sync_changes(local: &Local, servers: &dyn Servers) -> Result<(), Failure> {
    let (mut max, mut refused) = (usize::MAX, None);
    loop {
        if local.inner.stop.is_cancelled() {
            return Ok(());
        }
        let own = local.node();
        let Some(push) = local.table().next_push(&own, max) else {
            return refused.map_or(Ok(()), |text| Err(Failure::Refused(text)));
        };
        match servers.propose(&push.token, push.command.clone()).await {
            // One row may be the reason, so they are written one by one.
            Err(Error::Denied(_)) | Ok(Outcome::Error { .. }) if push.has_several_rows() => max = 1,
            Err(Error::Denied(_)) if local.table().deregister_as_agent(&push) => {}
            // The next full sync retries it. The other changes need not wait.
            Err(Error::Denied(why)) => {
                push.log_denied(&why);
                local.table().set_aside(&push);
            }
            Err(error) => return Err(error.into()),
            // Without the node, nothing else can be written.
            Ok(Outcome::Error { text, .. }) if push.has_node() => {
                return Err(Failure::Refused(text));
            }
            Ok(Outcome::Error { text, .. }) => {
                local.table().set_aside(&push);
                refused = Some(text);
            }
            Ok(_) => {
                push.log();
                local.table().confirm(&push);
            }
        }
    }
}
