//! The part of a node's environment that a client needs too: outgoing connections, small files and randomness.
//!
//! The kubectl plugin links this crate, so it must compile for macOS. `agent-env` re-exports it, and adds the Linux-only parts.
//!
//! May use only other crates of the group `base`.

pub mod bounded_file;
mod descriptors;
mod lookups;
mod net;
mod outgoing;
mod random;
pub mod text_file;

pub use descriptors::{DescriptorPermit, DescriptorUse, Descriptors, raise_descriptor_limit};
pub use net::{BoxStream, Datagrams, Listener, Net, ReturnPath, Stream, connect_to_host};
pub use outgoing::{OutgoingNet, set_tcp_options};
pub use random::{OsRandom, Random, SeededRandom, bounded};
