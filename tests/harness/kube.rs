//! Access to a Kubernetes cluster for the end-to-end tests. Requests go through `kubectl proxy`, because the operator's
//! own client and types could hide its mistakes.

mod api;
mod commands;
mod invariants;
mod load;
mod service;
mod snapshots;
mod test_env;
mod tokens;
mod watch;
mod writers;

pub use api::{ApiError, Kube, Resource};
pub use commands::{image, kubectl, output_of, run_command, source_path, testbed};
pub use invariants::Invariants;
pub use load::KubeLoad;
pub use test_env::{CRDS, Options, TestEnv, cluster, find_condition};
pub use watch::{Event, Watch};
pub use writers::{Attempt, Writers, longest_gap, outages, unexpected_failures};

use std::fmt::Display;
use std::time::Duration;

/// Timeout for every condition in Kubernetes tests. It is longer than [`crate::DEADLINE`], because pods start, volumes are
/// created and images are unpacked on a machine that may be busy with other tests.
pub const KUBE_DEADLINE: Duration = Duration::from_secs(600);

/// Interval at which the API is polled for everything that has no watch.
const POLL: Duration = Duration::from_millis(200);

/// Waits until `condition` returns `Ok`. An `Err` describes what is still missing.
///
/// # Panics
/// After [`KUBE_DEADLINE`], with the last `Err`.
#[track_caller]
pub fn wait_for<T, E: Display>(what: &str, condition: impl FnMut() -> Result<T, E>) -> T {
    crate::wait::within(KUBE_DEADLINE, POLL, what, condition)
}
