//! Snapshots, schedules and restores against the in-memory Kubernetes. A Job's work is simulated by setting the termination
//! message of its pod.

mod encryption;
mod foreign_tokens;
mod restore_retries;
mod restore_tests;
mod restores;

use std::sync::{Arc, Mutex};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use operator::controller::backup::Worker;
use serde_json::{Value, json};

use crate::fake_kube::{FakeKube, PLACE};
use crate::support::cluster::settled;

const NOON: &str = "2026-11-23T12:00:00Z";

/// A running cluster and a clock.
struct Scene {
    platform: FakeKube,
    worker: Worker,
    now: Arc<Mutex<Timestamp>>,
}

/// Result of a pod.
enum End<'a> {
    /// The pod succeeded and deleted these snapshots.
    Saved(&'a [String]),
    /// The pod failed with this message.
    Said(&'a str),
    /// The pod succeeded with this report.
    Reported(&'a Value),
}

impl Scene {
    async fn new(spec: Value) -> Self {
        Self::of(settled(spec).await)
    }

    fn of(platform: FakeKube) -> Self {
        let keep = json!({"metadata": {"name": "keep"}, "spec": {}});
        platform
            .world()
            .store("persistentvolumeclaims", "keep", keep);
        let now = Arc::new(Mutex::new(NOON.parse::<Timestamp>().unwrap()));
        let clock = Arc::clone(&now);
        let mut worker = Worker::new(platform.operator().context());
        worker.now = Box::new(move || *clock.lock().unwrap());
        Scene {
            platform,
            worker,
            now,
        }
    }

    fn pass(&self, minutes: i64) {
        let mut now = self.now.lock().unwrap();
        *now += SignedDuration::from_mins(minutes);
    }

    fn make(&self, kind: &str, name: &str, spec: Value) {
        let mut world = self.platform.world();
        let created = self.now.lock().unwrap().to_string();
        let object = json!({
            "apiVersion": "consulcluster.dev/v1alpha1", "kind": kind,
            "metadata": {"name": name, "creationTimestamp": created}, "spec": spec,
        });
        world.store(plural(kind), name, object);
    }

    /// Changes a field of a restore's source, which the API server only allows while the restore is pending.
    fn correct(&self, name: &str, field: &str, value: Value) {
        let mut world = self.platform.world();
        let restore = world.edit("consulrestores", name);
        assert_eq!(restore["status"]["phase"], "Pending");
        restore["spec"]["source"][field] = value;
        let generation = restore["metadata"]["generation"].as_i64().unwrap_or(1);
        restore["metadata"]["generation"] = json!(generation + 1);
    }

    fn get(&self, plural: &str, name: &str) -> Value {
        let world = self.platform.world();
        world.get(plural, name).cloned().unwrap_or(Value::Null)
    }

    fn names(&self, plural: &str) -> Vec<String> {
        let world = self.platform.world();
        let name = |object: &Value| object["metadata"]["name"].as_str().unwrap().to_owned();
        world.list(plural).map(name).collect()
    }

    /// The only Job.
    fn job(&self) -> Value {
        let names = self.names("jobs");
        assert_eq!(names.len(), 1, "{names:?}");
        self.get("jobs", &names[0])
    }

    fn arguments(&self) -> Vec<String> {
        let job = self.job();
        let args = job["spec"]["template"]["spec"]["containers"][0]["args"].clone();
        serde_json::from_value(args).unwrap()
    }

    /// Creates the pod of the only Job with that status.
    fn pod(&self, status: Value) {
        let job = self.job();
        let name = job["metadata"]["name"].as_str().unwrap().to_owned();
        let pod = json!({
            "metadata": {
                "name": format!("{name}-x"), "labels": {"job-name": name},
                "ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": job["metadata"]["uid"]}],
            },
            "spec": {"containers": []}, "status": status,
        });
        self.platform
            .world()
            .store("pods", &format!("{name}-x"), pod);
    }

    /// Completes the only Job.
    fn end(&self, end: &End<'_>) {
        let name = self.names("jobs")[0].clone();
        assert_ne!(
            self.job()["spec"]["suspend"],
            true,
            "a suspended Job cannot end"
        );
        let (kind, code, said) = match end {
            End::Saved(deleted) => {
                let report = json!({"Index": 42, "Size": 1000, "SHA256": "ab", "Deleted": deleted, "NotDeleted": []});
                ("Complete", 0, report.to_string())
            }
            End::Reported(report) => ("Complete", 0, report.to_string()),
            End::Said(why) => ("Failed", 1, (*why).to_owned()),
        };
        let ended = json!({"terminated": {"exitCode": code, "message": said}});
        self.pod(json!({"containerStatuses": [{"name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": ended}]}));
        let status = json!({"conditions": [{"type": kind, "status": "True"}]});
        self.platform.world().edit("jobs", &name)["status"] = status;
    }

    async fn snapshot(&self, name: &str) -> Value {
        let reconciled = self.worker.snapshot(PLACE.0, name).await;
        reconciled.unwrap_or_else(|error| panic!("{name}: {error}"));
        self.get("consulsnapshots", name)["status"].clone()
    }

    async fn restore(&self, name: &str) -> Value {
        let reconciled = self.worker.restore(PLACE.0, name).await;
        reconciled.unwrap_or_else(|error| panic!("{name}: {error}"));
        self.get("consulrestores", name)["status"].clone()
    }

    /// Creates a restore of this file in the claim, and lets its Job start.
    async fn start_restore(&self, name: &str, file: &str) {
        let source = json!({"destination": claim(), "file": file});
        let spec = json!({"cluster": "demo", "source": source});
        self.make("ConsulRestore", name, spec);
        for _ in 0..3 {
            self.restore(name).await;
        }
    }

    /// Creates the schedule, and completes its first snapshot.
    async fn start_series(&self) {
        self.make("ConsulSnapshotSchedule", "nightly", nightly(1));
        self.pass(60);
        self.schedule().await;
        self.take("nightly-20261123-130000", &End::Saved(&[])).await;
    }

    async fn schedule(&self) -> Value {
        self.worker.schedule(PLACE.0, "nightly").await.unwrap();
        self.get("consulsnapshotschedules", "nightly")["status"].clone()
    }

    /// Completes a snapshot of the schedule.
    async fn take(&self, name: &str, end: &End<'_>) -> Value {
        self.snapshot(name).await;
        self.end(end);
        let status = self.snapshot(name).await;
        self.snapshot(name).await;
        let mut world = self.platform.world();
        for job in world
            .list("jobs")
            .map(|job| job["metadata"]["name"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
        {
            // Failed Jobs are kept, so remove them here.
            world.remove("jobs", &job);
        }
        status
    }
}

fn plural(kind: &str) -> &'static str {
    match kind {
        "ConsulSnapshot" => "consulsnapshots",
        "ConsulRestore" => "consulrestores",
        _ => "consulsnapshotschedules",
    }
}

fn claim() -> Value {
    json!({"pvc": {"claimName": "keep", "path": "consul"}})
}

/// The spec of a ConsulSnapshot without encryption.
fn plain_snapshot(cluster: &str, destination: &Value) -> Value {
    json!({"cluster": cluster, "destination": destination, "encryption": {"disabled": true}})
}

fn bucket() -> Value {
    json!({"s3": {"bucket": "keep", "prefix": "consul", "endpoint": "https://minio:9000", "credentialsSecret": "keys", "caSecretRef": {"name": "ca"}}})
}

fn condition(status: &Value, name: &str) -> String {
    let all = status["conditions"].as_array().cloned().unwrap_or_default();
    let found = all.iter().find(|c| c["type"] == name);
    found.map_or_else(String::new, |c| {
        let text = |key: &str| c[key].as_str().unwrap().to_owned();
        format!("{} {}", text("status"), text("reason"))
    })
}

#[tokio::test]
async fn snapshot_runs_exactly_one_job_and_shows_the_result_in_its_status() {
    let scene = Scene::new(json!({"servers": 3})).await;
    scene.make("ConsulSnapshot", "now", plain_snapshot("demo", &claim()));
    let status = scene.snapshot("now").await;
    assert_eq!(status["phase"], "Running");
    let uid = scene.get("consulsnapshots", "now")["metadata"]["uid"].clone();
    let file = format!("now-{}.snap", &uid.as_str().unwrap()[..8]);
    assert_eq!(
        scene.arguments(),
        [
            "snapshot",
            "save",
            "-http-addr=https://demo.prod.svc:8501",
            "-report=/dev/termination-log",
            "-make-folders",
            &format!("/backup/consul/{file}"),
        ]
    );
    let job = scene.job();
    let pod = &job["spec"]["template"]["spec"];
    let volumes = pod["volumes"].as_array().unwrap();
    assert_eq!(volumes[0]["secret"]["secretName"], "demo-server-secure");
    assert_eq!(volumes[1]["persistentVolumeClaim"]["claimName"], "keep");
    // The token is passed by reference, so that only the Secret contains it.
    let env = pod["containers"][0]["env"].as_array().unwrap();
    let token = env.iter().find(|v| v["name"] == "CONSUL_HTTP_TOKEN");
    let token = token.unwrap();
    assert_eq!(token["valueFrom"]["secretKeyRef"]["key"], "operator.token");
    assert_eq!(pod["containers"][0]["image"], "agent:1");
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_eq!(job["metadata"]["ownerReferences"][0]["uid"], uid);

    // Another reconciliation creates no second Job.
    scene.snapshot("now").await;
    scene.job();
    scene.end(&End::Saved(&[]));
    let status = scene.snapshot("now").await;
    assert_eq!(
        (&status["phase"], &status["index"], &status["sha256"]),
        (&json!("Completed"), &json!(42), &json!("ab"))
    );
    assert_eq!(status["location"], format!("pvc://keep/consul/{file}"));
    assert_eq!(status["completionTime"], NOON);
    assert_eq!(condition(&status, "Ready"), "True Verified");
    let cluster = scene.get("consulclusters", "demo");
    assert_eq!(status["clusterID"], cluster["status"]["clusterID"]);
    assert_eq!(cluster["status"]["lastBackup"]["name"], "now");
    assert_eq!(cluster["status"]["lastBackup"]["time"], NOON);

    // The Job is deleted, and nothing else happens.
    scene.snapshot("now").await;
    assert_eq!(scene.names("jobs"), [""; 0]);
    let writes = scene.platform.world().writes.len();
    assert_eq!(scene.snapshot("now").await, status);
    assert_eq!(scene.platform.world().writes.len(), writes);
    assert!(
        scene
            .platform
            .world()
            .events
            .contains(&"SnapshotVerified".to_owned())
    );
}

#[tokio::test]
async fn only_the_snapshot_pod_reads_the_storage_credentials() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshot", "now", plain_snapshot("demo", &bucket()));
    let status = scene.snapshot("now").await;
    let arguments = scene.arguments();
    assert!(arguments.contains(&"-aws-s3-endpoint=https://minio:9000".to_owned()));
    let last = arguments.last().unwrap();
    assert!(last.starts_with("s3://keep/consul/now-"), "{last}");
    assert_eq!(status["location"], *last);
    let job = scene.job();
    assert_eq!(
        job["spec"]["template"]["spec"]["serviceAccountName"],
        "demo"
    );
    let env = job["spec"]["template"]["spec"]["containers"][0]["env"].to_string();
    for wanted in [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "\"name\":\"keys\"",
        "SSL_CERT_FILE",
    ] {
        assert!(env.contains(wanted), "{wanted}: {env}");
    }

    // The message of the platform names the missing Secret.
    let waiting = json!({"waiting": {"reason": "CreateContainerConfigError", "message": "secret \"keys\" not found"}});
    scene.pod(json!({"containerStatuses": [{"name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": waiting}]}));
    let status = scene.snapshot("now").await;
    assert_eq!(status["phase"], "Running");
    assert_eq!(
        status["message"],
        "CreateContainerConfigError: secret \"keys\" not found"
    );
    assert_eq!(condition(&status, "Reconciling"), "True PodProblem");

    let why = "Error writing snapshot file: there is no bucket \"keep\" at https://minio:9000: create it, or name another one";
    scene.end(&End::Said(why));
    let status = scene.snapshot("now").await;
    assert_eq!(
        (&status["phase"], &status["message"]),
        (&json!("Failed"), &json!(why))
    );
    assert_eq!(condition(&status, "Stalled"), "True Failed");
    assert!(scene.get("consulclusters", "demo")["status"]["lastBackup"].is_null());
    // The failed Job remains for its log.
    scene.snapshot("now").await;
    scene.job();
}

fn bucket_for_a_role() -> Value {
    json!({"s3": {"bucket": "keep", "serviceAccountName": "backups"}})
}

/// Checks that the pod of the only Job gets its credentials through its ServiceAccount, and deletes the Job.
fn check_role(scene: &Scene) {
    let job = scene.job();
    let pod = &job["spec"]["template"]["spec"];
    assert_eq!(pod["serviceAccountName"], "backups");
    assert_eq!(pod["automountServiceAccountToken"], false);
    let env = pod["containers"][0]["env"].to_string();
    assert!(!env.contains("AWS_"), "{env}");
    let name = scene.names("jobs")[0].clone();
    scene.platform.world().remove("jobs", &name);
}

#[tokio::test]
async fn snapshot_restore_and_schedule_jobs_use_the_service_account_set_for_the_bucket() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let spec = plain_snapshot("demo", &bucket_for_a_role());
    scene.make("ConsulSnapshot", "now", spec);
    scene.snapshot("now").await;
    // Without the ServiceAccount, Kubernetes creates no pod, so the operator has to report the cause itself.
    let status = scene.snapshot("now").await;
    assert_eq!(
        status["message"],
        "there is no ServiceAccount \"backups\" in this namespace: create it"
    );
    assert_eq!(condition(&status, "Reconciling"), "True PodProblem");
    let account =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "backups"}});
    scene
        .platform
        .world()
        .store("serviceaccounts", "backups", account);
    let status = scene.snapshot("now").await;
    assert_eq!(status["message"], "taking the snapshot");
    scene.end(&End::Saved(&[]));
    scene.snapshot("now").await;
    check_role(&scene);

    // A restore uses the same ServiceAccount, whether it names the snapshot or its file.
    for (name, source) in [
        ("by-name", json!({"snapshot": "now"})),
        (
            "by-file",
            json!({"destination": bucket_for_a_role(), "file": "x.snap"}),
        ),
    ] {
        let spec = json!({"cluster": "demo", "source": source});
        scene.make("ConsulRestore", name, spec);
        scene.restore(name).await;
        check_role(&scene);
    }

    let mut spec = nightly(2);
    spec["destination"] = bucket_for_a_role();
    scene.make("ConsulSnapshotSchedule", "nightly", spec);
    scene.pass(60);
    scene.schedule().await;
    scene.snapshot("nightly-20261123-130000").await;
    check_role(&scene);
}

#[tokio::test]
async fn a_new_cluster_is_restored_with_the_service_account_of_the_bucket() {
    let from = json!({"destination": bucket_for_a_role(), "file": "x.snap"});
    let scene = Scene::new(json!({"servers": 1, "restoreFrom": from})).await;
    let name = scene.names("consulrestores")[0].clone();
    let status = scene.restore(&name).await;
    assert_eq!(condition(&status, "Reconciling"), "True SourceNotFound");
    let account = json!({"metadata": {"name": "backups"}});
    scene
        .platform
        .world()
        .store("serviceaccounts", "backups", account);
    scene.restore(&name).await;
    check_role(&scene);
}

#[tokio::test]
async fn a_snapshot_waits_for_a_missing_or_unavailable_cluster() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make(
        "ConsulSnapshot",
        "other",
        plain_snapshot("nobody", &claim()),
    );
    let status = scene.snapshot("other").await;
    assert_eq!(status["phase"], "Pending");
    assert_eq!(
        status["message"],
        "there is no ConsulCluster \"nobody\" in this namespace"
    );
    let stored = scene.get("consulclusters", "demo")["status"].clone();
    let mut gone = stored.clone();
    for condition in gone["conditions"].as_array_mut().unwrap() {
        if condition["type"] == "Available" {
            condition["status"] = json!("False");
        }
    }
    scene.platform.world().edit("consulclusters", "demo")["status"] = gone;
    scene.make("ConsulSnapshot", "now", plain_snapshot("demo", &claim()));
    let status = scene.snapshot("now").await;
    assert_eq!(condition(&status, "Reconciling"), "True ClusterUnavailable");
    assert_eq!(scene.names("jobs"), [""; 0]);
    scene.platform.world().edit("consulclusters", "demo")["status"] = stored;
    assert_eq!(scene.snapshot("now").await["phase"], "Running");
}

/// The snapshot's Job would otherwise connect to the pods of another application.
#[tokio::test]
async fn a_snapshot_waits_while_the_service_has_another_owner() {
    let platform = FakeKube::new(json!({"servers": 1}));
    let service = json!({"metadata": {"name": "demo", "labels": {"app": "shop"}}});
    platform.world().store("services", "demo", service);
    let operator = platform.operator();
    assert!(platform.settle(&operator).await, "{}", platform.why());
    let scene = Scene::of(platform);
    let spec = plain_snapshot("demo", &claim());
    scene.make("ConsulSnapshot", "now", spec);
    let status = scene.snapshot("now").await;
    assert_eq!(condition(&status, "Reconciling"), "True ServiceForeign");
    assert_eq!(scene.names("jobs"), [""; 0]);
    scene.platform.world().remove("services", "demo");
    assert!(scene.platform.settle(&operator).await);
    assert_eq!(scene.snapshot("now").await["phase"], "Running");
}

#[tokio::test]
async fn a_snapshot_waits_only_if_the_main_service_has_another_owner() {
    for (name, wanted) in [("demo", "Pending"), ("demo-server", "Running")] {
        let scene = Scene::new(json!({"servers": 1})).await;
        let service = json!({"metadata": {"name": name, "labels": {"app": "shop"}}});
        scene.platform.world().remove("services", name);
        scene.platform.world().store("services", name, service);
        let spec = plain_snapshot("demo", &claim());
        scene.make("ConsulSnapshot", "now", spec);
        assert_eq!(scene.snapshot("now").await["phase"], wanted, "{name}");
    }
}

/// A policy forbids deleting one snapshot, and another one cannot be parsed.
#[tokio::test]
async fn a_snapshot_that_cannot_be_deleted_or_read_does_not_stop_its_schedule() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshotSchedule", "nightly", nightly(1));
    let take = async || {
        scene.pass(60);
        scene.schedule().await;
        let names = scene.names("consulsnapshots");
        let latest = names.iter().filter(|n| n.starts_with("nightly")).max();
        let latest = latest.unwrap().clone();
        scene.snapshot(&latest).await;
        let told: Vec<String> = scene
            .arguments()
            .iter()
            .filter_map(|arg| arg.strip_prefix("-delete=").map(str::to_owned))
            .collect();
        let status = scene.take(&latest, &End::Saved(&told)).await;
        assert_eq!(status["phase"], "Completed", "{latest}");
        latest
    };
    let first = take().await;
    {
        let mut world = scene.platform.world();
        let mut newer = world.get("consulsnapshots", &first).unwrap().clone();
        newer["metadata"]["name"] = json!("newer");
        newer["status"]["phase"] = json!("Paused");
        world.store("consulsnapshots", "newer", newer);
        world.kept = first.clone();
    }
    let second = take().await;
    let left = scene.names("consulsnapshots");
    assert_eq!(left, ["newer", &first, &second]);
    // The next snapshot deletes the leftover one.
    scene.platform.world().kept.clear();
    let third = take().await;
    assert_eq!(scene.names("consulsnapshots"), ["newer", &third]);
}

fn nightly(count: i64) -> Value {
    json!({"cluster": "demo", "schedule": "0 * * * *", "destination": claim(), "retention": {"count": count}})
}

#[tokio::test]
async fn a_schedule_takes_only_one_snapshot_after_missing_several_runs() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshotSchedule", "nightly", nightly(2));
    let status = scene.schedule().await;
    assert_eq!(status["nextTime"], "2026-11-23T13:00:00Z");
    assert_eq!(scene.names("consulsnapshots"), [""; 0]);

    // After five hours without an operator there is one snapshot, for the latest time.
    scene.pass(5 * 60 + 10);
    let status = scene.schedule().await;
    let first = "nightly-20261123-170000";
    assert_eq!(scene.names("consulsnapshots"), [first]);
    assert_eq!(status["lastScheduleTime"], "2026-11-23T17:00:00Z");
    assert_eq!(scene.schedule().await["active"], first);
    scene.snapshot(first).await;

    // The next snapshot waits for a slow one.
    scene.pass(60);
    scene.schedule().await;
    assert_eq!(scene.names("consulsnapshots"), [first]);
    scene.end(&End::Saved(&[]));
    scene.snapshot(first).await;
    scene.snapshot(first).await;
    scene.schedule().await;
    let second = "nightly-20261123-180000";
    assert_eq!(scene.names("consulsnapshots"), [first, second]);

    // An operator that crashes before it writes the status creates no second snapshot.
    scene
        .platform
        .world()
        .edit("consulsnapshotschedules", "nightly")["status"] = Value::Null;
    scene.schedule().await;
    assert_eq!(scene.names("consulsnapshots"), [first, second]);
}

#[tokio::test]
async fn snapshots_wait_until_a_hibernated_cluster_wakes() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshotSchedule", "nightly", nightly(2));
    let operator = scene.platform.operator();
    assert!(scene.platform.hibernate(&operator).await);
    scene.pass(5 * 60);
    let status = scene.schedule().await;
    assert_eq!(condition(&status, "Ready"), "True ClusterHibernated");
    let message = status["message"].as_str().unwrap();
    assert!(message.contains("\"demo\" is hibernated"), "{message}");
    assert_eq!(scene.names("consulsnapshots"), [""; 0]);
    let spec = plain_snapshot("demo", &claim());
    scene.make("ConsulSnapshot", "now", spec);
    let status = scene.snapshot("now").await;
    assert_eq!(condition(&status, "Reconciling"), "True ClusterHibernated");
    assert_eq!(scene.names("jobs"), [""; 0]);
    scene.platform.world().change("hibernate", json!(false));
    assert!(scene.platform.settle(&operator).await);
    assert_eq!(scene.snapshot("now").await["phase"], "Running");
    // One snapshot for all times that were skipped.
    scene.schedule().await;
    assert_eq!(scene.names("consulsnapshots").len(), 2);
}

#[tokio::test]
async fn expired_snapshots_are_deleted_after_a_newer_one_is_verified() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshotSchedule", "nightly", nightly(2));
    scene.make(
        "ConsulSnapshot",
        "by-hand",
        plain_snapshot("demo", &claim()),
    );
    scene.take("by-hand", &End::Saved(&[])).await;
    let mut made = Vec::new();
    for _ in 0..3 {
        scene.pass(60);
        scene.schedule().await;
        let names = scene.names("consulsnapshots");
        let latest = names.iter().filter(|n| n.starts_with("nightly")).max();
        let latest = latest.unwrap().clone();
        scene.snapshot(&latest).await;
        let told: Vec<String> = scene
            .arguments()
            .iter()
            .filter_map(|arg| arg.strip_prefix("-delete=").map(str::to_owned))
            .collect();
        scene.take(&latest, &End::Saved(&told)).await;
        made.push((latest, told));
    }

    assert!(made[0].1.is_empty() && made[1].1.is_empty(), "{made:?}");
    // When the third one is verified, the first one and its file are deleted.
    assert_eq!(made[2].1.len(), 1);
    assert!(made[2].1[0].contains(&made[0].0), "{made:?}");
    let left = scene.names("consulsnapshots");
    assert_eq!(left, ["by-hand", &made[1].0, &made[2].0]);

    // Failed snapshots never cause deletions.
    for stalled in ["False LastFailed", "True LastFailed"] {
        scene.pass(60);
        scene.schedule().await;
        let latest = scene.names("consulsnapshots").pop().unwrap();
        scene.take(&latest, &End::Said("no")).await;
        assert_eq!(condition(&scene.schedule().await, "Stalled"), stalled);
    }
    let status = scene.schedule().await;
    assert_eq!(
        (&status["kept"], &status["failures"]),
        (&json!(2), &json!(2))
    );
    assert_eq!(condition(&status, "Stalled"), "True LastFailed");
    assert_eq!(status["lastSuccess"], made[2].0);
    assert!(scene.names("consulsnapshots").contains(&made[1].0));
}

#[tokio::test]
async fn an_invalid_cron_expression_is_reported() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let mut spec = nightly(2);
    spec["schedule"] = json!("61 * * * *");
    scene.make("ConsulSnapshotSchedule", "nightly", spec);
    let status = scene.schedule().await;
    assert_eq!(condition(&status, "Stalled"), "True InvalidSchedule");
    let message = status["message"].as_str().unwrap();
    assert!(
        message.contains("\"61 * * * *\"")
            && message.contains("is not a cron expression: ")
            && !message.contains('\n'),
        "{message}"
    );
}

#[tokio::test]
async fn snapshots_that_cannot_start_neither_block_their_schedule_nor_pile_up() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let spec = json!({"cluster": "misspelt", "schedule": "0 * * * *", "destination": claim()});
    scene.make("ConsulSnapshotSchedule", "nightly", spec);
    for _ in 0..15 {
        scene.pass(61);
        scene.schedule().await;
        let name = scene.names("consulsnapshots").pop().unwrap();
        let created = json!(scene.now.lock().unwrap().to_string());
        scene.platform.world().edit("consulsnapshots", &name)["metadata"]["creationTimestamp"] =
            created;
        assert_eq!(scene.snapshot(&name).await["phase"], "Pending");
        scene.pass(61);
        assert_eq!(
            condition(&scene.snapshot(&name).await, "Stalled"),
            "True ClusterNotFound"
        );
    }
    assert_eq!(scene.names("consulsnapshots").len(), 11);
}

#[tokio::test]
async fn snapshot_job_gets_the_settings_of_spec_jobs_and_finishes_despite_a_running_sidecar() {
    let jobs = json!({
        "annotations": {"sidecar.istio.io/inject": "false"},
        "env": [{"name": "HTTPS_PROXY", "value": "http://proxy:3128"}],
        "resources": {"limits": {"memory": "99Mi"}},
    });
    let scene = Scene::new(json!({"servers": 1, "jobs": jobs})).await;
    let report = json!({"Index": 42, "Size": 1, "SHA256": "ab", "Deleted": [], "NotDeleted": []});
    for (name, code, message, wanted) in [
        ("good", 0, report.to_string(), "verified"),
        ("bad", 1, "no".to_owned(), "an attempt failed"),
    ] {
        scene.make("ConsulSnapshot", name, plain_snapshot("demo", &claim()));
        scene.snapshot(name).await;
        let template = &scene.job()["spec"]["template"];
        let agent = &template["spec"]["containers"][0];
        assert_eq!(template["metadata"]["annotations"], jobs["annotations"]);
        assert_eq!(agent["resources"], jobs["resources"]);
        assert!(agent["env"].as_array().unwrap().contains(&jobs["env"][0]));
        let container = |name, state| json!({"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        scene.pod(json!({"containerStatuses": [
            container("proxy", json!({"running": {}})),
            container("agent", json!({"terminated": {"exitCode": code, "message": message}})),
        ]}));
        let said = scene.snapshot(name).await["message"].to_string();
        assert!(said.contains(wanted), "{said}");
        scene.snapshot(name).await;
    }
}

#[tokio::test]
async fn refused_snapshots_and_jobs_are_reported_and_count_as_schedule_failures() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshotSchedule", "nightly", nightly(2));
    scene.pass(60);
    scene.platform.world().forbidden = "consulsnapshots";
    let status = scene.schedule().await;
    assert_eq!(condition(&status, "Reconciling"), "True SnapshotRefused");
    scene.pass(10);
    let status = scene.schedule().await;
    assert_eq!(condition(&status, "Stalled"), "True SnapshotRefused");
    assert_eq!(status["failures"], 1);

    scene.platform.world().forbidden = "jobs";
    scene.schedule().await;
    let name = "nightly-20261123-130000";
    scene.platform.world().edit("consulsnapshots", name)["metadata"]["creationTimestamp"] =
        json!("2026-11-23T13:00:00Z");
    assert_eq!(
        condition(&scene.snapshot(name).await, "Reconciling"),
        "True JobRefused"
    );
    scene.pass(61);
    scene.snapshot(name).await;
    assert_eq!(scene.schedule().await["failures"], 1);

    let source = json!({"destination": claim(), "file": "x.snap"});
    scene.make(
        "ConsulRestore",
        "back",
        json!({"cluster": "demo", "source": source}),
    );
    assert_eq!(
        condition(&scene.restore("back").await, "Reconciling"),
        "True JobRefused"
    );
    scene.pass(10);
    let status = scene.restore("back").await;
    assert_eq!(condition(&status, "Stalled"), "True JobRefused");

    scene.platform.world().forbidden = "";
    let status = scene.restore("back").await;
    assert_eq!(condition(&status, "Stalled"), "False JobCreated");
}

#[tokio::test]
async fn a_snapshot_keeps_its_file_name_after_its_status_is_lost() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshot", "now", plain_snapshot("demo", &claim()));
    let first = scene.snapshot("now").await;
    scene.platform.world().edit("consulsnapshots", "now")["status"] = Value::Null;
    let last = scene.take("now", &End::Saved(&[])).await;
    for field in ["file", "location", "clusterID"] {
        assert_eq!(last[field], first[field], "{field}");
    }
}

#[tokio::test]
async fn an_oom_killed_snapshot_pod_is_reported() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.make("ConsulSnapshot", "now", plain_snapshot("demo", &claim()));
    scene.snapshot("now").await;
    let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
    scene.pod(json!({"containerStatuses": [{"name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": killed}]}));
    let message = scene.snapshot("now").await["message"].to_string();
    assert!(message.contains("OOMKilled"), "{message}");
}

#[tokio::test]
async fn snapshots_wait_for_the_initial_restore_and_expire_none_after_its_failure() {
    let scene = Scene::new(json!({"servers": 1})).await;
    scene.start_series().await;
    scene
        .platform
        .world()
        .change("restoreFrom", json!({"snapshot": "misspelt"}));
    scene.pass(60);
    scene.schedule().await;
    let name = "nightly-20261123-140000";
    scene.platform.world().edit("consulsnapshots", name)["metadata"]["creationTimestamp"] =
        json!("2026-11-23T14:00:00Z");
    scene.make(
        "ConsulSnapshot",
        "by-hand",
        plain_snapshot("demo", &claim()),
    );
    for name in [name, "by-hand"] {
        let status = scene.snapshot(name).await;
        assert_eq!(condition(&status, "Reconciling"), "True ClusterRestoring");
    }
    assert_eq!(scene.names("jobs"), [""; 0]);

    // Release 0.7.0 gave a restore up, and its cluster serves applications.
    scene.platform.world().edit("consulclusters", "demo")["status"]["restored"] =
        json!({"phase": "Failed"});
    assert_eq!(scene.snapshot(name).await["phase"], "Running");
    assert!(!scene.arguments().concat().contains("-delete="));
}

#[tokio::test]
async fn a_job_that_is_suspended_or_on_a_lost_node_does_not_block_its_schedule() {
    let scene = Scene::new(json!({"servers": 1})).await;
    let spec = json!({"cluster": "demo", "schedule": "0 * * * *", "destination": claim()});
    scene.make("ConsulSnapshotSchedule", "nightly", spec);
    scene.pass(60);
    let late = json!([{"type": "FailureTarget", "status": "True", "reason": "DeadlineExceeded"}]);
    for (part, field, value, jobs_left) in [
        ("spec", "suspend", json!(true), 0),
        ("status", "conditions", late, 1),
    ] {
        scene.schedule().await;
        let name = scene.names("consulsnapshots").pop().unwrap();
        scene.snapshot(&name).await;
        let job = scene.names("jobs").pop().unwrap();
        scene.platform.world().edit("jobs", &job)[part][field] = value;
        scene.pass(61);
        scene.snapshot(&name).await;
        assert_eq!(scene.snapshot(&name).await["phase"], "Failed", "{field}");
        assert_eq!(scene.names("jobs").len(), jobs_left);
    }
    assert_eq!(scene.schedule().await["failures"], 2);
    assert_eq!(scene.names("consulsnapshots").len(), 3);
}

#[tokio::test]
async fn a_snapshot_job_uses_kms_encryption_and_the_cluster_pod_settings() {
    let common = json!({"labels": {"team": "a"}});
    let scene = Scene::new(
        json!({"servers": 1, "commonMetadata": common, "podSecurityContext": {"runAsUser": 1000}}),
    )
    .await;
    let mut destination = bucket();
    destination["s3"]["serverSideEncryption"] = json!("aws:kms");
    destination["s3"]["kmsKeyID"] = json!("alias/a");
    scene.make(
        "ConsulSnapshot",
        "now",
        plain_snapshot("demo", &destination),
    );
    scene.snapshot("now").await;

    assert!(
        scene
            .arguments()
            .join(" ")
            .contains("-aws-s3-enable-kms -aws-s3-kms-key=alias/a")
    );
    let job = scene.job();
    let pod = &job["spec"]["template"];
    assert_eq!(job["metadata"]["labels"]["team"], "a");
    assert_eq!(pod["metadata"]["labels"]["team"], "a");
    assert_eq!(pod["spec"]["securityContext"]["runAsUser"], 1000);
}
