//! The network of a real agent.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use agent_io::{OutgoingNet, set_tcp_options};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::net::TcpListener;

use super::accepted::Accepted;
use super::sockets::{KernelDatagrams, listen_tcp, unmapped};
use super::{BoxStream, Datagrams, Descriptors, Listener, Net, RetryingListener};

/// The kernel's sockets.
pub struct RealNet;

/// A listening socket of the kernel.
struct KernelListener(TcpListener);

impl Net for RealNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        async move {
            let listener = RetryingListener::new(KernelListener(listen_tcp(addr).await?));
            Ok(Box::new(listener) as Box<dyn Listener>)
        }
        .boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        OutgoingNet.connect(addr)
    }

    fn connect_from(
        &self,
        source: IpAddr,
        addr: SocketAddr,
    ) -> BoxFuture<'_, io::Result<BoxStream>> {
        OutgoingNet.connect_from(source, addr)
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        async move { Ok(Arc::new(KernelDatagrams::bind(addr).await?) as Arc<dyn Datagrams>) }
            .boxed()
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        OutgoingNet.resolve(host, port)
    }

    fn descriptors(&self) -> Descriptors {
        Descriptors::of_process()
    }
}

impl Listener for KernelListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            let (stream, from) = self.0.accept().await?;
            set_tcp_options(&stream)?;
            Ok((Box::new(Accepted::new(stream)) as BoxStream, unmapped(from)))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
