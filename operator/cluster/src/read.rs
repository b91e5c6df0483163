//! The first stage of a reconcile: reads a [`Snapshot`] from the API server and the agents. It writes to neither.

mod backups;
mod deletion_protection;
mod details;
pub(super) mod federation;
mod lost_nodes;
mod node_agents;
mod permissions;
mod rollout;
pub(super) mod secrets;
mod security;
mod support;

use std::collections::BTreeMap;

use futures::future::{BoxFuture, FutureExt as _};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Event, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Client, ResourceExt as _};

use super::agents::Agents;
use super::objects::{Kind, dns_port, replica_count};
use super::observe::placement::is_node_check;
use super::observe::{self, data_copy, foreign_volumes, pod_events};
use super::plan::Needs;
use super::report::Recall;
use super::rollout::stored_record;
use super::snapshot::{Details, FederationAnswers, KubeObjects, SafetySnapshotLookup, Snapshot};
use super::{Error, Shared, defaults, names, old_formats, ownership, targets};
use operator_api::crd::{ConsulCluster, ExternalAccess};
use operator_kube::ownership::Owner;
use operator_kube::requests::{failed_creates, last_told, list_events, or_refusal, pod_refusal};
use operator_runtime::Key;

/// Reads the resource with this name and everything that belongs to it, from the API server and never from a cache.
/// An agent that does not respond is part of the snapshot, not an error.
///
/// # Errors
/// The resource does not exist, or the API server does not respond.
pub(crate) fn read<'a>(
    shared: &'a Shared,
    (namespace, name): &'a Key,
    recall: Recall,
) -> BoxFuture<'a, Result<Snapshot, Error>> {
    async move {
        let api: Api<ConsulCluster> = Api::namespaced(shared.client.clone(), namespace);
        let resource = api.get_opt(name).await?.ok_or(Error::Gone)?;
        let reader = Reader::new(shared, namespace, &resource);
        let mut snapshot = reader.snapshot(shared, recall).boxed().await?;

        let needs = Needs::of(&snapshot)?;
        snapshot.details = reader.details(&snapshot, needs).boxed().await?;
        Ok(snapshot)
    }
    .boxed()
}

/// Sends the read requests about one cluster.
pub(super) struct Reader<'a> {
    client: &'a Client,
    agents: &'a Agents,
    clock: &'a (dyn Fn() -> Timestamp + Send + Sync),
    namespace: &'a str,
    pub(super) name: &'a str,
    pub(super) cluster: &'a ConsulCluster,
}

impl<'a> Reader<'a> {
    pub(super) fn new(shared: &'a Shared, namespace: &'a str, cluster: &'a ConsulCluster) -> Self {
        Reader {
            client: &shared.client,
            agents: &shared.agents,
            clock: &*shared.clock,
            namespace,
            name: cluster.metadata.name.as_deref().unwrap_or_default(),
            cluster,
        }
    }

    async fn snapshot(&self, shared: &Shared, recall: Recall) -> Result<Snapshot, Error> {
        let objects = self.objects().boxed().await?;
        let running_backup = self.running_backup(&objects).await?;
        let (services, addresses) = self.load_balancers().await?;
        let secrets = self.secrets(&objects).boxed().await?;

        let mut cluster = self.cluster.clone();
        defaults::fill_in(&mut cluster);
        dns_port::fill_in(&mut cluster, &objects);
        secrets::record_stages(&mut cluster, &secrets);

        let targets = targets::running(
            &cluster,
            self.namespace,
            &objects.pods,
            secrets.own.as_ref(),
        );
        let (answers, silences) = if secrets.problem.is_some() {
            // The cluster's Secret is unusable, so no agent would accept a request. Skip the queries.
            Default::default()
        } else {
            let leader = targets::recorded_leader(&cluster);
            self.agents.ask_all_with_silences(&targets, leader).await
        };
        let original = self.original(&objects).await?;
        let copy = self.copy(&objects).await?;

        let mut snapshot = Snapshot {
            now: self.now(),
            namespace: self.namespace.to_owned(),
            name: self.name.to_owned(),
            cluster,
            stored_status: self.cluster.status.clone(),
            default_image: shared.image.clone(),
            objects,
            services,
            addresses,
            secrets,
            targets,
            answers,
            silences,
            running_backup,
            original,
            copy,
            safety_snapshot: SafetySnapshotLookup::Skipped,
            federation: FederationAnswers::default(),
            nodes: Default::default(),
            watches_all_namespaces: shared.watches_all_namespaces,
            recall,
            details: Details::default(),
        };

        // The remaining objects are only read if the snapshot so far shows that they are needed.
        if self.cluster.spec.hibernate || foreign_volumes::observe(&snapshot).is_some() {
            snapshot.objects.client_agents = self.daemon_pods().await?;
        }
        snapshot.nodes = self.node_report(&snapshot).boxed().await?;
        snapshot.safety_snapshot = self.safety_snapshot(&snapshot).boxed().await;
        snapshot.federation = self.federation(&snapshot).boxed().await?;
        Ok(snapshot)
    }

    /// The cluster's Services and the recorded addresses of its load balancers, if the spec asks for some.
    async fn load_balancers(&self) -> Result<(Vec<Service>, BTreeMap<String, String>), Error> {
        let access = self.cluster.spec.external_access.as_ref();
        if access.and_then(ExternalAccess::service).is_none() {
            return Ok(Default::default());
        }

        let own = ListParams::default().labels(&names::selector(self.name));
        let services = self.api::<Service>().list(&own).await?.items;
        let map = self
            .api::<ConfigMap>()
            .get_opt(&names::addresses(self.name))
            .await?;
        Ok((services, map.and_then(|map| map.data).unwrap_or_default()))
    }

    /// Finds the original owner of claims that have a cluster ID but no owner annotation: an older ConsulCluster with the same
    /// cluster ID. The search only runs before servers start, so that an operator upgrade stops no running server.
    async fn original(&self, objects: &KubeObjects) -> Result<Option<String>, Error> {
        let has_servers = objects.server_pods(self.name).next().is_some();
        if has_servers || self.cluster.spec.hibernate {
            return Ok(None);
        }
        let Some(id) = old_formats::unowned_cluster(objects) else {
            return Ok(None);
        };

        let resource = ApiResource::erase::<ConsulCluster>(&());
        let api: Api<DynamicObject> = Api::all_with(self.client.clone(), &resource);
        let Ok(all) = or_refusal(api.list(&ListParams::default()).await)? else {
            // The operator has no permission to list ConsulClusters in all namespaces.
            return Ok(None);
        };

        let created = self.cluster.creation_timestamp();
        let original = all.iter().find(|other| {
            other.data["status"]["clusterID"] == id && other.creation_timestamp() < created
        });
        Ok(original.map(|other| {
            ownership::volume_owner(&other.namespace().unwrap_or_default(), &other.name_any())
        }))
    }

    pub(super) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    pub(super) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), self.namespace)
    }

    fn dynamic(&self, kind: Kind) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), self.namespace, &kind.resource())
    }
}

/// Whether the pod belongs to a check.
fn is_check(pod: &Pod) -> bool {
    let role = pod.labels().get(names::ROLE);
    role.is_some_and(|role| role == names::IMAGE_CHECK)
}

impl Reader<'_> {
    /// The workloads, their pods, claims and ConfigMaps, and the Events that explain what is missing.
    async fn objects(&self) -> Result<KubeObjects, Error> {
        let all = ListParams::default().labels(&names::selector(self.name));
        let agents = format!(
            "{},{} in (server,client,{},{},{})",
            names::selector(self.name),
            names::ROLE,
            names::IMAGE_CHECK,
            names::NODE_CHECK,
            names::DATA_COPY
        );
        let agents = ListParams::default().labels(&agents);

        let sets = self.api::<StatefulSet>();
        let pods = self.api::<Pod>();
        let claims = self.api();
        let maps = self.api::<ConfigMap>();
        let (sets, pods, claims, maps) = futures::join!(
            sets.list(&all),
            pods.list(&agents),
            claims.list(&all),
            maps.list(&all)
        );
        let sets = sets?;
        let pods = pods?;
        let claims = claims?;
        let (config_maps, config_map_refusal) = match or_refusal(maps)? {
            Ok(list) => (list.items, None),
            Err(refusal) => (Vec::new(), Some(refusal)),
        };

        let pods = pods.items.into_iter();
        let (checks, pods): (Vec<Pod>, Vec<Pod>) = pods.partition(is_check);
        let (node_checks, pods): (Vec<Pod>, Vec<Pod>) = pods.into_iter().partition(is_node_check);
        let (copies, pods) = pods.into_iter().partition(data_copy::is_copy);
        let mut claims = claims.items;
        claims.retain(|claim: &PersistentVolumeClaim| {
            claim
                .labels()
                .get(names::ROLE)
                .is_none_or(|role| role != "client")
        });

        let mut found = KubeObjects {
            pods,
            checks,
            node_checks,
            copies,
            claims,
            config_changed: self.config_changed(&config_maps),
            config_maps,
            config_map_refusal,
            daemon_set: self.daemon_set().await?,
            ..KubeObjects::default()
        };

        for set in sets.items {
            let name = set.metadata.name.clone().unwrap_or_default();
            let place = if name == names::server(self.name) {
                &mut found.servers
            } else if name == names::client(self.name) {
                &mut found.clients
            } else {
                continue;
            };
            match Owner::new(&self.cluster.metadata).check(Kind::StatefulSet, &set.metadata) {
                Ok(()) => *place = Some(set),
                // The StatefulSet has another owner. That is reported later, when the operator needs to create one with this
                // name.
                Err(Error::Impossible(_)) => {}
                Err(error) => return Err(error),
            }
        }

        if let Some(set) = &found.daemon_set {
            found.node_agents = self.node_agents(set, &found).boxed().await?;
            found.pending_node_agent = self.pending_node_agent(set).await?;
            found.daemon_refusal = self.daemon_refusal(set).await?;
        }
        found.refusal = self.refusal(&found, found.servers.as_ref()).await?;
        found.client_refusal = self.refusal(&found, found.clients.as_ref()).await?;
        found.claim_refusals = self.claim_refusals(&found).await?;
        found.setup_failures = self.setup_failures(&found).await?;
        found.check_jobs = self.check_jobs(&found).await?;
        found.crash_logs = self.crash_logs(&found).await;

        Ok(found)
    }

    /// When the agents' configuration last changed. An agent may have exited because of the previous configuration.
    fn config_changed(&self, maps: &[ConfigMap]) -> Option<Timestamp> {
        let name = names::config(self.name);
        let maps = maps.iter().filter(|map| map.name_any().starts_with(&name));
        let own = maps.flat_map(|map| map.managed_fields()).filter(|write| {
            let manager = write.manager.as_deref();
            manager == Some(names::MANAGER)
        });
        own.filter_map(|write| Some(write.time.as_ref()?.0)).max()
    }

    /// Why the StatefulSet cannot create pods, for example because of a quota. The reason is only in its Events, which are read
    /// when pods are missing.
    async fn refusal(
        &self,
        found: &KubeObjects,
        set: Option<&StatefulSet>,
    ) -> Result<Option<String>, Error> {
        let lacks_pods = |set: &&StatefulSet| {
            (0..replica_count(set)).any(|number| found.pod_of(set, number).is_none())
        };
        match set.filter(lacks_pods) {
            Some(set) => self.lasting_refusal(set).await,
            None => Ok(None),
        }
    }

    /// Why the workload's controller fails to create pods with its present template.
    pub(super) async fn lasting_refusal(
        &self,
        workload: &impl kube::Resource,
    ) -> Result<Option<String>, Error> {
        let mut events = failed_creates(self.api(), &workload.uid().unwrap_or_default()).await?;
        let since = stored_record(workload).map(|record| record.since.as_second());
        events.retain(|event| last_told(event) > since);
        let spec = &self.cluster.spec;
        Ok(observe::refusal(events, spec, self.now()))
    }

    /// Why claims have no volume, for example because of a missing StorageClass. The reason is only in their Events.
    async fn claim_refusals(&self, found: &KubeObjects) -> Result<BTreeMap<String, String>, Error> {
        let pending = found.claims_pending();
        if pending.is_empty() {
            return Ok(BTreeMap::new());
        }
        let fields = "involvedObject.kind=PersistentVolumeClaim,reason=ProvisioningFailed";
        let events = list_events(self.api(), fields).await?;
        Ok(observe::latest_messages(&pending, events))
    }

    /// Why pods get no volumes or no network, for example because of a missing ConfigMap. The reason is only in their Events.
    async fn setup_failures(&self, found: &KubeObjects) -> Result<BTreeMap<String, String>, Error> {
        let now = self.now();
        let delayed = found.pods_delayed(now);
        if delayed.is_empty() {
            return Ok(BTreeMap::new());
        }

        let mut events = list_events(self.api(), "involvedObject.kind=Pod,type=Warning").await?;
        let is_attach_failure =
            |event: &Event| pod_events::has_reason(event, &[pod_events::ATTACH_FAILED]);
        if events.iter().any(is_attach_failure) {
            let fields = format!("involvedObject.kind=Pod,reason={}", pod_events::ATTACHED);
            events.extend(list_events(self.api(), &fields).await?);
        }
        Ok(pod_events::setup_failures(&delayed, events, now))
    }
}
