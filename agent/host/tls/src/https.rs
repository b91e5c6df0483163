//! The TLS listener of the HTTPS API and of gRPC.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::FuturesUnordered;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use super::peeked::{PeekedStream, is_handshake};
use super::{ActiveConfig, Tls};
use agent_env::{BoxStream, Listener, Threads};

/// Maximum number of concurrent handshakes on one address; further connections are not accepted until one ends.
const HANDSHAKES_MAX: usize = 512;

/// Response to a client that speaks HTTP instead of HTTPS. Same text as in Go's servers.
const NOT_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

type HandshakeResult = (Option<BoxStream>, SocketAddr);

/// A listener whose connections have completed their handshake. A failed handshake affects no other connection.
pub struct Https {
    listener: Box<dyn Listener>,
    tls: Arc<Tls>,
    threads: Threads,
    /// Selects the configuration of this port.
    select: fn(&ActiveConfig) -> Option<Arc<ServerConfig>>,
    handshakes: FuturesUnordered<BoxFuture<'static, HandshakeResult>>,
}

impl Https {
    /// Wraps a listener of the HTTPS API.
    pub fn new(listener: Box<dyn Listener>, tls: Arc<Tls>, threads: Threads) -> Self {
        Self {
            listener,
            tls,
            threads,
            select: |active| active.https.clone(),
            handshakes: FuturesUnordered::new(),
        }
    }

    /// Wraps a listener of gRPC.
    pub fn for_grpc(listener: Box<dyn Listener>, tls: Arc<Tls>, threads: Threads) -> Self {
        Self {
            select: |active| active.grpc.clone(),
            ..Self::new(listener, tls, threads)
        }
    }

    fn start_handshake(&self, stream: BoxStream, from: SocketAddr) {
        let active = self.tls.active.load_full();
        let limit = active.settings.https_handshake_timeout;
        let config = (self.select)(&active);
        let handshake = async move {
            let Some(config) = config else {
                return Err(io::Error::other("there is no certificate"));
            };
            let mut stream = PeekedStream::peek(stream).await?;
            if !is_handshake(stream.first()) {
                stream.write_all(NOT_TLS).await?;
                stream.shutdown().await?;
                return Err(io::Error::other("the client does not use TLS"));
            }
            TlsAcceptor::from(config).accept(stream).await
        };

        let tls = Arc::clone(&self.tls);
        let handshake_with_limit = async move {
            let result = timeout(limit, handshake).await;
            match result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(stream) => (Some(Box::new(stream) as BoxStream), from),
                Err(error) => {
                    tls.report_expired(from.ip(), &from.ip().to_string(), &error);
                    tracing::debug!(target: "http", %from, %error, "TLS handshake failed");
                    (None, from)
                }
            }
        };

        let threads = self.threads.clone();
        let spread = async move { threads.spread(handshake_with_limit).await };
        self.handshakes.push(spread.boxed());
    }
}

impl Listener for Https {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            loop {
                let has_room = self.handshakes.len() < HANDSHAKES_MAX;
                tokio::select! {
                    Some(result) = self.handshakes.next() => {
                        if let (Some(stream), from) = result {
                            return Ok((stream, from));
                        }
                    }
                    accepted = self.listener.accept(), if has_room => {
                        let (stream, from) = accepted?;
                        self.start_handshake(stream, from);
                    }
                }
            }
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
