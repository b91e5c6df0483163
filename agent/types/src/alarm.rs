//! Alarms: threats to "one cluster, one history" that an agent has found.
//!
//! An agent lists them in the block `alarms` of `Stats` in `/v1/agent/self`, where the operator reads them.

use std::fmt;

/// Name of the block in `agent info`.
pub const INFO_BLOCK: &str = "alarms";

/// What an alarm is about, the most severe first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// Two servers have committed different entries under one cluster id.
    DivergedHistory,
    /// A server's state differs from that of others at the same index.
    StateMismatch,
    /// Two running processes have the identity of one member.
    DuplicateIdentity,
    /// An agent of another cluster is in contact with this one.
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

    /// Whether data differs already. The other kinds report a contact that was refused.
    pub fn is_critical(self) -> bool {
        matches!(self, Self::DivergedHistory | Self::StateMismatch)
    }
}

/// An alarm. It ends by itself when its cause is gone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// What it is about.
    pub kind: AlarmKind,
    /// Name of the node that it is about.
    pub node: String,
    /// What was found, in whole sentences.
    pub what: String,
    /// What to do, in whole sentences.
    pub remedy: String,
}

impl Alarm {
    /// Its key in [`INFO_BLOCK`]: `KIND.NODE`. The value is the alarm as it is displayed.
    pub fn info_key(&self) -> String {
        format!("{}.{}", self.kind.name(), self.node)
    }

    /// Kind and node of a key in [`INFO_BLOCK`]; `None` for a kind of a later release.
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
