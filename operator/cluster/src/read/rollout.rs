//! Reads what only a rollout needs: the Jobs of its checks, and the logs of crashed containers.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::LogParams;

use super::{Reader, or_refusal, pod_refusal};
use crate::objects::replica_count;
use crate::observe::has_reached_spec;
use crate::rollout::{changed_containers, stored_record};
use crate::snapshot::{CheckJobs, KubeObjects};
use crate::{Error, names, observe, pod_status, targets};
use operator_backup::job_status;
use operator_plan::observe::BootstrapState;
use operator_plan::plan::rollout::State;

/// Largest part of a container's log that is read.
const LOG_BYTES_MAX: i64 = 4096;

impl Reader<'_> {
    /// The Jobs of the checks, and why some of them have no pod.
    pub(super) async fn check_jobs(&self, objects: &KubeObjects) -> Result<CheckJobs, Error> {
        let mut found = CheckJobs::default();
        if !self.may_have_check_jobs(objects) {
            return Ok(found);
        }

        let params = targets::pods_of_role(self.name, names::IMAGE_CHECK);
        match or_refusal(self.api::<Job>().list(&params).await)? {
            Ok(list) => found.jobs = list.items,
            Err(refusal) => found.list_refusal = Some(refusal.message),
        }

        for job in &found.jobs {
            let name = job.name_any();
            if objects.check_pod(&name).is_none()
                && !job_status::is_finished(job)
                && let Some(refusal) = pod_refusal(self.api(), &job.metadata).await?
            {
                found.pod_refusals.insert(name, refusal);
            }
        }
        Ok(found)
    }

    /// Whether check Jobs may exist. A cluster is not `Ready` during a check, so a steady cluster needs no listing.
    fn may_have_check_jobs(&self, objects: &KubeObjects) -> bool {
        let is_formed = matches!(
            observe::bootstrap_state(self.cluster),
            BootstrapState::Done(_)
        );
        let is_at_rest = has_reached_spec(self.cluster, self.cluster.status.as_ref());
        !objects.checks.is_empty() || (is_formed && !is_at_rest)
    }

    /// The last log lines of each crash that may end a trial, by pod name. They are saved because the rollback deletes the pod
    /// and its log.
    pub(super) async fn crash_logs(&self, objects: &KubeObjects) -> BTreeMap<String, String> {
        let mut logs = BTreeMap::new();
        for set in objects.servers.iter().chain(&objects.clients) {
            for (pod, container) in unexplained_crashes(objects, set) {
                let log = self.last_log_lines(&pod, &container).await;
                logs.insert(pod, log);
            }
        }
        logs
    }

    /// The last lines of a crashed container's log. Empty if the log cannot be read, for example without the permission.
    async fn last_log_lines(&self, pod: &str, container: &str) -> String {
        // The crash is in the previous log if the container has restarted, and in the current log otherwise.
        for previous in [true, false] {
            let params = LogParams {
                container: Some(container.to_owned()),
                previous,
                tail_lines: Some(pod_status::LOG_LINES as i64),
                limit_bytes: Some(LOG_BYTES_MAX),
                ..LogParams::default()
            };
            if let Ok(log) = self.api::<Pod>().logs(pod, &params).await {
                return pod_status::last_lines(&log);
            }
        }
        String::new()
    }
}

/// The pod and container names of the crashes that count against the current trial and have no termination message.
fn unexplained_crashes(objects: &KubeObjects, set: &StatefulSet) -> Vec<(String, String)> {
    let Some(State::Updating(progress)) = stored_record(set).map(|record| record.rollout.state)
    else {
        return Vec::new();
    };

    let changed = changed_containers(set);
    let pods = (0..replica_count(set)).filter_map(|ordinal| objects.pod_of(set, ordinal));
    let crashes = pods.filter_map(|pod| Some((pod, pod_status::last_crash(pod, &changed)?)));
    crashes
        .filter(|(_, crash)| crash.log.is_empty() && !progress.is_excused(crash.at))
        .map(|(pod, crash)| (pod.name_any(), crash.container))
        .collect()
}
