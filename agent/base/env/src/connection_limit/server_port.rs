//! Shares the server port between Raft and agent requests, so that Raft peers can connect regardless of the number of agents.
//!
//! The purpose of a connection is known only after its handshake, so no connection is refused before then. When no descriptor is
//! left, the oldest handshake is cancelled instead. A server's handshake takes milliseconds, whereas that of a silent peer lasts
//! for seconds.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::LimitWarning;
use crate::{DescriptorPermit, DescriptorUse, Descriptors};

/// Maximum number of connections for requests. Each client with a blocking query has a connection to the leader.
const CALLS_MAX: usize = 65_536;

/// Maximum number of connections whose purpose is not known yet.
const HANDSHAKES_MAX: usize = 8192;

/// The limits of one server port.
pub struct ServerPort {
    descriptors: Descriptors,
    handshakes: Mutex<Handshakes>,
    calls: Arc<Semaphore>,
    warning: LimitWarning,
}

#[derive(Default)]
struct Handshakes {
    next: u64,
    /// The running handshakes by sequence number, so that the oldest comes first.
    running: BTreeMap<u64, (CancellationToken, Option<DescriptorPermit>)>,
}

/// The slot of a connection whose purpose is not known yet.
pub struct HandshakeSlot {
    port: Arc<ServerPort>,
    number: u64,
    displaced: CancellationToken,
}

/// The slot of a connection for requests.
pub struct CallSlot {
    _descriptor: DescriptorPermit,
    _count: Option<OwnedSemaphorePermit>,
}

impl ServerPort {
    /// Maximum number of open connections, including headroom for connections from servers.
    pub const CONNECTIONS_MAX: u32 = (CALLS_MAX + HANDSHAKES_MAX) as u32 + 1024;

    /// A port without connections.
    pub fn new(descriptors: Descriptors) -> Arc<Self> {
        Arc::new(Self {
            descriptors,
            handshakes: Mutex::default(),
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            warning: LimitWarning::new(),
        })
    }

    /// Allocates a slot for a new connection. If none is free, takes the slot of the oldest handshake.
    pub async fn begin_handshake(self: &Arc<Self>) -> HandshakeSlot {
        let displaced = CancellationToken::new();
        let (number, has_displaced) = {
            let mut handshakes = self.handshakes.lock();
            let mut permit = self.descriptors.take(DescriptorUse::Handshake);
            let is_full = permit.is_none() || handshakes.running.len() >= HANDSHAKES_MAX;
            if is_full && let Some((_, (oldest, freed))) = handshakes.running.pop_first() {
                oldest.cancel();
                permit = freed;
            }
            let number = handshakes.next;
            handshakes.next += 1;
            let entry = (displaced.clone(), permit);
            handshakes.running.insert(number, entry);
            (number, is_full)
        };
        let slot = HandshakeSlot {
            port: self.clone(),
            number,
            displaced,
        };
        if has_displaced {
            // Yield, because the cancelled handshake releases its descriptor only when its task runs.
            tokio::task::yield_now().await;
        }
        slot
    }

    /// Allocates a slot for a request connection, or returns `None` if no slot is left. Some slots are reserved for servers,
    /// because they forward requests to the leader.
    pub fn admit_calls(&self, is_server: impl FnOnce() -> bool) -> Option<CallSlot> {
        let count = self.calls.clone().try_acquire_owned().ok();
        let descriptor = self.descriptors.take(DescriptorUse::AgentCalls);
        let lacks_descriptor = descriptor.is_none();
        let descriptor = if count.is_some() {
            descriptor
        } else {
            drop(descriptor);
            None
        };
        let descriptor = descriptor.or_else(|| {
            let take = || self.descriptors.take(DescriptorUse::ServerCalls);
            is_server().then(take).flatten()
        });
        if descriptor.is_none() && lacks_descriptor {
            let effect = "refusing connections from other agents";
            self.warning.log(effect, &self.descriptors);
        }
        Some(CallSlot {
            _descriptor: descriptor?,
            _count: count,
        })
    }
}

impl HandshakeSlot {
    /// Runs the handshake, and frees the slot. `None` if a newer connection has taken the slot.
    pub async fn run<T>(self, handshake: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = handshake => Some(done),
            () = self.displaced.cancelled() => None,
        }
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.port.handshakes.lock().running.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn servers_are_admitted_when_clients_have_taken_all_descriptors() {
        let port = ServerPort::new(Descriptors::with_limit(256));
        let clients: Vec<_> = std::iter::from_fn(|| port.admit_calls(|| false)).collect();
        assert_eq!(clients.len(), 100);
        assert!(port.admit_calls(|| true).is_some());

        let mut silent = Vec::new();
        for _ in 0..6 {
            silent.push(port.begin_handshake().await);
        }
        let has_ended = |slot: HandshakeSlot| slot.run(pending::<()>()).now_or_never().is_some();
        let ended: Vec<_> = silent.into_iter().map(has_ended).collect();
        assert_eq!(ended, [true, true, false, false, false, false]);
        assert!(port.handshakes.lock().running.is_empty());
    }
}
