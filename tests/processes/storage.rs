//! Storage tests: crashes, corruption, resource exhaustion, rollbacks, recovery and snapshots.

mod damage;
mod full_disk;
mod key_pair;
mod raft_recovery;
mod restore;
mod rollback;
mod s3;
mod shortages;
mod snapshot_agent;
mod snapshot_storage;
mod snapshots;
mod stalled_disk;
pub(crate) mod state_check;
