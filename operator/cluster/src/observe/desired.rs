//! What the spec asks for: the agent image, the revision of each role, and the planner's [`Desired`].

use kube::ResourceExt as _;

use crate::objects::{self, PodRole, Workload};
use crate::rollout::stored_record;
use crate::snapshot::{KubeObjects, Snapshot};
use crate::trial::Fallback;
use crate::{Error, names, pod_status};
use operator_api::crd::{ConsulCluster, Stage};
use operator_plan::live_settings;
use operator_plan::plan::{Desired, Mode};
use operator_plan::security::{self, AgentAcl};

/// The revision that the spec asks for in one role.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    pub role: PodRole,
    /// Label of its pods.
    pub revision: String,
    /// Labels of pods that differ from this revision only in the agent's resources.
    pub resizable: Vec<String>,
    /// Name of its ConfigMap.
    pub files: String,
    /// Hash of the inputs of this revision's check.
    pub check: String,
    /// Whether the check is for an automatic retry.
    pub is_retry: bool,
}

/// The agent image. This is `spec.image`, if it is set and the change is not waiting for its check. The first fallback is the
/// last image that was ready, so that an operator upgrade restarts nothing. The second is the operator's default image.
pub(crate) fn image(
    cluster: &ConsulCluster,
    objects: &KubeObjects,
    default: Option<&str>,
    is_held: bool,
) -> Result<String, Error> {
    if !is_held && let Some(image) = &cluster.spec.image {
        return Ok(image.clone());
    }

    let live = match &objects.servers {
        Some(set) => Fallback::next(set).image,
        None => objects
            .orphans(&cluster.name_any())
            .find_map(|(_, pod)| pod_status::agent_image(pod.spec.as_ref()))
            .map(str::to_owned),
    };
    live.or_else(|| default.map(str::to_owned)).ok_or_else(|| {
        Error::Incomplete(
            "spec.image is missing, and this operator was started without --agent-image".to_owned(),
        )
    })
}

/// The desired revision of each role in the spec, servers first. A pending check does not affect them.
pub(super) fn wanted_revisions(snapshot: &Snapshot) -> Result<Vec<Wanted>, Error> {
    let Snapshot {
        cluster,
        objects: live,
        ..
    } = snapshot;
    let image = snapshot.image(false)?;

    let retry_suffix = retry_suffix(live);
    let wanted = |role, workload: &dyn Workload| Wanted {
        role,
        revision: workload.revision(),
        resizable: objects::resizable(workload),
        files: workload.files().unwrap_or_default().to_owned(),
        check: objects::check_hash(cluster, &image, role) + &retry_suffix,
        is_retry: !retry_suffix.is_empty(),
    };

    let servers = objects::servers(cluster, &image, 0, live.servers.as_ref());
    let mut all = vec![wanted(PodRole::Servers, &servers.typed)];
    if cluster.spec.clients > 0 || live.clients.is_some() {
        let clients = objects::client_set(cluster, &image, 0, live.clients.as_ref());
        all.push(wanted(PodRole::Clients, &clients.typed));
    }
    if cluster.spec.client_daemon_set {
        let daemon = objects::client_daemon(cluster, &image, live.daemon_set.as_ref());
        all.push(wanted(PodRole::ClientAgents, &daemon.typed));
    }
    Ok(all)
}

/// A suffix for the check's hash that differs for each automatic retry, so that the check runs again.
fn retry_suffix(live: &KubeObjects) -> String {
    let sets = live.servers.iter().chain(&live.clients);
    let records = sets.filter_map(stored_record);
    let records = records.chain(live.daemon_set.as_ref().and_then(stored_record));
    match records.map(|record| record.rollout.retries).sum() {
        0_u32 => String::new(),
        retries => format!("-{retries}"),
    }
}

/// Labels of server pods that differ from the spec in the agent's resources alone.
pub(super) fn resizable(wanted: &[Wanted], is_held: bool) -> Vec<String> {
    match wanted.first() {
        Some(servers) if !is_held => servers.resizable.clone(),
        _ => Vec::new(),
    }
}

/// The desired state. While a change waits for its check (`is_held`), each StatefulSet keeps the revision of its current
/// template.
pub(super) fn desired_state(snapshot: &Snapshot, wanted: &[Wanted], is_held: bool) -> Desired {
    let Snapshot {
        cluster, objects, ..
    } = snapshot;
    let revision = |mode, role| {
        let wanted = wanted.iter().find(|wanted| wanted.role == role);
        match (objects.set(mode), wanted) {
            (Some(set), _) if is_held => set.revision(),
            (_, Some(wanted)) => wanted.revision.clone(),
            _ => String::new(),
        }
    };
    let has_token = security::stages(cluster).acl > Stage::Disabled;

    Desired {
        revision: revision(Mode::Server, PodRole::Servers),
        client_revision: revision(Mode::Client, PodRole::Clients),
        live_settings: live_settings::hash(cluster),
        is_federated: snapshot.is_federated(),
        lacks_token: !has_token && AgentAcl::of(&cluster.spec).denies(),
        ..Desired::new(cluster, |mode, number| address(snapshot, mode, number))
    }
}

/// The IP address of an agent's pod, or the DNS name of a pod that has none yet.
fn address(snapshot: &Snapshot, mode: Mode, number: usize) -> String {
    let service = names::server(&snapshot.name);
    let set = match mode {
        Mode::Server => names::server(&snapshot.name),
        Mode::Client => names::client(&snapshot.name),
    };
    let pod = snapshot.objects.pod(&set, number);
    let ip = pod.and_then(|pod| pod.status.as_ref()?.pod_ip.clone());
    ip.unwrap_or_else(|| format!("{set}-{number}.{service}.{}.svc", snapshot.namespace))
}
