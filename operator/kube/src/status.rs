//! Renders the status of a cluster from the observation, the step and the problems of the apply stage. Sends no request.

use k8s_openapi::jiff::Timestamp;

use crate::{Kube, names, spec_warnings};
use operator_api::crd::{ConsulClusterStatus, condition};
use operator_plan::observe::Observed;
use operator_plan::plan::{Stall, Step};

impl Kube {
    /// The status for this observation and step.
    pub fn status(&self, observed: &Observed, step: &Step, now: Timestamp) -> ConsulClusterStatus {
        let mut status =
            operator_plan::status::status(&self.cluster, &self.desired, observed, step, now);

        // Take these fields from the last written status. Only steps change them, and the observation was made before the step
        // ran.
        let written = self.cluster.status.as_ref();
        status.bootstrap_server = written.and_then(|status| status.bootstrap_server.clone());
        status.replaced_servers =
            written.map_or(Vec::new(), |status| status.replaced_servers.clone());

        let set = names::server(&self.name);
        for member in &mut status.members {
            let number = self.slot_number(&member.name);
            let pod = number.and_then(|number| self.objects.pod(&set, number));
            member.pod_uid = pod.and_then(|pod| pod.metadata.uid.clone());
            member.pod = pod.and_then(|pod| pod.metadata.name.clone());
        }
        // Omit a surplus server that has only a volume left, because the scale subresource counts pods.
        status.members.retain(|member| {
            let number = self.slot_number(&member.name);
            member.pod.is_some() || number.is_some_and(|number| number < self.desired.servers)
        });
        let pods = status.members.iter().filter(|member| member.pod.is_some());
        status.servers = i32::try_from(pods.count()).unwrap_or(i32::MAX);
        status.selector = Some(names::pod_selector(&self.name, "server"));

        let warnings = spec_warnings::all(&self.cluster, self.secrets.as_ref());
        let failure = if step.reports_failure() {
            None
        } else {
            self.rollouts.failure()
        };
        for note in self
            .out_of_memory(now)
            .take(1)
            .chain(failure.map(ToString::to_string))
            .chain(warnings.into_iter().map(|(_, note)| note))
        {
            add_note(&mut status, &note);
            status.message = status.message.map(|text| format!("{text}; {note}"));
        }

        if self.rollouts.awaits_server_restart()
            && matches!(
                step,
                Step::Stalled(Stall::Overdue { .. } | Stall::WithoutEffect { .. })
            )
        {
            let text = format!(
                "if the spec change is meant to fix this, annotate the cluster with {}=true and delete the pods one at a time",
                names::SKIP_TRIAL
            );
            add_note(&mut status, &text);
            status.message = Some(format!("{step}; {text}"));
        }
        if let Step::Reload { .. } = step {
            let text = "the kubelet updates the mounted files within a minute or two";
            add_note(&mut status, text);
            status.message = Some(format!("{step}; {text}"));
        }

        status.copied.clone_from(&self.facts.copied);
        if let (Some(wanted), Some(copied)) = (&self.desired.copies_from, &status.copied)
            && copied.from.as_ref().is_some_and(|source| source != wanted)
        {
            let text = "spec.bootstrap.from was changed after its data had been copied, which has no effect";
            add_note(&mut status, text);
        }
        status
    }

    /// Adds the condition that lists the objects that cannot be applied.
    pub fn add_problem_status(&self, status: &mut ConsulClusterStatus) {
        let before = self.stored.as_ref();
        operator_plan::status::add_problems(status, before, self.problems.as_deref(), self.now());
    }
}

/// Appends a text to the message of the condition `Reconciling`, and to that of an active `Stalled`, where users look for the
/// remedy.
pub(crate) fn add_note(status: &mut ConsulClusterStatus, text: &str) {
    for found in &mut status.conditions {
        let is_stall = found.type_ == condition::STALLED && found.status == "True";
        if is_stall || found.type_ == condition::RECONCILING {
            found.message = format!("{}; {text}", found.message);
        }
    }
}
