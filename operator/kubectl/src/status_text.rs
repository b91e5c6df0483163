//! Renders the output of `kubectl consulcluster status`. Pure: the current time is an argument.

mod conditions;

use std::collections::BTreeMap;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use agent_types::table;
use operator_api::crd::{
    ConsulCluster, ConsulClusterStatus, ConsulRestore, ConsulSnapshotSchedule, MemberRole,
    MemberStatus, Security, UNOBSERVED,
};
use operator_api::names;
pub(super) use operator_backup::age;
use operator_kube::is_ready;
use operator_plan::observe::Answers;

/// Everything that the output shows.
pub(super) struct StatusInput<'a> {
    pub(super) cluster: &'a ConsulCluster,
    pub(super) pods: &'a [Pod],
    /// Answers of the agents by node name. An agent is missing if it does not respond or the user
    /// has no access.
    pub(super) answers: &'a BTreeMap<String, Answers>,
    pub(super) schedules: &'a [ConsulSnapshotSchedule],
    pub(super) restores: &'a [ConsulRestore],
    /// The Leases of operators.
    pub(super) leases: &'a [Lease],
    pub(super) now: Timestamp,
}

/// Size in the largest binary unit.
fn size(bytes: i64) -> String {
    const UNITS: [(&str, i64); 3] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    for (unit, factor) in UNITS {
        if bytes >= factor {
            return format!("{}.{} {unit}", bytes / factor, bytes % factor * 10 / factor);
        }
    }
    format!("{bytes} B")
}

/// Renders the whole output.
pub(super) fn render(input: &StatusInput<'_>) -> String {
    let status = input.cluster.status.clone().unwrap_or_default();
    let sections = [head, servers, state].map(|section| section(input, &status));
    sections.join("\n")
}

fn head(input: &StatusInput<'_>, status: &ConsulClusterStatus) -> String {
    let name = input.cluster.name_any();
    let namespace = &input.cluster.namespace().unwrap_or_default();
    let phase = match status.phase {
        Some(phase) => format!("{phase:?}"),
        None if status.observed_generation > Some(UNOBSERVED) => {
            "a phase that this release does not know".to_owned()
        }
        None => "not reconciled yet".to_owned(),
    };

    let mut text = match super::operator_lease::expired(input.leases, namespace, input.now) {
        None => format!("{name} in {namespace}: {phase}\n"),
        Some((lease, renewed)) => format!(
            "{name} in {namespace}: unknown, last seen {phase}\n\
             operator     not running since {renewed:.0}, so nothing is repaired and this status may be outdated; see: kubectl get pods --namespace {}\n\
             now          {} of {} server pods are ready\n",
            lease.metadata.namespace.as_deref().unwrap_or_default(),
            input.pods.iter().filter(|pod| is_ready(pod)).count(),
            input.cluster.spec.servers
        ),
    };

    let id = status
        .cluster_id
        .as_deref()
        .unwrap_or("none, not bootstrapped yet");
    text.push_str(&format!("cluster id   {id}\n"));
    let leader = status.leader.as_deref().unwrap_or("none");
    text.push_str(&format!("leader       {leader}\n"));
    let servers = input.cluster.spec.servers;
    text.push_str(&format!(
        "servers      {} of {servers} ready, {} voters",
        status.ready_servers, status.voters
    ));
    let clients = input.cluster.spec.clients;
    if clients > 0 {
        text.push_str(&format!("; {} of {clients} clients", status.clients));
    }
    text.push('\n');
    if let Some(version) = &status.version {
        text.push_str(&format!("version      {version}\n"));
    }
    if let Some(security) = &status.security {
        text.push_str(&security_status(security, input.now));
    }
    if let Some(flagged) = &status.flagged {
        text.push_str(&format!("bootstrap    {flagged} runs with -bootstrap\n"));
    }
    text
}

/// Stages of gossip encryption, TLS and ACLs, and the current change.
fn security_status(security: &Security, now: Timestamp) -> String {
    let Security {
        gossip, tls, acl, ..
    } = security;
    let mut text = format!("security     gossip {gossip:?}, TLS {tls:?}, ACLs {acl:?}");
    if let Some(Time(ends)) = &security.certificates_end {
        let distance = age(now, *ends);
        text.push_str(&if *ends < now {
            format!("; certificates expired {distance} ago")
        } else {
            format!("; certificates expire in {distance}")
        });
    }
    text.push('\n');
    if let Some(message) = &security.message {
        text.push_str(&format!("             {message}\n"));
    }
    text
}

fn servers(input: &StatusInput<'_>, status: &ConsulClusterStatus) -> String {
    if status.members.is_empty() {
        return "no servers yet\n".to_owned();
    }
    let index = |member: &MemberStatus| {
        let answers = input.answers.get(&member.name);
        let asked = answers.and_then(|answers| answers.raft.as_ref());
        let asked = asked.map(|raft| i64::try_from(raft.last_log_index).unwrap_or(i64::MAX));
        asked.or(member.last_log_index)
    };
    let most = status.members.iter().filter_map(index).max();

    let mut rows = vec![table::row([
        "", "SERVER", "ROLE", "INDEX", "BEHIND", "POD", "ADDRESS", "NODE", "QOS", "NOTE",
    ])];
    for member in &status.members {
        let role = match member.role {
            Some(role) => &format!("{role:?}").to_lowercase(),
            None if status.is_hibernated() && member.pod.is_none() => "stopped",
            None => "no answer",
        };
        let own = index(member);
        let number = |value: Option<i64>| value.map_or_else(|| "-".to_owned(), |v| v.to_string());
        let behind = most.zip(own).map(|(most, own)| most - own);
        let mark = match member.role {
            Some(MemberRole::Leader) => "*",
            _ => "",
        };
        let is_own = |pod: &&Pod| member.pod == Some(pod.name_any());
        let pod = input.pods.iter().find(is_own);
        let of_pod =
            |field: fn(&Pod) -> Option<&str>| pod.and_then(field).unwrap_or("-").to_owned();
        rows.push(vec![
            mark.to_owned(),
            member.name.clone(),
            role.to_owned(),
            number(own),
            number(behind),
            pod.map_or_else(|| "none".to_owned(), |pod| pod_state(pod, input.now)),
            member.address.clone().unwrap_or_default(),
            of_pod(|pod| pod.spec.as_ref()?.node_name.as_deref()),
            of_pod(|pod| pod.status.as_ref()?.qos_class.as_deref()),
            note(member, pod),
        ]);
    }

    let mut text = table::print(&rows);
    for foreign in &status.foreign {
        text.push_str(&format!(
            "server of another cluster, not added: {} at {}\n",
            foreign.name, foreign.address
        ));
    }
    text
}

/// Phase and age of the pod.
fn pod_state(pod: &Pod, now: Timestamp) -> String {
    let phase = match pod.metadata.deletion_timestamp {
        Some(_) => "Terminating",
        None => pod
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref())
            .unwrap_or("Unknown"),
    };
    match &pod.metadata.creation_timestamp {
        Some(time) => format!("{phase} {}", age(time.0, now)),
        None => phase.to_owned(),
    }
}

fn note(member: &MemberStatus, pod: Option<&Pod>) -> String {
    let mut notes = Vec::new();
    if member.bootstrap_flag {
        notes.push("-bootstrap".to_owned());
    }
    let containers = pod.and_then(|pod| pod.status.as_ref()?.container_statuses.as_ref());
    for container in containers.into_iter().flatten() {
        let of = match container.name.as_str() {
            names::CONTAINER => String::new(),
            sidecar => format!("{sidecar}: "),
        };
        if container.restart_count > 0 {
            let last = container.last_state.as_ref();
            let last = last.and_then(|state| state.terminated.as_ref());
            let why = last.map_or_else(String::new, |last| match last.reason.as_deref() {
                None | Some("Error" | "Completed") => {
                    format!(" (last: exit code {})", last.exit_code)
                }
                Some(reason) => format!(" (last: {reason})"),
            });
            notes.push(format!("{of}{} restarts{why}", container.restart_count));
        }
        let waiting = container.state.as_ref().and_then(|s| s.waiting.as_ref());
        if let Some(reason) = waiting.and_then(|waiting| waiting.reason.as_ref()) {
            notes.push(format!("{of}{reason}"));
        }
    }
    notes.join(", ")
}

fn state(input: &StatusInput<'_>, status: &ConsulClusterStatus) -> String {
    let mut text = conditions::render(status, input.cluster.spec.paused, input.now);
    if let Some(restored) = &status.restored {
        let message = restored.message.as_deref().unwrap_or_default();
        text.push_str(&format!("restored     {:?}: {message}\n", restored.phase));
    }
    if let Some(copied) = &status.copied {
        let message = copied.message.as_deref().unwrap_or_default();
        text.push_str(&format!("copied       {:?}: {message}\n", copied.phase));
    }
    text.push_str(&backups(input, status));
    let seen_at = status.observed_generation;
    if seen_at > Some(UNOBSERVED) && seen_at != input.cluster.metadata.generation {
        text.push_str("the operator has not processed the latest spec yet\n");
    }
    text
}

fn backups(input: &StatusInput<'_>, status: &ConsulClusterStatus) -> String {
    let mut text = match &status.last_backup {
        Some(last) => format!(
            "backup       {} ago: {}, index {}, {}\n",
            age(last.time.0, input.now),
            last.name.as_deref().unwrap_or("a snapshot"),
            last.index,
            size(last.size_bytes)
        ),
        None => "backup       no verified snapshot\n".to_owned(),
    };
    for restore in input.restores {
        let name = restore.metadata.name.as_deref().unwrap_or_default();
        let status = restore.status.clone().unwrap_or_default();
        if !status.phase.is_final() {
            let message = status.message.as_deref().unwrap_or("not reconciled yet");
            text.push_str(&format!(
                "restore      {name} is {:?}: {message}\n",
                status.phase
            ));
        }
    }
    for schedule in input.schedules {
        let name = schedule.metadata.name.as_deref().unwrap_or_default();
        let status = schedule.status.clone().unwrap_or_default();
        let message = status.message.unwrap_or_default();
        text.push_str(&format!(
            "schedule     {name} ({}): {} kept; {message}\n",
            schedule.spec.schedule, status.kept
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use operator_plan::observe::Raft;

    /// Compares with the golden file; `UPDATE=1` rewrites it.
    fn golden(name: &str, text: &str) {
        let path = format!("{}/src/golden/{name}.txt", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, text).unwrap();
        }
        let wanted = std::fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(
            text, wanted,
            "{path}: run the test with UPDATE=1 and review the difference"
        );
    }

    fn now() -> Timestamp {
        "2026-11-23T12:00:00Z".parse().unwrap()
    }

    fn input<'a>(cluster: &'a ConsulCluster, pods: &'a [Pod]) -> StatusInput<'a> {
        StatusInput {
            cluster,
            pods,
            answers: const { &BTreeMap::new() },
            schedules: &[],
            restores: &[],
            leases: &[],
            now: now(),
        }
    }

    fn cluster(status: serde_json::Value) -> ConsulCluster {
        let value = json!({
            "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulCluster",
            "metadata": {"name": "demo", "namespace": "prod", "generation": 2},
            "spec": {"servers": 3, "clients": 2}, "status": status,
        });
        serde_json::from_value(value).unwrap()
    }

    fn rendered(status: serde_json::Value, pods: &[Pod]) -> String {
        render(&input(&cluster(status), pods))
    }

    fn pod(number: usize, status: serde_json::Value) -> Pod {
        let value = json!({"metadata": {"name": format!("demo-server-{number}"), "creationTimestamp": "2026-11-23T09:00:00Z"}, "status": status});
        serde_json::from_value(value).unwrap()
    }

    fn running(number: usize) -> Pod {
        pod(number, json!({"phase": "Running"}))
    }

    fn member(number: usize, role: &str, index: i64) -> serde_json::Value {
        json!({"name": format!("demo-server-{number}"), "pod": format!("demo-server-{number}"), "role": role, "lastLogIndex": index, "address": format!("10.0.0.{number}")})
    }

    fn said(name: &str, status: &str, reason: &str, message: &str) -> serde_json::Value {
        json!({"type": name, "status": status, "reason": reason, "message": message, "lastTransitionTime": "2026-11-23T11:58:30Z"})
    }

    #[test]
    fn unfinished_restores_are_shown() {
        let restores = ["Pending", "Completed"].map(|phase| {
            let restore = json!({
                "metadata": {"name": "back"}, "spec": {"cluster": "demo", "source": {}},
                "status": {"phase": phase, "message": "why"},
            });
            serde_json::from_value(restore).unwrap()
        });
        let text = render(&StatusInput {
            restores: &restores,
            ..input(&cluster(json!({})), &[])
        });
        assert!(
            text.contains("back is Pending: why") && !text.contains("Completed"),
            "{text}"
        );
    }

    #[test]
    fn status_of_a_steady_cluster_matches_the_golden_file() {
        let status = json!({
            "observedGeneration": 2, "phase": "Running", "message": "steady: the cluster matches the spec", "clusterID": "6f2c1f7e-5f6b-4a0e-9d46-2f8f4d1b7a11",
            "servers": 3, "readyServers": 3, "voters": 3, "clients": 2, "leader": "demo-server-1", "version": "0.1.0",
            "members": [member(0, "voter", 90), member(1, "leader", 90), member(2, "voter", 90)],
            "lastBackup": {"name": "nightly-20261123-030000", "time": "2026-11-23T03:00:07Z", "index": 88, "sizeBytes": 1_590_000},
            "security": {
                "gossip": "Full", "tls": "Outgoing", "acl": "Prepared", "certificatesEnd": "2027-10-01T00:00:00Z",
                "message": "creating the ACL tokens for agents and DNS",
            },
            "conditions": [said("Ready", "True", "UpToDate", "all servers are caught-up voters of one cluster"), said("Available", "True", "Leader", "x")],
        });
        let schedule = json!({
            "apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulSnapshotSchedule", "metadata": {"name": "nightly"},
            "spec": {"cluster": "demo", "schedule": "0 3 * * *", "destination": {"pvc": {"claimName": "keep"}}},
            "status": {"kept": 7, "failures": 0, "message": "nightly-20261123-030000 is verified; next snapshot at 2026-11-24T03:00:00Z"},
        });
        let answers = |index: u64| Answers {
            raft: Some(Raft {
                last_log_index: index,
                ..Raft::default()
            }),
            ..Answers::default()
        };
        let answers = BTreeMap::from([
            ("demo-server-1".to_owned(), answers(1042)),
            ("demo-server-0".to_owned(), answers(1042)),
            ("demo-server-2".to_owned(), answers(1040)),
        ]);
        let text = render(&StatusInput {
            answers: &answers,
            schedules: &[serde_json::from_value(schedule).unwrap()],
            ..input(&cluster(status), &[running(0), running(1), running(2)])
        });
        golden("steady", &text);
    }

    #[test]
    fn status_during_the_bootstrap_matches_the_golden_file() {
        let mut first = member(0, "leader", 30);
        first["bootstrapFlag"] = json!(true);
        let status = json!({
            "observedGeneration": 2, "phase": "Verifying", "message": "2 of 3 voters", "clusterID": "6f2c1f7e-5f6b-4a0e-9d46-2f8f4d1b7a11",
            "servers": 3, "readyServers": 2, "voters": 2, "leader": "demo-server-0", "flagged": "demo-server-0", "version": "0.1.0",
            "members": [first, member(1, "voter", 30), member(2, "learner", 12)],
            "foreign": [{"name": "stray", "address": "10.9.9.9"}],
            "conditions": [
                said("Ready", "False", "Progressing", "2 of 3 voters"), said("Reconciling", "True", "Waiting", "2 of 3 voters"),
                said("Bootstrapped", "False", "Flagged", "demo-server-0 runs with -bootstrap"), said("SingleCluster", "False", "Foreign", "stray"),
            ],
        });
        let waiting = json!({"phase": "Pending", "containerStatuses": [{"name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]});
        let text = rendered(status, &[running(0), running(1), pod(2, waiting)]);
        golden("bootstrap", &text);
    }

    #[test]
    fn status_of_a_new_resource_matches_the_golden_file() {
        let status = json!({"observedGeneration": UNOBSERVED});
        golden("new", &rendered(status, &[]));
    }

    #[test]
    fn status_of_a_stalled_cluster_matches_the_golden_file() {
        let mut silent = member(2, "voter", 40);
        silent["role"] = json!(null);
        silent["pod"] = json!(null);
        let status = json!({
            "observedGeneration": 1, "phase": "Stalled", "message": "1 of 3 voters still have their data and 2 are needed", "clusterID": "6f2c1f7e-5f6b-4a0e-9d46-2f8f4d1b7a11",
            "servers": 3, "readyServers": 0, "voters": 3, "members": [member(0, "voter", 40), silent],
            "restored": {"phase": "Failed", "message": "no such file"},
            "conditions": [
                said("Ready", "False", "QuorumLost", "1 of 3 voters still have their data and 2 are needed"), said("Available", "Unknown", "NoAnswer", "no server responds"),
                said("Stalled", "True", "QuorumLost", "1 of 3 voters still have their data and 2 are needed"),
            ],
        });
        golden("stalled", &rendered(status, &[running(0)]));
    }

    #[test]
    fn stall_message_is_printed_in_full_exactly_once() {
        let stall = format!("{}END", "cause ".repeat(30));
        let reference = "see the condition Stalled";
        let status = json!({
            "message": "stalled: cause ...",
            "conditions": [
                said("Ready", "False", "Stuck", reference), said("Reconciling", "False", "Stalled", reference),
                said("Stalled", "True", "Stuck", &stall),
            ],
        });
        let text = rendered(status, &[]);
        assert!(text.contains(&format!("act now      {stall}\n")), "{text}");
        assert_eq!(text.matches("END").count(), 1, "{text}");
        assert!(!text.contains(reference), "{text}");
    }

    #[test]
    fn stall_message_refers_to_the_remedy_steps_unless_the_cluster_is_paused() {
        let remedy = json!({"reason": "QuorumLost", "message": "set", "token": "c0de", "note": "writes are lost"});
        let stall = r#"set {"spec":{"recovery":{"token":"c0de"}}}; writes are lost; raise the memory limit"#;
        let mut cluster = cluster(json!({
            "remedies": [remedy],
            "conditions": [said("Reconciling", "False", "Stalled", stall), said("Stalled", "True", "QuorumLost", stall)],
        }));
        let text = render(&input(&cluster, &[]));
        let line = "act now      see the steps below; raise the memory limit\n";
        assert!(text.contains(line) && !text.contains("c0de"), "{text}");

        cluster.spec.paused = true;
        assert!(render(&input(&cluster, &[])).contains(stall));
    }

    #[test]
    fn unresponsive_servers_are_reported_once() {
        let conditions = ["Ready", "SingleCluster", "Available", "Consistent"]
            .map(|name| said(name, "Unknown", "NoAnswer", "no server responds"));
        let text = rendered(json!({"conditions": conditions}), &[]);
        let lines = "ready        unknown for 90s (NoAnswer)\n\
                     available    unknown for 90s: no server responds (NoAnswer)\nbackup";
        assert!(text.contains(lines), "{text}");
    }

    #[test]
    fn alarms_are_read_from_the_consistent_condition_if_the_status_has_no_alarm_list() {
        let text = |reason: &str, message: &str| {
            let consistent = said("Consistent", "True", reason, message);
            rendered(json!({"conditions": [consistent]}), &[])
        };
        let line = "ForeignCluster other: It was refused.";
        assert!(text("ForeignCluster", line).contains(line));
        assert!(!text("NoAlarm", "no server has an alarm").contains("alarm"));
    }

    #[test]
    fn status_of_a_hibernated_cluster_matches_the_golden_file() {
        let stopped = |number: usize| json!({"name": format!("demo-server-{number}")});
        let message = "hibernated: set spec.hibernate to false";
        let status = json!({
            "observedGeneration": 2, "phase": "Hibernated", "message": message, "clusterID": "6f2c1f7e-5f6b-4a0e-9d46-2f8f4d1b7a11",
            "servers": 0, "readyServers": 0, "voters": 0, "members": [stopped(0), stopped(1), stopped(2)],
            "conditions": [said("Ready", "False", "Hibernated", message), said("Available", "False", "Hibernated", message)],
        });
        golden("hibernated", &rendered(status, &[]));
    }

    #[test]
    fn status_with_objects_that_cannot_be_applied_matches_the_golden_file() {
        let problems = "Service demo: it belongs to Deployment shop; rename it\nPersistentVolumeClaim data-demo-server-0: cannot grow to 20Gi";
        let status = json!({
            "observedGeneration": 2, "phase": "Running", "message": "steady: the cluster matches the spec, except for what the condition ObjectsApplied says",
            "servers": 3, "readyServers": 3, "voters": 3, "clients": 2, "leader": "demo-server-0",
            "members": [member(0, "leader", 40)],
            "conditions": [
                said("Ready", "True", "UpToDate", "all servers are caught-up voters of one cluster"),
                said("ObjectsApplied", "False", "SeveralProblems", problems),
            ],
        });
        golden("impossible", &rendered(status, &[running(0)]));
    }

    #[test]
    fn ages_and_sizes_switch_to_larger_units_as_they_grow() {
        for (seconds, wanted) in [
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (7200, "2h"),
            (172_800, "2d"),
        ] {
            let from = now() - k8s_openapi::jiff::SignedDuration::from_secs(seconds);
            assert_eq!(age(from, now()), wanted);
        }
        assert_eq!(
            [size(12), size(1536), size(3 << 20), size(1 << 30)],
            ["12 B", "1.5 KiB", "3.0 MiB", "1.0 GiB"]
        );
    }
}
