//! Encoded queries and responses, with a fake node that consists of one store.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query as Question, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, RecordType};
use parking_lot::Mutex;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::server::{Transport, read};
use super::*;
use crate::config::testing::load_text;
use crate::metrics::{self, Metrics};
use crate::rpc::Consistency;
use agent_env::Env;
use agent_rpc::traffic::{Sample, Traffic};
use agent_state::{
    Answer, Check, CheckStatus, Command, ConfigEntryCommand, Mesh, Node as NodeRow, PreparedQuery,
    PreparedQueryCommand, Register, Service, ServicePort, Stamped, Store, VirtualIpCommand,
    Weights,
};

mod addresses;
mod datacenters;
mod mesh;
mod names;
mod packets;

/// The address of clients.
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// A node that answers from its own store.
#[derive(Clone, Default)]
struct FakeNode {
    store: Arc<Mutex<Store>>,
    /// The reported age of the state.
    age: Duration,
    reads: Arc<Mutex<Vec<Consistency>>>,
    broken: bool,
    /// Whether replies are marked as filtered by ACLs.
    filtered: bool,
    /// The token required to read instances. Only the agent may read it from a prepared query.
    secret: Option<&'static str>,
    /// The other datacenters, nearest first.
    others: Vec<(String, FakeNode)>,
    /// Whether it represents an unknown datacenter.
    unknown: bool,
    traffic: Option<Arc<Traffic>>,
}

impl Api for FakeNode {
    fn admit(
        &self,
        _: &Reader,
        _: std::net::IpAddr,
        now: tokio::time::Instant,
    ) -> (bool, Option<Box<Sample>>) {
        (true, self.traffic.as_ref().and_then(|all| all.sample(now)))
    }

    fn at(&self, datacenter: &str) -> Self {
        let found = self.others.iter().find(|(name, _)| name == datacenter);
        match found {
            Some((_, other)) => other.clone(),
            None => Self {
                unknown: true,
                ..Self::default()
            },
        }
    }

    async fn datacenters(&self) -> Result<Vec<String>, Error> {
        let others = self.others.iter().map(|(name, _)| name.clone());
        Ok(std::iter::once("dc1".to_owned()).chain(others).collect())
    }

    async fn read(
        &self,
        reader: Reader,
        query: Query,
        options: ReadOptions,
        _: Option<CacheControl>,
    ) -> Result<Reply, Error> {
        self.reads.lock().push(options.consistency);
        if self.unknown {
            return Err(Error::NoPath);
        }
        if self.broken {
            return Err(Error::NoLeader);
        }
        let store = self.store.lock();
        let mut answer = store.query(&query);
        match (&mut answer, self.secret) {
            (Answer::PreparedQuery(Some(query)), Some(_))
                if !matches!(reader, Reader::Agent(_)) =>
            {
                Arc::make_mut(query).token = agent_acl::HIDDEN_SECRET.to_owned();
            }
            (Answer::ServiceHealth(found), Some(secret))
                if reader != Reader::Token(Secret(secret.to_owned())) =>
            {
                found.clear();
            }
            _ => {}
        }
        Ok(Reply {
            answer,
            index: store.index_of(&query),
            known_leader: true,
            last_contact: self.age,
            filtered: self.filtered,
        })
    }

    fn is_unchanged(&self, query: &Query, options: &ReadOptions, index: u64) -> bool {
        let stale = options.consistency == Consistency::Stale;
        let fresh = options.max_stale.is_none_or(|max| self.age <= max);
        let found = self.store.lock().index_of(query);
        !self.broken && (!stale || fresh) && found == index
    }
}

struct TestServer {
    fake: FakeNode,
    server: Arc<Server<FakeNode>>,
}

impl TestServer {
    fn new(settings: &str) -> Self {
        Self::of(FakeNode::default(), settings)
    }

    fn of(fake: FakeNode, settings: &str) -> Self {
        let text =
            format!("data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nnode_name = \"a\"\n{settings}");
        let config = load_text("a.hcl", &text).unwrap();
        let env = Env::real();
        let metrics = Metrics::new(env.clock.clone(), metrics::Settings::default());
        let server = Server::new(
            fake.clone(),
            env,
            Settings::new(&config.config),
            &metrics,
            CancellationToken::new(),
        );
        Self { fake, server }
    }

    fn apply(&self, command: Command) {
        let mut store = self.fake.store.lock();
        let index = store.last_index() + 1;
        let unix_ms = 0;
        store.apply(index, &Stamped { unix_ms, command });
    }

    fn register(&self, node: NodeRow, services: Vec<Service>, checks: Vec<Check>) {
        self.apply(Command::Register(Box::new(Register {
            node,
            skip_node_update: false,
            services,
            checks,
        })));
    }

    fn prepare(&self, query: PreparedQuery) {
        let create = PreparedQueryCommand::Create(Box::new(query));
        self.apply(Command::Prepared(create));
    }

    /// Registers a node with one service and a check with this status.
    fn web(&self, name: &str, address: &str, service: Service, status: CheckStatus) {
        let check = Check {
            check_id: "c".into(),
            service_id: service.id.clone(),
            status,
            ..Check::default()
        };
        self.register(node(name, address), vec![service], vec![check]);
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
            self.check_cached_answer(message, &answer);
        }
        assert_eq!(answer.metadata.id, message.metadata.id);
        assert_eq!(answer.metadata.message_type, MessageType::Response);
        assert_eq!(answer.queries, message.queries);
        answer
    }

    /// If the response is cached, checks that the next client gets an equivalent one.
    fn check_cached_answer(&self, message: &Message, answer: &Message) {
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
        if self.instances(message) == answer.answers.len() {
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

    fn instances(&self, message: &Message) -> usize {
        let name = message.queries[0].name().to_string();
        let service = name.split('.').next().unwrap_or_default().to_owned();
        let query = Query::ServiceHealth {
            service,
            tags: Vec::new(),
            passing: false,
        };
        match self.fake.store.lock().query(&query) {
            agent_state::Answer::ServiceHealth(all) => all.len(),
            _ => 0,
        }
    }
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

#[tokio::test]
async fn node_lookup_returns_the_address_and_the_metadata_as_txt_records() {
    let dns = TestServer::new("dns_config { node_ttl = \"10s\" }");
    let mut row = node("N1", "10.0.0.1");
    row.meta = BTreeMap::from([("rack".to_owned(), "r1".to_owned())]).into();
    dns.register(row, vec![], vec![]);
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

#[tokio::test]
async fn cached_answer_is_counted_in_the_request_statistics_of_its_service() {
    let traffic = Traffic::new();
    let fake = FakeNode {
        traffic: Some(traffic.clone()),
        ..FakeNode::default()
    };
    let dns = TestServer::of(fake, "");
    dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing);
    let query = question("web.service.consul.", RecordType::A);
    let packet = query.to_vec().unwrap();
    dns.server
        .respond(&packet, Transport::Udp, CLIENT)
        .await
        .unwrap();
    dns.cached(&query).unwrap();
    let rows = traffic.report(tokio::time::Instant::now()).services;
    assert_eq!((&*rows[0].name, rows[0].counts.requests), ("web", 2));
}

#[tokio::test]
async fn missing_name_returns_nxdomain_and_missing_record_type_returns_noerror() {
    let dns = TestServer::new("");
    dns.register(node("n1", "10.0.0.1"), vec![], vec![]);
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

#[tokio::test]
async fn only_healthy_instances_are_returned() {
    let dns = TestServer::new("");
    let add = |n: u16, status| {
        dns.web(
            &format!("n{n}"),
            &format!("10.0.0.{n}"),
            service("", 80, &["v1"]),
            status,
        );
    };
    add(1, CheckStatus::Passing);
    add(2, CheckStatus::Warning);
    add(3, CheckStatus::Critical);
    let found = lines(&dns.ask("web.service.consul.", RecordType::A).await.answers);
    let wanted = ["1", "2"].map(|n| format!("web.service.consul. 0 A 10.0.0.{n}"));
    assert_eq!(found, wanted);
    for name in ["V1.web.service.consul.", "_web._v1.service.consul."] {
        assert_eq!(dns.ask(name, RecordType::A).await.answers.len(), 2);
    }
    let none = dns.ask("v2.web.service.consul.", RecordType::A).await;
    assert_eq!(code(&none), ResponseCode::NXDomain);
    let strict = TestServer::of(dns.fake.clone(), "dns_config { only_passing = true }");
    let found = strict.ask("web.service.consul.", RecordType::A).await;
    assert_eq!(found.answers.len(), 1);
}

#[tokio::test]
async fn srv_records_have_weights_and_targets_with_addresses() {
    let dns = TestServer::new("dns_config { service_ttl { \"web\" = \"5s\" } }");
    let passing = CheckStatus::Passing;
    dns.web("n1", "10.0.0.1", service("", 80, &[]), passing);
    dns.web(
        "n2",
        "10.0.0.2",
        service("10.9.9.9", 81, &[]),
        CheckStatus::Warning,
    );
    dns.web(
        "n3",
        "10.0.0.3",
        service("web.example.com", 82, &[]),
        passing,
    );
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
#[tokio::test]
async fn srv_target_is_the_host_name_if_the_node_has_no_ip_address() {
    let dns = TestServer::new("");
    let passing = CheckStatus::Passing;
    dns.web("n1", "host.example.com", service("", 80, &[]), passing);
    let got = dns.ask("web.service.consul.", RecordType::SRV).await;
    assert_eq!(
        lines(&got.answers),
        ["web.service.consul. 0 SRV 1 7 80 host.example.com."]
    );
    assert!(got.additionals.is_empty());
}

#[tokio::test]
async fn answers_are_shuffled_and_limited() {
    let dns = TestServer::new("");
    for n in 1..=20 {
        dns.web(
            &format!("n{n}"),
            &format!("10.0.0.{n}"),
            service("", 80, &[]),
            CheckStatus::Passing,
        );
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
        dns.fake.clone(),
        "dns_config { enable_truncate = true, a_record_limit = 5 }",
    );
    let got = truncating.ask("web.service.consul.", RecordType::A).await;
    assert!(got.metadata.truncation);
    let got = truncating.send(&all, Transport::Tcp).await;
    assert_eq!((got.answers.len(), got.metadata.truncation), (5, false));
}

#[tokio::test]
async fn cached_answer_is_used_until_the_state_changes() {
    let dns = TestServer::new("");
    let add = |n: u16, status| {
        let address = format!("10.0.0.{n}");
        dns.web(&format!("n{n}"), &address, service("", 80, &[]), status);
    };
    add(1, CheckStatus::Passing);
    let ask = question("web.service.consul.", RecordType::A);
    let wanted = |n: u16| format!("web.service.consul. 0 A 10.0.0.{n}");
    assert!(dns.cached(&ask).is_none(), "not queried yet");
    dns.send(&ask, Transport::Udp).await;
    let reads = || dns.fake.reads.lock().len();
    let before = reads();
    let cached = dns.cached(&ask).expect("nothing has changed");
    assert_eq!((lines(&cached.answers), reads()), (vec![wanted(1)], before));
    // A change to another service keeps the entry valid, and another question does not match it.
    let mut other = service("", 81, &[]);
    other.service = "other".into();
    dns.register(node("n9", "10.0.0.9"), vec![other], vec![]);
    assert!(dns.cached(&ask).is_some());
    let aaaa = question("web.service.consul.", RecordType::AAAA);
    assert!(dns.cached(&aaaa).is_none());
    // These changes invalidate the entry: a second instance, a check turning critical, and a new node address.
    type Change<'a> = &'a dyn Fn();
    let changes: [(Change<'_>, &[u16]); 3] = [
        (&|| add(2, CheckStatus::Passing), &[1, 2]),
        (&|| add(1, CheckStatus::Critical), &[2]),
        (
            &|| dns.register(node("n2", "10.0.0.7"), vec![], vec![]),
            &[7],
        ),
    ];
    for (change, left) in changes {
        change();
        assert!(dns.cached(&ask).is_none(), "{left:?}");
        let got = dns.send(&ask, Transport::Udp).await;
        let wanted: Vec<_> = left.iter().map(|n| wanted(*n)).collect();
        assert_eq!(lines(&got.answers), wanted);
        let cached = dns.cached(&ask).expect("cached again");
        assert_eq!(lines(&cached.answers), wanted);
    }
}

#[tokio::test]
async fn srv_answer_is_cached_unless_a_target_is_a_host_name() {
    let dns = TestServer::new("");
    let passing = CheckStatus::Passing;
    let ask = question("web.service.consul.", RecordType::SRV);
    dns.web("n1", "10.0.0.1", service("", 80, &[]), passing);
    dns.send(&ask, Transport::Udp).await;
    let cached = dns.cached(&ask).expect("nothing has changed");
    assert_eq!(
        lines(&cached.additionals),
        ["n1.node.dc1.consul. 0 A 10.0.0.1"]
    );

    dns.register(node("host", "10.0.0.9"), vec![], vec![]);
    dns.web("n2", "host.node.consul", service("", 80, &[]), passing);
    let resolved = dns.send(&ask, Transport::Udp).await;
    assert_eq!(resolved.additionals.len(), 2);
    assert!(dns.cached(&ask).is_none());
}

#[tokio::test]
async fn cache_is_bypassed_if_max_stale_is_exceeded_or_the_query_has_edns_options() {
    for (settings, age, wanted) in [
        ("", 10, true),
        ("dns_config { max_stale = \"5s\" }", 4, true),
        ("dns_config { max_stale = \"5s\" }", 10, false),
        ("dns_config { allow_stale = false }", 10, true),
        ("dns_config { a_record_limit = 1 }", 0, false),
    ] {
        let fake = FakeNode {
            age: Duration::from_secs(age),
            ..FakeNode::default()
        };
        let dns = TestServer::of(fake, settings);
        dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing);
        let mut ask = question("web.service.consul.", RecordType::A);
        dns.send(&ask, Transport::Udp).await;
        assert_eq!(dns.cached(&ask).is_some(), wanted, "{settings} {age}");
        let mut edns = Edns::new();
        ask.set_edns(edns.clone());
        dns.send(&ask, Transport::Udp).await;
        assert_eq!(dns.cached(&ask).is_some(), wanted, "{settings} {age}");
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

#[tokio::test]
async fn acl_filtered_answer_is_not_cached() {
    for (filtered, wanted) in [(false, true), (true, false)] {
        let fake = FakeNode {
            filtered,
            ..FakeNode::default()
        };
        let dns = TestServer::of(fake, "");
        dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing);
        let ask = question("web.service.consul.", RecordType::A);
        dns.send(&ask, Transport::Udp).await;
        assert_eq!(dns.cached(&ask).is_some(), wanted);
    }
}
