//! Admits one server at a time to be stopped, by the operator or by the plugin.
//!
//! Each of them decides from an observation, which is outdated if another one has stopped a server since. So the decision
//! is recorded on the StatefulSet, on the condition that the record has not changed since the observation. It keeps
//! others out until its pod is being deleted: from then on, every observation shows that server as down.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, ResourceExt as _};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::apply::api_writes::patch_despite_status;
use super::{Error, names};

/// Time in which a holder has to delete its pod, or give up.
pub const HOLD_TIME_MAX: Duration = Duration::from_secs(40);

/// Age at which the lock of a holder that has ended is ignored. It leaves room for clocks that differ.
const EXPIRY: Duration = Duration::from_secs(120);

/// Not the field manager that applies the StatefulSet, which would remove the annotation.
const MANAGER: &str = "consul-operator-stop-lock";

/// Who stops a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    /// The operator. Its Lease admits only one, so it may take over its own lock.
    Operator,
    /// A command of the plugin.
    Plugin,
}

#[derive(Serialize, Deserialize)]
struct Record {
    holder: Holder,
    uid: Option<String>,
    since: Timestamp,
}

/// Takes the lock for stopping `pod`, and returns the StatefulSet with it. `set` and `pods` are those of the observation,
/// and were read before the servers were queried.
///
/// # Errors
/// [`Error::Changed`] if somebody else is stopping a server, or has done so since the observation.
pub async fn acquire(
    api: &Api<StatefulSet>,
    set: &StatefulSet,
    pods: &[Pod],
    pod: &Pod,
    holder: Holder,
) -> Result<StatefulSet, Error> {
    let now = Timestamp::now();
    let note = set.annotations().get(names::STOP_LOCK);
    if let Some(last) = note.and_then(|text| serde_json::from_str::<Record>(text).ok()) {
        let age = now.duration_since(last.since).unsigned_abs();
        let is_pending =
            |pod: &&Pod| pod.metadata.uid == last.uid && pod.metadata.deletion_timestamp.is_none();
        if (last.holder, holder) == (Holder::Operator, Holder::Operator) {
            // A write for each refused eviction would trigger the next reconcile at once.
            if last.uid == pod.metadata.uid && age < HOLD_TIME_MAX {
                return Ok(set.clone());
            }
        } else if let Some(other) = pods.iter().find(is_pending).filter(|_| age < EXPIRY)
            // The operator keeps its lock while an eviction is refused.
            && (last.holder == Holder::Plugin || last.uid != pod.metadata.uid)
        {
            return Err(Error::Changed(format!(
                "{} is about to be stopped",
                other.name_any()
            )));
        }
    }
    let record = Record {
        holder,
        uid: pod.uid(),
        since: now,
    };
    write(api, set, json!(serde_json::to_string(&record)?)).await
}

/// Gives up a lock under which nothing was deleted.
///
/// # Errors
/// The API server's. The lock expires then.
pub async fn release(api: &Api<StatefulSet>, locked: &StatefulSet) -> Result<(), Error> {
    // Not removed: that could restore the record which somebody else has observed.
    write(
        api,
        locked,
        json!(format!("released at {}", Timestamp::now())),
    )
    .await
    .map(drop)
}

async fn write(
    api: &Api<StatefulSet>,
    set: &StatefulSet,
    note: Value,
) -> Result<StatefulSet, Error> {
    let patch = json!({"metadata": {"annotations": {names::STOP_LOCK: note}}});
    patch_despite_status(api, set, MANAGER, patch).await
}
