//! Protocols that the commands run on top of the HTTP API, and the supervision of the programs that they start.
//!
//! Locks, semaphores and remote execution follow Consul's client, so that the two interoperate. This is a crate of its own so that
//! it cannot reach the flags or the output of a command.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

pub mod child_process;
pub mod debug;
pub mod difference;
pub mod kv;
pub mod lock;
pub mod oidc_callback;
pub mod prefix_restore;
pub mod remote_exec;
pub mod snapshot_agent;
pub mod token_renewal;
pub mod token_sink;
pub mod watch;
