//! Refusals of state exchanges. Only their text is sent, so the wording that [`RefusalKind::decode`] matches is part of the
//! protocol and must not change.

use std::net::{IpAddr, SocketAddr};

use uuid::Uuid;

use super::identity::Identity;
use super::settings::ALL_DATACENTERS;
use agent_types::access::STRANGER_REMEDY;
use agent_types::alarm::Alarm;

/// Prefix of the refusal that a node sends when a request is addressed to a different node.
const OTHER_NODE: &str = "this is another node than the expected one";

/// The refusal that a node sends after it has left.
const HAS_LEFT: &str = "this node has left the pool";

/// Prefix of the refusal of an agent that has a public address and has proved no secret.
const STRANGER: &str = "unauthenticated agent at the public address";

/// Suffix of a refusal that is sent after a probe confirmed that the holder of the node id is running.
const VERIFIED: &str = ", which is running";

/// Why this node does not merge a message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// This node has left.
    #[error("{HAS_LEFT}")]
    HasLeft,
    /// The request is addressed to a different node.
    #[error("{OTHER_NODE}: '{}', node {}", own.name, own.id)]
    OtherNode { own: Identity },
    /// The request is addressed to a former address of this node.
    #[error("{OTHER_NODE}: '{}' has moved to {}", own.name, own.addr)]
    Moved { own: Identity },
    /// The address is not in the allowed networks of this node.
    #[error("{address} is outside of serf_{pool}_allowed_cidrs of '{own_name}'")]
    AddressNotAllowed {
        address: SocketAddr,
        /// `lan` or `wan`.
        pool: &'static str,
        own_name: String,
    },
    /// The address is public, and nothing authenticates it. The text is sent to strangers, so it reveals nothing about this node.
    #[error("{STRANGER} {0}: {STRANGER_REMEDY}")]
    Stranger(IpAddr),
    /// The sender is in the pool of another datacenter, or only one side is in the WAN pool.
    #[error(
        "'{}' at {} is {}, '{}' at {} {}",
        sender.name, sender.addr, in_pool(sender_pool), own.name, own.addr, in_pool(own_pool)
    )]
    OtherPool {
        sender: Identity,
        sender_pool: String,
        own: Identity,
        own_pool: String,
    },
    /// The node id of `newcomer` belongs to the running `holder`.
    #[error(
        "node id {} of '{}' at {} is in use by '{}' at {}{VERIFIED}",
        newcomer.id, newcomer.name, newcomer.addr, holder.name, holder.addr
    )]
    IdInUse {
        newcomer: Identity,
        holder: Identity,
    },
    /// The name of `newcomer` belongs to the living `holder`.
    #[error(
        "name '{}' of node {} at {} is in use by node {} at {}",
        newcomer.name, newcomer.id, newcomer.addr, holder.id, holder.addr
    )]
    NameInUse {
        newcomer: Identity,
        holder: Identity,
    },
    /// A client has the name of this server, which is down.
    #[error(
        "name '{name}' is reserved for the server {id} at {address}, which is down: choose another name, or run `agent force-leave {name}` if that server is permanently gone"
    )]
    NameReserved {
        name: String,
        id: Uuid,
        address: SocketAddr,
    },
    /// The sender's pool has another cluster.
    #[error("{alarm}")]
    Foreign {
        alarm: Box<Alarm>,
        /// The ID of the sender's cluster, to which this node could move. Set only if it has restored a snapshot of a cluster that
        /// this node belongs to, or once belonged to.
        successor: Option<Uuid>,
    },
}

/// Why a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// The expected node has left, or no longer has that address.
    Gone,
    /// Another running process has this node id.
    IdInUse(Uuid),
    /// This node has a public address, and has proved no secret.
    Stranger,
    /// Any other reason.
    Other,
}

impl RefusalKind {
    /// Decodes the text of a refusal.
    pub(crate) fn decode(text: &str) -> Self {
        if text.starts_with(OTHER_NODE) || text == HAS_LEFT {
            return Self::Gone;
        }
        if text.starts_with(STRANGER) {
            return Self::Stranger;
        }
        id_in_use(text).map_or(Self::Other, Self::IdInUse)
    }
}

/// The refusal of `newcomer`, whose node id belongs to the running `holder`.
pub(crate) fn in_use(newcomer: &Identity, holder: &Identity) -> Refusal {
    Refusal::IdInUse {
        newcomer: newcomer.clone(),
        holder: holder.clone(),
    }
}

fn in_pool(pool: &str) -> String {
    match pool {
        ALL_DATACENTERS => "in the WAN pool".to_owned(),
        datacenter => format!("in datacenter '{datacenter}'"),
    }
}

fn id_in_use(text: &str) -> Option<Uuid> {
    let rest = text.strip_prefix("node id ")?.strip_suffix(VERIFIED)?;
    rest.split_once(" of ")?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_of_a_refusal_is_decoded_from_its_text() {
        let id = Uuid::from_u128(7);
        let unverified =
            format!("node id {id} of 'a' at 127.0.0.1:1 is in use by 'a' at 127.0.0.1:1");
        let verified = format!("{unverified}, which is running");
        let node = Identity::new(id, "a", ([127, 0, 0, 1], 1).into(), 1);
        assert_eq!(in_use(&node, &node).to_string(), verified);
        for (text, kind) in [
            ("this node has left the pool", RefusalKind::Gone),
            (
                "this is another node than the expected one: 'a'",
                RefusalKind::Gone,
            ),
            (verified.as_str(), RefusalKind::IdInUse(id)),
            (unverified.as_str(), RefusalKind::Other),
        ] {
            assert_eq!(RefusalKind::decode(text), kind, "{text}");
        }
    }
}
