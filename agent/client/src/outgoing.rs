//! Outgoing HTTP/1: every connection to an agent, a checked service, a watch handler or S3 is opened here.

use std::io;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::HeaderValue;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio_rustls::rustls::ClientConfig;
use tokio_util::task::AbortOnDropHandle;

use crate::proxy::Proxy;
use crate::tls;
use agent_io::{BoxStream, Net, connect_to_host};

/// The destination of a connection, with its TLS and proxy settings.
pub struct Target<'a> {
    /// Host name or IP address, without brackets.
    pub host: &'a str,
    /// TCP port.
    pub port: u16,
    /// The TLS settings, and the name that the server's certificate must have.
    pub tls: Option<(Arc<ClientConfig>, &'a str)>,
    /// The proxy to connect through. Without TLS, requests through the proxy need an absolute URL.
    pub proxy: Option<&'a Proxy>,
}

impl Target<'_> {
    /// Connects. Has no timeout; callers must set one.
    ///
    /// # Errors
    /// A DNS, TCP, proxy or TLS error.
    pub async fn connect(self, net: &dyn Net) -> io::Result<BoxStream> {
        let stream = match self.proxy {
            None => connect_to_host(net, self.host, self.port).await?,
            Some(proxy) => {
                let stream = connect_to_host(net, &proxy.host, proxy.port).await;
                let stream = stream.map_err(|error| proxy.unreachable(&error))?;
                match self.tls {
                    Some(_) => proxy.tunnel(stream, self.host, self.port).await?,
                    None => stream,
                }
            }
        };
        match self.tls {
            Some((config, name)) => tls::handshake(stream, config, name).await,
            None => Ok(stream),
        }
    }
}

/// Sends a request over a new connection. Also returns the sender for further requests on that connection.
///
/// The connection closes when both the sender and the response body are dropped, or when this future is dropped.
///
/// # Errors
/// The connection broke, or the response is not HTTP.
pub async fn send(
    stream: BoxStream,
    request: Request<Full<Bytes>>,
) -> hyper::Result<(Response<Incoming>, SendRequest<Full<Bytes>>)> {
    send_with(&http1::Builder::new(), stream, request).await
}

/// Like [`send`], with the given connection settings.
pub(crate) async fn send_with(
    settings: &http1::Builder,
    stream: BoxStream,
    request: Request<Full<Bytes>>,
) -> hyper::Result<(Response<Incoming>, SendRequest<Full<Bytes>>)> {
    let (mut sender, connection) = settings.handshake(TokioIo::new(stream)).await?;
    // The task's result can be ignored: connection errors also surface in the request or the response body.
    let connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let response = sender.send_request(request).await?;
    connection.detach();
    Ok((response, sender))
}

/// Builds the `Authorization` value from the percent-encoded `USER:PASSWORD` of a URL.
pub fn basic_auth(userinfo: &str) -> HeaderValue {
    let mut plain: Vec<u8> = percent_decode_str(userinfo).collect();
    if !userinfo.contains(':') {
        plain.push(b':');
    }
    let text = format!("Basic {}", STANDARD.encode(plain));
    let mut value = HeaderValue::try_from(text).expect("base64 is valid in a header");
    value.set_sensitive(true);
    value
}
