//! Finds out why a DaemonSet that was just applied lacks pods.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::{Error, Kube, pod_refusal, pod_status, targets};
use operator_plan::problem::{Blocks, Problem};

/// Number of pods of the DaemonSet that are read to find out why they are pending. There may be thousands.
const PENDING_PODS_MAX: u32 = 10;

impl Kube {
    /// Reads the DaemonSet after it was applied. Returns a problem if it cannot create all of its pods.
    pub(super) async fn daemon_refusal(&mut self) -> Result<Option<Problem>, Error> {
        self.objects.daemon_set = self.reader().daemon_set().await?;
        let Some(set) = &self.objects.daemon_set else {
            return Ok(None);
        };

        let status = set.status.clone().unwrap_or_default();
        if status.number_ready < status.desired_number_scheduled {
            let pending = targets::pods_of_role(&self.name, "client-agent")
                .fields("status.phase=Pending")
                .limit(PENDING_PODS_MAX);
            let pods = self.api::<Pod>().list(&pending).await?;
            self.daemon_problem = pods.iter().find_map(|pod| {
                let problem = pod_status::start_problem(pod, self.now())?;
                Some(format!("{} does not start: {problem}", pod.name_any()))
            });
        }

        if status.current_number_scheduled >= status.desired_number_scheduled {
            return Ok(None);
        }
        let refusal = pod_refusal(self.api(), &set.metadata).await?;
        let object = format!("Pod of DaemonSet {}", set.name_any());
        Ok(refusal.map(|refusal| Problem::refused(object, &refusal, Blocks::Nothing)))
    }
}
