//! StatefulSets and the DaemonSet.

use super::pod_template::{self, PodRole};
use super::{client_data, config_files, dns_port, names, own_name, scheduling};
use crate::{pod_status, trial};
use operator_api::crd::{ConsulCluster, Retention, Storage};
use operator_api::k8s::types::{
    DaemonSet, IntOrString, LabelSelector, ObjectMeta, PersistentVolumeClaim, PodTemplateSpec,
    Quantity, StatefulSet, StatefulSetSpec,
};
use operator_api::k8s::{set_label, variant};
use operator_api::typed;
use operator_plan::common_metadata;
use operator_plan::pods::{self, Manifest, Template};

/// A workload that exists.
struct Live<'a> {
    metadata: &'a ObjectMeta,
    /// Its pod template, and during a rollout also the last good one.
    templates: Vec<PodTemplateSpec>,
}

impl<'a> Live<'a> {
    fn new(set: &'a (impl kube::Resource + Workload)) -> Self {
        let templates = set.template().cloned().into_iter();
        Live {
            metadata: set.meta(),
            templates: templates.chain(trial::former_template(set)).collect(),
        }
    }

    fn template(&self, label: &str) -> Option<&PodTemplateSpec> {
        let mut templates = self.templates.iter();
        templates.find(|template| pod_status::template_revision(template) == label)
    }
}

/// A StatefulSet or a DaemonSet.
pub(crate) trait Workload: super::Object {
    fn template(&self) -> Option<&PodTemplateSpec>;

    /// The label [`names::REVISION`] of the template.
    fn revision(&self) -> String {
        let label = self.template().map(pod_status::template_revision);
        label.unwrap_or_default()
    }

    /// The ConfigMap with the files of the template's revision.
    fn files(&self) -> Option<&str> {
        config_files::mounted_files(self.template()?.spec.as_ref())
    }
}

impl Workload for StatefulSet {
    fn template(&self) -> Option<&PodTemplateSpec> {
        Some(&self.spec.as_ref()?.template)
    }
}

impl Workload for DaemonSet {
    fn template(&self) -> Option<&PodTemplateSpec> {
        Some(&self.spec.as_ref()?.template)
    }
}

/// The StatefulSet that forms the cluster: one server with `-bootstrap`. Only created, never
/// applied.
pub(crate) fn first_server(cluster: &ConsulCluster, image: &str) -> Manifest<StatefulSet> {
    // An ephemeral server starts with its final template, because its pod must not be replaced.
    let role = if cluster.spec.ephemeral {
        PodRole::Servers
    } else {
        PodRole::FirstServer
    };
    let mut set = stateful_set(cluster, image, role, 1, None);
    let spec = set.typed.spec.get_or_insert_default();
    spec.volume_claim_templates = server_claims(cluster);
    set_retention(spec, Retention::Retain, Retention::Retain);
    set
}

/// The StatefulSet of the servers. `live` is the current one.
pub(crate) fn servers(
    cluster: &ConsulCluster,
    image: &str,
    replicas: usize,
    live: Option<&StatefulSet>,
) -> Manifest<StatefulSet> {
    let mut set = stateful_set(cluster, image, PodRole::Servers, replicas, live);
    let spec = set.typed.spec.get_or_insert_default();

    // Claim templates are immutable, so keep the live ones; volumes are expanded through their claims. This also covers a
    // StatefulSet that was adopted from an earlier resource.
    let claims = live.and_then(|live| live.spec.as_ref()?.volume_claim_templates.clone());
    spec.volume_claim_templates = claims.or_else(|| server_claims(cluster));

    // No volume may be deleted before the cluster ID is recorded.
    let status = cluster.status.as_ref();
    if status.is_some_and(|status| status.cluster_id.is_some()) {
        let retain = super::storage(cluster).retain;
        set_retention(spec, retain.when_deleted, retain.when_scaled);
    } else {
        set_retention(spec, Retention::Retain, Retention::Retain);
    }
    set
}

/// The StatefulSet of the clients. `live` is the current one.
pub(crate) fn client_set(
    cluster: &ConsulCluster,
    image: &str,
    replicas: usize,
    live: Option<&StatefulSet>,
) -> Manifest<StatefulSet> {
    let mut set = stateful_set(cluster, image, PodRole::Clients, replicas, live);
    let pods = cluster.spec.client_pods.as_ref();
    if let Some(storage) = pods.and_then(|pods| pods.storage.clone()) {
        let spec = set.typed.spec.get_or_insert_default();
        let mut claim = claim(cluster, storage.size, storage.storage_class_name);
        // A claim template cannot change.
        let kept = live
            .and_then(claim_template)
            .map(|live| common_metadata::recorded(&live.metadata));
        common_metadata::add(
            &mut claim.metadata,
            kept.as_ref().unwrap_or(&cluster.spec.common_metadata),
        );
        spec.volume_claim_templates = Some(vec![claim]);

        // Retain volumes on scale-down, because hibernation scales the clients to 0.
        let retain = super::storage(cluster).retain;
        set_retention(spec, retain.when_deleted, Retention::Retain);
    }
    set
}

/// The DaemonSet of client agents. Kubernetes does its rolling update, because clients hold no
/// state. `live` is the current one.
pub(crate) fn client_daemon(
    cluster: &ConsulCluster,
    image: &str,
    live: Option<&DaemonSet>,
) -> Manifest<DaemonSet> {
    let role = PodRole::ClientAgents;
    let mut metadata = cluster.child_metadata(&names::client_agent(own_name(cluster)));
    let pods = cluster.spec.client_pods.as_ref();
    let max_unavailable = pods
        .and_then(|pods| pods.max_unavailable.clone())
        .unwrap_or(IntOrString::Int(1));

    labelled_template(cluster, image, role, &mut metadata, live).map(|template| {
        let spec = typed! { DaemonSetSpec {
            selector: selector(cluster, role),
            template,
            update_strategy: DaemonSetUpdateStrategy {
                type_: "RollingUpdate",
                rolling_update: RollingUpdateDaemonSet { max_unavailable },
            },
            revision_history_limit: 1,
        }};
        typed! { DaemonSet { metadata, spec } }
    })
}

/// The revision labels of pods that match this workload in everything except the agent's resources.
pub(crate) fn resizable(workload: &dyn Workload) -> Vec<String> {
    let annotations = workload.metadata().annotations.as_ref();
    let note = annotations.and_then(|all| all.get(names::RESIZABLE));
    // The first word is the hash of the configuration.
    let labels = note.into_iter().flat_map(|note| note.split(' ').skip(1));
    labels.map(str::to_owned).collect()
}

/// Number of replicas in the spec of a StatefulSet.
pub(crate) fn replica_count(set: &StatefulSet) -> usize {
    let replicas = set.spec.as_ref().and_then(|spec| spec.replicas);
    usize::try_from(replicas.unwrap_or(1)).unwrap_or(0)
}

/// The template of a StatefulSet's volume claims.
pub(crate) fn claim_template(set: &StatefulSet) -> Option<&PersistentVolumeClaim> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()
}

/// Selects the pods of a role.
pub(super) fn selector(cluster: &ConsulCluster, role: PodRole) -> LabelSelector {
    typed! { LabelSelector { match_labels: names::pods(own_name(cluster), role.role()) } }
}

/// The template of the servers' volume claims.
pub(super) fn server_claim(cluster: &ConsulCluster) -> PersistentVolumeClaim {
    let Storage {
        size,
        storage_class_name,
        retain: _,
    } = super::storage(cluster);
    let mut claim = claim(cluster, size, storage_class_name);
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    set_label(&mut claim.metadata, names::CLUSTER_UID, uid);
    claim
}

fn server_claims(cluster: &ConsulCluster) -> Option<Vec<PersistentVolumeClaim>> {
    let mut claim = server_claim(cluster);
    common_metadata::add(&mut claim.metadata, &cluster.spec.common_metadata);
    (!cluster.spec.ephemeral).then(|| vec![claim])
}

fn claim(cluster: &ConsulCluster, size: Quantity, class: Option<String>) -> PersistentVolumeClaim {
    let requests = Some([("storage".to_owned(), size)].into());
    typed! { PersistentVolumeClaim {
        metadata: ObjectMeta { name: "data", labels: names::labels(own_name(cluster)) },
        spec: PersistentVolumeClaimSpec {
            access_modes: vec!["ReadWriteOnce".to_owned()],
            volume_mode: "Filesystem",
            resources: VolumeResourceRequirements { requests },
            storage_class_name: class,
        },
    }}
}

fn set_retention(spec: &mut StatefulSetSpec, when_deleted: Retention, when_scaled: Retention) {
    let policy = typed! { StatefulSetPersistentVolumeClaimRetentionPolicy {
        when_deleted: variant(when_deleted),
        when_scaled: variant(when_scaled),
    }};
    spec.persistent_volume_claim_retention_policy = Some(policy);
}

/// A StatefulSet without volume claims.
fn stateful_set(
    cluster: &ConsulCluster,
    image: &str,
    role: PodRole,
    replicas: usize,
    live: Option<&StatefulSet>,
) -> Manifest<StatefulSet> {
    let name = own_name(cluster);
    let mut metadata = cluster.child_metadata(&match role {
        PodRole::Clients => names::client(name),
        _ => names::server(name),
    });
    set_label(&mut metadata, names::ROLE, role.role());

    labelled_template(cluster, image, role, &mut metadata, live).map(|template| {
        let spec = typed! { StatefulSetSpec {
            service_name: names::server(name),
            replicas: i32::try_from(replicas).unwrap_or(i32::MAX),
            selector: selector(cluster, role),
            template,
            // The operator deletes pods itself. New pods get the latest template, or the previous one during a trial. Neither has
            // `-bootstrap`.
            update_strategy: StatefulSetUpdateStrategy { type_: "OnDelete" },
            // With `OrderedReady`, pod 1 would wait for pod 0 to be ready, which needs pod 1 once there
            // are two servers.
            pod_management_policy: "Parallel",
            // Keep no history, so that no revision with `-bootstrap` can be rolled back to.
            revision_history_limit: 0,
        }};
        let mut set = typed! { StatefulSet { metadata, spec } };
        trial::keep(&mut set, live);
        set
    })
}

/// The template with the label and the files of its revision. Also annotates `workload` with the resizable revisions.
fn labelled_template(
    cluster: &ConsulCluster,
    image: &str,
    role: PodRole,
    workload: &mut ObjectMeta,
    live: Option<&(impl kube::Resource + Workload)>,
) -> Template {
    let live = live.map(Live::new);
    let live = live.as_ref();
    let live_metadata = live.map(|live| live.metadata);
    let (mut template, mut revision) = pod_template::template(cluster, image, role);
    if role.is_server() {
        revision = config_files::server_revision(cluster, revision);
    }
    let revision = revision.with_kept_hashes(workload, live_metadata);
    let revision = dns_port::revision(cluster, revision);

    if role == PodRole::Servers && cluster.spec.resources.is_some() {
        revision.note_resizable(workload, live_metadata);
    }
    config_files::mount(&mut template, cluster, role, &revision);
    let label = revision.current;

    // Any template edit can make Kubernetes replace pods. So within a revision, keep the recorded common metadata; `relabel`
    // decides when to update it.
    let same = live.and_then(|live| live.template(&label));
    let common = same.and_then(|same| same.metadata.as_ref()).map_or_else(
        || cluster.spec.common_metadata.clone(),
        common_metadata::recorded,
    );
    common_metadata::add(template.metadata(), &common);

    pods::select_linux(&mut template);
    dns_port::add_to_template(&mut template, workload, cluster);
    client_data::stay_on_restart(&mut template, cluster, role, same);
    scheduling::add_defaults(&mut template, cluster, role, same);

    set_label(template.metadata(), names::REVISION, label);
    template
}
