//! Runs the third-party clients with tokens and HTTPS against a cluster with ACLs and TLS.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use tests::{Cluster, SERVERS, binary, eventually};

use crate::{assert_ok, consul_api, run, scripts, tool};

/// A token with the policy `global-management`.
const MANAGEMENT_TOKEN: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";

/// Three servers and the client agent D, with ACLs and HTTPS. D requires client certificates, A does not. Plain HTTP is enabled
/// only so that the test can wait for the cluster.
struct Protected {
    cluster: Cluster,
}

impl Protected {
    fn start() -> Self {
        let cluster = Cluster::new();
        for authority in ["tls", "other"] {
            fs::create_dir(cluster.path(authority)).expect("a new folder");
        }
        let mut protected = Self { cluster };
        for authority in ["tls", "other"] {
            protected.tls(authority, &["ca", "create"]);
            protected.tls(authority, &["cert", "create", "-cli"]);
        }
        let a = protected.cluster.address("A");
        for name in ["A", "B", "C", "D"] {
            let file = protected.write_config(name);
            let role: &[&str] = match name {
                "D" => &[],
                _ => &["-server", "-bootstrap-expect=3"],
            };
            let flags = [
                "-retry-interval=100ms",
                "-retry-join",
                &a,
                "-config-file",
                &file,
            ];
            protected.cluster[name].start(&[role, &flags].concat());
        }
        for name in ["A", "B", "C", "D"] {
            let path = format!("/v1/operator/raft/configuration?token={MANAGEMENT_TOKEN}");
            eventually(&format!("{name} knows three servers"), || {
                let reply = protected.cluster[name].http().get(&path);
                let text = reply.map_err(|e| e.to_string())?.text();
                let known = text.matches("\"Voter\":true").count() == SERVERS.len();
                if known { Ok(()) } else { Err(text) }
            });
        }
        protected
    }

    fn tls(&self, authority: &str, words: &[&str]) {
        let mut command = Command::new(binary("agent"));
        let command = command.arg("tls").args(words);
        run(command.current_dir(self.cluster.path(authority)));
    }

    fn file(&self, name: &str) -> String {
        self.cluster.path(name).display().to_string()
    }

    /// Issues a certificate for an agent, writes its configuration file, and returns the path.
    fn write_config(&self, name: &str) -> String {
        let ip = self.cluster.address(name);
        let role = if name == "D" { "client" } else { "server" };
        let flag = format!("-{role}");
        let words = ["cert", "create", &flag, "-additional-ipaddress", &ip];
        self.tls("tls", &words);
        let number = SERVERS
            .iter()
            .position(|server| *server == name)
            .unwrap_or(0);
        let own = self.file(&format!("tls/dc1-{role}-consul-{number}"));
        let text = format!(
            r#"ports {{ https = 8501 }}
               acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT_TOKEN}" agent = "{MANAGEMENT_TOKEN}" }} }}
               tls {{
                 defaults {{
                   ca_file = "{ca}" cert_file = "{own}.pem" key_file = "{own}-key.pem" verify_outgoing = true
                 }}
                 internal_rpc {{ verify_incoming = true verify_server_hostname = true }}
                 https {{ verify_incoming = {demanding} }}
               }}"#,
            ca = self.file("tls/consul-agent-ca.pem"),
            demanding = name == "D",
        );
        let file = self.cluster.path(&format!("{name}.hcl"));
        fs::write(&file, text).expect("room");
        file.display().to_string()
    }

    fn https(&self, name: &str) -> SocketAddr {
        SocketAddr::from((self.cluster[name].ip, 8501))
    }

    /// Arguments for the client programs: the token, and the files of the CA, a client certificate and its key.
    fn credentials(&self) -> [String; 4] {
        [
            MANAGEMENT_TOKEN.to_owned(),
            self.file("tls/consul-agent-ca.pem"),
            self.file("tls/dc1-cli-consul-0.pem"),
            self.file("tls/dc1-cli-consul-0-key.pem"),
        ]
    }

    /// Reads or writes a key with curl. Returns its exit code, the status (0 without an answer) and the body.
    fn curl(&self, name: &str, words: &[&str]) -> (i32, u16, String) {
        let mut command = tool("curl", "curl");
        command.args(["-q", "--silent", "--noproxy", "*"]);
        command.args(["--write-out", "\n%{http_code}"]).args(words);
        command.arg(format!("https://{}/v1/kv/curl?raw", self.https(name)));
        let output = command.output().expect("it is there");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let (body, status) = stdout.rsplit_once('\n').expect("the line of the status");
        let code = output.status.code().expect("it ends by itself");
        (code, status.parse().expect("a number"), body.to_owned())
    }
}

/// Exit codes of curl when the server closes the connection: during the handshake (35), or with TLS 1.3 after it, when curl
/// writes (55), reads (56) or receives nothing (52).
const CLOSED: [i32; 4] = [35, 52, 55, 56];

#[test]
fn curl_needs_the_ca_a_token_and_where_required_a_certificate() {
    let protected = Protected::start();
    let [token, ca, cert, key] = protected.credentials();
    let other_ca = protected.file("other/consul-agent-ca.pem");
    let token = format!("X-Consul-Token: {token}");
    let answer = |status: u16, body: &str| (0, status, body.to_owned());

    let curl = |words: &[&str]| protected.curl("A", words);
    let put = ["--cacert", &ca, "-H", &token, "-X", "PUT", "-d", "hello"];
    assert_eq!(curl(&put), answer(200, "true"));
    assert_eq!(curl(&["--cacert", &ca, "-H", &token]), answer(200, "hello"));
    let bearer = token.replace("X-Consul-Token:", "Authorization: Bearer");
    assert_eq!(
        curl(&["--cacert", &ca, "-H", &bearer]),
        answer(200, "hello")
    );
    let wrong = "X-Consul-Token: wrong";
    assert_eq!(
        curl(&["--cacert", &ca, "-H", wrong]),
        answer(403, "ACL not found")
    );
    let (code, status, body) = curl(&["--cacert", &ca]);
    assert_eq!((code, status), (0, 403), "{body}");
    assert!(
        body.starts_with("Permission denied: anonymous token lacks"),
        "{body}"
    );
    for trusted in [["--cacert", &other_ca].as_slice(), &[]] {
        let refused = curl(&[trusted, &["-H", &token]].concat());
        assert_eq!(refused, (60, 0, String::new()), "{trusted:?}");
    }

    let curl = |words: &[&str]| {
        protected.curl(
            "D",
            &[["--cacert", &ca, "-H", &token].as_slice(), words].concat(),
        )
    };
    assert_eq!(
        curl(&["--cert", &cert, "--key", &key]),
        answer(200, "hello")
    );
    let other_cert = protected.file("other/dc1-cli-consul-0.pem");
    let other_key = protected.file("other/dc1-cli-consul-0-key.pem");
    for shown in [[].as_slice(), &["--cert", &other_cert, "--key", &other_key]] {
        let (code, status, body) = curl(shown);
        assert!(CLOSED.contains(&code), "{shown:?}: {code} {status} {body}");
        assert_eq!((status, body.as_str()), (0, ""), "{shown:?}");
    }
}

#[test]
#[ignore = "make test-all"]
fn a_python_client_works_with_a_token_and_a_certificate() {
    let protected = Protected::start();
    let python = scripts::python(protected.cluster.folder(), "python");
    let d = protected.https("D");
    let mut command = Command::new(python);
    command.arg(crate::source("python").join("main.py"));
    command.args([d.ip().to_string(), d.port().to_string()]);
    assert_ok(&run(command.args(protected.credentials())));
}

#[test]
#[ignore = "make test-all"]
fn a_node_client_works_with_a_token_and_a_certificate() {
    let protected = Protected::start();
    let program = scripts::node(protected.cluster.folder());
    let d = protected.https("D");
    let mut command = Command::new("node");
    command.arg(program);
    command.args([d.ip().to_string(), d.port().to_string()]);
    assert_ok(&run(command.args(protected.credentials())));
}

#[test]
fn consuls_go_client_works_with_a_token_and_a_certificate() {
    let protected = Protected::start();
    let program = consul_api::program(protected.cluster.folder());
    let counts = protected.cluster.path("counts");
    fs::create_dir(&counts).expect("a new folder");
    let mut command = Command::new(program);
    command.env("GOCOVERDIR", &counts).arg("protected");
    command.arg(protected.https("D").to_string());
    assert_ok(&run(command.args(protected.credentials())));
}
