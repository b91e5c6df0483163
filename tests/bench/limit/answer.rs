//! Answers every request over HTTP with the same bytes: what a request costs before a server has done anything for it, with
//! and without TLS.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use rustix::buffer::spare_capacity;
use rustix::event::epoll;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Bytes of a body, as much as an agent answers for a key.
const BODY: usize = 200;

/// Both directions of a connection, plain or protected.
trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// Answers at `address` until the process is ended, all connections from one thread. With `files`, certificate and key, over TLS.
pub(crate) fn answer(address: &str, files: Option<[&Path; 2]>) -> io::Result<()> {
    let tls = files.map(server_config).transpose()?.map(Arc::new);
    let listener = TcpListener::bind(address)?;
    println!("listening");
    let ready = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let of_listener = epoll::EventData::new_u64(u64::MAX);
    epoll::add(&ready, &listener, of_listener, epoll::EventFlags::IN)?;
    let answer = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {BODY}\r\n\r\n{}",
        "x".repeat(BODY)
    );
    // Their numbers are their places. Those that were closed leave theirs empty.
    let mut streams: Vec<Option<Box<dyn Stream>>> = Vec::new();
    let mut events = Vec::with_capacity(1024);
    loop {
        epoll::wait(&ready, spare_capacity(&mut events), None)?;
        for event in events.drain(..) {
            if event.data.u64() == u64::MAX {
                let (stream, _) = listener.accept()?;
                stream.set_nodelay(true)?;
                let data = epoll::EventData::new_u64(streams.len() as u64);
                epoll::add(&ready, &stream, data, epoll::EventFlags::IN)?;
                streams.push(Some(match &tls {
                    None => Box::new(stream),
                    Some(tls) => {
                        let connection = ServerConnection::new(Arc::clone(tls));
                        let connection = connection.expect("the settings are complete");
                        Box::new(StreamOwned::new(connection, stream))
                    }
                }));
                continue;
            }
            let place = &mut streams[event.data.u64() as usize];
            let goes_on = place.as_mut().is_some_and(|stream| serve(stream, &answer));
            if !goes_on {
                *place = None;
            }
        }
    }
}

fn server_config([certificate, key]: [&Path; 2]) -> io::Result<ServerConfig> {
    let certificates = CertificateDer::pem_file_iter(certificate).map_err(io::Error::other)?;
    let certificates: Vec<_> = certificates
        .collect::<Result<_, _>>()
        .map_err(io::Error::other)?;
    let key = PrivateKeyDer::from_pem_file(key).map_err(io::Error::other)?;
    ServerConfig::builder_with_provider(agent_client::tls::crypto_provider().into())
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_no_client_auth()
        .with_single_cert(certificates, key)
        .map_err(io::Error::other)
}

/// Answers one request. The load generator sends it in one piece, and the next one only after the answer. False once the client
/// has left.
fn serve(stream: &mut impl Stream, answer: &str) -> bool {
    let mut request = [0; 4096];
    let asked = stream.read(&mut request).is_ok_and(|bytes| bytes > 0);
    asked && stream.write_all(answer.as_bytes()).is_ok()
}
