use serde_json::{Value, json};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::*;
use crate::fixtures::{self, UID, now, parse};

const ID: &str = "6f0b0b4e-6f77-4b8b-9a3b-0d8f0a1c2d3e";

fn cluster(status: Value) -> ConsulCluster {
    let mut cluster = fixtures::cluster("{servers: 3}");
    cluster.status = parse(status);
    cluster
}

fn reserved() -> ConsulCluster {
    cluster(json!({"bootstrapServer": {"name": "demo-server-0", "pvcUID": "p"}}))
}

fn done() -> ConsulCluster {
    cluster(json!({"bootstrapServer": {"name": "demo-server-0"}, "clusterID": ID}))
}

fn set(replicas: i32, args: Value) -> StatefulSet {
    parse(json!({
        "metadata": {"name": "demo-server", "uid": "s"},
        "spec": {"replicas": replicas, "serviceName": "demo-server", "selector": {}, "template": {
            "metadata": {"labels": {names::REVISION: "r1"}},
            "spec": {"containers": [{"name": "agent", "args": args}]},
        }},
    }))
}

fn pod(number: usize, state: Value) -> Pod {
    parse(json!({
        "metadata": {"name": format!("demo-server-{number}"), "uid": "u", "labels": {names::REVISION: "r0"}},
        "spec": {"containers": [{"name": "agent", "args": ["agent", "-server"]}]},
        "status": {"podIP": "10.0.0.1", "containerStatuses": [
            {"name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 4, "state": state,
             "lastState": {"terminated": {"exitCode": 1, "reason": "Error", "message": "[INFO] agent: starts\ndisk full\n"}}},
        ]},
    }))
}

fn with_pods(pods: Vec<Pod>) -> KubeObjects {
    KubeObjects {
        pods,
        ..KubeObjects::default()
    }
}

fn with_set(servers: StatefulSet, pods: Vec<Pod>) -> KubeObjects {
    KubeObjects {
        servers: Some(servers),
        ..with_pods(pods)
    }
}

fn observe(cluster: &ConsulCluster, objects: &KubeObjects) -> Observed {
    let snapshot = fixtures::snapshot(cluster.clone(), objects.clone());
    super::observe(&snapshot).unwrap().observed
}

fn process(snapshot: &KubeObjects) -> Process {
    observe(&done(), snapshot)
        .servers
        .get("demo-server-0")
        .map(|agent| agent.process.clone())
        .unwrap_or_default()
}

fn first_agent(snapshot: &KubeObjects) -> Running {
    match process(snapshot) {
        Process::Running(running) => running,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_bootstrap_state_is_read_from_the_status() {
    for (cluster, expected) in [
        (cluster(Value::Null), BootstrapState::Open),
        (reserved(), BootstrapState::Reserved("demo-server-0".into())),
        (done(), BootstrapState::Done(ID.parse().unwrap())),
    ] {
        assert_eq!(bootstrap_state(&cluster), expected);
    }
}

#[test]
fn running_pod_is_observed_as_a_running_agent() {
    let running = json!({"running": {"startedAt": "2026-11-23T11:59:30Z"}});
    let snapshot = with_pods(vec![pod(0, running)]);
    let expected = Running {
        revision: "r0".into(),
        uptime_seconds: 30.0,
        ..Running::default()
    };
    assert_eq!(process(&snapshot), Process::Running(expected));
    assert_eq!(
        pod_status::agent_address(&snapshot.pods[0]),
        Some("10.0.0.1")
    );
    let mut stopping = snapshot.clone();
    stopping.pods[0].metadata.deletion_timestamp = Some(Time(now()));
    assert!(first_agent(&stopping).stopping);
}

#[test]
fn pod_that_the_stateful_set_has_yet_to_create_counts_as_running() {
    let flagged = with_set(set(1, json!(["agent", "-server", "-bootstrap"])), vec![]);
    let expected = Running {
        bootstrap: true,
        revision: "r1".into(),
        start: Start::Uncreated,
        ..Running::default()
    };
    assert_eq!(process(&flagged), Process::Running(expected.clone()));
    let plain = KubeObjects {
        refusal: Some("exceeded quota".into()),
        ..with_set(set(1, json!(["agent", "-server"])), vec![])
    };
    let refused = Running {
        bootstrap: false,
        start_problem: "exceeded quota".into(),
        ..expected
    };
    assert_eq!(process(&plain), Process::Running(refused));
    let none = with_set(set(0, json!(["agent", "-server"])), vec![]);
    assert_eq!(process(&none), Process::Absent);
}

#[test]
fn pods_of_a_hibernated_stateful_set_count_as_stopping() {
    let mut set = set(0, json!(["agent", "-server"]));
    let notes = json!({names::HIBERNATED: "3"});
    set.metadata.annotations = parse(notes);
    let snapshot = with_set(set, vec![pod(0, json!({"running": {}}))]);
    let hibernation = observe(&done(), &snapshot).hibernation;
    assert_eq!(hibernation.map(|record| record.servers), Some(3));
    assert!(first_agent(&snapshot).stopping);
}

#[test]
fn only_recent_events_of_a_persistent_failure_are_reported() {
    let event = |first: &str, last: &str, message: &str| -> Event {
        parse(json!({
            "metadata": {}, "involvedObject": {}, "message": message,
            "firstTimestamp": format!("2026-11-23T{first}Z"), "lastTimestamp": format!("2026-11-23T{last}Z"),
        }))
    };
    let passing = event("11:59:59", "11:59:59", "the claim is being deleted");
    let old = event("09:00:00", "11:30:00", "the quota of this morning");
    let lasting = event("11:59:40", "11:59:55", "exceeded quota");
    let refusal = |events: &[&Event], spec: Value| {
        let spec = parse(spec);
        refusal(events.iter().copied().cloned().collect(), &spec, now())
    };
    assert_eq!(refusal(&[&passing, &old], json!({})), None);
    let said = refusal(&[&old, &lasting, &passing], json!({}));
    assert_eq!(said.as_deref(), Some("exceeded quota"));
    let why = "unable to validate against any security context constraint: [...]";
    let openshift = event("11:59:40", "11:59:56", why);
    let said = refusal(&[&lasting, &openshift], json!({}));
    assert_eq!(said, Some(format!("set spec.openshift: true ({why})")));
    let said = refusal(&[&openshift], json!({"openshift": true}));
    assert_eq!(
        said.as_deref(),
        Some(why),
        "no remedy if spec.openshift is already set"
    );
}

#[test]
fn pending_pod_is_explained_by_the_latest_event_of_its_unbound_claim() {
    let waiting = json!({
        "metadata": {"name": "demo-server-0"}, "spec": {"containers": []},
        "status": {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
            "message": "unbound claims", "lastTransitionTime": "2026-11-23T11:59:00Z"}]},
    });
    let event = |uid: &str, last: &str, message: &str| -> Event {
        parse(json!({
            "metadata": {}, "involvedObject": {"uid": uid}, "message": message,
            "lastTimestamp": format!("2026-11-23T{last}Z"),
        }))
    };
    let claim = json!({"metadata": {"name": "data-demo-server-0", "uid": "c"}, "status": {"phase": "Pending"}});
    let mut snapshot = KubeObjects {
        claims: vec![parse(claim)],
        ..with_pods(vec![parse(waiting)])
    };
    let events = vec![
        event("c", "11:59:50", "class x not found"),
        event("c", "11:59:10", "something of before"),
        event("another", "11:59:55", "somebody else's"),
    ];
    snapshot.claim_refusals = latest_messages(&snapshot.claims_pending(), events);
    let problem = first_agent(&snapshot).start_problem;
    assert_eq!(problem, "class x not found (Unschedulable: unbound claims)");
}

#[test]
fn failed_volume_mount_is_reported_as_the_agents_start_problem() {
    let waiting = pod(0, json!({"waiting": {"reason": "ContainerCreating"}}));
    let mut snapshot = with_pods(vec![waiting]);
    assert_eq!(snapshot.pods_delayed(now()), BTreeMap::new());
    let started = "2026-11-23T11:59:40Z".parse().unwrap();
    snapshot.pods[0].status.as_mut().unwrap().start_time = Some(Time(started));
    let event = json!({
        "metadata": {}, "involvedObject": {"uid": "u"}, "reason": "FailedMount", "message": "configmap \"rules\" not found",
        "firstTimestamp": "2026-11-23T11:59:41Z", "lastTimestamp": "2026-11-23T11:59:57Z",
    });
    let events = vec![parse(event)];
    snapshot.setup_failures =
        pod_events::setup_failures(&snapshot.pods_delayed(now()), events, now());
    let problem = first_agent(&snapshot).start_problem;
    assert_eq!(problem, "configmap \"rules\" not found");
}

#[test]
fn agent_is_stuck_if_an_init_container_is_in_a_crash_loop() {
    let problem = |init: Value| {
        let mut pod = json!(pod(0, json!({"waiting": {"reason": "PodInitializing"}})));
        pod["status"]["startTime"] = json!("2026-11-23T11:59:40Z");
        pod["status"]["initContainerStatuses"] =
            json!([{"name": "vault", "restartCount": 4, "state": init}]);
        let snapshot = with_set(set(1, json!([])), vec![parse(pod)]);
        let observed = observe(&done(), &snapshot);
        let agent = &observed.servers["demo-server-0"];
        assert!(first_agent(&snapshot).start.is_down());
        assert_eq!(agent.is_broken(), agent.stuck().is_some());
        agent.stuck().map(str::to_owned)
    };
    assert_eq!(problem(json!({"running": {}})), None);
    assert_eq!(
        problem(json!({"waiting": {"reason": "CrashLoopBackOff"}})).unwrap(),
        "init container vault: CrashLoopBackOff"
    );
}

/// Some platforms add containers of their own, also before the agent.
#[test]
fn other_containers_do_not_affect_the_agent_state() {
    let mut pod = serde_json::to_value(pod(0, json!({"running": {}}))).unwrap();
    let other = json!({"name": "proxy", "args": ["-bootstrap", "-config-file=/a/acl-full.json"], "ports": [{"name": "https", "containerPort": 1}]});
    let failed = json!({"name": "proxy", "image": "", "imageID": "", "ready": false, "restartCount": 9, "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
    let insert = |list: &mut Value, item: Value| list.as_array_mut().unwrap().insert(0, item);
    insert(&mut pod["spec"]["containers"], other);
    insert(&mut pod["status"]["containerStatuses"], failed);
    let pod: Pod = parse(pod);
    assert!(!pod_status::has_port(&pod, "https"));
    assert!(!pod_status::uses_config_file(&pod, "acl-full.json"));
    assert_eq!(pod_status::agent_address(&pod), Some("10.0.0.1"));
    let running = pod_status::running(&pod, now());
    assert!(!running.bootstrap && running.start_problem.is_empty());
}

#[test]
fn container_counts_as_failing_only_for_a_crash_loop_or_an_invalid_image_name() {
    for (reason, expected) in [
        ("ContainerCreating", Start::Waiting),
        ("ImagePullBackOff", Start::Waiting),
        ("CreateContainerConfigError", Start::Waiting),
        ("CrashLoopBackOff", Start::Failing),
        ("InvalidImageName", Start::Failing),
    ] {
        let pods = vec![pod(0, json!({"waiting": {"reason": reason}}))];
        assert_eq!(first_agent(&with_pods(pods)).start, expected, "{reason}");
    }
}

#[test]
fn the_kubelets_reason_for_a_failed_start_is_reported() {
    let waiting = |reason: &str| json!({"waiting": {"reason": reason, "message": "because"}});
    for (state, expected) in [
        (waiting("ContainerCreating"), ""),
        (waiting("PodInitializing"), ""),
        (waiting("ErrImagePull"), "ErrImagePull: because"),
        (
            waiting("CreateContainerConfigError"),
            "CreateContainerConfigError: because",
        ),
        (
            waiting("CrashLoopBackOff"),
            "CrashLoopBackOff: exited 4 times, last with code 1: disk full; if a setting is the cause, \
             correct spec.config or spec.extraArgs; the pod then restarts automatically",
        ),
        (json!({"running": {}}), ""),
        (json!({"terminated": {"exitCode": 1}}), ""),
    ] {
        let running = first_agent(&with_pods(vec![pod(0, state.clone())]));
        assert_eq!(running.start_problem, expected, "{state}");
    }
    let mut young = pod(0, waiting("CrashLoopBackOff"));
    let status = young.status.as_mut().unwrap();
    status.container_statuses.as_mut().unwrap()[0].restart_count = 2;
    let running = first_agent(&with_pods(vec![young]));
    assert_eq!(
        running.start_problem, "",
        "two restarts are not a problem yet"
    );
}

#[test]
fn crash_loop_is_also_reported_between_an_exit_and_the_back_off() {
    let exit = |start: &str, end: &str, reason: &str| {
        json!({"terminated": {"exitCode": 1, "reason": reason, "message": "disk full",
            "startedAt": format!("2026-11-23T{start}Z"), "finishedAt": format!("2026-11-23T{end}Z")}})
    };
    let agent = |state: Value| {
        let mut pod = json!(pod(0, state));
        pod["status"]["containerStatuses"][0]["lastState"] = exit("11:00:00", "11:00:01", "Error");
        first_agent(&with_pods(vec![parse(pod)]))
    };

    let backing_off = agent(json!({"waiting": {"reason": "CrashLoopBackOff"}}));
    assert_eq!(backing_off.start, Start::Failing);
    assert_eq!(agent(exit("11:05:00", "11:05:01", "Error")), backing_off);

    // Neither an exit after a long run nor a reboot of the node continues an earlier loop.
    for state in [
        exit("11:05:00", "11:59:00", "Error"),
        exit("11:05:00", "11:05:01", "Unknown"),
    ] {
        let running = agent(state);
        assert_eq!(
            (running.start, running.start_problem.as_str()),
            (Start::Waiting, "")
        );
    }
}

#[test]
fn readiness_gate_neither_hides_nor_feigns_a_lost_node() {
    for (reason, is_lost) in [(None, true), (Some("ReadinessGatesNotReady"), false)] {
        let mut pod = json!(pod(0, json!({"running": {}})));
        pod["metadata"]["namespace"] = json!("prod");
        pod["spec"]["nodeName"] = json!("node-2");
        pod["spec"]["readinessGates"] = json!([{"conditionType": "gate"}]);
        pod["status"]["conditions"] = json!([
            {"type": "Ready", "status": "False", "reason": reason, "lastTransitionTime": "2026-11-23T11:59:00Z"},
            {"type": "ContainersReady", "status": "True"},
            {"type": "gate", "status": "False"},
        ]);
        let lost = first_agent(&with_pods(vec![parse(pod)])).lost;
        assert_eq!(lost.contains("node-2"), is_lost, "{reason:?}");
    }
}

#[test]
fn server_that_last_exited_before_a_config_change_is_marked_stale() {
    let waiting = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let mut failed = serde_json::to_value(pod(0, waiting)).unwrap();
    let last = &mut failed["status"]["containerStatuses"][0]["lastState"]["terminated"];
    last["finishedAt"] = json!("2026-11-23T11:50:00Z");
    let failed: Pod = parse(failed);
    let running = pod(0, json!({"running": {"startedAt": "2026-11-23T11:50:00Z"}}));
    for (pod, changed, expected) in [
        (&failed, "2026-11-23T11:49:59Z", false),
        (&failed, "2026-11-23T11:50:01Z", true),
        (&running, "2026-11-23T11:50:01Z", false),
    ] {
        let snapshot = KubeObjects {
            config_changed: Some(changed.parse().unwrap()),
            ..with_pods(vec![pod.clone()])
        };
        assert_eq!(first_agent(&snapshot).is_stale, expected, "{changed}");
    }
}

#[test]
fn start_problem_names_the_pod_even_if_the_node_name_differs() {
    let state = json!({"waiting": {"reason": "ErrImagePull", "message": "because"}});
    let mut server = serde_json::to_value(pod(0, state)).unwrap();
    let last = &mut server["status"]["containerStatuses"][0]["lastState"]["terminated"];
    last["finishedAt"] = json!("2026-11-23T11:50:00Z");
    let mut client = server.clone();
    client["metadata"]["name"] = json!("demo-client-0");
    let snapshot = KubeObjects {
        config_changed: Some("2026-11-23T11:50:01Z".parse().unwrap()),
        ..with_pods(vec![parse(server), parse(client)])
    };
    let mut cluster = done();
    cluster.spec.node_prefix = Some("prod".to_owned());
    let observed = observe(&cluster, &snapshot);
    for (agents, node, pod) in [
        (&observed.servers, "prod-server-0", "demo-server-0"),
        (&observed.clients, "prod-client-0", "demo-client-0"),
    ] {
        let running = agents[node].running().unwrap();
        let expected = format!("ErrImagePull: because (pod {pod})");
        assert_eq!(running.start_problem, expected);
        assert!(running.is_stale);
    }
}

/// The node controller does not update a pod that was already unready. It evicts the pod, but no kubelet terminates it.
#[test]
fn crashing_server_counts_as_lost_if_its_pod_is_stuck_terminating() {
    for (deleted, phase, is_lost) in [
        ("2026-11-23T11:59:00Z", "Running", true),
        ("2026-11-23T11:59:55Z", "Running", false),
        ("2026-11-23T11:59:00Z", "Failed", false),
    ] {
        let mut pod = pod(0, json!({"waiting": {"reason": "CrashLoopBackOff"}}));
        pod.metadata.namespace = Some("prod".into());
        pod.metadata.deletion_timestamp = Some(Time(deleted.parse().unwrap()));
        pod.spec.as_mut().unwrap().node_name = Some("node-2".into());
        pod.status.as_mut().unwrap().phase = Some(phase.into());
        let snapshot = with_set(set(3, json!(["agent"])), vec![pod]);
        let lost = first_agent(&snapshot).lost;
        assert_eq!(
            lost.contains("node-2"),
            is_lost,
            "{deleted} {phase}: {lost}"
        );
    }
}

#[test]
fn unschedulable_pod_is_reported_only_after_ten_seconds() {
    let unscheduled = |since: &str| {
        let status = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
            "message": "0/1 nodes are available", "lastTransitionTime": since}]});
        let pod: Pod = parse(json!({"metadata": {"name": "demo-server-0"}, "status": status}));
        pod_status::start_problem(&pod, now()).unwrap_or_default()
    };
    assert_eq!(unscheduled("2026-11-23T11:59:55Z"), "");
    assert_eq!(
        unscheduled("2026-11-23T11:59:50Z"),
        "Unschedulable: 0/1 nodes are available"
    );
}

#[test]
fn claim_counts_as_blank_only_if_it_was_created_for_this_bootstrap_and_never_used() {
    let made_for_us = json!({names::RESERVED_BY: UID});
    let made_for_another = json!({names::RESERVED_BY: "another"});
    let noted = json!({names::CLUSTER_ID: ID});
    let data = |cluster: &ConsulCluster, number, notes: &Value, servers| {
        let metadata = json!({"name": names::claim("demo", number), "annotations": notes});
        let snapshot = KubeObjects {
            claims: vec![parse(json!({"metadata": metadata}))],
            servers,
            ..KubeObjects::default()
        };
        observe(cluster, &snapshot).servers[&format!("demo-server-{number}")].raft_data
    };
    let open = cluster(Value::Null);

    for (cluster, why) in [
        (&open, "created before the bootstrap was recorded"),
        (&reserved(), "no client has had access yet"),
    ] {
        let found = data(cluster, 0, &made_for_us, None);
        assert_eq!(found, RaftData::Blank, "{why}");
    }
    for (cluster, number, notes, why) in [
        (&open, 0, &json!({}), "left by an earlier resource"),
        (
            &open,
            0,
            &made_for_another,
            "reserved by an earlier resource",
        ),
        (&open, 0, &noted, "annotated with a cluster ID"),
        (&reserved(), 0, &noted, "annotated with a cluster ID"),
        (&reserved(), 1, &json!({}), "not the bootstrap server"),
        (&done(), 0, &made_for_us, "the cluster ID is recorded"),
    ] {
        let found = data(cluster, number, notes, None);
        assert_eq!(found, RaftData::Present, "{why}");
    }
    let used = data(&open, 0, &made_for_us, Some(set(1, json!([]))));
    assert_eq!(used, RaftData::Present, "a pod may have used the claim");
}

#[test]
fn pods_of_other_stateful_sets_are_not_observed_as_servers() {
    let mut other = pod(0, json!({"running": {}}));
    other.metadata.name = Some("demo-server-x".into());
    let mut client = pod(0, json!({"running": {}}));
    client.metadata.name = Some("demo-client-3".into());
    let snapshot = with_pods(vec![other, client, pod(6, json!({"running": {}}))]);
    let observed = observe(&done(), &snapshot);
    let names = [&observed.servers, &observed.clients].map(|agents| Vec::from_iter(agents.keys()));
    assert_eq!(names, [["demo-server-6"], ["demo-client-3"]]);
}
