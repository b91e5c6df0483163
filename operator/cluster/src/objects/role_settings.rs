//! The part of `serverPods.config` and `clientPods.config` in the revision of a role.
//!
//! Only settings that need a restart count. The hashes of release 0.7.0 also cover the reloadable ones, and an operator upgrade
//! must not restart pods, so a workload keeps those hashes. They cannot be computed again once a reloadable setting has changed,
//! so the annotation [`names::KEPT_REVISION`] records them.

use super::pod_template::{self, PodRole};
use super::revision::Revision;
use super::workloads::Live;
use super::{config_files, names};
use crate::pod_status;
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
    live: Option<Live<'_>>,
) -> (Template, Revision) {
    let build = |own: &str| {
        let (template, mut revision) = pod_template::template(cluster, image, role, own);
        if role.is_server() {
            revision = config_files::server_revision(cluster, revision);
        }
        (template, revision)
    };
    let restart = agent_config::revision_text(&Settings::of_role(cluster, role.mode()).restart);
    let (template, mut revision) = build(&restart);
    let Some((live_metadata, live_template)) = live else {
        return (template, revision);
    };

    // The annotation outlasts its revision, so that a reverted change leads back to the kept hashes.
    let annotations = live_metadata.annotations.as_ref();
    let mut note = annotations.and_then(|all| all.get(names::KEPT_REVISION).cloned());
    let whole = agent_config::role_revision(&cluster.spec, role.mode());
    if whole != restart {
        let (_, kept) = build(&whole);
        if kept.current == pod_status::template_revision(live_template) {
            note = Some(format!(
                "{}={} {}={}",
                revision.current, kept.current, revision.without_resources, kept.without_resources
            ));
        }
    }

    if let Some(note) = note {
        revision.current = kept_hash(&note, &revision.current);
        revision.without_resources = kept_hash(&note, &revision.without_resources);
        annotate(workload, names::KEPT_REVISION, note);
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

    fn spec(config: &str) -> ConsulCluster {
        cluster(&format!(
            "{{clientDaemonSet: true, clientPods: {{config: {config}}}}}"
        ))
    }

    fn daemon_set(config: &str, live: Option<&DaemonSet>) -> DaemonSet {
        client_daemon(&spec(config), "agent:1", live).typed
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
