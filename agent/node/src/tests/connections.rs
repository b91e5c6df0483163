//! Tests that connections do not outlive the settings or the server that they were made for.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt as _};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::*;
use agent_client::tls::issue::{Authority, Names, authority, certificate};
use agent_env::{BoxStream, Datagrams, Listener, Net, RealNet};
use agent_rpc::{Answer as RpcAnswer, Response};

/// First byte of a TLS connection.
const HANDSHAKE: u8 = 0x16;

/// The network of an agent. Counts its open connections to server ports that are not protected by TLS.
struct CountingNet(Arc<AtomicUsize>);

impl Net for CountingNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        RealNet.listen(addr)
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            let stream = RealNet.connect(addr).await?;
            if addr.port() != 8300 {
                return Ok(stream);
            }
            let plain = self.0.clone();
            let is_plain = None;
            Ok(Box::new(CountedStream {
                stream,
                plain,
                is_plain,
            }) as BoxStream)
        }
        .boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        RealNet.bind_udp(addr)
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        RealNet.resolve(host, port)
    }
}

struct CountedStream {
    stream: BoxStream,
    plain: Arc<AtomicUsize>,
    /// Known after the first byte was written.
    is_plain: Option<bool>,
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let (None, Some(first)) = (self.is_plain, bytes.first()) {
            let is_plain = *first != HANDSHAKE;
            self.is_plain = Some(is_plain);
            self.plain
                .fetch_add(usize::from(is_plain), Ordering::Relaxed);
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Drop for CountedStream {
    fn drop(&mut self) {
        let counted = usize::from(self.is_plain == Some(true));
        self.plain.fetch_sub(counted, Ordering::Relaxed);
    }
}

/// Writes `ca.pem`, `server.pem` and `server-key.pem`.
fn write_certificates(folder: &Path) {
    let lifetime = Duration::from_secs(86_400);
    let ca = authority(&Authority {
        common_name: "CA".into(),
        lifetime,
        ..Authority::default()
    })
    .unwrap();
    let names = Names {
        dns: vec!["server.dc1.consul".into()],
        server: true,
        ..Names::default()
    };
    let server = certificate(&ca, &names, lifetime).unwrap();
    for (name, text) in [
        ("ca.pem", &ca.cert),
        ("server.pem", &server.cert),
        ("server-key.pem", &server.key),
    ] {
        std::fs::write(folder.join(name), text).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_plain_text_connection_remains_after_tls_is_enabled_by_reloads() {
    let fixture = Fixture::new();
    let folder = fixture.dir.path();
    write_certificates(folder);
    let plain = Arc::new(AtomicUsize::new(0));
    let start_counted = async |n, more| {
        let net = Arc::new(CountingNet(plain.clone()));
        let env = Env { net, ..Env::real() };
        let runtime = tokio::runtime::Handle::current();
        start(env, fixture.config(n, more), runtime).await.unwrap()
    };
    let a = start_counted(1, r#", "bootstrap": true"#).await;
    let b = start_counted(2, "").await;
    a.join(&fixture.address(2)).await.unwrap();
    voters(&a, 2).await;
    put(&b, "forwarded").await.unwrap();
    assert!(plain.load(Ordering::Relaxed) > 0);

    let outgoing = r#", "verify_outgoing": true"#;
    let both = r#", "verify_outgoing": true, "verify_incoming": true"#;
    for step in ["", outgoing, both] {
        let files = [
            ("ca_file", "ca.pem"),
            ("cert_file", "server.pem"),
            ("key_file", "server-key.pem"),
        ];
        let files = files.map(|(key, name)| format!("{key:?}: {:?}", folder.join(name)));
        let tls = format!(
            r#", "tls": {{"defaults": {{{} {step}}}}}"#,
            files.join(", ")
        );
        for (n, node) in [(1, &a), (2, &b)] {
            node.reload(&fixture.config(n, &tls)).unwrap();
            put(&b, "during the move").await.unwrap();
        }
    }
    until("all connections use TLS", async || {
        plain.load(Ordering::Relaxed) == 0
    })
    .await;
    put(&b, "over TLS").await.unwrap();
    for node in [a, b] {
        node.shutdown().await;
    }
}

#[tokio::test]
async fn blocking_query_is_retried_even_if_it_fails_after_the_rpc_hold_timeout() {
    let fixture = Fixture::new();
    let quick = r#", "performance": {"rpc_hold_timeout": "50ms"}"#;
    let client = fixture.start(9, quick).await;
    let attempts = &AtomicUsize::new(0);
    let attempt = || async move {
        if attempts.fetch_add(1, Ordering::Relaxed) > 0 {
            return Response(Ok(RpcAnswer::Done));
        }
        // Simulate a blocking query that waits longer than `rpc_hold_timeout`.
        tokio::time::sleep(Duration::from_millis(100)).await;
        Response(Err(Error::NoLeader))
    };
    let deadline = tokio::time::Instant::now() + HANG;
    let answer = client
        .inner
        .router
        .retry_while_leaderless(deadline, attempt)
        .await;
    assert!(matches!(answer, Ok(RpcAnswer::Done)), "{answer:?}");
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_without_servers_rejoins_its_own_cluster_but_not_another_one() {
    let fixture = Fixture::new();
    let bootstrap = r#", "bootstrap": true"#;
    let quick = r#""gossip_lan": {"probe_interval": "100ms", "probe_timeout": "50ms"}"#;
    let join = format!(
        r#", {quick}, "retry_interval": "100ms", "retry_join": [{:?}, {:?}]"#,
        fixture.address(1),
        fixture.address(2)
    );
    let client = fixture.start(9, &join).await;
    let server = fixture.start(1, bootstrap).await;
    until("the client belongs to the server's cluster", async || {
        client
            .membership()
            .local_member()
            .tags
            .contains_key("member_of")
    })
    .await;
    // A server that meets the client before its bootstrap would wait for the client's cluster.
    let other = fixture.start(2, bootstrap).await;
    until("the other leads", async || status(&other).is_leader()).await;
    server.shutdown().await;
    let server = other;
    until("the client reports the other cluster", async || {
        client
            .own_health()
            .alarms()
            .iter()
            .any(|alarm| alarm.node == "n2")
    })
    .await;
    assert!(client.members().iter().all(|member| member.name != "n2"));
    server.shutdown().await;
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_reports_that_it_has_no_leader_after_the_quorum_is_lost() {
    let quick = r#", "performance": {"rpc_hold_timeout": "50ms"}"#;
    let bootstrap = format!(r#"{quick}, "bootstrap": true"#);
    // The survivor is first the former leader, then a follower.
    for left in [1, 2] {
        let fixture = Fixture::new();
        let mut servers = vec![fixture.start(1, &bootstrap).await];
        for n in [2, 3] {
            servers.push(fixture.start(n, quick).await);
            assert_eq!(servers[0].join(&fixture.address(n)).await.unwrap(), 1);
        }
        voters(&servers[0], 3).await;
        let survivor = servers.remove(left - 1);
        until("the survivor knows the leader", async || {
            survivor.route().leader_address().await.unwrap().is_some()
        })
        .await;
        for server in servers {
            server.shutdown().await;
        }
        until("the survivor knows no leader", async || {
            survivor.route().leader_address().await == Ok(None)
        })
        .await;
        let stale = ReadOptions {
            consistency: Consistency::Stale,
            ..ReadOptions::default()
        };
        let reply = survivor.read(queries::noop(), stale).await.unwrap();
        assert!(!reply.known_leader && !reply.last_contact.is_zero());
        // `NoLeader` guarantees that the write was not applied.
        assert_eq!(put(&survivor, "k").await, Err(Error::NoLeader));
        survivor.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_opened_before_the_bootstrap_cannot_access_the_clusters_data() {
    let fixture = Fixture::new();
    let expect = r#", "bootstrap_expect": 2"#;
    let a = fixture.start(1, expect).await;
    let address = SocketAddr::new(fixture.address(1).parse().unwrap(), 8300);
    let connect = async || {
        let purpose = transport::Purpose::Call;
        let versions = Default::default();
        let replaced = Default::default();
        let caller =
            transport::Caller::connect(&RealNet, address, purpose, &versions, HANG, replaced);
        caller.await.unwrap()
    };
    let read = async |caller: &transport::Caller| {
        let options = ReadOptions {
            consistency: Consistency::Stale,
            ..ReadOptions::default()
        };
        let request = agent_rpc::Request::Read(Query::KvGet { key: "k".into() }, options);
        let deadline = tokio::time::Instant::now() + HANG;
        let answer = caller.call(agent_rpc::Request::METHOD, request.encode(), deadline);
        Response::decode(&answer.await.unwrap()).unwrap().0
    };
    let early = connect().await;
    let b = fixture.start(2, expect).await;
    b.join(&fixture.address(1)).await.unwrap();
    voters(&a, 2).await;
    put(&a, "k").await.unwrap();

    let refused = read(&early).await;
    assert!(matches!(refused, Err(Error::NoLeader)), "{refused:?}");
    until("it is replaced", async || early.is_closed()).await;
    assert!(read(&connect().await).await.is_ok());
    for node in [a, b] {
        node.shutdown().await;
    }
}

/// The restarted server may be a copy, and the remembered address may belong to the original's leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_server_does_not_forward_requests_to_its_last_known_leader() {
    let fixture = Fixture::new();
    let a = fixture.start(1, r#", "bootstrap": true"#).await;
    let b = fixture.start(2, "").await;
    b.join(&fixture.address(1)).await.unwrap();
    voters(&a, 2).await;
    put(&b, "k").await.unwrap();
    for node in [b, a] {
        node.shutdown().await;
    }
    let b = fixture.start(2, "").await;
    until("b remembers a", async || status(&b).leader.is_some()).await;
    let consensus = &b.inner.server.as_ref().unwrap().consensus;
    assert_eq!(consensus.leader_address(), None);
    b.shutdown().await;
}
