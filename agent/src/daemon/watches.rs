//! Runs the watches of the configuration files.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use agent_client::Client;
use agent_config::Watch;
use agent_config::watch::{RETRY, RETRY_MAX, Seen, TIME_MAX};
use agent_env::{Backoff, Env, Net};

mod handler;
mod http;
#[cfg(test)]
mod tests;

/// The running watches. Cloning is cheap.
#[derive(Clone)]
pub(super) struct Watches {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env,
    /// In-process transport to this agent's HTTP API.
    api: Arc<dyn Net>,
    runtime: Handle,
    running: Mutex<Vec<Running>>,
    tasks: TaskTracker,
    /// Cancels the watches and their handlers.
    shutdown: CancellationToken,
}

/// A running watch and its cancellation token. Cancelling it lets a running handler finish, because the handler may have
/// requested the reload.
struct Running {
    watch: Watch,
    end: CancellationToken,
}

impl Watches {
    /// Creates an empty set of watches. `api` connects to this agent's HTTP API regardless of the address. Must be called on the
    /// runtime that runs the watches.
    pub(super) fn new(env: Env, api: Arc<dyn Net>) -> Self {
        Self {
            inner: Arc::new(Inner {
                env,
                api,
                runtime: Handle::current(),
                running: Mutex::default(),
                tasks: TaskTracker::new(),
                shutdown: CancellationToken::new(),
            }),
        }
    }

    /// Starts these watches and stops all others. Unchanged watches keep running.
    pub(super) fn apply(&self, watches: &[Watch]) {
        let inner = &self.inner;
        let mut running = inner.running.lock();
        running.retain(|old| {
            let is_kept = watches.contains(&old.watch);
            if !is_kept {
                old.end.cancel();
            }
            is_kept
        });
        for watch in watches {
            if running.iter().any(|old| old.watch == *watch) {
                continue;
            }
            let end = inner.shutdown.child_token();
            let task = follow(Arc::clone(inner), watch.clone(), end.clone());
            inner.tasks.spawn_on(task, &inner.runtime);
            running.push(Running {
                watch: watch.clone(),
                end,
            });
        }
    }

    /// Ends all watches, and waits until their handlers have ended.
    pub(super) async fn stop(&self) {
        self.inner.shutdown.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }
}

impl Inner {
    fn client(&self, watch: &Watch) -> Result<Client, agent_client::Error> {
        let client = Client::with_net("localhost", Arc::clone(&self.api))?;
        let client = match watch.token.0.as_str() {
            "" => client,
            token => client.with_token(token)?,
        };
        Ok(client.with_timeout(TIME_MAX))
    }
}

/// Calls the handler with the initial data and again on each change, until `end` is cancelled.
async fn follow(inner: Arc<Inner>, watch: Watch, end: CancellationToken) {
    let kind = watch.kind.as_str();
    let client = match inner.client(&watch) {
        Ok(client) => client,
        Err(error) => {
            tracing::error!(target: "agent", kind, %error, "Cannot start a watch");
            return;
        }
    };

    let mut seen = Seen::default();
    let mut last = None;
    let mut backoff = Backoff::new(RETRY, RETRY_MAX);
    loop {
        let found = tokio::select! {
            biased;
            () = end.cancelled() => return,
            found = watch.watched.look(&client, Vec::new(), &seen) => found,
        };
        let (value, next) = match found {
            Ok(found) => found,
            Err(error) => {
                watch.watched.reset(&mut seen);
                let pause = backoff.next_pause(&*inner.env.random);
                tracing::error!(target: "agent", kind, %error, retry = ?pause, "Watch errored");
                tokio::select! {
                    () = end.cancelled() => return,
                    () = sleep(pause) => {}
                }
                continue;
            }
        };

        backoff.reset();
        let index = next.index;
        seen = if watch.watched.has_restarted(&seen, &next) {
            Seen::default()
        } else {
            next
        };
        if last.as_ref() != Some(&value) {
            handler::run(&inner.env, &watch, &value, index, &inner.shutdown).await;
            last = Some(value);
        }
    }
}
