//! Server side of `auto_encrypt`: issues certificates to clients that have none, and maintains the CA roots that verify
//! them.

use std::sync::Arc;

use crate::{Caller, Error, Node, ReadOptions, Server};
use agent_ca::{self as ca, spiffe};
use agent_rpc::{Answer, Request};
use agent_state::{self, CaRoots, Query, queries};
use agent_tls::Tls;

/// Error message of servers without `auto_encrypt.allow_tls`.
pub(crate) const AUTO_ENCRYPT_DISABLED: &str = "auto_encrypt.allow_tls is disabled on this server: set it on all servers, so that clients with auto_encrypt.tls get a certificate";

/// Answers a request from a client that has no certificate. Unlike other requests, it is forwarded to the leader, because such a
/// client can connect only to the servers that accept connections without a certificate.
pub(crate) async fn answer(node: &Node, request: Request) -> Result<Answer, Error> {
    if !node.config().auto_encrypt.allow_tls {
        return Err(Error::Refused(AUTO_ENCRYPT_DISABLED.to_owned()));
    }
    let (token, request) = match request {
        Request::WithToken { token, request } => (token.0, *request),
        request => (String::new(), request),
    };
    let node = node
        .with_caller(Caller::Token(token.into()))
        .without_rate_limits();
    match request {
        Request::Read(Query::CaRoots, _) => {
            let reply = node
                .read(queries::ca_roots(), ReadOptions::default())
                .await?;
            Ok(Answer::Read(Box::new(
                reply.map(agent_state::Answer::CaRoots),
            )))
        }
        Request::SignLeaf(csr) if matches!(ca::subject_of(&csr), Some(ca::Subject::Agent(_))) => {
            node.route().call_leader(Request::SignLeaf(csr)).await
        }
        _ => Err(Error::Refused(
            "only certificate requests are answered on connections without a client certificate"
                .to_owned(),
        )),
    }
}

/// Updates the CA roots for client certificates from this server's state.
pub(crate) async fn follow_mesh_roots(server: Arc<Server>, tls: Arc<Tls>) {
    loop {
        let store = server.shared.load();
        let index = store.index_of(&Query::CaRoots);
        let roots = store.read(&queries::ca_roots());
        drop(store);
        set_mesh_roots(&tls, &roots);
        server
            .shared
            .changed_uncounted(&Query::CaRoots, index)
            .await;
    }
}

fn set_mesh_roots(tls: &Tls, roots: &CaRoots) {
    let certs: String = roots.roots.iter().map(|r| r.root_cert.as_str()).collect();
    let domain = roots.cluster_id.map(spiffe::trust_domain);
    let result = tls.set_mesh_roots(&certs, &domain.unwrap_or_default());
    if let Err(error) = result {
        tracing::error!(target: "connect", "failed to update the CA roots for client certificates: {error}");
    }
}
