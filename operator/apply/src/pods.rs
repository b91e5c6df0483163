//! Stops and resizes pods.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::Patch;
use serde_json::{Value, json};

use crate::Stop;
use crate::writer::{Writer, name_of};
use operator_kube::object::Kind;
use operator_kube::stop_lock::{self, Holder};
use operator_kube::{
    Blocks, Error, delete_params, if_unchanged, ignore_not_found, patch_params, pod_status,
};

/// Parts of the messages with which a quota or a LimitRange refuses resources. They would refuse a new
/// pod, too, so the server must not stop.
const LIMIT_REFUSALS: [&str; 3] = ["quota: ", " usage per ", " ratio per "];

/// Fails unless a new pod of this StatefulSet would get its latest template.
pub(crate) async fn require_processed(writer: &Writer<'_>, set: &str) -> Result<(), Error> {
    if pod_status::is_processed(&writer.api().get(set).await?) {
        return Ok(());
    }
    Err(Error::unprocessed_template())
}

pub(crate) async fn lock(
    writer: &mut Writer<'_>,
    seen: ObjectMeta,
    pod: ObjectMeta,
    pods: Vec<ObjectMeta>,
) -> Result<(), Error> {
    let set = StatefulSet {
        metadata: writer.expected(Kind::StatefulSet, seen),
        ..StatefulSet::default()
    };
    let to_pod = |metadata| Pod {
        metadata,
        ..Pod::default()
    };
    let pods: Vec<Pod> = pods.into_iter().map(to_pod).collect();

    let locked =
        stop_lock::acquire(&writer.api(), &set, &pods, &to_pod(pod), Holder::Operator).await?;
    writer.record(Kind::StatefulSet, locked.metadata);
    Ok(())
}

pub(crate) async fn stop(writer: &Writer<'_>, seen: ObjectMeta, way: Stop) -> Result<(), Error> {
    let pod = writer.expected(Kind::Pod, seen);
    let uid = pod.uid.clone();
    let params = match way {
        Stop::Evict => return Ok(ignore_not_found(evict(writer, &pod).await)?),
        Stop::DeleteIfUnchanged => delete_params(uid, pod.resource_version.clone()),
        Stop::Delete => delete_params(uid, None),
        Stop::Force => delete_params(uid, None).grace_period(0),
    };
    let deleted = writer.api::<Pod>().delete(name_of(&pod), &params).await;
    Ok(ignore_not_found(deleted)?)
}

/// Sent as a plain request: the client library serializes `deleteOptions` under a name that the API server ignores, and the
/// precondition with it.
async fn evict(writer: &Writer<'_>, pod: &ObjectMeta) -> Result<Value, kube::Error> {
    let name = name_of(pod);
    let namespace = &writer.owner.namespace;
    let body = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": name, "namespace": namespace},
        "deleteOptions": {"preconditions": {"uid": pod.uid}},
    });
    let request = http::Request::post(format!(
        "/api/v1/namespaces/{namespace}/pods/{name}/eviction"
    ))
    .header(http::header::CONTENT_TYPE, "application/json")
    .body(body.to_string().into_bytes())
    .map_err(|error| kube::Error::Service(error.into()))?;
    writer.client.client.request(request).await
}

/// Patches the `resize` subresource. Returns false if the API server does not know it.
pub(crate) async fn resize(
    writer: &mut Writer<'_>,
    seen: ObjectMeta,
    patch: Value,
) -> Result<bool, Error> {
    let pod = writer.expected(Kind::Pod, seen);
    let patch = Patch::Strategic(if_unchanged(patch, &pod));
    let api = writer.api::<Pod>();
    match api
        .patch_subresource("resize", name_of(&pod), &patch_params(), &patch)
        .await
    {
        Ok(stored) => writer.record(Kind::Pod, stored.metadata),
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(false),
        Err(error) => {
            let error = writer.owner.about(Kind::Pod, name_of(&pod), error.into());
            return Err(block_servers_if_over_limit(error));
        }
    }
    Ok(true)
}

/// Makes a refusal by a quota or a LimitRange block the restart of servers.
fn block_servers_if_over_limit(mut error: Error) -> Error {
    if let Error::Impossible(problem) = &mut error
        && LIMIT_REFUSALS
            .iter()
            .any(|part| problem.message.contains(part))
    {
        problem.blocks = Blocks::Servers;
    }
    error
}
