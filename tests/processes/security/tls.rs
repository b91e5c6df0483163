//! TLS between agents and for clients: connections need a certificate, and certificates can be rotated under load.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use tests::{Cluster, SERVERS, binary};

const AGENTS: [&str; 4] = ["A", "B", "C", "D"];

/// A CA with its files in its own directory.
pub(crate) struct Authority {
    folder: PathBuf,
}

impl Authority {
    pub(crate) fn new(cluster: &Cluster, name: &str) -> Self {
        let folder = cluster.path(name);
        fs::create_dir(&folder).expect("a new folder");
        let authority = Self { folder };
        authority.run(&["ca", "create"]);
        authority
    }

    fn run(&self, words: &[&str]) -> String {
        let mut command = Command::new(binary("agent"));
        let output = command.arg("tls").args(words).current_dir(&self.folder);
        let output = output.output().expect("the program runs");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{words:?}: {output:?}");
        stdout
    }

    /// A new certificate with its key, in PEM form.
    pub(crate) fn issue(&self, role: &str, ip: &str) -> (String, String) {
        self.issue_with(&[role, "-additional-ipaddress", ip])
    }

    fn issue_with(&self, flags: &[&str]) -> (String, String) {
        let output = self.run(&[&["cert", "create"], flags].concat());
        let saved: Vec<_> = output
            .lines()
            .filter_map(|line| line.strip_prefix("==> Saved "))
            .map(|name| fs::read_to_string(self.folder.join(name)).expect("it was saved"))
            .collect();
        let [cert, key] = saved.try_into().expect("a certificate and its key");
        (cert, key)
    }

    pub(crate) fn ca(&self) -> String {
        fs::read_to_string(self.folder.join("consul-agent-ca.pem")).expect("made before")
    }
}

/// Writes the certificate and key files of an agent.
pub(crate) fn write_certificate(cluster: &Cluster, name: &str, (cert, key): &(String, String)) {
    fs::write(cluster.path(&format!("{name}.pem")), cert).expect("room");
    fs::write(cluster.path(&format!("{name}-key.pem")), key).expect("room");
}

/// Writes the CA certificates that all agents trust.
pub(crate) fn write_authorities(cluster: &Cluster, authorities: &str) {
    fs::write(cluster.path("ca.pem"), authorities).expect("room");
}

/// Writes the configuration file of an agent with every TLS check enabled, and returns its path.
pub(crate) fn write_config(cluster: &Cluster, name: &str) -> String {
    let path = cluster.path(&format!("{name}.hcl"));
    let folder = path.parent().expect("a file").display();
    let text = format!(
        r#"ports {{ https = 8501 }}
           tls {{
             defaults {{
               ca_file = "{folder}/ca.pem" cert_file = "{folder}/{name}.pem" key_file = "{folder}/{name}-key.pem"
               verify_incoming = true verify_outgoing = true
             }}
             internal_rpc {{ verify_server_hostname = true }}
           }}"#
    );
    fs::write(&path, text).expect("room");
    path.display().to_string()
}

/// Three servers and the client agent D, which use TLS only.
fn tls_cluster() -> (Cluster, Authority) {
    let mut cluster = Cluster::new();
    let authority = Authority::new(&cluster, "first");
    write_authorities(&cluster, &authority.ca());
    for name in AGENTS {
        let role = if name == "D" { "-client" } else { "-server" };
        let issued = authority.issue(role, &cluster.address(name));
        write_certificate(&cluster, name, &issued);
        let file = write_config(&cluster, name);
        let more: &[&str] = match name {
            "A" => &["-server", "-bootstrap"],
            "D" => &[],
            _ => &["-server"],
        };
        cluster[name].start(&[more, &["-config-file", &file]].concat());
        cluster[name].wait_until_up();
    }
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let others: Vec<_> = AGENTS[1..].iter().map(|n| cluster.address(n)).collect();
    let others: Vec<_> = others.iter().map(String::as_str).collect();
    cluster["A"]
        .cli(&[&["join"], others.as_slice()].concat())
        .success();
    cluster.wait_for_voters(&SERVERS);
    cluster["D"].wait_for_leader();
    (cluster, authority)
}

/// Runs a two-word sub-command over HTTPS, with the `more` flags after the sub-command.
fn over_https(cluster: &Cluster, to: &str, words: &[&str], more: &[&str]) -> tests::Output {
    let file = |name: &str| cluster.path(name).display().to_string();
    let mut arguments: Vec<String> = words[..2].iter().map(|&w| w.to_owned()).collect();
    arguments.push(format!("-http-addr=https://{}:8501", cluster.address(to)));
    arguments.push(format!("-ca-file={}", file("ca.pem")));
    arguments.extend(more.iter().map(|&w| w.to_owned()));
    arguments.extend(words[2..].iter().map(|&w| w.to_owned()));
    tests::run("agent", &arguments)
}

/// Flags for a command that uses D's certificate.
fn certificate_flags(cluster: &Cluster) -> [String; 2] {
    let file = |name: &str| cluster.path(name).display().to_string();
    [
        format!("-client-cert={}", file("D.pem")),
        format!("-client-key={}", file("D-key.pem")),
    ]
}

#[test]
fn connections_need_a_certificate_and_a_client_cannot_become_a_server() {
    let (mut cluster, authority) = tls_cluster();
    let certificate = certificate_flags(&cluster);
    let certificate = [certificate[0].as_str(), certificate[1].as_str()];
    over_https(&cluster, "D", &["kv", "put", "a", "1"], &certificate).success();
    let read = over_https(&cluster, "B", &["kv", "get", "a"], &certificate);
    assert_eq!(read.success(), "1\n");
    let refused = over_https(&cluster, "B", &["kv", "get", "a"], &[]).failure();
    assert!(refused.contains("ertificate"), "{refused}");

    // Without TLS, the server port answers nothing.
    let mut plain = TcpStream::connect(cluster["A"].server_address()).expect("it listens");
    plain
        .write_all(b"ccr\x03\x01")
        .expect("the kernel accepts it");
    let mut answer = Vec::new();
    // The server may also reset the connection.
    let _ = plain.read_to_end(&mut answer);
    assert_eq!(answer, b"");

    // Servers without a certificate, or with that of a client, become members but not peers.
    let a = cluster.address("A");
    let issued = authority.issue("-client", &cluster.address("F"));
    write_certificate(&cluster, "F", &issued);
    let file = write_config(&cluster, "F");
    let flags = ["-server", "-retry-join", &a];
    cluster["E"].start(&flags);
    cluster["F"].start(&[flags.as_slice(), &["-config-file", &file]].concat());
    // Each write waits for a leader until `rpc_hold_timeout`, so send both at once.
    thread::scope(|scope| {
        for server in [&cluster["E"], &cluster["F"]] {
            scope.spawn(|| {
                server.wait_until_up();
                server.wait_for_line("waiting to be added to cluster");
                let reply = server.http().put("/v1/kv/b", "2");
                assert_eq!(reply.expect("an answer").status, 500);
            });
        }
    });
    // If the leader could connect to E and F, it would have added them by now.
    over_https(&cluster, "A", &["kv", "put", "c", "3"], &certificate).success();
    cluster.wait_for_voters(&SERVERS);
}

#[test]
fn cas_and_certificates_are_rotated_under_load_without_a_failed_request() {
    let (mut cluster, _first) = tls_cluster();
    let done = AtomicBool::new(false);
    let http = cluster["D"].http();
    let leader = cluster.leader_among(&SERVERS);
    let follower = SERVERS.into_iter().find(|name| *name != leader);
    let follower = follower.expect("three servers");
    let old = cluster.path("ca.pem");
    let reload = |cluster: &Cluster| {
        for name in AGENTS {
            cluster[name].cli(&["reload"]).success();
        }
    };
    let written = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut written = 0_u64;
            while !done.load(Ordering::Relaxed) {
                let reply = http.put(&format!("/v1/kv/load/{written}"), "x");
                let reply = reply.expect("an answer");
                assert_eq!((reply.status, reply.text().as_str()), (200, "true"));
                written += 1;
            }
            written
        });
        let second = Authority::new(&cluster, "second");
        let before = fs::read_to_string(&old).expect("it is there");
        write_authorities(&cluster, &format!("{before}{}", second.ca()));
        reload(&cluster);
        for name in AGENTS {
            let role = if name == "D" { "-client" } else { "-server" };
            let issued = second.issue(role, &cluster.address(name));
            write_certificate(&cluster, name, &issued);
        }
        reload(&cluster);
        write_authorities(&cluster, &second.ca());
        reload(&cluster);
        // Restart a follower, so that all its connections use the new certificates.
        cluster[follower].kill();
        let a = cluster.address(&leader);
        let file = write_config(&cluster, follower);
        cluster[follower].start(&["-server", "-retry-join", &a, "-config-file", &file]);
        cluster.wait_for_voters(&SERVERS);
        done.store(true, Ordering::Relaxed);
        writer.join().expect("every write was accepted")
    });
    let keys = cluster[follower].json("/v1/kv/load/?keys&consistent");
    let keys = keys.as_array().map_or(0, Vec::len);
    assert!(written > 0);
    assert_eq!(u64::try_from(keys).expect("few"), written);

    // A reload with an incomplete file changes nothing.
    fs::write(cluster.path("D.pem"), "").expect("room");
    let refused = cluster["D"].cli(&["reload"]).failure();
    assert!(
        refused.contains("does not contain certificates"),
        "{refused}"
    );
    cluster["D"].cli(&["kv", "get", "load/0"]).success();
}

#[test]
fn tls_connection_succeeds_after_an_address_moves_to_a_server_of_another_datacenter() {
    let mut cluster = Cluster::new();
    let authority = Authority::new(&cluster, "ca");
    write_authorities(&cluster, &authority.ca());
    let start = |cluster: &mut Cluster, name: &str, datacenter: &str| {
        write_certificate(
            cluster,
            name,
            &authority.issue_with(&["-server", "-dc", datacenter]),
        );
        let file = format!("-config-file={}", write_config(cluster, name));
        cluster[name].start(&["-server", "-bootstrap", "-datacenter", datacenter, &file]);
        cluster[name].wait_for_leader();
    };
    start(&mut cluster, "A", "dc1");
    cluster["C"].ip = cluster["B"].ip;

    for (name, datacenter) in [("B", "dc2"), ("C", "dc3")] {
        start(&mut cluster, name, datacenter);
        cluster[name]
            .cli(&["join", "-wan", &cluster.address("A")])
            .success();
        tests::eventually(&format!("A reaches {datacenter}"), || {
            let reply = cluster["A"].get(&format!("/v1/catalog/nodes?dc={datacenter}"));
            (reply.status == 200).then_some(()).ok_or(reply.text())
        });
        cluster[name].cli(&["leave"]).success();
        cluster[name].wait_for_exit();
    }
}
