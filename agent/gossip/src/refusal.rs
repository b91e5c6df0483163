//! Refusals that the refused node acts on. The wire has only their text, so the wording in this file is part of the
//! protocol, and cannot change.

use uuid::Uuid;

use super::identity::Identity;

/// Prefix of the refusal that a node sends when a request is addressed to a different node.
pub(crate) const OTHER_NODE: &str = "this is another node than the expected one";

/// The refusal that a node sends after it has left.
pub(crate) const HAS_LEFT: &str = "this node has left the pool";

/// Suffix of a refusal that is sent after a probe confirmed that the holder of the node id is running.
const VERIFIED: &str = ", which is running";

/// Why a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// The expected node has left, or no longer has that address.
    Gone,
    /// Another running process has this node id.
    IdInUse(Uuid),
    /// Any other reason.
    Other,
}

impl RefusalKind {
    /// Decodes the text of a refusal.
    pub(crate) fn decode(text: &str) -> Self {
        if text.starts_with(OTHER_NODE) || text == HAS_LEFT {
            return Self::Gone;
        }
        id_in_use(text).map_or(Self::Other, Self::IdInUse)
    }
}

/// The refusal of `newcomer`, whose node id belongs to the running `holder`.
pub(crate) fn in_use(newcomer: &Identity, holder: &Identity) -> String {
    format!(
        "node id {} of '{}' at {} is in use by '{}' at {}{VERIFIED}",
        newcomer.id, newcomer.name, newcomer.addr, holder.name, holder.addr
    )
}

fn id_in_use(text: &str) -> Option<Uuid> {
    let rest = text.strip_prefix("node id ")?.strip_suffix(VERIFIED)?;
    rest.split_once(" of ")?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_of_earlier_releases_are_decoded() {
        let id = Uuid::from_u128(7);
        let unverified =
            format!("node id {id} of 'a' at 127.0.0.1:1 is in use by 'a' at 127.0.0.1:1");
        let verified = format!("{unverified}, which is running");
        let node = Identity::new(id, "a", ([127, 0, 0, 1], 1).into(), 1);
        assert_eq!(in_use(&node, &node), verified);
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
