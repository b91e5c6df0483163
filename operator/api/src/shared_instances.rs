//! Instantiates the JSON parsers and serializers of the largest types once, for all crates of the operator.
//!
//! One parser of `ConsulCluster` or `Pod` is about 1 MB of unoptimized code. A crate that is not optimized for speed reuses the
//! instances of generic functions in its dependencies, but not those in its siblings. Without this module, each crate and each
//! unit test binary would compile its own copy.
//!
//! Every other `Deserializer` type costs another copy, so parse these types with `from_str` or `from_value`, and not with
//! `from_slice` or from a `&Value`.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, Service};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::crd::{ConsulCluster, ConsulRestore, ConsulSnapshot, ConsulSnapshotSchedule};

/// Never called. The compiler generates the instances because this function is public and not generic.
pub fn instantiate(cluster: &ConsulCluster, job: &Job) {
    parsers::<ConsulCluster>();
    parsers::<ConsulRestore>();
    parsers::<ConsulSnapshot>();
    parsers::<ConsulSnapshotSchedule>();
    parsers::<Job>();
    parsers::<Pod>();
    parsers::<Service>();
    parsers::<StatefulSet>();
    drop(serde_json::from_str::<Node>(""));
    drop(serde_json::from_str::<PersistentVolume>(""));

    serializers(cluster);
    serializers(job);
    drop(serde_json::to_vec_pretty(cluster));
}

fn parsers<T: DeserializeOwned>() {
    drop(serde_json::from_str::<T>(""));
    drop(serde_json::from_value::<T>(Value::Null));
}

fn serializers(value: &impl Serialize) {
    drop(serde_json::to_vec(value));
    drop(serde_json::to_value(value));
}
