//! Reconciles the supporting objects, the pod templates and the volume claims with the spec. Nothing here stops or starts a
//! server. An object that cannot be applied is reported, and the others are still applied.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{ListParams, TypeMeta};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::attempts::Attempts;
use crate::diff::holds;
use crate::node_agents::Progress;
use crate::objects::{self, Kind, Object};
use crate::observe::external_access::Balancers;
use crate::read::{Refused, or_refusal};
use crate::steady_check::Versions;
use crate::volumes::{self, RefusedGrowth, VolumeSizes};
use crate::{Error, Kube, names, ownership};
use operator_backup::once;
use operator_plan::observe::{Agent, BootstrapState, Observed};
use operator_plan::plan::rollout::{Record, Role, Target};
use operator_plan::plan::{ClusterState, Mode, Step};
use operator_plan::problem::{Blocks, Problem};
use operator_plan::security;

/// Inputs of the supporting objects. While they do not change and no watch reports a change, the
/// objects need not be read again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SupportState {
    generation: Option<i64>,
    evictable: i32,
    /// Whether the bootstrap is complete.
    pub bootstrapped: bool,
    recorded: bool,
    /// Resource versions of the cluster's Secrets.
    secrets: Versions,
    /// Whether every wanted server is a caught-up voter and all others respond, so that recovery orders are no
    /// longer needed.
    whole: bool,
    /// The template that the DaemonSet should have.
    daemon_target: Target,
    daemon_rollout: Option<Record>,
    daemon_progress: Option<Progress>,
    /// Sizes of the volumes, which the spec may ask to grow.
    volumes: VolumeSizes,
    /// Whether the servers are stopped by `spec.hibernate`, or are starting again after it.
    hibernated: bool,
    balancers: Balancers,
    holds_spec: bool,
    /// Whether a changed configuration is being checked.
    has_unchecked: bool,
    /// Whether the configuration in the shared ConfigMap must not be changed.
    keeps_config: bool,
}

/// An existing supporting object.
struct LiveObject {
    metadata: ObjectMeta,
    value: Value,
}

impl LiveObject {
    fn parse<K: DeserializeOwned>(&self) -> Result<K, Error> {
        Ok(K::deserialize(&self.value)?)
    }
}

/// The existing supporting objects by kind and name. If the operator may not list a kind, the entry holds the API server's error
/// instead.
type LiveObjects = BTreeMap<Kind, Result<BTreeMap<String, LiveObject>, Refused>>;

/// Number of servers that a node drain may evict at a time.
///
/// It is 0 with one or two voters, because the quorum then needs every voter; a single-server cluster is the exception. It is
/// also 0 if `needed` is set. The caller sets `needed` while the first server has the only copy of the data, and during a step
/// that leaves two servers, because a drain may follow immediately.
fn evictable(voters: usize, wanted: usize, needed: bool) -> i32 {
    let each_counts = voters == 2 || (voters == 1 && wanted > 1);
    if needed || each_counts { 0 } else { 1 }
}

impl Kube {
    /// Inputs of the supporting objects for this step.
    pub fn support_state(&self, observed: &Observed, step: &Step) -> SupportState {
        let state = ClusterState::new(&self.desired, observed);
        let wanted = self.desired.wanted();
        let whole = wanted.iter().all(|slot| state.caught_up(slot))
            && !observed.servers.values().any(Agent::is_silent);
        let daemon_set = self.objects.daemon_set.as_ref();
        SupportState {
            generation: self.cluster.metadata.generation,
            evictable: evictable(
                state.voters(),
                wanted.len(),
                (state.flagged().is_some() && !whole) || self.are_two(step),
            ),
            bootstrapped: state.bootstrapped(),
            recorded: matches!(observed.bootstrap, BootstrapState::Done(_)),
            secrets: self.watched_secrets.clone(),
            whole,
            daemon_target: self.rollouts.workload_target(Role::NodeAgents),
            daemon_rollout: self.rollouts.record(Role::NodeAgents).cloned(),
            daemon_progress: daemon_set.map(|set| Progress::of(set, &self.objects.node_agents)),
            volumes: self.objects.volume_sizes(&self.name),
            hibernated: observed.hibernation.is_some(),
            balancers: self.facts.balancers.clone(),
            holds_spec: self.rollouts.holds_spec(),
            has_unchecked: observed.image_check.is_some(),
            keeps_config: self.keeps_shared_config(),
        }
    }

    /// Whether the cluster has two servers, or will have after this step. With two voters, losing one loses the quorum, and the
    /// disruption budget cannot know that, because it only counts pods. Three servers need no special case: three ready pods are
    /// three voters, and the budget refuses an eviction as soon as one is missing.
    fn are_two(&self, step: &Step) -> bool {
        let replicas = self.objects.replicas(Mode::Server);
        let left = match step {
            Step::RemoveServer { .. } => replicas.saturating_sub(1),
            _ => replicas,
        };
        left == 2 || (left < 2 && self.desired.servers > 1)
    }

    /// Creates, updates and deletes the supporting objects, and expands volumes. Returns problems for the objects that cannot be
    /// applied.
    ///
    /// # Errors
    /// Transient API errors.
    pub async fn apply_support_objects(
        &mut self,
        wanted: &SupportState,
    ) -> Result<Vec<Problem>, Error> {
        let mut attempts = Attempts::default();
        // Apply the Secrets first, because pods mount them.
        self.apply_agent_secrets(&mut attempts).await?;
        attempts.note(self.follow_retention().await)?;

        let live = self.live().await?;
        let find = |kind: Kind, name: &str| live.get(&kind)?.as_ref().ok()?.get(name);
        // Apply the ServiceAccount before the other objects, because no pod can be created without it.
        if let Some(account) = objects::account(&self.cluster) {
            attempts.note(self.apply_support_object(&account, &live).await)?;
        }
        attempts.note(self.apply_shared_config(&live, wanted).await)?;

        let balancers = wanted.balancers.services(&self.cluster);
        for service in objects::services(&self.cluster).iter().chain(&balancers) {
            attempts.note(match find(Kind::Service, service.name()) {
                Some(found) => Box::pin(self.apply_service(&found.parse()?, service)).await,
                None => self.apply_support_object(service, &live).await,
            })?;
        }
        for policy in objects::policies(&self.cluster, wanted.evictable) {
            attempts.note(self.apply_support_object(&*policy, &live).await)?;
        }
        if let Some(addresses) = wanted.balancers.config_map(&self.cluster) {
            attempts.note(self.apply_support_object(&addresses, &live).await)?;
        }

        // Apply the DaemonSet after the objects that its pods need.
        let hibernates = wanted.hibernated || self.cluster.spec.hibernate;
        let wants_daemon =
            wanted.bootstrapped && self.cluster.spec.client_daemon_set && !hibernates;
        let mut known = attempts.problems().iter().chain(self.problems());
        if wants_daemon && !known.any(|p| p.blocks.clients()) {
            let set = find(Kind::DaemonSet, &names::client_agent(&self.name));
            let set = set.and_then(|set| set.parse::<DaemonSet>().ok());
            if let Some(daemon) = self.wanted_daemon(set.as_ref())? {
                let result = self.apply_support_object(&daemon, &live);
                attempts.note(result.await)?;
            }
        }

        let mut unwanted = objects::unwanted(&self.cluster);
        unwanted.extend(wanted.balancers.unwanted(&self.name));
        for (kind, name) in unwanted {
            let found = find(kind, &name).map(|found| &found.metadata);
            if let Some(found) =
                found.filter(|found| ownership::is_controlled(found, &self.cluster))
            {
                attempts.note(self.delete_found(kind, found).await)?;
            }
        }

        // An earlier operator process may have exited before it deleted the bootstrap permit.
        if wanted.recorded && find(Kind::ConfigMap, &names::permit(&self.name)).is_some() {
            attempts.note(self.withdraw_permit().await)?;
        }

        let mut problems = self.grow_volumes(&mut attempts).await?;
        problems.extend(Box::pin(self.publish_authorities()).await?);
        problems.extend(attempts.finish()?);
        problems.extend_from_slice(wanted.balancers.problems());
        Ok(problems)
    }

    /// Writes the ConfigMap that all agents share. Its recovery orders are kept until all servers have caught up.
    async fn apply_shared_config(
        &self,
        live: &LiveObjects,
        wanted: &SupportState,
    ) -> Result<(), Error> {
        let mut config = objects::config(&self.cluster);
        let found = self.find_live(&config, live)?;
        let found: Option<ConfigMap> = found.map(LiveObject::parse).transpose()?;
        self.complete_shared_config(&mut config, found.as_ref());
        let Some(found) = found else {
            return self.write(&config, None).await;
        };

        let files = config.data.get_or_insert_default();
        let mut has_leftovers = false;
        for (key, text) in found.data.into_iter().flatten() {
            match key.as_str() {
                names::RECOVERY | names::CLONE | names::MOVED if wanted.whole => {
                    has_leftovers = true
                }
                // Keep the clone and move orders, because no later step would write them again.
                names::CLONE | names::MOVED => {
                    files.insert(key, text);
                }
                // Write an empty object instead of omitting the file. A server-side apply does not remove a key that another
                // field manager has restored.
                names::LIVE_SETTINGS_FILE => {
                    files.entry(key).or_insert_with(|| "{}".to_owned());
                }
                _ => {
                    has_leftovers |= key.starts_with(names::UNCHECKED) && !files.contains_key(&key)
                }
            }
        }
        if has_leftovers {
            return self.write(&config, Some(&found.metadata)).await;
        }
        self.apply_support_object(&config, live).await
    }

    /// The existing object with this kind and name. Fails if the operator may not list the kind.
    fn find_live<'a>(
        &self,
        object: &dyn Object,
        live: &'a LiveObjects,
    ) -> Result<Option<&'a LiveObject>, Error> {
        match live.get(&object.kind()) {
            Some(Ok(all)) => Ok(all.get(object.name())),
            Some(Err(refusal)) => {
                Err(self.impossible(object.kind(), object.name(), &refusal.message))
            }
            None => Ok(None),
        }
    }

    async fn apply_support_object(
        &self,
        object: &dyn Object,
        live: &LiveObjects,
    ) -> Result<(), Error> {
        let live = self.find_live(object, live)?;
        if live.is_some_and(|live| holds(&live.value, &object.to_json())) {
            return Ok(());
        }
        self.write(object, live.map(|live| &live.metadata)).await?;
        if live.is_some() {
            tracing::info!(
                cluster = self.name,
                kind = ?object.kind(),
                object = object.name(),
                "updated an object that differed from the spec"
            );
        }
        Ok(())
    }

    async fn live(&self) -> Result<LiveObjects, Error> {
        let kinds = [
            Kind::ServiceAccount,
            Kind::ConfigMap,
            Kind::Service,
            Kind::PodDisruptionBudget,
            Kind::NetworkPolicy,
            Kind::DaemonSet,
        ];
        let params = ListParams::default().labels(&names::selector(&self.name));
        let lists = kinds.map(|kind| {
            let api = self.dynamic(kind);
            let params = &params;
            async move { (kind, api.list(params).await) }
        });
        let mut live = LiveObjects::new();
        for (kind, list) in futures::future::join_all(lists).await {
            let list = match or_refusal(list)? {
                Ok(list) => list,
                Err(refusal) => {
                    live.insert(kind, Err(refusal));
                    continue;
                }
            };

            // Elements of a list do not contain their type.
            let resource = kind.resource();
            let types = TypeMeta {
                api_version: resource.api_version,
                kind: resource.kind,
            };
            let mut all = BTreeMap::new();
            for mut object in list {
                object.types = Some(types.clone());
                let value = serde_json::to_value(&object).unwrap_or_default();
                let metadata = object.metadata;
                let name = metadata.name.clone().unwrap_or_default();
                all.insert(name, LiveObject { metadata, value });
            }
            live.insert(kind, Ok(all));
        }
        Ok(live)
    }

    /// Stores the rollouts. Once per reconcile, also sets their gates and writes the configuration files that pods need.
    ///
    /// # Errors
    /// Transient API errors.
    pub async fn apply_revisions(&mut self, observed: &Observed) -> Result<(), Error> {
        if self.workloads_applied {
            // Store the servers' rollout again, because it may have changed when the previous step was refused.
            return Attempts::default().note(self.store_rollout(Mode::Server).await);
        }
        // Label resized pods first. That needs the StatefulSet controller to have processed the latest spec, and the writes below
        // may change the spec.
        let mut problems = self.label_resized().await?;
        let mut attempts = Attempts::default();
        for mode in [Mode::Server, Mode::Client] {
            let stored = self.store_rollout(mode).await;
            attempts.note(if stored.is_ok() {
                self.apply_gate(mode).await
            } else {
                stored
            })?;
            attempts.note(self.wake_controller(mode).await)?;
        }
        attempts.note(self.store_node_rollout().await)?;
        problems.extend(attempts.finish()?);
        problems.extend(self.apply_config_files(observed).await?);
        if !problems.is_empty() {
            self.add_problems(problems);
        }
        Ok(())
    }

    /// Updates the StatefulSets and the annotations of the claims. Runs once per reconcile, however many steps are planned.
    /// `known` are the problems with the supporting objects. Returns problems for the objects that cannot be applied.
    ///
    /// # Errors
    /// Transient API errors.
    pub async fn apply_workloads(
        &mut self,
        observed: &Observed,
        bootstrapped: bool,
        known: &[Problem],
    ) -> Result<Vec<Problem>, Error> {
        if self.workloads_applied {
            return Ok(Vec::new());
        }
        let mut problems = self.apply_templates(observed, bootstrapped, known).await?;
        self.delete_unneeded_check_jobs().await?;
        self.end_unwanted_copy().await?;
        problems.extend(self.annotate_claims(observed).await?);

        problems.extend(self.daemon_refusal().await?);
        problems.extend(volumes::unusable(&self.objects, &self.cluster));
        self.workloads_applied = true;
        Ok(problems)
    }

    /// Reverts manual changes to the StatefulSets and updates their templates. Returns problems for those that cannot be applied.
    ///
    /// A StatefulSet is left unchanged in these cases:
    ///
    /// - It has `-bootstrap` and the bootstrap is still running. A step removes the flag.
    /// - The cluster is hibernated and its servers are not back yet.
    /// - A known problem affects its pods.
    ///
    /// Only steps change replica counts.
    ///
    /// # Errors
    /// Transient API errors.
    async fn apply_templates(
        &mut self,
        observed: &Observed,
        bootstrapped: bool,
        known: &[Problem],
    ) -> Result<Vec<Problem>, Error> {
        if self.objects.hibernation().is_some() {
            return Ok(Vec::new());
        }

        let image = self.image()?;
        self.delete_clients_with_other_claims(&image).await?;
        let problems = known.iter().chain(self.problems());
        let mut blocks = problems.map(|problem| problem.blocks);
        let is_flagged = self.objects.has_bootstrap_template();
        let servers = (bootstrapped || !is_flagged) && !blocks.clone().any(Blocks::servers);
        let clients = !blocks.any(Blocks::clients);

        let mut attempts = Attempts::default();
        if servers {
            attempts.note(Box::pin(self.follow_storage_class(observed)).await)?;
        }
        for (mode, may_change) in [(Mode::Server, servers), (Mode::Client, clients)] {
            if may_change {
                attempts.note(Box::pin(self.apply_template(mode)).await)?;
            }
        }
        attempts.finish()
    }

    /// Deletes the clients' StatefulSet if `spec.clientPods.storage` has changed. That field can only change while there are no
    /// clients. A later step recreates the StatefulSet.
    async fn delete_clients_with_other_claims(&mut self, image: &str) -> Result<(), Error> {
        let Some(set) = &self.objects.clients else {
            return Ok(());
        };
        let wanted = objects::client_set(&self.cluster, image, 0, None).typed;
        if objects::has_other_claims(set, &wanted) {
            self.delete_found(Kind::StatefulSet, &set.metadata).await?;
            self.objects.clients = None;
        }
        Ok(())
    }

    /// Enlarges the volumes that are smaller than the spec asks for.
    async fn grow_volumes(&mut self, attempts: &mut Attempts) -> Result<Vec<Problem>, Error> {
        if self.cluster.spec.ephemeral {
            return Ok(Vec::new());
        }
        let storage = self.cluster.spec.storage.clone().unwrap_or_default();
        let size = storage.size.0;
        let mut refused = Vec::new();
        for claim in volumes::to_grow(&self.objects.volume_sizes(&self.name), &size) {
            let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
            let result = self.patch_claim(&claim, patch).await;
            let refusal = result.as_ref().err().and_then(Error::refusal);
            match refusal.map(str::to_owned) {
                Some(refusal) => refused.push(RefusedGrowth { claim, refusal }),
                None => attempts.note(result)?,
            }
        }

        // Read the sizes again to include the claims that were just expanded.
        let sizes = self.objects.volume_sizes(&self.name);
        let first = refused.first().map(|refused| &refused.claim);
        let mut claims = self.objects.claims.iter();
        let class = claims
            .find(|claim| claim.metadata.name.as_ref() == first)
            .and_then(|claim| claim.spec.as_ref()?.storage_class_name.as_deref());
        let mut problems = volumes::problems(&sizes, &size, &refused, class);
        problems.extend(volumes::not_grown(&self.objects.claims, self.now()));
        Ok(problems)
    }

    /// Annotates each claim with the cluster ID, the owner, the security stages and the restores. Volume backups keep
    /// annotations, but rarely the status of a resource. Returns problems for the claims that cannot be updated.
    ///
    /// # Errors
    /// Transient API errors.
    async fn annotate_claims(&mut self, observed: &Observed) -> Result<Vec<Problem>, Error> {
        let (BootstrapState::Done(id), None) = (&observed.bootstrap, &observed.foreign_volumes)
        else {
            return Ok(Vec::new());
        };

        let restores = once::entries(self.objects.claims.iter().map(|claim| &claim.metadata));
        let mut missing = Vec::new();
        for (number, slot) in self.desired.server_slots.iter().enumerate() {
            let Some(claim) = self.objects.claim(&self.name, number) else {
                continue;
            };
            let agent = observed.servers.get(&slot.name);
            if agent.and_then(|agent| agent.cluster()) != Some(*id) {
                continue;
            }

            let mut notes = BTreeMap::from([
                (names::CLUSTER_ID, id.to_string()),
                (names::OWNER, self.owner()),
            ]);
            notes.extend(names::NOT_PRUNED.map(|(key, note)| (key, note.to_owned())));
            if let Some(secrets) = &self.secrets {
                notes.insert(security::STAGES, secrets.stages.to_string());
            }
            if let Some(note) = once::missing_entries(&claim.metadata, &restores) {
                notes.insert(once::RESTORES, note);
            }
            let noted = claim.metadata.annotations.as_ref();
            notes.retain(|key, note| noted.and_then(|all| all.get(*key)) != Some(note));
            if !notes.is_empty() {
                missing.push((names::claim(&self.name, number), notes));
            }
        }

        let mut attempts = Attempts::default();
        for (claim, notes) in missing {
            let patch = json!({"metadata": {"annotations": notes}});
            let result = self.patch_claim(&claim, patch).await;
            let kind = Kind::PersistentVolumeClaim;
            attempts.note(result.map_err(|error| self.about(kind, &claim, error)))?;
        }
        attempts.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_evicts_no_server_that_the_quorum_needs() {
        let all = |voters: usize, wanted: usize| evictable(voters, wanted, false);
        // Scaling from one server to three, and back.
        assert_eq!([all(1, 1), all(1, 3), all(2, 3), all(3, 3)], [1, 0, 0, 1]);
        assert_eq!([all(3, 1), all(2, 1), all(1, 1)], [1, 0, 1]);
        // One of three servers was lost and removed.
        assert_eq!(all(2, 3), 0);
        assert_eq!([all(5, 5), all(4, 5)], [1, 1]);
        assert_eq!(evictable(1, 1, true), 0);
    }
}
