//! The rules by which entries of old logs keep their meaning.
//!
//! Snapshots and commands need no conversion, because their layout only grows: a new kind of row gets a new section
//! ([`snapshot`](super::snapshot)), and a new operation gets a new variant of [`Command`](super::Command). A new behavior of an
//! existing command starts at a point that the state records, so that every server replays a log to the same state. Most such
//! points are commands of their own, such as [`BeginSessionChecks`](super::Command::BeginSessionChecks). This module has the
//! others.

use super::Tables;
use super::history::Eviction;

impl Tables {
    /// The rule by which a full history makes room.
    ///
    /// Release 0.7.0 and earlier ones drop the oldest entry. They can neither apply a write with an ID nor load a state that has
    /// an era. So once there is an era, only servers that know today's rule apply the log.
    pub(super) fn history_eviction(&self) -> Eviction {
        match self.writes.era {
            Some(_) => Eviction::ByKind,
            None => Eviction::Oldest,
        }
    }
}
