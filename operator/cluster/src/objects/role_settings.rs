//! The part of `serverPods.config` and `clientPods.config` in the revision of a role.
//!
//! Only settings that need a restart count. The hashes of release 0.7.0 also cover the reloadable ones, and an operator upgrade
//! must not restart pods, so a workload keeps those hashes. They cannot be computed again once a reloadable setting has changed,
//! so the annotation [`names::KEPT_REVISION`] records them.

use super::pod_template::{self, PodRole};
use super::revision::Revision;
use super::workloads::Live;
use super::{config_files, names};
use operator_api::crd::ConsulCluster;
use operator_api::k8s::annotate;
use operator_api::k8s::types::ObjectMeta;
use operator_plan::agent_config;
use operator_plan::live_settings::Settings;
use operator_plan::pods::Template;

/// The pod template of a role, and its revision. Also annotates `workload` with the hashes that it keeps.
pub(super) fn template(
    cluster: &ConsulCluster,
    image: &str,
    role: PodRole,
    workload: &mut ObjectMeta,
    live: Option<&Live<'_>>,
) -> (Template, Revision) {
    let restart = agent_config::revision_text(&Settings::of_role(cluster, role.mode()).restart);
    let (template, mut revision) = build(cluster, image, role, &restart);
    let Some(live) = live else {
        return (template, revision);
    };

    // The annotation outlasts its revision, so that a reverted change leads back to the kept hashes.
    let annotations = live.metadata.annotations.as_ref();
    let mut note = annotations.and_then(|all| all.get(names::KEPT_REVISION).cloned());
    let whole = agent_config::role_revision(&cluster.spec, role.mode());
    if whole != restart {
        let (_, kept) = build(cluster, image, role, &whole);
        if live.knows(&kept.current) {
            note = Some(format!(
                "{}={} {}={}",
                revision.current, kept.current, revision.without_resources, kept.without_resources
            ));
        }
    } else if live.knows(&revision.current) {
        // The spec reverts a rollout of 0.7.0 that only added reloadable settings.
        note = note.filter(|note| kept_hash(note, &revision.current) == revision.current);
    }

    if let Some(note) = note {
        revision.current = kept_hash(&note, &revision.current);
        revision.without_resources = kept_hash(&note, &revision.without_resources);
        annotate(workload, names::KEPT_REVISION, note);
    }
    (template, revision)
}

/// The revision label that release 0.7.0 gives to the spec.
pub(crate) fn label_of_0_7_0(cluster: &ConsulCluster, image: &str, role: PodRole) -> String {
    let whole = agent_config::role_revision(&cluster.spec, role.mode());
    build(cluster, image, role, &whole).1.current
}

fn build(cluster: &ConsulCluster, image: &str, role: PodRole, own: &str) -> (Template, Revision) {
    let (template, mut revision) = pod_template::template(cluster, image, role, own);
    if role.is_server() {
        revision = config_files::server_revision(cluster, revision);
    }
    (template, revision)
}

fn kept_hash(note: &str, hash: &str) -> String {
    let mut pairs = note.split(' ').filter_map(|pair| pair.split_once('='));
    let found = pairs.find(|(current, _)| *current == hash);
    found.map_or(hash, |(_, kept)| kept).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::cluster;
    use crate::objects::{Workload as _, client_daemon};
    use operator_api::k8s::set_label;
    use operator_api::k8s::types::DaemonSet;
    use operator_plan::plan::rollout::Record;

    fn spec(config: &str) -> ConsulCluster {
        cluster(&format!(
            "{{clientDaemonSet: true, clientPods: {{config: {config}}}}}"
        ))
    }

    fn daemon_set(config: &str, live: Option<&DaemonSet>) -> DaemonSet {
        client_daemon(&spec(config), "agent:1", live).typed
    }

    /// A DaemonSet with the label of release 0.7.0, and without the later defaults.
    fn daemon_set_of_0_7_0(config: &str) -> DaemonSet {
        let label = label_of_0_7_0(&spec(config), "agent:1", PodRole::ClientAgents);
        let mut bare = DaemonSet::default();
        let template = &mut bare.spec.get_or_insert_default().template;
        set_label(
            template.metadata.get_or_insert_default(),
            names::REVISION,
            label,
        );

        let mut set = daemon_set(config, Some(&bare));
        set.metadata.annotations = None;
        set
    }

    #[test]
    fn change_that_0_7_0_rolled_back_keeps_its_label() {
        let config = "{log_level: warn, enable_debug: true}";
        let mut record = Record::default();
        record.rollout.change.template = daemon_set_of_0_7_0(config).revision();
        let mut live = daemon_set_of_0_7_0("{log_level: warn}");
        let note = serde_json::to_string(&record).unwrap();
        annotate(&mut live.metadata, names::ROLLOUT, note);

        let wanted = daemon_set(config, Some(&live));
        assert_eq!(wanted.revision(), record.rollout.change.template);
    }

    #[test]
    fn reverting_a_rollout_of_0_7_0_restores_the_last_good_template() {
        for (good, tried) in [
            ("{}", "{enable_debug: true}"),
            ("{}", "{log_level: warn}"),
            ("{log_level: info}", "{log_level: warn}"),
            ("{log_level: info}", "{log_level: info, enable_debug: true}"),
        ] {
            let former = daemon_set_of_0_7_0(good);
            let mut live = daemon_set(tried, Some(&daemon_set_of_0_7_0(tried)));
            let note = crate::trial::template_annotation(&former).unwrap();
            annotate(&mut live.metadata, names::FORMER_TEMPLATE, note);

            let reverted = daemon_set(good, Some(&live));
            assert_eq!(reverted.template(), former.template(), "{good} {tried}");
        }
    }

    #[test]
    fn only_settings_that_need_a_restart_change_the_template() {
        let plain = daemon_set("{}", None);
        assert_eq!(daemon_set("{log_level: warn}", Some(&plain)), plain);

        let changed = daemon_set("{enable_debug: true}", Some(&plain));
        assert_ne!(changed.revision(), plain.revision());
    }

    #[test]
    fn hashes_of_0_7_0_are_kept_through_reloads_and_a_reverted_change() {
        let role = PodRole::ClientAgents;
        let own = "\n{\"log_level\":\"warn\"}";
        let (_, former) = pod_template::template(&spec("{log_level: warn}"), "agent:1", role, own);
        let files = names::config_files("demo", &former.without_resources);

        let mut live = daemon_set("{log_level: warn}", None);
        assert_ne!(live.revision(), former.current);
        let template = &mut live.spec.as_mut().unwrap().template;
        let metadata = template.metadata.as_mut().unwrap();
        set_label(metadata, names::REVISION, &former.current);

        for (config, is_kept) in [
            ("{log_level: warn}", true),
            ("{log_level: info}", true),
            ("{enable_debug: true}", false),
            ("{}", true),
        ] {
            live = daemon_set(config, Some(&live));
            assert_eq!(live.revision() == former.current, is_kept, "{config}");
            assert_eq!(live.files() == Some(files.as_str()), is_kept, "{config}");
        }
    }
}
