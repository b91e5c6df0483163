//! An in-memory network for the agents of one test.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, ready};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::sleep;

use agent_env::{BoxStream, Datagrams, Listener, Net};

/// Number of bytes that one side may send before the other side reads them.
const BUFFER_BYTES: usize = 1 << 20;

/// Source port of outgoing connections.
const SOURCE_PORT: u16 = 50_000;

/// The open ports of one protocol. Each receives values together with their source.
type Ports<T> = Mutex<BTreeMap<SocketAddr, UnboundedSender<(T, SocketAddr)>>>;

/// Connects the hosts of one test, each of which has one IP address.
#[derive(Default)]
pub struct Network {
    listeners: Ports<DuplexStream>,
    sockets: Ports<Vec<u8>>,
    delays: Mutex<BTreeMap<IpAddr, Duration>>,
}

impl Network {
    /// The network as the host with the address `ip` uses it.
    pub fn host(self: &Arc<Self>, ip: IpAddr) -> Arc<dyn Net> {
        let network = self.clone();
        Arc::new(Host { network, ip })
    }

    /// Delays everything that `ip` sends to other hosts from now on.
    pub fn set_delay(&self, ip: IpAddr, delay: Duration) {
        self.delays.lock().insert(ip, delay);
    }

    /// Opens a connection that is never delayed.
    ///
    /// # Errors
    /// If nothing listens on `to`.
    pub fn connect(&self, from: SocketAddr, to: SocketAddr) -> io::Result<DuplexStream> {
        let (client, server) = tokio::io::duplex(BUFFER_BYTES);
        if !deliver(&self.listeners, server, from, to) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(client)
    }

    /// Waits until data that `from` sends now has arrived.
    async fn transit(&self, from: IpAddr) {
        let delay = self.delays.lock().get(&from).copied();
        if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
            sleep(delay).await;
        }
    }

    /// Carries one direction of a connection, until either side closes it.
    async fn relay(
        self: Arc<Self>,
        from: IpAddr,
        mut source: ReadHalf<DuplexStream>,
        mut sink: WriteHalf<DuplexStream>,
    ) -> io::Result<()> {
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        while source.read_buf(&mut data).await? > 0 {
            self.transit(from).await;
            sink.write_all(&data).await?;
            data.clear();
        }
        sink.shutdown().await
    }
}

fn open<T>(ports: &Ports<T>, address: SocketAddr) -> UnboundedReceiver<(T, SocketAddr)> {
    let (sender, receiver) = unbounded_channel();
    ports.lock().insert(address, sender);
    receiver
}

/// Returns whether the port is open.
fn deliver<T>(ports: &Ports<T>, value: T, from: SocketAddr, to: SocketAddr) -> bool {
    let ports = ports.lock();
    let port = ports.get(&to);
    port.is_some_and(|port| port.send((value, from)).is_ok())
}

struct Host {
    network: Arc<Network>,
    ip: IpAddr,
}

impl Net for Host {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        let incoming = open(&self.network.listeners, address);
        let listener: Box<dyn Listener> = Box::new(Port { address, incoming });
        ready(Ok(listener)).boxed()
    }

    fn connect(&self, to: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            let far = self.network.connect((self.ip, SOURCE_PORT).into(), to)?;
            let (client, near) = tokio::io::duplex(BUFFER_BYTES);
            let (requests, to_client) = tokio::io::split(near);
            let (responses, to_server) = tokio::io::split(far);
            tokio::spawn(self.network.clone().relay(self.ip, requests, to_server));
            tokio::spawn(self.network.clone().relay(to.ip(), responses, to_client));
            Ok(Box::new(client) as BoxStream)
        }
        .boxed()
    }

    fn bind_udp(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        let socket: Arc<dyn Datagrams> = Arc::new(Socket {
            network: self.network.clone(),
            address,
            incoming: open(&self.network.sockets, address).into(),
        });
        ready(Ok(socket)).boxed()
    }

    /// Only IP addresses resolve.
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let ip = host.parse().map_err(|_| io::Error::other("no such host"));
        ready(ip.map(|ip| vec![SocketAddr::new(ip, port)])).boxed()
    }
}

struct Port {
    address: SocketAddr,
    incoming: UnboundedReceiver<(DuplexStream, SocketAddr)>,
}

impl Listener for Port {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async {
            let (stream, from) = self.incoming.recv().await.unwrap();
            Ok((Box::new(stream) as BoxStream, from))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

struct Socket {
    network: Arc<Network>,
    address: SocketAddr,
    incoming: tokio::sync::Mutex<UnboundedReceiver<(Vec<u8>, SocketAddr)>>,
}

impl Datagrams for Socket {
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        let network = self.network.clone();
        let from = self.address;
        let datagram = data.to_vec();
        tokio::spawn(async move {
            network.transit(from.ip()).await;
            deliver(&network.sockets, datagram, from, to);
        });
        ready(Ok(data.len())).boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async {
            let (datagram, from) = self.incoming.lock().await.recv().await.unwrap();
            let length = datagram.len().min(buffer.len());
            buffer[..length].copy_from_slice(&datagram[..length]);
            Ok((length, from))
        }
        .boxed()
    }
}
