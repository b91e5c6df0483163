//! Values that the unit tests share.

use k8s_openapi::jiff::Timestamp;
use operator_api::crd::ConsulCluster;

use crate::snapshot::{KubeObjects, SafetySnapshotLookup, Snapshot};

pub(crate) const UID: &str = "8e2c3f8a-1f6a-4d59-a8a0-3a3f7f7b2c11";

pub(crate) fn now() -> Timestamp {
    "2026-11-23T12:00:00Z".parse().unwrap()
}

/// The cluster `prod/demo` with this spec in YAML.
pub(crate) fn cluster(spec: &str) -> ConsulCluster {
    let head = "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {name: demo, namespace: prod}\n";
    let mut cluster = operator_api::crd::read(&format!("{head}spec: {spec}")).unwrap();
    cluster.metadata.uid = Some(UID.into());
    cluster
}

/// A snapshot of `prod/demo` with these objects, in which no agent responds.
pub(crate) fn snapshot(cluster: ConsulCluster, objects: KubeObjects) -> Snapshot {
    Snapshot {
        now: now(),
        namespace: "prod".to_owned(),
        name: "demo".to_owned(),
        stored_status: cluster.status.clone(),
        cluster,
        default_image: Some("agent:1".to_owned()),
        objects,
        services: Vec::new(),
        addresses: Default::default(),
        secrets: Default::default(),
        targets: Vec::new(),
        answers: Default::default(),
        silences: Default::default(),
        running_backup: None,
        original: None,
        copy: Default::default(),
        safety_snapshot: SafetySnapshotLookup::Skipped,
        federation: Default::default(),
        nodes: Default::default(),
        watches_all_namespaces: true,
        recall: Default::default(),
        details: Default::default(),
    }
}

pub(crate) fn parse<T: serde::de::DeserializeOwned>(json: serde_json::Value) -> T {
    serde_json::from_value(json).unwrap()
}
