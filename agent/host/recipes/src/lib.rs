//! Protocols that the commands run on top of the HTTP API, and the supervision of the programs that they start.
//!
//! Locks, semaphores and remote execution follow Consul's client, so that the two interoperate. Nothing here parses flags or
//! prints.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

pub mod child_process;
pub mod difference;
pub mod kv;
pub mod lock;
pub mod remote_exec;
pub mod snapshot_agent;
pub mod token_renewal;
