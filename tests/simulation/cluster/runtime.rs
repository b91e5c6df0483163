//! The runtime of a simulated process, whose clock only advances in steps of the simulation.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::runtime::{Builder, EnterGuard};
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{advance, sleep};
use tracing::Span;

thread_local! {
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static RUNNING: RefCell<String> = const { RefCell::new(String::new()) };
}

/// The tasks of a process. Dropping it kills the process.
pub(crate) struct Runtime {
    tokio: tokio::runtime::Runtime,
    local: LocalSet,
    main: JoinHandle<()>,
    name: String,
    /// The span that identifies the process in the log.
    span: Span,
    /// While set no task runs, as after SIGSTOP. The kernel still accepts connections and data.
    pub(super) frozen: bool,
    /// Time that has passed while the process was frozen.
    missed: Duration,
}

/// The simulated time of the current step, for the log.
pub(crate) fn elapsed() -> Duration {
    ELAPSED.get()
}

/// The name of the process whose tasks are currently running.
pub(crate) fn running_process() -> String {
    RUNNING.with_borrow(Clone::clone)
}

pub(super) fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}

impl Runtime {
    /// A process that exits when `main` returns.
    pub(crate) fn start(name: String, main: impl Future<Output = ()> + 'static) -> Self {
        let tokio = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without I/O needs no resources");
        let local = LocalSet::new();
        Self {
            tokio,
            main: local.spawn_local(main),
            local,
            span: tracing::error_span!("node", name),
            name,
            frozen: false,
            missed: Duration::ZERO,
        }
    }

    /// Adds a task, which starts in the next step.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.local.spawn_local(task);
    }

    /// Runs the process for `time` of simulated time.
    pub(crate) fn run_for(&mut self, time: Duration) {
        if self.frozen {
            self.missed += time;
            return;
        }
        let missed = std::mem::take(&mut self.missed);
        let _entered = self.span.enter();
        RUNNING.with_borrow_mut(|running| running.clone_from(&self.name));
        self.local.block_on(&self.tokio, async {
            if !missed.is_zero() {
                advance(missed).await;
            }
            sleep(time).await;
        });
    }

    pub(super) fn has_exited(&self) -> bool {
        self.main.is_finished()
    }

    /// Enters the runtime, so that the caller reads the clock of this process.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.tokio.enter()
    }
}
