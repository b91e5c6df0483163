//! `hashicorp.consul.connectca.ConnectCAService`: the mesh CA roots, and certificate signing.

use std::time::{Duration, UNIX_EPOCH};

use prost::Message;
use prost_types::Timestamp;
use tokio_rustls::rustls::pki_types::CertificateSigningRequestDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tonic::Status;

use super::watch;
use crate::call::Messages;
use agent_ca::{self as ca, spiffe};
use agent_node::{Error, Node};
use agent_state::{CaRoot, CaRoots, queries};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchRootsResponse {
    #[prost(string, tag = "1")]
    active_root_id: String,
    #[prost(string, tag = "2")]
    trust_domain: String,
    #[prost(message, repeated, tag = "3")]
    roots: Vec<Root>,
}

#[derive(Clone, PartialEq, Message)]
struct Root {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint64, tag = "3")]
    serial_number: u64,
    #[prost(string, tag = "4")]
    signing_key_id: String,
    #[prost(string, tag = "5")]
    root_cert: String,
    #[prost(string, repeated, tag = "6")]
    intermediate_certs: Vec<String>,
    #[prost(bool, tag = "7")]
    active: bool,
    #[prost(message, optional, tag = "8")]
    rotated_out_at: Option<Timestamp>,
}

#[derive(Message)]
pub(crate) struct SignRequest {
    #[prost(string, tag = "1")]
    csr: String,
}

#[derive(Message)]
pub(crate) struct SignResponse {
    #[prost(string, tag = "2")]
    cert_pem: String,
}

/// `WatchRoots`: the trusted roots, now and after each rotation.
pub(crate) async fn watch_roots(
    node: &Node,
    agent: &Node,
) -> Result<Messages<WatchRootsResponse>, Status> {
    require_connect(node)?;
    watch(node, agent, queries::ca_roots(), roots).await
}

/// `Sign`: signs a certificate request. Needs write access to the service or node that the request names.
pub(crate) async fn sign(node: &Node, request: SignRequest) -> Result<SignResponse, Status> {
    require_connect(node)?;
    let csr = CertificateSigningRequestDer::from_pem_slice(request.csr.as_bytes());
    let csr =
        csr.map_err(|_| Status::invalid_argument("csr must be a certificate request in PEM"))?;
    let signed = node
        .route()
        .sign_csr(csr.to_vec())
        .await
        .map_err(sign_status)?;
    Ok(SignResponse {
        cert_pem: signed.cert,
    })
}

fn require_connect(node: &Node) -> Result<(), Status> {
    if node.config().connect.enabled {
        Ok(())
    } else {
        Err(Status::failed_precondition(ca::Error::Disabled.to_string()))
    }
}

fn sign_status(error: Error) -> Status {
    match error {
        Error::Refused(why) => Status::invalid_argument(why),
        other => other.into(),
    }
}

fn roots(found: CaRoots) -> Result<WatchRootsResponse, Status> {
    let uninitialized = || Status::failed_precondition(ca::Error::Uninitialized.to_string());

    Ok(WatchRootsResponse {
        active_root_id: found.active().ok_or_else(uninitialized)?.id.clone(),
        trust_domain: spiffe::trust_domain(found.cluster_id.ok_or_else(uninitialized)?),
        roots: found.roots.iter().map(|row| root(row)).collect(),
    })
}

fn root(row: &CaRoot) -> Root {
    let timestamp = |unix_ms: u64| Timestamp::from(UNIX_EPOCH + Duration::from_millis(unix_ms));
    Root {
        id: row.id.clone(),
        name: row.name.clone(),
        serial_number: row.serial_number,
        signing_key_id: row.signing_key_id.clone(),
        root_cert: row.root_cert.clone(),
        intermediate_certs: row.intermediate_certs.clone(),
        active: row.active,
        rotated_out_at: row.rotated_out_at_ms.map(timestamp),
    }
}
