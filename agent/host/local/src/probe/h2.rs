//! Checks over HTTP/2: ping, and the gRPC health checking protocol.

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use h2::client::{self, SendRequest};
use hyper::{Method, Request};
use tokio_util::task::AbortOnDropHandle;

use super::connect::{self, TlsSettings};
use super::{Outcome, critical, other, passing};
use agent_env::Env;

/// Maximum size of a health service's response, in bytes.
const ANSWER_MAX: usize = 64 * 1024;

/// Passes if the ping is answered.
pub(super) async fn ping(env: &Env, address: &str, tls: Option<TlsSettings<'_>>) -> Outcome {
    let attempt = async {
        // The connection closes when the sender is dropped.
        let (_sender, mut connection) = handshake(env, address, tls).await?;
        let mut pings = connection.ping_pong().ok_or_else(|| other("no ping"))?;
        let driver = AbortOnDropHandle::new(tokio::spawn(connection));
        let pong = pings.ping(h2::Ping::opaque()).await;
        drop(driver);
        pong.map_err(io::Error::other)
    };
    match attempt.await {
        Ok(_) => passing("HTTP2 ping was successful"),
        Err(error) => critical(format!("HTTP2 ping to {address} failed: {error}")),
    }
}

/// Passes if the health service reports SERVING.
pub(super) async fn grpc(env: &Env, target: &str, tls: Option<TlsSettings<'_>>) -> Outcome {
    let (address, service) = target.split_once('/').unwrap_or((target, ""));
    match health(env, address, service, tls).await {
        Ok(SERVING) => passing(format!("gRPC check {target}: success")),
        Ok(status) => {
            let names = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
            let name = usize::try_from(status).ok().and_then(|n| names.get(n));
            let name = name.copied().unwrap_or("an unknown status");
            critical(format!("gRPC {target} serving status: {name}"))
        }
        Err(error) => critical(format!("gRPC check {target} failed: {error}")),
    }
}

const SERVING: u64 = 1;

type Connection = client::Connection<agent_env::BoxStream, Bytes>;

async fn handshake(
    env: &Env,
    address: &str,
    tls: Option<TlsSettings<'_>>,
) -> io::Result<(SendRequest<Bytes>, Connection)> {
    let stream = connect::open(env, address, tls, &[b"h2"]).await?;
    client::handshake(stream).await.map_err(io::Error::other)
}

/// Calls `grpc.health.v1.Health/Check`, and returns the status.
async fn health(
    env: &Env,
    address: &str,
    service: &str,
    tls: Option<TlsSettings<'_>>,
) -> io::Result<u64> {
    let (sender, connection) = handshake(env, address, tls).await?;
    let _driver = AbortOnDropHandle::new(tokio::spawn(connection));
    let mut sender = sender.ready().await.map_err(io::Error::other)?;

    let scheme = if tls.is_some() { "https" } else { "http" };
    let request = Request::builder()
        .method(Method::POST)
        .uri(format!("{scheme}://{address}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", "Consul Health Check")
        .body(())
        .map_err(io::Error::other)?;
    let (response, mut body) = sender
        .send_request(request, false)
        .map_err(io::Error::other)?;
    body.send_data(encode_request(service), true)
        .map_err(io::Error::other)?;

    let response = response.await.map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(other(format!("HTTP status {}", response.status())));
    }
    check_grpc_status(response.headers())?;

    let mut answer = BytesMut::new();
    let mut stream = response.into_body();
    while let Some(chunk) = stream.data().await {
        let chunk = chunk.map_err(io::Error::other)?;
        // Without releasing capacity, only the first window would be received.
        let _ = stream.flow_control().release_capacity(chunk.len());
        answer.extend_from_slice(&chunk);
        if answer.len() > ANSWER_MAX {
            return Err(other("the response is too long"));
        }
    }
    if let Some(trailers) = stream.trailers().await.map_err(io::Error::other)? {
        check_grpc_status(&trailers)?;
    }

    let message = answer
        .get(5..)
        .ok_or_else(|| other("the response is truncated"))?;
    Ok(decode_status(message))
}

/// Returns the gRPC error from headers or trailers, if any.
fn check_grpc_status(headers: &hyper::HeaderMap) -> io::Result<()> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        None | Some("0") => Ok(()),
        Some(code) => {
            let why = text("grpc-message").unwrap_or_default();
            let why = agent_types::percent::decode(why).unwrap_or(why.into());
            Err(other(format!("rpc error: code = {code} desc = {why}")))
        }
    }
}

/// Encodes a `HealthCheckRequest` as a gRPC frame. Field 1 is the service's name.
fn encode_request(service: &str) -> Bytes {
    let mut body = BytesMut::new();
    if !service.is_empty() {
        body.put_u8(0x0a);
        let mut len = service.len();
        while len >= 0x80 {
            body.put_u8((len & 0x7f) as u8 | 0x80);
            len >>= 7;
        }
        body.put_u8(len as u8);
        body.extend_from_slice(service.as_bytes());
    }
    let mut framed = BytesMut::with_capacity(body.len() + 5);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    framed.extend_from_slice(&body);
    framed.freeze()
}

/// Decodes field 1 of a `HealthCheckResponse`, a varint; 0 if it is missing.
fn decode_status(message: &[u8]) -> u64 {
    let [0x08, number @ ..] = message else {
        return 0;
    };
    let mut status = 0;
    for (index, byte) in number.iter().take(9).enumerate() {
        status |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            break;
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_encoded_as_protobuf_in_grpc_frames() {
        assert_eq!(&encode_request("")[..], [0, 0, 0, 0, 0]);
        assert_eq!(
            &encode_request("web")[..],
            [0, 0, 0, 0, 5, 0x0a, 3, b'w', b'e', b'b']
        );
        let long = encode_request(&"x".repeat(300));
        assert_eq!(long[..8], [0, 0, 0, 1, 0x2f, 0x0a, 0xac, 0x02]);
        assert_eq!(decode_status(&[0x08, 1]), SERVING);
        assert_eq!(decode_status(&[0x08, 0xac, 0x02]), 300);
        assert_eq!(decode_status(&[]), 0);
        assert_eq!(decode_status(&[0x08; 100]), 8);
    }
}
