//! Restarts: generations, the snapshot, and changed addresses.

use super::*;

#[tokio::test]
async fn killed_member_fails_and_returns_after_its_restart() {
    let peers = pool(&["A", "B", "C"]).await;
    let mut events = peers[0].gossip.events();
    peers[1].gossip.shutdown().await;
    for peer in [&peers[0], &peers[2]] {
        peer.wait_for_status(&peers[1], Status::Failed).await;
    }
    let before = peers[0].member(&peers[1]).unwrap().generation;
    let b = peers[1].restart(|_| {}).await;
    assert_eq!(b.gossip.rejoin().await, 2);
    for peer in [&peers[0], &peers[2]] {
        peer.wait_for_status(&b, Status::Alive).await;
    }
    assert!(peers[0].member(&b).unwrap().generation > before);
    assert_eq!(event_texts(&mut events), ["failed B", "joined B"]);
}

#[tokio::test]
async fn restart_without_a_detected_failure_is_reported_as_an_update() {
    let slow = |s: &mut Settings| {
        s.probe_interval = Duration::from_secs(60);
        s.probe_timeout = Duration::from_secs(30);
    };
    let a = Peer::with("A", slow).await;
    let b = Peer::with("B", slow).await;
    a.join(&b).await.unwrap();
    b.wait_for_status(&a, Status::Alive).await;
    let before = a.member(&b).unwrap().generation;
    let mut events = a.gossip.events();
    b.gossip.shutdown().await;
    let b = b
        .restart(|s| {
            s.tags.insert("vsn".to_owned(), "2".to_owned());
        })
        .await;
    assert_eq!(b.gossip.rejoin().await, 1);
    a.wait_until("B has restarted", |me| {
        me.member(&b).unwrap().generation > before
    })
    .await;
    assert_eq!(a.member(&b).unwrap().tags.get("vsn"), Some("2"));
    assert_eq!(event_texts(&mut events), ["updated B"]);
}

#[tokio::test]
async fn member_that_left_returns_when_it_joins_again() {
    let peers = pool(&["A", "B"]).await;
    peers[1].gossip.leave().await;
    peers[1].gossip.shutdown().await;
    let b = peers[1].restart(|_| {}).await;
    assert_eq!(b.gossip.rejoin().await, 0, "it left");
    b.join(&peers[0]).await.unwrap();
    peers[0].wait_for_status(&b, Status::Alive).await;
}

#[tokio::test]
async fn member_that_left_rejoins_at_start_only_with_rejoin_after_leave() {
    let option = |s: &mut Settings| s.rejoin_after_leave = true;
    let a = Peer::new("A").await;
    let b = Peer::with("B", option).await;
    b.join(&a).await.unwrap();
    b.gossip.leave().await;
    b.gossip.shutdown().await;
    let b = b.restart(|_| {}).await;
    assert_eq!(b.gossip.rejoin().await, 1);
    a.wait_for_status(&b, Status::Alive).await;
}

#[tokio::test]
async fn member_with_a_new_address_replaces_its_old_entry() {
    let peers = pool(&["A", "B", "C"]).await;
    peers[1].gossip.shutdown().await;
    let folder = tempfile::tempdir().unwrap();
    let new_address = settings("unused", &folder).bind;
    let b = peers[1]
        .restart(|s| {
            s.bind = new_address;
            s.advertise = new_address;
        })
        .await;
    assert_ne!(b.settings.advertise, peers[1].settings.advertise);
    b.gossip.rejoin().await;
    for peer in [&peers[0], &peers[2]] {
        peer.wait_until("B has moved", |me| {
            let member = me.member(&b).unwrap();
            member.addr == b.settings.advertise && member.status == Status::Alive
        })
        .await;
        assert_eq!(peer.gossip.members().len(), 3);
    }
}

#[tokio::test]
async fn node_rejoins_after_its_snapshot_is_lost_and_its_clock_is_reset() {
    struct ResetClock;
    impl agent_env::Clock for ResetClock {
        fn unix_ms(&self) -> u64 {
            1
        }
    }
    let peers = pool(&["A", "B"]).await;
    peers[1].gossip.shutdown().await;
    peers[0].wait_for_status(&peers[1], Status::Failed).await;
    std::fs::remove_file(&peers[1].settings.snapshot).unwrap();
    let mut env = Env::real();
    env.clock = Arc::new(ResetClock);
    let b = start(env, peers[1].settings.clone()).await.unwrap();
    b.join(&peers[0].address(), 1).await.unwrap();
    peers[0].wait_for_status(&peers[1], Status::Alive).await;
    assert!(b.local().generation > 1);
}

#[tokio::test]
async fn node_returns_to_its_pool_after_a_year() {
    struct NextYear;
    impl agent_env::Clock for NextYear {
        fn unix_ms(&self) -> u64 {
            Env::real().clock.unix_ms() + 365 * 86_400_000
        }
    }
    let peers = pool(&["A", "B"]).await;
    peers[1].gossip.shutdown().await;
    let mut env = Env::real();
    env.clock = Arc::new(NextYear);
    let settings = peers[1].settings.clone();
    let folder = Arc::clone(&peers[1].folder);
    let b = Peer::start_in(env, settings, folder).await;
    assert_eq!(b.gossip.rejoin().await, 1);
}

#[tokio::test]
async fn rejoin_ignores_another_node_at_a_known_address() {
    let a = Peer::new("A").await;
    let b = Peer::new("B").await;
    a.join(&b).await.unwrap();
    a.gossip.shutdown().await;
    b.gossip.shutdown().await;
    let other_node = Peer::with("X", |s| s.bind = b.settings.bind).await;
    let a = a.restart(|_| {}).await;
    assert_eq!(a.gossip.rejoin().await, 0);
    assert_eq!(other_node.gossip.members().len(), 1);
}

#[tokio::test]
async fn node_finds_a_server_that_was_down_during_its_rejoin() {
    let peers = pool(&["A", "B"]).await;
    for peer in &peers {
        peer.gossip.shutdown().await;
    }
    let b = peers[1].restart(|_| {}).await;
    assert_eq!(b.gossip.rejoin().await, 0);
    std::fs::remove_file(&peers[0].settings.snapshot).unwrap();
    let a = peers[0].restart(|_| {}).await;
    a.wait_for_status(&b, Status::Alive).await;
    b.wait_for_status(&a, Status::Alive).await;
}

#[tokio::test]
async fn node_with_a_keyring_restarts_on_a_full_disk() {
    let disk = Arc::new(agent_env::MemoryDisk::new());
    let mut env = Env::real();
    env.disk = disk.clone();
    env.disk.create_dir_all("/serf".as_ref()).unwrap();
    let mut settings = settings("A", &tempfile::tempdir().unwrap());
    settings.snapshot = "/serf/local.snapshot".into();
    settings.encryption = Some(Encryption {
        key: Some("AAAAAAAAAAAAAAAAAAAAAA==".parse().unwrap()),
        file: Some("/serf/local.keyring".into()),
        verify_incoming: true,
        verify_outgoing: true,
    });
    let first = start(env.clone(), settings.clone()).await.unwrap();
    first.shutdown().await;
    disk.set_capacity(Some(disk.bytes()));
    let second = start(env.clone(), settings.clone()).await.unwrap();
    disk.set_capacity(None);
    second.shutdown().await;
    let stored = snapshot::peek(&env, &settings.snapshot).unwrap();
    assert_eq!(stored.generation, second.local().generation);
}

#[tokio::test]
async fn node_starts_with_an_invalid_snapshot() {
    let a = Peer::new("A").await;
    a.gossip.shutdown().await;
    std::fs::write(&a.settings.snapshot, "garbage").unwrap();
    let a = a.restart(|_| {}).await;
    assert_eq!(a.gossip.rejoin().await, 0);
}

#[tokio::test]
async fn generation_increases_even_if_the_clock_stands_still() {
    struct StoppedClock;
    impl agent_env::Clock for StoppedClock {
        fn unix_ms(&self) -> u64 {
            7
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let settings = settings("A", &folder);
    let mut env = Env::real();
    env.clock = Arc::new(StoppedClock);
    let mut generations = Vec::new();
    for _ in 0..3 {
        let gossip = start(env.clone(), settings.clone()).await.unwrap();
        generations.push(gossip.local().generation);
        gossip.shutdown().await;
    }
    assert_eq!(generations, [7, 8, 9]);
}
