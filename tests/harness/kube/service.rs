//! Connects an [`Application`] to the Service of a cluster with TLS and ACLs.

use std::net::SocketAddr;
use std::sync::Arc;

use agent_client::tls::crypto_provider;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::{Resource, TestEnv, testbed};
use crate::{Application, LoadBalancer};

impl TestEnv {
    /// Starts an application behind the Service of a ready cluster. `None` on kind, whose Services the tests cannot reach.
    ///
    /// # Panics
    /// If the Service or the cluster's Secret is missing.
    #[track_caller]
    pub fn start_application(&self, cluster: &str) -> Option<Application> {
        if testbed(&["provider"]).expect("a provider").trim() != "bare" {
            return None;
        }

        let namespace = &self.namespace;
        let service = Resource::SERVICES.one(namespace, cluster);
        let service = self.kube.get(&service).expect("the Service");
        let ip = service["spec"]["clusterIP"].as_str().expect("an address");
        let address = SocketAddr::new(ip.parse().expect("an address"), 8501);

        let secret = Resource::SECRETS.one(namespace, &format!("{cluster}-security"));
        let secret = self.kube.get(&secret).expect("the Secret");
        let value = |key: &str| {
            let encoded = secret["data"][key].as_str().expect("the key");
            STANDARD.decode(encoded).expect("Base64")
        };
        let name = format!("{cluster}.{namespace}.svc");
        let name = name.try_into().expect("a DNS name");

        Some(Application::start(LoadBalancer {
            address: Box::new(move || address),
            tls: Some((trusting(&value("ca.crt")), name)),
            token: String::from_utf8(value("token")).expect("text"),
        }))
    }
}

fn trusting(pem: &[u8]) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        roots.add(certificate.expect("PEM")).expect("a CA");
    }
    let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring has them")
        .with_root_certificates(roots)
        .with_no_client_auth();
    Arc::new(config)
}
