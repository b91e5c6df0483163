//! Identity of a member in SWIM: node id, generation, name and address.

use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use uuid::Uuid;

/// One generation of a node: from one start, or one return after being declared dead, to the next.
///
/// The node id is foca's *address*. It never changes, so a node that returns at another address replaces itself instead
/// of appearing twice. The generation always increases, which lets a node that was declared dead return at once.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Consul node id.
    pub(crate) id: Uuid,
    /// The other fields, behind an `Arc` to keep this struct small: a member is stored in several tables, and foca scans its
    /// table for each update.
    details: Arc<Details>,
}

/// The other fields of an [`Identity`], which dereferences to them.
#[derive(PartialEq, Eq)]
pub(crate) struct Details {
    /// Node name.
    pub(crate) name: Arc<str>,
    /// Address of the node's gossip port.
    pub(crate) addr: SocketAddr,
    /// Generation; a higher one replaces a lower one.
    pub(crate) generation: u64,
}

impl Deref for Identity {
    type Target = Details;

    fn deref(&self) -> &Details {
        &self.details
    }
}

impl Identity {
    pub(crate) fn new(id: Uuid, name: &str, addr: SocketAddr, generation: u64) -> Self {
        let details = Arc::new(Details {
            name: name.into(),
            addr,
            generation,
        });
        Self { id, details }
    }

    /// The same node in another generation.
    pub(crate) fn with_generation(&self, generation: u64) -> Self {
        Self::new(self.id, &self.name, self.addr, generation)
    }
}

/// A node name in lower case, for comparisons.
pub(crate) fn fold(name: &str) -> String {
    name.to_lowercase()
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}#{}", self.name, self.addr, self.generation)
    }
}

impl foca::Identity for Identity {
    type Addr = Uuid;

    fn renew(&self) -> Option<Self> {
        Some(self.with_generation(self.generation.checked_add(1)?))
    }

    fn addr(&self) -> Uuid {
        self.id
    }

    /// The higher generation wins. If two processes have the same id and generation by mistake, address and name break the tie,
    /// so that all members keep the same process.
    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.generation, self.addr, &self.name) > (other.generation, other.addr, &other.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use foca::Identity as _;

    fn identity(generation: u64) -> Identity {
        Identity::new(
            Uuid::from_u128(1),
            "A",
            "127.0.0.1:8301".parse().unwrap(),
            generation,
        )
    }

    #[test]
    fn renewed_identity_wins_over_the_old_one() {
        let old = identity(7);
        let new = old.renew().unwrap();
        assert!(new.win_addr_conflict(&old));
        assert!(!old.win_addr_conflict(&new));
        assert_eq!(old.addr(), new.addr());
    }

    #[test]
    fn conflict_at_equal_generation_has_the_same_winner_on_both_sides() {
        let first = identity(7);
        let second = Identity::new(first.id, "A", "127.0.0.2:8301".parse().unwrap(), 7);
        assert_ne!(
            first.win_addr_conflict(&second),
            second.win_addr_conflict(&first)
        );
    }

    #[test]
    fn identity_at_the_maximum_generation_cannot_be_renewed() {
        assert_eq!(identity(u64::MAX).renew(), None);
    }
}
