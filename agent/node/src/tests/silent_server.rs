//! Requests to a server that has stopped responding, and that gossip still lists as alive.

use std::io;

use futures::future::{BoxFuture, FutureExt as _, join_all};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::*;
use agent_env::{BoxStream, Datagrams, Listener, Net, RealNet};

/// A network whose connections to one address carry nothing after `frozen` is cancelled, and stay open.
struct FreezingNet {
    address: SocketAddr,
    frozen: CancellationToken,
}

impl Net for FreezingNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        RealNet.listen(addr)
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            let mut stream = RealNet.connect(addr).await?;
            if addr != self.address {
                return Ok(stream);
            }
            let (near, mut far) = tokio::io::duplex(1 << 16);
            let frozen = self.frozen.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = frozen.cancelled() => std::future::pending::<()>().await,
                    _ = tokio::io::copy_bidirectional(&mut far, &mut stream) => {}
                }
            });
            Ok(Box::new(near) as BoxStream)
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

/// Starts two servers with the key `k`, and node `n`, which has a connection to the second one.
async fn nodes(fixture: &Fixture, n: u8, more: &str) -> ([Node; 3], Arc<FreezingNet>) {
    let leader = fixture.start(1, r#", "bootstrap": true"#).await;
    let follower = fixture.start(2, "").await;
    leader.join(&fixture.address(2)).await.unwrap();
    voters(&leader, 2).await;
    put(&leader, "k").await.unwrap();
    let net = Arc::new(FreezingNet {
        address: follower.config().rpc_advertise(),
        frozen: CancellationToken::new(),
    });
    let env = Env {
        net: net.clone(),
        ..Env::real()
    };
    let runtime = tokio::runtime::Handle::current();
    let node = start(env, fixture.config(n, more), runtime).await.unwrap();
    ([leader, follower, node], net)
}

async fn connect_and_freeze(node: &Node, net: &FreezingNet) {
    until("a connection is open", async || {
        let request = agent_rpc::Request::Peers;
        let deadline = Instant::now() + HANG;
        let response = node.route().ask(net.address, &request, deadline).await;
        response.0.is_ok()
    })
    .await;
    net.frozen.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_read_of_a_client_fails_over_to_another_server() {
    let fixture = Fixture::new();
    let ([leader, follower, client], net) = nodes(&fixture, 9, "").await;
    client.join(&fixture.address(1)).await.unwrap();
    until("both servers are known", async || {
        client.membership().alive_servers().len() == 2
    })
    .await;
    connect_and_freeze(&client, &net).await;
    // Each read picks a server at random.
    let reads = (0..32).map(|_| has(&client, "k", Consistency::Stale));
    assert_eq!(join_all(reads).await, [true; 32]);
    tokio::join!(leader.shutdown(), follower.shutdown(), client.shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_query_and_later_writes_fail_over_from_a_silent_server() {
    let fixture = Fixture::new();
    let more = r#", "bootstrap": true, "datacenter": "dc2""#;
    let ([leader, follower, other], net) = nodes(&fixture, 3, more).await;
    for n in [1, 2] {
        let address = fixture.address(n);
        other.membership().join_wan(&address).await.unwrap();
    }
    let remote = other.for_datacenter("dc1");
    let query = || queries::kv_get("new".into());
    let before = remote.read(query(), ReadOptions::default()).await.unwrap();
    connect_and_freeze(&other, &net).await;
    let wan = other.membership().wan.as_ref().unwrap();
    wan.prefer_server("dc1", net.address);
    put(&leader, "new").await.unwrap();
    let options = ReadOptions {
        min_index: before.index,
        wait: HANG * 2,
        ..ReadOptions::default()
    };
    let reply = tokio::time::timeout(HANG, remote.read(query(), options)).await;
    assert!(reply.unwrap().unwrap().answer.is_some());
    wan.prefer_server("dc1", net.address);
    assert_eq!(put(&remote, "later").await, Ok(Outcome::Bool(true)));
    tokio::join!(leader.shutdown(), follower.shutdown(), other.shutdown());
}
