//! The ConfigMap that all agents share, and the ConfigMaps with the files of all revisions in use.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ConfigMap, PodSpec};
use kube::ResourceExt as _;
use serde_json::json;

use super::{Context, Purpose, Task, node_agents};
use crate::diff::holds;
use crate::names;
use crate::objects::{self, Kind, Object as _, PodRole, Workload, mounted_files};
use crate::observe::desired::Wanted;
use crate::snapshot::KubeObjects;
use crate::trial::{Fallback, former_template};
use operator_apply::Write;
use operator_plan::observe::BootstrapState;
use operator_plan::plan::MAX_SERVERS;

/// Writes the ConfigMaps of the wanted revisions, and deletes those that no pod can need.
pub(super) fn tasks(context: &Context<'_>) -> Vec<Task> {
    // Write nothing before the bootstrap server is recorded. The revisions depend on the cluster's Secret, which is only created
    // at that point.
    if context.observed.bootstrap == BootstrapState::Open && context.observed.servers.is_empty() {
        return Vec::new();
    }

    let objects = context.objects;
    let mut needed = files_in_use(objects);
    let revisions = if context.rollouts.holds_spec() {
        &[]
    } else {
        &context.facts.wanted[..]
    };

    let mut tasks = Vec::new();
    for wanted in revisions {
        let is_in_use = !needed.insert(wanted.files.clone());
        let write = write_wanted(context, wanted, is_in_use);
        tasks.push(Task::new(Purpose::Object, write));
    }

    let sets = objects.servers.iter().chain(&objects.clients);
    needed.extend(sets.filter_map(Workload::files).map(str::to_owned));
    for map in &objects.config_maps {
        let Some(role) = map.labels().get(names::ROLE) else {
            continue;
        };
        if revisions
            .iter()
            .any(|wanted| wanted.files == map.name_any())
        {
            continue;
        }

        let is_needed = needed.contains(&map.name_any())
            || (role == PodRole::ClientAgents.role() && node_agents::is_rolling(objects));
        if is_needed {
            tasks.push(Task::new(Purpose::Object, withdraw_settings(context, map)));
        } else if context.owner.controls(&map.metadata) {
            tasks.push(super::support::clean_up(Write::delete(
                Kind::ConfigMap,
                &map.metadata,
            )));
        }
    }
    tasks
}

/// Writes the files of a wanted revision. While pods use them, changed settings only reach the servers whose turn has come.
fn write_wanted(context: &Context<'_>, wanted: &Wanted, is_in_use: bool) -> Option<Write> {
    let name = &wanted.files;
    let mut object = objects::config_files(context.cluster, wanted.role, name);
    let live = context.objects.config_map(name);
    if is_in_use && let Some(data) = live.and_then(|live| live.data.as_ref()) {
        if context.observed.hibernation.is_some() {
            return None;
        }
        if let Some(agents) = context.rollouts.agents_with_new_settings() {
            if wanted.role != PodRole::Servers {
                return None;
            }
            let ordinals = agents
                .iter()
                .filter_map(|agent| context.desired.server_ordinal(agent));
            objects::limit_to_servers(&mut object, data, &ordinals.collect());
        }
    }

    if holds(&json!(live), &object.to_json()) {
        return None;
    }
    Some(context.apply(&object, live.map(|live| &live.metadata)))
}

/// Reverts settings that only some servers have received in a revision's ConfigMap.
fn withdraw_settings(context: &Context<'_>, map: &ConfigMap) -> Option<Write> {
    let data = map.data.as_ref()?;
    if !(0..MAX_SERVERS).any(|ordinal| objects::is_ahead(data, ordinal)) {
        return None;
    }
    let mut object = objects::config_files(context.cluster, PodRole::Servers, &map.name_any());
    objects::limit_to_servers(&mut object, data, &BTreeSet::new());
    Some(context.apply(&object, Some(&map.metadata)))
}

/// The ConfigMaps that are in use: those of existing pods, and those that a pod would get if it were recreated before the rollout
/// reaches it.
fn files_in_use(objects: &KubeObjects) -> BTreeSet<String> {
    let files = |pod: &Option<PodSpec>| mounted_files(pod.as_ref()).map(str::to_owned);
    let mut in_use = BTreeSet::new();
    for pod in &objects.pods {
        in_use.extend(files(&pod.spec));
    }
    for set in objects.servers.iter().chain(&objects.clients) {
        in_use.extend(Fallback::next(set).files);
    }
    if let Some(set) = &objects.daemon_set {
        for template in set.template().into_iter().chain(&former_template(set)) {
            in_use.extend(files(&template.spec));
        }
    }
    in_use
}

/// The shared ConfigMap without orders, and the existing one. It includes the files of a pending check.
pub(super) fn shared_config<'a>(context: &Context<'a>) -> (ConfigMap, Option<&'a ConfigMap>) {
    let mut config = objects::config(context.cluster);
    let live = context.objects.config_map(config.name());
    if context.facts.is_unchecked {
        objects::add_unchecked_config(&mut config, context.cluster);
    }
    (config, live)
}

/// Adds an order for agents to the shared ConfigMap.
pub(super) fn write_order(context: &Context<'_>, key: &str, order: impl ToString) -> Write {
    let (mut config, live) = shared_config(context);
    objects::set_file(&mut config, key, &order.to_string());
    context.apply(&config, live.map(|live| &live.metadata))
}
