//! Anti-entropy: sends the writes that `sync.rs` plans, and reads the node's rows from the catalog regularly.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use super::sync::{Inventory, Pacing, Plan, Write};
use super::{CatalogToken, Cause, Local, MemberPeriod, Refusal, Servers, SyncReport};
use agent_env::{Backoff, with_jitter};
use agent_gossip::interval_factor;
use agent_rpc::{Error, ReadOptions, Reply};
use agent_state::{NodeInfo, queries};

/// Base interval between full syncs in a small cluster. Jitter of up to the same length is added.
const INTERVAL: Duration = Duration::from_secs(60);

/// Largest cluster size at which the interval is not scaled up.
const SMALL_CLUSTER: usize = 128;

/// Pause between attempts to reach a leader. Jitter of up to the same length is added.
const OUTAGE_PAUSE: Duration = Duration::from_millis(200);

/// Pause between attempts while gossip knows no server. It ends early when a server appears.
const NO_SERVER_PAUSE: Duration = Duration::from_secs(15);

/// Backoff after a read that was refused or incomplete.
const READ_RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));

/// Delay before a second full sync after a write with an unknown outcome, because that write may be applied after the first sync.
const LATE_WRITE_DELAY: Duration = Duration::from_secs(5);

/// Random delay per node after servers become available, so that the agents do not all sync at once.
const STAGGER_PER_NODE: Duration = Duration::from_millis(20);

/// Maximum of the random delay before a sync. Large clusters use a longer delay, to stay within 500 syncs per second.
const STAGGER_MAX: Duration = Duration::from_secs(3);
const STAGGER_PER_NODE_MIN: Duration = Duration::from_millis(2);

/// How long a registration waits to be written to the catalog. The value is Consul's default `rpc_hold_timeout`, the time that
/// its requests wait for a leader.
const REGISTRATION_WAIT: Duration = Duration::from_secs(7);

impl Local {
    /// Starts a full sync that retries all refused rows. Call it when the agent's tokens may have changed.
    pub fn retry_denied(&self) {
        self.sync().retry(|_| true);
        self.inner.wants_full_sync.store(true, Relaxed);
        self.changed();
    }

    /// Whether the servers have refused a write or the last read. Unlike [`Local::sync_report`], this compares no rows.
    pub fn has_refusals(&self) -> bool {
        self.sync().has_refusals()
    }

    /// Reports the problems that prevent this agent's state from being synced to the catalog.
    pub fn sync_report(&self) -> SyncReport {
        self.sync().report(&self.table())
    }

    /// Waits until all changes made so far are in the catalog, so that clients can read their own registrations.
    ///
    /// Also returns if the servers refuse the changes or have no leader for too long. The changes are then written later.
    pub(super) async fn wait_for_catalog(&self) {
        let servers = self.inner.servers.borrow().clone();
        if !servers.is_some_and(|servers| servers.are_known()) {
            return;
        }
        let wanted = *self.inner.version.borrow();
        let mut attempted = self.inner.attempted.subscribe();
        let attempt = async { drop(attempted.wait_for(|version| *version >= wanted).await) };
        tokio::select! {
            () = self.inner.stop.cancelled() => {}
            () = attempt => {}
            () = sleep(REGISTRATION_WAIT) => {}
        }
    }
}

/// Minimum interval between an agent's periodic full syncs in a cluster with this many nodes.
pub fn full_sync_interval(nodes: usize) -> Duration {
    INTERVAL * interval_factor(nodes, SMALL_CLUSTER)
}

/// Keeps the catalog in sync with the agent until the agent stops.
pub(super) async fn run(local: Local, servers: Arc<dyn Servers>) {
    super::run::wait_for_inherited_checks(&local).await;
    let mut driver = Driver {
        local: &local,
        servers: &*servers,
        members: BTreeSet::new(),
        full_sync_at: Instant::now(),
        read_retry: None,
        read_version: 0,
        has_late_write: false,
        is_unreachable: false,
    };
    let stop = &local.inner.stop;
    let mut version = local.watch();
    while !stop.is_cancelled() {
        // Subscribe before the step, so that a change during it is not lost.
        let servers_changed = servers.servers_changed();
        let seen = *version.borrow_and_update();
        let Some(wake_at) = driver.step(seen).await else {
            continue;
        };
        local.inner.attempted.send_replace(seen);
        let delay = if driver.is_unreachable {
            driver.stagger()
        } else {
            Duration::ZERO
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = sleep_until(wake_at) => {}
            _ = version.changed() => {}
            () = async { servers_changed.await; sleep(delay).await } => {}
        }
    }
}

struct Driver<'a> {
    local: &'a Local,
    servers: &'a dyn Servers,
    /// The [`MemberPeriod`] of this node and of each live server, as of the last step.
    members: BTreeSet<MemberPeriod>,
    full_sync_at: Instant,
    /// When a read that was refused or incomplete is repeated.
    read_retry: Option<(Instant, Backoff)>,
    /// The version of the table at the last read.
    read_version: u64,
    /// Whether a write has had an unknown outcome since the last full sync.
    has_late_write: bool,
    /// Whether the last step failed to reach a leader.
    is_unreachable: bool,
}

impl Driver<'_> {
    /// Reads the catalog if a read is due, and sends one round of writes. Returns when to wake up next, or `None` to step again
    /// immediately.
    async fn step(&mut self, version: u64) -> Option<Instant> {
        let now = Instant::now();
        let members = self.servers.alive();
        if !members.is_subset(&self.members) {
            // Schedule a full sync. A server may have lost its data or restored a snapshot, or this node may have been removed
            // from the catalog while it was considered dead.
            self.full_sync_at = self.full_sync_at.min(now + self.stagger());
        }
        self.members = members;

        let mut plan = self.plan(version);
        let wants_read = self.local.inner.wants_full_sync.swap(false, Relaxed);
        if wants_read || (plan.needs_read && self.read_version != version) {
            self.full_sync_at = now;
        }

        if self.next_read() <= now {
            self.read_version = version;
            // Cancel the read on stop. Only writes must finish before the agent leaves.
            let stop = &self.local.inner.stop;
            let inventory = stop.run_until_cancelled(self.read()).await?;
            self.observe(inventory, now);
            plan = self.plan(version);
        }

        self.local
            .inner
            .attempted
            .send_modify(|tried| *tried = plan.attempted.max(*tried));
        let is_idle = plan.writes.is_empty();
        if !is_idle && self.local.sync().outage.is_none() {
            self.write(plan.writes).await;
        }

        let outage = self.local.sync().outage.clone();
        let was_unreachable = std::mem::replace(&mut self.is_unreachable, outage.is_some());
        let Some(Refusal { text, .. }) = outage else {
            return is_idle.then(|| {
                plan.retry_at
                    .map_or(self.next_read(), |at| at.min(self.next_read()))
            });
        };

        if !was_unreachable {
            tracing::warn!(target: "agent", "failed to sync with the catalog, will retry: {text}");
        }
        let (pause, stagger) = if plan.is_urgent {
            (OUTAGE_PAUSE, Duration::ZERO)
        } else if self.servers.are_known() {
            (OUTAGE_PAUSE, self.stagger())
        } else {
            (NO_SERVER_PAUSE, Duration::ZERO)
        };
        Some(Instant::now() + with_jitter(pause, &*self.local.inner.env.random) + stagger)
    }

    fn plan(&self, version: u64) -> Plan {
        self.local
            .sync()
            .plan(&self.local.table(), version, Instant::now())
    }

    fn next_read(&self) -> Instant {
        self.read_retry
            .map_or(self.full_sync_at, |(at, _)| at.min(self.full_sync_at))
    }

    /// Reads the node's rows from the leader, because a stale read could lack an already confirmed write.
    async fn read(&self) -> Result<Inventory, Error> {
        let query = queries::node_inventory(self.local.node().node.clone());
        let read = self
            .servers
            .read(&CatalogToken::Agent, query.into(), ReadOptions::default());
        let mut reply: Reply<Vec<NodeInfo>> = read.await?.typed()?;
        Ok(Inventory {
            found: reply.answer.pop(),
            is_complete: !reply.filtered,
        })
    }

    /// Processes the result of a read that began at `started`, and schedules the next one. A refused read does not block writes.
    fn observe(&mut self, inventory: Result<Inventory, Error>, started: Instant) {
        let mut sync = self.local.sync();
        let mut failure = match &inventory {
            Ok(inventory) => (!inventory.is_complete).then(|| Refusal {
                cause: Cause::Acl,
                text: "ACLs hide some services or checks from the agent token".to_owned(),
            }),
            Err(error) => Some(Refusal::from(error)),
        };
        sync.outage = failure.take_if(|failure| failure.cause == Cause::Unavailable);
        if sync.outage.is_some() {
            return;
        }

        let now = Instant::now();
        let random = &*self.local.inner.env.random;
        let gossip_indexes = self.local.table().gossip_indexes.clone();
        // After a failed or filtered read, rewrite the rows that could not be read. Do that only once per full sync.
        if failure.is_none() || self.full_sync_at <= started {
            let inventory = inventory.map_err(|error| Refusal::from(&error).cause);
            sync.observe(&mut self.local.table(), inventory);
            let interval = if std::mem::take(&mut self.has_late_write) {
                LATE_WRITE_DELAY
            } else {
                INTERVAL
            };
            self.full_sync_at = now + with_jitter(interval * self.factor(), random);
        }

        let mut backoff = self
            .read_retry
            .take()
            .map_or(READ_RETRY, |(_, backoff)| backoff);
        if let Some(Refusal { text, .. }) = &failure {
            if sync.unread.is_none() {
                tracing::warn!(target: "agent", "failed to read this node's services and checks from the catalog, will retry: {text}");
            }
            self.read_retry = Some((now + backoff.next_pause(random) * self.factor(), backoff));
        }
        sync.unread = failure;

        let has_inherited = self
            .local
            .table()
            .inherit_results(|own| sync.listed(own), now);
        let has_dropped = self
            .local
            .table()
            .drop_kept_results(|own, service| sync.contradicts(own, service), now);
        let has_new_index = self.local.table().gossip_indexes != gossip_indexes;
        let has_marked = self.local.table().mark_accepted(|own| sync.confirms(own));
        if has_inherited || has_dropped || has_new_index || has_marked {
            self.local.changed();
        }
    }

    async fn write(&mut self, writes: Vec<Write>) {
        let node = self.local.node();
        let send = |write: &Write| match write.command(&node) {
            Ok(command) => self.servers.write(&write.token, command),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        };
        let outcomes = join_all(writes.iter().map(send)).await;
        self.has_late_write |= outcomes
            .iter()
            .any(|outcome| matches!(outcome, Err(Error::Unknown(_))));
        let pacing = Pacing {
            now: Instant::now(),
            factor: self.factor(),
            random: &*self.local.inner.env.random,
        };
        let round = writes.into_iter().zip(outcomes).collect();
        let mut sync = self.local.sync();
        if sync.record(&self.local.table(), round, &pacing) {
            self.full_sync_at = pacing.now;
        }
        let has_marked = self.local.table().mark_accepted(|own| sync.confirms(own));
        if has_marked {
            self.local.changed();
        }
    }

    fn factor(&self) -> u32 {
        interval_factor(self.servers.nodes(), SMALL_CLUSTER)
    }

    /// A random delay that spreads out syncs that many agents would otherwise start at the same time.
    fn stagger(&self) -> Duration {
        let nodes = u32::try_from(self.servers.nodes()).unwrap_or(u32::MAX);
        let max = STAGGER_PER_NODE.saturating_mul(nodes).min(STAGGER_MAX);
        let random = &self.local.inner.env.random;
        random.time_below(max.max(STAGGER_PER_NODE_MIN.saturating_mul(nodes)))
    }
}
