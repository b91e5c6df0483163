//! The domain itself, reverse lookups and prepared queries.

use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};

use super::*;
use agent_state::NodeCoordinate;
use agent_types::coordinate::Coordinate;

#[tokio::test(start_paused = true)]
async fn domain_has_soa_and_ns_records() {
    let dns = TestServer::new("").await;

    let got = dns.ask("consul.", RecordType::NS).await;
    assert_eq!(lines(&got.answers), ["consul. 0 NS a.node.dc1.consul."]);
    assert_eq!(
        lines(&got.additionals),
        ["a.node.dc1.consul. 0 A 127.0.0.1"]
    );
    let got = dns.ask("consul.", RecordType::SOA).await;
    let RData::SOA(soa) = &got.answers[0].data else {
        panic!("{got:?}");
    };
    assert_eq!(soa.mname.to_string(), "ns.consul.");
    assert_eq!(soa.rname.to_string(), "hostmaster.consul.");
    assert_eq!(
        (soa.refresh, soa.retry, soa.expire, soa.minimum),
        (3600, 600, 86400, 0)
    );
    assert_eq!(got.authorities.len(), 1);
    let got = dns.ask("consul.", RecordType::AXFR).await;
    assert_eq!(code(&got), ResponseCode::NotImp);
}

#[tokio::test(start_paused = true)]
async fn answer_has_either_addresses_or_one_cname() {
    let dns = TestServer::new("").await;
    let add = async |node, address| {
        dns.web(node, address, service("", 80, &[]), CheckStatus::Passing)
            .await
    };
    let kinds = async |kind| {
        let answers = dns.ask("web.service.consul.", kind).await.answers;
        answers
            .iter()
            .map(|record| record.record_type())
            .collect::<Vec<_>>()
    };
    add("n1", "a.example.com").await;
    add("n2", "b.example.com").await;
    assert_eq!(kinds(RecordType::A).await, [RecordType::CNAME]);
    add("n3", "10.0.0.3").await;
    assert_eq!(kinds(RecordType::A).await, [RecordType::A]);
    assert_eq!(kinds(RecordType::ANY).await, [RecordType::A]);
    assert_eq!(kinds(RecordType::SRV).await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn reverse_lookup_finds_nodes_and_services() {
    let dns = TestServer::new("").await;
    dns.web(
        "n1",
        "127.0.0.9",
        service("127.0.0.8", 80, &[]),
        CheckStatus::Critical,
    )
    .await;
    let at_node_address = service("127.0.0.9", 81, &[]);
    dns.web("n1", "127.0.0.9", at_node_address, CheckStatus::Critical)
        .await;
    let ptr = |name: &'static str| dns.ask(name, RecordType::PTR);
    let got = ptr("9.0.0.127.in-addr.arpa.").await;
    assert_eq!(
        lines(&got.answers),
        ["9.0.0.127.in-addr.arpa. 0 PTR n1.node.dc1.consul."]
    );
    let got = ptr("8.0.0.127.in-addr.arpa.").await;
    assert_eq!(
        lines(&got.answers),
        ["8.0.0.127.in-addr.arpa. 0 PTR web.service.dc1.consul."]
    );
    let got = ptr("7.0.0.127.in-addr.arpa.").await;
    assert_eq!(code(&got), ResponseCode::Refused);
}

#[tokio::test(start_paused = true)]
async fn named_port_lookup_returns_only_instances_with_that_port() {
    let dns = TestServer::new("").await;
    let port = |name: &str, port, default| ServicePort {
        name: name.to_owned(),
        port,
        default,
    };
    let ports = [port("http", 8080, true), port("Metrics", 9090, false)];
    let both = service("", 0, &[]).with_ports(&ports);
    dns.web("n1", "10.0.0.1", both, CheckStatus::Passing).await;
    dns.web("n2", "10.0.0.2", service("", 80, &[]), CheckStatus::Passing)
        .await;
    let srv = |name: &'static str| dns.ask(name, RecordType::SRV);
    for (name, port) in [
        ("http.port.web.service.consul.", 8080),
        ("metrics.port.web.service.consul.", 9090),
    ] {
        assert_eq!(
            lines(&srv(name).await.answers),
            [format!("{name} 0 SRV 1 7 {port} n1.node.dc1.consul.")]
        );
        let got = dns.ask(name, RecordType::A).await;
        assert_eq!(lines(&got.answers), [format!("{name} 0 A 10.0.0.1")]);
    }
    // A query without a port name gets the default port.
    assert_eq!(
        lines(&srv("web.service.consul.").await.answers),
        [
            "web.service.consul. 0 SRV 1 7 80 n2.node.dc1.consul.",
            "web.service.consul. 0 SRV 1 7 8080 n1.node.dc1.consul.",
        ]
    );
    let none = srv("grpc.port.web.service.consul.").await;
    assert_eq!(code(&none), ResponseCode::NXDomain);
}

#[tokio::test(start_paused = true)]
async fn answer_for_the_alternative_domain_uses_names_in_that_domain() {
    let dns = TestServer::new("domain = \"corp\"\nalt_domain = \"b.example\"").await;
    dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing)
        .await;
    for domain in ["corp.", "b.example."] {
        let name = format!("web.service.{domain}");
        let got = dns.ask(&name, RecordType::SRV).await;
        assert_eq!(
            lines(&got.answers),
            [format!("{name} 0 SRV 1 7 80 n1.node.dc1.{domain}")]
        );
    }
    let got = dns.ask("web.service.consul.", RecordType::A).await;
    assert_eq!(code(&got), ResponseCode::Refused);
}

#[tokio::test(start_paused = true)]
async fn stale_read_older_than_max_stale_is_repeated_on_the_leader() {
    let servers = TwoServers::start().await;
    // The follower learns only after this delay that a write is committed.
    servers
        .network
        .set_delay(ip_of(1), Duration::from_millis(100));
    for (name, settings, wanted) in [
        ("n1", "", ResponseCode::NXDomain),
        (
            "n2",
            "dns_config { max_stale = \"5s\" }",
            ResponseCode::NXDomain,
        ),
        (
            "n3",
            "dns_config { max_stale = \"1ms\" }",
            ResponseCode::NoError,
        ),
        (
            "n4",
            "dns_config { allow_stale = false }",
            ResponseCode::NoError,
        ),
    ] {
        let dns = TestServer::of(servers.follower.clone(), settings);
        servers
            .leader
            .register(node(name, "10.0.0.1"), vec![], vec![])
            .await;
        until("the follower's state is older than 1 ms", async || {
            servers.follower_age().await > Duration::from_millis(1)
        })
        .await;
        let got = dns
            .ask(&format!("{name}.node.consul."), RecordType::A)
            .await;
        assert_eq!(code(&got), wanted, "{settings}");
    }

    let leaderless = TestServer::leaderless("").await;
    let got = leaderless.ask("n1.node.consul.", RecordType::A).await;
    assert_eq!(code(&got), ResponseCode::ServFail);
}

#[tokio::test(start_paused = true)]
async fn prepared_queries_are_resolved_by_name() {
    let dns = TestServer::new("").await;
    dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing)
        .await;
    dns.prepare(PreparedQuery {
        id: uuid::Uuid::from_u128(1),
        name: "to-".into(),
        template: agent_state::QueryTemplate {
            kind: "name_prefix_match".into(),
            ..Default::default()
        },
        service: agent_state::QueryService {
            service: "${name.suffix}".into(),
            ..Default::default()
        },
        dns: agent_state::QueryDns { ttl: "7s".into() },
        ..Default::default()
    })
    .await;
    let got = dns.ask("to-web.query.consul.", RecordType::A).await;
    assert_eq!(lines(&got.answers), ["to-web.query.consul. 7 A 10.0.0.1"]);
    let name = "_to-web._tcp.query.consul.";
    let got = dns.ask(name, RecordType::SRV).await;
    assert_eq!(
        lines(&got.answers),
        [format!("{name} 7 SRV 1 7 80 n1.node.dc1.consul.")]
    );
    for name in ["to-db.query.consul.", "web.query.consul."] {
        let got = dns.ask(name, RecordType::A).await;
        assert_eq!(code(&got), ResponseCode::NXDomain, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn prepared_query_is_sorted_by_distance_from_the_client() {
    let dns = TestServer::new("").await;
    let mut places = Vec::new();
    for (n, x) in [(1, 0.0), (2, 0.3), (3, 0.1)] {
        let node = format!("n{n}");
        let address = format!("10.0.0.{n}");
        dns.web(&node, &address, service("", 80, &[]), CheckStatus::Passing)
            .await;
        let vec = std::array::from_fn(|axis| if axis == 0 { x } else { 0.0 });
        let place = Coordinate {
            vec,
            ..Coordinate::default()
        };
        places.push(NodeCoordinate { node, place });
    }
    dns.apply(Command::SetCoordinates(places)).await;
    dns.prepare(PreparedQuery {
        id: uuid::Uuid::from_u128(1),
        name: "near".into(),
        service: agent_state::QueryService {
            service: "web".into(),
            near: "_ip".into(),
            ..Default::default()
        },
        ..Default::default()
    })
    .await;
    let addresses = |answer: &Message| {
        let data = answer.answers.iter().map(|record| record.data.to_string());
        data.collect::<Vec<_>>()
    };
    let mut ask = question("near.query.consul.", RecordType::A);
    for client in ["10.0.0.2", "::ffff:10.0.0.2"] {
        let client = client.parse().unwrap();
        for over in [Transport::Udp, Transport::Tcp] {
            let got = dns.send_from(client, &ask, over).await;
            assert_eq!(addresses(&got), ["10.0.0.2", "10.0.0.3", "10.0.0.1"]);
        }
    }

    // A resolver passes a client subnet, and the response is scoped to that client.
    let subnet = |scope| {
        let client = "10.0.0.1".parse().unwrap();
        EdnsOption::Subnet(ClientSubnet::new(client, 32, scope))
    };
    let mut edns = Edns::new();
    edns.options_mut().insert(subnet(0));
    ask.set_edns(edns.clone());
    let got = dns.send(&ask, Transport::Udp).await;
    assert_eq!(addresses(&got), ["10.0.0.1", "10.0.0.3", "10.0.0.2"]);
    let scope = |answer: &Message| answer.edns.as_ref()?.option(EdnsCode::Subnet).cloned();
    assert_eq!(scope(&got), Some(subnet(32)));
    let mut ask = question("n1.node.consul.", RecordType::A);
    ask.set_edns(edns);
    let got = dns.send(&ask, Transport::Udp).await;
    assert_eq!(scope(&got), Some(subnet(0)));
}

#[tokio::test(start_paused = true)]
async fn prepared_query_runs_with_its_own_token() {
    let dns = TestServer::with_acls("").await;
    let secret = "00000000-0000-0000-0000-000000000071";
    dns.create_token(secret, READ_CATALOG).await;
    dns.web("n1", "10.0.0.1", service("", 80, &[]), CheckStatus::Passing)
        .await;
    for (id, name, token) in [(1, "own", secret), (2, "none", "")] {
        dns.prepare(PreparedQuery {
            id: uuid::Uuid::from_u128(id),
            name: name.into(),
            token: token.into(),
            service: agent_state::QueryService {
                service: "web".into(),
                ..Default::default()
            },
            ..Default::default()
        })
        .await;
    }
    let own = dns.ask("own.query.consul.", RecordType::A).await;
    assert_eq!(lines(&own.answers), ["own.query.consul. 0 A 10.0.0.1"]);
    for name in ["none.query.consul.", "web.service.consul."] {
        let got = dns.ask(name, RecordType::A).await;
        assert_eq!(code(&got), ResponseCode::NXDomain, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn host_names_in_the_consul_domain_are_resolved_to_addresses() {
    let dns = TestServer::new("").await;
    let passing = CheckStatus::Passing;
    let alias = |name: &str, target: &str| Service {
        id: name.into(),
        service: name.into(),
        ..service(target, 80, &[])
    };
    dns.web(
        "n1",
        "10.0.0.1",
        alias("web", "api.service.consul"),
        passing,
    )
    .await;
    dns.web(
        "n2",
        "10.0.0.2",
        alias("api", "N3.node.dc1.consul."),
        passing,
    )
    .await;
    dns.web(
        "n3",
        "10.0.0.3",
        alias("loop", "loop.service.consul"),
        passing,
    )
    .await;
    let got = dns.ask("web.service.consul.", RecordType::A).await;
    let addresses = [
        "N3.node.dc1.consul. 0 A 10.0.0.3",
        "api.service.consul. 0 CNAME N3.node.dc1.consul.",
    ];
    let all = [
        addresses[0],
        addresses[1],
        "web.service.consul. 0 CNAME api.service.consul.",
    ];
    assert_eq!(lines(&got.answers), all);
    let got = dns.ask("web.service.consul.", RecordType::SRV).await;
    assert_eq!(
        lines(&got.answers),
        ["web.service.consul. 0 SRV 1 7 80 api.service.consul."]
    );
    assert_eq!(lines(&got.additionals), addresses);
    let got = dns.ask("loop.service.consul.", RecordType::A).await;
    assert_eq!(got.answers.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn every_host_of_an_srv_answer_has_its_address() {
    let dns = TestServer::new("").await;
    for number in 0..20 {
        let name = format!("n{number}");
        let address = format!("10.0.1.{number}");
        let instance = service(&format!("{name}.node.consul"), 80, &[]);
        dns.web(&name, &address, instance, CheckStatus::Passing)
            .await;
    }
    let query = question("web.service.consul.", RecordType::SRV);
    for (over, count) in [(Transport::Tcp, 20), (Transport::Udp, 3)] {
        let got = dns.send(&query, over).await;
        assert_eq!((got.answers.len(), got.additionals.len()), (count, count));
    }
}
