//! Selection of the address and port in an answer.

use super::*;
use agent_state::ServiceAddress;

async fn data(dns: &TestServer, name: &str, kind: RecordType) -> Vec<String> {
    let answers = dns.ask(&format!("{name}.consul."), kind).await.answers;
    answers
        .iter()
        .map(|record| record.data.to_string())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_and_aaaa_lookups_return_the_address_of_the_requested_family() {
    let dns = TestServer::new("").await;
    let id = uuid::Uuid::from_u128(7);
    let row = NodeRow {
        id: Some(id),
        tagged_addresses: [("lan_ipv6".to_owned(), "fd00::1".to_owned())].into(),
        ..node("n", "10.0.0.1")
    };
    let tagged = ServiceAddress {
        address: "10.0.0.3".into(),
        port: 0,
    };
    let dual = Service {
        tagged_addresses: [("lan_ipv4".to_owned(), tagged)].into(),
        ..service("fd00::3", 80, &[])
    };
    for (instance, v4, v6) in [
        (service("", 80, &[]), "10.0.0.1", "fd00::1"),
        (
            service("Web.service.consul", 80, &[]),
            "10.0.0.1",
            "fd00::1",
        ),
        (service("10.0.0.2", 80, &[]), "10.0.0.2", ""),
        (dual, "10.0.0.3", "fd00::3"),
    ] {
        dns.register(row.clone(), vec![instance], vec![]).await;
        assert_eq!(data(&dns, "web.service", RecordType::A).await, [v4]);
        assert_eq!(
            data(&dns, "web.service", RecordType::AAAA).await.concat(),
            v6
        );
    }
    for name in ["n.node", &format!("{id}.node")] {
        assert_eq!(data(&dns, name, RecordType::AAAA).await, ["fd00::1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn udp_label_of_an_srv_lookup_is_a_tag_filter_if_an_instance_has_the_tag_udp() {
    let dns = TestServer::new("").await;
    for (node, port, tag, status, wanted) in [
        (
            "a",
            601,
            "tcp",
            CheckStatus::Passing,
            "1 7 601 a.node.dc1.consul.",
        ),
        (
            "b",
            514,
            "udp",
            CheckStatus::Passing,
            "1 7 514 b.node.dc1.consul.",
        ),
        ("b", 514, "udp", CheckStatus::Critical, ""),
    ] {
        dns.web(node, "10.0.0.1", service("", port, &[tag]), status)
            .await;
        assert_eq!(
            data(&dns, "_web._udp.service", RecordType::SRV)
                .await
                .concat(),
            wanted
        );
    }
}

#[tokio::test(start_paused = true)]
async fn lookups_succeed_for_overlong_node_names_and_non_canonical_addresses() {
    let dns = TestServer::new(
        "alt_domain = \"alt.consul\"\ndns_config { service_ttl { \"web\" = \"5s\" } }",
    )
    .await;
    dns.web(
        &"n".repeat(64),
        "10.0.0.1",
        service("", 80, &[]),
        CheckStatus::Passing,
    )
    .await;
    assert_eq!(
        data(&dns, "web.service.alt", RecordType::SRV).await,
        ["1 7 80 0a000001.addr.dc1.alt.consul."]
    );
    let hiding = TestServer::of(dns.node.clone(), "alt_domain = \"service.consul\"");
    assert_eq!(
        data(&hiding, "web.service", RecordType::A).await,
        ["10.0.0.1"]
    );

    dns.register(node("mapped", "::ffff:10.0.0.2"), vec![], vec![])
        .await;
    assert_eq!(data(&dns, "mapped.node", RecordType::A).await, ["10.0.0.2"]);

    dns.register(node("long", "0:0::A"), vec![], vec![]).await;
    let reverse = format!("a.{}ip6.arpa.", "0.".repeat(31));
    assert_eq!(dns.ask(&reverse, RecordType::PTR).await.answers.len(), 1);

    dns.prepare(PreparedQuery {
        name: "q".into(),
        service: agent_state::QueryService {
            service: "Web".into(),
            ..Default::default()
        },
        ..Default::default()
    })
    .await;
    assert_eq!(
        dns.ask("q.query.consul.", RecordType::A).await.answers[0].ttl,
        5
    );
}
