//! Clients that hold a lock through a session with a TTL. There are never two holders, and no client loses the lock
//! while it renews its session in time.
//!
//! A client can rely on the lock for one TTL after it sent the last successful renewal. It measures this time with its own clock,
//! which may be 20 % slower than the leader's.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use agent_env::{Random as _, SeededRandom};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::api::{Change, Client, RenewOutcome, WriteOutcome};
use crate::host_clock::HostClock;
use agent_client::KvPut;

/// TTL of the sessions, in the format of the API. Hosts must allow it (`session_ttl_min`).
const TTL_TEXT: &str = "2s";
const TTL: Duration = Duration::from_secs(2);

/// The part of a TTL that is safe if clocks differ by up to 20 %.
const fn safe_part(ttl: Duration) -> Duration {
    Duration::from_millis(ttl.as_millis() as u64 * 4 / 5)
}

const KEY: &str = "kept";

/// State that all lock holders share.
#[derive(Default)]
pub(crate) struct Lock {
    /// The client that currently relies on the lock, and the simulated time until which it does so.
    holder: RefCell<Option<(String, Duration)>>,
    /// Number of times that a client has relied on the lock.
    pub(crate) acquisitions: Cell<u64>,
    pub(crate) stopped: Cell<bool>,
}

/// A client that acquires the lock repeatedly.
struct LockHolder {
    name: String,
    api: Client,
    clock: HostClock,
    random: SeededRandom,
    lock: Rc<Lock>,
}

/// Starts a client on the current host.
pub(crate) fn start(api: &Client, name: String, clock: &HostClock, lock: &Rc<Lock>, seed: u64) {
    let client = LockHolder {
        name,
        api: api.clone(),
        clock: clock.clone(),
        random: SeededRandom::new(seed),
        lock: Rc::clone(lock),
    };
    spawn_local(async move {
        while !client.lock.stopped.get() {
            client.run_session().await;
        }
    });
}

impl LockHolder {
    /// Runs one session: acquires the lock when it is free, renews the session for a while, and stops without a
    /// release.
    async fn run_session(&self) {
        let mut sent = self.clock.now();
        let Some(session) = self.api.session(Some(TTL_TEXT)).await else {
            sleep(Duration::from_millis(100 + self.random.below(200))).await;
            return;
        };

        let mut has = false;
        for _ in 0..2 + self.random.below(6) {
            has = has || self.acquire(&session).await;
            if has {
                self.hold(sent);
            }
            sleep(TTL / 8 + Duration::from_millis(self.random.below(TTL.as_millis() as u64 / 4)))
                .await;
            let asked = self.clock.now();
            match self.api.renew(&session).await {
                RenewOutcome::Renewed => sent = asked,
                RenewOutcome::NotFound => {
                    let lived = self.clock.now() - sent;
                    // The leader measures the TTL, and its clock may be the fastest.
                    assert!(
                        lived >= safe_part(TTL),
                        "a session of {} with a TTL of {TTL:?} expired after {lived:?}",
                        self.name
                    );
                    return;
                }
                RenewOutcome::Unknown => {}
            }
        }
    }

    async fn acquire(&self, session: &str) -> bool {
        let put = KvPut {
            acquire: Some(session.to_owned()),
            ..KvPut::default()
        };
        let outcome = self.api.change(KEY, Change::Put(&self.name, put)).await;
        matches!(outcome, WriteOutcome::Answered(true))
    }

    /// Records that this client relies on the lock, unless its session may have expired since the renewal sent at `sent`.
    fn hold(&self, sent: Duration) {
        let now = self.clock.now();
        let until = sent + self.clock.to_world_time(safe_part(TTL));
        if until <= now {
            return;
        }
        let mut holder = self.lock.holder.borrow_mut();
        if let Some((other, until)) = &*holder {
            assert!(
                *other == self.name || *until <= now,
                "{other} holds the lock until {until:?}, and {} holds it at {now:?}",
                self.name
            );
        }
        self.lock.acquisitions.set(self.lock.acquisitions.get() + 1);
        *holder = Some((self.name.clone(), until));
    }
}
