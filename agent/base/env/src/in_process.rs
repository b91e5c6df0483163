//! In-process connections from the agent to its own API. They need no socket, so they work regardless of the agent's addresses,
//! ports and TLS settings.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt as _, ready};
use tokio::sync::mpsc;

use crate::{BoxStream, Datagrams, Listener, Net};

/// The placeholder client address of in-process and Unix socket connections, which have no address.
pub const NO_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0);

/// Number of bytes that one side may send before the other side reads them.
const BUFFER_BYTES: usize = 64 << 10;

/// A network in which every address leads to the agent's API.
pub struct InProcess(mpsc::Sender<BoxStream>);

/// The server side of the in-process network.
struct Accepted(mpsc::Receiver<BoxStream>);

impl InProcess {
    /// Returns the network and the listener that the API must serve.
    pub fn new() -> (Self, Box<dyn Listener>) {
        let (connect, connections) = mpsc::channel(1);
        (Self(connect), Box::new(Accepted(connections)))
    }
}

impl Net for InProcess {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }

    fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            let (client, server) = tokio::io::duplex(BUFFER_BYTES);
            let connected = self.0.send(Box::new(server)).await;
            connected.map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
            Ok(Box::new(client) as BoxStream)
        }
        .boxed()
    }

    fn bind_udp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }

    fn resolve<'a>(&'a self, _: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        ready(Ok(vec![(Ipv4Addr::LOCALHOST, port).into()])).boxed()
    }
}

impl Listener for Accepted {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            match self.0.recv().await {
                Some(stream) => Ok((stream, NO_ADDRESS)),
                // All senders have been dropped, so no further connection can arrive.
                None => std::future::pending().await,
            }
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(NO_ADDRESS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn connections_reach_the_listener_until_it_is_dropped() {
        let (net, mut listener) = InProcess::new();
        let address = net.resolve("anything", 1).await.unwrap()[0];
        let mut client = net.connect(address).await.unwrap();
        let (mut server, from) = listener.accept().await.unwrap();
        assert_eq!(from, NO_ADDRESS);
        client.write_all(b"hello").await.unwrap();
        let mut text = [0; 5];
        server.read_exact(&mut text).await.unwrap();
        assert_eq!(&text, b"hello");
        drop(listener);
        let error = net.connect(address).await.map(drop).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
