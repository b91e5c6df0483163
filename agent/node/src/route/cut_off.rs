//! Ends blocking queries on a server that has lost its leader or its quorum.
//!
//! The state of such a server no longer changes, while the other servers may continue. An agent with a blocking query there would
//! see no change until the query times out.

use std::sync::Arc;
use std::time::Duration;

use futures::future::Either;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::{Consistency, Error, ReadOptions, Server};

/// Time without a leader after which a server counts as cut off. Longer than an election.
pub(crate) const LEADERLESS_TIME_MAX: Duration = Duration::from_secs(3);

/// Interval of the check for a leader. One task checks for all blocking queries, so that they need no timers.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The time since which this server has not kept up with a leader; `None` while it keeps up. While the time is set, every
/// periodic check wakes the receivers.
#[derive(Default)]
pub(crate) struct LeaderlessSince(watch::Sender<Option<Instant>>);

/// Keeps [`LeaderlessSince`] current for as long as the server runs.
pub(crate) async fn watch_leader_contact(server: Arc<Server>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let has_leader = server.keeps_up_with_leader();
        let silence = server.consensus.state_age().unwrap_or_default();
        let now = Instant::now();
        server.leaderless_since.0.send_if_modified(|since| {
            let last_contact = now.checked_sub(silence).unwrap_or(now);
            *since = (!has_leader).then(|| since.unwrap_or(last_contact));
            !has_leader
        });
    }
}

impl Server {
    /// Runs a read, and aborts it if this server has been without a leader for longer than `limit`.
    ///
    /// # Errors
    /// [`Error::NoLeader`] when the limit is exceeded. The requesting agent then tries another server.
    pub(crate) fn unless_cut_off<T>(
        &self,
        limit: Option<Duration>,
        read: impl Future<Output = Result<T, Error>>,
    ) -> impl Future<Output = Result<T, Error>> {
        let Some(limit) = limit else {
            return Either::Left(read);
        };
        // Boxed: up to 1.5 KB, which reads without a limit do not need.
        Either::Right(Box::pin(async move {
            tokio::select! {
                biased;
                result = read => result,
                () = self.until_cut_off(limit) => Err(Error::NoLeader),
            }
        }))
    }

    /// Whether this server's state is recent. Receiving heartbeats does not prove that, because a follower with a stalled disk
    /// receives them too.
    pub(crate) fn keeps_up_with_leader(&self) -> bool {
        let age = self.consensus.state_age();
        self.consensus.has_active_leader() && age.is_some_and(|age| age <= LEADERLESS_TIME_MAX)
    }

    /// Waits until this server has been without a leader for longer than `limit`.
    pub(crate) async fn until_cut_off(&self, limit: Duration) {
        let is_cut_off = |since: &Option<Instant>| {
            since.is_some_and(|since| since.elapsed() > limit) && !self.keeps_up_with_leader()
        };
        // The sender is part of `self`, so this cannot fail.
        let _ = self
            .leaderless_since
            .0
            .subscribe()
            .wait_for(is_cut_off)
            .await;
    }
}

/// How long a read may keep waiting on a server that has no leader; `None` for no limit.
pub(crate) fn leaderless_time_max(options: &ReadOptions) -> Option<Duration> {
    match options.consistency {
        _ if options.min_index == 0 => None,
        Consistency::Stale => options.max_stale,
        Consistency::Default | Consistency::Consistent => Some(LEADERLESS_TIME_MAX),
    }
}
