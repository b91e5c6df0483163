//! Integration tests with real agents and operators as processes on loopback, one module per subject. `make test-e2e` runs
//! them; `tests/smoke` has the main paths.
//!
//! All modules are in one test binary, because every further binary would link the whole agent again. The tests mostly wait, so
//! more of them run at once than there are cores. `cargo test --workspace --test processes storage::` runs one module.

mod accidents;
mod api;
mod bootstrap;
mod defaults;
mod diagnosis;
mod security;
mod situations;
mod storage;
mod upgrade;
