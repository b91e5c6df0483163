//! Implements [`agent_env::Net`] for simulated hosts.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use agent_env::{BoxStream, Datagrams, Listener, Net};
use bytes::{Buf as _, Bytes};
use futures::future::{BoxFuture, FutureExt as _, ready};
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::{Connection, End, Segment};
use super::held::is_rpc;
use super::{AcceptQueue, DatagramQueue, Network, NetworkState};

/// First port for outgoing connections.
const FIRST_PORT: u16 = 32768;

/// Number of `accept` failures at the same instant after which the caller is considered to be in a busy loop.
const ACCEPT_FAILURES_MAX: u32 = 1000;

/// A process on a host. Each has its own file descriptors.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Process {
    Agent,
    /// The clients of the agent's API.
    Clients,
}

/// The network from the view of one process.
pub(crate) struct SimNet {
    pub(crate) network: Network,
    pub(crate) host: IpAddr,
    pub(crate) process: Process,
}

impl SimNet {
    fn check_descriptors(&self) -> io::Result<()> {
        let mut state = self.network.state();
        let exhausted = state.hosts.entry(self.host).or_default().out_of_descriptors;
        if exhausted && self.process == Process::Agent {
            Err(Errno::MFILE.into())
        } else {
            Ok(())
        }
    }

    fn bind(&self, addr: SocketAddr) -> io::Result<SocketAddr> {
        self.check_descriptors()?;
        if addr.ip() != self.host && !addr.ip().is_unspecified() {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        Ok(SocketAddr::new(self.host, addr.port()))
    }

    fn listen(&self, addr: SocketAddr) -> io::Result<SimListener> {
        let addr = self.bind(addr)?;
        let mut state = self.network.state();
        let host_state = state.hosts.entry(self.host).or_default();
        if host_state.listeners.contains_key(&addr.port()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        host_state
            .listeners
            .insert(addr.port(), AcceptQueue::default());
        let boot_id = host_state.boot_id;
        drop(state);
        Ok(SimListener {
            network: self.network.clone(),
            addr,
            boot_id,
            failures: (Duration::ZERO, 0),
        })
    }

    fn open(&self, to: SocketAddr) -> SimStream {
        let mut state = self.network.state();
        let host_state = state.hosts.entry(self.host).or_default();
        host_state.next_port = host_state.next_port.wrapping_add(1).max(FIRST_PORT);
        let from = SocketAddr::new(self.host, host_state.next_port);
        let mut connection = Connection::new(from, host_state.boot_id, to);
        connection.ends[0].held = host_state.holds_replies && is_rpc(from, to);
        let id = state.serial();
        state.send(&mut connection, 0, Segment::Open);
        state.connections.insert(id, connection);
        drop(state);
        SimStream {
            network: self.network.clone(),
            id,
            end: 0,
        }
    }

    fn bind_datagrams(&self, addr: SocketAddr) -> io::Result<SimUdp> {
        let addr = self.bind(addr)?;
        let mut state = self.network.state();
        let host_state = state.hosts.entry(self.host).or_default();
        if host_state.udp.contains_key(&addr.port()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        host_state.udp.insert(addr.port(), DatagramQueue::default());
        let boot_id = host_state.boot_id;
        drop(state);
        Ok(SimUdp {
            network: self.network.clone(),
            addr,
            boot_id,
        })
    }
}

impl Net for SimNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        let listener = self.listen(addr);
        ready(listener.map(|listener| Box::new(listener) as Box<dyn Listener>)).boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            self.check_descriptors()?;
            let stream = self.open(addr);
            poll_fn(|cx| stream.poll_established(cx)).await?;
            Ok(Box::new(stream) as BoxStream)
        }
        .boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        let socket = self.bind_datagrams(addr);
        ready(socket.map(|socket| Arc::new(socket) as Arc<dyn Datagrams>)).boxed()
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let named = || self.network.state().names.get(host).copied();
        let found = host.parse().ok().or_else(named);
        let found = found.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound));
        ready(found.map(|ip| vec![SocketAddr::new(ip, port)])).boxed()
    }
}

struct SimListener {
    network: Network,
    addr: SocketAddr,
    boot_id: u64,
    /// The time of the last `accept` failure, and the number of failures at that instant.
    failures: (Duration, u32),
}

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        poll_fn(|cx| {
            let mut state = self.network.state();
            let now = state.now;
            let host_state = state.hosts.entry(self.addr.ip()).or_default();
            let Some(queue) = host_state.listeners.get_mut(&self.addr.port()) else {
                return Poll::Pending;
            };

            if host_state.out_of_descriptors && !queue.waiting.is_empty() {
                let (at, count) = self.failures;
                self.failures = (now, if at == now { count + 1 } else { 1 });
                // Simulated time stands still while a task spins, so the run would hang.
                assert!(
                    self.failures.1 < ACCEPT_FAILURES_MAX,
                    "{} retries a failed accept without a pause",
                    self.addr
                );
                return Poll::Ready(Err(Errno::MFILE.into()));
            }

            let Some(id) = queue.waiting.pop_front() else {
                queue.waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            let from = state
                .connections
                .get(&id)
                .map_or(self.addr, |connection| connection.ends[0].addr);
            let network = self.network.clone();
            let stream = SimStream {
                network,
                id,
                end: 1,
            };
            Poll::Ready(Ok((Box::new(stream) as BoxStream, from)))
        })
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let mut state = self.network.state();
        let host_state = state.hosts.entry(self.addr.ip()).or_default();
        if host_state.boot_id != self.boot_id {
            return;
        }
        if let Some(queue) = host_state.listeners.remove(&self.addr.port()) {
            for id in queue.waiting {
                state.close(id, 1);
            }
        }
    }
}

struct SimStream {
    network: Network,
    id: u64,
    end: usize,
}

impl SimStream {
    fn poll_established(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.with(|_, end| {
            if end.established {
                return Poll::Ready(Ok(()));
            }
            if end.reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into()));
            }
            end.reader = Some(cx.waker().clone());
            Poll::Pending
        })
    }

    /// Calls `poll` with the other end and this end.
    fn with<T>(
        &self,
        poll: impl FnOnce(&mut End, &mut End) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut state = self.network.state();
        let Some(connection) = state.connections.get_mut(&self.id) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let [client, server] = &mut connection.ends;
        match self.end {
            0 => poll(server, client),
            _ => poll(client, server),
        }
    }

    fn send(&self, segment: Segment) {
        let mut state = self.network.state();
        // The connection is removed from the map during the call, because `send` borrows both the state and the connection
        // mutably.
        if let Some(mut connection) = state.connections.remove(&self.id) {
            state.send(&mut connection, self.end, segment);
            state.connections.insert(self.id, connection);
        }
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.with(|other, end| {
            if end.held {
                end.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
            if let Some(data) = end.incoming.front_mut() {
                let len = data.len().min(buffer.remaining());
                buffer.put_slice(&data[..len]);
                data.advance(len);
                if data.is_empty() {
                    end.incoming.pop_front();
                }
                other.unread -= len;
                if let Some(waker) = other.writer.take() {
                    waker.wake();
                }
                return Poll::Ready(Ok(()));
            }
            if end.reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if end.ended {
                return Poll::Ready(Ok(()));
            }
            end.reader = Some(cx.waker().clone());
            Poll::Pending
        })
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let free = self.with(|_, end| {
            if end.reset || end.shut {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            if end.can_send() {
                return Poll::Ready(Ok(()));
            }
            end.writer = Some(cx.waker().clone());
            Poll::Pending
        });
        free.map_ok(|()| {
            self.send(Segment::Data(Bytes::copy_from_slice(data)));
            data.len()
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = self.with(|_, end| Poll::Ready(Ok(std::mem::replace(&mut end.shut, true))));
        if let Poll::Ready(Ok(false)) = shut {
            self.send(Segment::End);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.network.state().close(self.id, self.end);
    }
}

impl NetworkState {
    /// Closes an end of a connection.
    fn close(&mut self, id: u64, end: usize) {
        let Some(mut connection) = self.connections.remove(&id) else {
            return;
        };
        // Unread data causes a reset, as in a kernel, and so does closing before the connection is established.
        let closing = &connection.ends[end];
        let clean = closing.established && closing.incoming.is_empty();
        if closing.is_opening() {
            connection.ends[end].reset_and_wake();
        } else if !clean {
            self.send(&mut connection, end, Segment::Reset);
        } else if !closing.shut {
            self.send(&mut connection, end, Segment::End);
        }
        connection.ends[end].open = false;
        if !connection.is_over() {
            self.connections.insert(id, connection);
        }
    }
}

struct SimUdp {
    network: Network,
    addr: SocketAddr,
    boot_id: u64,
}

impl Datagrams for SimUdp {
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        self.network.state().send_datagram(self.addr, to, data);
        ready(Ok(data.len())).boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        poll_fn(move |cx| {
            let mut state = self.network.state();
            let host_state = state.hosts.entry(self.addr.ip()).or_default();
            let Some(queue) = host_state.udp.get_mut(&self.addr.port()) else {
                return Poll::Pending;
            };
            let Some((data, from)) = queue.waiting.pop_front() else {
                queue.waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            let len = data.len().min(buffer.len());
            buffer[..len].copy_from_slice(&data[..len]);
            Poll::Ready(Ok((len, from)))
        })
        .boxed()
    }
}

impl Drop for SimUdp {
    fn drop(&mut self) {
        let mut state = self.network.state();
        let host_state = state.hosts.entry(self.addr.ip()).or_default();
        if host_state.boot_id == self.boot_id {
            host_state.udp.remove(&self.addr.port());
        }
    }
}
