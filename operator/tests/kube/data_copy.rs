//! A new cluster starts with the data of another one, which a Job copies once.

use k8s_openapi::jiff::SignedDuration;
use operator::plan::{Stall, Step, Waiting};
use serde_json::{Value, json};

use crate::fake_kube::FakeKube;
use crate::perturbation::{run_until, with_a_fault_in_any_request};
use crate::support::cluster::{ended, settled, three};
use crate::support::deadline::assert_stalls_at_deadline;

const REPORT: &str = r#"{"phase": "done", "message": "everything was copied", "left_out": [],
    "kinds": {"keys": {"total": 5, "written": 4, "left_out": 1}}}"#;

fn from(address: &str) -> Value {
    json!({"from": {"address": address}})
}

fn new_cluster() -> FakeKube {
    FakeKube::new(json!({"servers": 3, "bootstrap": from("http://old:8500")}))
}

fn is_copying(step: &Step) -> bool {
    matches!(step, Step::Wait(Waiting::Copy { .. }))
}

fn has_failed(step: &Step) -> bool {
    matches!(step, Step::Stalled(Stall::CopyFailed { .. }))
}

fn is_steady(step: &Step) -> bool {
    *step == Step::Steady
}

/// Lets each copy end with this exit code and report.
fn end_copies(platform: &FakeKube, code: i32, report: &str) {
    platform.world().copy_result = Some((code, report.to_owned()));
}

/// Names of the Jobs.
fn jobs(platform: &FakeKube) -> Vec<String> {
    let world = platform.world();
    let name = |job: &Value| job["metadata"]["name"].as_str().unwrap().to_owned();
    world.list("jobs").map(name).collect()
}

/// Number of requests that create a Job.
fn requests(platform: &FakeKube) -> usize {
    let world = platform.world();
    let writes = world.writes.iter();
    writes.filter(|write| *write == "POST jobs").count()
}

fn copied(platform: &FakeKube) -> Value {
    platform.world().cluster()["status"]["copied"].clone()
}

#[tokio::test]
async fn a_new_cluster_copies_its_data_once_and_then_is_ready() {
    let platform = new_cluster();
    run_until(&platform, "starts", is_copying).await;
    let said = platform.world().condition("Ready");
    let expected = "False Copying: wait: the data of the cluster at http://old:8500";
    assert!(said.starts_with(expected), "{said}");
    assert!(platform.world().condition("Available").starts_with("True"));
    assert_eq!(copied(&platform)["phase"], "Running");
    end_copies(&platform, 0, REPORT);
    run_until(&platform, "copied", is_steady).await;
    ended(&platform, 3, "copied");
    let status = copied(&platform);
    assert_eq!(
        (&status["phase"], &status["message"]),
        (&json!("Completed"), &json!("everything was copied"))
    );
    let keys = json!({"kind": "keys", "total": 5, "written": 4, "leftOut": 1});
    assert_eq!(status["kinds"], json!([keys]));
    let events = platform.world().events.clone();
    assert!(events.contains(&"DataCopied".to_owned()), "{events:?}");
    // The copy is not repeated after the Job is deleted, the operator restarts, or the source changes.
    let job = jobs(&platform).pop().unwrap();
    platform.world().remove("jobs", &job);
    let other = from("http://other:8500");
    platform.world().change("bootstrap", other);
    let operator = platform.operator();
    for _ in 0..5 {
        assert_eq!(platform.round(&operator).await, Some(Step::Steady));
    }
    assert_eq!((requests(&platform), jobs(&platform).len()), (1, 0));
    let said = platform.world().condition("Reconciling");
    assert!(said.ends_with("which has no effect"), "{said}");
}

#[tokio::test]
async fn a_failed_copy_is_reported_and_tried_again_after_a_while() {
    let platform = new_cluster();
    let report = json!({
        "phase": "failed", "message": "the token was refused",
        "kinds": {"keys": {"total": 5, "written": 2, "left_out": 0}},
    });
    end_copies(&platform, 1, &report.to_string());
    run_until(&platform, "fails", has_failed).await;
    let said = platform.world().condition("Stalled");
    let expected = "True CopyFailed: the data of the cluster at http://old:8500 could not be copied: the token was refused; ";
    assert!(said.starts_with(expected), "{said}");
    assert!(platform.world().condition("Ready").starts_with("False"));
    assert_eq!(copied(&platform)["kinds"][0]["written"], 2);
    end_copies(&platform, 0, REPORT);
    let operator = platform.operator();
    for _ in 0..5 {
        let step = platform.round(&operator).await;
        assert!(step.as_ref().is_some_and(has_failed), "{step:?}");
    }
    assert_eq!(
        requests(&platform),
        1,
        "the copy must not be retried immediately"
    );
    {
        let job = jobs(&platform).pop().unwrap();
        let mut world = platform.world();
        let earlier = world.now - SignedDuration::from_mins(5);
        let failed = &mut world.edit("jobs", &job)["status"]["conditions"][0];
        failed["lastTransitionTime"] = json!(earlier.to_string());
    }
    run_until(&platform, "tried again", is_steady).await;
    ended(&platform, 3, "tried again");
    assert_eq!(copied(&platform)["phase"], "Completed");
}

#[tokio::test]
async fn correcting_the_source_retries_a_failed_copy_and_removing_it_cancels_the_copy() {
    let platform = new_cluster();
    end_copies(&platform, 1, "no such host");
    run_until(&platform, "fails", has_failed).await;
    platform.world().copy_result = None;
    let other = from("http://other:8500");
    platform.world().change("bootstrap", other);
    run_until(&platform, "corrected", is_copying).await;
    {
        let job = jobs(&platform).pop().unwrap();
        let world = platform.world();
        let pod = &world.get("jobs", &job).unwrap()["spec"]["template"]["spec"];
        assert_eq!(pod["containers"][0]["args"][1], "-from=http://other:8500");
    }
    platform.world().change("bootstrap", Value::Null);
    run_until(&platform, "removed", is_steady).await;
    ended(&platform, 3, "removed");
    assert_eq!(jobs(&platform), [""; 0]);
    assert_eq!(copied(&platform), Value::Null);
}

#[tokio::test]
async fn a_copy_waits_for_a_missing_secret_and_names_it() {
    let source = json!({"from": {"address": "http://old:8500", "tokenSecret": "old-token"}});
    let platform = FakeKube::new(json!({"servers": 1, "bootstrap": source}));
    let store = |key: &str| {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "old-token"},
            "data": {key: "YSB0b2tlbiBvZiB0aGUgb2xkIGNsdXN0ZXI="},
        });
        platform.world().store("secrets", "old-token", secret);
    };
    let operator = platform.operator();
    let is_blocked = |step: &Step| matches!(step, Step::Wait(Waiting::Blocked(_)));
    run_until(&platform, "missing", is_blocked).await;
    let expected = "tokenSecret: there is no Secret \"old-token\" in this namespace: create it";
    assert_stalls_at_deadline(&platform, "CopyFailed", expected).await;
    store("password");
    platform.round(&operator).await;
    let said = platform.world().condition("Stalled");
    let expected =
        "tokenSecret: the Secret \"old-token\" has no value for the key \"token\": add it";
    assert!(said.contains(expected), "{said}");
    assert_eq!(jobs(&platform), [""; 0]);
    store("token");
    run_until(&platform, "complete", is_copying).await;
}

#[tokio::test]
async fn the_copy_is_skipped_if_the_servers_already_have_data() {
    let platform = FakeKube::new(three());
    let operator = platform.operator();
    assert!(platform.settle(&operator).await, "{}", platform.why());
    platform.world().delete_cluster();
    let spec = json!({"servers": 3, "bootstrap": from("http://old:8500")});
    platform.world().make_cluster(spec);
    assert!(platform.settle(&operator).await, "{}", platform.why());
    ended(&platform, 3, "adopted");
    let status = copied(&platform);
    assert_eq!(status["phase"], "Completed");
    assert!(status["message"].as_str().unwrap().starts_with("skipped"));
    assert_eq!(jobs(&platform), [""; 0]);
}

#[tokio::test]
async fn data_is_copied_once_despite_a_fault_in_any_request() {
    let start = settled(three()).await;
    end_copies(&start, 0, REPORT);
    // Pretend that the field was set from the beginning. A real API server would refuse this change.
    let source = from("http://old:8500");
    start.world().change("bootstrap", source);
    with_a_fault_in_any_request(&start, async |platform, what| {
        let is_end =
            |step: &Step| *step == Step::Steady && copied(platform)["phase"] == "Completed";
        run_until(platform, what, is_end).await;
        ended(platform, 3, what);
        assert_eq!(platform.world().copied, 1, "{what}");
    })
    .await;
}
