//! Tests certificates in real TLS handshakes, because Go accepts some certificates that rustls rejects.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::AsyncWriteExt as _;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{self, CertificateError};

use super::listeners::is_in_use;
use super::{Consul, Findings};
use crate::Error;
use agent_client::tls::ClientTls;
use agent_config::{Config, TlsInterface};
use agent_env::{BoxStream, Listener, Net as _, RealNet, Threads};
use agent_takeover::plan::Server;
use agent_tls::{Https, Peer, Tls};

const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Buffer size of an in-memory connection. It holds a whole handshake, so that neither side blocks on a write.
const BUFFER_BYTES: usize = 1 << 20;

/// The first byte of a connection to Consul's server port that selects TLS. There is one value for agents, and one for
/// `auto_encrypt` requests.
const RPC_TLS: u8 = 3;
const RPC_TLS_INSECURE: u8 = 7;

const REMEDY: &str =
    "Replace it with a certificate like those of 'agent tls cert create', and reload Consul.";

/// Tests the certificates of the other servers, and the certificate that this agent presents to them.
pub(super) async fn check_rpc(
    consul: &Consul,
    config: &Config,
    tls: &Tls,
    findings: &mut Findings,
) -> Result<(), Error> {
    if !tls.verifies_servers() {
        return Ok(());
    }
    let mut servers = consul.servers().await?;
    servers.retain(|server| server.name != consul.node);

    let handshakes = servers
        .iter()
        .map(|server| limited(connect_to_consul(server.address, tls)));
    for (Server { name, address, .. }, result) in servers.iter().zip(join_all(handshakes).await) {
        match result {
            Ok(_) => {}
            Err(error) if certificate_error(&error).is_some() => findings.errors.push(format!(
                "The new agent would refuse the certificate of server {name} ({error}). {REMEDY}"
            )),
            Err(error) => findings.warnings.push(format!(
                "The certificate of server {name} at {address} was not checked: {error}"
            )),
        }
    }

    if let Some(file) = &config.tls.rpc.cert_file
        && let Err(error) = limited(accept_own_certificate(config, tls)).await
    {
        // The failure is only a warning if it may be harmless: a single server makes no outgoing connections, and a client's
        // certificate may come from a CA that only the servers trust.
        let is_certain = if config.server {
            !servers.is_empty()
        } else {
            !matches!(
                certificate_error(&error),
                Some(CertificateError::UnknownIssuer | CertificateError::BadSignature)
            )
        };
        let text = format!(
            "New servers with this host's CA would refuse the certificate {} ({error}). {REMEDY}",
            file.display()
        );
        findings.add(is_certain, text);
    }
    Ok(())
}

/// Tests the TLS listeners of HTTPS and gRPC on a free port of the loopback address.
pub(super) async fn check_apis(
    config: &Config,
    tls: &Arc<Tls>,
    connected_ports: &BTreeSet<u16>,
    findings: &mut Findings,
) -> Result<(), Error> {
    if config.auto_encrypt.tls {
        let failed = "Cannot create a substitute for the certificate of auto_encrypt";
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
        let own = own.map_err(Error::because(failed))?;
        tls.set_own_certificate(&own.cert.pem(), &own.signing_key.serialize_pem())
            .map_err(Error::because(failed))?;
    }
    let failure = |name: &str, error: io::Error| {
        format!(
            "TLS handshakes with the new agent would fail ({error}): check the certificate in tls.{name}."
        )
    };

    if !config.https.is_empty()
        && let Err(error) = limited(serve_handshake(Https::new, tls)).await
    {
        findings.errors.push(failure("https", error));
    }
    let grpc = &config.grpc.tls_addresses;
    if !grpc.is_empty()
        && let Err(error) = limited(serve_handshake(Https::for_grpc, tls)).await
    {
        let is_needed = grpc
            .iter()
            .any(|address| is_in_use(address, connected_ports));
        findings.add(is_needed, failure("grpc", error));
    }

    let has_mesh_roots = config.auto_encrypt.tls || config.auto_encrypt.allow_tls;
    for (name, has_listener, settings) in [
        ("https", !config.https.is_empty(), Some(&config.tls.https)),
        ("grpc", !grpc.is_empty(), config.tls.grpc.as_ref()),
    ] {
        if has_mesh_roots && has_listener && settings.is_some_and(|tls| tls.verify_incoming) {
            findings.warnings.push(format!(
                "With auto_encrypt, Consul also accepts client certificates from the mesh's CA, but the new agent accepts only those from the CA of tls.{name}. If applications present a mesh certificate there, give them one from 'agent tls cert create -cli'."
            ));
        }
    }
    Ok(())
}

/// Verifies the certificate on the server port of Consul.
async fn connect_to_consul(address: SocketAddr, tls: &Tls) -> io::Result<BoxStream> {
    let protocol = if tls.waits_for_certificate() {
        RPC_TLS_INSECURE
    } else {
        RPC_TLS
    };
    let mut stream = RealNet.connect(address).await?;
    stream.write_u8(protocol).await?;
    tls.secure(stream).await
}

/// Presents this agent's certificate to a server port with this agent's settings.
async fn accept_own_certificate(config: &Config, tls: &Tls) -> io::Result<()> {
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    let (_open, accepted) = tokio::join!(
        connect(Box::new(near), Some(&config.tls.rpc)),
        tls.accept_rpc(Box::new(far))
    );
    let (_, peer) = accepted?;
    if config.server && tls.only_servers_speak_raft() && peer != Peer::Server {
        return Err(io::Error::other(
            "it lacks the name server.DATACENTER.DOMAIN",
        ));
    }
    Ok(())
}

/// Succeeds if the listener presents a working certificate. With TLS 1.3, the listener does so before it verifies the client's
/// certificate.
async fn serve_handshake(
    secure: fn(Box<dyn Listener>, Arc<Tls>, Threads) -> Https,
    tls: &Arc<Tls>,
) -> io::Result<()> {
    let listener = RealNet.listen((Ipv4Addr::LOCALHOST, 0).into()).await?;
    let stream = RealNet.connect(listener.local_addr()?).await?;
    let mut listener = secure(listener, Arc::clone(tls), Threads::default());
    tokio::select! {
        connected = connect(stream, None) => connected.map(drop),
        Err(error) = listener.accept() => Err(error),
    }
}

/// Performs the client side of an in-process handshake, without verifying the server.
async fn connect(stream: BoxStream, identity: Option<&TlsInterface>) -> io::Result<BoxStream> {
    let settings = ClientTls {
        cert_file: identity.and_then(|files| files.cert_file.clone()),
        key_file: identity.and_then(|files| files.key_file.clone()),
        skip_verify: true,
        ..ClientTls::default()
    };
    let connector = TlsConnector::from(settings.load().map_err(io::Error::other)?);
    Ok(Box::new(
        connector
            .connect(Ipv4Addr::LOCALHOST.into(), stream)
            .await?,
    ))
}

async fn limited<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(HANDSHAKE_TIME_MAX, handshake).await?
}

fn certificate_error(error: &io::Error) -> Option<&CertificateError> {
    match error.get_ref()?.downcast_ref()? {
        rustls::Error::InvalidCertificate(error) => Some(error),
        _ => None,
    }
}
