//! Three servers with TLS on every connection and with ACLs. This project and Consul get the same configuration.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::json;
use tempfile::TempDir;
use tests::{Cluster, SERVERS, binary};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::servers::{self, acl_config, consul_config};

pub(crate) const HTTPS_PORT: u16 = 8501;

/// The token of the measured requests. Its policy allows only the keys of the benchmark.
pub(crate) const TOKEN: &str = "00000000-0000-4000-8000-200000000000";

const CA_FILE: &str = "consul-agent-ca.pem";

/// A CA, and a certificate for all servers.
pub(crate) struct Certificates {
    directory: TempDir,
    /// A client configuration that trusts the CA.
    pub(crate) client: Arc<ClientConfig>,
}

impl Certificates {
    pub(crate) fn create() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for arguments in ["tls ca create", "tls cert create -server"] {
            let mut command = Command::new(binary("agent"));
            command.args(arguments.split(' ')).current_dir(&directory);
            tests::run_command(&mut command).expect(arguments);
        }

        let client = Arc::new(trust(&directory.path().join(CA_FILE)));
        Self { directory, client }
    }
}

/// Starts the servers and creates [`TOKEN`]. If `consul` is set, the servers run that Consul binary.
pub(crate) fn start(consul: Option<&str>, certificates: &Certificates) -> Cluster {
    let file = |name| certificates.directory.path().join(name);
    let mut config = consul.map_or_else(|| json!({}), |_| consul_config());
    config["acl"] = acl_config();
    config["ports"] = json!({"https": HTTPS_PORT});
    config["tls"] = json!({
        "defaults": {
            "ca_file": file(CA_FILE),
            "cert_file": file("dc1-server-consul-0.pem"),
            "key_file": file("dc1-server-consul-0-key.pem"),
            "verify_outgoing": true,
        },
        "internal_rpc": {"verify_incoming": true, "verify_server_hostname": true},
    });
    let cluster = servers::start(consul, &config);
    cluster.wait_for_voters(&SERVERS);

    let policy = json!({"Name": "bench", "Rules": r#"key_prefix "bench/" { policy = "write" }"#});
    let token = json!({"SecretID": TOKEN, "Policies": [{"Name": "bench"}]});
    let leader = cluster[&cluster.leader_among(&SERVERS)].http();
    for (path, body) in [("/v1/acl/policy", policy), ("/v1/acl/token", token)] {
        let reply = leader.put(path, body.to_string()).expect("a response");
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    }
    cluster
}

fn trust(ca_file: &Path) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    let ca = CertificateDer::from_pem_file(ca_file).expect("a certificate");
    roots.add(ca).expect("a valid certificate");
    ClientConfig::builder_with_provider(agent_client::tls::crypto_provider().into())
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_root_certificates(roots)
        .with_no_client_auth()
}
