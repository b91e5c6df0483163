//! What protection costs: the same cluster plain, and with TLS on every connection and tokens asked for; and what a
//! lookup costs when there are many tokens.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use tests::{Cluster, Connection, SERVERS, binary, eventually, run};

use crate::core::load::{self, Op, Plan, Reached, VALUE_BYTES};
use crate::limit::Answerer;
use crate::servers::servers;
use crate::table::{Figure, Goal, Row, Who, median, row};
use crate::{REQUEST_LIMIT, setting};

/// A token that may do everything.
const MANAGER: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";

/// Keys that are read and written.
const KEYS: usize = 10_000;

/// Connections at a time.
const CONNECTIONS: usize = 64;

/// Handshakes that are timed.
const HANDSHAKES: u32 = 40;

/// Few tokens and policies, and many.
const FEW: (usize, usize) = (10, 10);
const MANY: (usize, usize) = (10_000, 1_000);

/// Three servers; the leader, and how it is spoken to.
struct Side {
    cluster: Cluster,
    leader: &'static str,
    tls: Option<Arc<ClientConfig>>,
    query: String,
}

impl Side {
    fn plain() -> Self {
        let cluster = servers();
        let leader = leader(&cluster, "");
        Self {
            cluster,
            leader,
            tls: None,
            query: String::new(),
        }
    }

    /// Certificates of one authority for all; what is not needed for a request is as plain as on the other side.
    fn protected() -> Self {
        let mut cluster = Cluster::new();
        let folder = cluster.path("tls");
        fs::create_dir(&folder).expect("a new folder");
        let tls = |words: &[&str]| {
            let mut command = Command::new(binary("agent"));
            let output = command.arg("tls").args(words).current_dir(&folder).output();
            let output = output.expect("the program runs");
            assert!(output.status.success(), "{words:?}: {output:?}");
        };
        tls(&["ca", "create"]);
        let addresses = SERVERS.map(|name| cluster.address(name));
        for (number, (name, ip)) in SERVERS.into_iter().zip(&addresses).enumerate() {
            tls(&["cert", "create", "-server", "-additional-ipaddress", ip]);
            let at = folder.display();
            let text = format!(
                r#"ports {{ https = 8501 }}
                   limits {{ http_max_conns_per_client = 20000 }}
                   tls {{
                     defaults {{
                       ca_file = "{at}/consul-agent-ca.pem"
                       cert_file = "{at}/dc1-server-consul-{number}.pem" key_file = "{at}/dc1-server-consul-{number}-key.pem"
                       verify_outgoing = true
                     }}
                     internal_rpc {{ verify_incoming = true verify_server_hostname = true }}
                   }}
                   acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGER}" agent = "{MANAGER}" }} }}"#
            );
            let file = cluster.path(&format!("{name}.hcl"));
            fs::write(&file, text).expect("room");
            let file = file.display().to_string();
            let mut flags = vec!["-server", "-bootstrap-expect=3", "-retry-interval=100ms"];
            flags.extend(["-config-file", &file]);
            for address in &addresses {
                flags.extend(["-retry-join", address]);
            }
            cluster[name].start(&flags);
        }
        let query = format!("?token={MANAGER}");
        let leader = leader(&cluster, &query);
        Self {
            cluster,
            leader,
            tls: Some(Arc::new(trust(&folder))),
            query,
        }
    }

    fn address(&self) -> SocketAddr {
        let port = if self.tls.is_some() { 8501 } else { 8500 };
        SocketAddr::from((self.cluster[self.leader].ip, port))
    }

    fn load(&self, op: Op, seconds: u64, query: impl Fn(usize) -> String) -> Reached {
        load::agent_as(self.address(), self.tls.as_ref(), &plan(op, seconds), query)
    }

    fn reached(&self, op: Op, seconds: u64) -> Reached {
        self.load(op, seconds, |_| self.query.clone())
    }
}

/// Trusts the authority of the servers.
fn trust(folder: &Path) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_file(folder.join("consul-agent-ca.pem"));
    let added = roots.add(authority.expect("a certificate"));
    added.expect("a valid certificate");
    ClientConfig::builder_with_provider(agent_client::tls::crypto_provider().into())
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

fn plan(op: Op, seconds: u64) -> Plan {
    Plan {
        op,
        connections: CONNECTIONS,
        seconds,
        keys: KEYS,
        value_bytes: VALUE_BYTES,
    }
}

/// What TLS alone adds to each request: two programs that only answer, one of them with the certificate of a server.
struct TlsAlone {
    plain: Answerer,
    protected: Answerer,
    tls: Option<Arc<ClientConfig>>,
}

impl TlsAlone {
    fn start(side: &Side) -> Self {
        let file = |end: &str| {
            let name = format!("tls/dc1-server-consul-0{end}.pem");
            side.cluster.path(&name)
        };
        Self {
            plain: Answerer::start(&[]),
            protected: Answerer::start(&[&file(""), &file("-key")]),
            tls: side.tls.clone(),
        }
    }

    /// In seconds, with the load generator's part.
    fn of_a_request(&self, op: Op, seconds: u64) -> f64 {
        let time = |server: &Answerer, tls: Option<&Arc<ClientConfig>>| {
            let reached =
                load::agent_as(server.address, tls, &plan(op, seconds), |_| String::new());
            1.0 / reached.rate()
        };
        time(&self.protected, self.tls.as_ref()) - time(&self.plain, None)
    }
}

/// The leader, once it writes.
fn leader(cluster: &Cluster, query: &str) -> &'static str {
    eventually("somebody leads and writes", || {
        SERVERS
            .into_iter()
            .find(|name| {
                let http = cluster[name].http();
                let leads = http.get("/v1/status/leader").is_ok_and(|reply| {
                    reply
                        .text()
                        .contains(&format!("\"{}:", cluster.address(name)))
                });
                let path = format!("/v1/kv/first{query}");
                leads && http.put(&path, "x").is_ok_and(|reply| reply.status == 200)
            })
            .ok_or("nobody")
    })
}

/// Time of a connection with one request on it, in milliseconds.
fn connect(side: &Side, folder: &str) -> f64 {
    let scheme = if side.tls.is_some() { "https" } else { "http" };
    let address = format!("-http-addr={scheme}://{}", side.address());
    let started = Instant::now();
    let mut flags = vec!["kv", "get", &address];
    let ca = format!("-ca-file={folder}/consul-agent-ca.pem");
    let token = format!("-token={MANAGER}");
    if side.tls.is_some() {
        flags.extend([ca.as_str(), token.as_str()]);
    }
    flags.push("first");
    run("agent", &flags).success();
    started.elapsed().as_secs_f64() * 1000.0
}

/// Makes so many tokens and policies. Each token has one policy. Their secrets end with their number, from 1.
fn make_tokens(side: &Side, (tokens, policies): (usize, usize)) {
    let http = side.cluster[side.leader].http();
    let mut connection = Connection::open(http.address, REQUEST_LIMIT).expect("it listens");
    let mut put = |path: &str, body: String| {
        let reply = connection.request("PUT", &format!("{path}{}", side.query), body.as_bytes());
        let reply = reply.expect("an answer");
        assert_eq!(reply.status, 200, "{path} {body}: {}", reply.text());
    };
    for number in 1..=policies {
        let rules = r#"key_prefix \"bench/\" { policy = \"write\" }"#;
        put(
            "/v1/acl/policy",
            format!(r#"{{"Name":"p{number}","Rules":"{rules}"}}"#),
        );
    }
    for number in 1..=tokens {
        let policy = (number - 1) % policies + 1;
        put(
            "/v1/acl/token",
            format!(
                r#"{{"SecretID":"00000000-0000-4000-8000-{number:012}","Policies":[{{"Name":"p{policy}"}}]}}"#
            ),
        );
    }
}

pub(crate) fn measure() -> Vec<Row> {
    let rounds = setting("BENCH_ROUNDS", 5).max(1);
    let seconds = setting("BENCH_SECURE_SECONDS", 2).max(1);
    let (plain, protected) = (Side::plain(), Side::protected());
    for side in [&plain, &protected] {
        side.reached(Op::Put, seconds);
    }
    let loads = [("GET", Op::Default, 1.15), ("PUT", Op::Put, 1.11)];
    let tls = TlsAlone::start(&protected);
    let mut pairs: [Vec<(Reached, Reached)>; 2] = [Vec::new(), Vec::new()];
    let mut limits: [Vec<f64>; 2] = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        for (((_, op, _), pairs), limits) in loads.iter().zip(&mut pairs).zip(&mut limits) {
            let without = plain.reached(*op, seconds);
            limits.push(1.0 + without.rate() * tls.of_a_request(*op, seconds));
            pairs.push((without, protected.reached(*op, seconds)));
        }
    }
    drop(tls);
    let mut rows = Vec::new();
    for (((what, _, slower_max), pairs), limits) in loads.into_iter().zip(pairs).zip(limits) {
        let slower = pairs
            .iter()
            .map(|(plain, protected)| (plain.rate() / protected.rate(), protected.generator));
        rows.push(
            row(format!("{what}: how many times faster without"), "times")
                .ours(Figure::under_load(slower))
                .with(Who::Limit, limits)
                .goal(Goal::AtMost(slower_max)),
        );
    }
    let folder = protected.cluster.path("tls").display().to_string();
    let times = |side: &Side| median((0..HANDSHAKES).map(|_| connect(side, &folder)));
    rows.push(row("a full TLS handshake", "ms").ours(times(&protected) - times(&plain)));
    drop((plain, protected));
    let sides = [FEW, MANY].map(|counts| {
        let side = Side::protected();
        side.reached(Op::Put, seconds);
        make_tokens(&side, counts);
        (side, counts.0)
    });
    let rate = |(side, tokens): &(Side, usize)| {
        // A key is always asked for with the same token.
        let token = |key| format!("?token=00000000-0000-4000-8000-{:012}", key % tokens + 1);
        side.load(Op::Default, seconds, token).rate()
    };
    // The first round fills the caches.
    let ratios: Vec<f64> = (0..=rounds)
        .map(|_| rate(&sides[0]) / rate(&sides[1]))
        .collect();
    rows.push(
        row(
            "GET with 10 tokens: how many times faster than with 10,000 and 1,000 policies",
            "times",
        )
        .ours(ratios[1..].to_vec())
        .goal(Goal::AtMost(1.05)),
    );
    rows
}
