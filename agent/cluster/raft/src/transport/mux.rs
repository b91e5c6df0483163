//! Multiplexed calls over one connection. Responses arrive in any order.
//!
//! A request frame is `u64` call number, `u8` method, `u32` milliseconds until the caller's timeout, body. A response
//! frame is `u64` call number, body. A request whose timeout has expired is neither sent nor processed. A request with 0
//! milliseconds cancels the call with its number: the caller no longer waits. A response with the number 0 asks the
//! caller to use another connection for its next calls. A response with the highest number says that a request is still
//! arriving. A request with method 0 and no body is a ping.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::{
    AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, BufWriter, ReadHalf, WriteHalf,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::{
    Error, HANDSHAKE_TIMEOUT, Negotiated, Purpose, Versions, open, read_frame, write_frame,
};
use crate::batch::yield_while_growing;
use agent_env::{BoxStream, Net};

/// Maximum number of calls queued for the connection's writer. Further callers wait until there is space.
const QUEUE: usize = 1024;

/// Maximum number of pending calls on one connection, including blocking queries. Further calls fail at once.
const MAX_WAITING: usize = 65_536;

/// Maximum number of requests of one connection that are processed at the same time; more stay in the socket's buffer. It exceeds
/// what a [`Caller`] sends, so that long-running requests do not delay others.
const MAX_CONCURRENT: usize = MAX_WAITING + QUEUE;

/// Time limit for writing a response. An unsent response holds memory that other requests wait for.
const WRITE_TIME_MAX: Duration = Duration::from_secs(60);

/// Size of the buffers of a connection.
const BUFFER_BYTES: usize = 16 << 10;

/// Number of requests that a server reads through a small buffer before it allocates the full one. This saves memory, because
/// thousands of client connections hardly send more requests than this.
const FIRST_REQUESTS: u64 = 64;
const FIRST_BUFFER_BYTES: usize = 512;

/// Bytes of a request before its body.
const REQUEST_HEAD: usize = 13;

/// Call number of the response that asks the caller to open a new connection. Real calls start at 1.
const REPLACE: u64 = 0;

/// Method number of a ping, which has no body.
pub(super) const PING_METHOD: u8 = 0;

/// How long a connection that is being replaced stays open for its pending calls. Every call ends sooner, except for blocking
/// queries, which can be retried.
pub const REPLACED_TIME_MAX: Duration = Duration::from_secs(40);

/// When a caller drops a call with more than this time left until its deadline, the call is cancelled on the server. Other calls
/// soon end by themselves. Only blocking queries have such long timeouts, so a write is never cancelled.
const CANCELLED_TIME_MIN: Duration = Duration::from_secs(30);

/// Call number of the response that shows a connection to be alive while a large request holds up the pings behind it.
const STILL_RECEIVING: u64 = u64::MAX;

/// Interval of these responses.
const STILL_RECEIVING_INTERVAL: Duration = Duration::from_millis(300);

struct Outgoing {
    number: u64,
    kind: Kind,
    body: Bytes,
}

enum Kind {
    Request { method: u8, deadline: Instant },
    Cancel,
    Response,
}

/// Callers that wait for a response, by call number. `None` once the connection has ended.
type Waiters = Arc<Mutex<Option<BTreeMap<u64, oneshot::Sender<Bytes>>>>>;

/// The client side of one connection.
pub struct Caller {
    address: SocketAddr,
    version: u8,
    queue: mpsc::Sender<Outgoing>,
    waiters: Waiters,
    /// Incremented at the start and at the end of each response, so it is odd while a response arrives.
    progress: Arc<AtomicU64>,
    next: AtomicU64,
    replaced: CancellationToken,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Caller {
    /// Connects to `address` and agrees on a version, within `timeout`.
    ///
    /// `replaced` is cancelled, by the connection's owner or at the server's request, when further calls must use another
    /// connection. This connection then ends within [`REPLACED_TIME_MAX`].
    pub async fn connect(
        net: &dyn Net,
        address: SocketAddr,
        purpose: Purpose,
        versions: &Versions,
        timeout: Duration,
        replaced: CancellationToken,
    ) -> Result<Self, Error> {
        let opened = open(net, address, purpose, versions, timeout).await?;
        let Negotiated { stream, version } = opened;
        let (read, write) = tokio::io::split(stream);
        let (queue, outgoing) = mpsc::channel(QUEUE);
        let waiters: Waiters = Arc::new(Mutex::new(Some(BTreeMap::new())));
        let writer = agent_env::spawn(write_loop(write, outgoing));
        let progress = Arc::new(AtomicU64::new(0));
        let responses = read_responses(read, waiters.clone(), progress.clone(), replaced.clone());
        let reader = agent_env::spawn(responses);
        Ok(Self {
            address,
            version,
            queue,
            waiters,
            progress,
            next: AtomicU64::new(REPLACE + 1),
            replaced,
            _tasks: [
                AbortOnDropHandle::new(writer),
                AbortOnDropHandle::new(reader),
            ],
        })
    }

    /// The protocol version of the connection, which limits the formats that requests may have.
    pub fn version(&self) -> u8 {
        self.version
    }

    /// Whether further calls must use another connection: this one has ended, or is being replaced.
    pub fn is_closed(&self) -> bool {
        self.replaced.is_cancelled() || self.queue.is_closed() || self.waiters.lock().is_none()
    }

    /// Fails all calls that wait for a response with [`Error::Lost`], and all later ones.
    pub fn end(&self) {
        self.waiters.lock().take();
    }

    /// Pings the server, and ends the connection unless something arrives within `time` or a large response is still arriving.
    pub(super) async fn end_if_silent(&self, time: Duration) {
        let before = self.progress.load(Ordering::Relaxed);
        let pong = self.call(PING_METHOD, Bytes::new(), Instant::now() + time);
        let is_silent = pong.await.is_err() && self.progress.load(Ordering::Relaxed) == before;
        if is_silent && before.is_multiple_of(2) {
            self.end();
        }
    }

    /// Sends one request and waits for its response until `deadline`.
    ///
    /// # Errors
    /// The outcome is unknown after any error but [`Error::Busy`]: the request may have been sent.
    pub async fn call(&self, method: u8, body: Bytes, deadline: Instant) -> Result<Bytes, Error> {
        let started = Instant::now();
        let lost = || Error::Lost(io::ErrorKind::ConnectionReset.into());
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (answer, waiting) = oneshot::channel();
        {
            let mut waiters = self.waiters.lock();
            let waiters = waiters.as_mut().ok_or_else(lost)?;
            if waiters.len() >= MAX_WAITING {
                return Err(Error::Busy(self.address));
            }
            waiters.insert(number, answer);
        }
        let _guard = PendingCall {
            caller: self,
            number,
            deadline,
        };
        let exchange = async {
            let outgoing = Outgoing {
                number,
                kind: Kind::Request { method, deadline },
                body,
            };
            self.queue.send(outgoing).await.map_err(|_| lost())?;
            waiting.await.map_err(|_| lost())
        };
        tokio::time::timeout_at(deadline, exchange)
            .await
            .unwrap_or_else(|_| Err(Error::Timeout(deadline - started)))
    }
}

/// A guard that removes a call's waiter when the call ends or is dropped. It also cancels an unanswered long call on the server.
struct PendingCall<'a> {
    caller: &'a Caller,
    number: u64,
    deadline: Instant,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let waiter = self
            .caller
            .waiters
            .lock()
            .as_mut()
            .and_then(|waiters| waiters.remove(&self.number));
        let left = self.deadline.saturating_duration_since(Instant::now());
        if waiter.is_some() && left > CANCELLED_TIME_MIN {
            // If the queue is full, the call ends at its deadline.
            let _ = self.caller.queue.try_send(Outgoing {
                number: self.number,
                kind: Kind::Cancel,
                body: Bytes::new(),
            });
        }
    }
}

async fn write_loop(mut write: WriteHalf<BoxStream>, mut outgoing: mpsc::Receiver<Outgoing>) {
    while let Some(first) = outgoing.recv().await {
        // Collect more requests first: larger socket writes become larger batches at the leader.
        yield_while_growing(|| 1 + outgoing.len()).await;
        // Allocate the buffer here, so that an idle connection has none.
        let mut write = BufWriter::with_capacity(BUFFER_BYTES, &mut write);
        let mut next = Some(first);
        // Everything that is queued is sent with one system call.
        while let Some(item) = next {
            let number = item.number.to_le_bytes();
            let written = match item.kind {
                Kind::Request { method, deadline } => match remaining_ms(deadline) {
                    0 => Ok(()),
                    remaining => {
                        let remaining = remaining.to_le_bytes();
                        write_frame(&mut write, &[&number, &[method], &remaining, &item.body]).await
                    }
                },
                // A cancellation has the form of a request whose deadline has passed.
                Kind::Cancel => write_frame(&mut write, &[&number, &[0; 5]]).await,
                Kind::Response => in_time(write_frame(&mut write, &[&number, &item.body])).await,
            };
            if written.is_err() {
                return;
            }
            next = outgoing.try_recv().ok();
        }
        if in_time(write.flush()).await.is_err() {
            return;
        }
    }
}

/// Fails a socket write that takes longer than [`WRITE_TIME_MAX`]. Most writes complete at once, so they start no timer.
async fn in_time(writing: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    tokio::select! {
        biased;
        written = writing => written,
        () = async { sleep(WRITE_TIME_MAX).await } => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Whole milliseconds until `deadline`; 0 if it has passed.
fn remaining_ms(deadline: Instant) -> u32 {
    let remaining = deadline.saturating_duration_since(Instant::now());
    u32::try_from(remaining.as_millis()).unwrap_or(u32::MAX)
}

async fn read_responses(
    read: ReadHalf<BoxStream>,
    waiters: Waiters,
    progress: Arc<AtomicU64>,
    replaced: CancellationToken,
) {
    let responses = async {
        let mut read = BufReader::with_capacity(BUFFER_BYTES, read);
        while read.fill_buf().await.is_ok() {
            progress.fetch_add(1, Ordering::Relaxed);
            let Ok(Some(mut frame)) = read_frame(&mut read).await else {
                break;
            };
            progress.fetch_add(1, Ordering::Relaxed);
            if frame.len() < 8 {
                break;
            }
            let number = frame.get_u64_le();
            if number == REPLACE {
                replaced.cancel();
            }
            let waiter = waiters
                .lock()
                .as_mut()
                .and_then(|waiters| waiters.remove(&number));
            if let Some(waiter) = waiter {
                // The caller may have timed out.
                let _ = waiter.send(frame);
            }
        }
    };
    tokio::select! {
        biased;
        () = responses => {}
        () = replaced_for_long(&replaced) => {}
    }
    // Dropping the senders fails all waiting calls with `Error::Lost`.
    waiters.lock().take();
}

async fn replaced_for_long(replaced: &CancellationToken) {
    replaced.cancelled().await;
    sleep(REPLACED_TIME_MAX).await;
}

/// A request on a connection.
#[derive(Debug)]
pub struct IncomingCall {
    /// The protocol version of the connection, which limits the formats that the response may have.
    pub version: u8,
    /// Method number.
    pub method: u8,
    /// The encoded request.
    pub body: Bytes,
    /// Time at which the caller times out. Requests that arrive later are not passed on.
    pub deadline: Instant,
}

/// Handles the requests of a connection.
pub trait Handler: Send + Sync + 'static {
    /// Handles one request and returns the response, or `None` if the caller no longer waits for one.
    ///
    /// # Errors
    /// The request violates the protocol. The connection is closed then.
    fn handle(
        &self,
        call: IncomingCall,
    ) -> impl Future<Output = Result<Option<Bytes>, Error>> + Send;
}

/// Serves the requests of one connection until it ends. Requests are processed concurrently.
///
/// When `outdated` completes, the caller is asked to use another connection, and this one ends within
/// [`REPLACED_TIME_MAX`].
pub async fn serve<H: Handler>(
    connection: Negotiated,
    handler: Arc<H>,
    outdated: impl Future<Output = ()> + Send,
) -> Result<(), Error> {
    let Negotiated { stream, version } = connection;
    let (read, write) = tokio::io::split(stream);
    let (queue, outgoing) = mpsc::channel(QUEUE);
    let writer = AbortOnDropHandle::new(agent_env::spawn(write_loop(write, outgoing)));
    let mut tasks = JoinSet::new();
    let replaced = async {
        outdated.await;
        let replace = Outgoing {
            number: REPLACE,
            kind: Kind::Response,
            body: Bytes::new(),
        };
        // Fails if the connection has just ended.
        let _ = queue.send(replace).await;
        sleep(REPLACED_TIME_MAX).await;
    };
    tokio::select! {
        biased;
        served = serve_requests(read, version, &handler, &queue, &mut tasks) => served?,
        () = replaced => {}
        () = queue.closed() => {}
    }
    drop(queue);
    // No further responses will be read: the caller has closed the connection, or has had time to do so.
    tasks.abort_all();
    let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, writer).await;
    Ok(())
}

/// Reads the next frame, and tells the caller if that takes long.
async fn read_request(
    read: &mut BufReader<ReadHalf<BoxStream>>,
    queue: &mpsc::Sender<Outgoing>,
) -> io::Result<Option<Bytes>> {
    read.fill_buf().await?;
    let mut frame = pin!(read_frame(read));
    loop {
        tokio::select! {
            biased;
            frame = &mut frame => return frame,
            // The timer starts only if the frame is incomplete. It is boxed, to keep the future of an idle connection small.
            () = async { Box::pin(sleep(STILL_RECEIVING_INTERVAL)).await } => {}
        }
        // If the queue is full, other responses show that the connection is alive.
        let _ = queue.try_send(Outgoing {
            number: STILL_RECEIVING,
            kind: Kind::Response,
            body: Bytes::new(),
        });
    }
}

/// Starts a task for each request, until the caller closes the connection.
async fn serve_requests<H: Handler>(
    read: ReadHalf<BoxStream>,
    version: u8,
    handler: &Arc<H>,
    queue: &mpsc::Sender<Outgoing>,
    tasks: &mut JoinSet<u64>,
) -> Result<(), Error> {
    let mut read = BufReader::with_capacity(FIRST_BUFFER_BYTES, read);
    let mut requests = 0_u64;
    let mut is_enlarged = false;
    // The request tasks by call number. A finished task stays here until the loop below joins it.
    let mut running: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    let (violation, mut violations) = mpsc::channel(1);
    loop {
        if !is_enlarged && requests >= FIRST_REQUESTS && read.buffer().is_empty() {
            read = BufReader::with_capacity(BUFFER_BYTES, read.into_inner());
            is_enlarged = true;
        }
        let frame = tokio::select! {
            frame = read_request(&mut read, queue) => frame.map_err(Error::Lost)?,
            // A partly read frame is lost, which does not matter: the connection ends.
            Some(error) = violations.recv() => return Err(error),
        };
        let Some(mut frame) = frame else {
            return Ok(());
        };

        if frame.len() < REQUEST_HEAD {
            return Err(Error::Protocol(format!("request of {} bytes", frame.len())));
        }
        let number = frame.get_u64_le();
        let method = frame.get_u8();
        let timeout = Duration::from_millis(frame.get_u32_le().into());

        while let Some(ended) = tasks.try_join_next() {
            forget(&mut running, ended);
        }
        if timeout.is_zero() {
            if let Some(task) = running.remove(&number) {
                task.abort();
            }
            continue;
        }

        if method == PING_METHOD && frame.is_empty() {
            let pong = Outgoing {
                number,
                kind: Kind::Response,
                body: frame,
            };
            // Fails if the connection has just ended.
            let _ = queue.send(pong).await;
            continue;
        }

        requests += 1;
        let deadline = Instant::now() + timeout;
        if tasks.len() >= MAX_CONCURRENT
            && let Some(ended) = tasks.join_next().await
        {
            forget(&mut running, ended);
        }

        let handler = handler.clone();
        let queue = queue.clone();
        let violation = violation.clone();
        let task = tasks.spawn(async move {
            // The deadline may have passed before this task started.
            if Instant::now() >= deadline {
                return number;
            }
            let call = IncomingCall {
                version,
                method,
                body: frame,
                deadline,
            };
            // Ignore send errors: they mean that the connection has ended, so the caller no longer waits.
            match handler.handle(call).await {
                Ok(Some(body)) => {
                    let _ = queue
                        .send(Outgoing {
                            number,
                            kind: Kind::Response,
                            body,
                        })
                        .await;
                }
                Ok(None) => {}
                Err(error) => {
                    let _ = violation.try_send(error);
                }
            }
            number
        });
        running.insert(number, task);
    }
}

/// Removes a task that has finished from `running`. A cancelled task was already removed.
fn forget(running: &mut BTreeMap<u64, AbortHandle>, ended: Result<u64, JoinError>) {
    if let Ok(number) = ended {
        running.remove(&number);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::DuplexStream;
    use tokio::sync::watch;

    use super::*;
    use crate::transport::{CURRENT, accept};
    use agent_env::Env;

    /// A connection after its start.
    fn connection(stream: DuplexStream) -> Negotiated {
        Negotiated {
            stream: Box::new(stream),
            version: 2,
        }
    }

    /// Returns each request as its response.
    struct Echo;

    impl Handler for Echo {
        async fn handle(&self, call: IncomingCall) -> Result<Option<Bytes>, Error> {
            match &call.body[..] {
                b"nonsense" => Err(Error::Protocol("nonsense".to_owned())),
                _ => Ok(Some(call.body)),
            }
        }
    }

    fn request(number: u64, timeout_ms: u32, body: &[u8]) -> Vec<u8> {
        let mut frame = number.to_le_bytes().to_vec();
        frame.push(1);
        frame.extend_from_slice(&timeout_ms.to_le_bytes());
        frame.extend_from_slice(body);
        frame
    }

    #[tokio::test]
    async fn request_after_its_deadline_is_not_processed() {
        let (mut near, far) = tokio::io::duplex(1024);
        let serving = agent_env::spawn(serve(connection(far), Arc::new(Echo), pending()));
        write_frame(&mut near, &[&request(1, 0, b"late")])
            .await
            .unwrap();
        write_frame(&mut near, &[&request(2, 60_000, b"in time")])
            .await
            .unwrap();
        let mut answer = read_frame(&mut near).await.unwrap().unwrap();
        assert_eq!(answer.get_u64_le(), 2);
        assert_eq!(answer, "in time");
        drop(near);
        serving.await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn server_reports_that_a_slow_request_is_still_arriving() {
        let (mut near, far) = tokio::io::duplex(1024);
        agent_env::spawn(serve(connection(far), Arc::new(Echo), pending()));
        let mut bytes = Vec::new();
        let sent = request(1, 60_000, b"slow");
        write_frame(&mut bytes, &[&sent]).await.unwrap();
        let (start, end) = bytes.split_at(bytes.len() - 1);

        near.write_all(start).await.unwrap();
        let mut report = read_frame(&mut near).await.unwrap().unwrap();
        assert_eq!(report.get_u64_le(), STILL_RECEIVING);
        near.write_all(end).await.unwrap();
        let mut answer = read_frame(&mut near).await.unwrap().unwrap();
        assert_eq!(answer.get_u64_le(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_closed_if_the_caller_does_not_read_its_responses() {
        let (mut near, far) = tokio::io::duplex(1024);
        let serving = agent_env::spawn(serve(connection(far), Arc::new(Echo), pending()));
        write_frame(&mut near, &[&request(1, 60_000, &[0; 4096])])
            .await
            .unwrap();
        let ended = tokio::time::timeout(2 * WRITE_TIME_MAX, serving).await;
        assert!(matches!(ended, Ok(Ok(Ok(())))));
    }

    #[tokio::test]
    async fn protocol_violation_ends_the_connection() {
        let (mut near, far) = tokio::io::duplex(1024);
        let serving = agent_env::spawn(serve(connection(far), Arc::new(Echo), pending()));
        write_frame(&mut near, &[&request(1, 60_000, b"nonsense")])
            .await
            .unwrap();
        assert!(matches!(serving.await.unwrap(), Err(Error::Protocol(_))));
        assert!(read_frame(&mut near).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn request_that_is_too_short_ends_the_connection() {
        let (mut near, far) = tokio::io::duplex(1024);
        let serving = agent_env::spawn(serve(connection(far), Arc::new(Echo), pending()));
        write_frame(&mut near, &[&[0; REQUEST_HEAD - 1]])
            .await
            .unwrap();
        assert!(matches!(serving.await.unwrap(), Err(Error::Protocol(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn outdated_connection_is_replaced_after_a_grace_period() {
        let (mut near, far) = tokio::io::duplex(1024);
        let started = Instant::now();
        let serving = serve(connection(far), Arc::new(Echo), ready(()));
        let serving = agent_env::spawn(serving);
        let mut asked = read_frame(&mut near).await.unwrap().unwrap();
        assert_eq!(asked.get_u64_le(), REPLACE);
        write_frame(&mut near, &[&request(1, 60_000, b"last")])
            .await
            .unwrap();
        let mut answer = read_frame(&mut near).await.unwrap().unwrap();
        assert_eq!(answer.get_u64_le(), 1);
        assert!(read_frame(&mut near).await.unwrap().is_none());
        assert!(started.elapsed() >= REPLACED_TIME_MAX);
        serving.await.unwrap().unwrap();
    }

    /// Never responds. Counts the requests that it handles.
    struct Endless(watch::Sender<usize>);

    struct Counted<'a>(&'a watch::Sender<usize>);

    impl Drop for Counted<'_> {
        fn drop(&mut self) {
            self.0.send_modify(|count| *count -= 1);
        }
    }

    impl Handler for Endless {
        async fn handle(&self, _: IncomingCall) -> Result<Option<Bytes>, Error> {
            self.0.send_modify(|count| *count += 1);
            let _counted = Counted(&self.0);
            pending().await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn ping_is_answered_without_the_handler() {
        let (mut near, far) = tokio::io::duplex(1024);
        let handler = Arc::new(Endless(watch::Sender::new(0)));
        agent_env::spawn(serve(connection(far), handler, pending()));
        let mut ping = request(7, 60_000, b"");
        ping[8] = PING_METHOD;
        write_frame(&mut near, &[&ping]).await.unwrap();
        let pong = tokio::time::timeout(HANDSHAKE_TIMEOUT, read_frame(&mut near)).await;
        assert_eq!(pong.unwrap().unwrap().unwrap(), 7_u64.to_le_bytes()[..]);
    }

    #[tokio::test]
    async fn dropping_a_long_call_cancels_it_on_the_server() {
        let net = Env::real().net;
        let mut listener = net.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (handled, mut count) = watch::channel(0);
        let server = async {
            let (stream, _) = listener.accept().await.unwrap();
            let (connection, _) = accept(stream, CURRENT, None).await.unwrap();
            serve(connection, Arc::new(Endless(handled)), pending()).await
        };
        let client = async {
            let versions = Versions::default();
            let replaced = CancellationToken::new();
            let purpose = Purpose::Call;
            let timeout = HANDSHAKE_TIMEOUT;
            let caller = Caller::connect(&*net, address, purpose, &versions, timeout, replaced);
            let caller = caller.await.unwrap();
            let deadline = Instant::now() + Duration::from_secs(600);
            tokio::select! {
                answer = caller.call(1, Bytes::new(), deadline) => panic!("{answer:?}"),
                begun = count.wait_for(|count| *count == 1) => drop(begun.unwrap()),
            }
            let ended = count.wait_for(|count| *count == 0);
            let in_time = tokio::time::timeout(HANDSHAKE_TIMEOUT, ended).await;
            assert!(in_time.is_ok());
        };
        tokio::select! {
            served = server => panic!("{served:?}"),
            () = client => {}
        }
    }
}
