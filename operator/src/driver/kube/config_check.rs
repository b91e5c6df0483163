//! Checks a changed `spec.config` or `spec.extraArgs` before any agent gets it.
//!
//! All agents read one file, so a mistake in it would keep every server from restarting. Until the agent of each image
//! in use has accepted the change, the resource in memory has the former configuration, and all objects are made from
//! that. The ConfigMap and the servers' template are the only record. The Job is that of [`super::image_check`].

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;

use super::image_check::CheckResult;
use super::objects::{self, Object, replica_count};
use super::read::unless_refused;
use super::{Error, Kube, names, pod_status};
use crate::agent_config;
use crate::crd::ConsulCluster;
use crate::live_settings::Settings;
use crate::observe::{Answers, CheckSubject, ImageCheck, ImageCheckState};

impl Kube {
    /// The state of the check, and holds a changed configuration back. None if the agents may have it, or if it has to
    /// wait until no agent has an image that refuses it.
    pub(super) async fn observe_config(
        &mut self,
        answers: &BTreeMap<String, Answers>,
    ) -> Result<Option<ImageCheck>, Error> {
        let Some(current) = self.protected_image().map(str::to_owned) else {
            return Ok(None);
        };
        let live = Settings::of(&self.cluster).live_hash();
        let is_loaded = answers.values().any(|one| one.live_settings == live);
        if self.skips_checks() || (is_loaded && self.is_in_use(&current)) {
            return Ok(None);
        }
        let Some(former) = self.with_published_config().await? else {
            return Ok(None);
        };
        let wanted = self.cluster.spec.image.clone().unwrap_or(current.clone());
        let (mut open, mut is_held) = (None, false);
        let first = if self.is_down() { &wanted } else { &current };
        for image in self.images_in_use(first) {
            let job = objects::config_check(&self.cluster, &image);
            let result = self.check_result(&job).await?;
            self.objects.wanted_checks.push(job.name().to_owned());
            let state = match result {
                CheckResult::Absent => ImageCheckState::Due,
                CheckResult::Open => ImageCheckState::Running,
                CheckResult::Refused(why) if image == wanted => ImageCheckState::Refused(why),
                // A setting of a newer release, perhaps. The image changes first.
                CheckResult::Refused(_) => {
                    is_held = true;
                    continue;
                }
                CheckResult::Understands(_) => continue,
                CheckResult::Impossible(why) => {
                    tracing::warn!(cluster = self.name, image, why, "configuration not checked");
                    continue;
                }
            };
            open.get_or_insert(ImageCheck {
                image,
                current: current.clone(),
                state,
                subject: CheckSubject::Config,
            });
        }
        if is_held || open.is_some() {
            self.unchecked = Some(Box::new(std::mem::replace(&mut self.cluster, former)));
        }
        Ok(open)
    }

    /// The resource with the configuration that agents start with now. None if that is the spec's, or is not known.
    async fn with_published_config(&self) -> Result<Option<ConsulCluster>, Error> {
        let name = names::config(&self.name);
        let map = unless_refused(self.api::<ConfigMap>().get_opt(&name).await)?;
        let map = map.filter(|map| super::ownership::is_controlled(&map.metadata, &self.cluster));
        let mut former = self.cluster.clone();
        let published = map.as_ref().and_then(objects::published_config);
        if let Some(config) = published.filter(|one| *one != agent_config::file(&former.spec)) {
            (former.spec.config, former.spec.state_quota) = (config, None);
        }
        if let Some(args) = self.objects.servers.as_ref().and_then(objects::extra_args) {
            former.spec.extra_args = args;
        }
        Ok((former.spec != self.cluster.spec).then_some(former))
    }

    /// Whether a server cannot start, and none runs. The check must not wait for their image then: it may be the cause.
    fn is_down(&self) -> bool {
        let (pods, now) = (|| self.objects.server_pods(&self.name), Timestamp::now());
        pods().all(|(_, pod)| pod_status::agent_address(pod).is_none())
            && pods().any(|(_, pod)| pod_status::start_problem(pod, now).is_some())
    }

    /// This image, then the others that agents run well with.
    fn images_in_use(&self, first: &str) -> Vec<String> {
        let ready = self
            .objects
            .pods
            .iter()
            .filter(|pod| pod_status::is_ready(pod));
        let mut images = vec![first.to_owned()];
        for image in ready.filter_map(|pod| pod_status::agent_image(pod.spec.as_ref())) {
            if !images.iter().any(|known| known == image) {
                images.push(image.to_owned());
            }
        }
        images
    }

    /// Adds the file that is being checked to the agents' ConfigMap. Other objects do not change.
    pub(super) fn add_unchecked(&self, object: &mut Object) {
        if let Some(unchecked) = &self.unchecked {
            objects::add_unchecked_config(object, unchecked);
        }
    }

    /// Creates the Job that checks the configuration. Where there can be none, the agents get it without a check.
    pub(super) async fn start_config_check(&mut self, image: &str) -> Result<(), Error> {
        let Some(unchecked) = self.unchecked.clone() else {
            return Ok(());
        };
        match self
            .start_check(&objects::config_check(&unchecked, image))
            .await
        {
            Err(Error::Impossible(problem)) => {
                tracing::warn!(cluster = self.name, %problem, "configuration not checked");
                (self.cluster.spec, self.unchecked) = (unchecked.spec, None);
                self.put(&self.config().await?).await?;
                let replicas = self.objects.servers.as_ref().map_or(0, replica_count);
                self.apply_servers(replicas).await
            }
            other => other,
        }
    }
}
