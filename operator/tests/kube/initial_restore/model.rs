//! Runs the restore controller and its Jobs beside a cluster with `spec.restoreFrom`, and checks that applications reach the
//! cluster only after its last restore.

use std::collections::BTreeMap;

use operator::controller::backup::Worker;
use serde_json::{Value, json};

use crate::fake_kube::{Cut, FakeKube, PLACE, World};

/// A file that the destination has.
pub(crate) const RIGHT: &str = "right.snap";
/// A file that the destination lacks.
pub(crate) const WRONG: &str = "wrong.snap";

/// Part of the message for a server that had data when it started.
pub(crate) const REUSED: &str = "already had the data";

/// The Services that applications use.
const SERVICES: [&str; 3] = ["demo", "demo-dns", "demo-client-agent"];

/// Turns until the garbage collector deletes the Job of a deleted ConsulRestore. The Job runs on meanwhile.
const COLLECTION_TURNS: usize = 3;

pub(crate) struct Restores {
    platform: FakeKube,
    worker: Worker,
    /// The progress of each Job, by its name.
    jobs: BTreeMap<String, Progress>,
    /// Turns that a Job needs.
    pub(crate) job_turns: usize,
    /// Number of further Jobs whose pod is killed.
    pub(crate) interruptions: usize,
    /// Number of Jobs that have restored the snapshot.
    pub(crate) count: usize,
    /// Whether a person has accepted the cluster without a restore.
    is_skipped: bool,
    /// Whether applications could have written.
    pub(crate) has_served: bool,
}

#[derive(Default)]
struct Progress {
    turns: usize,
    turns_without_owner: usize,
    /// The pod of a Job that has ended.
    pod: Option<Value>,
}

/// The value of `spec.restoreFrom` for this file.
pub(crate) fn source(file: &str) -> Value {
    json!({"destination": {"s3": {"bucket": "keep"}}, "file": file})
}

/// Names of all objects of a kind.
pub(crate) fn names(world: &World, plural: &str) -> Vec<String> {
    let name = |object: &Value| object["metadata"]["name"].as_str().unwrap().to_owned();
    world.list(plural).map(name).collect()
}

/// Whether a Service selects any pod.
pub(crate) fn has_endpoints(world: &World, service: &str) -> bool {
    let Some(service) = world.get("services", service) else {
        return false;
    };
    let selector = service["spec"]["selector"].as_object().unwrap();
    world.list("pods").any(|pod| {
        let labels = &pod["metadata"]["labels"];
        selector.iter().all(|(key, value)| labels[key] == *value)
    })
}

/// Deletes the resource, and creates it again with this `restoreFrom`.
pub(crate) fn recreate(world: &mut World, from: Value) {
    let mut spec = world.cluster()["spec"].clone();
    spec["restoreFrom"] = from;
    world.delete_cluster();
    world.make_cluster(spec);
}

impl Restores {
    pub(crate) fn new(platform: &FakeKube) -> Self {
        let clock = platform.clone();
        let mut worker = Worker::new(platform.operator().context());
        worker.now = Box::new(move || clock.world().now);
        Restores {
            platform: platform.clone(),
            worker,
            jobs: BTreeMap::new(),
            job_turns: 2,
            interruptions: 0,
            count: 0,
            is_skipped: false,
            has_served: false,
        }
    }

    /// One turn of the restore controller and of the Jobs. Panics if a rule is broken.
    pub(crate) async fn turn(&mut self) {
        self.check();
        self.reconcile().await;
        self.turn_jobs();
    }

    /// Accepts the cluster as it is, with the command in the condition `Stalled`.
    pub(crate) fn skip(&mut self) {
        let mut world = self.platform.world();
        let advice = world.condition("Stalled");
        let (_, command) = advice.split_once("annotate --overwrite ").unwrap();
        let annotation = command.split([' ', ';']).nth(2).unwrap();
        let (key, value) = annotation.split_once('=').unwrap();
        world.edit("consulclusters", PLACE.1)["metadata"]["annotations"][key] = json!(value);
        self.is_skipped = true;
    }

    fn check(&mut self) {
        let world = self.platform.world();
        let has_clients = world.list("daemonsets").next().is_some()
            || world.get("pods", "demo-client-0").is_some();
        let serves = has_clients || SERVICES.iter().any(|name| has_endpoints(&world, name));
        let is_ready = world.condition("Ready").starts_with("True");

        let is_owed = self.count == 0 && !self.is_skipped;
        assert!(!(is_owed && is_ready), "Ready before the restore");
        assert!(!(is_owed && serves), "reachable before the restore");
        assert!(
            !is_ready || self.has_served || serves,
            "Ready, but not reachable"
        );
        if serves
            && !self.has_served
            && world.cluster()["spec"]["acl"]["enabled"] != false
            && let Some(token) = world.secret("demo-security", "agent.token")
        {
            assert!(world.consul.has_token(&token), "reachable without tokens");
        }
        self.has_served |= serves;
    }

    /// Reconciles each ConsulRestore. The pods of the Jobs exist only meanwhile, because the fake takes other pods for agents.
    async fn reconcile(&mut self) {
        let pods = self.jobs.iter();
        let pods: Vec<_> = pods
            .filter_map(|(name, job)| Some((name, job.pod.clone()?)))
            .collect();
        let (restores, kept_cut) = {
            let mut world = self.platform.world();
            for (name, pod) in &pods {
                world.store("pods", name, pod.clone());
            }
            // Only a round of the cluster's controller can end or park an operator.
            let needs_round = |(_, cut): &mut (usize, Cut)| {
                matches!(cut, Cut::DiesBefore | Cut::DiesAfter | Cut::Parked)
            };
            (
                names(&world, "consulrestores"),
                world.cut.take_if(needs_round),
            )
        };

        for name in restores {
            // The next turn retries after a failure.
            let _ = self.worker.restore(PLACE.0, &name).await;
        }

        let mut world = self.platform.world();
        world.cut = world.cut.or(kept_cut);
        for (name, _) in pods {
            world.remove("pods", name);
        }
    }

    fn turn_jobs(&mut self) {
        let platform = self.platform.clone();
        let mut world = platform.world();
        let is_restore =
            |job: &&Value| job["metadata"]["labels"]["consulcluster.dev/job"] == "restore";
        let jobs: Vec<Value> = world.list("jobs").filter(is_restore).cloned().collect();
        let runs = |job: &Value| job["spec"]["suspend"] == false && job["status"].is_null();
        let running = jobs.iter().filter(|job| runs(job)).count();
        assert!(running <= 1, "two restores run at once");
        self.jobs
            .retain(|name, _| world.get("jobs", name).is_some());

        for job in &jobs {
            let name = job["metadata"]["name"].as_str().unwrap();
            let progress = self.jobs.entry(name.to_owned()).or_default();
            let owner = &job["metadata"]["ownerReferences"][0]["uid"];
            let is_owner = |restore: &Value| restore["metadata"]["uid"] == *owner;
            if !owner.is_null() && !world.list("consulrestores").any(is_owner) {
                progress.turns_without_owner += 1;
            }
            progress.turns += usize::from(runs(job));

            if progress.turns_without_owner > COLLECTION_TURNS {
                world.remove("jobs", name);
            } else if runs(job) && progress.turns >= self.job_turns {
                let result = self.restore(&mut world, job);
                self.end(&mut world, job, result);
            }
        }
    }

    /// What the agent of a Job does. Returns its termination message.
    fn restore(&mut self, world: &mut World, job: &Value) -> Result<String, String> {
        let unchanged = |error: &str| Err(json!({"Unchanged": true, "Error": error}).to_string());
        let args = job["spec"]["template"]["spec"]["containers"][0]["args"].to_string();
        let (start, _) = args.split_once(".prod.svc").unwrap();
        let service = start.rsplit(['/', '=']).next().unwrap();
        if args.contains(WRONG) {
            return unchanged("there is no file wrong.snap");
        }
        if !has_endpoints(world, service) {
            return unchanged("connection refused");
        }
        if self.interruptions > 0 {
            self.interruptions -= 1;
            return Err("killed".to_owned());
        }

        assert!(!self.has_served, "restored over the writes of applications");
        self.count += 1;
        world.consul.forget_acls();
        let taken = "2026-01-01T00:00:00Z";
        Ok(json!({"Index": 42, "SHA256": "ab", "File": RIGHT, "Taken": taken}).to_string())
    }

    fn end(&mut self, world: &mut World, job: &Value, result: Result<String, String>) {
        let name = job["metadata"]["name"].as_str().unwrap();
        let (kind, code, message) = match result {
            Ok(message) => ("Complete", 0, message),
            Err(message) => ("Failed", 1, message),
        };
        let ended = json!({"type": kind, "status": "True", "lastTransitionTime": world.now});
        world.edit("jobs", name)["status"] = json!({"conditions": [ended]});

        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": job["metadata"]["uid"]});
        let state = json!({"terminated": {"exitCode": code, "message": message}});
        let agent = json!({"name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        self.jobs.get_mut(name).unwrap().pod = Some(json!({
            "metadata": {"name": name, "labels": {"job-name": name}, "ownerReferences": [owner]},
            "spec": {"containers": []},
            "status": {"containerStatuses": [agent]},
        }));
    }
}
