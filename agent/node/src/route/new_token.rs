//! Makes a new token valid on every server at once.
//!
//! A follower applies a write a moment after the leader has acknowledged it. So before a server reports a token as unknown, it asks
//! the leader for the [read index](super::read_index), and waits until it has applied that index. Requests with a known token
//! never wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::LEADERLESS_TIME_MAX;
use crate::{Caller, LimitedBy, Route, Router, Scope, Server};
use agent_raft::{BatchQueue, Batcher};
use agent_rpc::{Call as _, Request, call};
use agent_state::Query;

/// Pause after each call to the leader. Anybody can send unknown tokens, so all of them share at most 100 calls a second.
const PAUSE: Duration = Duration::from_millis(10);

/// How long a server tries to reach a leader, before it decides by its own state. Covers a leadership transfer, and is below the
/// timeout of DNS clients.
const LEADER_TIME_MAX: Duration = Duration::from_secs(1);

/// How long a server waits until it has applied the read index, before it leaves unknown tokens to other servers.
const APPLY_TIME_MAX: Duration = Duration::from_millis(250);

type Waiter = oneshot::Sender<()>;

/// The requests that wait because their token is unknown.
pub(crate) struct UnknownTokens {
    waiting: BatchQueue<Waiter>,
    /// The last read index that this server has not applied in time.
    overdue_index: AtomicU64,
}

impl Default for UnknownTokens {
    fn default() -> Self {
        Self {
            waiting: BatchQueue::new(1),
            overdue_index: AtomicU64::new(0),
        }
    }
}

/// Catches up with the leader once for all waiting requests.
struct CatchUp {
    router: Arc<Router>,
    server: Arc<Server>,
}

impl Route<'_> {
    /// Prepares a permission check on this server, which is synchronous: the caller's token may be new, or belong to the primary
    /// datacenter.
    pub(crate) async fn load_token(self) {
        self.fetch_primary_token().await;
        self.catch_up_for_token().await;
    }

    /// If this server's state lacks the caller's token, waits until the state has every token that was created before this call.
    /// Gives up if there is no leader, or if this server [is behind](Server::is_behind).
    pub(crate) async fn catch_up_for_token(self) {
        let (Some(server), Caller::Token(secret)) = (&self.router.server, &self.scope.caller)
        else {
            return;
        };
        if !server.lacks_token(secret) || !server.should_catch_up() {
            return;
        }

        let (waiter, caught_up) = oneshot::channel();
        let catch_up = CatchUp {
            router: self.router.clone(),
            server: server.clone(),
        };
        Arc::new(catch_up).add(waiter, 0);
        // Fails only when the runtime shuts down.
        let _ = caught_up.await;
    }
}

impl Server {
    /// Whether this server knows that its state may lack acknowledged tokens: it has never caught up with a leader, or it lags.
    pub(crate) fn is_behind(&self) -> bool {
        let overdue_index = self.unknown_tokens.overdue_index.load(Ordering::Relaxed);
        self.consensus.state_age().is_none() || self.shared.load().last_index() < overdue_index
    }

    fn should_catch_up(&self) -> bool {
        let has_every_write = self.consensus.leased(|| ()).is_some();
        let state_age = self.consensus.state_age();
        let is_cut_off = !self.consensus.has_active_leader()
            && state_age.is_none_or(|age| age > LEADERLESS_TIME_MAX);
        !has_every_write && !is_cut_off && !self.is_behind()
    }
}

impl CatchUp {
    /// The index that covers every acknowledged write; `None` if no leader answers in time.
    async fn read_index(&self) -> Option<u64> {
        // The pause limits these calls. A rate limit would let one caller's requests fail the new token of another.
        let scope = Scope {
            limited_by: LimitedBy::Nobody,
            ..Scope::of(Caller::Agent)
        };
        let route = self.router.route(&scope);
        let request = Request::ReadIndex { quorum: false };
        let deadline = Instant::now() + LEADER_TIME_MAX;

        let ask = || route.ask_leader(&request, deadline);
        let answer = timeout_at(deadline, self.router.retry_while_leaderless(deadline, ask));
        call::ReadIndex::result(answer.await.ok()?).ok()
    }

    async fn wait_until_applied(&self, index: u64) {
        let state = &self.server.shared;
        let applied = state.changed_uncounted(&Query::Noop, index.saturating_sub(1));
        let _ = timeout(APPLY_TIME_MAX, applied).await;
        if state.load().last_index() < index {
            let overdue_index = &self.server.unknown_tokens.overdue_index;
            overdue_index.store(index, Ordering::Relaxed);
        }
    }
}

impl Batcher for CatchUp {
    type Request = Waiter;

    fn queue(&self) -> &BatchQueue<Waiter> {
        &self.server.unknown_tokens.waiting
    }

    fn is_abandoned(waiter: &Waiter) -> bool {
        waiter.is_closed()
    }

    async fn run_batch(&self, waiters: Vec<Waiter>) {
        if let Some(index) = self.read_index().await {
            self.wait_until_applied(index).await;
        }
        for waiter in waiters {
            // The request may have been cancelled.
            let _ = waiter.send(());
        }
        sleep(PAUSE).await;
    }
}
