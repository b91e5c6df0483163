//! Records finished snapshots and started restores in annotations, because Velero and Argo CD drop the status when they recreate
//! a resource. Pure.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use super::job::short;
use super::snapshot::extension;
use operator_api::crd::{ConsulRestore, ConsulSnapshot, ConsulSnapshotStatus};
use operator_api::k8s::annotation;

/// Annotation of a finished `ConsulSnapshot`: its status.
pub const RESULT: &str = "consulcluster.dev/result";

/// Annotation of the servers' volume claims and StatefulSet. It lists the restores that were started on their data, oldest first.
/// Each entry is `HASH=UID`, where the hash covers the restore's name and source.
pub const RESTORES: &str = "consulcluster.dev/restores";

/// Annotation that confirms that a `ConsulRestore` may run again. Its value is the start of the resource's UID, so a copy in git
/// or in a backup has no effect.
const CONFIRM: &str = "consulcluster.dev/confirm";

/// Label of the objects that Velero has restored.
const VELERO: &str = "velero.io/restore-name";

/// Maximum number of restores in the annotation [`RESTORES`].
const RESTORES_MAX: usize = 256;

/// The value of [`RESULT`], if the snapshot is finished and lacks it.
pub fn missing_result(snapshot: &ConsulSnapshot) -> Option<String> {
    let status = snapshot.status.as_ref()?;
    let is_missing =
        status.phase.is_final() && status.file.is_some() && recorded_result(snapshot).is_none();
    let short = ConsulSnapshotStatus {
        conditions: Vec::new(),
        observed_generation: None,
        ..status.clone()
    };
    is_missing.then(|| json!(short).to_string())
}

/// The final status recorded in the annotation [`RESULT`]. Ignored in a copy with another name, which is a new snapshot.
pub fn recorded_result(snapshot: &ConsulSnapshot) -> Option<ConsulSnapshotStatus> {
    let text = annotation(&snapshot.metadata, RESULT)?;
    let status: ConsulSnapshotStatus = serde_json::from_str(text).ok()?;
    let file = status.file.as_deref()?;
    let (name, uid) = file.strip_suffix(extension(snapshot))?.rsplit_once('-')?;
    let is_own = Some(name) == snapshot.metadata.name.as_deref() && !uid.contains('/');
    (is_own && status.phase.is_final()).then_some(status)
}

/// The entry of a restore in [`RESTORES`].
pub fn entry(restore: &ConsulRestore) -> String {
    let name = restore.metadata.name.as_deref().unwrap_or_default();
    let hash = operator_plan::plan::hash(&format!("{name} {}", json!(restore.spec.source)));
    let uid = restore.metadata.uid.as_deref().unwrap_or_default();
    format!("{hash}={}", short(uid))
}

/// The entries in the annotations of these objects, oldest first.
pub fn entries<'a>(objects: impl IntoIterator<Item = &'a ObjectMeta>) -> Vec<String> {
    let notes = objects
        .into_iter()
        .filter_map(|object| annotation(object, RESTORES));
    let mut seen = BTreeSet::new();
    let all = notes.flat_map(str::split_whitespace);
    all.filter(|entry| seen.insert(*entry))
        .map(str::to_owned)
        .collect()
}

/// The new value of [`RESTORES`] for an object that lacks one of these entries. `None` if the object has them all.
pub fn missing_entries(object: &ObjectMeta, all: &[String]) -> Option<String> {
    let newest = &all[all.len().saturating_sub(RESTORES_MAX)..];
    let own = entries([object]);
    let is_whole = newest.iter().all(|entry| own.contains(entry));
    (!is_whole).then(|| newest.join(" "))
}

/// The new value of [`RESTORES`] for an object that has this entry, without it. `None` if the object lacks the entry.
pub fn without_entry(object: &ObjectMeta, entry: &str) -> Option<String> {
    let mut own = entries([object]);
    own.remove(own.iter().position(|other| other == entry)?);
    Some(own.join(" "))
}

/// Why a restore needs the user's confirmation: it may have run before under another UID, or a newer restore, named by `later`,
/// has already started. `None` if it may run.
pub(crate) fn unconfirmed(
    restore: &ConsulRestore,
    started: &[String],
    later: Option<&str>,
) -> Option<String> {
    let metadata = &restore.metadata;
    let own = entry(restore);
    let (hash, uid) = own.split_once('=')?;
    if annotation(metadata, CONFIRM) == Some(uid) {
        return None;
    }

    let is_earlier = |other: &String| *other != own && other.split('=').next() == Some(hash);
    let has_label = |labels: &BTreeMap<String, String>| labels.contains_key(VELERO);
    let why = if started.iter().any(is_earlier) {
        "a ConsulRestore with this name and source has run on this cluster before".to_owned()
    } else if metadata.labels.as_ref().is_some_and(has_label) {
        "Velero has restored this resource without its status, so it may have run before".to_owned()
    } else {
        let later = later?;
        format!("this restore was still pending when the ConsulRestore \"{later}\" started")
    };

    let name = metadata.name.as_deref().unwrap_or_default();
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    Some(format!(
        "{why}; running this ConsulRestore now would replace all newer data: delete it, or confirm it with: kubectl --namespace {namespace} annotate --overwrite consulrestore {name} {CONFIRM}={uid}"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn restore(metadata: Value, snapshot: &str) -> ConsulRestore {
        let spec = json!({"cluster": "c", "source": {"snapshot": snapshot}});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    #[test]
    fn recreated_restore_needs_confirmation_before_it_runs_again() {
        let first = restore(json!({"name": "back", "uid": "11111111-a"}), "monday");
        let started = [entry(&first)];
        let waits = |metadata, snapshot| unconfirmed(&restore(metadata, snapshot), &started, None);
        assert_eq!(unconfirmed(&first, &started, None), None);
        let again = json!({"name": "back", "uid": "22222222-a"});
        let why = waits(again.clone(), "monday").unwrap();
        assert!(
            why.ends_with("back consulcluster.dev/confirm=22222222"),
            "{why}"
        );
        assert_eq!(waits(again.clone(), "tuesday"), None);
        for (confirmed, runs) in [("22222222", true), ("11111111", false)] {
            let mut again = again.clone();
            again["annotations"] = json!({CONFIRM: confirmed});
            assert_eq!(waits(again, "monday").is_none(), runs, "{confirmed}");
        }
        let of_velero = json!({"name": "other", "uid": "3", "labels": {VELERO: "r"}});
        assert!(waits(of_velero, "monday").is_some());
    }

    #[test]
    fn renamed_copy_of_a_snapshot_ignores_the_result_annotation_of_the_original() {
        let snapshot = |name: &str, result: Option<&str>, status: Value| -> ConsulSnapshot {
            let metadata =
                json!({"name": name, "annotations": result.map(|text| json!({RESULT: text}))});
            let spec = json!({"cluster": "c", "destination": {"pvc": {"claimName": "keep"}}});
            serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status}))
                .unwrap()
        };
        let status = json!({"phase": "Completed", "file": "now-11111111.snap", "index": 7});
        let result = missing_result(&snapshot("now", None, status.clone())).unwrap();
        assert_eq!(
            missing_result(&snapshot("now", Some(&result), status)),
            None
        );
        let recorded = |name| recorded_result(&snapshot(name, Some(&result), Value::Null));
        assert_eq!(recorded("now").and_then(|status| status.index), Some(7));
        assert_eq!(recorded("copy"), None);
    }
}
