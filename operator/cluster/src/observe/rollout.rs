//! Observes the workloads for the [state machine](operator_plan::plan::rollout::machine) of a rollout.

use std::collections::BTreeMap;

use kube::Resource;

use super::check::Checks;
use super::desired::Wanted;
use crate::objects::{self, PodRole, replica_count};
use crate::rollout::{skips_trial, stored_record};
use crate::snapshot::Snapshot;
use crate::trial::{Fallback, former_template};
use crate::{node_agents, pod_status};
use operator_plan::observe::ImageCheckState;
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::{Revision, Role, Workload};

/// The workloads, by role, whose agents are updated by a rollout with a trial.
pub(super) fn workloads(
    snapshot: &Snapshot,
    revisions: &[Wanted],
    checks: &mut Checks,
) -> BTreeMap<Role, Workload> {
    let mut workloads = BTreeMap::new();
    if skips_trial(&snapshot.cluster) {
        return workloads;
    }

    let objects = &snapshot.objects;
    for wanted in revisions {
        let found = match wanted.role {
            PodRole::FirstServer | PodRole::Servers => {
                stateful_set(snapshot, Mode::Server, wanted, checks)
            }
            PodRole::Clients => stateful_set(snapshot, Mode::Client, wanted, checks),
            PodRole::ClientAgents => objects.daemon_set.as_ref().and_then(|set| {
                let workload = Workload {
                    rollback_check: rollback_check(snapshot, Role::NodeAgents, set, checks),
                    ..node_agents::workload(set, &objects.node_agents, wanted)?
                };
                Some((Role::NodeAgents, workload))
            }),
        };
        workloads.extend(found);
    }
    workloads
}

/// The rollout planner's view of a StatefulSet. `None` if it has no pods to protect.
fn stateful_set(
    snapshot: &Snapshot,
    mode: Mode,
    wanted: &Wanted,
    checks: &mut Checks,
) -> Option<(Role, Workload)> {
    let objects = &snapshot.objects;
    let spec = &snapshot.cluster.spec;
    let set = objects.set(mode)?;
    let is_in_trial = Fallback::of(set).is_some();

    // Clients that were manually scaled to 0 during a trial still count, so that they come back with their previous template.
    let has_pods = match mode {
        Mode::Server => objects.hibernation().is_none(),
        Mode::Client => {
            replica_count(set) > 0 || (is_in_trial && spec.clients > 0 && !spec.hibernate)
        }
    };
    if !has_pods || pod_status::has_bootstrap_template(set) {
        return None;
    }

    let fallback = Fallback::next(set);
    let files = fallback.files.and_then(|name| objects.config_map(&name));
    let has_only_copy = mode == Mode::Server && spec.ephemeral && replica_count(set) == 1;
    let workload = Workload {
        good: Revision {
            template: fallback.revision,
            settings: files.and_then(|map| objects::common_settings(map.data.as_ref()?)),
        },
        wanted: wanted.revision.clone(),
        record: stored_record(set),
        is_irreversible: has_only_copy || (is_in_trial && former_template(set).is_none()),
        rollback_check: rollback_check(snapshot, mode.into(), set, checks),
        ..Workload::default()
    };
    Some((mode.into(), workload))
}

/// See [`Workload::rollback_check`].
fn rollback_check(
    snapshot: &Snapshot,
    role: Role,
    set: &(impl Resource + objects::Workload),
    checks: &mut Checks,
) -> Option<ImageCheckState> {
    let good = former_template(set)?;
    let failed = set.template()?;
    if pod_status::template_revision(&good) == set.revision() {
        // The workload has the last good template, either unchanged or after a rollback.
        return None;
    }

    // Start the check only after the rollout state that requires it has been stored on the workload.
    if !stored_record(set).is_some_and(|record| record.rollout.state.needs_rollback_check()) {
        return Some(ImageCheckState::Running);
    }
    checks.observe_rollback(snapshot, role, &good, failed)
}
