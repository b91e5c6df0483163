//! Sends a request over HTTP, DNS or gRPC, and returns the whole response as text.

use std::net::Ipv4Addr;
use std::time::Duration;

use agent_xds::discovery::{self, DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use anyhow::Context as _;
use bytes::{Buf as _, Bytes};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::Name;
use prost::Message as _;
use serde_json::{Value, json};
use tests::{Connection, DEADLINE, resolve_at};

pub(crate) const DNS_QUERY: &str = "/hashicorp.consul.dns.DNSService/Query";

/// A streaming endpoint. Only its first report is read.
const METRICS_STREAM: &str = "/v1/agent/metrics/stream";

/// A streaming endpoint. Only its status is read, because it may send nothing, and `agent:read` grants access to the whole log.
const LOG_STREAM: &str = "/v1/agent/monitor";

/// The xDS resource types that a proxy subscribes to, in Envoy's order.
const XDS_TYPES: [&str; 3] = [
    "cluster.v3.Cluster",
    "endpoint.v3.ClusterLoadAssignment",
    "listener.v3.Listener",
];

/// A line of a table, with its placeholders replaced.
pub(crate) struct Request {
    pub(crate) agent: Ipv4Addr,
    pub(crate) method: String,
    /// The path and the body.
    pub(crate) text: String,
    pub(crate) datacenter: &'static str,
    /// How long to read an xDS stream. The stream of an unknown proxy never responds.
    pub(crate) xds_wait: Duration,
}

/// A response in any protocol.
#[derive(Default)]
pub(crate) struct Response {
    /// An HTTP status. An empty DNS answer maps to 404, a gRPC error other than a denial to 500 plus its code, and no response to
    /// 0.
    pub(crate) status: u16,
    pub(crate) headers: String,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.status, 401 | 403)
            || (self.status == 409 && self.body.contains("Permission denied"))
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

impl Request {
    pub(crate) fn send(&self, secret: &str) -> Response {
        let (path, body) = self.text.split_once(' ').unwrap_or((&self.text, ""));
        let response = match self.method.as_str() {
            "TXN" => self.http(secret, "PUT", "/v1/txn", &format!("[{}]", self.text)),
            "DNS" => self.dns(secret, path, body),
            "XDS" => {
                let metadata = json!({"1": {"1": "node_name", "2": {"3": body}}});
                let first = json!({"1": {"1": path, "3": metadata}, "2": type_url(XDS_TYPES[0])});
                self.grpc(secret, discovery::METHOD, encode(&first))
                    .map(|(response, _)| response)
            }
            "GRPC" => {
                let fields = serde_json::from_str(body).unwrap_or_default();
                self.grpc(secret, path, encode(&fields))
                    .map(|(response, _)| response)
            }
            method => self.http(secret, method, path, body),
        };
        response.unwrap_or_else(|error| {
            panic!("{} {} at {}: {error}", self.method, self.text, self.agent)
        })
    }

    fn http(&self, secret: &str, method: &str, path: &str, body: &str) -> anyhow::Result<Response> {
        let sign = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{sign}dc={}&token={secret}", self.datacenter);
        let connect = || Connection::open((self.agent, 8500).into(), DEADLINE);
        if path.starts_with(METRICS_STREAM) || path.starts_with(LOG_STREAM) {
            let mut stream = connect()?;
            if stream.open_stream(&path).is_ok() {
                let mut response = Response {
                    status: 200,
                    ..Response::default()
                };
                if path.starts_with(METRICS_STREAM) {
                    response.body = String::from_utf8(stream.next_lines()?.context("no report")?)?;
                }
                return Ok(response);
            }
        }

        let reply = connect()?.request(method, &path, body.as_bytes())?;
        Ok(Response {
            status: reply.status,
            headers: format!("{:?}", reply.headers),
            body: reply.text(),
        })
    }

    /// Sends a DNS query over gRPC with the token, and then over UDP, which carries no token.
    fn dns(&self, secret: &str, name: &str, kind: &str) -> anyhow::Result<Response> {
        let name = name
            .parse::<Ipv4Addr>()
            .map(Name::from)
            .or_else(|_| Name::from_ascii(name))?;
        let mut query = Message::query();
        query.add_query(Query::query(name.clone(), kind.parse()?));
        let mut request = query.to_vec()?.encode_to_vec();
        // Set the request's protocol field to TCP.
        prost::encoding::int32::encode(2, &1, &mut request);

        let (mut response, reply) = self.grpc(secret, DNS_QUERY, request)?;
        if response.status == 200 {
            let reply = Message::from_vec(&Bytes::decode(&reply[..])?)?;
            response.status = if reply.answers.is_empty() { 404 } else { 200 };
            response.body = reply.to_string();
        }
        response.body +=
            &resolve_at((self.agent, 8600).into(), &name.to_ascii(), kind.parse()?).to_string();
        Ok(response)
    }

    /// Calls a gRPC method, and returns the response and its last message. From a stream it reads one message, or for xDS one for
    /// each of [`XDS_TYPES`].
    fn grpc(
        &self,
        secret: &str,
        method: &str,
        request: Vec<u8>,
    ) -> anyhow::Result<(Response, Vec<u8>)> {
        let is_xds = method == discovery::METHOD;
        let mut response = Response::default();
        let mut message = Vec::new();
        let call = async {
            let stream = tokio::net::TcpStream::connect((self.agent, 8502)).await?;
            stream.set_nodelay(true)?;
            let (mut client, connection) = h2::client::Builder::new().handshake(stream).await?;
            tokio::spawn(connection);
            let head = hyper::Request::post(format!("http://agent{method}"))
                .header("content-type", "application/grpc")
                .header("x-consul-token", secret);
            let (reply, mut requests) = client.send_request(head.body(())?, false)?;
            let mut send = |message: Vec<u8>| {
                let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
                // The agent may have refused the call already.
                let _ = requests.send_data(Bytes::from(frame), !is_xds);
            };
            send(request);

            let (head, mut body) = reply.await?.into_parts();
            let later_types: &[&str] = if is_xds { &XDS_TYPES[1..] } else { &[] };
            let mut next_types = later_types.iter();
            let mut buffer = Vec::new();
            while !head.headers.contains_key("grpc-status")
                && let Some(data) = body.data().await
            {
                let data = data?;
                body.flow_control().release_capacity(data.len())?;
                buffer.extend_from_slice(&data);
                while let Some(end) = buffer
                    .get(1..5)
                    .map(|mut length| 5 + length.get_u32() as usize)
                    && end <= buffer.len()
                {
                    message = buffer.drain(..end).skip(5).collect();
                    response.status = 200;
                    response.body += &String::from_utf8_lossy(&message);
                    let Some(next) = next_types.next() else {
                        return anyhow::Ok(());
                    };
                    for request in xds_replies(DeltaDiscoveryResponse::decode(&message[..])?, next)
                    {
                        send(request.encode_to_vec());
                    }
                }
            }

            let trailers = body.trailers().await.ok().flatten().unwrap_or(head.headers);
            response.body += &format!("{trailers:?}")
                .replace("%20", " ")
                .replace("%22", "\"");
            response.status = match trailers
                .get("grpc-status")
                .context("no status")?
                .to_str()?
                .parse::<u16>()?
            {
                // PERMISSION_DENIED and UNAUTHENTICATED.
                7 | 16 => 403,
                code => 500 + code,
            };
            Ok(())
        };

        let limit = if is_xds { self.xds_wait } else { DEADLINE };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime
            .block_on(async { tokio::time::timeout(limit, call).await })
            .unwrap_or(Ok(()))?;
        Ok((response, message))
    }
}

fn type_url(name: &str) -> String {
    format!("type.googleapis.com/envoy.config.{name}")
}

/// Builds the requests that acknowledge a response and subscribe to the next type. Endpoints have the names of their clusters.
fn xds_replies(response: DeltaDiscoveryResponse, next: &str) -> [DeltaDiscoveryRequest; 2] {
    let names = response
        .resources
        .iter()
        .map(|resource| resource.name.clone());
    let subscription = DeltaDiscoveryRequest {
        type_url: type_url(next),
        resource_names_subscribe: if next == XDS_TYPES[1] {
            names.collect()
        } else {
            Vec::new()
        },
        ..Default::default()
    };
    let acceptance = DeltaDiscoveryRequest {
        type_url: response.type_url,
        response_nonce: response.nonce,
        ..Default::default()
    };
    [acceptance, subscription]
}

/// Encodes an object whose keys are field numbers as protobuf. A SPIFFE ID becomes a certificate request for that ID.
fn encode(value: &Value) -> Vec<u8> {
    match value.as_str() {
        Some(id) if id.starts_with("spiffe:") => {
            let mut params = rcgen::CertificateParams::default();
            params.subject_alt_names = vec![rcgen::SanType::URI(id.try_into().expect("ASCII"))];
            let request = params.serialize_request(&rcgen::KeyPair::generate().expect("a key"));
            request
                .and_then(|request| request.pem())
                .expect("a request")
                .into()
        }
        Some(text) => text.into(),
        None => {
            let mut bytes = Vec::new();
            for (number, field) in value.as_object().into_iter().flatten() {
                prost::encoding::bytes::encode(
                    number.parse().expect("a field number"),
                    &encode(field),
                    &mut bytes,
                );
            }
            bytes
        }
    }
}
