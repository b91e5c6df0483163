//! The remedy for a server that exits because of a damaged file. The agent's own advice is to restore or remove the file, but its
//! image has no shell.

use operator_api::names;

use super::deleted_claims::{Disruption, may_disrupt};
use super::safety::{StopMode, may_stop};
use super::{ClusterState, Slot};
use crate::observe::Start;

/// How to get rid of a damaged file of this server. None unless its agent is in a crash loop, and has a volume.
pub(super) fn remedy(state: &ClusterState<'_>, slot: &Slot) -> Option<String> {
    let desired = state.desired;
    let agent = state.server(slot);
    let is_looping = agent.is(|running| running.start == Start::Failing)
        && agent.crash.as_ref()?.container == names::CONTAINER;
    if !is_looping || desired.is_ephemeral {
        return None;
    }

    let can_be_rebuilt = may_stop(state, slot, StopMode::Stop).is_ok()
        && may_disrupt(state, slot, Disruption::Discard).is_ok();
    if can_be_rebuilt {
        return Some(format!(
            "if the error names a damaged file, rebuild the server from the others: {} --delete-volume",
            desired.replace_command(slot)
        ));
    }

    let pod = names::server_pod(&desired.name, desired.server_ordinal(&slot.name)?);
    Some(format!(
        "if the error names a damaged file, repair it from a shell in a copy of the pod: kubectl --namespace {} debug {pod} -it --copy-to={pod}-repair --same-node --profile=restricted --container={} --image=busybox -- sh",
        desired.namespace,
        names::CONTAINER
    ))
}
