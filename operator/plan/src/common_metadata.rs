//! Puts `spec.commonMetadata` on objects.
//!
//! Each object lists the keys that were added to it in the annotation [`COMMON_METADATA`]. This allows removing a key that was
//! deleted from the spec, even from pods and claims, which the operator does not apply.

use std::collections::{BTreeMap, BTreeSet};

use operator_api::crd::{CommonMetadata, PodMetadata};
use operator_api::k8s::annotate;
use operator_api::k8s::types::ObjectMeta;
use operator_api::names::COMMON_METADATA;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

type Entries = BTreeMap<String, String>;

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Record {
    labels: BTreeSet<String>,
    annotations: BTreeSet<String>,
}

impl Record {
    fn of(object: &ObjectMeta) -> Self {
        let text = object
            .annotations
            .as_ref()
            .and_then(|all| all.get(COMMON_METADATA));
        text.and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }
}

/// The labels and annotations of an object that were added from `spec.commonMetadata`.
pub fn recorded(object: &ObjectMeta) -> CommonMetadata {
    let record = Record::of(object);
    CommonMetadata {
        labels: select(object.labels.as_ref(), |key| record.labels.contains(key)),
        annotations: select(object.annotations.as_ref(), |key| {
            record.annotations.contains(key)
        }),
    }
}

/// Adds the common metadata to an object that the operator has built. The object's own keys take precedence.
pub fn add(object: &mut ObjectMeta, common: &CommonMetadata) {
    let record = Record::of(object);
    let own = PodMetadata {
        labels: select(object.labels.as_ref(), |key| !record.labels.contains(key)),
        annotations: select(object.annotations.as_ref(), |key| {
            !record.annotations.contains(key)
        }),
    };
    update(object, common, &own);
}

/// Updates the common metadata of an existing object. The keys in `own` come from another source and are left unchanged.
pub fn update(object: &mut ObjectMeta, common: &CommonMetadata, own: &PodMetadata) {
    let before = Record::of(object);
    let record = Record {
        labels: replace(
            &mut object.labels,
            &before.labels,
            &common.labels,
            &own.labels,
        ),
        annotations: replace(
            &mut object.annotations,
            &before.annotations,
            &common.annotations,
            &own.annotations,
        ),
    };
    if record != Record::default() {
        annotate(object, COMMON_METADATA, json!(record).to_string());
    } else if let Some(annotations) = &mut object.annotations {
        annotations.remove(COMMON_METADATA);
    }
}

/// The merge patch of `metadata` that has the effect of [`update`]. None if the object is up to date.
pub fn patch(live: &ObjectMeta, common: &CommonMetadata, own: &PodMetadata) -> Option<Value> {
    let mut wanted = operator_api::typed! { ObjectMeta {
        labels: live.labels.clone(),
        annotations: live.annotations.clone(),
    }};
    update(&mut wanted, common, own);

    let labels = changes(live.labels.as_ref(), &wanted.labels.unwrap_or_default());
    let annotations = changes(
        live.annotations.as_ref(),
        &wanted.annotations.unwrap_or_default(),
    );
    (!labels.is_empty() || !annotations.is_empty())
        .then(|| json!({"labels": labels, "annotations": annotations}))
}

fn select(entries: Option<&Entries>, is_kept: impl Fn(&String) -> bool) -> Entries {
    let mut entries = entries.cloned().unwrap_or_default();
    entries.retain(|key, _| is_kept(key));
    entries
}

/// Removes the entries that were added earlier (`recorded`) and adds the `wanted` ones. Returns the keys that were added.
fn replace(
    entries: &mut Option<Entries>,
    recorded: &BTreeSet<String>,
    wanted: &Entries,
    own: &Entries,
) -> BTreeSet<String> {
    if let Some(entries) = entries {
        entries.retain(|key, _| !recorded.contains(key) || own.contains_key(key));
    }
    let added = select(Some(wanted), |key| !own.contains_key(key));
    if !added.is_empty() {
        entries.get_or_insert_default().extend(added.clone());
    }
    added.into_keys().collect()
}

/// The new value of each key that differs. None removes a key.
fn changes(live: Option<&Entries>, wanted: &Entries) -> BTreeMap<String, Option<String>> {
    let keys = live
        .into_iter()
        .flat_map(Entries::keys)
        .chain(wanted.keys());
    keys.filter(|key| live.and_then(|live| live.get(*key)) != wanted.get(*key))
        .map(|key| (key.clone(), wanted.get(key).cloned()))
        .collect()
}
