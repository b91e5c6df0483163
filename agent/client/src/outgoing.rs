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

/// Where a connection goes, and how.
pub struct Target<'a> {
    /// Host name or IP address, without brackets.
    pub host: &'a str,
    /// TCP port.
    pub port: u16,
    /// The settings of TLS, and the name that the server's certificate must have.
    pub tls: Option<(Arc<ClientConfig>, &'a str)>,
    /// The proxy on the way. Without TLS, requests to it need an absolute URL.
    pub proxy: Option<&'a Proxy>,
}

impl Target<'_> {
    /// Connects. Has no timeout; callers must set one.
    ///
    /// # Errors
    /// Those of DNS, TCP, the proxy and TLS.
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

/// Sends a request over a new connection. Also returns the means to send further ones.
///
/// The connection ends when that and the response's body are dropped, or if this future is.
///
/// # Errors
/// The connection broke, or the response is not HTTP.
pub async fn send(
    stream: BoxStream,
    request: Request<Full<Bytes>>,
) -> hyper::Result<(Response<Incoming>, SendRequest<Full<Bytes>>)> {
    send_with(&http1::Builder::new(), stream, request).await
}

/// As [`send`], with these settings of the connection.
pub(crate) async fn send_with(
    settings: &http1::Builder,
    stream: BoxStream,
    request: Request<Full<Bytes>>,
) -> hyper::Result<(Response<Incoming>, SendRequest<Full<Bytes>>)> {
    let (mut sender, connection) = settings.handshake(TokioIo::new(stream)).await?;
    // Its errors are those of the request or the body, too.
    let connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let response = sender.send_request(request).await?;
    connection.detach();
    Ok((response, sender))
}

/// The value of `Authorization` for `USER:PASSWORD` as a URL has them.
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
