//! The main paths of the operator on an in-memory Kubernetes: forming, scaling and updating a cluster, watches, and the shutdown.
//!
//! A plain `cargo test` runs these tests, so they must stay quick. All others belong to the target `in_memory`, in `../kube`.

#![allow(clippy::unwrap_used)]

#[path = "../fake/mod.rs"]
mod fake;
#[allow(
    dead_code,
    unused_imports,
    reason = "the target `in_memory` uses the rest"
)]
#[path = "../fake_kube/mod.rs"]
mod fake_kube;
#[allow(
    dead_code,
    unused_imports,
    reason = "the target `in_memory` uses the rest"
)]
#[path = "../support/mod.rs"]
mod support;

mod forming;
mod shutdown;
mod updates;
mod watches;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
