//! Implements openraft's async runtime traits with tokio.
//!
//! openraft's own tokio crate enables tokio's multi-threaded scheduler. No server uses that scheduler, but it would load libm
//! into the memory of every server.

use std::future::Future;
use std::ops::{Add, AddAssign, RangeInclusive, Sub, SubAssign};
use std::time::Duration;

use openraft_rt::{AsyncRuntime, TryRecvError, mpsc as raft_mpsc, watch as raft_watch};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinHandle};
use tokio::time;

/// The runtime whose thread calls openraft.
#[derive(Debug)]
pub struct TokioRuntime(Runtime);

impl AsyncRuntime for TokioRuntime {
    type JoinError = JoinError;
    type JoinHandle<T: Send + 'static> = JoinHandle<T>;
    type Sleep = time::Sleep;
    type Instant = Instant;
    type TimeoutError = time::error::Elapsed;
    type Timeout<R, F: Future<Output = R> + Send> = time::Timeout<F>;
    type ThreadLocalRng = rand::rngs::ThreadRng;
    type Mpsc = Channels;
    type Watch = Channels;
    type Oneshot = Channels;
    type Mutex<T: Send + 'static> = Mutex<T>;

    fn spawn<F>(future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        agent_env::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        time::sleep(duration)
    }

    fn sleep_until(deadline: Instant) -> Self::Sleep {
        time::sleep_until(deadline.0)
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> time::Timeout<F> {
        time::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: Instant,
        future: F,
    ) -> time::Timeout<F> {
        time::timeout_at(deadline.0, future)
    }

    fn is_panic(error: &JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        rand::rng()
    }

    /// Only openraft's tests create runtimes.
    fn new(_threads: usize) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build();
        Self(runtime.expect("the system has enough resources for another tokio runtime"))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

/// An instant of tokio's clock, which tests can pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(time::Instant);

impl openraft_rt::Instant for Instant {
    fn now() -> Self {
        Self(time::Instant::now())
    }

    fn checked_add(&self, later: Duration) -> Option<Self> {
        self.0.checked_add(later).map(Self)
    }

    fn checked_sub(&self, earlier: Duration) -> Option<Self> {
        self.0.checked_sub(earlier).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, later: Duration) -> Self {
        Self(self.0 + later)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, later: Duration) {
        self.0 += later;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, earlier: Duration) -> Self {
        Self(self.0 - earlier)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, earlier: Duration) {
        self.0 -= earlier;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

/// tokio's lock.
pub struct Mutex<T>(tokio::sync::Mutex<T>);

impl<T: Send + 'static> openraft_rt::Mutex<T> for Mutex<T> {
    type Guard<'a> = tokio::sync::MutexGuard<'a, T>;

    fn new(value: T) -> Self {
        Self(tokio::sync::Mutex::new(value))
    }

    fn lock(&self) -> impl Future<Output = Self::Guard<'_>> + Send {
        self.0.lock()
    }
}

/// tokio's channels.
pub struct Channels;

impl openraft_rt::Oneshot for Channels {
    type Sender<T: Send> = OneshotSender<T>;
    type Receiver<T: Send> = oneshot::Receiver<T>;
    type ReceiverError = oneshot::error::RecvError;

    fn channel<T: Send>() -> (OneshotSender<T>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (OneshotSender(sender), receiver)
    }
}

/// Sends one value.
pub struct OneshotSender<T>(oneshot::Sender<T>);

impl<T: Send> openraft_rt::OneshotSender<T> for OneshotSender<T> {
    fn send(self, value: T) -> Result<(), T> {
        self.0.send(value)
    }
}

impl openraft_rt::Mpsc for Channels {
    type Sender<T: Send> = mpsc::Sender<T>;
    type Receiver<T: Send> = MpscReceiver<T>;
    type WeakSender<T: Send> = mpsc::WeakSender<T>;

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=Semaphore::MAX_PERMITS
    }

    fn channel<T: Send>(places: usize) -> (mpsc::Sender<T>, MpscReceiver<T>) {
        let (sender, receiver) = mpsc::channel(places);
        (sender, MpscReceiver(receiver))
    }
}

impl<T: Send> openraft_rt::MpscSender<Channels, T> for mpsc::Sender<T> {
    async fn send(&self, value: T) -> Result<(), raft_mpsc::SendError<T>> {
        let sent = mpsc::Sender::send(self, value).await;
        sent.map_err(|error| raft_mpsc::SendError(error.0))
    }

    fn downgrade(&self) -> mpsc::WeakSender<T> {
        mpsc::Sender::downgrade(self)
    }
}

impl<T: Send> openraft_rt::MpscWeakSender<Channels, T> for mpsc::WeakSender<T> {
    fn upgrade(&self) -> Option<mpsc::Sender<T>> {
        mpsc::WeakSender::upgrade(self)
    }
}

/// Receives from a queue.
pub struct MpscReceiver<T>(mpsc::Receiver<T>);

impl<T: Send> openraft_rt::MpscReceiver<T> for MpscReceiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        self.0.recv()
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.try_recv().map_err(|error| match error {
            mpsc::error::TryRecvError::Empty => TryRecvError::Empty,
            mpsc::error::TryRecvError::Disconnected => TryRecvError::Disconnected,
        })
    }
}

impl openraft_rt::Watch for Channels {
    type Sender<T: Send + Sync> = watch::Sender<T>;
    type Receiver<T: Send + Sync> = watch::Receiver<T>;
    type Ref<'a, T: Send + 'a> = watch::Ref<'a, T>;

    fn channel<T: Send + Sync>(first: T) -> (watch::Sender<T>, watch::Receiver<T>) {
        watch::channel(first)
    }
}

impl<T: Send + Sync> openraft_rt::WatchSender<Channels, T> for watch::Sender<T> {
    fn send(&self, value: T) -> Result<(), raft_watch::SendError<T>> {
        let sent = watch::Sender::send(self, value);
        sent.map_err(|error| raft_watch::SendError(error.0))
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, change: F) -> bool {
        watch::Sender::send_if_modified(self, change)
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> watch::Receiver<T> {
        watch::Sender::subscribe(self)
    }
}

impl<T: Send + Sync> openraft_rt::WatchReceiver<Channels, T> for watch::Receiver<T> {
    async fn changed(&mut self) -> Result<(), raft_watch::RecvError> {
        let changed = watch::Receiver::changed(self).await;
        changed.map_err(|_| raft_watch::RecvError(()))
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        watch::Receiver::borrow_and_update(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// openraft's own tests of a runtime.
    #[test]
    fn passes_the_openraft_runtime_suite() {
        openraft_rt::testing::Suite::<TokioRuntime>::test_all();
    }
}
