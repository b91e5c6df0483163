//! The last stage of a reconcile: carries out the steps of the planner with requests to the API server and the agents.

pub(super) mod api_writes;
pub(super) mod attempts;
mod ca_bundle;
mod check_jobs;
pub mod converge;
mod daemon_set;
mod data_copy;
mod deletion_protection;
pub(super) mod federation;
mod foreign_volumes;
mod hibernation;
mod initial_restore;
mod lost_server;
mod managed_fields;
mod recovery;
mod reload;
mod safety_snapshot;
mod services;
mod storage_class;
mod templates;
mod upkeep;
pub(super) mod writer;

use agent_client::api::{self, Request, raft};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::PropagationPolicy;
use serde_json::json;
use uuid::Uuid;

use super::agents::Target;
use super::objects::{self, Kind, Workload, replica_count};
use super::stop_lock::{self, Holder};
use super::trial::Fallback;
use super::{Error, Kube, names, observe, ownership, pod_status};
use operator_api::crd::{BootstrapRecord, Phase};
use operator_plan::observe::BootstrapState;
use operator_plan::plan::{Launch, Mode, Step, rollout};
use operator_plan::problem::Problem;

fn changed<T>(text: impl Into<String>) -> Result<T, Error> {
    Err(Error::Changed(text.into()))
}

/// Whether the pod is not being deleted.
fn stays(pod: &&Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none()
}

impl Kube {
    /// Carries out one step. Safe to repeat; the next observation shows the result.
    ///
    /// # Errors
    /// The step, or a part of it, was not carried out.
    pub async fn apply(&mut self, step: &Step) -> Result<(), Error> {
        match step {
            Step::Wait(_) | Step::Steady | Step::Hibernated { .. } | Step::Stalled(_) => Ok(()),
            Step::Reserve { server } => self.reserve(server).await,
            Step::Record { cluster } => self.record(*cluster).await,
            Step::StartFirst(launch) => self.start_first(launch).await,
            Step::StartServers(launches) => self.start(launches, 0).await,
            Step::StartAgain(launch) => self.start(std::slice::from_ref(launch), 0).await,
            // Every server that has a volume belongs to the cluster, so restart all of them with a single update of the
            // StatefulSet.
            Step::RestartDead(launch) => {
                let back = self.with_volumes();
                self.start(std::slice::from_ref(launch), back).await
            }
            Step::RestartFirstWithoutBootstrap { server, leave } => {
                self.restart_first(server, *leave).await
            }
            Step::CheckImage { .. } | Step::CheckConfig { .. } => self.start_check().await,
            Step::CheckRollback { role } => self.start_rollback_check(*role).await,
            Step::StartCopy { from: _ } => self.start_copy().await,
            Step::TakeSnapshot { name } => self.take_safety_snapshot(name).await,
            Step::ReplaceServer { server } => Box::pin(self.replace(server)).await,
            Step::StopUnformed { server: _ } => self.stop_unformed().await,
            Step::RepairSecondBootstrap { server, cluster } => {
                self.set_aside(server, *cluster).await
            }
            Step::MoveAside { server, token } => self.move_aside(server, token).await,
            Step::ReplaceLostServer {
                server,
                node,
                discarded_volume,
            } => {
                Box::pin(self.replace_lost_server(server, node, discarded_volume.as_deref())).await
            }
            Step::RecoverQuorum(alone) => self.recover(alone).await,
            Step::StopCopies { from: _ } => self.stop_copies().await,
            Step::CloneVolumes { from: _, voter } => self.clone_volumes(voter).await,
            Step::MoveVolumes { from } => self.move_volumes(from).await,
            Step::RemoveServer { server } => self.remove(server).await,
            Step::SetMinQuorum { leader, servers } => {
                self.check_leadership()?;
                let target = self.target(leader)?;
                let agents = &self.shared.agents;
                Ok(agents.set_min_quorum(&target, *servers).await?)
            }
            Step::Resize { server } => self.resize(server).await,
            Step::Reload { agents } => self.reload(agents).await,
            Step::StartClients(_) => self.start_clients().await,
            Step::StopClient { client } => self.stop_client(client).await,
            Step::StopClients => self.stop_clients().await,
            Step::Hibernate { servers } => self.hibernate(*servers).await,
            Step::EndHibernation => self.end_hibernation().await,
            Step::Join { agent, address, .. } => self.tell(agent, api::agent::join(address)).await,
            Step::TransferLeader { from, to_id, .. } => {
                self.tell(from, raft::transfer_leader(Some(to_id))).await
            }
            Step::RemoveGhost { id, leader, .. } => self.tell(leader, raft::remove_peer(id)).await,
            Step::ForgetServer { server, leader } => {
                self.tell(leader, api::agent::force_leave(server)).await
            }
        }
    }

    /// Sends a request to an agent.
    async fn tell(&self, node: &str, request: Request) -> Result<(), Error> {
        self.check_leadership()?;
        let target = self.target(node)?;
        Ok(self.shared.agents.tell(&target, request).await?)
    }

    fn target(&self, node: &str) -> Result<Target, Error> {
        let found = self
            .targets()
            .into_iter()
            .find(|target| target.node == node);
        found.ok_or_else(|| Error::Changed(format!("{node} is no longer running")))
    }

    pub(super) fn number(&self, server: &str) -> Result<usize, Error> {
        let number = self.slot_number(server);
        number.ok_or_else(|| {
            Error::Changed(format!("{server} is no longer a server of this cluster"))
        })
    }

    fn pod(&self, number: usize) -> Option<&Pod> {
        self.objects.pod(&names::server(&self.name), number)
    }

    /// Checks that a new server does not get the volume of another application. A StatefulSet uses
    /// every claim with the right name.
    async fn check_claim(&self, number: usize) -> Result<(), Error> {
        if self.cluster.spec.ephemeral || self.objects.claim(&self.name, number).is_some() {
            return Ok(());
        }
        let name = names::claim(&self.name, number);
        let claims = self.api::<PersistentVolumeClaim>();
        let found = claims.get_metadata_opt(&name).await?;
        if found.is_none_or(|found| ownership::is_usable_claim(&found.metadata, &self.name)) {
            return Ok(());
        }
        let label = names::selector(&self.name);
        let problem = Problem::foreign_claim(&name, &label);
        Err(Error::Impossible(Box::new(problem)))
    }

    /// Creates the volume claim first, so that its UID can be recorded together with the server.
    async fn reserve(&mut self, server: &str) -> Result<(), Error> {
        let number = self.number(server)?;
        if observe::bootstrap_state(&self.cluster) != BootstrapState::Open {
            return changed("the bootstrap is already recorded");
        }

        // Check for name conflicts before creating the claim. A conflict forces the user to rename the cluster, which would leave
        // the claim behind.
        let set = names::server(&self.name);
        self.find_own(Kind::StatefulSet, &set).await?;
        self.check_claim(number).await?;
        // Create the Secret before the first pod, so that the cluster never runs without its security features.
        self.create_initial_secrets().await?;

        let mut record = BootstrapRecord {
            name: server.to_owned(),
            ..BootstrapRecord::default()
        };
        if !self.cluster.spec.ephemeral {
            self.create(&objects::first_claim(&self.cluster, number))
                .await?;
            let claim = self
                .api::<PersistentVolumeClaim>()
                .get(&names::claim(&self.name, number))
                .await?;
            record.pvc_uid = claim.metadata.uid;
        }

        let mut status = self.cluster.status.clone().unwrap_or_default();
        status.bootstrap_server = Some(record);
        status.phase = Some(Phase::Preparing);
        self.write_status(status).await
    }

    /// Records the cluster ID. The permit is only withdrawn after the API server has stored it.
    async fn record(&mut self, cluster: Uuid) -> Result<(), Error> {
        let mut status = self.cluster.status.clone().unwrap_or_default();
        status.cluster_id = Some(cluster.to_string());
        if let Some(record) = &mut status.bootstrap_server {
            let number = self.slot_number(&record.name).unwrap_or_default();
            record.pod_uid = self.pod(number).and_then(|pod| pod.metadata.uid.clone());
            let claim = self.objects.claim(&self.name, number);
            record.pvc_uid = claim.and_then(|claim| claim.metadata.uid.clone());
        }
        self.write_status(status).await?;
        if observe::bootstrap_state(&self.cluster) != BootstrapState::Done(cluster) {
            return changed("the API server did not store the cluster ID");
        }
        self.withdraw_permit().await
    }

    pub(super) async fn withdraw_permit(&self) -> Result<(), Error> {
        self.delete_own(Kind::ConfigMap, &names::permit(&self.name))
            .await
    }

    /// Starts the first server. This is the only place that sets `-bootstrap`. The StatefulSet is created and never updated here,
    /// so a stale observation, a retry or a second operator cannot add the flag to an existing StatefulSet.
    async fn start_first(&mut self, launch: &Launch) -> Result<(), Error> {
        if !matches!(observe::bootstrap_state(&self.cluster), BootstrapState::Reserved(name) if name == launch.name)
        {
            return changed("the bootstrap is no longer reserved for this server");
        }
        if self.number(&launch.name)? != 0 {
            return Err(Error::Incomplete(format!(
                "the first server must have ordinal 0, not {}",
                launch.name
            )));
        }
        if self.objects.servers.is_some() {
            // The StatefulSet was scaled to 0 before the cluster was formed.
            return self.stop_unformed().await;
        }

        let image = self.image()?;
        self.stop_former_clients().await?;
        self.put(&objects::permit(&self.cluster)).await?;
        let set = objects::first_server(&self.cluster, &image);
        self.apply_workload(&set, None).await
    }

    /// Starts servers. A single apply sets both the replica count and the template without `-bootstrap`, so no pod that is
    /// created later has the flag.
    async fn start(&mut self, launches: &[Launch], at_least: usize) -> Result<(), Error> {
        let mut replicas = self.objects.replicas(Mode::Server).max(at_least);
        for launch in launches {
            replicas = replicas.max(self.number(&launch.name)? + 1);
        }
        self.apply_servers(replicas).await
    }

    /// The replica count that includes every desired server that has a volume. For a hibernated cluster, it is the number of
    /// servers that were stopped.
    pub(super) fn with_volumes(&self) -> usize {
        if let Some(hibernation) = self.objects.hibernation() {
            return hibernation.servers;
        }
        let has = |number: &usize| self.objects.claim(&self.name, *number).is_some();
        (0..self.desired.servers)
            .rev()
            .find(has)
            .map_or(0, |number| number + 1)
    }

    pub(super) async fn apply_servers(&self, replicas: usize) -> Result<(), Error> {
        let live = self.objects.servers.as_ref();
        for number in live.map_or(0, replica_count)..replicas {
            self.check_claim(number).await?;
        }
        if let (Some(set), Some(hibernation)) = (live, self.objects.hibernation()) {
            return self.wake(set, hibernation, replicas).await;
        }
        self.scale(Mode::Server, replicas).await
    }

    /// Checks that the StatefulSet controller has processed the latest template, so that a new pod
    /// uses it.
    async fn check_template_processed(&self, set: &StatefulSet) -> Result<(), Error> {
        // Read again: this reconciliation may have changed the template.
        let set = self.api::<StatefulSet>().get(&set.name_any()).await?;
        if pod_status::is_processed(&set) {
            return Ok(());
        }
        changed("the StatefulSet controller has not processed the latest template yet")
    }

    /// Restarts the first server without `-bootstrap`.
    ///
    /// If the server is the only voter, its pod is deleted instead of evicted: it is the whole quorum, and surplus servers that
    /// never joined would count against the disruption budget forever. The pod is also deleted if another pod is not ready, for
    /// example because of a sidecar.
    async fn restart_first(&mut self, server: &str, leave: bool) -> Result<(), Error> {
        if self.cluster.spec.ephemeral {
            // Restart only the container, which keeps the data. Without the permit, the agent ignores `-bootstrap`.
            self.withdraw_permit().await?;
            return self.tell(server, api::agent::leave()).await;
        }

        let own = self.number(server)?;
        if self.objects.has_bootstrap_template() || (leave && !self.is_budget_spent(own)) {
            return Box::pin(self.replace(server)).await;
        }
        self.recreate_pod(own).await
    }

    /// Whether the disruption budget would refuse to evict this server, because another server is not ready or the cluster has
    /// only two servers. In that case, a node drain cannot evict a server either.
    fn is_budget_spent(&self, own: usize) -> bool {
        let pods = self.objects.server_pods(&self.name);
        let others: Vec<_> = pods.filter(|(number, _)| *number != own).collect();
        others.len() == 1 || others.iter().any(|(_, pod)| !pod_status::is_ready(pod))
    }

    /// Checks that the StatefulSet has the template that its rollout asks for. Writing it may take several reconciles.
    fn check_template_written(&self, mode: Mode) -> Result<(), Error> {
        let set = self.objects.set(mode);
        let is_written = match self.rollouts.workload_target(mode.into()) {
            rollout::Target::Change => {
                set.is_some_and(|set| set.revision() == self.wanted_revision(mode))
            }
            rollout::Target::Good => set.is_some_and(|set| Fallback::of(set).is_none()),
            rollout::Target::Current => true,
        };
        if is_written || self.objects.hibernation().is_some() {
            return Ok(());
        }
        changed("the StatefulSet does not have the latest template yet")
    }

    /// Takes the lock for stopping this server. Skipped for a pod with `-bootstrap`, because the kubectl plugin stops no server
    /// while such a pod runs.
    async fn lock_stop(&mut self, number: usize) -> Result<(), Error> {
        let pod = self
            .pod(number)
            .filter(stays)
            .filter(|pod| !pod_status::has_bootstrap_flag(pod.spec.as_ref()));
        let Some((set, pod)) = self.objects.servers.as_ref().zip(pod) else {
            return Ok(());
        };
        self.check_leadership()?;
        let locked =
            stop_lock::acquire(&self.api(), set, &self.objects.pods, pod, Holder::Operator).await;
        let locked = locked
            .map_err(|error| self.about(Kind::StatefulSet, &names::server(&self.name), error))?;
        self.objects.store_set(Mode::Server, locked);
        Ok(())
    }

    /// Replaces the pod with one of the latest template.
    async fn replace(&mut self, server: &str) -> Result<(), Error> {
        let number = self.number(server)?;
        let Some(set) = &self.objects.servers else {
            if self.objects.orphans(&self.name).next().is_some() {
                return Err(Error::Incomplete(format!(
                    "the StatefulSet was deleted, and recreating it would apply the changed spec to all pods: revert the change until the StatefulSet exists again, or annotate the cluster with {}=true",
                    names::SKIP_TRIAL
                )));
            }
            return changed("the StatefulSet was deleted");
        };

        if pod_status::has_bootstrap_template(set) {
            // The template still has `-bootstrap`, as happens in a single-server cluster. Apply the template without the flag
            // first.
            return self.apply_servers(replica_count(set)).await;
        }

        self.check_template_written(Mode::Server)?;
        self.check_template_processed(set).await?;
        let Some(pod) = &self.pod(number).cloned() else {
            return self.give_turn(Mode::Server, server, number).await;
        };
        if !stays(&pod) {
            return Ok(());
        }

        let has_expired = self.facts.has_expired(server);
        // An unreachable server is deleted, because its eviction could block forever: the disruption budget waits for the other
        // pods, and they only become ready once they can reach this server.
        let is_unreachable = has_expired || self.facts.balancers.has_lost(number, pod);
        // The disruption budget does not allow the eviction of a pod that is not ready.
        let down = pod_status::agent_address(pod).is_none() || !pod_status::is_ready(pod);
        let keeps_address = objects::advertising(pod.spec.as_ref())
            == objects::advertising(pod_status::template_pod(set));
        // These pods need no new revision. Recreating them is enough to drop `-bootstrap` and to load the current certificate and
        // address.
        let needs_restart_only =
            (is_unreachable && keeps_address) || pod_status::has_bootstrap_flag(pod.spec.as_ref());

        self.lock_stop(number).await?;
        if needs_restart_only {
            self.remove_pod(pod, down || is_unreachable).await
        } else if down || is_unreachable {
            // Open the rollout gate first, because a deleted pod may be gone immediately.
            self.give_turn(Mode::Server, server, number).await?;
            self.remove_pod(pod, true).await
        } else {
            // Evict first: once the gate is open, the StatefulSet controller would delete the pod regardless of the budget.
            self.remove_pod(pod, false).await?;
            self.give_turn(Mode::Server, server, number).await
        }
    }

    /// Deletes the StatefulSet and its pods, because no cluster was formed. Volumes remain.
    async fn stop_unformed(&mut self) -> Result<(), Error> {
        let Some(set) = self.objects.servers.as_ref() else {
            return Ok(());
        };
        if set.metadata.deletion_timestamp.is_some() {
            return Ok(());
        }

        // Do not delete a StatefulSet that owns claims, because Kubernetes would delete the claims with it. Their volumes may
        // hold data that the operator cannot see.
        let claims = self.objects.claims.iter();
        let mut owners = claims.flat_map(|claim| claim.owner_references());
        if owners.any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref()) {
            return changed(
                "the StatefulSet still owns volume claims that would be deleted with it",
            );
        }

        // Annotate the claims as empty. Only a running server can report that it has no data, so without the annotation these
        // servers would be started again just to check.
        let note =
            json!({"metadata": {"annotations": {names::RESERVED_BY: self.cluster.metadata.uid}}});
        let uid = set.metadata.uid.clone();
        for number in 1..replica_count(set) {
            if self.objects.claim(&self.name, number).is_some() {
                let claim = names::claim(&self.name, number);
                self.patch_claim(&claim, note.clone()).await?;
            }
        }

        let name = names::server(&self.name);
        let policy = PropagationPolicy::Foreground;
        self.delete(Kind::StatefulSet, &name, uid.as_ref(), policy)
            .await
    }

    /// Tells the agent to move its data directory aside at its next start. Only the agent can access its volume.
    async fn set_aside(&mut self, server: &str, cluster: Uuid) -> Result<(), Error> {
        let number = self.number(server)?;
        self.write_order(names::SET_ASIDE, cluster.to_string())
            .await?;
        self.recreate_pod(number).await
    }

    /// Deletes a server's pod, bypassing the disruption budget. Only for a server that no quorum depends on, or that is the whole
    /// quorum.
    pub(super) async fn recreate_pod(&mut self, number: usize) -> Result<(), Error> {
        let live = self.objects.servers.as_ref();
        let Some(set) = live.filter(|set| !pod_status::has_bootstrap_template(set)) else {
            return changed("the servers' StatefulSet is missing or still has the -bootstrap flag");
        };
        self.check_template_processed(set).await?;
        self.lock_stop(number).await?;
        match self.pod(number).filter(stays) {
            Some(pod) => self.delete_found(Kind::Pod, &pod.metadata).await,
            None => Ok(()),
        }
    }

    /// Makes the server leave and removes its pod in the same step. The agent lingers after the leave: if it exited, the kubelet
    /// would restart it and it would vote again. A StatefulSet can only remove the highest ordinal.
    async fn remove(&mut self, server: &str) -> Result<(), Error> {
        let number = self.number(server)?;
        let replicas = self.objects.replicas(Mode::Server);
        if replicas != number + 1 {
            return changed(format!(
                "{server} cannot be removed: it does not have the highest ordinal among the {replicas} servers"
            ));
        }

        self.lock_stop(number).await?;
        if let Ok(target) = self.target(server) {
            self.check_leadership()?;
            let leave = api::agent::leave().flag("linger");
            self.shared.agents.tell(&target, leave).await?;
        }
        self.apply_servers(number).await
    }

    async fn start_clients(&self) -> Result<(), Error> {
        let replicas = usize::try_from(self.cluster.spec.clients).unwrap_or(0);
        self.scale(Mode::Client, replicas).await
    }

    /// Stops a client. A surplus client is removed by scaling down; any other is restarted with the latest template.
    async fn stop_client(&mut self, client: &str) -> Result<(), Error> {
        let Some(set) = &self.objects.clients else {
            return Ok(());
        };
        let wanted = &self.desired.client_slots;
        let Some(number) = wanted.iter().position(|slot| slot.name == client) else {
            return self.start_clients().await;
        };

        self.check_template_written(Mode::Client)?;
        self.check_template_processed(set).await?;
        if !self.facts.has_expired(client) {
            self.give_turn(Mode::Client, client, number).await?;
        }
        let pod = self.objects.pod(&names::client(&self.name), number);
        match pod.filter(stays) {
            Some(pod) => self.remove_pod(pod, true).await,
            None => Ok(()),
        }
    }
}
