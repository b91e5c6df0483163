//! Checks that connect: TCP, TLS, UDP.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::{self, ClientConfig};

use super::{Outcome, critical, other, passing};
use agent_client::outgoing::Target;
use agent_client::tls::{self, ClientTls};
use agent_config::service_definition::Tls;
use agent_env::{BoxStream, Env};
use agent_tls::CheckTls;

/// How long the system's CA certificates are used before they are read again.
const SYSTEM_TRUST_LIFETIME: Duration = Duration::from_secs(10);

/// The TLS settings of a check.
#[derive(Clone, Copy)]
pub(super) struct TlsSettings<'a> {
    /// The settings in the check's definition.
    pub(super) check: &'a Tls,
    /// The agent's TLS settings, if they are enabled for checks.
    pub(super) agent: Option<&'a CheckTls>,
}

impl<'a> TlsSettings<'a> {
    /// Builds the TLS client configuration, with `protocols` for ALPN.
    pub(super) fn load(self, protocols: &[&[u8]]) -> Result<Arc<ClientConfig>, tls::Error> {
        let mut config = Arc::unwrap_or_clone(match self.agent {
            _ if self.check.skip_verify => tls::unverified()?,
            Some(agent) => Arc::clone(&agent.config),
            None => system_trust()?,
        });
        if let Some(agent) = self.agent {
            config.client_auth_cert_resolver = Arc::clone(&agent.config.client_auth_cert_resolver);
        }
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        Ok(Arc::new(config))
    }

    /// The name that the server's certificate must have, if it is not the host.
    pub(super) fn server_name(self) -> Option<&'a str> {
        match self.check.server_name.as_str() {
            "" => self.agent.map(|agent| agent.server_name.as_str()),
            name => Some(name),
        }
    }
}

/// The configuration that trusts the system's CAs. All checks share it: reading hundreds of files for each run would starve
/// gossip, which runs on the same thread.
fn system_trust() -> Result<Arc<ClientConfig>, tls::Error> {
    static LOADED: Mutex<Option<(Instant, Arc<ClientConfig>)>> = Mutex::new(None);
    let mut loaded = LOADED.lock();
    if let Some((at, config)) = &*loaded
        && at.elapsed() < SYSTEM_TRUST_LIFETIME
    {
        return Ok(Arc::clone(config));
    }
    let mut config = Arc::unwrap_or_clone(ClientTls::default().load()?);
    // Disable session resumption, so that each run verifies the service's current certificate.
    config.resumption = Resumption::disabled();
    let config = Arc::new(config);
    *loaded = Some((Instant::now(), Arc::clone(&config)));
    Ok(config)
}

/// Calls `attempt` with a check's TLS settings. If the agent's settings reject the service's certificate, retries without them,
/// because the certificate may come from a public CA.
pub(super) async fn with_either_trust<'a, T, F>(
    tls: TlsSettings<'a>,
    attempt: impl Fn(TlsSettings<'a>) -> F,
) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let is_untrusted = |error: &io::Error| {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        matches!(cause, Some(rustls::Error::InvalidCertificate(_)))
    };
    match attempt(tls).await {
        Err(first) if tls.agent.is_some() && is_untrusted(&first) => {
            let second = attempt(TlsSettings { agent: None, ..tls }).await;
            second.map_err(|_| first)
        }
        result => result,
    }
}

/// Passes if the connection is accepted.
pub(super) async fn tcp(env: &Env, address: &str, tls: Option<TlsSettings<'_>>) -> Outcome {
    match open(env, address, tls, &[]).await {
        Ok(_) => passing(format!("TCP connect {address}: Success")),
        Err(error) => critical(format!("dial tcp {address}: {error}")),
    }
}

/// Passes if the datagram is not rejected. A missing answer counts as success.
pub(super) async fn udp(env: &Env, address: &str, timeout: Duration) -> Outcome {
    /// How long to wait for a rejection.
    const REJECTION_TIMEOUT: Duration = Duration::from_millis(500);
    let attempt = async {
        let (host, port) = split(address)?;
        let found = env.net.resolve(host, port).await?;
        let to = *found.first().ok_or_else(|| other("no address"))?;
        // The socket is connected, because the kernel reports rejections only on connected sockets.
        let local: std::net::SocketAddr = if to.is_ipv4() {
            ([0, 0, 0, 0], 0).into()
        } else {
            ([0_u16; 8], 0).into()
        };
        let socket = tokio::net::UdpSocket::bind(local).await?;
        socket.connect(to).await?;
        socket.send(b"").await?;
        let mut answer = [0; 1];
        match tokio::time::timeout(REJECTION_TIMEOUT.min(timeout / 2), socket.recv(&mut answer))
            .await
        {
            Ok(Err(error)) => Err(error),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    };
    match attempt.await {
        Ok(()) => passing(format!("UDP connect {address}: Success")),
        Err(error) => critical(format!("dial udp {address}: {error}")),
    }
}

/// Connects to the first address that accepts.
pub(super) async fn open(
    env: &Env,
    address: &str,
    tls: Option<TlsSettings<'_>>,
    protocols: &[&[u8]],
) -> io::Result<BoxStream> {
    let (host, port) = split(address)?;
    let connect = |tls| {
        let target = Target {
            host,
            port,
            tls,
            proxy: None,
        };
        target.connect(&*env.net)
    };
    let Some(tls) = tls else {
        return connect(None).await;
    };
    with_either_trust(tls, |tls| async move {
        let config = tls.load(protocols).map_err(io::Error::other)?;
        connect(Some((config, tls.server_name().unwrap_or(host)))).await
    })
    .await
}

/// Splits `HOST:PORT`; an IPv6 address is in brackets. As in Go, an empty host is this machine.
pub(super) fn split(address: &str) -> io::Result<(&str, u16)> {
    let split = address.rsplit_once(':');
    let (host, port) = split.ok_or_else(|| other(format!("address {address}: missing port")))?;
    let port = port
        .parse()
        .map_err(|_| other(format!("address {address}: invalid port")))?;
    let host = host
        .strip_prefix('[')
        .map_or(host, |host| host.trim_end_matches(']'));
    Ok((if host.is_empty() { "localhost" } else { host }, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tls_checks_share_the_system_cas_until_they_are_reloaded() {
        let settings = TlsSettings {
            check: &Tls::default(),
            agent: None,
        };
        // Each reload of the CA files creates a new crypto provider.
        let load = || Arc::clone(settings.load(&[]).unwrap().crypto_provider());
        let first = load();
        assert!(Arc::ptr_eq(&first, &load()));
        tokio::time::advance(SYSTEM_TRUST_LIFETIME).await;
        assert!(!Arc::ptr_eq(&first, &load()));
    }
}
