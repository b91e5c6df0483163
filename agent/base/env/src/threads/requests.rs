//! A group of request threads or stream threads, and the tasks that move between the threads of that group.
//!
//! Each thread has a single-threaded runtime, so a request stays on one thread, unlike with tokio's work-stealing scheduler.

use std::cell::Cell;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::load::{BURST_PER_THREAD, Load, Loads, WINDOW};
use super::{EventLoop, Pooled, ROLE, Role, RuntimeThread};

/// Number of connection polls between two clock reads.
const POLLS_PER_MEASUREMENT: u8 = 8;

thread_local! {
    /// The start of this thread's measurement window, and the thread's `Times` at that point.
    static WINDOW_START: Cell<Option<(Instant, Times)>> = const { Cell::new(None) };
    static POLLS: Cell<u8> = const { Cell::new(0) };
}

/// The time that a thread has spent running and waiting for a core.
#[derive(Clone, Copy)]
struct Times {
    running: Duration,
    waiting: Duration,
}

impl Times {
    fn of_this_thread() -> Self {
        // Not every kernel has this file. Without it, the waiting time is assumed to be zero.
        let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        let waiting = statistics
            .split(' ')
            .nth(1)
            .and_then(|nanos| nanos.parse().ok());
        Self {
            running: Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default(),
            waiting: Duration::from_nanos(waiting.unwrap_or(0)),
        }
    }
}

pub(super) struct RequestThreads {
    /// Maps a thread index to its role.
    role: fn(usize) -> Role,
    main: Handle,
    /// The runtime of each thread, by index. `None` for a thread that could not be started.
    handles: Box<[OnceLock<Option<Handle>>]>,
    /// The started threads, or `None` after they have been stopped.
    started: Mutex<Option<Vec<RuntimeThread>>>,
    loads: Mutex<Loads>,
    in_use: AtomicUsize,
    next_task: AtomicUsize,
}

impl RequestThreads {
    pub(super) fn new(role: fn(usize) -> Role, main: Handle, limit: NonZeroUsize) -> Self {
        let running = (role(0) == Role::Requests(0)).then(|| OnceLock::from(Some(main.clone())));
        let handles = running
            .into_iter()
            .chain(std::iter::repeat_with(OnceLock::new));
        Self {
            role,
            main,
            handles: handles.take(limit.get()).collect(),
            started: Mutex::new(Some(Vec::new())),
            loads: Mutex::new(Loads::new(limit.get(), Instant::now())),
            in_use: AtomicUsize::new(1),
            next_task: AtomicUsize::new(0),
        }
    }

    pub(super) fn handle(&self, index: usize) -> Option<&Handle> {
        let start = || {
            let mut started = self.started.lock();
            let started = started.as_mut()?;
            let thread = RuntimeThread::start_beside((self.role)(index), Some(self.main.clone())).inspect_err(|error| {
                tracing::warn!(target: "agent", %error, "Cannot start another request thread; continuing with the existing ones");
            });
            started.push(thread.ok()?);
            started.last().map(RuntimeThread::handle)
        };
        self.handles.get(index)?.get_or_init(start).as_ref()
    }

    /// Returns the started threads other than the main thread. Returns an empty list while a thread is being started.
    pub(super) fn started(&self) -> Vec<EventLoop> {
        let started = self.started.try_lock();
        let threads = started.iter().flat_map(|threads| threads.iter().flatten());
        threads.map(RuntimeThread::event_loop).collect()
    }

    /// Records the load of the calling thread if its window is over. Returns the number of threads in use.
    pub(super) fn measure(&self) -> usize {
        let now = Instant::now();
        let start = WINDOW_START.get();
        if let Some(role @ (Role::Requests(index) | Role::Streams(index))) = ROLE.get()
            && role == (self.role)(index)
            && start.is_none_or(|(at, _)| now >= at + WINDOW)
        {
            let times = Times::of_this_thread();
            WINDOW_START.set(Some((now, times)));
            if let Some((at, before)) = start {
                let share = |time: Duration| time.div_duration_f64(now - at);
                let load = Load {
                    running: share(times.running.saturating_sub(before.running)),
                    waiting: share(times.waiting.saturating_sub(before.waiting)),
                };
                let mut loads = self.loads.lock();
                self.in_use.store(loads.record(index, load, now), Relaxed);
            }
        }
        self.in_use.load(Relaxed)
    }

    /// Uses more threads if many tasks are ready, as after a write that thousands of blocking queries watch.
    pub(super) fn record_burst(&self, tasks: usize) {
        if tasks >= BURST_PER_THREAD {
            let mut loads = self.loads.lock();
            self.in_use
                .store(loads.record_burst(tasks, Instant::now()), Relaxed);
        }
    }

    /// Returns the runtime that the task with this number is assigned to, or `None` if that is the caller's runtime.
    fn elsewhere(&self, number: usize) -> Option<&Handle> {
        let index = number % self.in_use.load(Relaxed);
        let is_here = ROLE.get() == Some((self.role)(index));
        (!is_here).then(|| self.handle(index)).flatten()
    }

    pub(super) fn spawn_moving(self: &Arc<Self>, task: Pooled<()>) {
        tokio::spawn(Moving {
            threads: self.clone(),
            number: self.next_task.fetch_add(1, Relaxed),
            in_use: self.in_use.load(Relaxed),
            task: Some(task),
        });
    }

    pub(super) async fn run_in_turn<T: Send + 'static>(self: &Arc<Self>, work: Pooled<T>) -> T {
        self.measure();
        let Some(handle) = self.elsewhere(self.next_task.fetch_add(1, Relaxed)) else {
            return work.await;
        };
        let threads = self.clone();
        let task = handle.spawn(async move {
            threads.measure();
            work.await
        });
        match AbortOnDropHandle::new(task).await {
            Ok(value) => value,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The process is about to exit.
                Err(_) => std::future::pending().await,
            },
        }
    }

    /// Stops all threads except the main thread.
    pub(super) fn stop(&self) {
        let mut started = self.started.lock();
        let threads = started.take();
        drop(started);
        drop(threads);
    }
}

/// A task that moves to its assigned thread. The assignment follows from the task's number and the number of threads in use.
struct Moving {
    threads: Arc<RequestThreads>,
    number: usize,
    /// The number of threads in use at its last poll.
    in_use: usize,
    task: Option<Pooled<()>>,
}

impl Future for Moving {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let polls = POLLS.replace(POLLS.get().wrapping_add(1));
        if polls.is_multiple_of(POLLS_PER_MEASUREMENT) {
            this.threads.measure();
            this.threads
                .record_burst(Handle::current().metrics().global_queue_depth());
        }
        let in_use = this.threads.in_use.load(Relaxed);
        let has_grown = std::mem::replace(&mut this.in_use, in_use) < in_use;
        if let Some(handle) = this.threads.elsewhere(this.number) {
            handle.spawn(Self {
                threads: this.threads.clone(),
                number: this.number,
                in_use,
                task: this.task.take(),
            });
        } else if has_grown {
            // Yield, so that the tasks that move run first. Otherwise a new thread would receive them one by one, and sleep in
            // between.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        match &mut this.task {
            Some(task) => Pin::new(task).poll(context),
            None => Poll::Ready(()),
        }
    }
}

#[cfg(test)]
impl RequestThreads {
    /// Uses this many threads until the next measurement.
    pub(super) fn set_in_use(&self, count: usize) {
        WINDOW_START.set(None);
        self.in_use.store(count, Relaxed);
    }
}
