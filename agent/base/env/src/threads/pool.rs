//! The pool of threads for the long parts of requests.
//!
//! A request turns out to be large only while it is being handled. By then its work borrows from its task and cannot be spawned
//! separately. So the whole task moves: it is polled on the pool until it has to wait, and then returns to its original thread.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::MAIN_RUNTIME;
use super::runtime::lower_priority;

/// Time slice on the pool. After it, a task that requests the pool again moves to the end of the queue.
const TURN: Duration = Duration::from_millis(10);

/// Time after which an idle thread exits.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// Where the current code is running.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// In a task that cannot move.
    Fixed,
    /// In a [`Pooled`] future on its own thread.
    Home,
    /// Like `Home`, but the future has requested a move to the pool.
    Leaving,
    /// On the pool, since this time.
    Pool(Instant),
}

thread_local! {
    static PLACE: Cell<Place> = const { Cell::new(Place::Fixed) };
}

/// Runs the following code on the pool until the task next has to wait. Does nothing outside of a [`Pooled`] future.
pub fn move_to_pool() -> impl Future<Output = ()> + Send {
    poll_fn(|context| {
        match PLACE.get() {
            Place::Fixed => return Poll::Ready(()),
            Place::Pool(since) if since.elapsed() < TURN => return Poll::Ready(()),
            Place::Pool(_) => {}
            Place::Home | Place::Leaving => PLACE.set(Place::Leaving),
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Moves the current task from the pool back to its original thread right away.
pub fn leave_pool() -> impl Future<Output = ()> + Send {
    poll_fn(|context| match PLACE.get() {
        Place::Pool(_) => {
            context.waker().wake_by_ref();
            Poll::Pending
        }
        Place::Fixed | Place::Home | Place::Leaving => Poll::Ready(()),
    })
}

/// A future in which [`move_to_pool`] has an effect.
pub struct Pooled<T> {
    pool: Option<Arc<Pool>>,
    state: State<T>,
}

enum State<T> {
    Home(BoxFuture<'static, T>),
    /// The future has requested a move to the pool. It is queued only at the next poll, so that a caller that polls it just once
    /// leaves nothing in the queue.
    Leaving(BoxFuture<'static, T>),
    Away(oneshot::Receiver<Result<T, BoxFuture<'static, T>>>),
    Done,
}

impl<T> Pooled<T> {
    pub(super) fn new(pool: Option<Arc<Pool>>, future: BoxFuture<'static, T>) -> Self {
        let state = State::Home(future);
        Self { pool, state }
    }
}

impl<T: Send + 'static> Future for Pooled<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Self { pool, state } = self.get_mut();
        loop {
            match (&mut *state, &*pool) {
                (State::Home(future), None) => return future.as_mut().poll(context),
                (State::Home(future), Some(_)) => {
                    let (poll, place) = poll_at(Place::Home, future, context);
                    if poll.is_pending()
                        && place == Place::Leaving
                        && let State::Home(future) = std::mem::replace(state, State::Done)
                    {
                        *state = State::Leaving(future);
                    }
                    return poll;
                }
                (State::Leaving(_), Some(pool)) => {
                    if let State::Leaving(future) = std::mem::replace(state, State::Done) {
                        *state = State::Away(poll_on(pool, future, context));
                    }
                }
                (State::Away(returned), _) => match ready!(Pin::new(returned).poll(context)) {
                    Ok(Ok(value)) => return Poll::Ready(value),
                    // Poll the future again, because it may have been woken in the meantime.
                    Ok(Err(future)) => *state = State::Home(future),
                    // The pool has stopped: the process is about to exit.
                    Err(_) => *state = State::Done,
                },
                (State::Done | State::Leaving(_), _) => return Poll::Pending,
            }
        }
    }
}

/// Polls a future, and also returns the place that it requested for its next poll.
fn poll_at<T>(
    place: Place,
    future: &mut BoxFuture<'static, T>,
    context: &mut Context<'_>,
) -> (Poll<T>, Place) {
    let outer = PLACE.replace(place);
    let poll = future.as_mut().poll(context);
    (poll, PLACE.replace(outer))
}

/// Polls a future once on the pool. The receiver gets the result, or the future itself if it is still pending.
fn poll_on<T: Send + 'static>(
    pool: &Arc<Pool>,
    mut future: BoxFuture<'static, T>,
    context: &Context<'_>,
) -> oneshot::Receiver<Result<T, BoxFuture<'static, T>>> {
    let (back, returned) = oneshot::channel();
    let waker = context.waker().clone();
    let runtime = Handle::current();
    let main = MAIN_RUNTIME.with_borrow(Clone::clone);
    pool.run(Box::new(move || {
        MAIN_RUNTIME.set(main);
        // Timers and tasks that the future creates belong to the runtime of its original thread.
        let _entered = runtime.enter();
        if back.is_closed() {
            return drop(future);
        }
        let place = Place::Pool(Instant::now());
        let result = match poll_at(place, &mut future, &mut Context::from_waker(&waker)).0 {
            Poll::Ready(value) => Ok(value),
            Poll::Pending => Err(future),
        };
        // The task may have been cancelled.
        let _ = back.send(result);
    }));
    returned
}

type Job = Box<dyn FnOnce() + Send>;

/// A thread pool whose threads start on demand and exit when idle.
///
/// tokio's blocking pool is not used, because its threads also sync files, and a process cannot raise a thread's priority again
/// after lowering it.
pub(super) struct Pool {
    limit: usize,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    /// The queued jobs. Each task has at most one.
    jobs: VecDeque<Job>,
    threads: usize,
    idle: usize,
    is_stopped: bool,
}

impl Pool {
    pub(super) fn new(limit: NonZeroUsize) -> Self {
        Self {
            limit: limit.get(),
            queue: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    fn run(self: &Arc<Self>, job: Job) {
        let mut queue = self.queue.lock();
        if queue.jobs.len() >= queue.idle && queue.threads < self.limit && !queue.is_stopped {
            let pool = self.clone();
            let thread = std::thread::Builder::new().name("pool".into());
            queue.threads += usize::from(thread.spawn(move || pool.work()).is_ok());
        }
        if queue.threads == 0 {
            // No thread can be started, so run the job on the calling thread.
            drop(queue);
            return job();
        }
        queue.jobs.push_back(job);
        drop(queue);
        self.changed.notify_one();
    }

    fn work(&self) {
        lower_priority();
        let mut queue = self.queue.lock();
        while !queue.is_stopped {
            if let Some(job) = queue.jobs.pop_front() {
                drop(queue);
                // If panics unwind, a panic ends only its own task, as on other threads.
                let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
                queue = self.queue.lock();
                continue;
            }
            queue.idle += 1;
            let timeout = self.changed.wait_for(&mut queue, IDLE_TIME_MAX);
            queue.idle -= 1;
            if timeout.timed_out() && queue.jobs.is_empty() {
                break;
            }
        }
        queue.threads -= 1;
        self.changed.notify_all();
    }

    /// Waits for the running jobs. Queued jobs are dropped.
    pub(super) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.is_stopped = true;
        self.changed.notify_all();
        self.changed
            .wait_while(&mut queue, |queue| queue.threads > 0);
        let jobs = std::mem::take(&mut queue.jobs);
        drop(queue);
        drop(jobs);
    }
}
