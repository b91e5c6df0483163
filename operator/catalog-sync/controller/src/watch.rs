//! Follows the objects of one kind.

use std::fmt::Debug;

use futures::StreamExt as _;
use kube::runtime::watcher::{Error, Event};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;

use super::api_blocker;
use super::report::Meter;
use operator_catalog_sync::{Blocker, Change};
use operator_runtime::watch::{changes, events};

/// Watches objects and passes the value that `read` extracts from each to `sink`. Never returns. While a list is incomplete
/// because of an error, `meter` has that error as a blocker.
pub(super) async fn follow<K, T>(
    api: Api<K>,
    labels: &str,
    meter: &Meter,
    read: impl Fn(K) -> Option<T>,
    sink: impl Fn(Change<T>),
) where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let kind = K::kind(&());
    let events = events(api, &kind, labels, &meter.metrics).inspect(|event| match event {
        Ok(Event::InitDone) => meter.set_blocker(&kind, None),
        Ok(_) => {}
        Err(Error::InitialListFailed(error) | Error::WatchStartFailed(error)) => {
            meter.set_blocker(&kind, Some(api_blocker(error)));
        }
        Err(error) => {
            let blocker = Blocker::waiting("KubernetesUnavailable", error.to_string());
            meter.set_blocker(&kind, Some(blocker));
        }
    });

    let mut changes = changes(events, read);
    while let Some(change) = changes.next().await {
        sink(change);
    }
}
