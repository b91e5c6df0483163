//! An HTTPS server whose responses are set by the test.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use agent_client::tls::issue::{Authority, Names, Pair, authority, certificate};
use parking_lot::{Mutex, MutexGuard};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

/// The host name in the server's certificate, in addition to its IP address. The name does not resolve.
pub(crate) const HOST: &str = "issuer.invalid";

const DAY: Duration = Duration::from_secs(86_400);

/// A request that the server has received.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// Method and path.
    pub(crate) line: String,
    pub(crate) authorization: String,
    pub(crate) body: String,
}

/// Returns the status and the body of an answer.
type Handler = dyn Fn(&Request) -> (u16, String) + Send;

struct Shared {
    handler: Mutex<Box<Handler>>,
    requests: Mutex<Vec<Request>>,
}

/// The server, which listens until the test ends.
pub(crate) struct HttpsServer {
    pub(crate) address: SocketAddr,
    /// The certificate of the server's CA, in PEM.
    pub(crate) ca: String,
    shared: Arc<Shared>,
}

pub(crate) fn new_authority() -> Pair {
    let options = Authority {
        common_name: "issuer".into(),
        lifetime: DAY,
        ..Authority::default()
    };
    authority(&options).expect("an authority")
}

impl HttpsServer {
    pub(crate) fn new(handler: impl Fn(&Request) -> (u16, String) + Send + 'static) -> Self {
        let ca = new_authority();
        let names = Names {
            common_name: "issuer".into(),
            dns: vec![HOST.to_owned()],
            ips: vec![IpAddr::V4(Ipv4Addr::LOCALHOST)],
            server: true,
        };
        let pair = certificate(&ca, &names, DAY).expect("a certificate");
        let chain = CertificateDer::from_pem_slice(pair.cert.as_bytes()).expect("PEM");
        let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).expect("PEM");
        let config =
            ServerConfig::builder_with_provider(Arc::new(agent_client::tls::crypto_provider()))
                .with_safe_default_protocol_versions()
                .expect("versions")
                .with_no_client_auth()
                .with_single_cert(vec![chain], key)
                .expect("a pair");
        let config = Arc::new(config);

        let listener = TcpListener::bind("127.0.0.1:0");
        let listener = listener.expect("a port");
        let address = listener.local_addr().expect("an address");
        let shared = Arc::new(Shared {
            handler: Mutex::new(Box::new(handler)),
            requests: Mutex::default(),
        });
        let for_thread = shared.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let config = config.clone();
                let shared = for_thread.clone();
                // An error on one connection does not affect the others.
                std::thread::spawn(move || drop(serve(stream, config, &shared)));
            }
        });
        Self {
            address,
            ca: ca.cert,
            shared,
        }
    }

    /// Replaces the handler.
    pub(crate) fn set(&self, handler: impl Fn(&Request) -> (u16, String) + Send + 'static) {
        *self.shared.handler.lock() = Box::new(handler);
    }

    /// All requests so far.
    pub(crate) fn requests(&self) -> MutexGuard<'_, Vec<Request>> {
        self.shared.requests.lock()
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.address)
    }
}

fn serve(stream: TcpStream, config: Arc<ServerConfig>, shared: &Shared) -> std::io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let tls = ServerConnection::new(config).map_err(std::io::Error::other)?;
    let mut reader = BufReader::new(StreamOwned::new(tls, stream));
    loop {
        let mut head = Vec::new();
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line)? == 0 {
                return Ok(());
            }
            match line.trim_end() {
                "" => break,
                line => head.push(line.to_owned()),
            }
        }

        let header = |name: &str| {
            let found = head.iter().find_map(|line| {
                let (key, value) = line.split_once(':')?;
                key.eq_ignore_ascii_case(name)
                    .then(|| value.trim().to_owned())
            });
            found.unwrap_or_default()
        };
        let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
        reader.read_exact(&mut body)?;

        let request = Request {
            line: head[0].trim_end_matches(" HTTP/1.1").to_owned(),
            authorization: header("authorization"),
            body: String::from_utf8_lossy(&body).into_owned(),
        };
        let (status, text) = (shared.handler.lock())(&request);
        shared.requests.lock().push(request);
        let answer = format!(
            "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{text}",
            text.len()
        );
        reader.get_mut().write_all(answer.as_bytes())?;
        reader.get_mut().flush()?;
    }
}
