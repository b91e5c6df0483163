//! Watches that recover from errors automatically. All of the operator's watches are created here.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::ready;
use std::time::Duration;

use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use kube::runtime::watcher::{Error, Event, watcher};
use kube::{Api, Resource};
use prometheus::IntCounter;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::{Metrics, requeue};
use operator_api::watch::{Change, Key};
use operator_kube::client::watch_settings;

/// Maximum number of objects in one page of a list. A whole page is held in memory.
const PAGE_SIZE: u32 = 200;
/// Time without an error after which the error count is reset. It exceeds the time limit of a request.
const HEALTHY_TIME: Duration = Duration::from_secs(30);
/// Number of consecutive errors that are tolerated without a report. Switching to another API server causes two: a connection
/// reset and an expired resource version.
const ERRORS_TOLERATED: u32 = 2;
/// Interval between two warnings about one watch.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Lists and watches the objects with these labels. The stream never ends.
///
/// Errors are already logged and counted. After each error in the stream, the objects are listed again.
pub fn events<K>(
    api: Api<K>,
    kind: &str,
    labels: &str,
    metrics: &Metrics,
) -> BoxStream<'static, Result<Event<K>, Error>>
where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let settings = watch_settings().labels(labels).page_size(PAGE_SIZE);
    let start = move || watcher(api.clone(), settings.clone()).boxed();
    let backoff = Backoff {
        kind: kind.to_owned(),
        failures: metrics.watch_failures.with_label_values(&[kind]),
        delay: None,
        errors: 0,
        failed_at: Instant::now(),
        next_warning: Instant::now(),
    };

    let state = (start(), start, backoff);
    stream::unfold(state, |(mut events, start, mut backoff)| async move {
        loop {
            if let Some(delay) = backoff.delay.take() {
                sleep(delay).await;
            }
            let event = events.next().await?;
            if let Err(error) = &event {
                backoff.record(error);
                match error {
                    // The watcher resumes after a lost connection, and lists again after an expired version.
                    Error::WatchFailed(_) => continue,
                    Error::WatchError(status) if status.code == 410 => continue,
                    // Start a new watcher. The old one would keep using its resource version, which the API server may never
                    // accept again.
                    _ => events = start(),
                }
            }
            return Some((event, (events, start, backoff)));
        }
    })
    .boxed()
}

/// Turns watch events into changes of the value that `read` extracts from each object. A list is reported once it is complete.
pub fn changes<K: Resource, T>(
    events: impl Stream<Item = Result<Event<K>, Error>>,
    read: impl Fn(K) -> Option<T>,
) -> impl Stream<Item = Change<T>> {
    let mut listed = BTreeMap::new();
    events.filter_map(move |event| {
        ready(match event {
            Ok(Event::Init) | Err(_) => {
                listed.clear();
                Some(Change::Lost)
            }
            Ok(Event::InitApply(object)) => {
                let key = Key::of(&object);
                listed.extend(read(object).map(|kept| (key, kept)));
                None
            }
            Ok(Event::InitDone) => Some(Change::Listed(std::mem::take(&mut listed))),
            Ok(Event::Apply(object)) => Some(Change::Set(Key::of(&object), read(object))),
            Ok(Event::Delete(object)) => Some(Change::Set(Key::of(&object), None)),
        })
    })
}

/// The recent errors of one watch.
struct Backoff {
    kind: String,
    failures: IntCounter,
    /// Delay before the next attempt.
    delay: Option<Duration>,
    errors: u32,
    failed_at: Instant,
    next_warning: Instant,
}

impl Backoff {
    /// Records an error, and reports it if the watch stays broken.
    fn record(&mut self, error: &Error) {
        let now = Instant::now();
        if now - self.failed_at > HEALTHY_TIME {
            self.errors = 0;
        }
        self.failed_at = now;
        self.delay = Some(requeue::watch(self.errors));
        self.errors = self.errors.saturating_add(1);

        if self.errors > ERRORS_TOLERATED {
            self.failures.inc();
            if now >= self.next_warning {
                self.next_warning = now + WARNING_INTERVAL;
                tracing::warn!(kind = self.kind, %error, "a watch is broken, retrying; if the API server refuses it, install the CRDs and RBAC roles of this version");
            }
        }
    }
}
