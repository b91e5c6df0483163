//! The threads on which an agent's tasks run.
//!
//! | threads | run |
//! | --- | --- |
//! | timers | tasks with a deadline: gossip, health checks, the leader's tasks |
//! | requests | HTTP and DNS connections. The first is the main thread; others start when it is saturated |
//! | streams | gRPC connections, at a lower priority. The first thread starts with the first connection |
//! | pool | the long parts of requests, at a lower priority: see [`move_to_pool`] |
//!
//! Raft has a [`RuntimeThread`] of its own.

use std::cell::{Cell, RefCell};
use std::io;
use std::num::NonZeroUsize;
use std::sync::{Arc, Weak};

use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

mod load;
mod pool;
mod requests;
mod runtime;
mod states;

pub use pool::{Pooled, leave_pool, move_to_pool};
pub use runtime::{EventLoop, RuntimeThread, main_runtime};
pub use states::{RunState, ThreadId, ThreadState, thread_states};

use pool::Pool;
use requests::RequestThreads;

/// The threads that run tasks. Cloning is cheap.
///
/// The default has no threads: everything runs on the caller's runtime, so that a simulation is deterministic.
#[derive(Clone, Default)]
pub struct Threads(Option<Arc<Shared>>);

struct Shared {
    main: EventLoop,
    timers: EventLoop,
    requests: Arc<RequestThreads>,
    streams: Arc<RequestThreads>,
    pool: Arc<Pool>,
}

/// Stops the threads of a [`Threads`] when it is dropped. Drop it before the main runtime, whose timers and sockets
/// their tasks use.
pub struct ThreadsGuard {
    shared: Arc<Shared>,
    _timers: RuntimeThread,
}

/// The purpose of a thread that has a runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Raft,
    Timers,
    Requests(usize),
    Streams(usize),
}

thread_local! {
    pub(crate) static ROLE: Cell<Option<Role>> = const { Cell::new(None) };
    /// The main runtime. Set on stream threads, and on a pool thread while it runs a task of a stream thread.
    static MAIN_RUNTIME: RefCell<Option<Handle>> = const { RefCell::new(None) };
    /// The request threads. Set on the main thread only.
    static REQUEST_THREADS: RefCell<Weak<RequestThreads>> = const { RefCell::new(Weak::new()) };
}

/// Runs code that creates tasks or sockets that other requests will wait for. Normally they are created on the caller's runtime.
/// On a stream thread they are created on the main runtime instead, so that those requests do not queue behind streams.
pub fn for_all_requests<T>(create: impl FnOnce() -> T) -> T {
    let main = MAIN_RUNTIME.with_borrow(Clone::clone);
    let _entered = main.as_ref().map(Handle::enter);
    create()
}

/// Adds request threads if the main thread is about to wake many tasks. The explicit call is needed because tokio only counts the
/// tasks that other threads wake.
pub fn expect_burst(tasks: usize) {
    if let Some(threads) = REQUEST_THREADS.with_borrow(Weak::upgrade) {
        threads.record_burst(tasks);
    }
}

/// Whether the caller runs on the timers thread, which is reserved for work with a deadline.
pub fn is_timers_thread() -> bool {
    ROLE.get() == Some(Role::Timers)
}

impl Threads {
    /// Starts the timers thread. The calling thread, which runs `main`, is the first of at most `limit` request threads.
    /// The stream threads and the pool have the same limit.
    ///
    /// # Errors
    /// If the process has run out of threads or descriptors.
    pub fn start(main: Handle, limit: NonZeroUsize) -> io::Result<(Self, ThreadsGuard)> {
        let timers = RuntimeThread::start(Role::Timers)?;
        ROLE.set(Some(Role::Requests(0)));
        let shared = Arc::new(Shared {
            main: EventLoop {
                name: "main",
                thread: ThreadId::current(),
                handle: main.clone(),
            },
            timers: timers.event_loop(),
            requests: Arc::new(RequestThreads::new(Role::Requests, main.clone(), limit)),
            streams: Arc::new(RequestThreads::new(Role::Streams, main, limit)),
            pool: Arc::new(Pool::new(limit)),
        });
        REQUEST_THREADS.set(Arc::downgrade(&shared.requests));
        let guard = ThreadsGuard {
            shared: shared.clone(),
            _timers: timers,
        };
        Ok((Self(Some(shared)), guard))
    }

    /// Spawns a task with a deadline on the timers thread, which runs no requests.
    pub fn spawn_timer<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        match &self.0 {
            Some(shared) => shared.timers.handle.spawn(task.boxed()),
            None => crate::spawn(task),
        }
    }

    /// Spawns the task of a connection. It moves between request threads as the load changes, and may use the pool.
    pub fn spawn_connection(&self, task: impl Future<Output = ()> + Send + 'static) {
        match &self.0 {
            Some(shared) => shared.requests.spawn_moving(self.pooled(task)),
            None => drop(tokio::spawn(task)),
        }
    }

    /// Like [`Threads::spawn_connection`], for a connection with long-lived streams. Thousands of streams can have work at the
    /// same time, and requests must not queue behind them.
    pub fn spawn_streams(&self, task: impl Future<Output = ()> + Send + 'static) {
        match &self.0 {
            Some(shared) => shared.streams.spawn_moving(self.pooled(task)),
            None => drop(tokio::spawn(task)),
        }
    }

    /// Runs `work` on one of the active request threads, chosen round-robin. The work may use the pool, and is cancelled when
    /// this future is dropped.
    pub async fn spread<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let work = self.pooled(work);
        match &self.0 {
            Some(shared) => shared.requests.run_in_turn(work).await,
            None => work.await,
        }
    }

    /// Lets a future use [`move_to_pool`].
    pub fn pooled<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Pooled<T> {
        let pool = self.0.as_ref().map(|shared| shared.pool.clone());
        Pooled::new(pool, Box::pin(future))
    }

    /// Returns the number of request threads in use. A task that serves many requests calls this periodically, which also
    /// measures the load of its thread.
    pub fn in_use(&self) -> usize {
        self.0
            .as_ref()
            .map_or(1, |shared| shared.requests.measure())
    }

    /// The event loop of the timers thread.
    pub fn for_timers(&self) -> Option<&EventLoop> {
        Some(&self.0.as_ref()?.timers)
    }

    /// The event loops of the request threads and stream threads that have started. Never blocks.
    pub fn for_requests(&self) -> Vec<EventLoop> {
        let Some(shared) = &self.0 else {
            return Vec::new();
        };
        let others = [&shared.requests, &shared.streams].map(|threads| threads.started());
        [vec![shared.main.clone()], others.concat()].concat()
    }

    /// The runtime of a request thread, which is started if necessary; `None` if that fails.
    pub fn request_thread(&self, index: usize) -> Option<Handle> {
        self.0.as_ref()?.requests.handle(index).cloned()
    }
}

impl Drop for ThreadsGuard {
    fn drop(&mut self) {
        self.shared.streams.stop();
        self.shared.requests.stop();
        self.shared.pool.stop();
    }
}

#[cfg(test)]
mod tests;
