//! Decides from which source addresses a node accepts messages that carry no proof of a secret.
//!
//! Private and listed networks are always trusted. A pool with a gossip key or certificates also trusts the addresses of its
//! living members, and the addresses from which an agent has recently proved one of these secrets. The latter differ from the
//! former behind NAT. Only streams count as proof, because a recorded datagram can be sent again from any address.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::codec::{FrameKind, decode_datagram};
use super::conflicts::Recent;
use super::driver::Command;
use super::events::is_active;
use super::refusal::Refusal;
use super::{Gossip, Member, Shared, sync};
use agent_env::{BoxStream, Datagrams};
use agent_types::access::KeyUse;

/// How long a proof holds after the last message from its address. A refused agent repeats its proof.
const PROOF_IDLE_MAX: Duration = Duration::from_secs(5 * 60);

/// Maximum number of proved addresses. It exceeds the number of members of the largest pools.
const PROOFS_MAX: usize = 1 << 16;

/// The TLS certificates of a node, which prove its address to members that share no gossip key with it.
pub trait Certificates: Debug + Send + Sync {
    /// Whether the current settings verify the certificates of agents.
    fn are_verified(&self) -> bool;
    /// Performs the client's side of a handshake, and presents this node's certificate.
    fn present(&self, stream: BoxStream) -> BoxFuture<'_, io::Result<BoxStream>>;
    /// Performs the server's side of a handshake. Fails unless the other side has a valid certificate.
    fn verify(&self, stream: BoxStream) -> BoxFuture<'_, io::Result<BoxStream>>;
}

/// The recent refusals of public addresses on one port, in both directions.
#[derive(Default)]
pub struct Refusals {
    refused: Recent<IpAddr, ()>,
    refused_by: Recent<SocketAddr, ()>,
    added: Notify,
}

/// The public addresses from which a secret was proved, each with the time of its last message.
#[derive(Default)]
pub(crate) struct Proofs(Mutex<BTreeMap<IpAddr, Instant>>);

/// A socket that drops the unencrypted datagrams of strangers. It never responds to them, because their source may be forged.
pub(crate) struct GuardedSocket {
    pub(crate) socket: Arc<dyn Datagrams>,
    pub(crate) shared: Arc<Shared>,
}

impl Refusals {
    /// Records that this node has refused the agent at `address`.
    pub fn record_refused(&self, address: IpAddr) {
        self.refused.insert(address, ());
        self.added.notify_one();
    }

    /// Records that the agent at `address` has refused this node.
    pub fn record_refused_by(&self, address: SocketAddr) {
        self.refused_by.insert(address, ());
        self.added.notify_one();
    }

    /// Records that the agent at `address` accepts this node.
    pub fn end_refused_by(&self, address: SocketAddr) {
        self.refused_by.remove(&address);
    }

    /// The addresses that this node has refused. Some may have been admitted since.
    pub fn refused(&self) -> Vec<IpAddr> {
        self.refused.keys()
    }

    /// The agents that refuse this node.
    pub fn refused_by(&self) -> Vec<SocketAddr> {
        self.refused_by.keys()
    }

    /// Waits until a refusal was recorded since the last call. Only one task may wait.
    pub async fn added(&self) {
        self.added.notified().await;
    }
}

impl Proofs {
    fn record(&self, address: IpAddr) {
        let mut proofs = self.0.lock();
        if proofs.len() >= PROOFS_MAX {
            proofs.retain(|_, used| used.elapsed() < PROOF_IDLE_MAX);
        }
        if proofs.len() < PROOFS_MAX {
            proofs.insert(address, Instant::now());
        }
    }

    /// Extends the proof of an address. Returns false if it has none.
    fn extend(&self, address: IpAddr) -> bool {
        match self.0.lock().get_mut(&address) {
            Some(used) if used.elapsed() < PROOF_IDLE_MAX => {
                *used = Instant::now();
                true
            }
            _ => false,
        }
    }
}

impl Shared {
    /// Whether a message from `source` is accepted without a proof of its own.
    pub(crate) fn admits(&self, source: IpAddr) -> bool {
        if self.settings.trusts(source) {
            return true;
        }
        let is_there =
            |member: &Arc<Member>| member.addr.ip() == source && is_active(member.status);
        self.settings.has_secret()
            && (self.proofs.extend(source) || self.members.load().iter().any(is_there))
    }

    /// Like [`Self::admits`], and records a refusal.
    pub(crate) fn check_source(&self, source: IpAddr) -> Result<(), Refusal> {
        if self.admits(source) {
            return Ok(());
        }
        self.refusals.record_refused(source);
        Err(Refusal::Stranger(source))
    }

    /// Checks that a member may have this address, and records the refusal of a public one.
    pub(crate) fn check_address(&self, address: SocketAddr) -> Result<(), Refusal> {
        let checked = self.settings.check_address(address);
        if let Err(Refusal::Stranger(ip)) = checked {
            self.refusals.record_refused(ip);
        }
        checked
    }

    /// Records that a stream from `source` has proved the gossip key or a certificate.
    pub(crate) fn record_proof(&self, source: IpAddr) {
        if !self.settings.trusts(source) {
            self.proofs.record(source);
        }
    }
}

impl Gossip {
    /// Whether this pool vouches for a connection from `source` that carries no proof of a secret.
    pub fn admits(&self, source: IpAddr) -> bool {
        self.shared.admits(source)
    }

    /// The recent refusals of public addresses in this pool.
    pub fn refusals(&self) -> &Refusals {
        &self.shared.refusals
    }

    /// The role of the gossip key in this pool.
    pub fn key_use(&self) -> KeyUse {
        match &self.shared.sealer {
            None => KeyUse::None,
            Some(sealer) if sealer.requires_encryption() => KeyUse::Required,
            Some(_) => KeyUse::Optional,
        }
    }

    /// Proves the gossip key to a member, which then admits this node's source address. Returns whether that has succeeded.
    pub async fn prove_key(&self, to: &Member) -> bool {
        let sealer = self.shared.sealer.as_ref();
        if !sealer.is_some_and(|sealer| sealer.encrypts_outgoing()) {
            return false;
        }
        let kind = FrameKind::Fetch;
        let request = self.ask(|reply| Command::Request {
            kind,
            to: Some(to.id),
            reply,
        });
        let Some(request) = request.await else {
            return false;
        };
        let answer = sync::exchange(&self.env, &self.shared, to.addr, kind, &request).await;
        answer.is_ok()
    }
}

impl Datagrams for GuardedSocket {
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        self.socket.send_to(data, to)
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            loop {
                let (length, from) = self.socket.recv_from(buffer).await?;
                // Any other datagram is decrypted or dropped later, and a port scan must not count as a refused agent.
                let is_plain_gossip = decode_datagram(&buffer[..length]).is_ok();
                if !is_plain_gossip || self.shared.admits(from.ip()) {
                    return Ok((length, from));
                }
                // With a secret, the sender is usually a member that this node does not list yet, as after a restart.
                if !self.shared.settings.has_secret() {
                    self.shared.refusals.record_refused(from.ip());
                }
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn proof_holds_only_for_its_address_and_while_it_is_used() {
        let address = IpAddr::from([203, 0, 113, 1]);
        let proofs = Proofs::default();
        proofs.record(address);
        assert!(!proofs.extend([203, 0, 113, 2].into()));
        for _ in 0..3 {
            tokio::time::advance(PROOF_IDLE_MAX / 2).await;
            assert!(proofs.extend(address));
        }
        tokio::time::advance(PROOF_IDLE_MAX).await;
        assert!(!proofs.extend(address));
    }
}
