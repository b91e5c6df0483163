//! Members on a faulty network: partitions, and loss of all datagrams.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;

use super::*;
use agent_env::{BoxStream, Datagrams, Listener, Net, RealNet};

/// The faults of a network.
#[derive(Default)]
pub(super) struct Faults {
    /// Hosts that can reach only each other.
    pub(super) isolated: BTreeSet<IpAddr>,
    /// Hosts that exchange streams but no datagrams with the others.
    pub(super) streams_only: BTreeSet<IpAddr>,
    /// Pairs of hosts that cannot reach each other.
    pub(super) separated: BTreeSet<(IpAddr, IpAddr)>,
}

/// The real network of one member, with faults that all members share.
struct FaultyNet {
    own: IpAddr,
    faults: Arc<Mutex<Faults>>,
}

struct FaultySocket {
    socket: Arc<dyn Datagrams>,
    own: IpAddr,
    faults: Arc<Mutex<Faults>>,
}

impl Faults {
    fn blocks_streams(&self, a: IpAddr, b: IpAddr) -> bool {
        let separated = self.separated.contains(&(a, b)) || self.separated.contains(&(b, a));
        separated || self.isolated.contains(&a) != self.isolated.contains(&b)
    }

    fn blocks_datagrams(&self, a: IpAddr, b: IpAddr) -> bool {
        self.blocks_streams(a, b)
            || self.streams_only.contains(&a) != self.streams_only.contains(&b)
    }
}

impl Net for FaultyNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        RealNet.listen(addr).boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        if self.faults.lock().blocks_streams(self.own, addr.ip()) {
            return std::future::ready(Err(io::ErrorKind::TimedOut.into())).boxed();
        }
        async move { RealNet.connect(addr).await }.boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        async move {
            Ok(Arc::new(FaultySocket {
                socket: RealNet.bind_udp(addr).await?,
                own: self.own,
                faults: Arc::clone(&self.faults),
            }) as Arc<dyn Datagrams>)
        }
        .boxed()
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        async move { RealNet.resolve(host, port).await }.boxed()
    }
}

impl Datagrams for FaultySocket {
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        if self.faults.lock().blocks_datagrams(self.own, to.ip()) {
            return std::future::ready(Ok(data.len())).boxed();
        }
        self.socket.send_to(data, to)
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        self.socket.recv_from(buffer)
    }
}

/// Starts a pool on a faulty network, whose members have settings changed by `change`.
pub(super) async fn faulty_pool(
    names: &[&str],
    change: impl Fn(&mut Settings),
) -> (Vec<Peer>, Arc<Mutex<Faults>>) {
    let faults = Arc::<Mutex<Faults>>::default();
    let mut peers: Vec<Peer> = Vec::new();
    for name in names {
        let folder = Arc::new(tempfile::tempdir().unwrap());
        let mut settings = settings(name, &folder);
        change(&mut settings);
        let mut env = Env::real();
        env.net = Arc::new(FaultyNet {
            own: settings.bind.ip(),
            faults: Arc::clone(&faults),
        });
        let peer = Peer::start_in(env, settings, folder).await;
        if let Some(first) = peers.first() {
            peer.join(first).await.unwrap();
        }
        peers.push(peer);
    }
    wait_until_all_alive(&peers).await;
    (peers, faults)
}

pub(super) async fn wait_until_all_alive(peers: &[Peer]) {
    for peer in peers {
        for other in peers {
            peer.wait_for_status(other, Status::Alive).await;
        }
    }
}

fn isolate(faults: &Mutex<Faults>, peer: &Peer) {
    faults.lock().isolated.insert(peer.settings.advertise.ip());
}

#[tokio::test]
async fn both_sides_of_a_partition_merge_after_it() {
    for names in [&["A", "B"][..], &["A", "B", "C", "D"]] {
        let (peers, faults) = faulty_pool(names, |_| {}).await;
        let mut events = peers[1].gossip.events();
        isolate(&faults, &peers[0]);
        for peer in &peers[1..] {
            peer.wait_for_status(&peers[0], Status::Failed).await;
            peers[0].wait_for_status(peer, Status::Failed).await;
        }
        faults.lock().isolated.clear();
        wait_until_all_alive(&peers).await;
        // A considered C and D dead. B must not believe that when A returns.
        let mut texts = event_texts(&mut events);
        texts.retain(|text| text.starts_with("failed"));
        assert_eq!(texts, ["failed A"]);
    }
}

#[tokio::test]
async fn both_sides_merge_after_a_partition_longer_than_the_reconnect_timeout() {
    let (peers, faults) = faulty_pool(&["A", "B", "C"], |settings| {
        settings.reconnect_timeout = Duration::from_millis(200);
        if settings.name == "C" {
            settings.tags = Tags::from([("role", "node")]);
        }
    })
    .await;
    for cut_off in [&peers[0], &peers[2]] {
        isolate(&faults, cut_off);
        for peer in peers.iter().filter(|peer| !std::ptr::eq(*peer, cut_off)) {
            for (observer, other) in [(peer, cut_off), (cut_off, peer)] {
                let is_reaped = |me: &Peer| me.member(other).is_none();
                observer.wait_until("the other is reaped", is_reaped).await;
            }
        }
        faults.lock().isolated.clear();
        wait_until_all_alive(&peers).await;
    }
}

#[tokio::test]
async fn tags_set_during_a_partition_arrive_after_it() {
    let (peers, faults) = faulty_pool(&["A", "B", "C"], |_| {}).await;
    isolate(&faults, &peers[0]);
    for peer in &peers[1..] {
        peer.wait_for_status(&peers[0], Status::Failed).await;
        peers[0].wait_for_status(peer, Status::Failed).await;
    }
    let tags = Tags::from([("vsn", "2")]);
    peers[0].gossip.set_tags(tags.clone()).await;
    peers[1].gossip.set_tags(tags.clone()).await;
    faults.lock().isolated.clear();
    wait_until_all_alive(&peers).await;
    peers[2]
        .wait_until("A has new tags", |me| {
            me.member(&peers[0]).unwrap().tags == tags
        })
        .await;
    peers[0]
        .wait_until("B has new tags", |me| {
            me.member(&peers[1]).unwrap().tags == tags
        })
        .await;
}

#[tokio::test]
async fn member_forced_to_leave_during_a_partition_returns_after_it() {
    let (peers, faults) = faulty_pool(&["A", "B", "C"], |_| {}).await;
    isolate(&faults, &peers[0]);
    peers[1].wait_for_status(&peers[0], Status::Failed).await;
    peers[1].gossip.force_leave("A", false).await.unwrap();
    peers[2].wait_for_status(&peers[0], Status::Left).await;
    for peer in &peers[1..] {
        peers[0].wait_for_status(peer, Status::Failed).await;
    }
    faults.lock().isolated.clear();
    wait_until_all_alive(&peers).await;
}

#[tokio::test]
async fn member_reachable_only_by_tcp_is_not_declared_dead() {
    let (peers, faults) = faulty_pool(&["A", "B", "C"], |_| {}).await;
    let mut events = peers[1].gossip.events();
    faults
        .lock()
        .streams_only
        .insert(peers[0].settings.advertise.ip());
    // Each failure and return of C takes long enough for A to miss many probes.
    for _ in 0..3 {
        isolate(&faults, &peers[2]);
        peers[1].wait_for_status(&peers[2], Status::Failed).await;
        faults.lock().isolated.clear();
        peers[1].wait_for_status(&peers[2], Status::Alive).await;
    }
    let texts = event_texts(&mut events);
    assert!(!texts.contains(&"failed A".to_owned()), "{texts:?}");
}
