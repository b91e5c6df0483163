//! Certificates of the service mesh's CA in addition to those from files.

use std::net::IpAddr;

use uuid::Uuid;

use super::*;
use agent_ca::{self as ca, Signed, SigningScope, spiffe};
use agent_env::{Env, SeededRandom};
use agent_state::{CaCommand, CaRoot};

/// A server that issues certificates.
fn issuing_server(files: &Files, more: &str) -> Arc<Tls> {
    let other_blocks = "server = true auto_encrypt { allow_tls = true }";
    let config = files.config_with("ca", "server", more, other_blocks);
    Arc::new(Tls::load(&config).unwrap())
}

/// A client that requests its certificate from the servers.
fn requesting_client(files: &Files) -> Arc<Tls> {
    let config = files.config_with("ca", "", "", "auto_encrypt { tls = true }");
    Arc::new(Tls::load(&config).unwrap())
}

/// The CA of a service mesh.
struct Mesh {
    root: CaRoot,
    domain: String,
}

impl Mesh {
    fn new(seed: u64) -> Self {
        let id = Uuid::from_u128(seed.into());
        let parsed = ca::settings::read(&serde_json::Map::new(), "").unwrap();
        let now = Env::real().clock.unix_ms();
        let CaCommand::Set { mut roots, .. } =
            ca::initialize(&parsed, id, now, &SeededRandom::new(seed)).unwrap();
        Self {
            root: roots.remove(0),
            domain: spiffe::trust_domain(id),
        }
    }

    fn sign(&self, key_and_csr: &ca::KeyAndCsr) -> Signed {
        // Use a different domain, so that the CA agrees to sign names that look like this cluster's server names.
        let scope = SigningScope {
            is_ingress: false,
            datacenter: "dc1",
            domain: "elsewhere",
        };
        let by = (Env::real().clock.unix_ms(), 7);
        ca::sign(&key_and_csr.csr, &self.root, &self.domain, scope, DAY, by).unwrap()
    }

    /// Issues a certificate of this mesh to a client.
    fn issue_to(&self, client: &Tls, key_and_csr: &ca::KeyAndCsr) {
        let signed = self.sign(key_and_csr);
        client
            .set_own_certificate(&signed.cert, &key_and_csr.private_key)
            .unwrap();
    }

    fn agent(&self, dns: &[&str]) -> ca::KeyAndCsr {
        let dns: Vec<String> = dns.iter().map(|&name| name.to_owned()).collect();
        let name = spiffe::of_agent(&self.domain, "dc1", "D");
        let ips: [IpAddr; 1] = [[127, 0, 0, 1].into()];
        ca::request_of_agent(&name, &dns, &ips).unwrap()
    }
}

#[tokio::test]
async fn mesh_agent_certificate_is_accepted_as_a_client_but_not_as_a_server() {
    let files = Files::new();
    let server = issuing_server(&files, "verify_incoming = true");
    let mesh = Mesh::new(1);
    let client = requesting_client(&files);
    // Without a certificate, the client does not even connect.
    let (_listener, address) = listen().await;
    let connected = client.outgoing(Arc::new(RealNet)).connect(address).await;
    let refused = connected.map(drop).unwrap_err().to_string();
    assert!(
        refused.contains("no server has issued a certificate"),
        "{refused}"
    );

    assert!(client.waits_for_certificate());
    mesh.issue_to(&client, &mesh.agent(&["localhost"]));
    assert!(!client.waits_for_certificate());
    let refused = connect(&server, &client).await.unwrap_err();
    assert!(refused.contains("UnknownIssuer"), "{refused}");
    server
        .set_mesh_roots(&mesh.root.root_cert, &mesh.domain)
        .unwrap();
    assert_eq!(connect(&server, &client).await, Ok(Peer::Client));

    // A server's name in a mesh certificate does not identify a server; a certificate from the CA files does.
    mesh.issue_to(&client, &mesh.agent(&["server.dc1.consul"]));
    assert_eq!(connect(&server, &client).await, Ok(Peer::Client));
    let peer = files.tls("ca", "server", "verify_outgoing = true");
    assert_eq!(connect(&server, &peer).await, Ok(Peer::Server));

    // Certificates of services have the same root, and agents of another trust domain may have it too.
    let web = spiffe::of_service(&mesh.domain, "dc1", "web");
    mesh.issue_to(&client, &ca::request(&web).unwrap());
    let refused = connect(&server, &client).await.unwrap_err();
    assert!(
        refused.contains("ApplicationVerificationFailure"),
        "{refused}"
    );
    mesh.issue_to(&client, &mesh.agent(&[]));
    server
        .set_mesh_roots(&mesh.root.root_cert, "x.consul")
        .unwrap();
    let refused = connect(&server, &client).await.unwrap_err();
    assert!(
        refused.contains("ApplicationVerificationFailure"),
        "{refused}"
    );

    // The roots have changed.
    server
        .set_mesh_roots(&Mesh::new(2).root.root_cert, &mesh.domain)
        .unwrap();
    let refused = connect(&server, &client).await.unwrap_err();
    assert!(refused.contains("UnknownIssuer"), "{refused}");
}

#[tokio::test]
async fn client_without_a_certificate_may_only_request_one() {
    let files = Files::new();
    let server = issuing_server(&files, "verify_incoming = true");
    let nobody = files.tls("ca", "", "verify_outgoing = true");
    assert_eq!(connect(&server, &nobody).await, Ok(Peer::Applicant));
    let stranger = files.tls("ca", "stranger", "verify_outgoing = true");
    let refused = connect(&server, &stranger).await.unwrap_err();
    assert!(refused.contains("UnknownIssuer"), "{refused}");
    // Without verify_incoming, a client without a certificate is merely unidentified.
    let server = issuing_server(&files, "");
    assert_eq!(connect(&server, &nobody).await, Ok(Peer::Unidentified));
}
