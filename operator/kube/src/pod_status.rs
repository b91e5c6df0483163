//! Reads the state of an agent from its pod. Pure.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    Container, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, Pod, PodCondition,
    PodSpec, PodTemplateSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::names;
use operator_plan::observe::{Crash, Running, Start};

/// How long a pod may be unscheduled, or without its volumes, before that counts as a problem. A new
/// volume alone takes seconds.
const UNSCHEDULED_SECONDS_MAX: f64 = 10.0;

/// How long a pod's kubelet must be unresponsive before the pod counts as lost.
const LOST_SECONDS_MIN: f64 = 15.0;

/// Annotation that `kubectl rollout restart` sets on a pod template.
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// Number of restarts after which a container in `CrashLoopBackOff` counts as a problem.
const RESTARTS_MAX: i32 = 3;

/// A container that exits after a shorter run is restarted with a back-off. The kubelet's value.
const BACK_OFF_RESET_SECONDS: f64 = 600.0;

/// The kubelet's reason for a container that waits for its restart.
const CRASH_LOOP: &str = "CrashLoopBackOff";

/// Advice for an agent in a crash loop whose cause is not its node or volume.
const SETTINGS: &str = "if a setting is the cause, correct spec.config or spec.extraArgs; the pod then restarts automatically";

/// Longest run of a container that counts as an immediate exit.
const IMMEDIATE_SECONDS_MAX: f64 = 3.0;

/// Number of log lines that explain a crash, and the maximum length of each.
pub const LOG_LINES: usize = 3;
const LOG_LINE_CHARS_MAX: usize = 250;

/// Configuration hash of a pod or pod template.
pub fn revision(metadata: &ObjectMeta) -> String {
    let labels = metadata.labels.as_ref();
    labels
        .and_then(|labels| labels.get(names::REVISION))
        .cloned()
        .unwrap_or_default()
}

/// Configuration hash of the pods of a template.
pub fn template_revision(template: &PodTemplateSpec) -> String {
    template.metadata.as_ref().map(revision).unwrap_or_default()
}

/// The pod in the template of a StatefulSet.
pub fn template_pod(set: &StatefulSet) -> Option<&PodSpec> {
    set.spec.as_ref()?.template.spec.as_ref()
}

/// Whether the StatefulSet controller has processed the latest spec.
pub fn is_processed(set: &StatefulSet) -> bool {
    set.status
        .as_ref()
        .and_then(|status| status.observed_generation)
        >= set.metadata.generation
}

/// The agent among the containers of a pod. Others may come before it.
pub fn agent_spec(pod: Option<&PodSpec>) -> Option<&Container> {
    let mut containers = pod?.containers.iter();
    containers.find(|container| container.name == names::CONTAINER)
}

/// Image of the agent.
pub fn agent_image(pod: Option<&PodSpec>) -> Option<&str> {
    agent_spec(pod)?.image.as_deref()
}

/// Image of the agent in the template of a StatefulSet.
pub fn template_image(set: &StatefulSet) -> Option<&str> {
    agent_image(template_pod(set))
}

/// Whether the pod has `-bootstrap`, and must be replaced to remove it. False for an ephemeral server, which keeps its pod.
pub fn has_bootstrap_flag(pod: Option<&PodSpec>) -> bool {
    let mut volumes = pod.into_iter().flat_map(|pod| pod.volumes.iter().flatten());
    let is_ephemeral = volumes.any(|volume| volume.name == "data" && volume.empty_dir.is_some());
    let args = agent_spec(pod).and_then(|agent| agent.args.as_ref());
    !is_ephemeral && args.is_some_and(|args| args.iter().any(|arg| arg == "-bootstrap"))
}

/// Whether the template of the StatefulSet has `-bootstrap`.
pub fn has_bootstrap_template(set: &StatefulSet) -> bool {
    has_bootstrap_flag(template_pod(set))
}

/// Status of each container.
pub fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten())
}

/// Status of the agent's container.
pub fn agent_container(pod: &Pod) -> Option<&ContainerStatus> {
    containers(pod).find(|status| status.name == names::CONTAINER)
}

/// The pod's condition of this type, if it has this status.
pub fn condition<'a>(pod: &'a Pod, kind: &str, status: &str) -> Option<&'a PodCondition> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == kind && condition.status == status)
}

/// The container's `waiting` state, if it is waiting.
pub fn waiting(status: &ContainerStatus) -> Option<&ContainerStateWaiting> {
    status.state.as_ref()?.waiting.as_ref()
}

/// How the container last ended.
fn last_exit(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let mut states = [&status.state, &status.last_state].into_iter().flatten();
    states.find_map(|state| state.terminated.as_ref())
}

/// The latest crash of the agent or one of these sidecars. Deletions, evictions and node reboots are not crashes.
pub fn last_crash(pod: &Pod, sidecars: &[String]) -> Option<Crash> {
    let is_disrupted = pod.status.as_ref()?.reason.is_some()
        || condition(pod, "DisruptionTarget", "True").is_some();
    if pod.metadata.deletion_timestamp.is_some() || is_disrupted {
        return None;
    }

    // Init containers are expected to exit, so only a non-zero exit code counts.
    let init = pod
        .status
        .as_ref()?
        .init_container_statuses
        .iter()
        .flatten();
    let failed = init.filter(|status| last_exit(status).is_some_and(|exit| exit.exit_code != 0));
    let watched = containers(pod)
        .chain(failed)
        .filter(|status| status.name == names::CONTAINER || sidecars.contains(&status.name));
    let crashes = watched.filter_map(|status| {
        let exit = last_exit(status)?;
        let reason = exit.reason.as_deref().unwrap_or("Error");
        let hint = if reason == "OOMKilled" {
            ", so raise the memory limit"
        } else {
            ""
        };
        let at = exit.finished_at.as_ref()?.0;
        let crash = Crash {
            container: status.name.clone(),
            cause: format!(
                "container {} exited with code {} ({reason}){hint}",
                status.name, exit.exit_code
            ),
            log: last_lines(exit.message.as_deref().unwrap_or_default()),
            is_immediate: exit
                .started_at
                .as_ref()
                .is_some_and(|start| age_seconds(start, at) <= IMMEDIATE_SECONDS_MAX),
            at,
        };
        (!has_unknown_cause(exit)).then_some(crash)
    });
    crashes.max_by_key(|crash| crash.at)
}

/// Whether the kubelet has not seen the container exit, as after a reboot of its node.
pub fn has_unknown_cause(exit: &ContainerStateTerminated) -> bool {
    matches!(
        exit.reason.as_deref(),
        Some("Unknown" | "ContainerStatusUnknown")
    )
}

/// The end of a log, on one line.
pub fn last_lines(log: &str) -> String {
    let lines: Vec<_> = log
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let last = lines[lines.len().saturating_sub(LOG_LINES)..].iter();
    let shorten = |line: &&str| {
        line.chars()
            .filter(|char| !char.is_control())
            .take(LOG_LINE_CHARS_MAX)
            .collect()
    };
    last.map(shorten).collect::<Vec<String>>().join(" | ")
}

/// When the agent's container last ended, unless it is running again.
pub fn ended_at(pod: &Pod) -> Option<Timestamp> {
    let status = agent_container(pod)?;
    let state = status.state.as_ref()?;
    if state.running.is_some() {
        return None;
    }
    Some(last_exit(status)?.finished_at.as_ref()?.0)
}

/// When the agent was OOM-killed, if that was its last exit.
pub fn out_of_memory_at(pod: &Pod) -> Option<Timestamp> {
    let ended = last_exit(agent_container(pod)?)?;
    let at = ended.finished_at.as_ref()?.0;
    (ended.reason.as_deref() == Some("OOMKilled")).then_some(at)
}

/// Address of the agent, if its container is running.
pub fn agent_address(pod: &Pod) -> Option<&str> {
    agent_container(pod)?.state.as_ref()?.running.as_ref()?;
    pod.status.as_ref()?.pod_ip.as_deref()
}

/// Whether the agent has a port with that name.
pub fn has_port(pod: &Pod, port: &str) -> bool {
    let ports = agent_spec(pod.spec.as_ref()).and_then(|agent| agent.ports.as_ref());
    let mut ports = ports.into_iter().flatten();
    ports.any(|found| found.name.as_deref() == Some(port))
}

/// Whether an argument of the agent refers to a configuration file with that name.
pub fn uses_config_file(pod: &Pod, file: &str) -> bool {
    let args = agent_spec(pod.spec.as_ref()).and_then(|agent| agent.args.as_ref());
    args.is_some_and(|args| args.iter().any(|arg| arg.rsplit('/').next() == Some(file)))
}

/// Whether the pod is ready, as a disruption budget counts it: its agent is a caught-up voter, and all other containers are
/// ready. The agent's observed state does not depend on this.
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready", "True").is_some()
}

/// The state of the agent in a pod.
pub fn running(pod: &Pod, now: Timestamp) -> Running {
    let agent = agent_container(pod);
    let run = agent.and_then(|status| status.state.as_ref()?.running.as_ref());
    let started = run.and_then(|run| run.started_at.as_ref());
    let ready =
        condition(pod, "Ready", "True").and_then(|ready| ready.last_transition_time.as_ref());
    let gated = condition(pod, "ContainersReady", "True")
        .filter(|_| !is_ready(pod))
        .and_then(|containers| containers.last_transition_time.as_ref());
    Running {
        bootstrap: has_bootstrap_flag(pod.spec.as_ref()),
        revision: revision(&pod.metadata),
        is_stale: false,
        uptime_seconds: started.map_or(0.0, |at| age_seconds(at, now)),
        stopping: pod.metadata.deletion_timestamp.is_some(),
        unready: condition(pod, "Ready", "False").is_some(),
        start_problem: start_problem(pod, now).unwrap_or_default(),
        lost: lost(pod, now).unwrap_or_default(),
        resize: None,
        start: match (run, agent.and_then(|status| status.started)) {
            (None, _) if is_failing(pod) => Start::Failing,
            (None, _) => Start::Waiting,
            (Some(_), Some(false)) => Start::Loading,
            (Some(_), _) => Start::Complete,
        },
        ready_seconds: ready.map(|at| age_seconds(at, now)),
        gated_seconds: gated.map(|at| age_seconds(at, now)),
        sidecar_problem: run.and_then(|_| sidecar_problem(pod)),
        blocked_sidecar: run.and_then(|_| blocked_sidecar(pod)),
    }
}

/// Whether the agent or an init container exits again and again, or can never be created.
fn is_failing(pod: &Pod) -> bool {
    let init = pod
        .status
        .iter()
        .flat_map(|status| status.init_container_statuses.iter().flatten());
    init.chain(agent_container(pod))
        .any(|status| match down_reason(status) {
            Some(CRASH_LOOP | "RunContainerError") => status.restart_count >= RESTARTS_MAX,
            Some("InvalidImageName") => true,
            _ => false,
        })
}

/// The kubelet's reason why a container does not run. After each exit in a crash loop, the kubelet reports the container as
/// terminated until its next sync, which may take 90 s. That counts as `CrashLoopBackOff`, too.
fn down_reason(status: &ContainerStatus) -> Option<&str> {
    if let Some(waiting) = waiting(status) {
        return waiting.reason.as_deref();
    }

    let exit = status.state.as_ref()?.terminated.as_ref()?;
    let previous = status.last_state.as_ref()?.terminated.as_ref()?;
    // A container that could not be started has the start time 1970.
    let start = exit
        .started_at
        .as_ref()
        .max(previous.finished_at.as_ref())?;
    let is_short = age_seconds(start, exit.finished_at.as_ref()?.0) < BACK_OFF_RESET_SECONDS;
    // Only init containers and sidecars may complete.
    let is_crash = exit.exit_code != 0 || status.name == names::CONTAINER;
    (is_short && is_crash && !has_unknown_cause(exit)).then_some(CRASH_LOOP)
}

fn sidecar_problem(pod: &Pod) -> Option<String> {
    let sidecar =
        containers(pod).find(|status| status.name != names::CONTAINER && !status.ready)?;
    let why = wait_reason(sidecar).unwrap_or_else(|| "it is not ready".to_owned());
    Some(format!("container {}: {why}", sidecar.name))
}

fn blocked_sidecar(pod: &Pod) -> Option<String> {
    let mut sidecars = containers(pod).filter(|status| status.name != names::CONTAINER);
    let sidecar =
        sidecars.find(|status| waiting(status).is_some() && last_exit(status).is_none())?;
    Some(format!(
        "container {}: {}",
        sidecar.name,
        wait_reason(sidecar)?
    ))
}

/// Why a container waits.
fn wait_reason(status: &ContainerStatus) -> Option<String> {
    let message = waiting(status).and_then(|waiting| waiting.message.as_deref());
    Some(reason_and_message(down_reason(status)?, message))
}

/// Whether `kubectl rollout restart` was run after the pod was created, and within the last hour. Older requests are ignored,
/// so that an operator upgrade restarts no server for a request that has been forgotten.
pub fn is_restart_due(set: &StatefulSet, pod: &Pod, now: Timestamp) -> bool {
    let is_recent = |asked: &String| {
        asked
            .parse()
            .is_ok_and(|at| now.duration_since(at).as_hours() < 1)
    };
    let at = |metadata: &ObjectMeta| metadata.annotations.as_ref()?.get(RESTARTED_AT).cloned();
    set.spec
        .as_ref()
        .and_then(|spec| at(spec.template.metadata.as_ref()?))
        .filter(is_recent)
        .is_some_and(|asked| Some(asked) != at(&pod.metadata))
}

/// The remedy for a pod whose kubelet no longer reports. Detected without reading nodes, which may be forbidden: the node
/// controller marks such a pod as not ready while its containers stay ready, and the pod never terminates when deleted.
fn lost(pod: &Pod, now: Timestamp) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let status = pod.status.as_ref()?;
    let is_long_ago = |at: &Time| age_seconds(at, now) >= LOST_SECONDS_MIN;
    // A live kubelet reports the same conditions while a readiness gate is closed, but it gives that as the reason.
    let since = condition(pod, "Ready", "False")
        .filter(|ready| ready.reason.as_deref() != Some("ReadinessGatesNotReady"))
        .and_then(|ready| ready.last_transition_time.as_ref());
    let is_marked =
        since.is_some_and(is_long_ago) && condition(pod, "ContainersReady", "True").is_some();
    // `deletionTimestamp` is the end of the grace period.
    let deleted = pod.metadata.deletion_timestamp.as_ref();
    // A live kubelet moves a deleted pod to a final phase, even if its container was not running.
    let has_ended = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    let never_ends = deleted.is_some_and(is_long_ago) && !has_ended;
    if !is_marked && !never_ends {
        return None;
    }

    let node = spec.node_name.as_ref()?;
    let name = pod.metadata.name.as_ref()?;
    let namespace = pod.namespace()?;
    let since = if is_marked { since?.0 } else { deleted?.0 };
    Some(format!(
        "its node {node} has not reported since {since}; bring the node back, or make sure that it is powered off and run: kubectl --namespace {namespace} delete pod {name} --force"
    ))
}

/// Whether the pod has been on its node for a while, and the agent's container is not created yet.
pub fn is_delayed(pod: &Pod, now: Timestamp) -> bool {
    let waiting = agent_container(pod).and_then(|status| waiting(status)?.reason.as_deref());
    let since = pod
        .status
        .as_ref()
        .and_then(|status| status.start_time.as_ref());
    pod.metadata.deletion_timestamp.is_none()
        && matches!(waiting, Some("ContainerCreating" | "PodInitializing"))
        && since.is_some_and(|at| age_seconds(at, now) >= UNSCHEDULED_SECONDS_MAX)
}

/// Seconds since `at`. Clamped at zero because of clock skew.
pub fn age_seconds(at: &Time, now: Timestamp) -> f64 {
    (now.as_millisecond() - at.0.as_millisecond()).max(0) as f64 / 1000.0
}

/// Why the pod does not start, unless that is likely to pass within seconds.
pub fn start_problem(pod: &Pod, now: Timestamp) -> Option<String> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    if let Some(status) = agent_container(pod) {
        // Report an init container's problem only before the agent has started, because an init container may also be a sidecar
        // that runs next to the agent.
        let problem = container_problem(status);
        if problem.is_none() && is_delayed(pod, now) {
            return init_problem(pod);
        }
        return problem;
    }
    let unscheduled = condition(pod, "PodScheduled", "False")?;
    let long = |at: &Time| age_seconds(at, now) >= UNSCHEDULED_SECONDS_MAX;
    let since = unscheduled
        .last_transition_time
        .as_ref()
        .or(pod.metadata.creation_timestamp.as_ref());
    since.is_some_and(long).then(|| {
        let reason = unscheduled.reason.as_deref().unwrap_or("Unscheduled");
        reason_and_message(reason, unscheduled.message.as_deref())
    })
}

/// Why an init container fails, whether it comes from the spec or was injected by admission.
fn init_problem(pod: &Pod) -> Option<String> {
    let all = pod.status.as_ref()?.init_container_statuses.as_ref()?;
    let failing = all.iter().find(|init| container_problem(init).is_some())?;
    let why = wait_reason(failing)?;
    Some(format!("init container {}: {why}", failing.name))
}

/// Why a container does not run, if that needs an explanation.
pub fn container_problem(status: &ContainerStatus) -> Option<String> {
    let reason = down_reason(status)?;
    let detail = waiting(status).and_then(|waiting| waiting.message.as_deref());
    match reason {
        "" | "ContainerCreating" | "PodInitializing" => None,
        CRASH_LOOP if status.restart_count < RESTARTS_MAX => None,
        CRASH_LOOP => {
            let last = last_exit(status);
            if last.is_some_and(|last| last.reason.as_deref() == Some("OOMKilled")) {
                return Some(format!(
                    "OOMKilled: ran out of memory {} times; raise the memory limit in the spec",
                    status.restart_count
                ));
            }
            let how = last.map(|last| {
                // The last line of the log usually says why it ended.
                let message = last.message.as_deref().and_then(|message| {
                    let mut lines = message.lines().rev();
                    lines.find(|line| !line.trim().is_empty())
                });
                let words = message.or(last.reason.as_deref()).unwrap_or_default();
                format!(
                    "exited {} times, last with code {}: {}",
                    status.restart_count,
                    last.exit_code,
                    words.trim()
                )
            });
            let what = reason_and_message(reason, how.as_deref().or(detail));
            Some(format!("{what}; {SETTINGS}"))
        }
        _ => Some(reason_and_message(reason, detail)),
    }
}

/// Joins a reason with its message, if it has one.
pub fn reason_and_message(reason: &str, message: Option<&str>) -> String {
    let text = match message {
        Some(message) if !message.is_empty() => format!("{reason}: {message}"),
        _ => reason.to_owned(),
    };
    text.chars().take(500).collect()
}
