//! A network in memory, without delay, that loses a share of its packets.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use agent_env::{BoxStream, Datagrams, Listener, Net, Random as _, SeededRandom};
use futures::future::{BoxFuture, FutureExt as _, pending, ready};
use tokio::sync::mpsc;

/// Most datagrams or connections that wait for a member.
const QUEUE: usize = 256;

/// Bytes that a connection buffers in each direction.
const BUFFER_BYTES: usize = 1 << 20;

/// Time after which TCP repeats a lost first packet.
const RETRANSMISSION_TIME: Duration = Duration::from_secs(1);

type Ports<T> = HashMap<SocketAddr, mpsc::Sender<(T, SocketAddr)>>;

/// The network. An address at which nobody listens is silent, like a machine without power.
#[derive(Clone)]
pub(super) struct Network(Arc<Mutex<State>>);

struct State {
    udp: Ports<Vec<u8>>,
    tcp: Ports<BoxStream>,
    loss_percent: u64,
    random: SeededRandom,
}

struct Socket {
    network: Network,
    address: SocketAddr,
    received: tokio::sync::Mutex<mpsc::Receiver<(Vec<u8>, SocketAddr)>>,
}

struct Port {
    address: SocketAddr,
    accepted: mpsc::Receiver<(BoxStream, SocketAddr)>,
}

impl Network {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            udp: Ports::new(),
            tcp: Ports::new(),
            loss_percent: 0,
            random: SeededRandom::new(0),
        })))
    }

    pub(super) fn set_loss(&self, percent: u64) {
        self.state().loss_percent = percent;
    }

    fn loses_packet(&self) -> bool {
        let state = self.state();
        state.random.below(100) < state.loss_percent
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic")
    }
}

impl Net for Network {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        let (sender, accepted) = mpsc::channel(QUEUE);
        self.state().tcp.insert(address, sender);
        ready(Ok(Box::new(Port { address, accepted }) as Box<dyn Listener>)).boxed()
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            while self.loses_packet() || self.loses_packet() {
                tokio::time::sleep(RETRANSMISSION_TIME).await;
            }
            let port = self.state().tcp.get(&address).cloned();
            if let Some(port) = port
                && let Ok(slot) = port.reserve().await
            {
                let (own, theirs) = tokio::io::duplex(BUFFER_BYTES);
                slot.send((Box::new(theirs), address));
                return Ok(Box::new(own) as BoxStream);
            }
            pending().await
        }
        .boxed()
    }

    fn bind_udp(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        let (sender, received) = mpsc::channel(QUEUE);
        self.state().udp.insert(address, sender);
        let socket = Socket {
            network: self.clone(),
            address,
            received: received.into(),
        };
        ready(Ok(Arc::new(socket) as Arc<dyn Datagrams>)).boxed()
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let address = host.parse().map(|ip| vec![SocketAddr::new(ip, port)]);
        ready(address.map_err(io::Error::other)).boxed()
    }
}

impl Listener for Port {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move { self.accepted.recv().await.ok_or_else(replaced) }.boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

impl Datagrams for Socket {
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        if !self.network.loses_packet()
            && let Some(port) = self.network.state().udp.get(&to)
        {
            // A full queue loses it, too.
            let _ = port.try_send((data.to_vec(), self.address));
        }
        ready(Ok(data.len())).boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let (data, from) = self
                .received
                .lock()
                .await
                .recv()
                .await
                .ok_or_else(replaced)?;
            let length = data.len().min(buffer.len());
            buffer[..length].copy_from_slice(&data[..length]);
            Ok((length, from))
        }
        .boxed()
    }
}

fn replaced() -> io::Error {
    io::Error::other("another socket has the address")
}
