//! Spawns tasks without their concrete types.
//!
//! tokio's task machinery is compiled again for each type of future or closure, at 12 to 25 KB of unoptimized code each. These
//! functions share one copy, and pay for it with an allocation or two. Call tokio directly for a task that is spawned per request.

use std::any::Any;

use futures::FutureExt as _;
use tokio::task::{JoinError, JoinHandle};

type Output = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Runs `work` on tokio's blocking thread pool, and waits for its result.
///
/// Not cancel safe: `work` runs to its end even if the future is dropped.
///
/// # Errors
/// `work` panicked, or the runtime is shutting down.
pub async fn on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let output = spawn_blocking(Box::new(|| Box::new(work()))).await?;
    Ok(*output.downcast().expect("`work` returns a `T`"))
}

fn spawn_blocking(work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
    tokio::task::spawn_blocking(work)
}
