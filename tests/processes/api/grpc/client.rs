//! A blocking gRPC client that addresses protobuf fields by number, so that it shares no definitions with the agent.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use hyper::HeaderMap;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use tests::{Agent, DEADLINE};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

/// gRPC's status codes.
pub(crate) mod code {
    pub(crate) const OK: u8 = 0;
    pub(crate) const INVALID_ARGUMENT: u8 = 3;
    pub(crate) const NOT_FOUND: u8 = 5;
    pub(crate) const PERMISSION_DENIED: u8 = 7;
    pub(crate) const RESOURCE_EXHAUSTED: u8 = 8;
    pub(crate) const FAILED_PRECONDITION: u8 = 9;
    pub(crate) const OUT_OF_RANGE: u8 = 11;
    pub(crate) const UNIMPLEMENTED: u8 = 12;
    pub(crate) const UNAVAILABLE: u8 = 14;
    pub(crate) const UNAUTHENTICATED: u8 = 16;
}

/// An encoded message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Message(pub(crate) Vec<u8>);

/// A gRPC client on one HTTP/2 connection.
pub(crate) struct Client {
    runtime: Runtime,
    sender: SendRequest<Bytes>,
}

/// The responses of one call.
pub(crate) struct Responses<'a> {
    client: &'a Client,
    headers: HeaderMap,
    body: h2::RecvStream,
    buffer: BytesMut,
}

impl Message {
    /// Adds a string, bytes or a message.
    pub(crate) fn with(mut self, tag: u32, value: impl AsRef<[u8]>) -> Self {
        encode_key(tag, WireType::LengthDelimited, &mut self.0);
        encode_varint(value.as_ref().len() as u64, &mut self.0);
        self.0.extend(value.as_ref());
        self
    }

    pub(crate) fn with_number(mut self, tag: u32, value: u64) -> Self {
        encode_key(tag, WireType::Varint, &mut self.0);
        encode_varint(value, &mut self.0);
        self
    }

    /// The values of a repeated field, without their keys and lengths.
    pub(crate) fn all(&self, wanted: u32) -> Vec<Message> {
        let mut rest = &self.0[..];
        let mut found = Vec::new();
        while !rest.is_empty() {
            let (tag, kind) = decode_key(&mut rest).expect("a key");
            let length = match kind {
                WireType::LengthDelimited => decode_varint(&mut rest).expect("a length") as usize,
                WireType::SixtyFourBit => 8,
                _ => rest.iter().take_while(|byte| **byte >= 0x80).count() + 1,
            };
            let (value, after) = rest.split_at(length);
            found.extend((tag == wanted).then(|| Message(value.to_vec())));
            rest = after;
        }
        found
    }

    pub(crate) fn field(&self, tag: u32) -> Message {
        self.all(tag).pop().unwrap_or_default()
    }

    pub(crate) fn text(&self, tag: u32) -> String {
        String::from_utf8(self.field(tag).0).expect("UTF-8")
    }

    pub(crate) fn number(&self, tag: u32) -> u64 {
        decode_varint(&mut &self.field(tag).0[..]).unwrap_or(0)
    }
}

impl Client {
    /// Connects to port 8502.
    pub(crate) fn of(agent: &Agent) -> Self {
        Self::over(TcpStream::connect((agent.ip, 8502))).expect("a connection")
    }

    pub(crate) fn unix(path: &Path) -> Self {
        Self::over(UnixStream::connect(path)).expect("a connection")
    }

    /// Connects to port 8503, and waits until the server has accepted the handshake.
    pub(crate) fn tls(agent: &Agent, config: Arc<ClientConfig>) -> anyhow::Result<Self> {
        let mut config = Arc::unwrap_or_clone(config);
        config.alpn_protocols = vec![b"h2".to_vec()];
        let address = SocketAddr::from((agent.ip, 8503));
        Self::over(async move {
            let stream = TcpStream::connect(address).await?;
            let connector = TlsConnector::from(Arc::new(config));
            let stream = connector
                .connect(ServerName::from(address.ip()), stream)
                .await?;
            assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
            Ok(stream)
        })
    }

    fn over<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        stream: impl Future<Output = std::io::Result<S>>,
    ) -> anyhow::Result<Self> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build()?;
        let sender = runtime.block_on(async {
            let (sender, mut connection) = h2::client::handshake(stream.await?).await?;
            let mut pings = connection.ping_pong().expect("the first call");
            tokio::spawn(connection);
            pings.ping(h2::Ping::opaque()).await?;
            anyhow::Ok(sender)
        })?;
        Ok(Self { runtime, sender })
    }

    /// Calls a unary method. The error is the gRPC status code.
    pub(crate) fn call(&self, method: &str, token: &str, request: &Message) -> Result<Message, u8> {
        let mut responses = self.open(method, token, request);
        let response = responses.next()?;
        assert_eq!(responses.next(), Err(code::OK));
        Ok(response)
    }

    pub(crate) fn open(&self, method: &str, token: &str, request: &Message) -> Responses<'_> {
        let (head, body) = self
            .wait(self.send(method, token, request))
            .expect("a response")
            .into_parts();
        assert_eq!(head.headers["content-type"], "application/grpc");
        Responses {
            client: self,
            headers: head.headers,
            body,
            buffer: BytesMut::new(),
        }
    }

    fn send(&self, method: &str, token: &str, request: &Message) -> ResponseFuture {
        let head = hyper::Request::post(format!("http://agent{method}"))
            .header("content-type", "application/grpc")
            .header("x-consul-token", token);
        let mut sender = self
            .wait(self.sender.clone().ready())
            .expect("an open connection");
        let sent = sender.send_request(head.body(()).expect("a request"), false);
        let (response, mut body) = sent.expect("an open connection");
        let length = u32::try_from(request.0.len()).expect("a small message");
        let frame = [&[0][..], &length.to_be_bytes(), &request.0].concat();
        // The server may have refused the call already.
        let _ = body.send_data(frame.into(), true);
        response
    }

    fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        let limited = async { tokio::time::timeout(DEADLINE, future).await };
        self.runtime.block_on(limited).expect("the agent responds")
    }
}

impl Responses<'_> {
    /// The next message, or the status code that ends the call.
    pub(crate) fn next(&mut self) -> Result<Message, u8> {
        loop {
            if let Some(mut prefix) = self.buffer.get(1..5) {
                let end = 5 + prefix.get_u32() as usize;
                if self.buffer.len() >= end {
                    return Ok(Message(self.buffer.split_to(end)[5..].to_vec()));
                }
            }
            if self.headers.contains_key("grpc-status") {
                let code = self.headers["grpc-status"].to_str().expect("a code");
                return Err(code.parse().expect("a code"));
            }
            match self.client.wait(self.body.data()) {
                Some(data) => {
                    let data = data.expect("no reset");
                    let _ = self.body.flow_control().release_capacity(data.len());
                    self.buffer.extend(data);
                }
                None => {
                    let trailers = self.client.wait(self.body.trailers());
                    self.headers = trailers.expect("no reset").expect("a status");
                }
            }
        }
    }
}
