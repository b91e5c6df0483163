//! The tokio runtimes of an agent.

use std::io;
use std::sync::{RwLock, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{getpid, getpriority_process, setpriority_process};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

use super::{MAIN_RUNTIME, ROLE, Role, ThreadId};

/// Time after which an idle thread of a blocking pool exits.
const THREAD_IDLE_TIME_MAX: Duration = Duration::from_secs(3600);

/// Interval at which a blocking pool is given work, so that its last thread never exits. tokio panics when the pool has no thread
/// and cannot start one.
const THREAD_USE_INTERVAL: Duration = Duration::from_secs(1500);

/// Threads that must be available when a runtime is created: one for its blocking pool, and one for the log.
const THREADS_NEEDED: usize = 2;

/// Creates a single-threaded runtime whose blocking pool always has a thread.
///
/// # Errors
/// If the process has run out of threads or descriptors.
pub fn main_runtime() -> io::Result<Runtime> {
    runtime_of("main")
}

/// Creates a runtime whose blocking threads are named after `thread_name`.
fn runtime_of(thread_name: &str) -> io::Result<Runtime> {
    // When tokio cannot start a thread for blocking work, it queues the work if the pool has another thread, and panics
    // otherwise.
    check_threads()?;
    let runtime = Builder::new_current_thread()
        .enable_all()
        .thread_name(format!("{thread_name}-blocking"))
        .thread_keep_alive(THREAD_IDLE_TIME_MAX)
        .build()?;
    runtime.spawn_blocking(|| ());
    runtime.spawn(async {
        loop {
            tokio::time::sleep(THREAD_USE_INTERVAL).await;
            tokio::task::spawn_blocking(|| ());
        }
    });
    Ok(runtime)
}

/// Fails unless [`THREADS_NEEDED`] more threads can run at once.
fn check_threads() -> io::Result<()> {
    let gate = RwLock::new(());
    std::thread::scope(|scope| {
        let closed = gate.write();
        let start = |_| std::thread::Builder::new().spawn_scoped(scope, || drop(gate.read()));
        let threads: io::Result<Vec<_>> = (0..THREADS_NEEDED).map(start).collect();
        drop(closed);
        // Join explicitly, because the end of the scope does not wait until the threads have fully exited.
        threads?.into_iter().for_each(|thread| drop(thread.join()));
        Ok(())
    })
}

/// A runtime, and the thread that runs it.
#[derive(Debug, Clone)]
pub struct EventLoop {
    /// The purpose of the thread. Also the name prefix of its helper threads.
    pub name: &'static str,
    /// The thread.
    pub thread: ThreadId,
    /// The runtime.
    pub handle: Handle,
}

/// A thread with its own runtime. The thread stops on drop.
pub struct RuntimeThread {
    event_loop: EventLoop,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl RuntimeThread {
    /// Starts the thread for Raft and the server port, so that a high load of requests cannot delay heartbeats.
    ///
    /// # Errors
    /// If the process has run out of threads or descriptors.
    pub fn for_raft() -> io::Result<Self> {
        Self::start(Role::Raft)
    }

    pub(super) fn start(role: Role) -> io::Result<Self> {
        Self::start_beside(role, None)
    }

    /// Starts a thread with this role. Stream threads need the `main` runtime.
    pub(super) fn start_beside(role: Role, main: Option<Handle>) -> io::Result<Self> {
        let name = match role {
            Role::Raft => "raft",
            Role::Timers => "timers",
            Role::Requests(_) => "requests",
            Role::Streams(_) => "streams",
        };

        let (stop, stopped) = oneshot::channel();
        let (created, has_created) = mpsc::channel();
        // The runtime is created on the new thread, because the caller may be an async task, where a runtime cannot be dropped.
        let run = move || {
            let runtime = match runtime_of(name) {
                Ok(runtime) => runtime,
                Err(error) => return drop(created.send(Err(error))),
            };
            drop(created.send(Ok(EventLoop {
                name,
                thread: ThreadId::current(),
                handle: runtime.handle().clone(),
            })));

            ROLE.set(Some(role));
            match role {
                Role::Raft => raise_priority(),
                Role::Streams(_) => {
                    MAIN_RUNTIME.set(main);
                    lower_priority();
                }
                Role::Timers | Role::Requests(_) => {}
            }

            // A closed channel is also a stop signal.
            let _ = runtime.block_on(stopped);
            if let Role::Requests(_) | Role::Streams(_) = role {
                // Leak the runtime: tasks that have moved to other threads still use its timers, which would panic after a
                // shutdown.
                std::mem::forget(runtime);
            }
        };

        let thread = std::thread::Builder::new().name(name.into()).spawn(run)?;
        Ok(Self {
            event_loop: has_created.recv().map_err(io::Error::other)??,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// The handle of the thread's runtime.
    pub fn handle(&self) -> Handle {
        self.event_loop.handle.clone()
    }

    /// The runtime together with the thread ID.
    pub fn event_loop(&self) -> EventLoop {
        self.event_loop.clone()
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // The panic hook has already printed a panic.
            let _ = thread.join();
        }
    }
}

/// Nice value of the Raft thread and of the log writer, which inherits it. On a busy machine they run before the request
/// handlers of this and other processes.
const RAFT_NICE: i32 = -10;

/// Raises the priority of the calling thread, if the process is allowed to. On Linux, `None` means this thread.
fn raise_priority() {
    if let Err(error) = setpriority_process(None, RAFT_NICE) {
        tracing::debug!(target: "raft", "Cannot raise the priority of the Raft thread without CAP_SYS_NICE: {error}");
    }
}

/// Added to the nice value of the pool and the stream threads. This gives them a third of the scheduling weight of other threads,
/// which is enough to make progress on a busy machine.
const NICE_INCREMENT: i32 = 5;

/// Lowers the priority of the calling thread, which needs no privileges. The value is relative to the main thread, because a new
/// thread inherits the priority of the thread that started it.
pub(super) fn lower_priority() {
    if let Ok(main) = getpriority_process(Some(getpid())) {
        let _ = setpriority_process(None, main + NICE_INCREMENT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raft_thread_runs_tasks_until_it_is_dropped() {
        let raft = RuntimeThread::for_raft().expect("a thread");
        let name = raft
            .handle()
            .spawn(async { std::thread::current().name().map(str::to_owned) });
        let name = main_runtime()
            .expect("a runtime")
            .block_on(name)
            .expect("the task ends");
        assert_eq!(name.as_deref(), Some("raft"));
        let (kept, dropped) = std::sync::mpsc::channel::<()>();
        raft.handle().spawn(async move {
            let _kept = kept;
            std::future::pending::<()>().await;
        });
        drop(raft);
        assert!(dropped.recv().is_err(), "its tasks are gone with it");
    }
}
