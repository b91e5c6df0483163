//! Reads the supporting objects, and the ConfigMaps with the CA certificates.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{DynamicObject, ListParams, TypeMeta};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::secrets::mounted_secrets;
use super::{Reader, or_refusal};
use crate::objects::Kind;
use crate::snapshot::{LiveBundles, LiveObject, LiveSupport, Snapshot};
use crate::{Error, names};
use operator_kube::requests::Refused;

impl Reader<'_> {
    pub(super) async fn support(&self, snapshot: &Snapshot) -> Result<LiveSupport, Error> {
        let kinds = [
            Kind::ServiceAccount,
            Kind::Service,
            Kind::PodDisruptionBudget,
            Kind::NetworkPolicy,
            Kind::DaemonSet,
        ];
        let params = &ListParams::default().labels(&names::selector(self.name));
        let lists = kinds.map(async |kind| (kind, self.dynamic(kind).list(params).await));
        let mut live = LiveSupport::new();
        for (kind, list) in join_all(lists).await {
            live.insert(
                kind,
                or_refusal(list)?.map(|list| by_name(kind, list.items)),
            );
        }

        let maps = snapshot.objects.config_maps.iter().map(|map| {
            let metadata = map.metadata.clone();
            let value = json!(map);
            (map.name_any(), LiveObject { metadata, value })
        });
        let refusal = snapshot.objects.config_map_refusal.clone();
        live.insert(
            Kind::ConfigMap,
            refusal.map_or_else(|| Ok(maps.collect()), Err),
        );

        if snapshot.secrets.own.is_some() {
            let mut secrets = Vec::new();
            for name in mounted_secrets(self.name) {
                secrets.extend(self.dynamic(Kind::Secret).get_opt(&name).await?);
            }
            live.insert(Kind::Secret, Ok(by_name(Kind::Secret, secrets)));
        }
        Ok(live)
    }

    pub(super) async fn ca_bundles(&self, snapshot: &Snapshot) -> Result<LiveBundles, Refused> {
        let api: Api<ConfigMap> = if snapshot.watches_all_namespaces {
            Api::all(self.client.clone())
        } else {
            self.api()
        };
        let request = format!("{}{}={}", names::CA_OF, self.name, self.namespace);
        let params = ListParams::default().labels(&format!("{},{request}", names::any()));
        let found = api.list(&params).await.map_err(to_refusal)?.into_iter();
        let own = found.filter(|map| map.name_any() == names::ca_bundle(self.name));

        let mut live = LiveBundles {
            maps: own
                .filter_map(|map| Some((map.namespace()?, map)))
                .collect(),
            namespaces: BTreeSet::from([self.namespace.to_owned()]),
            list_refusal: None,
        };
        if snapshot.watches_all_namespaces {
            let api: Api<Namespace> = Api::all(self.client.clone());
            let params = ListParams::default().labels(&request);
            match api.list_metadata(&params).await.map_err(to_refusal) {
                Ok(found) => {
                    let active = found
                        .into_iter()
                        .filter(|found| found.metadata.deletion_timestamp.is_none());
                    live.namespaces
                        .extend(active.filter_map(|found| found.metadata.name));
                }
                Err(refusal) => {
                    live.namespaces.extend(live.maps.keys().cloned());
                    live.list_refusal = Some(refusal);
                }
            }
        }
        Ok(live)
    }
}

/// Treats any error as a refusal, because objects of other namespaces must not block the cluster.
fn to_refusal(error: kube::Error) -> Refused {
    let message = match error {
        kube::Error::Api(status) => status.message,
        other => other.to_string(),
    };
    Refused { message }
}

fn by_name(kind: Kind, objects: Vec<DynamicObject>) -> BTreeMap<String, LiveObject> {
    // Elements of a list do not contain their type.
    let resource = kind.resource();
    let types = TypeMeta {
        api_version: resource.api_version,
        kind: resource.kind,
    };
    let entry = |mut object: DynamicObject| {
        object.types = Some(types.clone());
        let value = json!(object);
        let name = object.name_any();
        let metadata = object.metadata;
        (name, LiveObject { metadata, value })
    };
    objects.into_iter().map(entry).collect()
}
