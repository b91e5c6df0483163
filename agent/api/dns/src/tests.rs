//! Encoded queries and responses, with real nodes in the test's process.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt as _, LocalBoxFuture};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query as Question, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, RecordType};

use serde_json::json;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::server::{Transport, read};
use super::*;
use agent_config::testing::load_text;
use agent_env::Env;
use agent_metrics::{self as metrics, Metrics};
use agent_node::Node;
use agent_rpc::ReadOptions;
use agent_state::{
    AclCommand, AclGrants, AclPolicy, AclToken, Check, CheckStatus, Command, ConfigEntryCommand,
    Mesh, Node as NodeRow, Outcome, PreparedQuery, PreparedQueryCommand, Register, Service,
    ServicePort, Weights, queries,
};
use agent_test_cluster::{Network, ip_of, start_node, until, until_log_rests, until_ready};

mod addresses;
mod datacenters;
mod mesh;
mod names;
mod packets;

/// The address of clients.
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The secrets of the management token and of the DNS token, if ACLs are enabled.
const MANAGEMENT: &str = "00000000-0000-0000-0000-00000000ac11";
const DNS_TOKEN: &str = "00000000-0000-0000-0000-000000000053";

/// ACL rules that allow reading the whole catalog.
const READ_CATALOG: &str =
    r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;

struct TestServer {
    node: Node,
    server: Arc<Server>,
}

impl TestServer {
    /// A DNS server on the only server of a new cluster.
    async fn new(settings: &str) -> Self {
        Self::of(start_node(&Arc::default(), 1, json!({})).await, settings)
    }

    /// A DNS server on a server that belongs to no cluster, and that does not wait for a leader.
    async fn leaderless(settings: &str) -> Self {
        let config = json!({"bootstrap": false, "performance": {"rpc_hold_timeout": "1ms"}});
        Self::of(start_node(&Arc::default(), 1, config).await, settings)
    }

    /// A DNS server whose ACLs deny by default, and whose DNS token has these rules.
    async fn with_acls(dns_rules: &str) -> Self {
        let tokens =
            json!({"initial_management": MANAGEMENT, "agent": MANAGEMENT, "dns": DNS_TOKEN});
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
        let config = json!({"acl": acl, "telemetry": {"prometheus_retention_time": "1m"}});
        let dns = Self::of(start_node(&Arc::default(), 1, config).await, "");
        dns.create_token(DNS_TOKEN, dns_rules).await;
        dns
    }

    /// A DNS server with its own settings and the real network, which it needs for recursors.
    fn of(node: Node, settings: &str) -> Self {
        let text =
            format!("data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nnode_name = \"a\"\n{settings}");
        let config = load_text("a.hcl", &text).unwrap();
        let env = Env::real();
        let metrics = Metrics::new(env.clock.clone(), metrics::Settings::default());
        let server = Server::new(
            node.clone(),
            env,
            Settings::new(&config.config),
            &metrics,
            CancellationToken::new(),
        );
        Self { node, server }
    }

    async fn apply(&self, command: Command) {
        let outcome = self
            .node
            .with_token(MANAGEMENT)
            .write(command)
            .await
            .unwrap();
        assert!(!matches!(outcome, Outcome::Error { .. }), "{outcome:?}");
    }

    /// Creates a token with a policy of its own.
    async fn create_token(&self, secret: &str, rules: &str) {
        let id = uuid::Uuid::from_u128(!uuid::Uuid::try_parse(secret).unwrap().as_u128());
        let policy = Box::new(AclPolicy {
            id,
            name: id.to_string(),
            rules: rules.to_owned(),
            ..AclPolicy::default()
        });
        self.apply(Command::Acl(AclCommand::SetPolicy { policy, cas: 0 }))
            .await;
        let token = Box::new(AclToken {
            accessor: id,
            secret: secret.to_owned(),
            grants: AclGrants {
                policies: vec![id],
                ..AclGrants::default()
            },
            ..AclToken::default()
        });
        self.apply(Command::Acl(AclCommand::set_token(token, 0)))
            .await;
    }

    async fn register(&self, node: NodeRow, services: Vec<Service>, checks: Vec<Check>) {
        self.apply(Command::Register(Box::new(Register {
            node,
            skip_node_update: false,
            services,
            checks,
        })))
        .await;
    }

    async fn prepare(&self, query: PreparedQuery) {
        let create = PreparedQueryCommand::Create(Box::new(query));
        self.apply(Command::Prepared(create)).await;
    }

    /// Registers a node with one service and a check with this status.
    async fn web(&self, name: &str, address: &str, service: Service, status: CheckStatus) {
        let check = Check {
            check_id: "c".into(),
            service_id: service.id.clone(),
            status,
            ..Check::default()
        };
        self.register(node(name, address), vec![service], vec![check])
            .await;
    }

    async fn ask(&self, name: &str, kind: RecordType) -> Message {
        self.send(&question(name, kind), Transport::Udp).await
    }

    async fn send(&self, message: &Message, over: Transport) -> Message {
        self.send_from(CLIENT, message, over).await
    }

    async fn send_from(&self, client: IpAddr, message: &Message, over: Transport) -> Message {
        let question = message.to_vec().unwrap();
        let bytes = self.server.respond(&question, over, client).await;
        let answer = Message::from_vec(&bytes.expect("an answer")).unwrap();
        if over == Transport::Udp {
            self.check_cached_answer(message, &answer).await;
        }
        assert_eq!(answer.metadata.id, message.metadata.id);
        assert_eq!(answer.metadata.message_type, MessageType::Response);
        assert_eq!(answer.queries, message.queries);
        answer
    }

    /// If the response is cached, checks that the next client gets an equivalent one.
    async fn check_cached_answer(&self, message: &Message, answer: &Message) {
        let Some(cached) = self.cached(message) else {
            return;
        };
        let mut metadata = answer.metadata;
        metadata.id = cached.metadata.id;
        assert_eq!(cached.metadata, metadata);
        assert_eq!(cached.queries, answer.queries);
        assert_eq!(cached.edns, answer.edns);
        assert_eq!(cached.answers.len(), answer.answers.len());
        // If not all instances are shown, the selection may differ.
        if self.instances(message).await == answer.answers.len() {
            assert_eq!(lines(&cached.answers), lines(&answer.answers));
            assert_eq!(lines(&cached.additionals), lines(&answer.additionals));
        }
    }

    /// Returns the cached response to the same question sent with a different message ID.
    fn cached(&self, message: &Message) -> Option<Message> {
        let mut other = message.clone();
        other.metadata.id = other.metadata.id.wrapping_add(1);
        let mut bytes = Vec::new();
        let question = other.to_vec().unwrap();
        let found = self
            .server
            .respond_from_cache(&question, [127, 0, 0, 1].into(), &mut bytes);
        let cached = found.then(|| Message::from_vec(&bytes).unwrap())?;
        assert_eq!(cached.metadata.id, other.metadata.id);
        Some(cached)
    }

    /// The number of reads of a server with ACLs. Each read times the lookup of its token.
    fn reads(&self) -> u64 {
        let metrics = self.node.metrics().prometheus().unwrap();
        let count = metrics
            .lines()
            .find_map(|line| line.strip_prefix("consul_acl_ResolveToken_count "));
        count.unwrap().parse().unwrap()
    }

    async fn instances(&self, message: &Message) -> usize {
        let name = message.queries[0].name().to_string();
        let service = name.split('.').next().unwrap_or_default().to_owned();
        let query = queries::service_health(service, Vec::new(), false);
        let node = self.node.with_token(MANAGEMENT);
        node.read(query, stale()).await.unwrap().answer.len()
    }
}

/// A leader with the number 1, and its follower.
struct TwoServers {
    network: Arc<Network>,
    leader: TestServer,
    follower: Node,
}

impl TwoServers {
    async fn start() -> Self {
        let network = Arc::default();
        let leader = TestServer::of(start_node(&network, 1, json!({})).await, "");
        let follower = start_node(&network, 2, json!({"bootstrap": false})).await;
        follower.join(&ip_of(1).to_string()).await.unwrap();
        until_ready(&follower).await;
        until_log_rests(&leader.node).await;
        Self {
            network,
            leader,
            follower,
        }
    }

    /// The time since the follower has last heard from the leader.
    async fn follower_age(&self) -> Duration {
        self.follower
            .read(queries::noop(), stale())
            .await
            .unwrap()
            .last_contact
    }
}

fn stale() -> ReadOptions {
    ReadOptions::stale_after(0, Duration::ZERO)
}

fn node(name: &str, address: &str) -> NodeRow {
    NodeRow {
        node: name.into(),
        address: address.into(),
        datacenter: "dc1".into(),
        ..NodeRow::default()
    }
}

fn service(address: &str, port: u16, tags: &[&str]) -> Service {
    Service {
        id: format!("web-{port}"),
        service: "web".into(),
        address: address.into(),
        port,
        tags: tags.iter().map(|&t| t.to_owned()).collect(),
        weights: Weights {
            passing: 7,
            warning: 3,
        },
        ..Service::default()
    }
}

fn question(name: &str, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Question::query(Name::from_ascii(name).unwrap(), kind));
    message
}

fn code(message: &Message) -> ResponseCode {
    message.metadata.response_code
}

/// Records as `NAME TTL TYPE DATA`, sorted.
fn lines(records: &[hickory_proto::rr::Record]) -> Vec<String> {
    let line = |r: &hickory_proto::rr::Record| {
        format!("{} {} {} {}", r.name, r.ttl, r.record_type(), r.data)
    };
    let mut lines: Vec<_> = records.iter().map(line).collect();
    lines.sort();
    lines
}

#[tokio::test(start_paused = true)]
async fn node_lookup_returns_the_address_and_the_metadata_as_txt_records() {
    let dns = TestServer::new("dns_config { node_ttl = \"10s\" }").await;
    let mut row = node("N1", "10.0.0.1");
    row.meta = BTreeMap::from([("rack".to_owned(), "r1".to_owned())]).into();
    dns.register(row, vec![], vec![]).await;
    let got = dns.ask("n1.node.consul.", RecordType::A).await;
    assert_eq!(code(&got), ResponseCode::NoError);
    assert!(got.metadata.authoritative && got.metadata.recursion_desired);
    assert!(!got.metadata.recursion_available);
    assert_eq!(lines(&got.answers), ["n1.node.consul. 10 A 10.0.0.1"]);
    assert_eq!(lines(&got.additionals), ["n1.node.consul. 10 TXT rack=r1"]);
    let got = dns.ask("n1.node.dc1.consul.", RecordType::TXT).await;
    assert_eq!(lines(&got.answers), ["n1.node.dc1.consul. 10 TXT rack=r1"]);
    let got = dns.ask("n1.node.consul.", RecordType::ANY).await;
    assert_eq!(got.answers.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn cached_answer_is_counted_in_the_request_statistics_of_its_service() {
    let dns = TestServer::new("").await;
    dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing)
        .await;
    let query = question("web.service.consul.", RecordType::A);
    let packet = query.to_vec().unwrap();
    dns.server
        .respond(&packet, Transport::Udp, CLIENT)
        .await
        .unwrap();
    dns.cached(&query).unwrap();
    let rows = dns.node.traffic(false).await.unwrap().services;
    assert_eq!((&*rows[0].name, rows[0].counts.requests), ("web", 2));
}

#[tokio::test(start_paused = true)]
async fn missing_name_returns_nxdomain_and_missing_record_type_returns_noerror() {
    let dns = TestServer::new("").await;
    dns.register(node("n1", "10.0.0.1"), vec![], vec![]).await;
    for name in ["n2.node.consul.", "web.service.consul.", "zz.consul."] {
        let got = dns.ask(name, RecordType::A).await;
        assert_eq!(code(&got), ResponseCode::NXDomain, "{name}");
        assert!(got.metadata.authoritative);
        assert_eq!(got.authorities.len(), 1);
        assert_eq!(got.authorities[0].record_type(), RecordType::SOA);
    }
    let got = dns.ask("n1.node.consul.", RecordType::AAAA).await;
    assert_eq!((code(&got), got.answers.len()), (ResponseCode::NoError, 0));
    assert_eq!(got.authorities[0].record_type(), RecordType::SOA);
}

#[tokio::test(start_paused = true)]
async fn only_healthy_instances_are_returned() {
    let dns = TestServer::new("").await;
    let add = async |n: u16, status| {
        dns.web(
            &format!("n{n}"),
            &format!("10.0.0.{n}"),
            service("", 80, &["v1"]),
            status,
        )
        .await;
    };
    add(1, CheckStatus::Passing).await;
    add(2, CheckStatus::Warning).await;
    add(3, CheckStatus::Critical).await;
    let found = lines(&dns.ask("web.service.consul.", RecordType::A).await.answers);
    let wanted = ["1", "2"].map(|n| format!("web.service.consul. 0 A 10.0.0.{n}"));
    assert_eq!(found, wanted);
    for name in ["V1.web.service.consul.", "_web._v1.service.consul."] {
        assert_eq!(dns.ask(name, RecordType::A).await.answers.len(), 2);
    }
    let none = dns.ask("v2.web.service.consul.", RecordType::A).await;
    assert_eq!(code(&none), ResponseCode::NXDomain);
    let strict = TestServer::of(dns.node.clone(), "dns_config { only_passing = true }");
    let found = strict.ask("web.service.consul.", RecordType::A).await;
    assert_eq!(found.answers.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn srv_records_have_weights_and_targets_with_addresses() {
    let dns = TestServer::new("dns_config { service_ttl { \"web\" = \"5s\" } }").await;
    let passing = CheckStatus::Passing;
    dns.web("n1", "10.0.0.1", service("", 80, &[]), passing)
        .await;
    dns.web(
        "n2",
        "10.0.0.2",
        service("10.9.9.9", 81, &[]),
        CheckStatus::Warning,
    )
    .await;
    dns.web(
        "n3",
        "10.0.0.3",
        service("web.example.com", 82, &[]),
        passing,
    )
    .await;
    let mut ask = question("_web._tcp.service.consul.", RecordType::SRV);
    ask.set_edns(Edns::new());
    let got = dns.send(&ask, Transport::Udp).await;
    let name = "_web._tcp.service.consul. 5 SRV";
    assert_eq!(
        lines(&got.answers),
        [
            format!("{name} 1 3 81 0a090909.addr.dc1.consul."),
            format!("{name} 1 7 80 n1.node.dc1.consul."),
            format!("{name} 1 7 82 web.example.com."),
        ]
    );
    assert_eq!(
        lines(&got.additionals),
        [
            "0a090909.addr.dc1.consul. 5 A 10.9.9.9",
            "n1.node.dc1.consul. 5 A 10.0.0.1",
        ]
    );
    let addr = dns.ask("0a090909.addr.dc1.consul.", RecordType::A).await;
    assert_eq!(
        lines(&addr.answers),
        ["0a090909.addr.dc1.consul. 0 A 10.9.9.9"]
    );
    let alias = dns.ask("web.service.consul.", RecordType::CNAME).await;
    assert_eq!(
        lines(&alias.answers),
        ["web.service.consul. 5 CNAME web.example.com."]
    );
}

/// Resolvers do not follow an alias that is the target of an SRV record.
#[tokio::test(start_paused = true)]
async fn srv_target_is_the_host_name_if_the_node_has_no_ip_address() {
    let dns = TestServer::new("").await;
    let passing = CheckStatus::Passing;
    dns.web("n1", "host.example.com", service("", 80, &[]), passing)
        .await;
    let got = dns.ask("web.service.consul.", RecordType::SRV).await;
    assert_eq!(
        lines(&got.answers),
        ["web.service.consul. 0 SRV 1 7 80 host.example.com."]
    );
    assert!(got.additionals.is_empty());
}

#[tokio::test(start_paused = true)]
async fn answers_are_shuffled_and_limited() {
    let dns = TestServer::new("").await;
    for n in 1..=20 {
        dns.web(
            &format!("n{n}"),
            &format!("10.0.0.{n}"),
            service("", 80, &[]),
            CheckStatus::Passing,
        )
        .await;
    }
    let mut seen = std::collections::BTreeSet::new();
    // The chance that one of 20 never appears among 3 in 200 tries is below 10^-12.
    for _ in 0..200 {
        let got = dns.ask("web.service.consul.", RecordType::A).await;
        assert_eq!(got.answers.len(), 3);
        assert!(!got.metadata.truncation);
        seen.extend(lines(&got.answers));
    }
    assert_eq!(seen.len(), 20);
    let all = question("web.service.consul.", RecordType::A);
    let got = dns.send(&all, Transport::Tcp).await;
    assert_eq!(got.answers.len(), 20);
    let mut edns = Edns::new();
    edns.set_max_payload(1232);
    let mut ask = question("web.service.consul.", RecordType::A);
    ask.set_edns(edns);
    let got = dns.send(&ask, Transport::Udp).await;
    assert_eq!((got.answers.len(), got.edns.is_some()), (20, true));
    let truncating = TestServer::of(
        dns.node.clone(),
        "dns_config { enable_truncate = true, a_record_limit = 5 }",
    );
    let got = truncating.ask("web.service.consul.", RecordType::A).await;
    assert!(got.metadata.truncation);
    let got = truncating.send(&all, Transport::Tcp).await;
    assert_eq!((got.answers.len(), got.metadata.truncation), (5, false));
}

#[tokio::test(start_paused = true)]
async fn cached_answer_is_used_until_the_state_changes() {
    let dns = TestServer::new("").await;
    let add = async |n: u16, status| {
        let address = format!("10.0.0.{n}");
        dns.web(&format!("n{n}"), &address, service("", 80, &[]), status)
            .await;
    };
    add(1, CheckStatus::Passing).await;
    let ask = question("web.service.consul.", RecordType::A);
    let wanted = |n: u16| format!("web.service.consul. 0 A 10.0.0.{n}");
    assert!(dns.cached(&ask).is_none(), "not queried yet");
    dns.send(&ask, Transport::Udp).await;

    let cached = dns.cached(&ask).expect("nothing has changed");
    assert_eq!(lines(&cached.answers), [wanted(1)]);
    // A change to another service keeps the entry valid, and another question does not match it.
    let mut other = service("", 81, &[]);
    other.service = "other".into();
    dns.register(node("n9", "10.0.0.9"), vec![other], vec![])
        .await;
    assert!(dns.cached(&ask).is_some());
    let aaaa = question("web.service.consul.", RecordType::AAAA);
    assert!(dns.cached(&aaaa).is_none());
    // These changes invalidate the entry: a second instance, a check turning critical, and a new node address.
    let changes: [(LocalBoxFuture<'_, ()>, &[u16]); 3] = [
        (add(2, CheckStatus::Passing).boxed_local(), &[1, 2]),
        (add(1, CheckStatus::Critical).boxed_local(), &[2]),
        (
            dns.register(node("n2", "10.0.0.7"), vec![], vec![])
                .boxed_local(),
            &[7],
        ),
    ];
    for (change, left) in changes {
        change.await;
        assert!(dns.cached(&ask).is_none(), "{left:?}");
        let got = dns.send(&ask, Transport::Udp).await;
        let wanted: Vec<_> = left.iter().map(|n| wanted(*n)).collect();
        assert_eq!(lines(&got.answers), wanted);
        let cached = dns.cached(&ask).expect("cached again");
        assert_eq!(lines(&cached.answers), wanted);
    }
}

#[tokio::test(start_paused = true)]
async fn cached_answer_needs_no_read() {
    let dns = TestServer::with_acls(READ_CATALOG).await;
    dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing)
        .await;
    let ask = question("web.service.consul.", RecordType::A);
    let packet = ask.to_vec().unwrap();

    // `TestServer::send` would add a read of its own.
    let before = dns.reads();
    let response = dns.server.respond(&packet, Transport::Udp, CLIENT).await;
    assert!(response.is_some());
    let after_miss = dns.reads();
    assert!(after_miss > before, "a miss reads the state");

    let cached = dns.cached(&ask).expect("nothing has changed");
    assert_eq!(lines(&cached.answers), ["web.service.consul. 0 A 10.0.0.1"]);
    assert_eq!(dns.reads(), after_miss);
}

#[tokio::test(start_paused = true)]
async fn srv_answer_is_cached_unless_a_target_is_a_host_name() {
    let dns = TestServer::new("").await;
    let passing = CheckStatus::Passing;
    let ask = question("web.service.consul.", RecordType::SRV);
    dns.web("n1", "10.0.0.1", service("", 80, &[]), passing)
        .await;
    dns.send(&ask, Transport::Udp).await;
    let cached = dns.cached(&ask).expect("nothing has changed");
    assert_eq!(
        lines(&cached.additionals),
        ["n1.node.dc1.consul. 0 A 10.0.0.1"]
    );

    dns.register(node("host", "10.0.0.9"), vec![], vec![]).await;
    dns.web("n2", "host.node.consul", service("", 80, &[]), passing)
        .await;
    let resolved = dns.send(&ask, Transport::Udp).await;
    assert_eq!(resolved.additionals.len(), 2);
    assert!(dns.cached(&ask).is_none());
}

#[tokio::test(start_paused = true)]
async fn cached_answer_is_used_only_within_max_stale() {
    let servers = TwoServers::start().await;
    servers
        .leader
        .web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing)
        .await;
    let unlimited = TestServer::of(servers.follower.clone(), "");
    let limited = TestServer::of(
        servers.follower.clone(),
        "dns_config { max_stale = \"5s\" }",
    );
    let ask = question("web.service.consul.", RecordType::A);
    for dns in [&unlimited, &limited] {
        until("the answer is cached", async || {
            dns.send(&ask, Transport::Udp).await;
            dns.cached(&ask).is_some()
        })
        .await;
    }

    servers.network.set_delay(ip_of(1), Duration::from_hours(1));
    for (age, is_within_limit) in [(4, true), (10, false)] {
        sleep(Duration::from_secs(age) - servers.follower_age().await).await;
        assert!(unlimited.cached(&ask).is_some(), "{age}");
        assert_eq!(limited.cached(&ask).is_some(), is_within_limit, "{age}");
    }
}

#[tokio::test(start_paused = true)]
async fn cache_is_bypassed_with_a_record_limit_or_edns_options() {
    for (settings, wanted) in [
        ("", true),
        ("dns_config { max_stale = \"5s\" }", true),
        ("dns_config { allow_stale = false }", true),
        ("dns_config { a_record_limit = 1 }", false),
    ] {
        let dns = TestServer::new(settings).await;
        dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing)
            .await;
        let mut ask = question("web.service.consul.", RecordType::A);
        dns.send(&ask, Transport::Udp).await;
        assert_eq!(dns.cached(&ask).is_some(), wanted, "{settings}");
        let mut edns = Edns::new();
        ask.set_edns(edns.clone());
        dns.send(&ask, Transport::Udp).await;
        assert_eq!(dns.cached(&ask).is_some(), wanted, "{settings}");
        let option = hickory_proto::rr::rdata::opt::EdnsOption::Unknown(10, vec![1; 8]);
        edns.options_mut().insert(option);
        ask.set_edns(edns);
        dns.send(&ask, Transport::Udp).await;
        assert!(
            dns.cached(&ask).is_none(),
            "options differ from query to query"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn acl_filtered_answer_is_not_cached() {
    let only_n1 = r#"service_prefix "" { policy = "read" } node "n1" { policy = "read" }"#;
    for (rules, visible, wanted) in [(READ_CATALOG, 2, true), (only_n1, 1, false)] {
        let dns = TestServer::with_acls(rules).await;
        for (name, address) in [("n1", "10.0.0.1"), ("n2", "10.0.0.2")] {
            dns.web(name, address, service("", 80, &[]), CheckStatus::Passing)
                .await;
        }
        let ask = question("web.service.consul.", RecordType::A);
        assert_eq!(dns.send(&ask, Transport::Udp).await.answers.len(), visible);
        assert_eq!(dns.cached(&ask).is_some(), wanted);
    }
}
