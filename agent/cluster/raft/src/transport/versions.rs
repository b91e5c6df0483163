//! Versions of the server protocol, and their negotiation between two agents.

use std::iter::Rev;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

use uuid::Uuid;

use super::Error;
pub use agent_types::formats::VersionRange;

/// The protocol versions that this binary speaks. `docs/contributing.md` describes how a release changes them.
pub const CURRENT: VersionRange = VersionRange::new(3, 3);

type Lookup<T> = Box<dyn Fn(SocketAddr) -> Option<T> + Send + Sync>;

/// The inputs of the handshake: the versions that this agent speaks, those that servers announce, and the cluster that each
/// server must belong to.
pub struct Versions {
    own: VersionRange,
    announced: OnceLock<Lookup<VersionRange>>,
    clusters: OnceLock<Lookup<Uuid>>,
    on_refusal: OnceLock<Box<dyn Fn(SocketAddr) + Send + Sync>>,
}

impl Default for Versions {
    fn default() -> Self {
        Self::new(CURRENT)
    }
}

impl Versions {
    /// An agent that speaks these versions, and knows of no server yet.
    pub fn new(own: VersionRange) -> Self {
        Self {
            own,
            announced: OnceLock::new(),
            clusters: OnceLock::new(),
            on_refusal: OnceLock::new(),
        }
    }

    /// The versions that this agent speaks.
    pub fn own(&self) -> VersionRange {
        self.own
    }

    /// Sets the function that looks up the versions announced by the server at an address. Only the first call has an effect.
    pub fn set_lookup(
        &self,
        lookup: impl Fn(SocketAddr) -> Option<VersionRange> + Send + Sync + 'static,
    ) {
        let _ = self.announced.set(Box::new(lookup));
    }

    /// Sets the function that looks up the cluster to which the server at an address must belong. Only the first call has an
    /// effect.
    pub fn set_cluster_lookup(
        &self,
        lookup: impl Fn(SocketAddr) -> Option<Uuid> + Send + Sync + 'static,
    ) {
        let _ = self.clusters.set(Box::new(lookup));
    }

    /// Sets the function that is told the address of a server that refuses this agent's public address. Only the first call has
    /// an effect.
    pub fn set_refusal_handler(&self, handler: impl Fn(SocketAddr) + Send + Sync + 'static) {
        let _ = self.on_refusal.set(Box::new(handler));
    }

    /// Reports that the server at `address` refuses this agent's public address.
    pub(super) fn report_refusal(&self, address: SocketAddr) {
        if let Some(handler) = self.on_refusal.get() {
            handler(address);
        }
    }

    /// The cluster that the server at `address` must belong to; `None` if any will do.
    pub(super) fn expected_cluster(&self, address: SocketAddr) -> Option<Uuid> {
        self.clusters.get()?(address)
    }

    /// The versions to try when connecting to a server, highest first. The lower ones are for a server that is not known yet, or
    /// that was just replaced by an older release.
    ///
    /// # Errors
    /// [`Error::Version`] if the server announces none of this agent's versions.
    pub(super) fn candidates(&self, address: SocketAddr) -> Result<Rev<RangeInclusive<u8>>, Error> {
        let announced = self.announced.get().and_then(|lookup| lookup(address));
        let theirs = announced.unwrap_or(self.own);
        match self.own.highest_common(theirs) {
            Some(highest) => Ok((self.own.min..=highest).rev()),
            None => Err(Error::Version {
                found: theirs,
                own: self.own,
            }),
        }
    }
}
