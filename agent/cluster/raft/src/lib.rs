//! Raft: openraft with this project's log store, snapshots, state machine and network.
//!
//! May use the group `cluster` and those below it: `data`, `client`, `base`.

pub mod clone;
pub mod codec;
pub mod identity;
mod known_peers;
pub mod log;
pub mod recovery;
pub mod snapshot;
pub mod transport;
pub mod types;

mod admission;
mod batch;
mod blocking;
mod buffer;
mod compaction;
mod confirmation;
mod consensus;
mod contacts;
mod damage;
mod election;
mod epochs;
mod error;
mod gate;
mod greeting;
mod inspect;
mod lease;
mod network;
mod progress;
mod roll_call;
mod runtime;
mod scrub;
mod service;
mod shared_store;
mod shortage;
mod state_machine;
mod status;
mod storage;
mod supervisor;
mod telemetry;
mod wire;

pub use admission::Ineligible;
pub use batch::{BatchQueue, Batcher, Precondition};
pub use blocking::run_blocking;
pub use consensus::{Consensus, Options, StartError};
pub use epochs::Fork;
pub use error::Error;
pub use gate::Divergence;
pub use inspect::{EntryDigest, Inspector, LogChanges, Observation, Position, RaftState};
pub use network::AddressBook;
pub use progress::{Stage, Stall};
pub use recovery::QuorumRecovery;
pub use scrub::FileState;
pub use service::Service;
pub use shared_store::SharedStore;
pub use status::{Role, Status, StatusWatch};
pub use types::{Payload, PeerNode, RaftId, TypeConfig};

/// The formats on disk, with the version that this crate reads and writes.
pub const FORMATS: [(&str, u8); 3] = [
    ("raft_entry", codec::VERSION),
    ("raft_log", log::VERSION),
    ("raft_snapshot", snapshot::VERSION),
];
