//! Types that several crates share: HCL and JSON documents, durations, names, secrets, coordinates, format versions, PEM text,
//! URLs, SPIFFE ids, tables, the snapshot file format, and the reloadable configuration keys. Pure.
//!
//! May use only other crates of the group `base`.

pub mod access;
pub mod alarm;
pub mod archive;
pub mod cidr;
pub mod colour;
pub mod coordinate;
pub mod diagnosis;
pub mod document;
pub mod duration;
pub mod escape;
pub mod event;
pub mod formats;
pub mod go_base64;
pub mod go_bool;
pub mod go_hash;
pub mod go_json;
mod gossip_key;
pub mod key;
pub mod live_keys;
pub mod name;
pub mod pem;
pub mod percent;
pub mod readiness;
pub mod remote_exec;
pub mod repair;
mod reported_errors;
pub mod restart;
mod secret;
pub mod size;
pub mod spiffe;
pub mod suggest;
pub mod table;
pub mod usage;
pub mod version;

pub use gossip_key::{GossipKey, KeyError};
pub use reported_errors::ReportedErrors;
pub use secret::{Secret, hide_query, program_name};
