//! Watches shared between streams. Each runs one blocking query, regardless of how many proxies depend on its result.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::read::{Observation, Reader, Topic, Visibility};
use agent_env::{Backoff, with_jitter};
use agent_node::{Error, Node};
use agent_xds::{Fact, Need};

/// Backoff after a failed read.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), PAUSE_MAX);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Until the first leaf certificate arrives, the retry delay is the time waited so far divided by this number, and at least
/// `FIRST_LEAF_PAUSE_MIN`. With exponential backoff, the CA would sit idle for seconds when many proxies start.
const FIRST_LEAF_PAUSE_SHARE: u32 = 8;
const FIRST_LEAF_PAUSE_MIN: Duration = Duration::from_millis(250);

/// How long the configuration of a proxy waits for the first answer of another datacenter.
const REMOTE_WAIT_MAX: Duration = Duration::from_secs(2);

/// Number of consecutive failures after which a watch logs a warning. A leader change causes fewer.
const FAILURES_BEFORE_WARNING: u32 = 5;

/// The running watches of an agent.
pub(super) struct Watches {
    node: Node,
    running: Mutex<BTreeMap<Key, Running>>,
    next_id: AtomicU64,
}

/// An xDS stream that subscribes to watches.
pub(super) struct Subscriber {
    pub(super) id: u64,
    /// A handle with the stream's token.
    pub(super) node: Node,
    /// Notified when any watch of this stream has a new result.
    pub(super) changed: Notify,
}

/// Keeps a watch running.
pub(super) struct Subscription {
    watches: Arc<Watches>,
    watch: Arc<Watch>,
    subscriber: u64,
}

/// The streams that may share a watch.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Audience {
    /// All streams whose tokens may read the whole result.
    Shared,
    /// Only the streams that use these token secrets. The servers may filter the result by ACLs.
    Tokens {
        own: Arc<str>,
        /// Secret of the token that registered a local proxy. It is used only if it gets the whole result and `own` does not.
        registrant: Option<Arc<str>>,
    },
}

/// Why a watch lacks a complete, current result. Each variant carries a human-readable message.
#[derive(Clone, PartialEq)]
pub(super) enum Trouble {
    /// The last read has failed.
    Failing(Arc<str>),
    /// A read from another datacenter has failed. The configuration does not wait for it.
    Unreachable(Arc<str>),
    /// The servers refused the subscriber's token that the watch was reading with. The last result may be outdated for the other
    /// subscribers.
    ReaderRefused(Arc<str>),
    Denied(Arc<str>),
    SomeHidden(Arc<str>),
    AllHidden(Arc<str>),
}

type Key = (Arc<Topic>, Audience);

/// A watch with its task.
type Running = (Arc<Watch>, AbortOnDropHandle<()>);

struct Watch {
    topic: Arc<Topic>,
    audience: Audience,
    state: Mutex<State>,
    /// Incremented whenever the watch's result or problem changes, so that subscribers take the lock only after a change.
    version: AtomicU64,
    /// Notified when the subscriber whose token is in use unsubscribes.
    reader_left: Notify,
}

#[derive(Default)]
struct State {
    latest: Option<Arc<Observation>>,
    trouble: Option<Trouble>,
    subscribers: BTreeMap<u64, Arc<Subscriber>>,
    /// The subscriber whose token the reads use.
    reader: u64,
}

impl Watches {
    pub(super) fn new(node: Node) -> Arc<Self> {
        Arc::new(Self {
            node,
            running: Mutex::default(),
            next_id: AtomicU64::new(0),
        })
    }

    pub(super) fn new_subscriber(&self, node: Node) -> Arc<Subscriber> {
        Arc::new(Subscriber {
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            node,
            changed: Notify::new(),
        })
    }

    /// Subscribes to a watch, starting it if necessary. A subscriber must not subscribe to the same watch twice.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        topic: Arc<Topic>,
        audience: Audience,
        subscriber: &Arc<Subscriber>,
    ) -> Subscription {
        let mut running = self.running.lock();
        let (watch, _) =
            running
                .entry((topic, audience))
                .or_insert_with_key(|(topic, audience)| {
                    let state = State {
                        subscribers: BTreeMap::from([(subscriber.id, subscriber.clone())]),
                        ..State::default()
                    };
                    let watch = Arc::new(Watch {
                        topic: topic.clone(),
                        audience: audience.clone(),
                        state: Mutex::new(state),
                        version: AtomicU64::new(0),
                        reader_left: Notify::new(),
                    });
                    let task = self.node.env().threads.pooled(watch.clone().run());
                    (watch, AbortOnDropHandle::new(agent_env::spawn(task)))
                });
        watch
            .state
            .lock()
            .subscribers
            .insert(subscriber.id, subscriber.clone());
        Subscription {
            watches: self.clone(),
            watch: watch.clone(),
            subscriber: subscriber.id,
        }
    }
}

impl Subscription {
    pub(super) fn topic(&self) -> &Arc<Topic> {
        &self.watch.topic
    }

    pub(super) fn audience(&self) -> &Audience {
        &self.watch.audience
    }

    /// A counter that changes whenever [`Subscription::latest`] does.
    pub(super) fn version(&self) -> u64 {
        self.watch.version.load(Ordering::Acquire)
    }

    /// The watch's latest result, if there is one yet, and its current problem, if any.
    pub(super) fn latest(&self) -> (Option<Arc<Observation>>, Option<Trouble>) {
        let state = self.watch.state.lock();
        (state.latest.clone(), state.trouble.clone())
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut running = self.watches.running.lock();
        let mut state = self.watch.state.lock();
        state.subscribers.remove(&self.subscriber);
        if state.subscribers.is_empty() {
            drop(state);
            running.remove(&(self.watch.topic.clone(), self.watch.audience.clone()));
        } else if state.reader == self.subscriber {
            self.watch.reader_left.notify_one();
        }
    }
}

impl Watch {
    /// Publishes each new result to the subscribers. The last result is kept while no server responds.
    async fn run(self: Arc<Self>) {
        let mut reader = self.new_reader();
        let mut uses_registrant = false;
        let mut pauses = PAUSES;
        let mut failures = 0;
        let started = Instant::now();
        while let Some(node) = self.reader() {
            let is_remote = self.topic.is_remote(&node.config().datacenter);
            let result = {
                let mut next = pin!(self.read(&mut reader, &mut uses_registrant, &node));
                loop {
                    tokio::select! {
                        result = &mut next => break Some(result),
                        () = self.reader_left.notified() => break None,
                        () = sleep(REMOTE_WAIT_MAX), if is_remote && !self.has_answer() => {
                            self.publish_unavailable("the remote datacenter does not answer");
                        }
                    }
                }
            };

            let error = match result {
                None => continue,
                Some(Ok(observation)) => {
                    pauses = PAUSES;
                    failures = 0;
                    self.publish(observation);
                    let hidden = || self.topic.hidden(is_remote).map(Arc::from);
                    self.set_trouble(match reader.visibility() {
                        Visibility::All => None,
                        Visibility::Some => hidden().map(Trouble::SomeHidden),
                        Visibility::None => hidden().map(Trouble::AllHidden),
                    });
                    continue;
                }
                Some(Err(error)) => error,
            };

            let text = format!("cannot read {}: {error}", self.topic).into();
            self.set_trouble(Some(match error {
                _ if self.is_final(&error) => Trouble::Denied(text),
                Error::Denied(_) if self.audience == Audience::Shared => {
                    Trouble::ReaderRefused(text)
                }
                Error::NoPath | Error::Unreachable => Trouble::Unreachable(text),
                _ if is_remote => Trouble::Unreachable(text),
                _ => Trouble::Failing(text),
            }));
            if self.is_final(&error) || is_remote && !self.has_answer() {
                self.publish_unavailable(&error.to_string());
            }
            if let (Topic::Registrations(_), Error::NoLeader) = (&*self.topic, &error)
                && node.is_server()
            {
                self.publish(Observation::NoLeader);
            }

            failures += 1;
            if failures == FAILURES_BEFORE_WARNING {
                tracing::warn!(target: "envoy", "cannot read {}, still trying: {error}", self.topic);
            }

            // The token may be the cause, so use another subscriber's token for the next attempt.
            self.state.lock().reader += 1;
            let random = &*node.env().random;
            let pause = match &*self.topic {
                Topic::Need(Need::Leaf { .. }) if !self.has_answer() => {
                    let pause = started.elapsed() / FIRST_LEAF_PAUSE_SHARE;
                    with_jitter(pause.clamp(FIRST_LEAF_PAUSE_MIN, PAUSE_MAX), random)
                }
                _ => pauses.next_pause(random),
            };
            sleep(pause).await;
        }
    }

    fn new_reader(&self) -> Reader {
        Reader::new(self.topic.clone(), self.audience == Audience::Shared)
    }

    /// Reads the next result with the proxy's token. Uses the token that registered the proxy instead if only that token sees the
    /// whole result.
    async fn read(
        &self,
        reader: &mut Reader,
        uses_registrant: &mut bool,
        node: &Node,
    ) -> Result<Observation, Error> {
        let Audience::Tokens {
            registrant: Some(secret),
            ..
        } = &self.audience
        else {
            return reader.next(node).await;
        };
        let is_restricted = |result: &Result<_, Error>, reader: &Reader| match result {
            Ok(_) => reader.visibility() != Visibility::All,
            Err(error) => matches!(error, Error::Denied(_)),
        };

        let registrant = node.with_token(secret);
        if *uses_registrant {
            let result = Box::pin(reader.next(&registrant)).await;
            if !is_restricted(&result, reader) {
                return result;
            }
            *reader = self.new_reader();
            *uses_registrant = false;
        }

        let own = Box::pin(reader.next(node)).await;
        if !is_restricted(&own, reader) {
            return own;
        }

        let mut second = self.new_reader();
        let result = Box::pin(second.next(&registrant)).await;
        if is_restricted(&result, &second) {
            return own;
        }
        *reader = second;
        *uses_registrant = true;
        result
    }

    /// A handle with the token of a subscriber.
    fn reader(&self) -> Option<Node> {
        let mut state = self.state.lock();
        let from_reader = state
            .subscribers
            .range(state.reader..)
            .map(|(_, subscriber)| subscriber);
        let subscriber = from_reader
            .chain(state.subscribers.values())
            .next()?
            .clone();
        state.reader = subscriber.id;
        Some(subscriber.node.clone())
    }

    /// Whether an error should be published as the result for all subscribers. An unknown-token error is not published: the
    /// streams with that token end instead, and their proxies keep their current configuration.
    fn is_final(&self, error: &Error) -> bool {
        self.audience != Audience::Shared
            && matches!(error, Error::Denied(_))
            && !error.is_unknown_token()
    }

    fn has_answer(&self) -> bool {
        self.state.lock().latest.is_some()
    }

    fn publish_unavailable(&self, why: &str) {
        let why = format!("cannot read {}: {why}", self.topic);
        self.publish(Observation::Fact(Fact::Unavailable(why)));
    }

    fn set_trouble(&self, trouble: Option<Trouble>) {
        let mut state = self.state.lock();
        if state.trouble != trouble {
            state.trouble = trouble;
            self.notify(&state);
        }
    }

    fn publish(&self, observation: Observation) {
        // Compare outside the lock, because the observation may be large. This is safe because only this task publishes.
        let latest = self.state.lock().latest.clone();
        if latest.as_deref() == Some(&observation) {
            return;
        }
        let mut state = self.state.lock();
        state.latest = Some(Arc::new(observation));
        self.notify(&state);
    }

    fn notify(&self, state: &State) {
        self.version.fetch_add(1, Ordering::Release);
        for subscriber in state.subscribers.values() {
            subscriber.changed.notify_one();
        }
    }
}
