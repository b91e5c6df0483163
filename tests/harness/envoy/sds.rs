use std::convert::Infallible;
use std::net::SocketAddr;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::RUNTIME;

const SECRET_TYPE: &[u8] = b"type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret";

/// An SDS server that sends one certificate on each stream. It stops when it is dropped.
pub struct SdsServer {
    _task: JoinSet<()>,
}

impl SdsServer {
    /// Serves a certificate and its key, both in PEM, as the secret `name`.
    ///
    /// # Panics
    /// If the address is in use.
    pub fn start(address: SocketAddr, name: &str, certificate: &str, key: &str) -> Self {
        let listener = RUNTIME.block_on(TcpListener::bind(address));
        let listener = listener.unwrap_or_else(|e| panic!("cannot listen on {address}: {e}"));
        let message = grpc_message(name, certificate, key);
        let service = service_fn(move |request: Request<Incoming>| {
            // Dropping the request would reset the stream.
            let open = stream::once(async move {
                let _request = request;
                std::future::pending().await
            });
            let first = Ok::<_, Infallible>(Frame::data(message.clone()));
            let body = StreamBody::new(stream::iter([first]).chain(open));
            let response = Response::builder().header("content-type", "application/grpc");
            std::future::ready(response.body(body))
        });
        let accept = async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let server = http2::Builder::new(TokioExecutor::new());
                connections.spawn(server.serve_connection(TokioIo::new(stream), service.clone()));
            }
        };
        let mut task = JoinSet::new();
        task.spawn_on(accept, RUNTIME.handle());
        Self { _task: task }
    }
}

/// A `DiscoveryResponse` with one `Secret`, in gRPC's framing.
fn grpc_message(name: &str, certificate: &str, key: &str) -> Bytes {
    let inline = |pem: &str| encode(&[(3, pem.as_bytes())]);
    let pair = encode(&[(1, &inline(certificate)), (2, &inline(key))]);
    let secret = encode(&[(1, name.as_bytes()), (2, &pair)]);
    let any = encode(&[(1, SECRET_TYPE), (2, &secret)]);
    let response = encode(&[(1, b"1"), (2, &any), (4, SECRET_TYPE), (5, b"1")]);
    let length = u32::try_from(response.len()).expect("a small message");
    [&[0][..], &length.to_be_bytes(), &response].concat().into()
}

/// Encodes a protobuf message from pairs of field number and length-delimited value.
fn encode(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut message = Vec::new();
    for (number, value) in fields {
        prost::encoding::bytes::encode(*number, &value.to_vec(), &mut message);
    }
    message
}
