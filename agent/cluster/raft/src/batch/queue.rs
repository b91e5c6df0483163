//! A queue that collects requests while earlier batches are in flight.
//!
//! There is no batching timer. A single request is sent at once, and a larger batch waits only for requests that have already
//! arrived in the sockets. If a batch takes longer than [`STALL_TIMEOUT`], its peer is probably unreachable, so the next batch
//! starts without waiting for it.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;

/// Time after which the next batch starts although an earlier one is still in flight. It is longer than the leader's lease: once
/// the lease has expired, Raft refuses requests at once.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);

/// Approximate size limit of a batch in bytes. It equals the maximum size of one write of the log.
const BATCH_BYTES: usize = 4 << 20;

/// Maximum number of yields that let other tasks add to a batch. A higher number did not raise write throughput.
const GATHER_TURNS_MAX: usize = 4;

/// Processes requests in batches.
pub trait Batcher: Send + Sync + Sized + 'static {
    /// A request with the channel for its result.
    type Request: Send;

    /// The queue of pending requests.
    fn queue(&self) -> &BatchQueue<Self::Request>;

    /// Whether the caller no longer waits for the result. Such a request is dropped if its batch has not started.
    fn is_abandoned(request: &Self::Request) -> bool;

    /// Processes a batch and answers every request in it.
    fn run_batch(&self, batch: Vec<Self::Request>) -> impl Future<Output = ()> + Send;

    /// Queues a request of `bytes` bytes.
    fn add(self: &Arc<Self>, request: Self::Request, bytes: usize) {
        if self.queue().add(request, bytes) {
            // The new task runs after the callers that are ready now, so that their requests join its first batch.
            start(self.clone());
        }
    }
}

/// Yields to other tasks for as long as they make a queue longer. `length` returns the queue's length. Does not yield if the
/// queue has only one item.
pub(crate) async fn yield_while_growing(length: impl Fn() -> usize) {
    let mut before = 1;
    for _ in 0..GATHER_TURNS_MAX {
        let waiting = length();
        if waiting <= before {
            break;
        }
        before = waiting;
        // The runtime polls the sockets before it resumes this task.
        tokio::task::yield_now().await;
    }
}

fn start<R: Batcher>(batcher: Arc<R>) {
    agent_env::for_all_requests(|| tokio::spawn(run(batcher)));
}

/// Runs batches until the queue is empty or one of them stalls.
async fn run<R: Batcher>(batcher: Arc<R>) {
    while let Some(mut batch) = batcher.queue().gather().await {
        batch.retain(|request| !R::is_abandoned(request));
        if batch.is_empty() {
            continue;
        }
        let mut running = pin!(batcher.run_batch(batch));
        if timeout(STALL_TIMEOUT, running.as_mut()).await.is_err() {
            if batcher.queue().release() {
                start(batcher.clone());
            }
            return running.await;
        }
    }
}

/// Requests that wait for the next batch, and the number of batches in flight.
pub struct BatchQueue<T> {
    state: Mutex<State<T>>,
    max_in_flight: usize,
}

struct State<T> {
    waiting: VecDeque<(T, usize)>,
    /// Batches in flight, including one that is about to start.
    in_flight: usize,
    /// Whether a batch is about to start. New requests join it.
    starting: bool,
}

impl<T> BatchQueue<T> {
    /// A queue with at most `max_in_flight` batches in flight.
    pub fn new(max_in_flight: usize) -> Self {
        let state = State {
            waiting: VecDeque::new(),
            in_flight: 0,
            starting: false,
        };
        Self {
            state: Mutex::new(state),
            max_in_flight,
        }
    }

    /// Queues a request of `bytes` bytes. Returns `true` if the caller must start a worker that calls
    /// [`BatchQueue::next`] until it returns `None`.
    fn add(&self, request: T, bytes: usize) -> bool {
        let mut state = self.state.lock();
        state.waiting.push_back((request, bytes));
        let start = !state.starting && state.in_flight < self.max_in_flight;
        if start {
            state.starting = true;
            state.in_flight += 1;
        }
        start
    }

    /// Like [`BatchQueue::next`], but first yields for as long as other tasks add requests. Larger batches pay off: summed over
    /// all servers, the fixed overhead of a batch equals the cost of ten or more requests.
    async fn gather(&self) -> Option<Vec<T>> {
        yield_while_growing(|| self.state.lock().waiting.len()).await;
        self.next()
    }

    /// Takes the next batch. `None` if the queue is empty; the worker then ends.
    fn next(&self) -> Option<Vec<T>> {
        let mut state = self.state.lock();
        state.starting = false;
        if state.waiting.is_empty() {
            state.in_flight -= 1;
            return None;
        }
        let mut bytes = 0;
        let fits = state.waiting.iter().take_while(|(_, more)| {
            let fits = bytes < BATCH_BYTES;
            bytes += more;
            fits
        });
        let count = fits.count();
        Some(state.waiting.drain(..count).map(|(t, _)| t).collect())
    }

    /// Removes a stalled batch from the count of batches in flight. Returns `true` if the caller must start a worker, as after
    /// [`BatchQueue::add`].
    fn release(&self) -> bool {
        let mut state = self.state.lock();
        state.in_flight -= 1;
        let start = !state.waiting.is_empty() && !state.starting;
        if start {
            state.starting = true;
            state.in_flight += 1;
        }
        start
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use tokio::sync::{mpsc, oneshot};

    use super::*;

    /// Records its batches.
    struct Recorder {
        queue: BatchQueue<(char, oneshot::Sender<()>)>,
        batches: mpsc::UnboundedSender<String>,
    }

    impl Batcher for Recorder {
        type Request = (char, oneshot::Sender<()>);

        fn queue(&self) -> &BatchQueue<Self::Request> {
            &self.queue
        }

        fn is_abandoned((_, answer): &Self::Request) -> bool {
            answer.is_closed()
        }

        async fn run_batch(&self, batch: Vec<Self::Request>) {
            let names = batch.iter().map(|(name, _)| *name).collect();
            self.batches.send(names).unwrap();
        }
    }

    #[tokio::test]
    async fn abandoned_request_is_dropped_before_its_batch_starts() {
        let (batches, mut recorded) = mpsc::unbounded_channel();
        let queue = BatchQueue::new(1);
        let batcher = Arc::new(Recorder { queue, batches });
        let mut waiting = Vec::new();
        // The first batch starts in a separate task, after all three requests are queued.
        for (name, is_waiting) in [('a', true), ('b', false), ('c', true)] {
            let (answer, receiver) = oneshot::channel();
            batcher.add((name, answer), 1);
            waiting.extend(is_waiting.then_some(receiver));
        }
        assert_eq!(recorded.recv().await.unwrap(), "ac");
        // An empty batch is skipped.
        batcher.add(('d', oneshot::channel().0), 1);
        let (answer, _receiver) = oneshot::channel();
        batcher.add(('e', answer), 1);
        assert_eq!(recorded.recv().await.unwrap(), "e");
    }

    #[tokio::test]
    async fn batch_waits_for_more_requests_only_if_it_already_has_several() {
        // Initial requests, yields during which another request arrives, and expected batch size.
        for (first, more, expected) in [
            (1, 9, 1),
            (2, 0, 2),
            (2, 2, 4),
            (2, 9, 2 + GATHER_TURNS_MAX),
        ] {
            let queue = BatchQueue::new(1);
            for _ in 0..first {
                queue.add((), 1);
            }
            let mut gathered = pin!(queue.gather());
            let mut turns = 0;
            let batch = loop {
                if let Poll::Ready(batch) = futures::poll!(gathered.as_mut()) {
                    break batch;
                }
                turns += 1;
                if turns <= more {
                    queue.add((), 1);
                }
            };
            assert_eq!(batch.map(|batch| batch.len()), Some(expected));
        }
    }

    #[test]
    fn requests_that_arrive_while_a_batch_is_in_flight_share_the_next_one() {
        let queue = BatchQueue::new(1);
        assert!(queue.add('a', 1), "the caller must start a worker");
        assert!(!queue.add('b', 1), "a batch is starting already");
        assert_eq!(queue.next(), Some(vec!['a', 'b']));
        assert!(!queue.add('c', 1), "one batch at a time");
        assert!(!queue.add('d', 1));
        assert_eq!(queue.next(), Some(vec!['c', 'd']));
        assert_eq!(queue.next(), None);
        assert!(queue.add('e', 1), "the last worker has ended");
    }

    #[test]
    fn number_of_batches_in_flight_is_limited() {
        let queue = BatchQueue::new(2);
        assert!(queue.add('a', 1));
        assert_eq!(queue.next(), Some(vec!['a']));
        assert!(queue.add('b', 1));
        assert_eq!(queue.next(), Some(vec!['b']));
        assert!(!queue.add('c', 1));
        assert_eq!(queue.next(), Some(vec!['c']));
        assert_eq!(queue.next(), None);
        assert_eq!(queue.next(), None);
        assert!(queue.add('d', 1));
    }

    #[test]
    fn stalled_batch_does_not_hold_back_the_queue() {
        let queue = BatchQueue::new(1);
        queue.add('a', 1);
        assert_eq!(queue.next(), Some(vec!['a']));
        assert!(!queue.add('b', 1));
        assert!(queue.release(), "a request waits");
        assert!(!queue.add('c', 1), "a batch is starting already");
        assert_eq!(queue.next(), Some(vec!['b', 'c']));
        assert_eq!(queue.next(), None);
        queue.add('d', 1);
        assert_eq!(queue.next(), Some(vec!['d']));
        assert!(!queue.release(), "no request waits");
        assert!(queue.add('e', 1), "the next batch starts at once");
    }

    #[test]
    fn batch_size_is_limited_except_for_a_single_large_request() {
        let queue = BatchQueue::new(1);
        queue.add('a', 1);
        queue.add('b', BATCH_BYTES);
        queue.add('c', BATCH_BYTES * 2);
        queue.add('d', 1);
        assert_eq!(queue.next(), Some(vec!['a', 'b']));
        assert_eq!(queue.next(), Some(vec!['c']));
        assert_eq!(queue.next(), Some(vec!['d']));
    }
}
