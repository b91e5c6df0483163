//! Joins, refused joins, and messages from other programs.

use super::*;

#[tokio::test]
async fn joined_members_see_each_other_and_each_others_tags() {
    let peers = pool(&["C", "A", "B"]).await;
    for peer in &peers {
        let members = peer.gossip.members();
        let names: Vec<_> = members.iter().map(|m| m.name.as_str()).collect();
        assert_eq!(names, ["A", "B", "C"]);
        assert!(members.iter().all(|m| m.tags.get("role") == Some("consul")));
        assert_eq!(peer.gossip.local().name, peer.settings.name);
    }
    let stats = peers[0].gossip.stats();
    assert_eq!(
        (stats["members"].as_str(), stats["failed"].as_str()),
        ("3", "0")
    );
}

#[tokio::test]
async fn joining_node_knows_the_members_when_join_returns() {
    let a = Peer::new("A").await;
    let b = Peer::new("B").await;
    assert_eq!(a.join(&b).await.unwrap(), 1);
    // No wait is needed: the exchange has already updated A.
    assert_eq!(a.status_of(&b), Some(Status::Alive));
    b.wait_for_status(&a, Status::Alive).await;
}

#[tokio::test]
async fn only_members_in_the_allowed_networks_can_join_or_be_joined() {
    let inside = Peer::new("B").await;
    let outside = Peer::new("C").await;
    let network = format!("{}/32", inside.settings.advertise.ip());
    let a = Peer::with("A", |settings| {
        settings.allowed_cidrs = vec![network.parse().unwrap()]
    })
    .await;
    inside.join(&a).await.unwrap();
    for refused in [outside.join(&a).await, a.join(&outside).await] {
        let why = refused.unwrap_err().to_string();
        assert!(
            why.contains("outside of serf_lan_allowed_cidrs of 'A'"),
            "{why}"
        );
    }
    assert_eq!(a.gossip.members().len(), 2);
}

#[tokio::test]
async fn join_merges_two_pools() {
    let left = pool(&["A", "B"]).await;
    let right = pool(&["C", "D"]).await;
    left[1].join(&right[1]).await.unwrap();
    for peer in left.iter().chain(&right) {
        peer.wait_until("all four are there", |me| me.gossip.members().len() == 4)
            .await;
    }
}

#[tokio::test]
async fn joining_oneself_succeeds() {
    let a = Peer::new("A").await;
    assert_eq!(a.join(&a).await.unwrap(), 1);
    assert_eq!(a.gossip.members().len(), 1);
}

#[tokio::test]
async fn join_with_a_name_in_use_is_refused_and_names_the_holder() {
    let a = Peer::new("A").await;
    let b = Peer::new("a").await;
    for (joiner, other) in [(&a, &b), (&b, &a)] {
        let error = joiner.join(other).await.unwrap_err();
        assert!(matches!(error, JoinError::Refused { .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains(&a.settings.id.to_string()), "{text}");
        assert!(text.contains(&b.address()), "{text}");
    }
    assert_eq!((a.gossip.members().len(), b.gossip.members().len()), (1, 1));
}

#[tokio::test]
async fn name_can_be_reused_once_its_holder_has_failed() {
    let peers = pool(&["A", "B"]).await;
    let second = Peer::new("B").await;
    assert!(second.join(&peers[0]).await.is_err());
    peers[1].gossip.shutdown().await;
    peers[0].wait_for_status(&peers[1], Status::Failed).await;
    second.join(&peers[0]).await.unwrap();
    peers[0].wait_for_status(&second, Status::Alive).await;
    assert_eq!(peers[0].member(&peers[1]), None, "a name is listed once");
}

#[tokio::test]
async fn new_node_with_the_name_and_address_of_another_replaces_it() {
    let peers = pool(&["A", "B"]).await;
    peers[1].gossip.shutdown().await;
    let replacement = Peer::with("B", |s| {
        s.bind = peers[1].settings.bind;
        s.advertise = s.bind;
    })
    .await;
    replacement.join(&peers[0]).await.unwrap();
    peers[0].wait_for_status(&replacement, Status::Alive).await;
}

#[tokio::test]
async fn join_with_a_node_id_in_use_under_another_name_is_refused() {
    let peers = pool(&["A", "B"]).await;
    let copy = Peer::with("C", |s| s.id = peers[1].settings.id).await;
    for peer in &peers {
        let error = copy.join(peer).await.unwrap_err();
        assert!(matches!(error, JoinError::Refused { .. }), "{error}");
    }
}

#[tokio::test]
async fn join_of_another_datacenter_is_refused() {
    let a = Peer::new("A").await;
    let b = Peer::with("B", |s| s.pool = "dc2".to_owned()).await;
    let error = b.join(&a).await.unwrap_err();
    assert!(matches!(error, JoinError::Refused { .. }), "{error}");
    assert!(error.to_string().contains("dc2"), "{error}");
    assert_eq!((a.gossip.members().len(), b.gossip.members().len()), (1, 1));
}

#[tokio::test]
async fn join_with_another_cluster_id_in_the_tags_succeeds() {
    let cluster = |id: &str| {
        let id = id.to_owned();
        move |s: &mut Settings| {
            s.tags.insert("cluster".to_owned(), id);
        }
    };
    let a = Peer::with("A", cluster("1")).await;
    let b = Peer::with("B", cluster("2")).await;
    a.join(&b).await.unwrap();
    assert_eq!(a.member(&b).unwrap().tags.get("cluster"), Some("2"));
}

#[tokio::test]
async fn join_to_a_closed_port_reports_connection_refused() {
    let a = Peer::new("A").await;
    let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = closed.local_addr().unwrap();
    drop(closed);
    let error = a.gossip.join(&address.to_string(), 1).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("dial tcp {address}: connect: connection refused")
    );
}

#[tokio::test]
async fn join_to_an_http_server_is_a_protocol_error() {
    let a = Peer::new("A").await;
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = server.accept().await.unwrap();
        let mut buffer = [0; 1024];
        let _ = stream.read(&mut buffer).await.unwrap();
        stream
            .write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            .await
            .unwrap();
    });
    let error = a.gossip.join(&address.to_string(), 1).await.unwrap_err();
    assert!(matches!(error, JoinError::Protocol { .. }), "{error}");
}

#[tokio::test]
async fn join_error_identifies_a_hashicorp_consul_agent() {
    let a = Peer::new("A").await;
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap().to_string();
    let respond = async {
        let (mut stream, _) = server.accept().await.unwrap();
        let encrypted = [&[10, 0, 0, 0, 64][..], &[1; 64]].concat();
        stream.write_all(&encrypted).await.unwrap();
        stream
    };
    let (joined, _open) = tokio::join!(a.gossip.join(&address, 1), respond);
    let error = joined.unwrap_err().to_string();
    assert!(error.contains("looks like an agent of Consul"), "{error}");
}

#[tokio::test]
async fn stats_list_consul_agents_unless_their_host_is_a_member() {
    let a = Peer::new("A").await;
    let other = "127.0.0.9:8301".parse().unwrap();
    for (from, expected) in [(a.settings.advertise, None), (other, Some("127.0.0.9"))] {
        a.gossip
            .shared
            .report_rejected(from, crate::encryption::OpenError::Consul);
        assert_eq!(
            a.gossip.stats().get("consul_agents").map(String::as_str),
            expected
        );
    }
}

#[tokio::test]
async fn consul_agent_without_recent_contact_is_listed_only_in_stats() {
    let a = Peer::new("A").await;
    let other = std::net::IpAddr::from([127, 0, 0, 9]);
    tokio::time::pause();
    a.gossip.shared.consul_agents.note(other);
    assert_eq!(a.gossip.consul_agents(), [other]);

    tokio::time::advance(crate::CONSUL_CONTACT_AGE_MAX * 2).await;
    assert!(a.gossip.consul_agents().is_empty());
    assert!(a.gossip.stats().contains_key("consul_agents"));
}

#[tokio::test]
async fn join_to_an_invalid_address_is_a_resolve_error() {
    let a = Peer::new("A").await;
    for address in ["name.invalid", "", "127.0.0.1:port"] {
        let error = a.gossip.join(address, 8301).await.unwrap_err();
        assert!(matches!(error, JoinError::Resolve { .. }), "{error}");
    }
}

#[tokio::test]
async fn invalid_messages_are_counted_and_dropped() {
    let peers = pool(&["A", "B"]).await;
    let target = peers[0].settings.advertise;
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut truncated = codec::encode_datagram(&[7; 40]);
    for datagram in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xC7], &[0; 1400]] {
        socket.send_to(datagram, target).await.unwrap();
    }
    socket.send_to(&truncated, target).await.unwrap();
    truncated.truncate(2);
    socket.send_to(&truncated, target).await.unwrap();
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xC7, b'g'], b""] {
        let mut stream = tokio::net::TcpStream::connect(target).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream.shutdown().await.unwrap();
        // The stream ends or is reset, because it was dropped.
        let _ = stream.read(&mut [0; 16]).await;
    }
    let a = &peers[0].gossip;
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let stats = a.stats();
        if (
            stats["datagrams_dropped"].as_str(),
            stats["streams_dropped"].as_str(),
        ) == ("5", "3")
        {
            break;
        }
        assert!(Instant::now() < deadline, "{stats:?}");
        tokio::task::yield_now().await;
    }
    let c = Peer::new("C").await;
    c.join(&peers[0]).await.unwrap();
    peers[1].wait_for_status(&c, Status::Alive).await;
    assert_eq!(peers[1].status_of(&peers[0]), Some(Status::Alive));
}

#[tokio::test]
async fn port_in_use_is_a_start_error() {
    let a = Peer::new("A").await;
    let folder = tempfile::tempdir().unwrap();
    let mut settings = settings("B", &folder);
    settings.bind = a.settings.bind;
    let error = start(Env::real(), settings).await.err().unwrap();
    assert!(matches!(error, StartError::Bind { .. }), "{error}");
}

#[tokio::test]
async fn wan_pool_and_lan_pool_refuse_each_other() {
    let a = Peer::new("A").await;
    let wan = crate::settings::ALL_DATACENTERS;
    let b = Peer::with("A.dc1", |s| s.pool = wan.to_owned()).await;
    for (joiner, other) in [(&a, &b), (&b, &a)] {
        let error = joiner.join(other).await.unwrap_err();
        assert!(matches!(error, JoinError::Refused { .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains("in the WAN pool"), "{text}");
        assert!(text.contains("in datacenter 'dc1'"), "{text}");
    }
}

#[tokio::test]
async fn peer_coordinates_are_tracked_if_enabled() {
    let a = Peer::with("A", |s| s.track_coordinates = true).await;
    let b = Peer::new("B").await;
    a.join(&b).await.unwrap();
    let tracked = async {
        while a.gossip.peer_coordinates().is_empty() || b.gossip.coordinate().error >= 1.5 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TEST_TIMEOUT, tracked).await.unwrap();
    let coordinates = a.gossip.peer_coordinates();
    assert_eq!(coordinates.keys().collect::<Vec<_>>(), [&b.settings.id]);
    assert!(
        b.gossip.peer_coordinates().is_empty(),
        "B has a coordinate but does not track those of others"
    );
}
