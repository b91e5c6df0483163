use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use tokio::time::{Instant, sleep};

use super::{BoxStream, Listener, Shortage};

/// Pause between attempts. The connection stays in the kernel's queue, so an immediate retry would spin.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Minimum interval between two resource exhaustion errors that are returned to the caller.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// A listener that retries while descriptors or memory are exhausted. It returns one error per minute, which the caller should
/// log.
pub struct RetryingListener<L> {
    inner: L,
    reported: Option<Instant>,
}

impl<L: Listener> RetryingListener<L> {
    /// Wraps a listener.
    pub fn new(inner: L) -> Self {
        Self {
            inner,
            reported: None,
        }
    }
}

impl<L: Listener> Listener for RetryingListener<L> {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            loop {
                let error = match self.inner.accept().await {
                    Ok(accepted) => return Ok(accepted),
                    Err(error) => error,
                };
                let Some(shortage) = Shortage::of(&error) else {
                    return Err(error);
                };
                let is_due = |at: Instant| at.elapsed() >= REPORT_INTERVAL;
                if self.reported.is_none_or(is_due) {
                    self.reported = Some(Instant::now());
                    let text = format!("{error}; new connections wait: {}", shortage.remedy());
                    return Err(io::Error::new(error.kind(), text));
                }
                sleep(RETRY_PAUSE).await;
            }
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}
