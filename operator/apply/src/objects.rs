//! Creates, updates and deletes objects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams, PropagationPolicy};
use serde_json::{Value, json};

use crate::writer::{Writer, name_of};
use crate::{Manifest, managed_fields};
use operator_kube::diff::holds;
use operator_kube::object::Kind;
use operator_kube::requests::patch_despite_status;
use operator_kube::{
    Error, MANAGER, delete_params, if_unchanged, ignore_not_found, patch_params, post_params,
};

/// Creates an object. Returns false if one with that name exists, which is not changed.
pub(crate) async fn create(writer: &mut Writer<'_>, object: &Manifest) -> Result<bool, Error> {
    let body = serde_json::from_value(object.body.clone())?;
    let api = writer.dynamic(object.kind, object.namespace());
    match api.create(&post_params(), &body).await {
        Ok(stored) => writer.record(object.kind, stored.metadata),
        Err(kube::Error::Api(status)) if status.is_already_exists() => return Ok(false),
        Err(error) => return Err(error.into()),
    }
    Ok(true)
}

pub(crate) async fn create_new(writer: &mut Writer<'_>, object: &Manifest) -> Result<(), Error> {
    if create(writer, object).await? {
        return Ok(());
    }

    let found = existing(writer, object).await?;
    writer.owner.check(object.kind, &found)?;
    let text = format!("{:?} {} already exists", object.kind, object.name());
    Err(Error::Changed(text))
}

pub(crate) async fn dry_run(writer: &Writer<'_>, mut object: Manifest) -> Result<(), Error> {
    object.body["metadata"]["name"] = json!(format!("{}-trial", object.name()));
    let params = PostParams {
        dry_run: true,
        ..post_params()
    };
    let api = writer.dynamic(object.kind, object.namespace());
    api.create(&params, &serde_json::from_value(object.body)?)
        .await?;
    Ok(())
}

/// Creates or updates an object. An object with another owner is never changed, even if it appeared after the operator's last
/// read. That is why a missing object is created with a POST: an apply would take over the other object.
pub(crate) async fn apply(
    writer: &mut Writer<'_>,
    object: &Manifest,
    seen: Option<ObjectMeta>,
) -> Result<(), Error> {
    let live = match writer.written(object.kind, object.name()).or(seen) {
        Some(live) => live,
        None if create(writer, object).await? => return Ok(()),
        // The object was created since the last read, or lacks the labels by which the operator lists its objects.
        None => existing(writer, object).await?,
    };

    let mut stored = update(writer, object, live).await?;
    if object.kind == Kind::StatefulSet {
        stored = replace_pod_lists(writer, object, stored).await?;
    }
    let (kind, name) = (object.kind, object.name());
    tracing::info!(
        cluster = writer.owner.name,
        ?kind,
        name,
        "updated an object"
    );
    writer.record(kind, stored.metadata);
    Ok(())
}

/// The metadata of the object that prevented a creation.
async fn existing(writer: &Writer<'_>, object: &Manifest) -> Result<ObjectMeta, Error> {
    let api = writer.dynamic(object.kind, object.namespace());
    Ok(api.get_metadata(object.name()).await?.metadata)
}

/// Server-side apply with force, which takes over fields that other managers have set. Fails if the object has changed since
/// `live` was read: it may have another owner by now, and a StatefulSet's replica count was computed from that read.
async fn update(
    writer: &Writer<'_>,
    object: &Manifest,
    mut live: ObjectMeta,
) -> Result<DynamicObject, Error> {
    writer.owner.check(object.kind, &live)?;
    let fields = live.managed_fields.as_deref().unwrap_or_default();
    if let Some(fields) = managed_fields::as_applied(fields) {
        let patch = json!({"metadata": {"managedFields": fields}});
        live = merge(writer, object.kind, &live, patch, &patch_params())
            .await?
            .metadata;
    }

    writer.client.check_leadership()?;
    let patch = Patch::Apply(if_unchanged(object.body.clone(), &live));
    let api = writer.dynamic(object.kind, object.namespace());
    Ok(api
        .patch(object.name(), &patch_params().force(), &patch)
        .await?)
}

/// Replaces the lists of containers and volumes of a StatefulSet, because a server-side apply keeps elements that were added
/// manually.
async fn replace_pod_lists(
    writer: &Writer<'_>,
    object: &Manifest,
    stored: DynamicObject,
) -> Result<DynamicObject, Error> {
    if holds(&stored.data["spec"], &object.body["spec"]) {
        return Ok(stored);
    }

    let pod = &object.body["spec"]["template"]["spec"];
    let lists = json!({"containers": pod["containers"], "volumes": pod["volumes"]});
    let patch = json!({"spec": {"template": {"spec": lists}}});

    // Try a dry run first. If admission reverts the patch, each real write would only trigger the next reconcile and write.
    let dry_run = patch_params().dry_run();
    let trial = merge(
        writer,
        object.kind,
        &stored.metadata,
        patch.clone(),
        &dry_run,
    )
    .await?;
    if trial.data["spec"] == stored.data["spec"] {
        return Ok(stored);
    }
    merge(
        writer,
        object.kind,
        &stored.metadata,
        patch,
        &patch_params(),
    )
    .await
}

/// A JSON merge patch that fails if the object has changed.
async fn merge(
    writer: &Writer<'_>,
    kind: Kind,
    live: &ObjectMeta,
    patch: Value,
    params: &PatchParams,
) -> Result<DynamicObject, Error> {
    writer.client.check_leadership()?;
    let patch = Patch::Merge(if_unchanged(patch, live));
    let api = writer.dynamic(kind, live.namespace.as_deref());
    Ok(api.patch(name_of(live), params, &patch).await?)
}

pub(crate) async fn patch(
    writer: &mut Writer<'_>,
    kind: Kind,
    seen: ObjectMeta,
    patch: Value,
) -> Result<(), Error> {
    let live = writer.expected(kind, seen);
    let stored = if kind == Kind::StatefulSet {
        patch_despite_status(&writer.api(), &live, MANAGER, patch)
            .await?
            .metadata
    } else {
        merge(writer, kind, &live, patch, &patch_params())
            .await?
            .metadata
    };
    writer.record(kind, stored);
    Ok(())
}

pub(crate) async fn patch_if_present(
    writer: &mut Writer<'_>,
    kind: Kind,
    name: &str,
    patch: &Value,
) -> Result<(), Error> {
    let api = writer.dynamic(kind, None);
    let stored = api.patch(name, &patch_params(), &Patch::Merge(patch)).await;
    Ok(ignore_not_found(
        stored.map(|stored| writer.record(kind, stored.metadata)),
    )?)
}

pub(crate) async fn patch_set_status(
    writer: &mut Writer<'_>,
    seen: ObjectMeta,
    status: Value,
) -> Result<(), Error> {
    let kind = Kind::StatefulSet;
    let live = writer.expected(kind, seen);
    let patch = Patch::Merge(if_unchanged(json!({"status": status}), &live));
    let api = writer.dynamic(kind, None);
    let stored = api
        .patch_status(name_of(&live), &patch_params(), &patch)
        .await?;
    writer.record(kind, stored.metadata);
    Ok(())
}

pub(crate) async fn replace_status(
    writer: &mut Writer<'_>,
    seen: ObjectMeta,
    status: Value,
) -> Result<(), Error> {
    let kind = Kind::ConsulCluster;
    let live = writer.expected(kind, seen);
    // The API server takes the spec from the stored object. The metadata must be complete, or its managers lose their fields.
    let body = DynamicObject {
        metadata: live.clone(),
        ..DynamicObject::new("", &kind.resource()).data(json!({"status": status}))
    };

    let api = writer.dynamic(kind, None);
    let stored = api
        .replace_status(name_of(&live), &post_params(), &body)
        .await?;
    writer.record(kind, stored.metadata.clone());
    writer.cluster = Some(stored);
    Ok(())
}

pub(crate) async fn delete(
    writer: &Writer<'_>,
    kind: Kind,
    object: ObjectMeta,
    propagation: PropagationPolicy,
) -> Result<(), Error> {
    let params = DeleteParams {
        propagation_policy: Some(propagation),
        ..delete_params(object.uid.clone(), None)
    };
    let api = writer.dynamic(kind, object.namespace.as_deref());
    Ok(ignore_not_found(
        api.delete(name_of(&object), &params).await,
    )?)
}

pub(crate) async fn delete_own(writer: &Writer<'_>, kind: Kind, name: &str) -> Result<(), Error> {
    let found = writer.dynamic(kind, None).get_metadata_opt(name).await?;
    match found.filter(|found| writer.owner.controls(&found.metadata)) {
        Some(own) => {
            writer.client.check_leadership()?;
            delete(writer, kind, own.metadata, PropagationPolicy::Background).await
        }
        None => Ok(()),
    }
}
