//! Drives [`Persistence`]: stores the changes of the table, and retries while the disk fails.

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;

use super::Local;
use super::persistence::{Persistence, Unstored};

/// How long changes are batched when no request is waiting for them.
const DELAY: Duration = Duration::from_millis(50);

/// Pause after a disk error.
const RETRY: Duration = Duration::from_secs(1);

impl Local {
    /// Returns the error that keeps changes of services or checks from being stored in the data directory, if any.
    pub fn store_error(&self) -> Option<String> {
        self.inner.store_error.borrow().clone()
    }

    /// The files of services and checks that could not be loaded at the start.
    pub fn damaged_files(&self) -> Vec<PathBuf> {
        self.inner.damaged.lock().clone()
    }

    /// Makes the data directory equal to the table, or records why that fails.
    pub(super) async fn store(&self) {
        let persistence = self.inner.persistence.clone().lock_owned().await;
        let Ok(mut persistence) = OwnedMutexGuard::try_map(persistence, Option::as_mut) else {
            return;
        };
        let unstored = persistence.unstored(&self.table());
        if self.store_error().is_some() || !unstored.is_empty() {
            self.on_disk_thread(move |local| local.write(&mut persistence, &unstored))
                .await;
        }
    }

    /// Like [`Local::store`], but blocks the current thread.
    pub(super) fn store_blocking(&self, persistence: &mut Option<Persistence>) {
        if let Some(persistence) = persistence {
            let unstored = persistence.unstored(&self.table());
            self.write(persistence, &unstored);
        }
    }

    fn write(&self, persistence: &mut Persistence, unstored: &Unstored) {
        let error = persistence
            .store(unstored)
            .err()
            .map(|error| error.to_string());
        if error == self.store_error() {
            return;
        }
        match &error {
            Some(error) => {
                tracing::warn!(target: "agent", "failed to store services and checks in the data directory, will retry: {error}")
            }
            None => {
                tracing::info!(target: "agent", "all services and checks are stored in the data directory again")
            }
        }
        self.inner.store_error.send_replace(error);
    }

    /// Runs work that uses the disk on a separate thread, so that it does not block requests.
    pub(super) async fn on_disk_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Local) -> T + Send + 'static,
    ) -> T {
        if !self.inner.env.disk.wants_threads() {
            return work(self);
        }
        let local = self.clone();
        match agent_env::on_blocking_thread(move || work(&local)).await {
            Ok(done) => done,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and drops this task, too.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Stores every change until the agent stops, and stores once more at shutdown.
pub(super) async fn run(local: Local) {
    let mut version = local.watch();
    let mut error = local.inner.store_error.subscribe();
    // Store once at the start, because a check may have produced a result since the table was loaded.
    version.mark_changed();
    loop {
        let due = async {
            let pause = tokio::select! {
                biased;
                _ = version.changed() => DELAY,
                _ = error.wait_for(Option::is_some) => RETRY,
            };
            tokio::time::sleep(pause).await;
        };
        let has_stopped = local.inner.stop.run_until_cancelled(due).await.is_none();
        version.mark_unchanged();
        local.store().await;
        if has_stopped {
            return;
        }
    }
}
