//! Records with the tags of members, and intents to leave.

use super::tags::Tags;

/// The tags of a member. Only the member itself writes them; (generation, version) orders the versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// Generation of the member when it wrote this record.
    pub(crate) generation: u64,
    /// Increases with every change within a generation.
    pub(crate) version: u64,
    /// The tags.
    pub(crate) tags: Tags,
}

impl Record {
    /// Key by which records are ordered; the newer one is greater.
    pub(crate) fn order(&self) -> (u64, u64) {
        (self.generation, self.version)
    }
}

/// A statement that a member leaves. The variants are in ascending order of precedence: of two intents for the same generation,
/// the later variant wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Intent {
    /// The member has announced that it will leave.
    Leaving = 1,
    /// An operator has forced the member into the left state. Takes effect only if SWIM considers the member dead; a live member
    /// refutes it.
    Forced = 2,
    /// The member has left.
    Left = 3,
    /// The member is to be removed from the member list: by an operator, or after `reconnect_timeout`. Takes effect like
    /// `Forced`.
    Forgotten = 4,
}

impl Intent {
    /// The intent with this number on the wire.
    pub(crate) fn decode(byte: u8) -> Option<Self> {
        [Self::Leaving, Self::Forced, Self::Left, Self::Forgotten]
            .into_iter()
            .find(|intent| *intent as u8 == byte)
    }
}
