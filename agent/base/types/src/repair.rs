//! How a server reports to the leader and the operator that it has repaired its damaged Raft data (safety rule 26).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Gossip tag of a server that found damaged data at startup and is waiting for a leader. Such a server does not take part in
/// Raft.
pub const DAMAGED_TAG: &str = "damaged";

/// Gossip tag of a server that has recently been repaired. See [`Repair::tag`].
pub const REPAIR_TAG: &str = "repair";

/// Name of the `info` block that describes a server's last repair. See [`Repair::info`].
pub const INFO_BLOCK: &str = "last_repair";

/// How damage was repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RepairKind {
    /// The server moved its data aside at startup and rejoined under a new Raft ID.
    Rejoined,
    /// The server rewrote a damaged file from its in-memory state, or at startup from its other files.
    Rewritten,
}

/// One repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Repair {
    /// How the damage was repaired.
    pub kind: RepairKind,
    /// Time of the repair by the server's clock, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// Description of the damage, including the file name.
    pub damage: String,
}

impl RepairKind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Rejoined, Self::Rewritten];

    /// The name in metrics, gossip tags and `info`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rejoined => "rejoined",
            Self::Rewritten => "rewritten",
        }
    }

    /// Describes the repair as a phrase that follows the server's name in a message.
    pub fn description(self) -> &'static str {
        match self {
            Self::Rejoined => "set its damaged Raft data aside, and rejoined",
            Self::Rewritten => "replaced a damaged file with one rebuilt from its intact data",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

impl Repair {
    /// The value of [`REPAIR_TAG`]. It omits the description of the damage, because gossip tags must be short.
    pub fn tag(&self) -> String {
        format!("{}:{}", self.kind.name(), self.unix_ms)
    }

    /// The kind and time in a value of [`REPAIR_TAG`].
    pub fn parse_tag(value: &str) -> Option<(RepairKind, u64)> {
        let (kind, unix_ms) = value.split_once(':')?;
        Some((RepairKind::parse(kind)?, unix_ms.parse().ok()?))
    }

    /// The content of [`INFO_BLOCK`].
    pub fn info(&self) -> BTreeMap<String, String> {
        BTreeMap::from([
            ("damage".to_owned(), self.damage.clone()),
            ("kind".to_owned(), self.kind.name().to_owned()),
            ("unix_ms".to_owned(), self.unix_ms.to_string()),
        ])
    }

    /// The inverse of [`Repair::info`].
    pub fn from_info(block: &BTreeMap<String, String>) -> Option<Self> {
        Some(Self {
            kind: RepairKind::parse(block.get("kind")?)?,
            unix_ms: block.get("unix_ms")?.parse().ok()?,
            damage: block.get("damage")?.clone(),
        })
    }
}
