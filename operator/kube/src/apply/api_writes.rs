//! Writes to the API server. Each write first checks that this operator is still the leader. Most futures are boxed: inlined into
//! all their callers, they would overflow a thread's stack in a debug build.

use futures::future::{BoxFuture, FutureExt as _};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{
    DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions, PropagationPolicy,
};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::managed_fields;
use crate::diff::holds;
use crate::objects::{Kind, Object};
use crate::{Error, Kube, names, ownership};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus};
use operator_plan::common_metadata;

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
pub(crate) fn patch_despite_status<'a>(
    api: &'a Api<StatefulSet>,
    seen: &'a StatefulSet,
    manager: &'a str,
    mut patch: Value,
) -> BoxFuture<'a, Result<StatefulSet, Error>> {
    async move {
        let seen = &seen.metadata;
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

impl Kube {
    /// Fails if another operator may be the leader.
    pub(crate) fn check_leadership(&self) -> Result<(), Error> {
        self.shared.check_leadership()
    }

    pub(crate) fn dynamic(&self, kind: Kind) -> Api<DynamicObject> {
        Api::namespaced_with(
            self.shared.client.clone(),
            &self.namespace,
            &kind.resource(),
        )
    }

    /// Serializes the object with `spec.commonMetadata` added.
    fn with_common_metadata(&self, object: &dyn Object) -> Value {
        let mut metadata = object.metadata().clone();
        common_metadata::add(&mut metadata, &self.cluster.spec.common_metadata);
        let mut object = object.to_json();
        object["metadata"] = json!(metadata);
        object
    }

    /// Metadata of an object of this cluster. None if there is none with that name.
    ///
    /// # Errors
    /// The object exists but has another owner.
    pub(crate) async fn find_own(
        &self,
        kind: Kind,
        name: &str,
    ) -> Result<Option<ObjectMeta>, Error> {
        let Some(found) = self.dynamic(kind).get_metadata_opt(name).await? else {
            return Ok(None);
        };
        self.check_ownership(kind, name, &found.metadata)?;
        Ok(Some(found.metadata))
    }

    /// Creates an object, or updates it if it exists.
    pub(crate) async fn put(&self, object: &dyn Object) -> Result<(), Error> {
        let live = self.find_own(object.kind(), object.name()).await?;
        self.write(object, live.as_ref()).await
    }

    /// Creates an object, or updates the existing one whose metadata is `live`. An object with another owner is never changed,
    /// even if it appeared after the operator's last read.
    pub(crate) async fn write(
        &self,
        object: &dyn Object,
        live: Option<&ObjectMeta>,
    ) -> Result<(), Error> {
        if let Some(live) = live {
            return self.update(object, live).await.map(drop);
        }
        if self.create(object).await? {
            return Ok(());
        }
        // The object was created since the last read, or lacks the labels by which the operator lists its objects.
        let kind = object.kind();
        let name = object.name();
        match self.find_own(kind, name).await? {
            Some(found) => self.update(object, &found).await.map(drop),
            None => Err(Error::Changed(format!("{kind:?} {name} was deleted"))),
        }
    }

    /// Applies an object over the existing one. Fails with a conflict if the object has changed since it was read.
    pub(crate) fn update<'a>(
        &'a self,
        object: &'a dyn Object,
        live: &'a ObjectMeta,
    ) -> BoxFuture<'a, Result<DynamicObject, Error>> {
        async move {
            self.check_ownership(object.kind(), object.name(), live)?;
            let fields = live.managed_fields.as_deref().unwrap_or_default();
            if let Some(fields) = managed_fields::as_applied(fields) {
                let patch = if_unchanged(json!({"metadata": {"managedFields": fields}}), live);
                let stored = self.merge(object.kind(), object.name(), &patch).await?;
                return self.apply_object(object, &stored.metadata).await;
            }
            self.apply_object(object, live).await
        }
        .boxed()
    }

    /// Server-side apply with force, which takes over fields that other managers have set. Fails if the object has changed since
    /// `live` was read: it may have another owner by now, and a StatefulSet's replica count was computed from that read.
    pub(crate) fn apply_object<'a>(
        &'a self,
        object: &'a dyn Object,
        live: &'a ObjectMeta,
    ) -> BoxFuture<'a, Result<DynamicObject, Error>> {
        async move {
            self.check_leadership()?;
            let params = PatchParams::apply(names::MANAGER).force();
            let kind = object.kind();
            let name = object.name();
            let patch = Patch::Apply(if_unchanged(self.with_common_metadata(object), live));
            let stored = self.dynamic(kind).patch(name, &params, &patch).await;
            let stored = stored.map_err(|error| self.about(kind, name, error))?;
            tracing::debug!(?kind, name, "applied");
            Ok(stored)
        }
        .boxed()
    }

    /// JSON merge patch of an object.
    pub(crate) fn merge<'a>(
        &'a self,
        kind: Kind,
        name: &'a str,
        patch: &'a Value,
    ) -> BoxFuture<'a, Result<DynamicObject, Error>> {
        async move {
            self.check_leadership()?;
            let params = patch_params();
            let patch = Patch::Merge(patch);
            let stored = self.dynamic(kind).patch(name, &params, &patch).await;
            stored.map_err(|error| self.about(kind, name, error))
        }
        .boxed()
    }

    /// Creates a StatefulSet, or updates the existing one with that metadata.
    pub(crate) async fn apply_workload(
        &self,
        object: &dyn Object,
        live: Option<&ObjectMeta>,
    ) -> Result<(), Error> {
        if let Some(live) = live {
            return self.update_workload(object, live).await.map(drop);
        }
        if self.create(object).await? {
            return Ok(());
        }
        // Do not update the existing object: the content was computed on the assumption that none exists.
        let kind = object.kind();
        let name = object.name();
        self.find_own(kind, name).await?;
        Err(Error::Changed(format!("{kind:?} {name} already exists")))
    }

    /// Updates the StatefulSet whose metadata is `live`, and returns what the API server stored. Also replaces the lists of
    /// containers and volumes, because a server-side apply would keep elements that were added manually.
    pub(crate) async fn update_workload(
        &self,
        object: &dyn Object,
        live: &ObjectMeta,
    ) -> Result<StatefulSet, Error> {
        let kind = object.kind();
        let name = object.name();
        let stored = self.update(object, live).await?;
        let live = serde_json::to_value(&stored)?;
        let wanted = object.to_json();
        if holds(&live, &wanted) {
            return Ok(serde_json::from_value(live)?);
        }

        let pod = &wanted["spec"]["template"]["spec"];
        let patch = json!({
            "metadata": {"uid": stored.metadata.uid, "resourceVersion": stored.metadata.resource_version},
            "spec": {"template": {"spec": {"containers": pod["containers"], "volumes": pod["volumes"]}}},
        });

        // Try a dry run first. If admission reverts the patch, each real write would only trigger the next reconcile and write.
        let trial = PatchParams {
            dry_run: true,
            ..patch_params()
        };
        let api = self.dynamic(kind);
        let trial = api.patch(name, &trial, &Patch::Merge(&patch)).await;
        let trial = trial.map_err(|error| self.about(kind, name, error))?;
        if trial.data["spec"] == stored.data["spec"] {
            return Ok(serde_json::from_value(live)?);
        }

        let stored = self.merge(kind, name, &patch).await?;
        tracing::debug!(?kind, name, "replaced the lists of containers and volumes");
        Ok(serde_json::from_value(serde_json::to_value(&stored)?)?)
    }

    /// Creates an object. Returns false if one with that name exists, which is not changed.
    pub(crate) fn create<'a>(
        &'a self,
        object: &'a dyn Object,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        async move {
            self.check_leadership()?;
            let value: DynamicObject = serde_json::from_value(self.with_common_metadata(object))?;
            let api = self.dynamic(object.kind());
            let params = post_params();
            match api.create(&params, &value).await {
                Ok(_) => Ok(true),
                Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
                Err(error) => Err(self.about(object.kind(), object.name(), error)),
            }
        }
        .boxed()
    }

    /// Deletes the object with that UID. Succeeds if it does not exist.
    pub(crate) async fn delete(
        &self,
        kind: Kind,
        name: &str,
        uid: Option<&String>,
        propagation: PropagationPolicy,
    ) -> Result<(), Error> {
        self.check_leadership()?;
        let params = DeleteParams {
            propagation_policy: Some(propagation),
            ..delete_params(uid.cloned(), None)
        };
        let deleted = self.dynamic(kind).delete(name, &params).await;
        ignore_not_found(deleted).map_err(|error| self.about(kind, name, error))
    }

    /// Deletes an object that was read, and its dependents in the background.
    pub(crate) async fn delete_found(&self, kind: Kind, found: &ObjectMeta) -> Result<(), Error> {
        let name = found.name.as_deref().unwrap_or_default();
        let policy = PropagationPolicy::Background;
        self.delete(kind, name, found.uid.as_ref(), policy).await
    }

    /// Deletes an object that has the cluster as its controller. Succeeds if there is none.
    pub(crate) async fn delete_own(&self, kind: Kind, name: &str) -> Result<(), Error> {
        let found = self.dynamic(kind).get_metadata_opt(name).await?;
        let own = found.filter(|found| ownership::is_controlled(&found.metadata, &self.cluster));
        let Some(own) = own else {
            return Ok(());
        };
        self.delete_found(kind, &own.metadata).await
    }

    /// Evicts a pod, which counts against the same disruption budget as a node drain. If its
    /// container is down, the pod is deleted, because a budget does not allow its eviction.
    pub(crate) async fn remove_pod(&self, pod: &Pod, down: bool) -> Result<(), Error> {
        self.check_leadership()?;
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let done = if down {
            // A change since the observation may mean that the pod is running again.
            let params = delete_params(pod.uid(), pod.resource_version());
            self.api::<Pod>().delete(name, &params).await.map(drop)
        } else {
            self.evict(name, pod.metadata.uid.as_ref()).await
        };
        ignore_not_found(done).map_err(|error| self.about(Kind::Pod, name, error))
    }

    /// Sent as a plain request: the client library serializes `deleteOptions` under a name that the
    /// API server ignores, and the precondition with it.
    async fn evict(&self, name: &str, uid: Option<&String>) -> Result<(), kube::Error> {
        let body = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name, "namespace": self.namespace},
            "deleteOptions": {"preconditions": {"uid": uid}},
        });
        let uri = format!("/api/v1/namespaces/{}/pods/{name}/eviction", self.namespace);
        let request = http::Request::post(uri)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(body.to_string().into_bytes())
            .map_err(|error| kube::Error::Service(error.into()))?;
        let answer: Value = self.shared.client.request(request).await?;
        tracing::debug!(name, %answer, "evicted");
        Ok(())
    }

    /// Replaces the status that was read. Fails with a conflict if it was changed in the meantime.
    pub async fn write_status(&mut self, status: ConsulClusterStatus) -> Result<(), Error> {
        self.check_leadership()?;
        let mut cluster = self.cluster.clone();
        cluster.status = Some(status);
        let api = self.api::<ConsulCluster>();
        let params = post_params();
        // Later steps rely on what the API server stored, not on what was sent.
        let stored = api.replace_status(&self.name, &params, &cluster).await?;
        // Keep the in-memory spec, which has its defaults filled in. The stored spec is unchanged, or the write would have
        // failed.
        self.cluster.metadata.resource_version = stored.metadata.resource_version;
        self.cluster.status = stored.status;
        self.stored = self.cluster.status.clone();
        Ok(())
    }

    /// Changes fields of a StatefulSet, unless it changed since it was read, and leaves its pod
    /// template alone.
    pub(crate) async fn patch_set(&self, set: &StatefulSet, mut patch: Value) -> Result<(), Error> {
        let name = set.metadata.name.as_deref().unwrap_or_default();
        patch = if_unchanged(patch, &set.metadata);
        self.merge(Kind::StatefulSet, name, &patch).await.map(drop)
    }

    /// Changes the annotations or the size of a volume claim, unless it changed since it was read.
    pub(crate) async fn patch_claim(&mut self, name: &str, mut patch: Value) -> Result<(), Error> {
        self.check_leadership()?;
        let api = self.api::<PersistentVolumeClaim>();
        let mut claims = self.objects.claims.iter_mut();
        let found = claims.find(|claim| claim.metadata.name.as_deref() == Some(name));
        let Some(claim) = found else {
            let text = format!("PersistentVolumeClaim {name} does not exist");
            return Err(Error::Changed(text));
        };
        patch = if_unchanged(patch, &claim.metadata);
        let params = patch_params();
        let patch = Patch::Merge(&patch);
        // Keep the result, so that the next patch uses the new resource version.
        *claim = api.patch(name, &params, &patch).await?;
        Ok(())
    }
}
