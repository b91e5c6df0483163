//! The workloads as they will be once the writes that were planned so far have succeeded.
//!
//! One reconcile may write a StatefulSet several times: it stores the rollout, closes the gate, changes the template and gives a
//! pod its turn. Each of these writes is planned from the result of the one before.

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::Value;

use super::Context;
use crate::Error;
use crate::events::ClusterEvent;
use crate::objects::{Kind, Workload as _};
use crate::snapshot::KubeObjects;
use operator_apply::Write;
use operator_plan::plan::Mode;
use operator_plan::pods::Manifest;

/// The workloads after the planned writes.
pub(super) struct Draft {
    pub servers: Option<StatefulSet>,
    pub clients: Option<StatefulSet>,
    pub daemon_set: Option<DaemonSet>,
    /// Risks that were found while planning.
    pub warnings: Vec<ClusterEvent>,
}

impl Draft {
    pub(super) fn new(objects: &KubeObjects) -> Self {
        Draft {
            servers: objects.servers.clone(),
            clients: objects.clients.clone(),
            daemon_set: objects.daemon_set.clone(),
            warnings: Vec::new(),
        }
    }

    pub(super) fn set(&mut self, mode: Mode) -> Option<&mut StatefulSet> {
        match mode {
            Mode::Server => self.servers.as_mut(),
            Mode::Client => self.clients.as_mut(),
        }
    }
}

/// Plans a merge patch, and applies it to the draft of the StatefulSet.
pub(super) fn patch_set(set: &mut StatefulSet, patch: Value) -> Result<Write, Error> {
    let mut patched = serde_json::to_value(&*set)?;
    json_patch::merge(&mut patched, &patch);
    let before = std::mem::replace(set, serde_json::from_value(patched)?);
    if set.spec != before.spec {
        next_generation(&mut set.metadata);
    }
    Ok(Write::patch(Kind::StatefulSet, &before.metadata, patch))
}

/// Plans a server-side apply, and gives the draft of the StatefulSet the wanted spec and annotations.
pub(super) fn apply_set(
    context: &Context<'_>,
    set: &mut StatefulSet,
    wanted: &Manifest<StatefulSet>,
) -> Write {
    let write = context.apply(wanted, Some(&set.metadata));
    // Only a new revision is certain to change the stored spec. Admission may revert any other difference.
    if set.revision() != wanted.typed.revision() {
        next_generation(&mut set.metadata);
    }
    set.spec.clone_from(&wanted.typed.spec);
    set.annotations_mut()
        .extend(wanted.typed.annotations().clone());
    write
}

/// Marks a workload's spec as not yet processed by its controller.
pub(super) fn next_generation(workload: &mut ObjectMeta) {
    *workload.generation.get_or_insert_default() += 1;
}
