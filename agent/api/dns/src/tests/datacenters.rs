//! Names in other datacenters.

use super::*;

/// A server whose node knows `dc2`, where `web` is registered, and the nearer `dc3`, which has no leader.
async fn dns(settings: &str) -> TestServer {
    let network = Arc::default();
    let local = start_node(&network, 1, json!({})).await;
    let remote = TestServer::of(
        start_node(&network, 2, json!({"datacenter": "dc2"})).await,
        "",
    );
    let down = start_node(
        &network,
        3,
        json!({"datacenter": "dc3", "bootstrap": false}),
    )
    .await;
    let row = NodeRow {
        datacenter: "dc2".into(),
        tagged_addresses: [("wan".to_owned(), "9.9.9.9".to_owned())].into(),
        ..node("n2", "10.0.2.1")
    };
    remote
        .register(row, vec![service("", 80, &["v1"])], Vec::new())
        .await;

    network.set_delay(ip_of(2), Duration::from_millis(200));
    for other in [&remote.node, &down] {
        other
            .membership()
            .join_wan(&ip_of(1).to_string())
            .await
            .unwrap();
    }
    until("dc3 is nearer than dc2", async || {
        let known = local.datacenters().await.unwrap();
        known
            .iter()
            .map(|datacenter| &datacenter.name)
            .eq(["dc1", "dc3", "dc2"])
    })
    .await;
    TestServer::of(local, settings)
}

fn addresses(answer: &Message) -> Vec<String> {
    let data = answer.answers.iter().map(|record| record.data.to_string());
    data.collect()
}

#[tokio::test(start_paused = true)]
async fn names_with_a_datacenter_are_resolved_there() {
    let dns = dns("").await;
    for name in [
        "web.service.dc2.consul.",
        "v1.web.service.dc2.consul.",
        "n2.node.dc2.consul.",
    ] {
        let answer = dns.ask(name, RecordType::A).await;
        assert_eq!(addresses(&answer), ["10.0.2.1"], "{name}");
    }
    let answer = dns.ask("web.service.consul.", RecordType::A).await;
    assert_eq!(answer.metadata.response_code, ResponseCode::NXDomain);
    let answer = dns.ask("web.service.dc2.consul.", RecordType::SRV).await;
    assert!(
        addresses(&answer)[0].ends_with("n2.node.dc2.consul."),
        "{answer:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn unknown_datacenter_gives_nxdomain_and_unreachable_one_servfail() {
    let dns = dns("").await;
    let unknown = dns.ask("web.service.dc9.consul.", RecordType::A).await;
    assert_eq!(unknown.metadata.response_code, ResponseCode::NXDomain);
    assert!(!unknown.authorities.is_empty(), "has an SOA record");
    let down = dns.ask("web.service.dc3.consul.", RecordType::A).await;
    assert_eq!(down.metadata.response_code, ResponseCode::ServFail);
}

#[tokio::test(start_paused = true)]
async fn only_answers_from_other_datacenters_contain_wan_addresses() {
    let dns = dns("translate_wan_addrs = true").await;
    dns.web("n1", "10.0.1.1", service("", 80, &[]), CheckStatus::Passing)
        .await;
    let remote = dns.ask("web.service.dc2.consul.", RecordType::A).await;
    assert_eq!(addresses(&remote), ["9.9.9.9"]);
    let here = dns.ask("web.service.consul.", RecordType::A).await;
    assert_eq!(addresses(&here), ["10.0.1.1"]);
}

#[tokio::test(start_paused = true)]
async fn prepared_query_fails_over_to_other_datacenters() {
    use agent_state::{QueryFailover, QueryService};
    let dns = dns("").await;
    let query = async |name: &str, id: u128, nearest_n| {
        dns.prepare(PreparedQuery {
            id: uuid::Uuid::from_u128(id),
            name: name.to_owned(),
            service: QueryService {
                service: "web".to_owned(),
                failover: QueryFailover {
                    nearest_n,
                    datacenters: Vec::new(),
                },
                ..QueryService::default()
            },
            ..PreparedQuery::default()
        })
        .await;
    };
    query("one", 1, 1).await;
    query("two", 2, 2).await;
    let nearest_one = dns.ask("one.query.consul.", RecordType::A).await;
    assert_eq!(
        nearest_one.metadata.response_code,
        ResponseCode::NXDomain,
        "only dc3 was queried"
    );
    let nearest_two = dns.ask("two.query.consul.", RecordType::A).await;
    assert_eq!(addresses(&nearest_two), ["10.0.2.1"]);
}
