//! Creates the `ConsulSnapshot` that precedes an image change or a scale-down.
//!
//! The snapshot's name contains the spec's generation, so no other record is needed. It has no owner and belongs to no schedule,
//! so it outlives the cluster and does not count towards a retention limit.

use super::Context;
use crate::snapshot::SafetySnapshotLookup;
use crate::{Error, names};
use operator_api::crd::ConsulSnapshot;
use operator_api::k8s::set_label;
use operator_apply::Write;

/// Label of a safety snapshot. Its value is the name of the cluster.
const BEFORE_CHANGE: &str = "consulcluster.dev/before-change";

/// Creates the snapshot, with the destination, the encryption and the limits of the schedule.
pub(super) fn take(context: &Context<'_>, name: &str) -> Result<Vec<Write>, Error> {
    let SafetySnapshotLookup::Absent {
        schedule: Some(schedule),
    } = &context.snapshot.safety_snapshot
    else {
        return Err(Error::Changed("the schedule was deleted".to_owned()));
    };

    let mut snapshot = ConsulSnapshot::new(name, schedule.spec.snapshot());
    set_label(&mut snapshot.metadata, names::MANAGED_BY, names::MANAGER);
    set_label(&mut snapshot.metadata, BEFORE_CHANGE, context.name);
    Ok(vec![Write::Create(context.manifest(&snapshot))])
}
