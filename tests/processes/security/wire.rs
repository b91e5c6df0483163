//! An eavesdropper can read nothing with TLS and gossip encryption, and everything without them.
//!
//! Three servers, a client agent and their users run in a network namespace of their own, in which the test captures every
//! packet. This needs `ip`, and root or unprivileged user namespaces.

mod capture;

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use capture::{Capture, Channel};
use tests::{Agent, Cluster, Output, SERVERS, binary, eventually, in_own_network, run};

// The texts to search for in the traffic. They are unique there.
const SECRET: &str = "6e1b8f52-93d4-4c07-b2aa-71c0d95e3f84";
const VALUE: &str = "value-quokka-of-a-key";
const SERVICE: &str = "service-axolotl";
const PAYLOAD: &str = "payload-okapi-of-an-event";
const NODE: &str = "node-numbat";
const TEXTS: [&str; 5] = [SECRET, VALUE, SERVICE, PAYLOAD, NODE];

/// How the agents communicate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    /// Encrypted gossip, TLS between agents, and HTTPS only.
    Encrypted,
    Plain,
}

/// Three servers, and a client agent with the name [`NODE`].
struct Fixture {
    // Dropped before the cluster, because the client's files are in the cluster's directory.
    client: Agent,
    cluster: Cluster,
    transport: Transport,
}

impl Fixture {
    /// Starts all agents, and waits until they know each other.
    fn start(transport: Transport) -> Self {
        let cluster = Cluster::new();
        let client = Agent::new(NODE, cluster["D"].ip, &cluster.path(NODE));
        let mut fixture = Self {
            client,
            cluster,
            transport,
        };
        if transport == Transport::Encrypted {
            fs::create_dir(fixture.cluster.path("tls")).expect("a new folder");
            fixture.tls(&["ca", "create"]);
        }
        let key = run("agent", &["keygen"]).success();
        let a = fixture.cluster.address("A");
        for name in SERVERS {
            let file = fixture.write_config(name, key.trim());
            let flags = ["-server", "-bootstrap-expect=3", "-retry-interval=100ms"];
            let more = ["-retry-join", &a, "-config-file", &file];
            fixture.cluster[name].start(&[flags.as_slice(), &more].concat());
        }
        let file = fixture.write_config("D", key.trim());
        let flags = ["-retry-interval=100ms", "-retry-join", &a];
        let flags = [flags.as_slice(), &["-config-file", &file]].concat();
        fixture.client.start(&flags);
        fixture.wait_until_formed();
        fixture
    }

    fn tls(&self, words: &[&str]) {
        let mut command = Command::new(binary("agent"));
        let command = command.arg("tls").args(words);
        let output = command.current_dir(self.cluster.path("tls")).output();
        let output = output.expect("the program runs");
        assert!(output.status.success(), "{words:?}: {output:?}");
    }

    /// Writes the configuration file of an agent, and returns its path. ACLs are always enabled.
    fn write_config(&self, name: &str, key: &str) -> String {
        let mut text = format!(
            r#"acl {{
                 enabled = true default_policy = "deny"
                 tokens {{ initial_management = "{SECRET}" agent = "{SECRET}" }}
               }}
            "#
        );
        if self.transport == Transport::Encrypted {
            let role = if name == "D" { "client" } else { "server" };
            let ip = self.cluster.address(name);
            let flags = ["-additional-ipaddress", &ip];
            let role_flag = format!("-{role}");
            self.tls(&[&["cert", "create", &role_flag], flags.as_slice()].concat());
            let number = SERVERS
                .iter()
                .position(|server| *server == name)
                .unwrap_or(0);
            let folder = self.cluster.path("tls").display().to_string();
            text += &format!(
                r#"encrypt = "{key}"
                   ports {{ http = -1 https = 8501 }}
                   tls {{
                     defaults {{
                       ca_file = "{folder}/consul-agent-ca.pem"
                       cert_file = "{folder}/dc1-{role}-consul-{number}.pem"
                       key_file = "{folder}/dc1-{role}-consul-{number}-key.pem"
                       verify_outgoing = true
                     }}
                     internal_rpc {{ verify_incoming = true verify_server_hostname = true }}
                   }}
                "#
            );
        }
        let file = self.cluster.path(&format!("{name}.hcl"));
        fs::write(&file, text).expect("room");
        file.display().to_string()
    }

    /// Runs a command on an agent, with the token.
    fn cli(&self, name: &str, command: &[&str], rest: &[&str]) -> Output {
        let ip = self.cluster.address(name);
        let address = match self.transport {
            Transport::Encrypted => format!("-http-addr=https://{ip}:8501"),
            Transport::Plain => format!("-http-addr=http://{ip}:8500"),
        };
        let ca = self.cluster.path("tls/consul-agent-ca.pem");
        let ca = format!("-ca-file={}", ca.display());
        let token = format!("-token={SECRET}");
        let mut flags = vec![address.as_str(), &token];
        if self.transport == Transport::Encrypted {
            flags.push(&ca);
        }
        run("agent", &[command, &flags, rest].concat())
    }

    /// Waits until the output of a command contains a text exactly this many times.
    fn wait_for(&self, name: &str, command: &[&str], text: &str, times: usize) {
        eventually(&format!("the output on {name} contains {text}"), || {
            let output = self.cli(name, command, &[]);
            let found = output.code == Some(0) && output.stdout.matches(text).count() == times;
            if found {
                Ok(())
            } else {
                Err(format!("{output:?}"))
            }
        });
    }

    fn wait_until_formed(&self) {
        for name in ["A", "B", "C", "D"] {
            self.wait_for(name, &["members"], "alive", 4);
            self.wait_for(name, &["operator", "raft", "list-peers"], "true", 3);
            self.wait_for(name, &["catalog", "nodes"], NODE, 1);
        }
    }

    /// Sends each of the [`TEXTS`], and waits until the servers have received them.
    fn send_texts(&self) {
        self.cli("D", &["kv", "put"], &["key", VALUE]).success();
        let register = ["services", "register"];
        let flag = format!("-name={SERVICE}");
        self.cli("D", &register, &[&flag]).success();
        self.cli("D", &["event"], &["-name=news", PAYLOAD])
            .success();
        for name in SERVERS {
            let read = self.cli(name, &["kv", "get"], &["key"]).success();
            assert_eq!(read, format!("{VALUE}\n"));
            self.wait_for(name, &["catalog", "services"], SERVICE, 1);
            self.wait_for(name, &["info"], "event_time = 2", 1);
        }
    }

    fn stop(mut self) {
        // A graceful leave sends the name of the client.
        self.client.interrupt();
        for name in SERVERS {
            self.cluster[name].kill();
        }
    }
}

/// Runs a cluster, and returns which of the [`TEXTS`] were readable, and in which channel.
fn readable_texts(transport: Transport) -> BTreeSet<(&'static str, Channel)> {
    let capture = Capture::start();
    let fixture = Fixture::start(transport);
    fixture.send_texts();
    fixture.stop();
    let traffic = capture.finish();
    // Every channel must have traffic. Otherwise an empty result would prove nothing.
    for channel in Channel::ALL {
        let bytes = traffic.bytes(channel);
        println!("{transport:?}, {channel:?}: {bytes} bytes");
        assert!(bytes > 1000, "{channel:?}: only {bytes} bytes");
    }
    let found = TEXTS.into_iter().flat_map(|text| {
        let channels = traffic.channels_with(text.as_bytes());
        channels.into_iter().map(move |channel| (text, channel))
    });
    found.collect()
}

#[test]
fn encrypted_traffic_is_unreadable() {
    if in_own_network("security::wire::encrypted_traffic_is_unreadable") {
        assert_eq!(readable_texts(Transport::Encrypted), BTreeSet::new());
    }
}

/// Shows that the test above would find readable texts: the same agents send the same data.
#[test]
fn plain_traffic_is_readable() {
    if in_own_network("security::wire::plain_traffic_is_readable") {
        let found = readable_texts(Transport::Plain);
        for (text, channels) in [
            (SECRET, [Channel::Http, Channel::Rpc].as_slice()),
            (VALUE, &[Channel::Http, Channel::Rpc]),
            (SERVICE, &[Channel::Http, Channel::Rpc]),
            (PAYLOAD, &[Channel::Http, Channel::GossipDatagrams]),
            (NODE, &Channel::ALL),
        ] {
            for channel in channels {
                let read = found.contains(&(text, *channel));
                assert!(read, "{text} was not read in {channel:?}, only {found:?}");
            }
        }
    }
}

/// On a machine with several addresses, firewalls allow only the bind address.
#[test]
fn connections_to_servers_come_from_the_bind_address() {
    let mut cluster = Cluster::bootstrapped();
    let a = cluster.address("A");
    cluster["D"].start(&["-retry-join", &a]);
    cluster["D"].wait_for_leader();
    // The address format of /proc/net/tcp.
    let hex = |name: &str| format!("{:08X}", u32::from_ne_bytes(cluster[name].ip.octets()));
    let client = hex("D");
    let server = format!("{}:{:04X}", hex("A"), 8300);
    eventually("the client is connected from its own address", || {
        let table = fs::read_to_string("/proc/net/tcp").expect("the table of sockets");
        let rows = table
            .lines()
            .filter(|row| row.split_whitespace().nth(2) == Some(&server));
        let rows: Vec<_> = rows.collect();
        let is_found = rows.iter().any(|row| row.contains(&format!(" {client}:")));
        is_found.then_some(()).ok_or(rows.join("\n"))
    });
}
