//! The replicated state machine: KV store, catalog, sessions, ACLs and config entries. Pure: no clock, no I/O, no
//! randomness.
//!
//! The leader proposes a [`Command`], Raft commits it, and every server applies it with [`Store::apply`]. [`Store::query`]
//! answers a [`Query`] from one version of the tables. The functions in [`queries`] give each query the type of its result.
//!
//! May use the group `data` and those below it: `client`, `base`.

pub mod encoding;
pub mod queries;
mod store;
pub mod views;

pub use store::*;
