//! Names of the service mesh.

use super::*;

/// A proxy or a gateway.
fn mesh_service(kind: &str, id: &str, port: u16, destination: &str) -> Service {
    Service {
        kind: kind.into(),
        id: id.into(),
        service: id.into(),
        port,
        mesh: Some(Box::new(Mesh {
            destination: destination.into(),
            ..Mesh::default()
        })),
        ..Service::default()
    }
}

#[tokio::test(start_paused = true)]
async fn mesh_lookups_return_the_address_of_the_sidecar_or_gateway_or_the_virtual_ip() {
    let dns = TestServer::new("").await;

    let sidecar = mesh_service("connect-proxy", "web-proxy", 20000, "web");
    dns.web("n", "10.0.0.1", sidecar, CheckStatus::Passing)
        .await;
    let gateway = mesh_service("ingress-gateway", "in", 8080, "");
    dns.web("g", "10.0.0.2", gateway, CheckStatus::Passing)
        .await;
    let sick = mesh_service("ingress-gateway", "in", 8081, "");
    dns.web("s", "10.0.0.3", sick, CheckStatus::Critical).await;
    let edge = mesh_service("api-gateway", "edge", 8443, "");
    dns.web("e", "10.0.0.4", edge, CheckStatus::Passing).await;
    for entry in [
        json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [{"Port": 8080, "Services": [{"Name": "web"}]}]}),
        json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [{"Name": "l", "Port": 80, "Protocol": "tcp"}]}),
        json!({"Kind": "tcp-route", "Name": "r", "Parents": [{"Name": "edge"}], "Services": [{"Name": "web"}]}),
    ] {
        let entry = Box::new(agent_entries::read(entry).unwrap());
        dns.apply(Command::Entry(ConfigEntryCommand::Set { entry, cas: None }))
            .await;
    }

    let addresses = async |name: &str| {
        let answer = dns.ask(name, RecordType::A).await;
        let data = answer.answers.iter().map(|record| record.data.to_string());
        data.collect::<Vec<_>>()
    };
    assert_eq!(addresses("web.connect.consul.").await, ["10.0.0.1"]);
    assert_eq!(addresses("web.connect.dc1.consul.").await, ["10.0.0.1"]);
    assert_eq!(addresses("web.ingress.consul.").await, ["10.0.0.2"]);
    assert_eq!(addresses("web.api-gateway.consul.").await, ["10.0.0.4"]);
    assert_eq!(addresses("web.virtual.consul.").await, ["240.0.0.1"]);
    assert_eq!(addresses("WEB.virtual.dc1.dc.consul.").await, ["240.0.0.1"]);
    for (name, port) in [
        ("web.connect.consul.", 20000),
        ("web.ingress.consul.", 8080),
    ] {
        let answer = dns.ask(name, RecordType::SRV).await;
        let RData::SRV(srv) = &answer.answers[0].data else {
            panic!("{answer:?}")
        };
        assert_eq!(srv.port, port, "{name}");
    }
    // The name exists, but has no SRV record.
    let answer = dns.ask("web.virtual.consul.", RecordType::SRV).await;
    assert_eq!(answer.metadata.response_code, ResponseCode::NoError);
    assert!(answer.answers.is_empty());
    for name in [
        "db.virtual.consul.",
        "db.connect.consul.",
        "db.ingress.consul.",
        "db.api-gateway.consul.",
        "a.web.connect.consul.",
        "connect.consul.",
    ] {
        let answer = dns.ask(name, RecordType::A).await;
        assert_eq!(
            answer.metadata.response_code,
            ResponseCode::NXDomain,
            "{name}"
        );
    }
}
