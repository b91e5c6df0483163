//! An application that writes, reads and watches through a load balancer, and never repeats a request.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls_pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::eventually;
use crate::http::{Connection, Reply};

/// The key that the application writes all the time.
const BUSY_KEY: &str = "/v1/kv/application/busy";

/// The key that is written only at the start and at the end, so that its watches are always waiting.
const QUIET_KEY: &str = "/v1/kv/application/quiet";

/// Timeout of a request. It exceeds the wait time of a watch, plus the time for which an agent waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(60);
const WAIT: &str = "wait=30s";

/// Pause after a write, a read, or a failure.
const PAUSE: Duration = Duration::from_millis(50);

/// A watch spins if it gets more responses without a change in one second.
const UNCHANGED_PER_SECOND_MAX: usize = 10;

/// How an [`Application`] reaches the agents.
pub struct LoadBalancer {
    /// Returns the address for a new connection.
    pub address: Box<dyn Fn() -> SocketAddr + Send + Sync>,
    /// The TLS settings, and the name in the agents' certificate.
    pub tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    /// The ACL token; empty without ACLs.
    pub token: String,
}

/// A request that got no response with the status 200.
#[derive(Debug)]
pub struct FailedRequest {
    /// Method and path.
    pub request: String,
    /// The response, or the error of the connection.
    pub why: String,
}

/// A writer on a kept-alive connection, a reader that connects for each request, and three watches.
pub struct Application {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    balancer: LoadBalancer,
    stop: AtomicBool,
    failures: Mutex<Vec<FailedRequest>>,
}

trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

/// An HTTP client with one connection. As Go's client does, it reconnects if the server has closed an idle connection.
struct Client {
    shared: Arc<Shared>,
    idle: Option<(Connection<Box<dyn Stream>>, TcpStream)>,
}

impl Application {
    /// Starts the application, once the load balancer leads to an agent that accepts writes.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn start(balancer: LoadBalancer) -> Self {
        let shared = Arc::new(Shared {
            balancer,
            stop: AtomicBool::new(false),
            failures: Mutex::default(),
        });
        let mut client = Client::new(&shared);
        let [busy, quiet] = [BUSY_KEY, QUIET_KEY].map(|key| {
            eventually("the application reaches an agent", || {
                let written = client.request("PUT", key, "start");
                let read = written.and_then(|_| client.request("GET", key, ""));
                read.map(|reply| reply.index()).map_err(|failed| failed.why)
            })
        });

        let spawn = |work: Box<dyn FnOnce(Client) + Send>| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || work(Client::new(&shared)))
        };
        let threads = vec![
            spawn(Box::new(Client::write)),
            spawn(Box::new(Client::read)),
            spawn(Box::new(move |client| client.watch(BUSY_KEY, "", busy))),
            spawn(Box::new(move |client| client.watch(QUIET_KEY, "", quiet))),
            spawn(Box::new(move |client| {
                client.watch(QUIET_KEY, "&stale", quiet);
            })),
        ];
        Self { shared, threads }
    }

    /// Stops the application, and returns its failed requests.
    ///
    /// # Panics
    /// If a response lacks an index.
    pub fn stop(mut self) -> Vec<FailedRequest> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut client = Client::new(&self.shared);
        for key in [BUSY_KEY, QUIET_KEY] {
            client.counted("PUT", key, "end");
        }
        for thread in self.threads.drain(..) {
            thread.join().expect("the application does not panic");
        }
        std::mem::take(&mut *self.shared.failures.lock())
    }

    /// Stops the application.
    ///
    /// # Panics
    /// If a request or a watch has failed.
    #[track_caller]
    pub fn assert_no_failure(self) {
        let failures = self.stop();
        assert!(failures.is_empty(), "{failures:#?}");
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

impl Client {
    fn new(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            idle: None,
        }
    }

    fn is_running(&self) -> bool {
        !self.shared.stop.load(Ordering::Relaxed)
    }

    fn write(mut self) {
        let mut serial = 0_u64;
        while self.is_running() {
            serial += 1;
            self.counted("PUT", BUSY_KEY, &serial.to_string());
            sleep(PAUSE);
        }
    }

    fn read(mut self) {
        while self.is_running() {
            self.counted("GET", BUSY_KEY, "");
            self.idle = None;
            sleep(PAUSE);
        }
    }

    fn watch(mut self, key: &str, mode: &str, mut index: u64) {
        let mut unchanged = Vec::new();
        while self.is_running() {
            let path = format!("{key}?index={index}&{WAIT}{mode}");
            let Some(reply) = self.counted("GET", &path, "") else {
                sleep(PAUSE);
                continue;
            };
            if reply.index() != index {
                index = reply.index();
                continue;
            }

            unchanged.push(Instant::now());
            unchanged.retain(|at| at.elapsed() < Duration::from_secs(1));
            if unchanged.len() > UNCHANGED_PER_SECOND_MAX {
                self.shared.failures.lock().push(FailedRequest {
                    request: format!("GET {path}"),
                    why: "the watch spins".to_owned(),
                });
                return;
            }
        }
    }

    /// Sends a request, and records its failure.
    fn counted(&mut self, method: &str, path: &str, body: &str) -> Option<Reply> {
        self.request(method, path, body)
            .map_err(|failed| self.shared.failures.lock().push(failed))
            .ok()
    }

    fn request(&mut self, method: &str, path: &str, body: &str) -> Result<Reply, FailedRequest> {
        let failed = |why: String| FailedRequest {
            request: format!("{method} {path}"),
            why,
        };
        let kept = self.idle.take().filter(|(_, socket)| is_open(socket));
        let (mut connection, socket) = kept
            .map_or_else(|| self.connect(), Ok)
            .map_err(|error| failed(error.to_string()))?;

        let separator = if path.contains('?') { '&' } else { '?' };
        let target = format!("{path}{separator}token={}", self.shared.balancer.token);
        let reply = connection
            .request(method, &target, body.as_bytes())
            .map_err(|error| failed(error.to_string()))?;
        if reply.header("connection") != Some("close") {
            self.idle = Some((connection, socket));
        }
        if reply.status != 200 {
            return Err(failed(format!("{}: {}", reply.status, reply.text())));
        }
        Ok(reply)
    }

    fn connect(&self) -> io::Result<(Connection<Box<dyn Stream>>, TcpStream)> {
        let balancer = &self.shared.balancer;
        let address = (balancer.address)();
        let socket = TcpStream::connect_timeout(&address, TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;

        let plain = socket.try_clone()?;
        let stream: Box<dyn Stream> = match balancer.tls.clone() {
            Some((config, name)) => {
                let tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
                Box::new(StreamOwned::new(tls, plain))
            }
            None => Box::new(plain),
        };
        Ok((Connection::over(stream, address), socket))
    }
}

/// Whether the server has neither closed an idle connection, nor sent the TLS alert that announces this.
fn is_open(socket: &TcpStream) -> bool {
    let peeked = socket
        .set_nonblocking(true)
        .and_then(|()| socket.peek(&mut [0]));
    let is_silent = peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
    is_silent && socket.set_nonblocking(false).is_ok()
}
