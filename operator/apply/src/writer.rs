//! Sends writes, and tracks the resource versions that they produce.

use std::collections::HashMap;

use futures::future::{BoxFuture, FutureExt as _};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::DynamicObject;
use kube::{Api, Resource};
use tokio::time::timeout;

use crate::{Write, agents, objects, pods};
use operator_kube::object::Kind;
use operator_kube::ownership::Owner;
use operator_kube::{Error, Shared};

/// The connection that the writes of one plan share.
pub(crate) struct Writer<'a> {
    pub client: &'a Shared,
    pub owner: &'a Owner,
    /// The metadata of each object in the cluster's namespace that this plan has written, by kind and name.
    written: HashMap<(Kind, String), ObjectMeta>,
    /// The ConsulCluster, if this plan has written its status.
    pub cluster: Option<DynamicObject>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(client: &'a Shared, owner: &'a Owner) -> Self {
        Writer {
            client,
            owner,
            written: HashMap::new(),
            cluster: None,
        }
    }

    /// Sends writes in order. Returns the first error, with the API server's message if it has one.
    pub(crate) async fn send_all(
        &mut self,
        writes: Vec<Write>,
    ) -> Result<(), (Error, Option<String>)> {
        for write in writes {
            let object = write.object();
            if let Err(error) = self.send(write).await {
                let response = error.status().map(|status| status.message.clone());
                let error = match object {
                    Some((kind, name)) => self.owner.about(kind, &name, error),
                    None => error,
                };
                return Err((error, response));
            }
        }
        Ok(())
    }

    /// Sends one write, unless another operator may be the leader.
    pub(crate) fn send(&mut self, write: Write) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            self.client.check_leadership()?;
            match write {
                Write::Create(object) => objects::create(self, &object).await.map(drop),
                Write::CreateNew(object) => objects::create_new(self, &object).await,
                Write::DryRun(object) => objects::dry_run(self, object).await,
                Write::Apply { object, seen } => objects::apply(self, &object, seen).await,
                Write::Patch { kind, seen, patch } => objects::patch(self, kind, seen, patch).await,
                Write::PatchIfPresent { kind, name, patch } => {
                    objects::patch_if_present(self, kind, &name, &patch).await
                }
                Write::PatchSetStatus { seen, status } => {
                    objects::patch_set_status(self, seen, status).await
                }
                Write::ReplaceStatus { seen, status } => {
                    objects::replace_status(self, seen, status).await
                }
                Write::Delete {
                    kind,
                    object,
                    propagation,
                } => objects::delete(self, kind, object, propagation).await,
                Write::DeleteOwn { kind, name } => objects::delete_own(self, kind, &name).await,
                Write::RequireProcessed(set) => pods::require_processed(self, &set).await,
                Write::Lock { seen, pod, pods } => pods::lock(self, seen, *pod, pods).await,
                Write::Stop { seen, way } => pods::stop(self, seen, way).await,
                Write::Resize {
                    seen,
                    patch,
                    if_accepted,
                    if_unsupported,
                } => {
                    let is_supported = pods::resize(self, seen, patch).await?;
                    let next = if is_supported {
                        if_accepted
                    } else {
                        if_unsupported
                    };
                    self.send(*next).await
                }
                Write::CallAll(calls) => agents::call_all(&self.client.agents, calls).await,
                Write::CallAny(calls) => agents::call_any(&self.client.agents, calls).await,
                Write::SetMinQuorum { leader, servers } => {
                    Ok(self.client.agents.set_min_quorum(&leader, servers).await?)
                }
                Write::Within(limit, write) => {
                    let late =
                        |_| Error::NotYet(format!("no response within {} s", limit.as_secs()));
                    timeout(limit, self.send(*write)).await.map_err(late)?
                }
                Write::Fail(error) => Err(error),
            }
        }
        .boxed()
    }

    /// The API of a kind in a namespace, or in the cluster's namespace.
    pub(crate) fn dynamic(&self, kind: Kind, namespace: Option<&str>) -> Api<DynamicObject> {
        let namespace = namespace.unwrap_or(&self.owner.namespace);
        Api::namespaced_with(self.client.client.clone(), namespace, &kind.resource())
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.client.clone(), &self.owner.namespace)
    }

    /// The metadata of the object with this name after this plan's last write to it.
    pub(crate) fn written(&self, kind: Kind, name: &str) -> Option<ObjectMeta> {
        self.written.get(&(kind, name.to_owned())).cloned()
    }

    /// The version of an object that the next write must find.
    pub(crate) fn expected(&self, kind: Kind, seen: ObjectMeta) -> ObjectMeta {
        let written = self.written(kind, name_of(&seen));
        let is_same = |written: &ObjectMeta| seen.uid.is_none() || written.uid == seen.uid;
        written.filter(is_same).unwrap_or(seen)
    }

    /// Records the result of a write.
    pub(crate) fn record(&mut self, kind: Kind, stored: ObjectMeta) {
        if stored.namespace.as_ref() == Some(&self.owner.namespace) {
            self.written
                .insert((kind, name_of(&stored).to_owned()), stored);
        }
    }
}

pub(crate) fn name_of(object: &ObjectMeta) -> &str {
    object.name.as_deref().unwrap_or_default()
}
