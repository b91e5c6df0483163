//! Switches new claims to the spec's StorageClass after a ConsulCluster has adopted an existing StatefulSet.
//!
//! A claim template cannot change. So the StatefulSet is deleted without its pods and claims, and created again.

use kube::ResourceExt as _;
use kube::api::PropagationPolicy;

use crate::objects::{self, Kind, Workload as _, replica_count};
use crate::rollout::skips_trial;
use crate::{Error, Kube, pod_status};
use operator_plan::observe::Observed;
use operator_plan::plan::{ClusterState, Mode};

impl Kube {
    /// Deletes the StatefulSet if it has another StorageClass, or recreates it if it was deleted.
    ///
    /// # Errors
    /// [`Error::Changed`] after either action, because the observation is then outdated.
    pub(crate) async fn follow_storage_class(&self, observed: &Observed) -> Result<(), Error> {
        let state = ClusterState::new(&self.desired, observed);
        if !state.bootstrapped() {
            return Ok(());
        }

        // Recreate the StatefulSet only if its template matches all existing pods. A recreated StatefulSet skips the pre-rollout
        // check, and has no revision to roll back to.
        let keeps_pods = || -> Result<bool, Error> {
            let image = self.image()?;
            let wanted = objects::servers(&self.cluster, &image, 0, None);
            let revision = wanted.typed.revision();
            Ok(self.objects.server_pods(&self.name).all(|(_, pod)| {
                pod_status::revision(&pod.metadata) == revision
                    && (self.cluster.spec.image.is_some()
                        || pod_status::agent_image(pod.spec.as_ref()) == Some(&image))
            }))
        };

        if let Some(set) = &self.objects.servers {
            let wanted = objects::storage(&self.cluster).storage_class_name;
            let claim = set
                .spec
                .as_ref()
                .and_then(|spec| spec.volume_claim_templates.as_ref()?.first()?.spec.as_ref());

            let is_at_rest = observed.image_check.is_none()
                && replica_count(set) == self.desired.servers
                && self
                    .desired
                    .wanted()
                    .iter()
                    .all(|slot| state.caught_up(slot));
            if !is_at_rest
                || claim.is_none_or(|claim| claim.storage_class_name == wanted || wanted.is_none())
                || !keeps_pods()?
            {
                return Ok(());
            }
            self.delete(
                Kind::StatefulSet,
                &set.name_any(),
                set.metadata.uid.as_ref(),
                PropagationPolicy::Orphan,
            )
            .await?;
        } else if let Some(last) = self
            .objects
            .orphans(&self.name)
            .map(|(ordinal, _)| ordinal)
            .max()
            && (skips_trial(&self.cluster) || keeps_pods()?)
        {
            self.scale(Mode::Server, self.with_volumes().max(last + 1))
                .await?;
        } else {
            return Ok(());
        }

        Err(Error::Changed(
            "the StatefulSet is being created again".to_owned(),
        ))
    }
}
