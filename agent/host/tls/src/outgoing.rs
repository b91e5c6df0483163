//! Connections to servers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt as _, ready};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use super::Tls;
use agent_env::{BoxStream, Datagrams, Listener, Net};

/// A network whose connections to servers use TLS as configured.
pub(super) struct Outgoing {
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
    /// Whether to connect without a certificate, in order to request one.
    without_certificate: bool,
}

impl Outgoing {
    pub(super) fn new(net: Arc<dyn Net>, tls: Arc<Tls>) -> Self {
        let without_certificate = false;
        Self {
            net,
            tls,
            without_certificate,
        }
    }

    pub(super) fn without_certificate(net: Arc<dyn Net>, tls: Arc<Tls>) -> Self {
        let without_certificate = true;
        Self {
            net,
            tls,
            without_certificate,
        }
    }

    /// Connects from this agent's bind address, because firewalls may block other source addresses.
    fn connect_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        let (lan, wan) = self.tls.sources;
        let lookup = self.tls.datacenter_lookup.get();
        let uses_wan = lan != wan && lookup.is_some_and(|find| find(addr).is_some());
        let source = if uses_wan { wan } else { lan };
        let is_routable = !source.is_loopback() || addr.ip().is_loopback();
        if !source.is_unspecified() && source.is_ipv4() == addr.is_ipv4() && is_routable {
            self.net.connect_from(source, addr)
        } else {
            self.net.connect(addr)
        }
    }

    /// The configuration for a new handshake; `None` for no TLS.
    fn config(&self) -> io::Result<Option<Arc<ClientConfig>>> {
        let active = self.tls.active.load();
        if self.without_certificate {
            let none = || io::Error::other("auto_encrypt.tls is not enabled");
            return active
                .without_certificate
                .clone()
                .map(Some)
                .ok_or_else(none);
        }
        if self.tls.waits_for_certificate() {
            return Err(io::Error::other(
                "no server has issued a certificate to this client yet (auto_encrypt.tls)",
            ));
        }
        Ok(active.rpc_out.clone())
    }
}

impl Tls {
    /// Whether [`Tls::secure`] performs a TLS handshake.
    pub fn verifies_servers(&self) -> bool {
        self.first_config().is_some()
    }

    /// Performs the TLS handshake with a server of this datacenter on an open connection, as an agent does at startup.
    ///
    /// # Errors
    /// The handshake fails.
    pub async fn secure(&self, stream: BoxStream) -> io::Result<BoxStream> {
        let Some(config) = self.first_config() else {
            return Ok(stream);
        };
        let handshake = TlsConnector::from(config).connect(self.server_name.clone(), stream);
        Ok(Box::new(handshake.await?))
    }

    /// Performs the TLS handshake with a server or client of any datacenter on an open connection.
    ///
    /// # Errors
    /// The handshake fails, or `verify_outgoing` is off.
    pub async fn secure_to_agent(&self, stream: BoxStream) -> io::Result<BoxStream> {
        let config = self.active.load().agent_out.clone();
        let config = config.ok_or_else(|| io::Error::other("verify_outgoing is off"))?;
        let handshake = TlsConnector::from(config).connect(self.server_name.clone(), stream);
        Ok(Box::new(handshake.await?))
    }

    fn first_config(&self) -> Option<Arc<ClientConfig>> {
        let active = self.active.load();
        if self.waits_for_certificate() {
            active.without_certificate.clone()
        } else {
            active.rpc_out.clone()
        }
    }
}

impl Net for Outgoing {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.net.listen(addr)
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        let config = match self.config() {
            Ok(Some(config)) => config,
            Ok(None) => return self.connect_tcp(addr),
            Err(error) => return ready(Err(error)).boxed(),
        };
        async move {
            let stream = self.connect_tcp(addr).await?;
            let name = self.tls.name_at(addr);
            let whose = format!("{} at {addr}", name.to_str());
            let secured = TlsConnector::from(config).connect(name, stream).await;
            let secured =
                secured.inspect_err(|error| self.tls.report_expired(addr.ip(), &whose, error))?;
            Ok(Box::new(secured) as BoxStream)
        }
        .boxed()
    }

    fn is_listening(&self, addr: SocketAddr) -> BoxFuture<'_, bool> {
        self.connect_tcp(addr).map(|tcp| tcp.is_ok()).boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        self.net.bind_udp(addr)
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.net.resolve(host, port)
    }
}
