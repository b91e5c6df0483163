//! Tests with several pool members in one process, on real loopback sockets.

use std::sync::atomic::AtomicU8;
use std::time::Instant;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

mod clusters;
mod compare;
mod copies;
mod join;
mod large;
mod leave;
mod partition;
mod restart;
mod user;

/// Timeout of every wait. Only reached if a test hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A member under test, with its data directory.
struct Peer {
    gossip: Gossip,
    settings: Settings,
    folder: Arc<TempDir>,
}

/// Settings with short intervals and an unused loopback address.
fn settings(name: &str, folder: &TempDir) -> Settings {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let host = NEXT.fetch_add(1, Ordering::Relaxed);
    let bind = SocketAddr::from(([127, 0, 3, host], 0));
    let snapshot = folder.path().join("serf/local.snapshot");
    Settings {
        tags: Tags::from([("role".to_owned(), "consul".to_owned())]),
        probe_interval: Duration::from_millis(60),
        probe_timeout: Duration::from_millis(30),
        gossip_interval: Duration::from_millis(20),
        ..Settings::lan(name.to_owned(), Env::real().random.uuid(), bind, snapshot)
    }
}

impl Peer {
    async fn new(name: &str) -> Self {
        Self::with(name, |_| {}).await
    }

    async fn with(name: &str, change: impl FnOnce(&mut Settings)) -> Self {
        let folder = Arc::new(tempfile::tempdir().unwrap());
        let mut settings = settings(name, &folder);
        change(&mut settings);
        Self::start(settings, folder).await
    }

    async fn start(settings: Settings, folder: Arc<TempDir>) -> Self {
        Self::start_in(Env::real(), settings, folder).await
    }

    async fn start_in(env: Env, settings: Settings, folder: Arc<TempDir>) -> Self {
        let gossip = start(env, settings).await.unwrap();
        let settings = gossip.settings().clone();
        Self {
            gossip,
            settings,
            folder,
        }
    }

    /// Starts the same node again after it has stopped, with settings changed by `change`.
    async fn restart(&self, change: impl FnOnce(&mut Settings)) -> Self {
        let mut settings = self.settings.clone();
        change(&mut settings);
        Self::start(settings, Arc::clone(&self.folder)).await
    }

    fn address(&self) -> String {
        self.settings.advertise.to_string()
    }

    async fn join(&self, other: &Peer) -> Result<usize, JoinError> {
        self.gossip.join(&other.address(), 1).await
    }

    /// The entry of another member in this one's member list.
    fn member(&self, other: &Peer) -> Option<Arc<Member>> {
        self.gossip
            .members()
            .into_iter()
            .find(|member| member.id == other.settings.id)
    }

    fn status_of(&self, other: &Peer) -> Option<Status> {
        self.member(other).map(|member| member.status)
    }

    /// Waits until `condition` holds for this member. `what` describes it for the error message.
    async fn wait_until(&self, what: &str, condition: impl Fn(&Peer) -> bool) {
        let mut changes = self.gossip.watch();
        let wait = async {
            while !condition(self) {
                changes.changed().await.unwrap();
            }
        };
        if timeout(TEST_TIMEOUT, wait).await.is_err() {
            panic!(
                "timeout on {} while waiting until {what}: {:#?}",
                self.settings.name,
                self.gossip.members()
            );
        }
    }

    async fn wait_for_status(&self, other: &Peer, status: Status) {
        let what = format!("{} is {status}", other.settings.name);
        self.wait_until(&what, |me| me.status_of(other) == Some(status))
            .await;
    }
}

/// Starts a pool and waits until all members know each other.
async fn pool(names: &[&str]) -> Vec<Peer> {
    let mut peers: Vec<Peer> = Vec::new();
    for name in names {
        let peer = Peer::new(name).await;
        if let Some(first) = peers.first() {
            assert_eq!(peer.join(first).await.unwrap(), 1);
        }
        peers.push(peer);
    }
    for peer in &peers {
        for other in &peers {
            peer.wait_for_status(other, Status::Alive).await;
        }
    }
    peers
}

/// Takes the events so far, as text.
fn event_texts(events: &mut broadcast::Receiver<Event>) -> Vec<String> {
    let mut texts = Vec::new();
    while let Ok(event) = events.try_recv() {
        let kind = match &event {
            Event::Joined(_) => "joined",
            Event::Leaving(_) => "leaving",
            Event::Left(_) => "left",
            Event::Failed(_) => "failed",
            Event::Updated(_) => "updated",
            Event::Reaped(_) => "reaped",
        };
        texts.push(format!("{kind} {}", event.member().name));
    }
    texts
}

impl Gossip {
    /// Replaces all tags of this node.
    async fn set_tags(&self, new: Tags) {
        self.update_tags(|tags| *tags = new).await;
    }
}
