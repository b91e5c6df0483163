//! Runs the simulated proxies on one thread, each with its own HTTP/2 connection, and records when they receive each update.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_xds::Kind;
use agent_xds::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, METHOD, Node};
use anyhow::{Context as _, bail};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::catalog::Identity;
use super::proxy::Proxy;
use crate::cores;

/// The longest wait for a proxy. Consul retries a certificate request that its CA has refused after up to 30 s, 60 s and 90 s.
const WAIT_MAX: Duration = Duration::from_secs(240);

/// The polling interval. It does not affect the results, because the proxies record their own timestamps.
const POLL: Duration = Duration::from_millis(20);

/// Envoy's first pause after a stream has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Envoy's default for HTTP/2's flow control.
const WINDOW_BYTES: u32 = 16 << 20;

/// The size of the flag and the length that precede each gRPC message.
const PREFIX_BYTES: usize = 5;

/// All simulated proxies. They stop when this is dropped.
pub(super) struct Proxies {
    statuses: Vec<Arc<Mutex<Status>>>,
    is_online: watch::Sender<bool>,
    _runtime: Runtime,
}

#[derive(Debug, Default)]
struct Status {
    is_connected: bool,
    configured_at: Option<Instant>,
    /// The number of healthy endpoints of the common upstream, and the time at which it last changed.
    healthy: Option<(usize, Instant)>,
    failures: usize,
    last_failure: String,
}

/// One proxy with its connection.
struct Client {
    identity: Identity,
    proxy: Proxy,
    status: Arc<Mutex<Status>>,
}

impl Proxies {
    /// Creates the proxies, and distributes them evenly over the servers. They do not connect yet.
    pub(super) fn start(identities: Vec<Identity>, servers: Vec<SocketAddr>) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let (runtime, _) = cores::generate(1, || builder.worker_threads(1).enable_all().build());
        let runtime = runtime.expect("a thread");
        let (is_online, online) = watch::channel(false);
        let mut statuses = Vec::new();
        for (number, identity) in identities.into_iter().enumerate() {
            let mut servers = servers.clone();
            let first = number % servers.len();
            servers.rotate_left(first);
            let client = Client {
                identity,
                proxy: Proxy::default(),
                status: Arc::default(),
            };
            statuses.push(client.status.clone());
            runtime.spawn(client.run(servers, online.clone()));
        }
        Self {
            statuses,
            is_online,
            _runtime: runtime,
        }
    }

    pub(super) fn connect(&self) {
        self.is_online.send_replace(true);
    }

    /// Closes all connections. The proxies keep their configuration.
    pub(super) fn disconnect(&self) {
        self.is_online.send_replace(false);
        last(&self.statuses, "is disconnected", |status| {
            (!status.is_connected).then(Instant::now)
        });
    }

    /// Waits until every proxy has its first complete configuration, and returns the time at which the last one got it.
    pub(super) fn wait_until_configured(&self) -> Instant {
        last(&self.statuses, "is configured", |status| {
            status.configured_at
        })
    }

    /// Waits until every proxy sees `wanted` healthy endpoints of the common upstream, and returns the time at which the last one
    /// did.
    pub(super) fn wait_for_healthy(&self, wanted: usize) -> Instant {
        last(
            &self.statuses,
            &format!("knows {wanted} healthy endpoints"),
            |status| {
                status
                    .healthy
                    .filter(|(healthy, _)| *healthy == wanted)
                    .map(|(_, since)| since)
            },
        )
    }

    /// The number of streams that were refused or have broken.
    pub(super) fn failures(&self) -> usize {
        self.statuses
            .iter()
            .map(|status| status.lock().failures)
            .sum()
    }
}

/// Waits until `time` returns a value for every proxy, and returns the latest value.
fn last(
    statuses: &[Arc<Mutex<Status>>],
    what: &str,
    time: impl Fn(&Status) -> Option<Instant>,
) -> Instant {
    let begun = Instant::now();
    let times = statuses.iter().enumerate().map(|(number, status)| {
        loop {
            if let Some(time) = time(&status.lock()) {
                return time;
            }
            assert!(
                begun.elapsed() < WAIT_MAX,
                "proxy {number} {what}: not within {WAIT_MAX:?}: {:?}",
                status.lock()
            );
            std::thread::sleep(POLL);
        }
    });
    times.max().expect("there are proxies")
}

impl Client {
    /// Keeps the proxy connected while it is online. After a failure it tries the next server, as consul-dataplane does.
    async fn run(mut self, mut servers: Vec<SocketAddr>, mut online: watch::Receiver<bool>) {
        while online.wait_for(|is_online| *is_online).await.is_ok() {
            self.status.lock().is_connected = true;
            let failure = tokio::select! {
                result = self.connect(servers[0]) => result.err(),
                _ = online.wait_for(|is_online| !is_online) => None,
            };
            self.status.lock().is_connected = false;
            if let Some(failure) = failure {
                self.status.lock().failures += 1;
                self.status.lock().last_failure = format!("{failure:#}");
                servers.rotate_left(1);
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn connect(&mut self, server: SocketAddr) -> anyhow::Result<()> {
        let socket = TcpStream::connect(server).await?;
        socket.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        builder
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let (sender, connection) = builder.handshake::<_, Bytes>(socket).await?;
        tokio::select! {
            result = connection => bail!("the connection has ended: {result:?}"),
            result = self.stream(sender, server) => result,
        }
    }

    async fn stream(
        &mut self,
        sender: h2::client::SendRequest<Bytes>,
        server: SocketAddr,
    ) -> anyhow::Result<()> {
        let head = hyper::Request::post(format!("http://{server}{METHOD}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("x-consul-token", &self.identity.token);
        let mut sender = sender.ready().await?;
        let (response, mut requests) = sender.send_request(head.body(())?, false)?;
        let mut first = self.proxy.open();
        first[0].node = Some(Box::new(node(&self.identity)));
        requests.send_data(encode(&first), false)?;
        let (head, mut body) = response.await?.into_parts();
        let mut buffer = BytesMut::new();
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            buffer.extend_from_slice(&data);
            while let Some(message) = next_message(&mut buffer) {
                let replies = self.receive(DeltaDiscoveryResponse::decode(message)?)?;
                requests.send_data(encode(&replies), false)?;
            }
        }
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        bail!("the stream has ended: {trailers:?}")
    }

    fn receive(
        &mut self,
        response: DeltaDiscoveryResponse,
    ) -> anyhow::Result<Vec<DeltaDiscoveryRequest>> {
        let kind = Kind::of(&response.type_url).context("an unknown type")?;
        let replies = self.proxy.receive(kind, response);
        let mut status = self.status.lock();
        let now = Instant::now();
        if status.configured_at.is_none() && self.proxy.is_configured() {
            status.configured_at = Some(now);
        }
        if status
            .healthy
            .is_none_or(|(known, _)| known != self.proxy.healthy)
        {
            status.healthy = Some((self.proxy.healthy, now));
        }
        Ok(replies)
    }
}

fn node(identity: &Identity) -> Node {
    let mut node = Node {
        id: identity.id.clone(),
        ..Node::default()
    };
    let fields = &mut node.metadata.get_or_insert_default().fields;
    fields.insert("node_name".to_owned(), identity.node.clone().into());
    node
}

fn encode(requests: &[DeltaDiscoveryRequest]) -> Bytes {
    let mut bytes = BytesMut::new();
    for request in requests {
        bytes.put_u8(0);
        bytes.put_u32(request.encoded_len() as u32);
        request.encode(&mut bytes).expect("the buffer grows");
    }
    bytes.freeze()
}

fn next_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let length = buffer.get(1..PREFIX_BYTES)?.get_u32() as usize;
    let end = PREFIX_BYTES + length;
    (buffer.len() >= end).then(|| buffer.split_to(end).freeze().slice(PREFIX_BYTES..))
}
