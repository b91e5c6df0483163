//! A lock that lets only one server be stopped at a time, whether by the operator or by the kubectl plugin.
//!
//! Each of them decides from an observation, which is outdated if the other has stopped a server since. So the decision is
//! recorded on the StatefulSet, with a write that fails if the record has changed since the observation. The lock blocks others
//! until the pod is being deleted. From then on, every observation shows that server as down.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, ResourceExt as _};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::requests::patch_despite_status;
use super::{Error, names};

/// Time within which a holder must delete its pod or release the lock.
pub const HOLD_TIME_MAX: Duration = Duration::from_secs(40);

/// Age at which a lock is considered abandoned. It includes a margin for clock skew.
const EXPIRY: Duration = Duration::from_secs(120);

/// Field manager of the lock. It differs from the manager that applies the StatefulSet, whose applies would remove the
/// annotation.
const MANAGER: &str = "consul-operator-stop-lock";

/// The party that holds the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    /// The operator. Its Lease allows only one active operator, so it may take over its own lock.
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

/// Takes the lock for stopping `pod`, and returns the updated StatefulSet. `set` and `pods` come from the observation, and must
/// have been read before the servers were queried.
///
/// # Errors
/// [`Error::Changed`] if another holder is stopping a server, or has done so since the observation.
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
            // Reuse the operator's own recent lock. Rewriting it after each refused eviction would trigger the next reconcile
            // immediately.
            if last.uid == pod.metadata.uid && age < HOLD_TIME_MAX {
                return Ok(set.clone());
            }
        } else if age < EXPIRY && let Some(other) = pods.iter().find(is_pending)
            // The operator keeps its lock while an eviction is refused, so that lock does not block stopping the same pod.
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

/// Releases a lock whose pod was not deleted.
///
/// # Errors
/// An API error. The lock then expires by itself.
pub async fn release(api: &Api<StatefulSet>, locked: &StatefulSet) -> Result<(), Error> {
    // Overwrite the annotation instead of removing it. Without the annotation, the StatefulSet could look unchanged to another
    // holder whose observation predates this lock.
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
    patch_despite_status(api, &set.metadata, MANAGER, patch).await
}
