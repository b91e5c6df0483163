//! Test support for several crates: a fuzzer for decoders, and an HTTP server with scripted answers.
//!
//! May use the group `base`.

pub mod fuzz;
mod scripted_server;

pub use scripted_server::{ReceivedRequest, ScriptedAnswer, ScriptedServer};
