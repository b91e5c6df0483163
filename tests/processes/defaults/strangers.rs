//! A cluster without a gossip key or verified TLS accepts only agents of private networks.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tests::{Agent, SmallDisk, binary, eventually, in_own_network, ip, run};

const PRIVATE: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 1);
const PUBLIC: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
const MEMBER: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 2);
/// A second address of the member. Its packets never have this source, as if it were behind NAT.
const MEMBER_ADVERTISED: &str = "203.0.113.3";
/// The address of the test itself, and of the agent that has no secret.
const STRANGER: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);

/// Three machines on one switch, each with an agent that is not started yet.
struct Network {
    server: Agent,
    member: Agent,
    stranger: Agent,
    folder: TempDir,
    /// The names of network namespaces are files in `/run`.
    _names: SmallDisk,
}

impl Network {
    fn with_server_at(address: Ipv4Addr) -> Self {
        let names = SmallDisk::mount("/run".as_ref(), 1);
        let folder = tempfile::tempdir().expect("room");
        ip("link add name switch up type bridge");
        ip(&format!("addr add {STRANGER}/24 dev switch"));
        ip("route add default dev switch");
        let machine = |name: &str, address: Ipv4Addr| {
            ip(&format!("netns add {name}"));
            ip(&format!(
                "link add name {name} up master switch type veth peer name eth0 netns {name}"
            ));
            ip(&format!("-n {name} link set lo up"));
            ip(&format!("-n {name} link set eth0 up"));
            ip(&format!("-n {name} addr add {address}/24 dev eth0"));
            ip(&format!("-n {name} route add default dev eth0"));
            let mut agent = Agent::new(name, address, &folder.path().join(name));
            agent.start_through(&["nsenter", &format!("--net=/run/netns/{name}")]);
            agent
        };
        let server = machine("server", address);
        let member = machine("client", MEMBER);
        ip(&format!(
            "-n client addr add {MEMBER_ADVERTISED}/24 dev eth0"
        ));
        Self {
            server,
            member,
            stranger: Agent::new("stranger", STRANGER, &folder.path().join("stranger")),
            folder,
            _names: names,
        }
    }

    fn start_server(&mut self, flags: &[&str]) {
        self.server
            .start(&[&["-server", "-bootstrap"], flags].concat());
        self.server.wait_for_leader();
        self.server.put("/v1/kv/password", "secret");
    }

    /// Starts the member behind NAT, and waits until it reads from the server.
    fn start_member(&mut self, flags: &[&str]) {
        let server = self.server.ip.to_string();
        let join = ["-retry-join", &server, "-retry-interval=100ms"];
        let nat = ["-bind=0.0.0.0", "-advertise", MEMBER_ADVERTISED];
        self.member.start(&[&join[..], &nat[..], flags].concat());
        wait_for_read(&self.member);
    }

    /// Asserts that the stranger can neither join nor use the server port, although its own settings allow any address. Returns
    /// the error of its join.
    fn assert_stranger_is_refused(&mut self) -> String {
        self.stranger.start(&["-serf-lan-allowed-cidrs=0.0.0.0/0"]);
        self.stranger.wait_until_up();
        let server = self.server.ip.to_string();
        let refusal = self.stranger.cli(&["join", &server]).failure();
        let members = self.server.cli(&["members"]).success();
        assert!(!members.contains("stranger"), "{members}");

        let mut stream = TcpStream::connect(self.server.server_address()).expect("an open port");
        stream.write_all(b"ccr\x03\x01").expect("a connection");
        let mut answer = Vec::new();
        let read = stream.take(2).read_to_end(&mut answer);
        read.expect("an answer");
        assert_eq!(answer, [0], "a refusal, and no cluster ID");
        refusal
    }
}

fn wait_for_read(agent: &Agent) {
    eventually("the agent reads from the server", || {
        let output = agent.cli(&["kv", "get", "password"]);
        if output.stdout.trim() == "secret" {
            Ok(())
        } else {
            Err(output.stderr)
        }
    });
}

#[track_caller]
fn assert_names_remedies(text: &str) {
    for remedy in ["gossip key", "verified TLS", "serf_lan_allowed_cidrs"] {
        assert!(text.contains(remedy), "{text}");
    }
}

/// The problems of the kind `public-address` that an agent reports.
fn refusals(agent: &Agent) -> String {
    let overview = agent.json("/v1/internal/ui/cluster");
    let problems = overview["Problems"].as_array().expect("a list").iter();
    let refusals = problems.filter(|problem| problem["Kind"] == "public-address");
    refusals.map(Value::to_string).collect()
}

/// Creates a certificate for a `server` or a `client`, and returns the flag that makes an agent use it.
fn tls_flag(folder: &Path, role: &str) -> String {
    create(folder, &["cert", "create", &format!("-{role}")]);
    let folder = folder.display();
    format!(
        r#"-hcl=tls {{ internal_rpc {{ ca_file = "{folder}/consul-agent-ca.pem" cert_file = "{folder}/dc1-{role}-consul-0.pem"
            key_file = "{folder}/dc1-{role}-consul-0-key.pem" verify_server_hostname = true }} }}"#
    )
}

fn create(folder: &Path, words: &[&str]) {
    let mut command = Command::new(binary("agent"));
    let output = command.arg("tls").args(words).current_dir(folder).output();
    assert!(
        output.expect("the agent runs").status.success(),
        "{words:?}"
    );
}

#[test]
fn public_address_is_refused_until_its_network_is_listed() {
    if !in_own_network("defaults::strangers::public_address_is_refused_until_its_network_is_listed")
    {
        return;
    }
    let mut network = Network::with_server_at(PRIVATE);
    network.start_server(&[]);
    let status = network.server.cli(&["status"]).stdout;
    assert!(
        status.contains("join: any agent in a private network; write: anyone"),
        "{status}"
    );

    assert_names_remedies(&network.assert_stranger_is_refused());
    for agent in [&network.server, &network.stranger] {
        assert_names_remedies(&refusals(agent));
        agent.wait_for_line("serf_lan_allowed_cidrs");
    }

    network.server.kill();
    network.start_server(&["-serf-lan-allowed-cidrs=203.0.113.0/24"]);
    let server = PRIVATE.to_string();
    network.stranger.cli(&["join", &server]).success();
    wait_for_read(&network.stranger);
    assert_eq!(refusals(&network.stranger), "");
}

#[test]
fn gossip_key_admits_a_public_address_on_all_ports() {
    if !in_own_network("defaults::strangers::gossip_key_admits_a_public_address_on_all_ports") {
        return;
    }
    let key = format!("-encrypt={}", run("agent", &["keygen"]).success().trim());
    let mut network = Network::with_server_at(PUBLIC);
    network.start_server(&[&key]);
    network.start_member(&[&key]);
    network.assert_stranger_is_refused();

    // The restarted server has forgotten the member's source address.
    network.stranger.kill();
    network.server.kill();
    network.start_server(&[&key, "-hcl=encrypt_verify_incoming = false"]);
    wait_for_read(&network.member);
    assert_names_remedies(&network.assert_stranger_is_refused());
}

#[test]
fn certificate_admits_a_public_address_on_all_ports() {
    if !in_own_network("defaults::strangers::certificate_admits_a_public_address_on_all_ports") {
        return;
    }
    let mut network = Network::with_server_at(PUBLIC);
    let folder = network.folder.path().to_owned();
    create(&folder, &["ca", "create"]);
    network.start_server(&[&tls_flag(&folder, "server")]);
    network.start_member(&[&tls_flag(&folder, "client")]);
    assert_eq!(refusals(&network.server), "");
    assert_eq!(refusals(&network.member), "");
    assert_names_remedies(&network.assert_stranger_is_refused());
}

#[test]
fn status_without_a_token_asks_for_one_and_not_for_the_recovery_token() {
    let mut cluster = tests::Cluster::new();
    let acl = r#"-hcl=acl { enabled = true default_policy = "deny" }"#;
    cluster["A"].start(&["-server", "-bootstrap", acl]);
    eventually("the server has a leader and refuses the request", || {
        let error = cluster["A"].cli(&["status"]).stderr;
        if error.contains("CONSUL_HTTP_TOKEN") && !error.contains("agent_recovery") {
            Ok(())
        } else {
            Err(error)
        }
    });
}
