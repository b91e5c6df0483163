//! Protects the pod of an ephemeral server, whose emptyDir volume has the only copy of the data.

use super::{ClusterState, Stall, Step};
use crate::observe::BootstrapState;

/// The stall that takes the place of `step`, if that step would replace the pod after the cluster has formed.
pub(super) fn keep_pod(state: &ClusterState<'_>, step: &Step) -> Option<Step> {
    let has_data = matches!(state.observed.bootstrap, BootstrapState::Done(_));
    let replaces_pod = matches!(step, Step::ReplaceServer { .. } | Step::RecoverQuorum(_));
    (state.desired.is_ephemeral && has_data && replaces_pod).then(|| {
        let error = "the server is ephemeral, so a new pod would have none of the data; \
                     revert any change of the spec, or delete the ConsulCluster and create it again";
        Step::Stalled(Stall::refused(step, error.to_owned()))
    })
}
