//! Creates and saves the Secret with the keys, certificates and tokens of a cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Map, Value, json};

use super::{Context, Keys, Purpose, Task};
use crate::objects::{self, Kind};
use crate::snapshot::Snapshot;
use crate::{Error, names};
use operator_api::crd::Retention;
use operator_api::typed;
use operator_apply::Write;
use operator_plan::problem::Blocks;
use operator_plan::security::{self, ClusterSecrets, Stages, is_temporary};

/// The secrets of a cluster that is about to be formed, if they have to be created or issued again, and the writes that store them.
pub(super) fn initial(
    context: &Context<'_>,
    keys: Keys<'_>,
) -> Result<Option<(ClusterSecrets, Vec<Write>)>, Error> {
    let Snapshot {
        cluster,
        secrets,
        now,
        ..
    } = context.snapshot;
    if let Some(earlier) = &secrets.own {
        let reissued = security::reissue(
            cluster,
            &secrets.user,
            earlier,
            now.as_second(),
            keys.issuer,
        )
        .map_err(|error| Error::NotYet(error.to_string()))?;
        return Ok(reissued.map(|secrets| {
            let writes = save(context, &secrets);
            (secrets, writes)
        }));
    }

    let stages = Stages::initial(&cluster.spec);
    if stages == Stages::default() {
        return Ok(None);
    }
    let secrets = issue(context, stages, keys)?;
    let write = create(context, &secrets);
    Ok(Some((secrets, vec![write])))
}

/// New keys, certificates and tokens.
pub(super) fn issue(
    context: &Context<'_>,
    stages: Stages,
    keys: Keys<'_>,
) -> Result<ClusterSecrets, Error> {
    let Snapshot {
        cluster,
        secrets,
        now,
        ..
    } = context.snapshot;
    security::issue(
        cluster,
        &secrets.user,
        stages,
        now.as_second(),
        keys.random,
        keys.issuer,
    )
    .map_err(|error| Error::NotYet(error.to_string()))
}

pub(super) fn create(context: &Context<'_>, secrets: &ClusterSecrets) -> Write {
    Write::CreateNew(context.manifest(&objects::cluster_secrets(context.cluster, secrets)))
}

/// Whether the Secret was lost, and has only been rebuilt in memory.
fn is_unstored(snapshot: &Snapshot) -> bool {
    snapshot.secrets.own.is_some() && snapshot.secrets.version.is_none()
}

/// Stores a rebuilt Secret. If the Secret has reappeared in the meantime, the next reconcile uses that one.
pub(super) fn store_rebuilt(context: &Context<'_>) -> Vec<Task> {
    match &context.snapshot.secrets.own {
        Some(secrets) if is_unstored(context.snapshot) => {
            vec![Task::new(
                Purpose::RebuiltSecret,
                [create(context, secrets)],
            )]
        }
        _ => Vec::new(),
    }
}

/// Keeps a task from acting on a rebuilt Secret that the API server refuses to store.
pub(super) fn after_storing(context: &Context<'_>, task: Task) -> Task {
    if is_unstored(context.snapshot) {
        task.needing(Blocks::AllAgents)
    } else {
        task
    }
}

/// Updates the Secret's owner reference, so that the Secret is retained exactly when the volumes are.
pub(super) fn follow_retention(context: &Context<'_>) -> Option<Write> {
    let cluster = context.cluster;
    let secrets = &context.snapshot.secrets;
    secrets.own.as_ref()?;
    let version = secrets.version.clone()?;

    let is_cluster = |owner: &OwnerReference| Some(&owner.uid) == cluster.metadata.uid.as_ref();
    // Until the cluster ID is recorded, the volumes are retained regardless of the spec.
    let is_recorded = cluster
        .status
        .as_ref()
        .is_some_and(|status| status.cluster_id.is_some());
    let volumes_follow = is_recorded && context.objects.hibernation().is_none();
    let mut owners = secrets.owners.clone();
    match (
        objects::storage(cluster).retain.when_deleted,
        owners.iter().any(is_cluster),
    ) {
        (Retention::Retain, true) => owners.retain(|owner| !is_cluster(owner)),
        (Retention::Delete, false) if owners.is_empty() && volumes_follow => {
            owners.push(cluster.owner_reference());
        }
        _ => return None,
    }

    let name = names::cluster_secrets(context.name);
    let seen = typed! { ObjectMeta { name, resource_version: version } };
    let patch = json!({"metadata": {"ownerReferences": owners}});
    Some(Write::patch(Kind::Secret, &seen, patch))
}

/// Replaces the Secret that was read.
pub(super) fn save(context: &Context<'_>, secrets: &ClusterSecrets) -> Vec<Write> {
    let stored = &context.snapshot.secrets;
    let object = objects::cluster_secrets(context.cluster, secrets);
    let mut seen = object.metadata.clone();
    seen.resource_version.clone_from(&stored.version);
    let mut writes = vec![context.apply(&object, Some(&seen))];

    // An apply keeps keys that another manager has also set, for example by restoring a copy. Remove temporary keys explicitly.
    let wanted = secrets.data();
    let obsolete: Map<String, Value> = (stored.keys.iter())
        .filter(|key| is_temporary(key) && !wanted.contains_key(*key))
        .map(|key| (key.clone(), Value::Null))
        .collect();
    if !obsolete.is_empty() {
        writes.push(Write::patch(Kind::Secret, &seen, json!({"data": obsolete})));
    }
    writes
}
