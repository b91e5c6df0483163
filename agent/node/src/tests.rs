//! Tests with real nodes on loopback, in one process.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use super::*;
use agent_config::testing::load_text;
use agent_gossip::Status;
use agent_raft::Role;
use agent_raft::transport;
use agent_state::{Command, KvCommand, KvOp, KvWrite, Outcome, Query, Session, queries};

mod cache;
mod connections;
mod pools;
mod replication;
mod silent_server;
mod startup;
mod versions;

/// Timeout that ends a hanging test. No result depends on timing.
const HANG: Duration = Duration::from_secs(60);

/// Each test uses the addresses 127.77.X.1 and up with its own X.
static NEXT: AtomicU8 = AtomicU8::new(1);

struct Fixture {
    net: u8,
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self {
            net: NEXT.fetch_add(1, Ordering::Relaxed),
            dir: tempfile::tempdir().unwrap(),
        }
    }

    /// Configuration of node `n`, which is a server if `n` is below 9, and otherwise a client.
    fn config(&self, n: u8, more: &str) -> Config {
        let data = self.dir.path().join(format!("n{n}"));
        let server = n < 9;
        let text = format!(
            r#"{{"node_name": "n{n}", "server": {server}, "bind_addr": "127.77.{}.{n}", "data_dir": {data:?} {more}}}"#,
            self.net
        );
        load_text("test.json", &text).unwrap().config
    }

    async fn start(&self, n: u8, more: &str) -> Node {
        start(
            Env::real(),
            self.config(n, more),
            tokio::runtime::Handle::current(),
        )
        .await
        .unwrap()
    }

    fn address(&self, n: u8) -> String {
        format!("127.77.{}.{n}", self.net)
    }
}

async fn until(what: &str, mut check: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !check().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(HANG, wait)
        .await
        .unwrap_or_else(|_| panic!("never: {what}"));
}

fn status(node: &Node) -> agent_raft::Status {
    node.inner.server.as_ref().unwrap().consensus.status()
}

async fn put(node: &Node, key: &str) -> Result<Outcome, Error> {
    let write = KvWrite {
        value: key.to_owned().into(),
        flags: 0,
    };
    node.write(Command::Kv(KvCommand {
        key: key.into(),
        op: KvOp::Set(write),
    }))
    .await
}

async fn has(node: &Node, key: &str, consistency: Consistency) -> bool {
    let options = ReadOptions {
        consistency,
        ..ReadOptions::default()
    };
    let reply = node
        .read(queries::kv_get(key.into()), options)
        .await
        .unwrap();
    reply.answer.is_some()
}

async fn voters(node: &Node, n: usize) {
    until(&format!("{n} voters"), async || {
        let status = status(node);
        status.voters.len() == n && !status.joint && status.membership_committed
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_bootstrap_forms_three_voters_and_the_first_server_can_rejoin() {
    let fixture = Fixture::new();
    let a = fixture.start(1, r#", "bootstrap": true"#).await;
    until("a leads", async || status(&a).is_leader()).await;
    assert_eq!(put(&a, "one").await.unwrap(), Outcome::Bool(true));
    let b = fixture.start(2, "").await;
    let c = fixture.start(3, "").await;
    assert_eq!(status(&b).role, Role::Learner);
    for n in [2, 3] {
        assert_eq!(a.join(&fixture.address(n)).await.unwrap(), 1);
    }
    voters(&a, 3).await;
    for follower in [&b, &c] {
        assert_eq!(
            put(follower, "through a follower").await.unwrap(),
            Outcome::Bool(true)
        );
        for consistency in [Consistency::Default, Consistency::Consistent] {
            assert!(has(follower, "one", consistency).await);
        }
        until("the write is there", async || {
            has(follower, "one", Consistency::Stale).await
        })
        .await;
    }
    a.leave().await.unwrap();
    assert_eq!(*a.phase().borrow(), Phase::Left);
    drop(a);
    until("b or c leads", async || {
        status(&b).is_leader() || status(&c).is_leader()
    })
    .await;
    put(&b, "while a is away").await.unwrap();
    until("a has left", async || {
        b.members()
            .iter()
            .any(|m| m.name == "n1" && m.status == Status::Left)
    })
    .await;

    let a = fixture.start(1, "").await;
    assert!(!status(&a).is_leader());
    a.join(&fixture.address(2)).await.unwrap();
    voters(&b, 3).await;
    until("a has what was written", async || {
        has(&a, "while a is away", Consistency::Stale).await
    })
    .await;
    for node in [a, b, c] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_removal_succeeds_while_finish_joint_is_called_concurrently() {
    let fixture = Fixture::new();
    let a = fixture.start(1, r#", "bootstrap": true"#).await;
    until("a leads", async || status(&a).is_leader()).await;
    let b = fixture.start(2, "").await;
    let c = fixture.start(3, "").await;
    for n in [2, 3] {
        assert_eq!(a.join(&fixture.address(n)).await.unwrap(), 1);
    }
    let consensus = &a.inner.server.as_ref().unwrap().consensus;
    let id = c
        .inner
        .server
        .as_ref()
        .unwrap()
        .consensus
        .identity()
        .raft_id();
    for _ in 0..5 {
        // The leader adds the server again each time, because it is alive.
        voters(&a, 3).await;
        let finish = async {
            loop {
                if status(&a).joint {
                    consensus.finish_joint().await.unwrap();
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            removed = consensus.remove(id) => removed.unwrap(),
            () = finish => {}
        }
    }
    for node in [a, b, c] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn info_lists_both_voter_sets_while_a_removal_cannot_be_committed() {
    let fixture = Fixture::new();
    let a = fixture.start(1, r#", "bootstrap": true"#).await;
    let b = fixture.start(2, "").await;
    a.join(&fixture.address(2)).await.unwrap();
    voters(&a, 2).await;
    let raft = || a.info().remove("raft").unwrap();
    assert!(!raft().contains_key("voters_outgoing"));
    let stays = a.id().to_string();
    let goes = b.id().to_string();
    let id = status(&b).id;
    b.shutdown().await;
    let server = a.inner.server.as_ref().unwrap();
    let repeated = async {
        until("the removal began", async || status(&a).joint).await;
        let request = agent_rpc::Request::RemovePeer(PeerRef::Id(goes.clone()));
        let answer = server.answer_as_leader(&request, a.route(), tokio::time::Instant::now());
        tokio::time::timeout(HANG, answer).await.unwrap()
    };
    tokio::select! {
        removed = server.consensus.remove(id) => panic!("{removed:?}"),
        repeated = repeated => assert_eq!(repeated.0.err(), Some(Error::TIMEOUT)),
    }
    let raft = raft();
    assert_eq!(raft["voters_incoming"], stays);
    let outgoing = [format!("{stays},{goes}"), format!("{goes},{stays}")];
    assert!(outgoing.contains(&raft["voters_outgoing"]), "{raft:?}");
    a.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_that_expect_three_form_one_cluster() {
    let fixture = Fixture::new();
    let join = format!(
        r#", "bootstrap_expect": 3, "retry_interval": "100ms", "retry_join": ["{}", "{}", "{}"]"#,
        fixture.address(1),
        fixture.address(2),
        fixture.address(3)
    );
    let mut nodes = vec![];
    for n in 1..=3 {
        nodes.push(fixture.start(n, &join).await);
    }
    put(&nodes[2], "first").await.unwrap();
    for node in &nodes {
        voters(node, 3).await;
    }
    let clusters: Vec<_> = nodes
        .iter()
        .map(|n| {
            n.inner
                .server
                .as_ref()
                .unwrap()
                .consensus
                .identity()
                .cluster()
        })
        .collect();
    assert!(
        clusters.iter().all(|c| c.is_some() && *c == clusters[0]),
        "{clusters:?}"
    );
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_server_with_the_bootstrap_flag_joins_the_existing_cluster() {
    let fixture = Fixture::new();
    let a = fixture.start(1, r#", "bootstrap": true"#).await;
    let b = fixture.start(2, "").await;
    b.join(&fixture.address(1)).await.unwrap();
    voters(&a, 2).await;
    let c = fixture.start(3, "").await;
    c.join(&fixture.address(1)).await.unwrap();
    voters(&a, 3).await;
    put(&a, "kept").await.unwrap();
    a.shutdown().await;
    drop(a);
    std::fs::remove_dir_all(fixture.dir.path().join("n1/raft")).unwrap();
    std::fs::remove_dir_all(fixture.dir.path().join("n1/serf")).unwrap();
    let more = format!(
        r#", "bootstrap": true, "retry_join": ["{}"]"#,
        fixture.address(2)
    );
    let a = fixture.start(1, &more).await;
    until("a is a voter of the old cluster", async || {
        let id = status(&a).id;
        status(&b).voters.contains(&id) && status(&b).voters.len() == 3
    })
    .await;
    until("a has the data", async || {
        has(&a, "kept", Consistency::Stale).await
    })
    .await;
    for node in [a, b, c] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_writes_through_the_leader_and_gets_an_error_when_there_is_no_leader() {
    let fixture = Fixture::new();
    let a = fixture.start(1, r#", "bootstrap": true"#).await;
    let quick = r#", "performance": {"rpc_hold_timeout": "50ms"}"#;
    let client = fixture.start(9, quick).await;
    assert_eq!(put(&client, "nobody").await.unwrap_err(), Error::NoServers);
    client.join(&fixture.address(1)).await.unwrap();
    until("the client writes", async || {
        put(&client, "k").await.is_ok()
    })
    .await;
    assert!(has(&client, "k", Consistency::Stale).await);
    let leader = client.route().leader_address().await.unwrap().unwrap();
    // A command kind that no release knows yet.
    let newer = agent_rpc::Request::Propose(vec![1_u8, 0, 127].into());
    let refused = client
        .route()
        .ask(leader, &newer, tokio::time::Instant::now() + HANG)
        .await
        .0;
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    a.shutdown().await;
    until("no leader", async || {
        put(&client, "k").await == Err(Error::NoLeader)
    })
    .await;
    client.shutdown().await;
}

fn session(id: u128, node: &str, ttl: &str) -> Session {
    Session {
        lock_delay: 50_000_000,
        ttl: ttl.to_owned(),
        ..Session::plain(Uuid::from_u128(id), node)
    }
}

async fn lock(node: &Node, key: &str, session: Uuid) -> bool {
    let key = key.to_owned();
    let write = KvWrite::default();
    let op = KvOp::Lock { write, session };
    node.write(Command::Kv(KvCommand { key, op }))
        .await
        .unwrap()
        == Outcome::Bool(true)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_released_after_the_session_ttl_and_the_lock_delay() {
    let fixture = Fixture::new();
    let a = fixture.start(1, r#", "bootstrap": true"#).await;
    until("a leads", async || status(&a).is_leader()).await;
    let client = fixture.start(9, "").await;
    assert_eq!(client.join(&fixture.address(1)).await.unwrap(), 1);
    until("the client is in the catalog", async || {
        let query = queries::node("n9".into());
        let reply = a.read(query, ReadOptions::default()).await.unwrap();
        reply.answer.is_some()
    })
    .await;
    let brief = session(1, "n9", "100ms");
    let lasting = session(2, "n9", "1h");
    for session in [&brief, &lasting] {
        let create = Command::SessionCreate(Box::new(session.clone()));
        assert_eq!(
            client.write(create).await.unwrap(),
            Outcome::SessionId(session.id)
        );
    }
    // On a slow machine, the session may expire before the first attempt.
    lock(&client, "k", brief.id).await;
    until("the lock passes on", async || {
        lock(&client, "k", lasting.id).await
    })
    .await;
    assert_eq!(client.renew_session(brief.id).await, Ok(None));
    let renewed = client.renew_session(lasting.id).await.unwrap();
    assert_eq!(renewed.map(|session| session.id), Some(lasting.id));
    client.shutdown().await;
    a.shutdown().await;
}

/// A mock server without a leader, which records the timeout of each request.
#[derive(Default)]
struct Leaderless(parking_lot::Mutex<Vec<Duration>>);

impl transport::Handler for Leaderless {
    async fn handle(
        &self,
        call: transport::IncomingCall,
    ) -> Result<Option<bytes::Bytes>, transport::Error> {
        let now = tokio::time::Instant::now();
        let left = call.deadline.saturating_duration_since(now);
        self.0.lock().push(left);
        Ok(Some(agent_rpc::Response(Err(Error::NoLeader)).encode()))
    }
}

#[tokio::test]
async fn each_rpc_attempt_uses_the_time_until_the_deadline_as_its_timeout() {
    let fixture = Fixture::new();
    let node = fixture.start(9, "").await;
    let listener = tokio::net::TcpListener::bind((fixture.address(1), 8300))
        .await
        .unwrap();
    let server = listener.local_addr().unwrap();
    let leaderless = Arc::new(Leaderless::default());
    let handler = leaderless.clone();
    let serving = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let accepted = transport::accept(Box::new(stream), transport::CURRENT, None).await;
        let (connection, _) = accepted.unwrap();
        transport::serve(connection, handler, std::future::pending()).await
    });
    let deadline = tokio::time::Instant::now() + HANG;
    for _ in 0..3 {
        let left = deadline - tokio::time::Instant::now();
        let asked = node
            .route()
            .ask(server, &agent_rpc::Request::Peers, deadline);
        assert_eq!(asked.await.0.unwrap_err(), Error::NoLeader);
        let timeout = *leaderless.0.lock().last().unwrap();
        assert!(timeout <= left, "{timeout:?}, but only {left:?} is left");
    }
    let past = tokio::time::Instant::now();
    let asked = node
        .route()
        .ask(server, &agent_rpc::Request::Peers, past)
        .await;
    assert_eq!(asked.0.unwrap_err(), Error::NoLeader);
    assert_eq!(
        leaderless.0.lock().len(),
        3,
        "nothing is sent after the deadline"
    );
    node.shutdown().await;
    serving.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_only_requests_from_another_datacenter_are_refused() {
    use agent_rpc::{Promise, Request, Response};
    let fixture = Fixture::new();
    let a = fixture.start(1, r#", "bootstrap": true"#).await;
    until("a leads", async || status(&a).is_leader()).await;
    let ask = async |datacenter: &str, forwarded, request| {
        let request = Request::InDatacenter {
            datacenter: datacenter.to_owned(),
            forwarded,
            request: Box::new(request),
        };
        let deadline = tokio::time::Instant::now() + HANG;
        let Response(answer) = a.answer(request, deadline, &Default::default()).await;
        answer.map(drop)
    };
    assert_eq!(ask("dc1", true, Request::Peers).await, Ok(()));
    let promise = Promise {
        cluster: uuid::Uuid::from_u128(1),
        initiator: uuid::Uuid::from_u128(2),
        expect: 3,
    };
    let refused = Err(Error::Refused(
        "this request is not allowed from another datacenter".to_owned(),
    ));
    for request in [
        Request::Promise(promise.clone()),
        Request::Release(promise.clone()),
        Request::Confirm(promise),
        Request::HasRoom,
        Request::ReadIndex { quorum: false },
    ] {
        assert_eq!(ask("dc1", true, request).await, refused);
    }
    let update = agent_ca::Update {
        provider: "consul".to_owned(),
        config: "{}".to_owned(),
        without_cross_signing: false,
        cas: None,
    };
    assert_ne!(
        ask("dc1", true, Request::SetCa(Box::new(update))).await,
        refused
    );
    // A forwarded request that reaches the wrong datacenter is not forwarded again.
    assert_eq!(
        ask("dc2", true, Request::Peers).await,
        Err(Error::Refused(
            "this server is in datacenter 'dc1', not in 'dc2'".to_owned()
        ))
    );
    assert_eq!(ask("dc2", false, Request::Peers).await, Err(Error::NoPath));
    assert_eq!(
        a.for_datacenter("dc2").route().leader_address().await,
        Err(Error::NoPath)
    );
    assert_eq!(
        a.for_datacenter("dc1")
            .route()
            .leader_address()
            .await
            .map(|found| found.is_some()),
        Ok(true)
    );
    let read = a
        .for_datacenter("dc2")
        .read(queries::noop(), ReadOptions::default())
        .await;
    assert_eq!(read.map(drop), Err(Error::NoPath));
    assert_eq!(put(&a.for_datacenter("dc2"), "k").await, Err(Error::NoPath));
    let names: Vec<_> = a
        .datacenters()
        .await
        .unwrap()
        .into_iter()
        .map(|dc| dc.name)
        .collect();
    assert_eq!(names, ["dc1"]);
    a.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_wan_pool_a_server_knows_only_its_own_datacenter() {
    let fixture = Fixture::new();
    let a = fixture
        .start(1, r#", "bootstrap": true, "ports": {"serf_wan": -1}"#)
        .await;
    until("a leads", async || status(&a).is_leader()).await;
    assert!(a.membership().wan_members().is_empty());
    assert!(!a.info().contains_key("serf_wan"));
    assert_eq!(a.info()["consul"]["known_datacenters"], "1");
    let error = a.membership().join_wan("127.0.0.1").await.unwrap_err();
    assert_eq!(error.to_string(), "WAN Federation is disabled");
    let found = a.datacenters().await.unwrap();
    assert_eq!((found.len(), &found[0].places[0].0[..]), (1, "n1"));
    assert_eq!(put(&a.for_datacenter("dc2"), "k").await, Err(Error::NoPath));
    a.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn info_shows_whether_acls_are_enabled() {
    let fixture = Fixture::new();
    let enabled = r#", "acl": {"enabled": true}"#;
    for (n, more, shown) in [
        (1, "", "disabled"),
        (2, enabled, "enabled"),
        (9, enabled, "enabled"),
    ] {
        let node = fixture.start(n, more).await;
        assert_eq!(node.info()["consul"]["acl"], shown, "n{n}");
        node.shutdown().await;
    }
}
