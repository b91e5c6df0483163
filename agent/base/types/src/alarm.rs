//! Alarms, which an agent raises when it detects a risk of split brain or of diverging replicas.
//!
//! An agent lists its alarms in the block `alarms` of `Stats` in `/v1/agent/self`, where the operator reads them.

use std::fmt;

/// Name of the block in `agent info`.
pub const INFO_BLOCK: &str = "alarms";

/// The kind of an alarm, ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// Two servers have committed different entries under one cluster id.
    DivergedHistory,
    /// A server's state differs from the state of other servers at the same Raft index.
    StateMismatch,
    /// Two running processes use the same member identity.
    DuplicateIdentity,
    /// An agent of another cluster has contacted this cluster.
    ForeignCluster,
}

impl AlarmKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [
        Self::DivergedHistory,
        Self::StateMismatch,
        Self::DuplicateIdentity,
        Self::ForeignCluster,
    ];

    /// The name in `agent info` and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::DivergedHistory => "diverged_history",
            Self::StateMismatch => "state_mismatch",
            Self::DuplicateIdentity => "duplicate_identity",
            Self::ForeignCluster => "foreign_cluster",
        }
    }

    /// Whether this kind of alarm means that the servers' data has already diverged. The other kinds only mean that the agent
    /// refused contact with another process.
    pub fn is_critical(self) -> bool {
        matches!(self, Self::DivergedHistory | Self::StateMismatch)
    }
}

/// An alarm. It clears automatically once its cause is gone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The kind of the alarm.
    pub kind: AlarmKind,
    /// Name of the affected node.
    pub node: String,
    /// Description of the finding, in whole sentences.
    pub what: String,
    /// The recommended action, in whole sentences.
    pub remedy: String,
}

impl Alarm {
    /// The alarm's key in [`INFO_BLOCK`]: `KIND.NODE`. The value under that key is the alarm's `Display` text.
    pub fn info_key(&self) -> String {
        format!("{}.{}", self.kind.name(), self.node)
    }

    /// Parses a key of [`INFO_BLOCK`] into kind and node; `None` for an unknown kind, such as one from a newer release.
    pub fn parse_info_key(key: &str) -> Option<(AlarmKind, &str)> {
        let (name, node) = key.split_once('.')?;
        let kind = AlarmKind::ALL.into_iter().find(|kind| kind.name() == name);
        Some((kind?, node))
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.what, self.remedy)
    }
}
