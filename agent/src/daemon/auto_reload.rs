//! `auto_reload_config`: reloads when configuration files or TLS files change.
//!
//! File contents are polled, which also works for swapped symlinks (as in Kubernetes) and on network file systems.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;

use super::reload::Reloader;
use agent_client::tls::files::files_of;
use agent_config as config;

/// How often the files are read.
const INTERVAL: Duration = Duration::from_secs(2);

/// Records the current fingerprint of the files. The returned function starts a task that polls them until its handle is dropped.
pub(super) fn prepare(reloader: Reloader) -> impl FnOnce() -> AbortOnDropHandle<()> {
    let changes = Changes::since(fingerprint(&reloader));
    move || AbortOnDropHandle::new(agent_env::spawn(watch(reloader, changes)))
}

async fn watch(reloader: Reloader, mut changes: Changes) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let reader = reloader.clone();
        let read = agent_env::on_blocking_thread(move || fingerprint(&reader)).await;
        if read.is_ok_and(|fingerprint| changes.is_due(fingerprint)) {
            tracing::info!(target: "agent", "Configuration files or TLS files have changed");
            reloader.reload_in_background().await;
        }
    }
}

/// Hashes the files that a reload reads. An unreadable file is treated as absent.
fn fingerprint(reloader: &Reloader) -> u64 {
    let mut hasher = DefaultHasher::new();
    let flags = reloader.flags();
    let current = reloader.current();
    for file in config::files::read(&flags.paths, flags.format).unwrap_or_default() {
        (file.name, file.text).hash(&mut hasher);
    }
    for tls in current.tls.interfaces() {
        let authorities = tls.ca_path.as_deref().and_then(|path| files_of(path).ok());
        let files = [&tls.ca_file, &tls.cert_file, &tls.key_file];
        for path in files
            .into_iter()
            .flatten()
            .chain(authorities.iter().flatten())
        {
            agent_env::bounded_file::read(path).ok().hash(&mut hasher);
        }
    }
    hasher.finish()
}

/// Decides from successive file fingerprints when to reload. Does no I/O.
struct Changes {
    /// The fingerprint at the last reload.
    loaded: u64,
    /// The fingerprint one interval ago.
    previous: u64,
}

impl Changes {
    fn since(loaded: u64) -> Self {
        let previous = loaded;
        Self { loaded, previous }
    }

    /// Whether the files have changed and then stayed the same for one interval. The delay is needed because a certificate and
    /// its key are not written at the same time.
    fn is_due(&mut self, fingerprint: u64) -> bool {
        let is_due = fingerprint == self.previous && fingerprint != self.loaded;
        self.previous = fingerprint;
        if is_due {
            self.loaded = fingerprint;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_files_cause_one_reload_after_they_stop_changing() {
        let mut changes = Changes::since(1);
        let due = [1, 2, 3, 3, 3].map(|fingerprint| changes.is_due(fingerprint));
        assert_eq!(due, [false, false, false, true, false]);
    }
}
