//! Runs long work off the thread that answers heartbeats.

use std::io;

/// Runs `work` on tokio's blocking thread pool, or on the calling thread if `threads` is false (a simulated disk, whose
/// order of events must not depend on threads).
///
/// Not cancel safe: `work` runs to its end even if the future is dropped.
pub async fn run_blocking<T: Send + 'static>(
    threads: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if threads {
        agent_env::on_blocking_thread(work)
            .await
            .map_err(io::Error::other)
    } else {
        Ok(work())
    }
}
