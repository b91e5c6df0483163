//! The revision that the spec asks for in each role, and the ConfigMaps with the files of all revisions in use.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ConfigMap, PodSpec};
use kube::ResourceExt as _;

use super::apply::attempts::Attempts;
use super::objects::{self, Kind, Object, PodRole, Workload, mounted_files};
use super::trial::{Fallback, former_template};
use super::{Error, Kube, names, ownership, pod_status};
use operator_plan::observe::Observed;
use operator_plan::plan::MAX_SERVERS;
use operator_plan::problem::Problem;

/// The revision that the spec asks for in one role.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    pub role: PodRole,
    /// Label of its pods.
    pub revision: String,
    /// Labels of pods that differ from this revision only in the agent's resources.
    pub resizable: Vec<String>,
    /// Name of its ConfigMap. None while the role reads the shared one.
    pub files: Option<String>,
    /// Hash of the inputs of this revision's check.
    pub check: String,
    /// Whether the check is for an automatic retry.
    pub is_retry: bool,
}

impl Kube {
    /// The revision that the spec asks for in this role.
    pub(super) fn wanted(&self, role: PodRole) -> Option<&Wanted> {
        self.facts.wanted.iter().find(|wanted| wanted.role == role)
    }

    /// Whether pods with this revision label can get the spec's configuration without a restart.
    fn is_current(&self, revision: &String) -> bool {
        self.facts
            .wanted
            .iter()
            .any(|wanted| wanted.revision == *revision || wanted.resizable.contains(revision))
    }

    /// Whether pods of the DaemonSet may have an earlier template.
    pub(super) fn daemon_is_rolling(&self) -> bool {
        let set = self.objects.daemon_set.as_ref();
        set.is_some_and(|set| self.objects.node_agents.is_rolling(set))
    }

    /// The revision labels and ConfigMaps that are in use: those of existing pods, and those that a pod would get if it were
    /// recreated before the rollout reaches it.
    fn revisions_in_use(&self) -> Vec<(String, Option<String>)> {
        let files = |pod: &Option<PodSpec>| mounted_files(pod.as_ref()).map(str::to_owned);
        let mut in_use = Vec::new();
        for pod in &self.objects.pods {
            in_use.push((pod_status::revision(&pod.metadata), files(&pod.spec)));
        }
        for set in self.objects.servers.iter().chain(&self.objects.clients) {
            let fallback = Fallback::next(set);
            in_use.push((fallback.revision, fallback.files));
        }
        if let Some(set) = &self.objects.daemon_set {
            for template in set.template().into_iter().chain(&former_template(set)) {
                let revision = pod_status::template_revision(template);
                in_use.push((revision, files(&template.spec)));
            }
        }
        in_use
    }

    /// Whether the configuration in the shared ConfigMap has to stay, for pods from before release 0.5.0.
    pub(super) fn keeps_shared_config(&self) -> bool {
        let mut readers = self.revisions_in_use();
        readers.retain(|(_, files)| files.is_none());
        self.objects.hibernation().is_some()
            || self.facts.is_unchecked
            || readers
                .iter()
                .any(|(revision, _)| !self.is_current(revision))
            || (readers.is_empty() && self.daemon_is_rolling())
    }

    /// Adds the live configuration that must be kept, and the files of a pending check, to the shared ConfigMap.
    pub(super) fn complete_shared_config(&self, object: &mut ConfigMap, live: Option<&ConfigMap>) {
        if let Some(live) = live
            && self.keeps_shared_config()
        {
            objects::keep_config(object, live);
        }
        if self.facts.is_unchecked {
            objects::add_unchecked_config(object, &self.cluster);
        }
    }

    /// Reverts settings that only some servers have received in a revision's ConfigMap.
    async fn withdraw_settings(&self, map: &ConfigMap) -> Result<(), Error> {
        if let Some(data) = &map.data
            && (0..MAX_SERVERS).any(|ordinal| objects::is_ahead(data, ordinal))
        {
            let mut object =
                objects::config_files(&self.cluster, PodRole::Servers, &map.name_any());
            objects::limit_to_servers(&mut object, data, &BTreeSet::new());
            self.update(&object, &map.metadata).await?;
        }
        Ok(())
    }

    /// Writes the ConfigMaps of the desired revisions, and deletes those that no pod can need. Returns problems for those that
    /// cannot be written.
    pub(super) async fn apply_config_files(
        &self,
        observed: &Observed,
    ) -> Result<Vec<Problem>, Error> {
        // Write nothing before the bootstrap server is recorded. The revisions depend on the cluster's Secret, which is only
        // created at that point.
        let is_new = observed.bootstrap == Default::default() && observed.servers.is_empty();
        if is_new {
            return Ok(Vec::new());
        }

        let mut attempts = Attempts::default();
        let in_use = self.revisions_in_use().into_iter();
        let mut needed: BTreeSet<_> = in_use.filter_map(|(_, files)| files).collect();
        let reloadable = self.rollouts.agents_with_new_settings();
        let wanted_revisions = if self.rollouts.holds_spec() {
            &[]
        } else {
            &self.facts.wanted[..]
        };

        for wanted in wanted_revisions {
            let Some(name) = &wanted.files else { continue };
            let is_in_use = !needed.insert(name.clone());
            let live = self.objects.config_map(name);
            let data_in_use = if is_in_use {
                live.and_then(|live| live.data.as_ref())
            } else {
                None
            };
            let mut object = objects::config_files(&self.cluster, wanted.role, name);
            match (data_in_use, &reloadable) {
                (Some(_), _) if observed.hibernation.is_some() => continue,
                (Some(data), Some(reloadable)) if wanted.role == PodRole::Servers => {
                    let ordinals = reloadable
                        .iter()
                        .filter_map(|agent| self.slot_number(agent))
                        .collect();
                    objects::limit_to_servers(&mut object, data, &ordinals)
                }
                (Some(_), Some(_)) => continue,
                _ => {}
            }
            if !super::diff::holds(&serde_json::to_value(live)?, &object.to_json()) {
                attempts.note(self.write(&object, live.map(|live| &live.metadata)).await)?;
            }
        }

        let sets = self.objects.servers.iter().chain(&self.objects.clients);
        needed.extend(sets.filter_map(Workload::files).map(str::to_owned));
        for map in &self.objects.config_maps {
            let Some(role) = map.labels().get(names::ROLE) else {
                continue;
            };
            if wanted_revisions
                .iter()
                .any(|wanted| wanted.files == map.metadata.name)
            {
                continue;
            }
            let name = map.name_any();
            let is_needed = needed.contains(&name)
                || (role == PodRole::ClientAgents.role() && self.daemon_is_rolling());
            if is_needed {
                attempts.note(self.withdraw_settings(map).await)?;
            } else if ownership::is_controlled(&map.metadata, &self.cluster) {
                match self.delete_found(Kind::ConfigMap, &map.metadata).await {
                    // A refused deletion must not block any agent.
                    Err(Error::Impossible(problem)) => {
                        tracing::debug!(%problem, "cannot delete an unused ConfigMap")
                    }
                    other => attempts.note(other)?,
                }
            }
        }
        attempts.finish()
    }
}
