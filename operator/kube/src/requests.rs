//! Parameters and preconditions of requests to the API server, and the reasons for which it refuses them.

use futures::future::{BoxFuture, FutureExt as _};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::{Value, json};

use crate::{Error, names};

/// Parameters of a request that creates or replaces an object.
pub fn post_params() -> PostParams {
    PostParams {
        field_manager: Some(names::MANAGER.to_owned()),
        ..PostParams::default()
    }
}

/// Parameters of a merge patch.
pub fn patch_params() -> PatchParams {
    PatchParams::apply(names::MANAGER)
}

/// Makes a patch fail unless the object is still the one that was read.
pub fn if_unchanged(mut patch: Value, seen: &ObjectMeta) -> Value {
    if let Some(uid) = &seen.uid {
        patch["metadata"]["uid"] = json!(uid);
    }
    patch["metadata"]["resourceVersion"] = json!(seen.resource_version);
    patch
}

/// Parameters that delete only the object with this UID and, if given, resource version.
pub fn delete_params(uid: Option<String>, resource_version: Option<String>) -> DeleteParams {
    let preconditions = Preconditions {
        resource_version,
        uid,
    };
    DeleteParams::default().preconditions(preconditions)
}

/// Treats a 404 response to a deletion as success.
pub fn ignore_not_found<T>(deleted: Result<T, kube::Error>) -> Result<(), kube::Error> {
    match deleted {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        other => other.map(drop),
    }
}

/// Maximum number of attempts to patch an object whose status keeps changing, as happens while a pod stops.
const PATCH_ATTEMPTS: usize = 5;

/// Applies a merge patch to a StatefulSet, and retries if only its status has changed. Fails if its spec or annotations have
/// changed since it was read.
pub fn patch_despite_status<'a>(
    api: &'a Api<StatefulSet>,
    seen: &'a ObjectMeta,
    manager: &'a str,
    mut patch: Value,
) -> BoxFuture<'a, Result<StatefulSet, Error>> {
    async move {
        let name = seen.name.as_deref().unwrap_or_default();
        let params = PatchParams::apply(manager);
        patch = if_unchanged(patch, seen);
        for _ in 0..PATCH_ATTEMPTS {
            match api.patch(name, &params, &Patch::Merge(&patch)).await {
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                other => return Ok(other?),
            }
            let now = api.get_metadata(name).await?.metadata;
            if now.generation != seen.generation || now.annotations != seen.annotations {
                break;
            }
            patch["metadata"]["resourceVersion"] = json!(now.resource_version);
        }
        let text = format!("StatefulSet {name} was modified concurrently");
        Err(Error::Changed(text))
    }
    .boxed()
}

/// The API server refuses a request until the user changes something. See [`Error::refusal`].
#[derive(Debug, Clone)]
pub struct Refused {
    /// The API server's message.
    pub message: String,
}

/// The result of a read, or its refusal. An object that the operator may not read usually counts as
/// absent, and the refusal is reported where the object is applied.
pub fn or_refusal<T>(found: kube::Result<T>) -> Result<Result<T, Refused>, Error> {
    match found.map_err(Error::from) {
        Ok(found) => Ok(Ok(found)),
        Err(error) => match error.refusal() {
            Some(message) => Ok(Err(Refused {
                message: message.to_owned(),
            })),
            None => Err(error),
        },
    }
}

/// Lists the Events that match a field selector. Events only add explanations, so a missing permission yields an empty list.
pub async fn list_events(api: Api<Event>, fields: &str) -> Result<Vec<Event>, Error> {
    let found = api.list(&ListParams::default().fields(fields)).await;
    Ok(or_refusal(found)?.map_or(Vec::new(), |list| list.items))
}

/// The Events about pods that the workload with this UID could not create.
pub async fn failed_creates(api: Api<Event>, uid: &str) -> Result<Vec<Event>, Error> {
    let fields = format!("involvedObject.uid={uid},reason=FailedCreate");
    list_events(api, &fields).await
}

/// Why the controller of a Job or DaemonSet last failed to create a pod, for example because of a quota.
///
/// # Errors
/// Transient API errors.
pub async fn pod_refusal(api: Api<Event>, workload: &ObjectMeta) -> Result<Option<String>, Error> {
    let found = failed_creates(api, workload.uid.as_deref().unwrap_or_default()).await?;
    let latest = found.into_iter().max_by_key(last_told);
    Ok(latest.and_then(|event| event.message))
}

/// Time of the last occurrence of an Event, in seconds.
pub fn last_told(event: &Event) -> Option<i64> {
    let told = event.last_timestamp.as_ref();
    told.or(event.metadata.creation_timestamp.as_ref())
        .map(|at| at.0.as_second())
}
