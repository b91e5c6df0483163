//! Tasks of the leader: reconciles Raft peers and the catalog with gossip, and expires sessions, lock delays and tombstones.
//!
//! May use the group `node` and those below it: `from-consul`, `host`, `cluster`, `data`, `client`, `base`.

mod acl;
pub mod autopilot;
mod backoff;
pub mod bootstrap;
pub mod catalog;
mod coordinates;
mod duties;
mod expiry;
mod feature_gate;
mod history;
pub mod peers;
mod row_locks;
mod session_timers;
mod timings;

pub use acl::AclDuty;
pub use catalog::own_row;
pub use coordinates::PendingCoordinates;
pub use duties::Duties;
pub use feature_gate::{FeatureGate, all_servers_support};
pub use row_locks::RowLocks;
pub use session_timers::SessionTimers;
pub use timings::Timings;
