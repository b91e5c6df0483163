use serde_json::{Value, json};

use super::*;
use crate::fixtures::{now, parse};

fn pod(mut status: Value, created: &str) -> Pod {
    if !status["state"].is_null() {
        status = json!({"containerStatuses": [{"name": "agent", "image": "", "imageID": "", "ready": false,
            "restartCount": 0, "state": status["state"]}]});
    }
    let metadata = json!({"name": "p", "creationTimestamp": created});
    parse(json!({"metadata": metadata, "status": status}))
}

fn result(status: Value) -> CheckResult {
    result_of_pod(&pod(status, "2026-11-23T11:59:00Z"), now())
}

fn ended(code: i32, message: &str) -> Value {
    json!({"state": {"terminated": {"exitCode": code, "reason": "Error", "message": message}}})
}

fn impossible(why: &str) -> CheckResult {
    CheckResult::Impossible(why.to_owned())
}

#[test]
fn a_successful_validation_reports_the_supported_formats() {
    let report = r#"{"Version":"1.19.0","Release":"0.8.0","Formats":{"raft_log":"1-2"}}"#;
    let CheckResult::Understands(formats) = result(ended(0, report)) else {
        panic!("expected a report of the supported formats");
    };
    assert_eq!(formats["raft_log"].to_string(), "1-2");
}

#[test]
fn a_reboot_is_distinguished_from_an_exit_and_an_eviction() {
    let created = "2026-11-23T11:59:00Z";
    let lost = json!({"state": {"terminated": {"exitCode": 255, "reason": "Unknown"}}});
    let mut rebooted = pod(lost, created);
    assert!(was_ended_by_reboot(&rebooted));
    assert!(!was_ended_by_reboot(&pod(ended(255, ""), created)));

    rebooted.status.as_mut().unwrap().reason = Some("Evicted".to_owned());
    assert!(!was_ended_by_reboot(&rebooted));
}

#[test]
fn mount_error_of_a_config_map_is_not_attributed_to_a_volume_claim() {
    let claim = json!({"name": "logs", "persistentVolumeClaim": {"claimName": "logs"}});
    let map = json!({"name": "rules", "configMap": {"name": "old"}});
    let with =
        |volumes: Value| parse::<Pod>(json!({"spec": {"containers": [], "volumes": volumes}}));
    let missing = r#"MountVolume.SetUp failed for volume "rules" : configmap "old" not found"#;
    let in_use = r#"Multi-Attach error for volume "pvc-1" Volume is already used by pod(s) a"#;

    assert!(!may_concern_claim(&with(json!([claim, map])), missing));
    assert!(may_concern_claim(&with(json!([claim, map])), in_use));
    assert!(!may_concern_claim(&with(json!([map])), in_use));
}

#[test]
fn an_image_of_an_unsupported_release_is_refused() {
    let why = "this operator needs an agent of release 0.8.0 or later";
    for report in [r#"{"Release":"0.7.0","Formats":{}}"#, r#"{"Formats":{}}"#] {
        assert_eq!(
            result(ended(0, report)),
            CheckResult::Refused(why.to_owned())
        );
    }
}

#[test]
fn failed_check_quotes_the_error_of_the_agent_or_of_kubernetes() {
    let config = "Config validation failed: a.json:2:1: invalid config key servr";
    let flag = "flag provided but not defined: -x";
    let missing = "exec: \"validate\": executable file not found in $PATH";
    let no_agent = "its entrypoint is not the agent";
    for (status, why) in [
        (ended(1, config), config),
        (
            ended(
                1,
                &format!("[WARN] x\n{flag}\nRun 'agent validate -help' for its flags.\n"),
            ),
            flag,
        ),
        (ended(128, missing), missing),
        (ended(137, ""), "it exited with code 137: Error"),
        (ended(0, ""), no_agent),
        (ended(0, "Hello from Docker!"), no_agent),
        (
            json!({"state": {"waiting": {"reason": "InvalidImageName"}}}),
            "InvalidImageName",
        ),
    ] {
        assert_eq!(result(status), CheckResult::Refused(why.to_owned()));
    }
}

#[test]
fn failed_image_pull_does_not_fail_the_check() {
    let waiting = json!({"state": {"waiting": {"reason": "ErrImagePull", "message": "503"}}});
    let lacks = CheckResult::Lacks("ErrImagePull: 503".to_owned());
    assert_eq!(result(waiting), lacks);
}

#[test]
fn sidecar_start_error_passes_the_check_but_a_config_error_does_not() {
    let with_sidecar = |state: Value| {
        let container = |name: &str, state: Value| json!({"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        let agent = container("agent", json!({"terminated": {"exitCode": 0}}));
        let status = json!({"containerStatuses": [agent, container("shipper", state)]});
        of_start(&pod(status, "2026-11-23T11:59:00Z"), &[], now())
    };
    let waiting = |reason: &str| with_sidecar(json!({"waiting": {"reason": reason}}));

    let containerd = json!({"terminated": {"exitCode": 128, "reason": "StartError"}});
    assert_eq!(with_sidecar(containerd), CheckResult::Succeeded);
    assert_eq!(waiting("RunContainerError"), CheckResult::Succeeded);
    assert_eq!(waiting("CreateContainerError"), CheckResult::Succeeded);
    assert_eq!(waiting("ContainerCreating"), CheckResult::Open);
    let lacks = CheckResult::Lacks("container shipper: CreateContainerConfigError".to_owned());
    assert_eq!(waiting("CreateContainerConfigError"), lacks);
}

#[test]
fn evictions_and_scheduling_failures_do_not_fail_the_check() {
    let evicted = json!({"phase": "Failed", "reason": "Evicted", "message": "low on memory"});
    assert_eq!(result(evicted), impossible("Evicted: low on memory"));
    let unscheduled = json!({"conditions": [{"type": "PodScheduled", "status": "False",
        "reason": "Unschedulable", "message": "0/3 nodes are available"}]});
    assert_eq!(
        result(unscheduled),
        CheckResult::Blocked(
            Obstacle::Scheduling,
            "Unschedulable: 0/3 nodes are available".to_owned()
        )
    );
}

#[test]
fn a_pod_without_a_result_times_out() {
    let creating = json!({"state": {"waiting": {"reason": "ContainerCreating"}}});
    let running = json!({"state": {"running": {}}});
    for status in [&creating, &running, &json!({})] {
        assert_eq!(result(status.clone()), CheckResult::Open, "{status}");
    }
    let late = |status| result_of_pod(&pod(status, "2026-11-23T11:00:00Z"), now());
    assert!(matches!(late(creating), CheckResult::Impossible(_)));
    assert!(matches!(late(running), CheckResult::Refused(_)));
}

#[test]
fn check_is_impossible_if_its_job_has_had_no_pod_for_a_minute() {
    let job = |created: &str, status: Value| -> Job {
        let metadata = json!({"name": "j", "creationTimestamp": created});
        parse(json!({"metadata": metadata, "status": status}))
    };
    let result = |job: &Job| result_of_job(Some(job), now());
    let new = "2026-11-23T11:59:59Z";
    let old = "2026-11-23T11:59:00Z";
    assert_eq!(result_of_job(None, now()), CheckResult::Absent);
    assert_eq!(result(&job(new, json!({}))), CheckResult::Open);
    let ended =
        json!({"conditions": [{"type": "Failed", "status": "True", "reason": "DeadlineExceeded"}]});
    assert_eq!(result(&job(old, ended)), CheckResult::Absent);
    let refused = result(&job(old, json!({})));
    assert!(matches!(refused, CheckResult::Impossible(_)));
}

#[test]
fn an_image_must_support_the_formats_that_the_servers_use() {
    let answers = |formats: Value| {
        let server = Answers {
            raft: Some(operator_plan::observe::Raft::default()),
            formats: parse(formats),
            ..Answers::default()
        };
        // Clients keep no data.
        BTreeMap::from([
            ("client".to_owned(), Answers::default()),
            ("server".to_owned(), server),
        ])
    };
    let understood: Formats = parse(json!({"raft_log": "1", "rpc": "2"}));
    let against = |formats: Value| mismatch(&understood, &answers(formats));
    assert_eq!(against(json!({"raft_log": "1", "rpc": "2-3"})), None);
    assert_eq!(
        against(json!({"raft_log": "2"})).unwrap(),
        "server uses version 2 of raft_log, and the agent in the image supports 1"
    );
    assert_eq!(
        against(json!({"ft_new": "1", "raft_log": "1"})).unwrap(),
        "server uses version 1 of ft_new, and the agent in the image supports none"
    );
}

#[test]
fn rollback_check_fails_if_an_init_container_of_the_old_revision_fails() {
    let container = |name: &str, state: Value| json!([{"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state}]);
    let status = json!({
        "initContainerStatuses": container("fetch", json!({"terminated": {"exitCode": 1}})),
        "containerStatuses": container("agent", json!({"waiting": {"reason": "PodInitializing"}})),
    });
    let pod = pod(status, "2026-11-23T11:59:00Z");

    let refused = CheckResult::Refused("init container fetch exited with code 1".to_owned());
    assert_eq!(of_start(&pod, &["fetch".to_owned()], now()), refused);
    assert_eq!(of_start(&pod, &[], now()), CheckResult::Open);
}
