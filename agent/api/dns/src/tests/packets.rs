//! Invalid packets, and recursors.

use std::net::SocketAddr;

use super::*;
use agent_env::{Net as _, RealNet};

#[tokio::test(start_paused = true)]
async fn invalid_query_gets_an_error_or_no_response() {
    let dns = TestServer::new("").await;
    let good = question("n1.node.consul.", RecordType::A).to_vec().unwrap();
    let respond = |bytes: Vec<u8>| {
        let server = dns.server.clone();
        async move {
            let answer = server.respond(&bytes, Transport::Udp, CLIENT).await?;
            Some(code(&Message::from_vec(&answer).unwrap()))
        }
    };
    assert_eq!(respond(vec![]).await, None);
    assert_eq!(respond(good[..11].to_vec()).await, None);
    let mut answer = good.clone();
    answer[2] |= 0x80;
    assert_eq!(respond(answer).await, None, "responses are not answered");
    for (at, value, wanted) in [
        (5, 0, ResponseCode::FormErr),
        (5, 2, ResponseCode::FormErr),
        (4, 255, ResponseCode::FormErr),
        (12, 63, ResponseCode::FormErr),
        (7, 1, ResponseCode::FormErr),
        (2, 5 << 3, ResponseCode::NotImp),
    ] {
        let mut bytes = good.clone();
        bytes[at] = value;
        assert_eq!(respond(bytes).await, Some(wanted), "{at} = {value}");
    }
    let mut chaos = question("version.bind.", RecordType::TXT);
    chaos.queries[0].set_query_class(DNSClass::CH);
    assert_eq!(
        code(&dns.send(&chaos, Transport::Udp).await),
        ResponseCode::Refused
    );
    let mut newer = question("n1.node.consul.", RecordType::A);
    let mut edns = Edns::new();
    edns.set_version(1);
    newer.set_edns(edns);
    let got = dns.send(&newer, Transport::Udp).await;
    assert_eq!(code(&got), ResponseCode::BADSIG, "the same number");
    let mut update = question("n1.node.consul.", RecordType::A);
    update.metadata.op_code = OpCode::Status;
    let got = dns.send(&update, Transport::Udp).await;
    assert_eq!(code(&got), ResponseCode::NotImp);
}

#[test]
fn fuzzed_packets_get_a_valid_response_or_none() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let dns = runtime.block_on(TestServer::new(""));
    let instance = service("10.9.9.9", 80, &["v1"]);
    runtime.block_on(dns.web("n1", "10.0.0.1", instance, CheckStatus::Passing));
    let mut edns = question("v1.web.service.dc1.consul.", RecordType::ANY);
    edns.set_edns(Edns::new());
    let seeds = [
        question("n1.node.consul.", RecordType::A),
        question("_web._tcp.service.consul.", RecordType::SRV),
        question("9.0.0.127.in-addr.arpa.", RecordType::PTR),
        question("7f000001.addr.consul.", RecordType::AAAA),
        question("consul.", RecordType::SOA),
        edns,
    ];
    let seeds = seeds.map(|seed| seed.to_vec().unwrap());
    agent_testing::fuzz::run("dns", &seeds, |bytes| {
        let answer = runtime.block_on(dns.server.respond(bytes, Transport::Udp, CLIENT));
        let Some(answer) = answer else {
            return "no answer".to_owned();
        };
        assert!(answer.len() <= 4096 || read(bytes).is_ok());
        assert_eq!(answer[..2], bytes[..2]);
        let answer = Message::from_vec(&answer).expect("a valid response");
        format!("{} with {}", code(&answer), answer.answers.len().min(1))
    });
}

/// Starts a node, and then lets the clock run in real time. A paused clock would jump to each timeout while a recursor's real
/// socket is awaited.
async fn node_in_real_time(start: impl Future<Output = TestServer>) -> Node {
    tokio::time::pause();
    let node = start.await.node;
    tokio::time::resume();
    node
}

/// Starts a DNS server that sends the same answer or error to every query.
async fn recursor(code: ResponseCode) -> SocketAddr {
    let net = RealNet;
    let mut listener = net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let socket = net.bind_udp(address).await.unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 4096];
        loop {
            let (len, from) = socket.recv_from(&mut buffer).await.unwrap();
            let mut answer = answer(&buffer[..len], code);
            if buffer[13..].starts_with(b"large") {
                // A response with the flag TC, and without records.
                answer = buffer[..len].to_vec();
                answer[2] |= 0x82;
            }
            socket.send_to(&answer, from).await.unwrap();
        }
    });
    tokio::spawn(async move {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let len = stream.read_u16().await.unwrap();
            let mut question = vec![0; len.into()];
            stream.read_exact(&mut question).await.unwrap();
            let answer = answer(&question, code);
            stream.write_u16(answer.len() as u16).await.unwrap();
            stream.write_all(&answer).await.unwrap();
        }
    });
    address
}

fn answer(question: &[u8], code: ResponseCode) -> Vec<u8> {
    let mut message = Message::from_vec(question).unwrap().into_response();
    message.metadata.response_code = code;
    if code == ResponseCode::NoError {
        let name = message.queries[0].name().clone();
        let data = RData::A(hickory_proto::rr::rdata::A::new(1, 2, 3, 4));
        message.add_answer(hickory_proto::rr::Record::from_rdata(name, 60, data));
    }
    message.to_vec().unwrap()
}

#[tokio::test]
async fn external_names_are_forwarded_to_recursors() {
    let agent = node_in_real_time(TestServer::new("")).await;
    let broken = recursor(ResponseCode::ServFail).await;
    let good = recursor(ResponseCode::NoError).await;
    let dns = TestServer::of(
        agent.clone(),
        &format!("recursors = [\"{broken}\", \"{good}\"]"),
    );
    for over in [Transport::Udp, Transport::Tcp] {
        let got = dns
            .send(&question("example.com.", RecordType::A), over)
            .await;
        assert_eq!(lines(&got.answers), ["example.com. 60 A 1.2.3.4"]);
    }
    let got = dns.ask("none.node.consul.", RecordType::A).await;
    assert_eq!(code(&got), ResponseCode::NXDomain);
    assert!(got.metadata.recursion_available);
    dns.web(
        "n1",
        "10.0.0.1",
        service("web.example.com", 80, &[]),
        CheckStatus::Passing,
    )
    .await;
    let got = dns.ask("web.service.consul.", RecordType::A).await;
    assert_eq!(
        lines(&got.answers),
        [
            "web.example.com. 60 A 1.2.3.4",
            "web.service.consul. 0 CNAME web.example.com."
        ]
    );
    let alone = TestServer::of(agent.clone(), &format!("recursors = [\"{broken}\"]"));
    let got = alone.ask("example.com.", RecordType::A).await;
    assert_eq!(code(&got), ResponseCode::ServFail);
}

#[tokio::test]
async fn cname_is_resolved_although_a_recursor_is_down_or_truncates_its_response() {
    let agent = node_in_real_time(TestServer::new("")).await;
    // A connected socket rejects datagrams from all other senders, so it acts as a closed port.
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let closed = socket.local_addr().unwrap();
    socket.connect(closed).unwrap();
    let good = recursor(ResponseCode::NoError).await;
    for (first, host) in [(closed, "small.example"), (good, "large.example")] {
        let dns = TestServer::of(
            agent.clone(),
            &format!(
                "recursors = [\"{first}\", \"{good}\"]\ndns_config {{ recursor_timeout = \"1h\" }}"
            ),
        );
        dns.register(node("n", host), vec![], vec![]).await;
        let got = tokio::time::timeout(
            Duration::from_secs(120),
            dns.ask("n.node.consul.", RecordType::A),
        );
        assert_eq!(got.await.unwrap().answers.len(), 2, "{host}");
    }
}

#[tokio::test]
async fn reverse_lookup_during_an_outage_turns_a_recursors_nxdomain_into_servfail() {
    let agent = node_in_real_time(TestServer::leaderless("")).await;
    for (theirs, wanted) in [
        (ResponseCode::NoError, ResponseCode::NoError),
        (ResponseCode::NXDomain, ResponseCode::ServFail),
    ] {
        let address = recursor(theirs).await;
        let dns = TestServer::of(agent.clone(), &format!("recursors = [\"{address}\"]"));
        assert_eq!(
            code(&dns.ask("9.0.0.127.in-addr.arpa.", RecordType::PTR).await),
            wanted
        );
    }
}
