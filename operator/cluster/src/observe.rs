//! The second stage of a reconcile: derives the desired and the observed state from a [`Snapshot`]. Pure.

pub(super) mod check;
pub(super) mod data_copy;
pub(super) mod desired;
pub(super) mod external_access;
mod federation;
pub(super) mod foreign_volumes;
mod job_result;
pub(super) mod lost_nodes;
pub(super) mod placement;
pub(super) mod pod_events;
mod release;
mod rollout;
pub(super) mod safety_snapshot;
mod security;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::agents::Silence;
use super::objects::{PodRole, Workload as _, replica_count};
use super::rollout::changed_containers;
use super::snapshot::{KubeObjects, Snapshot};
use super::{Error, names, pod_status, resize, trial};
use check::Checks;
use desired::Wanted;
use external_access::Balancers;
use operator_api::crd::{ConsulCluster, ConsulClusterSpec, ConsulClusterStatus, Copied, condition};
use operator_backup::initial_restore::Debt;
use operator_kube::requests::last_told;
use operator_plan::observe::{
    Addresses, Agent, Answers, BootstrapState, Crash, DeletedClaim, Observed, Process, RaftData,
    RolloutInput, Running, Start,
};
use operator_plan::plan::{Desired, Mode, after_refusal};
use operator_plan::security::Evidence;

/// Age at which a failure Event is ignored. The StatefulSet controller retries within minutes.
const REFUSAL_SECONDS_MAX: i64 = 600;

/// Minimum duration of a failure before it is reported. Some pass within seconds, for example while
/// an old claim is being deleted.
const REFUSAL_SECONDS_MIN: i64 = 5;

/// Time allowed for a new agent to open its ports.
const START_TIME: std::time::Duration = std::time::Duration::from_secs(10);

/// Part of the message with which OpenShift rejects a pod, for example because of its user ID.
const OPENSHIFT_REFUSAL: &str = "security context constraint";

/// Everything that is derived from a [`Snapshot`].
pub(crate) struct Observation {
    /// The desired state, from the spec.
    pub desired: Desired,
    /// The observed state.
    pub observed: Observed,
    /// Additional facts, from which the objects and requests are planned.
    pub facts: Facts,
}

/// Facts about Kubernetes that the choice of a step does not depend on.
pub(crate) struct Facts {
    /// The agent image that new pods get.
    pub(super) image: String,
    /// The security state of the agents.
    pub(super) evidence: Evidence,
    /// The revisions that the spec asks for, the servers' first.
    pub(super) wanted: Vec<Wanted>,
    /// Labels of server pods that differ from the spec in the agent's resources alone.
    pub(super) resizable: Vec<String>,
    /// Whether the spec's check is still pending. Until it passes, templates and configuration files are not changed.
    pub(super) is_unchecked: bool,
    pub(super) checks: Checks,
    /// Load balancers of the servers.
    pub(super) balancers: Balancers,
    /// The status of the copy of another cluster's data.
    pub(super) copied: Option<Copied>,
    /// Whether the cluster owes the restore of `spec.restoreFrom`.
    pub(super) debt: Debt,
    /// Node names of the agents that present an expired certificate.
    expired: Vec<String>,
}

impl Facts {
    /// The revision that the spec asks for in this role.
    pub(super) fn wanted(&self, role: PodRole) -> Option<&Wanted> {
        self.wanted.iter().find(|wanted| wanted.role == role)
    }

    /// Whether the certificate of this agent has expired.
    pub(super) fn has_expired(&self, node: &str) -> bool {
        self.expired.iter().any(|expired| expired == node)
    }
}

/// Observes a cluster.
///
/// # Errors
/// Neither the spec nor the operator names an agent image.
pub(crate) fn observe(snapshot: &Snapshot) -> Result<Observation, Error> {
    let Snapshot {
        cluster, objects, ..
    } = snapshot;
    let wanted = desired::wanted_revisions(snapshot)?;
    let foreign_volumes = foreign_volumes::observe(snapshot);

    // Skip checks and rollouts on another cluster's volumes: no agent runs there, so there is nothing to protect.
    let mut checks = Checks::default();
    let mut image_check = None;
    let mut workloads = BTreeMap::new();
    if foreign_volumes.is_none() {
        image_check = checks.observe_spec(snapshot, &wanted, &snapshot.image(false)?);
        workloads = rollout::workloads(snapshot, &wanted, &mut checks);
    }

    // Until the changed spec has passed its check, agents keep starting with their current revision and image.
    let is_held = image_check.is_some();
    let image = snapshot.image(is_held)?;
    let desired = desired::desired_state(snapshot, &wanted, is_held);
    let (copy, copied) = data_copy::observe(snapshot, &image);

    let mut facts = Facts {
        image: image.clone(),
        evidence: Evidence::default(),
        resizable: desired::resizable(&wanted, is_held),
        wanted,
        is_unchecked: is_held,
        checks,
        balancers: Balancers::new(cluster, objects, &snapshot.services, &snapshot.addresses),
        copied,
        debt: snapshot.debt(),
        expired: expired(snapshot),
    };

    let addresses = external_access::addresses(snapshot, &desired, &facts.balancers);
    let placement = placement::observe(snapshot, &desired);
    let mut observed = Observed {
        now: snapshot.now,
        bootstrap: bootstrap_state(cluster),
        servers: servers(snapshot, &desired, &facts, &addresses),
        clients: clients(snapshot),
        image_check,
        hibernation: objects.hibernation(),
        backup: snapshot.running_backup.clone(),
        safety_snapshot: safety_snapshot::observe(snapshot, &image),
        copy,
        foreign_volumes,
        unsupported_object: release::unsupported_object(snapshot),
        clients_refused: false,
        owes_restore: facts.debt.closes_cluster(),
        transfer_refused: false,
        resize_refused: false,
        addresses,
        expired: if has_valid_certificates(snapshot) {
            facts.expired.clone()
        } else {
            Vec::new()
        },
        deleted_claims: deleted_claims(snapshot, &desired),
        lost_nodes: lost_nodes::observe(snapshot, &desired, &placement),
        placement,
        are_nodes_unreadable: snapshot.nodes.zones.is_none(),
        are_nodes_forbidden: snapshot.nodes.are_zones_refused,
        federation: federation::observe(snapshot),
        rollout: RolloutInput {
            workloads,
            lacks_client_template: objects.clients.is_none(),
            ..RolloutInput::default()
        },
    };
    for refused in &snapshot.recall.refused {
        observed = after_refusal(&observed, &refused.step, &refused.refusal).unwrap_or(observed);
    }
    facts.evidence = security::evidence(snapshot, &observed);

    Ok(Observation {
        desired,
        observed,
        facts,
    })
}

/// State of the bootstrap as recorded in the status.
pub(super) fn bootstrap_state(cluster: &ConsulCluster) -> BootstrapState {
    let Some(status) = &cluster.status else {
        return BootstrapState::Open;
    };
    if let Some(id) = status.cluster_id.as_deref().and_then(|id| id.parse().ok()) {
        return BootstrapState::Done(id);
    }
    match &status.bootstrap_server {
        Some(record) => BootstrapState::Reserved(record.name.clone()),
        None => BootstrapState::Open,
    }
}

/// Whether this status is `Ready` for the cluster's present generation.
pub(super) fn has_reached_spec(
    cluster: &ConsulCluster,
    status: Option<&ConsulClusterStatus>,
) -> bool {
    status.is_some_and(|status| {
        status.observed_generation == cluster.metadata.generation
            && condition::is_true(&status.conditions, condition::READY)
    })
}

/// An agent that is known to be running, with no other information.
pub(super) fn running_agent(running: Running) -> Agent {
    Agent {
        process: Process::Running(running),
        ..Agent::default()
    }
}

/// The servers that exist or have left a volume, by node name.
fn servers(
    snapshot: &Snapshot,
    desired: &Desired,
    facts: &Facts,
    addresses: &Addresses,
) -> BTreeMap<String, Agent> {
    let Snapshot {
        cluster,
        objects,
        now,
        ..
    } = snapshot;
    let own = name(&cluster.metadata.name);
    let set = names::server(own);
    let bootstrap = bootstrap_state(cluster);
    let changed = objects.changed_containers(Mode::Server);
    let is_formed = snapshot
        .answers
        .values()
        .any(|answers| answers.cluster.is_some());
    let is_hibernated = objects.hibernation().is_some();

    let mut servers = BTreeMap::new();
    for (number, slot) in desired.server_slots.iter().enumerate() {
        let pod = objects.pod(&set, number);
        let mut process = objects.process(objects.servers.as_ref(), pod, number, *now);
        let answers = snapshot.answers.get(&slot.name);
        if let Process::Running(running) = &mut process {
            if cluster.spec.ephemeral {
                running.bootstrap = is_bootstrap_in_effect(&bootstrap, &slot.name, answers);
            }
            if let Some(pod) = pod {
                resize::observe(running, pod, &desired.revision, &facts.resizable, *now);
                lost_nodes::explain_refusal(snapshot, pod, running);
                lost_nodes::explain_zone(snapshot, number, running);
            }
            if !running.start_problem.is_empty()
                && let Some(why) = objects.claim_refusals.get(&names::claim(own, number))
            {
                running.start_problem = format!("{why} ({})", running.start_problem);
            }
            // Kubernetes is about to delete the pods beyond the replica count.
            running.stopping |= is_hibernated && number >= objects.replicas(Mode::Server);
            let is_replaced = pod.is_some_and(|pod| lost_nodes::is_replaced(snapshot, pod));
            if is_replaced || addresses.lost.contains(&slot.name) {
                running.is_stale = true;
                running.resize = None;
            }
        }
        objects.complete_problem(&mut process, &slot.name, pod);

        let agent = Agent {
            crash: pod.and_then(|pod| objects.crash(pod, &changed)),
            silence: silence(snapshot, &process, &slot.name),
            process,
            raft_data: objects.raft_data(cluster, &bootstrap, &slot.name, number, is_formed),
            moved_aside: objects.moved_aside(own, number),
            answers: answers.cloned(),
        };
        if agent != Agent::default() {
            servers.insert(slot.name.clone(), agent);
        }
    }
    servers
}

/// The servers' claims that are being deleted, by node name.
fn deleted_claims(snapshot: &Snapshot, desired: &Desired) -> BTreeMap<String, DeletedClaim> {
    // An ephemeral server does not use a claim that an earlier resource has left.
    if desired.is_ephemeral {
        return BTreeMap::new();
    }

    let slots = desired.server_slots.iter().enumerate();
    slots
        .filter_map(|(ordinal, slot)| {
            let claim = snapshot.objects.claim(&snapshot.name, ordinal)?;
            Some((slot.name.clone(), DeletedClaim::of(claim)?))
        })
        .collect()
}

/// Whether an ephemeral server obeys its `-bootstrap` argument. Once the cluster ID is recorded, only the server's gossip tag
/// shows whether its container has restarted without the permit.
fn is_bootstrap_in_effect(state: &BootstrapState, node: &str, answers: Option<&Answers>) -> bool {
    let has_restarted = |answers: &Answers| {
        let mut members = answers.members.iter();
        members.any(|member| member.name == node && !member.bootstrap)
    };
    !matches!(state, BootstrapState::Done(_)) || !answers.is_none_or(has_restarted)
}

/// The clients of the StatefulSet by node name, and the node agents that are to be stopped by pod name.
fn clients(snapshot: &Snapshot) -> BTreeMap<String, Agent> {
    let Snapshot {
        cluster,
        objects,
        now,
        ..
    } = snapshot;
    let own = name(&cluster.metadata.name);
    let set = names::client(own);
    let prefix = cluster.spec.prefix(own);
    let changed = objects.changed_containers(Mode::Client);
    let ordinals = objects
        .pods
        .iter()
        .filter_map(|pod| names::number(&set, pod_name(pod)));
    let with_pods = ordinals.max().map_or(0, |last| last + 1);
    let count = with_pods.max(objects.replicas(Mode::Client));

    let mut clients = BTreeMap::new();
    for number in 0..count.min(CLIENTS_MAX) {
        let node = format!("{prefix}-client-{number}");
        let pod = objects.pod(&set, number);
        let mut process = objects.process(objects.clients.as_ref(), pod, number, *now);
        objects.complete_problem(&mut process, &node, pod);

        let agent = Agent {
            crash: pod.and_then(|pod| objects.crash(pod, &changed)),
            silence: silence(snapshot, &process, &node),
            process,
            answers: snapshot.answers.get(&node).cloned(),
            ..Agent::default()
        };
        if agent != Agent::default() {
            clients.insert(node, agent);
        }
    }

    for pod in &objects.client_agents {
        let agent = running_agent(pod_status::running(pod, *now));
        clients.insert(pod.name_any(), agent);
    }
    clients
}

/// Why an agent does not respond. Empty until the agent has had time to start.
fn silence(snapshot: &Snapshot, process: &Process, node: &str) -> String {
    let has_started =
        matches!(process, Process::Running(running) if running.uptime() >= START_TIME);
    match snapshot.silences.get(node) {
        Some(silence) if has_started => silence.to_string(),
        _ => String::new(),
    }
}

/// Node names of the agents that present an expired certificate.
fn expired(snapshot: &Snapshot) -> Vec<String> {
    let silences = snapshot.silences.iter();
    let expired = silences.filter(|(_, silence)| **silence == Silence::Expired);
    expired.map(|(node, _)| node.clone()).collect()
}

/// Whether an agent that starts now gets a certificate that has not expired.
fn has_valid_certificates(snapshot: &Snapshot) -> bool {
    let status = snapshot.cluster.status.as_ref();
    let end = status.and_then(|status| status.security.as_ref()?.certificates_end.as_ref());
    end.is_some_and(|end| end.0 > snapshot.now)
}

impl KubeObjects {
    fn changed_containers(&self, mode: Mode) -> Vec<String> {
        self.set(mode).map(changed_containers).unwrap_or_default()
    }

    /// The last crash of the agent or of one of these sidecars, with its log if that was read.
    fn crash(&self, pod: &Pod, sidecars: &[String]) -> Option<Crash> {
        let crash = pod_status::last_crash(pod, sidecars)?;
        let log = self.crash_logs.get(pod_name(pod)).unwrap_or(&crash.log);
        Some(Crash {
            log: log.clone(),
            ..crash
        })
    }

    /// The process state of a pod, or of a pod that the StatefulSet has yet to create. The latter counts as running, so that the
    /// planner neither starts it nor treats it as stopped.
    fn process(
        &self,
        set: Option<&StatefulSet>,
        pod: Option<&Pod>,
        number: usize,
        now: Timestamp,
    ) -> Process {
        if let Some(pod) = pod {
            let mut running = pod_status::running(pod, now);
            if running.start_problem.is_empty()
                && let Some(why) = self.setup_failures.get(name(&pod.metadata.name))
            {
                running.start_problem.clone_from(why);
            }
            if set.is_some_and(|set| pod_status::is_restart_due(set, pod, now)) {
                running.is_stale = true;
            }
            return Process::Running(running);
        }
        let Some(set) = set.filter(|set| number < replica_count(set)) else {
            return Process::Absent;
        };
        let revision = trial::revision_of_missing(set, number);
        // The StatefulSet's creation error may concern another pod with a different revision. Use it only if this pod has the
        // template's revision, or the error names this pod.
        let pod = format!("{}-{number} ", name(&set.metadata.name));
        let refusal = self
            .pod_refusal(set)
            .filter(|why| revision == set.revision() || why.contains(&pod));
        Process::Running(Running {
            bootstrap: pod_status::has_bootstrap_template(set),
            revision,
            start: Start::Uncreated,
            start_problem: refusal.cloned().unwrap_or_default(),
            ..Running::default()
        })
    }

    /// For an agent that fails to start, adds the pod name to the problem, and marks the agent as stale if the configuration has
    /// changed since it exited.
    fn complete_problem(&self, process: &mut Process, node: &str, pod: Option<&Pod>) {
        let (Process::Running(running), Some(pod)) = (process, pod) else {
            return;
        };
        if running.start_problem.is_empty() {
            return;
        }
        if let (Some(ended), Some(changed)) = (pod_status::ended_at(pod), self.config_changed)
            && ended < changed
        {
            // The agent may have exited because of a setting that the revision label does not cover. A new pod reads the changed
            // setting immediately, without the kubelet's delays.
            running.is_stale = true;
        }
        let pod = pod_name(pod);
        if pod != node {
            running.start_problem = format!("{} (pod {pod})", running.start_problem);
        }
    }

    /// The last applied `moveAside` token.
    fn moved_aside(&self, own: &str, number: usize) -> Vec<String> {
        let claim = self.claim(own, number);
        let token = claim.and_then(|claim| claim.annotations().get(names::MOVED_ASIDE));
        token.into_iter().cloned().collect()
    }

    /// Infers from the claim whether the volume has Raft data. A volume is assumed to have data, unless its claim was created for
    /// a bootstrap that is not complete. `is_formed` says whether any agent reports a cluster.
    fn raft_data(
        &self,
        cluster: &ConsulCluster,
        bootstrap_state: &BootstrapState,
        slot: &str,
        number: usize,
        is_formed: bool,
    ) -> RaftData {
        let own = name(&cluster.metadata.name);
        // An ephemeral server has its data in its pod. If that is a new pod, its agent reports that it has no data.
        let is_recorded = matches!(bootstrap_state, BootstrapState::Done(_));
        if cluster.spec.ephemeral && is_recorded && self.pod(&names::server(own), number).is_some()
        {
            return RaftData::Present;
        }
        let Some(claim) = self.claim(own, number) else {
            return RaftData::Absent;
        };
        if claim.annotations().contains_key(names::CLUSTER_ID) {
            return RaftData::Present;
        }
        let uid = cluster.metadata.uid.as_ref();
        let was_empty = uid.is_some() && claim.annotations().get(names::RESERVED_BY) == uid;
        match bootstrap_state {
            // Applications cannot write before the cluster ID is recorded, so the first server has no data worth keeping.
            BootstrapState::Reserved(reserved) if reserved == slot => RaftData::Blank,
            // The server was stopped without data, and no cluster exists that could have replicated any to it.
            BootstrapState::Reserved(_) if was_empty && !is_formed => RaftData::Blank,
            // The operator created the claim and exited before it recorded the bootstrap, so no pod has used the claim.
            BootstrapState::Open if self.servers.is_none() && was_empty => RaftData::Blank,
            _ => RaftData::Present,
        }
    }
}

/// The latest message of a lasting failure to create pods, and the remedy if the spec has one.
pub(super) fn refusal(
    mut events: Vec<Event>,
    spec: &ConsulClusterSpec,
    now: Timestamp,
) -> Option<String> {
    events.retain(|event| is_lasting(event, now));
    let message = events.into_iter().max_by_key(last_told)?.message?;
    if message.contains(OPENSHIFT_REFUSAL) && !spec.openshift {
        return Some(format!("set spec.openshift: true ({message})"));
    }
    Some(message)
}

/// Whether the failure has lasted more than a few seconds and was reported recently.
fn is_lasting(event: &Event, now: Timestamp) -> bool {
    let (Some(first), Some(last)) = (first_told(event), last_told(event)) else {
        return false;
    };
    now.as_second() - last < REFUSAL_SECONDS_MAX && last - first >= REFUSAL_SECONDS_MIN
}

/// Time of the first occurrence of an Event, in seconds.
fn first_told(event: &Event) -> Option<i64> {
    let first = event.first_timestamp.as_ref();
    first
        .map(|at| at.0.as_second())
        .or_else(|| last_told(event))
}

/// The latest message about each of these objects, given by UID and name.
pub(super) fn latest_messages(
    objects: &BTreeMap<String, String>,
    mut events: Vec<Event>,
) -> BTreeMap<String, String> {
    events.sort_by_key(last_told);
    let about = |event: Event| {
        let name = objects.get(event.involved_object.uid.as_deref()?)?;
        Some((name.clone(), event.message?))
    };
    events.into_iter().filter_map(about).collect()
}

/// Maximum of `spec.clients`.
const CLIENTS_MAX: usize = 200;

fn name(name: &Option<String>) -> &str {
    name.as_deref().unwrap_or_default()
}

fn pod_name(pod: &Pod) -> &str {
    name(&pod.metadata.name)
}

#[cfg(test)]
mod tests;
