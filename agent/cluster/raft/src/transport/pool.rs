use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::mux::PING_METHOD;
use super::{Caller, Error, Purpose, Reconnects, Versions};
use agent_env::for_all_requests;
use agent_env::{Net, Random};

/// Time limit for opening a connection, after which another server is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A timed-out call marks its connection as broken only if its timeout was at least this long. A shorter timeout, such as that of
/// a last attempt before a deadline, proves nothing about the connection.
const SHORTEST_CONCLUSIVE_TIMEOUT: Duration = Duration::from_millis(50);

/// Grace period for the pending calls to a server that gossip reports as gone, in case the server is alive after all.
const LAST_RESPONSE_TIME: Duration = Duration::from_secs(1);

/// Connections to servers, one per address. They are opened when first needed and replaced when broken.
pub struct Pool {
    net: Arc<dyn Net>,
    versions: Arc<Versions>,
    purpose: Purpose,
    connections: Mutex<BTreeMap<SocketAddr, Arc<Connection>>>,
    /// Connections that accept no new calls, but may still have pending ones.
    retired: Mutex<Vec<(SocketAddr, Weak<Connection>)>>,
    reconnects: Reconnects,
}

/// A connection that is opened by the first call.
#[derive(Default)]
struct Connection {
    caller: OnceCell<Caller>,
    /// Whether a call on this connection has been answered, or has shown that the server closes it at once.
    is_judged: AtomicBool,
    /// Whether a call has used it since the last [`Pool::close_idle`].
    is_used: AtomicBool,
    /// Whether gossip has reported the server as gone. If the connection is accepted after that, a different server has the
    /// address.
    is_abandoned: AtomicBool,
    /// Cancelled when further calls must use another connection.
    replaced: CancellationToken,
}

impl Pool {
    /// An empty pool of connections with this purpose. `random` spreads the attempts to connect to a dead server.
    pub fn new(
        net: Arc<dyn Net>,
        random: Arc<dyn Random>,
        versions: Arc<Versions>,
        purpose: Purpose,
    ) -> Self {
        Self {
            net,
            versions,
            purpose,
            connections: Mutex::default(),
            retired: Mutex::default(),
            reconnects: Reconnects::new(random),
        }
    }

    /// A new pool with the same settings.
    pub fn without_connections(&self, random: &Arc<dyn Random>) -> Self {
        Self::new(
            self.net.clone(),
            random.clone(),
            self.versions.clone(),
            self.purpose,
        )
    }

    /// Calls the server at `address`. `timeout` includes the time for connecting.
    ///
    /// `encode` gets the protocol version of the connection, and returns the request in a format that it allows.
    ///
    /// Fails at once, without connecting, during the reconnect backoff for a server that did not respond.
    ///
    /// # Errors
    /// See [`Error::never_sent`] for whether another server can be called instead.
    pub async fn call(
        &self,
        address: SocketAddr,
        method: u8,
        encode: impl FnOnce(u8) -> Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        let deadline = Instant::now() + timeout;
        let connection = self.connection(address);
        let connect = connection
            .caller
            .get_or_try_init(|| self.connect(address, connection.replaced.clone()));
        // Apply the deadline here too, because this call may queue behind the connection attempts of other calls.
        let caller = timeout_at(deadline, connect).await.unwrap_or_else(|_| {
            let source = io::ErrorKind::TimedOut.into();
            Err(Error::Connect { address, source })
        })?;
        if connection.is_abandoned.load(Ordering::Relaxed) {
            let source = io::Error::other("gossip reports that the server at this address is gone");
            return Err(Error::Connect { address, source });
        }
        let body = encode(caller.version());
        let answer = caller.call(method, body, deadline).await;
        self.judge(address, &connection, &answer);
        answer
    }

    /// Waits for any response of the server at `address`.
    pub async fn ping(&self, address: SocketAddr, timeout: Duration) -> Result<(), Error> {
        let response = self.call(address, PING_METHOD, |_| Bytes::new(), timeout);
        response.await.map(drop)
    }

    /// The connection to `address`, or a new one that is not open yet.
    fn connection(&self, address: SocketAddr) -> Arc<Connection> {
        let mut connections = self.connections.lock();
        let connection = connections.entry(address).or_default();
        if connection.caller.get().is_some_and(Caller::is_closed) {
            *connection = Arc::default();
        }
        connection.is_used.store(true, Ordering::Relaxed);
        connection.clone()
    }

    /// Closes the connections that have no pending call and were not used since the previous call of this method.
    pub fn close_idle(&self) {
        self.connections.lock().retain(|_, connection| {
            let has_calls = Arc::strong_count(connection) > 1;
            connection.is_used.swap(has_calls, Ordering::Relaxed) || has_calls
        });
    }

    async fn connect(
        &self,
        address: SocketAddr,
        replaced: CancellationToken,
    ) -> Result<Caller, Error> {
        // Votes skip the backoff: elections have their own delays, and any vote may decide the next leader.
        if self.purpose != Purpose::Raft
            && let Err(pause) = self.reconnects.start(address)
        {
            let why =
                format!("the last connection attempt failed; the next one is due in {pause:?}");
            let source = io::Error::other(why);
            return Err(Error::Connect { address, source });
        }
        let connected = Caller::connect(
            &*self.net,
            address,
            self.purpose,
            &self.versions,
            CONNECT_TIMEOUT,
            replaced,
        );
        let mut connecting = Box::pin(connected);
        let connected =
            poll_fn(|context| for_all_requests(|| connecting.as_mut().poll(context))).await;
        if connected.is_err() {
            self.reconnects.failed(address);
        }
        connected
    }

    /// Updates the connection's state and the reconnect backoff from the outcome of a call.
    fn judge(
        &self,
        address: SocketAddr,
        connection: &Arc<Connection>,
        answer: &Result<Bytes, Error>,
    ) {
        match answer {
            Err(Error::Timeout(timeout)) if *timeout >= SHORTEST_CONCLUSIVE_TIMEOUT => {
                self.retire(address, connection);
            }
            Ok(_) if connection.is_first_outcome() => {
                self.reconnects.reset(address);
                self.check_retired(address);
            }
            // With TLS 1.3, a server that refuses this agent's certificate closes the connection after the handshake.
            Err(Error::Lost(_))
                if !connection.replaced.is_cancelled() && connection.is_first_outcome() =>
            {
                self.reconnects.failed(address);
            }
            _ => {}
        }
    }

    /// Resets the reconnect backoff for a server that is reported to be back.
    pub fn expect_back(&self, address: SocketAddr) {
        self.reconnects.reset(address);
    }

    /// Fails the pending calls to a server that gossip reports as gone. Their connections might otherwise stay open, because
    /// neither a frozen machine nor a broken network closes a TCP connection.
    pub fn abandon(&self, address: SocketAddr) {
        let current = self.connections.lock().remove(&address);
        if let Some(connection) = &current {
            connection.is_abandoned.store(true, Ordering::Relaxed);
        }
        let mut silent: Vec<Arc<Connection>> = current.into_iter().collect();
        self.retired.lock().retain(|(retired, connection)| {
            if *retired == address {
                silent.extend(connection.upgrade());
            }
            *retired != address
        });
        if silent.is_empty() {
            return;
        }
        agent_env::spawn(async move {
            sleep(LAST_RESPONSE_TIME).await;
            for caller in silent
                .iter()
                .filter_map(|connection| connection.caller.get())
            {
                caller.end();
            }
        });
    }

    /// Sends further calls to an unresponsive server over a new connection. Pending calls keep waiting on the old one.
    pub fn retire_connection(&self, address: SocketAddr) {
        let current = self.connections.lock().get(&address).cloned();
        if let Some(connection) = current {
            self.retire(address, &connection);
        }
    }

    /// Uses new connections from now on, because the open ones were made under other settings. The old connections end within
    /// [`REPLACED_TIME_MAX`](super::REPLACED_TIME_MAX), which lets their pending calls finish.
    pub fn replace_connections(&self) {
        let open = std::mem::take(&mut *self.connections.lock());
        for connection in open.into_values() {
            connection.replaced.cancel();
        }
        // Retired connections may still have pending calls.
        for (_, connection) in self.retired.lock().iter() {
            if let Some(connection) = connection.upgrade() {
                connection.replaced.cancel();
            }
        }
    }

    /// Stops using a connection on which a call timed out. Calls that wait on it continue to wait.
    ///
    /// After an outage, TCP retransmits only after a pause as long as the outage, up to two minutes. A new connection
    /// works at once.
    fn retire(&self, address: SocketAddr, silent: &Arc<Connection>) {
        let mut connections = self.connections.lock();
        if connections
            .get(&address)
            .is_some_and(|connection| Arc::ptr_eq(connection, silent))
        {
            connections.remove(&address);
            let mut retired = self.retired.lock();
            retired.retain(|(_, connection)| connection.strong_count() > 0);
            retired.push((address, Arc::downgrade(silent)));
        }
    }

    /// Pings a server's retired connections once it responds on a new connection. A firewall may have dropped the state of the
    /// old connections.
    fn check_retired(&self, address: SocketAddr) {
        if self.purpose != Purpose::Call {
            return;
        }
        let retired = self.retired.lock();
        let of_server = retired.iter().filter(|(server, _)| *server == address);
        for connection in of_server.filter_map(|(_, connection)| connection.upgrade()) {
            agent_env::spawn(async move {
                if let Some(caller) = connection.caller.get() {
                    caller.end_if_silent(LAST_RESPONSE_TIME).await;
                }
            });
        }
    }
}

impl Connection {
    /// Whether this is the first outcome of a call on this connection.
    fn is_first_outcome(&self) -> bool {
        // Load before swapping, because an atomic write on every call would slow down concurrent calls.
        !self.is_judged.load(Ordering::Relaxed) && !self.is_judged.swap(true, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;
    use crate::transport::fake_net::{FakeNet, Server};
    use agent_env::SeededRandom;

    const ADDRESS: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Encodes a request without a body.
    fn empty(_: u8) -> Bytes {
        Bytes::new()
    }

    fn pool_with(server: Server, connect_time: Duration) -> (Pool, Arc<FakeNet>) {
        let net = Arc::new(FakeNet::new(server, connect_time));
        let random = Arc::new(SeededRandom::new(1));
        let pool = Pool::new(net.clone(), random, Arc::default(), Purpose::Call);
        (pool, net)
    }

    fn pool(connect_time: Duration) -> Pool {
        pool_with(Server::Silent, connect_time).0
    }

    #[tokio::test(start_paused = true)]
    async fn call_timeout_includes_connecting() {
        let pool = pool(ms(700));
        let started = Instant::now();
        let answer = pool.call(ADDRESS, 0, empty, ms(1000)).await;
        assert!(matches!(answer, Err(Error::Timeout(_))), "{answer:?}");
        assert_eq!(started.elapsed(), ms(1000));
    }

    #[tokio::test(start_paused = true)]
    async fn call_timeout_includes_waiting_for_other_connection_attempts() {
        let pool = pool(ms(3_600_000));
        let started = Instant::now();
        let calls = (0..5).map(|_| pool.call(ADDRESS, 0, empty, ms(700)));
        for answer in join_all(calls).await {
            assert!(answer.is_err_and(|error| error.never_sent()));
        }
        assert_eq!(started.elapsed(), ms(700));
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_of_a_call_discards_the_connection_only_if_the_timeout_was_long() {
        let pool = pool(ms(0));
        let connections = || pool.connections.lock().len();
        for (timeout, expected) in [(ms(10), 1), (ms(1000), 0)] {
            let answer = pool.call(ADDRESS, 0, empty, timeout).await;
            assert!(matches!(answer, Err(Error::Timeout(_))), "{answer:?}");
            assert_eq!(connections(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_closed_as_idle_only_without_recent_or_pending_calls() {
        let pool = pool(ms(0));
        let open_after_closing = || {
            pool.close_idle();
            pool.connections.lock().len()
        };
        let waiting = pool.call(ADDRESS, 0, empty, ms(10));
        let meanwhile = async { [(); 3].map(|()| open_after_closing()) };
        assert_eq!(tokio::join!(biased; waiting, meanwhile).1, [1, 1, 1]);
        assert_eq!([(); 2].map(|()| open_after_closing()), [1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn call_is_not_sent_if_its_server_is_reported_gone_while_connecting() {
        let pool = pool(ms(700));
        let call = pool.call(ADDRESS, 0, empty, ms(30_000));
        let (answer, ()) = tokio::join!(biased; call, async { pool.abandon(ADDRESS) });
        assert!(answer.is_err_and(|error| error.never_sent()));
    }

    #[tokio::test(start_paused = true)]
    async fn calls_to_a_failed_server_do_not_wait_for_their_timeout() {
        let pool = pool(ms(0));
        let started = Instant::now();
        let waiting = pool.call(ADDRESS, 0, empty, ms(30_000));
        let failed = async {
            // After this timeout, the connection on which the other call waits is not used any more.
            let short = pool.call(ADDRESS, 0, empty, ms(1000)).await;
            assert!(matches!(short, Err(Error::Timeout(_))), "{short:?}");
            pool.abandon(ADDRESS);
        };
        let (lost, ()) = tokio::join!(biased; waiting, failed);
        assert!(matches!(lost, Err(Error::Lost(_))), "{lost:?}");
        assert!(started.elapsed() < ms(5000));
    }

    #[tokio::test(start_paused = true)]
    async fn dead_server_gets_fewer_than_ten_connection_attempts_a_second() {
        for server in [Server::Down, Server::Refusing] {
            let (pool, net) = pool_with(server, ms(0));
            let call = async || pool.call(ADDRESS, 0, empty, ms(1000)).await;
            let started = Instant::now();
            while started.elapsed() < ms(1000) {
                call().await.unwrap_err();
                tokio::time::sleep(ms(1)).await;
            }
            let attempts = net.attempts();
            assert!((2..10).contains(&attempts), "{server:?}: {attempts}");
            pool.expect_back(ADDRESS);
            call().await.unwrap_err();
            assert_eq!(net.attempts(), attempts + 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn replaced_connection_takes_no_new_calls_and_ends_within_a_minute() {
        let (pool, net) = pool_with(Server::Silent, ms(0));
        let started = Instant::now();
        let blocking_query = pool.call(ADDRESS, 0, empty, ms(600_000));
        let replace = async {
            // The first connection is being opened.
            assert_eq!(net.attempts(), 1);
            pool.replace_connections();
            let next = pool.call(ADDRESS, 0, empty, ms(1000)).await;
            assert!(matches!(next, Err(Error::Timeout(_))), "{next:?}");
            assert_eq!(net.attempts(), 2);
        };
        let (lost, ()) = tokio::join!(biased; blocking_query, replace);
        assert!(matches!(lost, Err(Error::Lost(_))), "{lost:?}");
        assert!((ms(30_000)..ms(60_000)).contains(&started.elapsed()));
        // The replacement does not count as a failure of the server.
        assert_eq!(pool.reconnects.start(ADDRESS), Ok(()));
    }
}
