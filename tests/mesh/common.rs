//! Helpers shared by the mesh tests.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};
use serde_json::{Value, json};
use tests::{Api, Backend, Client, Envoy, Instance, consul_binary, eventually};

/// Whether to run a check of behaviour in which the agent differs from Consul 1.16. When testing Consul, prints the reason and
/// returns false, unless `SKIP_NOTHING` is set.
pub(crate) fn unless_consul(reason: &str) -> bool {
    let is_skipped = consul_binary().is_some() && std::env::var_os("SKIP_NOTHING").is_none();
    if is_skipped {
        let thread = std::thread::current();
        let test = thread.name().unwrap_or_default();
        // `eprintln!` would be captured.
        let _ = writeln!(std::io::stderr(), "{test}: skipped, Consul 1.16 {reason}");
    }
    !is_skipped
}

/// A sidecar definition with these upstreams, on consecutive ports from 9000.
pub(crate) fn upstreams(names: &[&str]) -> Value {
    let upstream = |(name, port)| json!({"DestinationName": name, "LocalBindPort": port});
    let upstreams: Vec<Value> = names.iter().zip(9000..).map(upstream).collect();
    json!({"Proxy": {"Upstreams": upstreams}})
}

/// A client of a sidecar's public listener that has the certificate of the service `source`.
pub(crate) fn client_as(agent: &Api, source: &str, to: &Instance) -> Client {
    let leaf = agent.leaf(source);
    to.port(21000).mutual_tls(&agent.roots(), Some(&leaf))
}

/// The request as the backend has received it.
#[track_caller]
pub(crate) fn echo(client: &Client, path: &str) -> Value {
    client.get(path).expect("a response").json()
}

/// Sends a request that stays unanswered until the returned stream is dropped, and waits until the backend has received it.
#[track_caller]
pub(crate) fn hanging_request(address: SocketAddr, backend: &Backend) -> TcpStream {
    let before = backend.requests();
    let mut stream = TcpStream::connect(address).expect("a listener");
    let request = b"GET /hang HTTP/1.1\r\nHost: test\r\n\r\n";
    stream.write_all(request).expect("a connection");
    wait_until("the backend has the request", || {
        backend.requests() > before
    });
    stream
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    eventually(what, || condition().then_some(()).ok_or("not yet"));
}

/// Returns a self-signed certificate for a host name, and the same certificate followed by its key.
pub(crate) fn self_signed(name: &str) -> (String, String) {
    let key = if unless_consul(
        "lets Envoy connect only with TLS 1.2, in which it accepts no P-384 key",
    ) {
        KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384)
    } else {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
    };
    let key = key.expect("a key");
    let params = CertificateParams::new([name.to_owned()]).expect("a host name");
    let certificate = params.self_signed(&key).expect("a certificate").pem();
    let both = certificate.clone() + &key.serialize_pem();
    (certificate, both)
}

/// Rotates the CA to a new root.
#[track_caller]
pub(crate) fn rotate_ca(agent: &Api) {
    let root = || agent.get("connect/ca/roots")["ActiveRootID"].clone();
    let before = root();
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
    let config = json!({"Provider": "consul", "Config": {"PrivateKey": key.serialize_pem()}});
    agent.call("PUT", "connect/ca/configuration", &config);
    wait_until("the root changes", || root() != before);
}

/// The serial numbers of the leaf certificates that an Envoy uses.
#[track_caller]
pub(crate) fn serials(envoy: &Envoy) -> Vec<String> {
    let all = envoy.admin_json("/certs");
    let all = all["certificates"].as_array().into_iter().flatten();
    let serials =
        all.filter_map(|certificate| certificate["cert_chain"][0]["serial_number"].as_str());
    let mut serials: Vec<String> = serials.map(str::to_owned).collect();
    serials.sort();
    serials.dedup();
    serials
}
