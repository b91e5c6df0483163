//! The oldest release that the operator supports. It leaves a cluster of an earlier release unchanged.

use super::Stall;
use crate::observe::{BootstrapState, Observed};

/// The oldest release whose agents and pods are supported.
pub const OLDEST: &str = "0.8.0";

/// Whether this version is before [`OLDEST`]. False for an empty version, which is unknown.
pub fn is_unsupported(version: &str) -> bool {
    !version.is_empty() && numbers(version) < numbers(OLDEST)
}

/// The parts of a version, for comparison.
pub(crate) fn numbers(version: &str) -> Vec<u64> {
    let parts = version.split(['.', '-', '+']);
    parts.map(|part| part.parse().unwrap_or(0)).collect()
}

/// The stall of a cluster that has an agent or a pod of an unsupported release.
pub(super) fn require_upgrade(observed: &Observed) -> Option<Stall> {
    let mut agents = observed.servers.iter().chain(&observed.clients);
    let of_agent = agents.find_map(|(name, agent)| {
        let version = &agent.answers.as_ref()?.version;
        is_unsupported(version).then(|| Stall::UpgradeRequired {
            subject: name.clone(),
            version: Some(version.clone()),
            is_new: matches!(observed.bootstrap, BootstrapState::Reserved(_)),
        })
    });
    of_agent.or_else(|| {
        Some(Stall::UpgradeRequired {
            subject: observed.unsupported_object.clone()?,
            version: None,
            is_new: false,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_before_the_oldest_release_are_unsupported() {
        for version in ["0.1.0", "0.7.0", "0.7.12"] {
            assert!(is_unsupported(version), "{version}");
        }
        for version in ["", "0.8.0", "0.8.0-rc.1", "0.9.0", "0.10.0", "1.0.0"] {
            assert!(!is_unsupported(version), "{version}");
        }
    }
}
