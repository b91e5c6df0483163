//! A Kubernetes cluster in memory: an API server and, one turn at a time, the StatefulSet
//! controller, the kubelets with the agents of `fake`, and the disruption budget. The real operator
//! connects to it over HTTP, and a test can interrupt any request.

mod api;
mod autoscaler;
mod balancers;
mod config;
mod consul;
mod controllers;
mod daemon_set;
mod faults;
mod flaws;
mod jobs;
mod kubelet;
mod nodes;
mod objects;
mod outages;
mod resize;
mod revisions;
mod running;
mod scheduler;
mod security;
mod services;
mod volumes;
#[allow(dead_code, reason = "only the target `lifecycle` runs watches")]
pub(crate) mod watches;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use operator::controller::{Metrics, Options, Worker};
use operator::driver::kube::agents::{Agents, Reach, Target};
use operator::plan::Step;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::fake::{self, Fake};
pub(crate) use api::merge;
pub(crate) use autoscaler::Autoscaler;
pub(crate) use config::{BAD_LEVEL, NEW_KEY, OLD_IMAGE, READ_ONLY, SERVER_KEY, TYPO};
pub(crate) use daemon_set::Node;
use faults::Fate;
pub(crate) use faults::{CUTS, Cut, STALE_TURNS_MAX};
pub(crate) use flaws::{Flaw, LAST_WORDS, MANY_CPUS, SPARE_POOL};
use objects::Object;
pub(crate) use objects::Objects;
pub(crate) use outages::Outage;
pub(crate) use resize::Resizing;
pub(crate) use revisions::{Admission, BANNED, MISSING};
pub(crate) use running::Operator;

/// An image whose servers write a format that other images do not know.
pub(crate) const NEXT_RELEASE: &str = "agent:next";

/// Namespace and name of the cluster.
pub(crate) const PLACE: (&str, &str) = ("prod", "demo");

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) objects: Objects,
    pub(crate) agents: Fake,
    /// The clock of Kubernetes and the operator. The stop lock uses the real one.
    pub(crate) now: Timestamp,
    /// The containers of each agent's pod, by its name.
    sandboxes: BTreeMap<String, kubelet::Sandbox>,
    pub(crate) nodes: nodes::Nodes,
    /// `FailedCreate` Events, by the UID of the workload and their message.
    failed_creates: BTreeMap<(String, String), Value>,
    /// When each outage ends.
    outages: BTreeMap<Outage, Timestamp>,
    /// Whether the next leader transfer fails.
    pub(crate) fails_next_transfer: bool,
    /// Time that an agent needs to load its state.
    pub(crate) load_seconds: i64,
    /// If set, a webhook adds a readiness gate to new agent pods. The gate opens this long after the containers are ready.
    pub(crate) gate_seconds: Option<i64>,
    /// Whether there is a node that fits every pod.
    pub(crate) has_spare_node: bool,
    /// Whether the nodes lack room for the pod of a Job.
    pub(crate) nodes_are_full: bool,
    /// Write requests, as `METHOD plural/name`.
    pub(crate) writes: Vec<String>,
    /// The kind of each write request, without numbers, and the step that made it. Includes lost requests.
    pub(crate) requests: Vec<String>,
    /// Number of reads.
    pub(crate) reads: usize,
    /// Reasons of the Events in order.
    pub(crate) events: Vec<String>,
    /// The fault, and the number of writes before it.
    pub(crate) cut: Option<(usize, Cut)>,
    /// Whether the current operator ended during a request.
    died: bool,
    /// Whether a request is waiting for the gate.
    parked: bool,
    /// Age of the state that reads return, in turns.
    pub(crate) stale: usize,
    /// The value of `stale` for the next reconcile.
    stale_next: usize,
    history: VecDeque<Objects>,
    /// Turns until the kubelet acts on the deletion of a pod. Until then it also restarts its container.
    pub(crate) kubelet_delay: usize,
    /// The remaining turns of `kubelet_delay`, by pod.
    deletions: BTreeMap<String, usize>,
    /// Whether the kubelets report a ready pod in the same turn.
    pub(crate) probes_at_once: bool,
    /// Turns for which an agent stays after its leave, by the UID of its pod.
    lingering: BTreeMap<String, usize>,
    /// Whether agents join by themselves.
    pub(crate) retry_join: bool,
    /// UIDs of the pods whose certificate has expired.
    pub(crate) expired: BTreeSet<String>,
    /// Ready and desired pods of the DaemonSet, unless `daemon_set` has nodes.
    pub(crate) node_agents: (u32, u32),
    /// The nodes and the controller of the DaemonSet.
    pub(crate) daemon_set: daemon_set::Controller,
    /// An image that cannot be pulled.
    pub(crate) bad_image: String,
    /// Exit code and termination message of the check, for images that are not an ordinary agent.
    pub(crate) check_results: BTreeMap<String, (i32, String)>,
    /// Images whose check has ended.
    pub(crate) checked: BTreeSet<String>,
    /// Exit code and report of a pod that copies data. The pod keeps running while this is None.
    pub(crate) copy_result: Option<(i32, String)>,
    /// Number of copies that were completed.
    pub(crate) copied: usize,
    /// Whether pods must not choose their user, as on OpenShift.
    pub(crate) is_openshift: bool,
    /// Whether a StatefulSet's `currentRevision` also advances under `OnDelete`, as since Kubernetes 1.37.
    pub(crate) advances_on_delete: bool,
    pub(crate) admission: Admission,
    /// A path that agents answer with this status.
    pub(crate) refused_path: Option<(&'static str, http::StatusCode)>,
    /// Whether a command of the plugin runs, which may delete a volume.
    pub(crate) plugin_runs: bool,
    /// Templates that the StatefulSets have had, by their hash.
    revisions: BTreeMap<String, Value>,
    /// Labels and annotations of the pods that were last applied, by StatefulSet.
    applied: BTreeMap<String, Value>,
    /// Whether the StorageClass has `allowVolumeExpansion`.
    pub(crate) volumes_grow: bool,
    /// How the cluster handles a resize of a running pod.
    pub(crate) resizing: Resizing,
    /// Plural of a kind that a policy forbids to write.
    pub(crate) forbidden: &'static str,
    /// Plural of a kind whose lists fail with status 500.
    pub(crate) unreadable: &'static str,
    /// Plural of a kind whose CRD is being deleted.
    pub(crate) terminating_crd: &'static str,
    /// Name of an object that a policy forbids to delete.
    pub(crate) kept: String,
    /// Alarms that every agent reports, by `KIND.NODE`.
    pub(crate) alarms: BTreeMap<&'static str, &'static str>,
    /// Keys, certificates and tokens as the agents know them.
    pub(crate) protection: security::Protection,
    /// Config entries and ACL objects.
    pub(crate) consul: consul::ConsulObjects,
    /// Configuration files that each agent has read, by the UID of its pod.
    configs: BTreeMap<String, Value>,
    /// The address that each server with a load balancer was started with.
    advertised: BTreeMap<String, Value>,
    /// Number of created objects, for UIDs.
    made: u64,
    version: u64,
}

/// An image whose agents report a release that the operator does not support.
pub(crate) const UNSUPPORTED_RELEASE: &str = "agent:0.7.0";

/// A handle to a fake Kubernetes cluster. Clones share the same cluster.
#[derive(Clone)]
pub(crate) struct FakeKube {
    world: Arc<Mutex<World>>,
    gate: Arc<Notify>,
}

/// Result of a reconciliation.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Reconciled {
    /// The reconcile took this step.
    Step(Step),
    /// The reconcile failed with this error.
    Failed(String),
    /// The operator ended.
    Died,
    /// A request is still in progress while others continue.
    Parked,
}

impl FakeKube {
    pub(crate) fn new(spec: Value) -> Self {
        let servers = spec["servers"].as_i64().unwrap_or(3);
        let clients = spec["clients"].as_i64().unwrap_or(0);
        let count = |number: i64| i32::try_from(number).unwrap();
        let world = World {
            objects: Objects::default(),
            agents: Fake::new(fake::desired(count(servers), count(clients))),
            now: controllers::START.parse().unwrap(),
            sandboxes: BTreeMap::new(),
            nodes: nodes::Nodes::default(),
            failed_creates: BTreeMap::new(),
            outages: BTreeMap::new(),
            fails_next_transfer: false,
            load_seconds: 0,
            gate_seconds: None,
            has_spare_node: false,
            nodes_are_full: false,
            writes: Vec::new(),
            requests: Vec::new(),
            reads: 0,
            events: Vec::new(),
            cut: None,
            died: false,
            parked: false,
            stale: 0,
            stale_next: 0,
            history: VecDeque::new(),
            kubelet_delay: 0,
            probes_at_once: false,
            deletions: BTreeMap::new(),
            lingering: BTreeMap::new(),
            retry_join: false,
            expired: BTreeSet::new(),
            node_agents: (0, 0),
            daemon_set: daemon_set::Controller::default(),
            bad_image: "bad".into(),
            check_results: BTreeMap::new(),
            checked: BTreeSet::new(),
            copy_result: None,
            copied: 0,
            is_openshift: false,
            advances_on_delete: false,
            admission: Admission::Accepts,
            plugin_runs: false,
            refused_path: None,
            revisions: BTreeMap::new(),
            applied: BTreeMap::new(),
            volumes_grow: true,
            resizing: Resizing::InPlace,
            forbidden: "",
            unreadable: "",
            terminating_crd: "",
            kept: String::new(),
            alarms: BTreeMap::new(),
            protection: security::Protection::default(),
            consul: consul::ConsulObjects::default(),
            configs: BTreeMap::new(),
            advertised: BTreeMap::new(),
            made: 0,
            version: 0,
        };
        let platform = FakeKube {
            world: Arc::new(Mutex::new(world)),
            gate: Arc::new(Notify::new()),
        };
        platform.world().make_cluster(spec);
        platform
    }

    /// An independent copy of the cluster, so that a test need not form many clusters from scratch.
    pub(crate) fn fork(&self) -> Self {
        let mut world = self.world().clone();
        world.requests.clear();
        FakeKube {
            world: Arc::new(Mutex::new(world)),
            gate: Arc::new(Notify::new()),
        }
    }

    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    /// Describes the current state for a failed test.
    pub(crate) fn why(&self) -> String {
        let world = self.world();
        let last = world.writes.iter().rev().take(25).collect::<Vec<_>>();
        format!(
            "{}; last writes first: {last:?}",
            world.condition("Reconciling")
        )
    }

    /// A client of the API server.
    pub(crate) fn client(&self) -> Client {
        let platform = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let platform = platform.clone();
            async move {
                let (parts, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                let fate = platform.world().serve(&parts, &body);
                let (status, answer) = match fate {
                    Fate::Answer(answer) => answer,
                    Fate::Dead => pending().await,
                    Fate::Park => {
                        platform.gate.notified().await;
                        platform.world().resume(&parts, &body)
                    }
                };
                let response = Response::builder()
                    .status(status)
                    .body(Full::<Bytes>::from(answer));
                Ok::<_, Infallible>(response.unwrap())
            }
        });
        Client::new(service, "default")
    }

    /// Starts an operator.
    pub(crate) fn operator(&self) -> Operator {
        let options = Options {
            namespace: None,
            image: Some("agent:1".into()),
            reach: Reach::Proxy,
            identity: "test".into(),
            leads: Arc::new(|| true),
        };
        let platform = self.clone();
        let has_expired = move |target: &Target| {
            let world = platform.world();
            let pod = world.get("pods", &target.pod);
            world.agents.ask(&target.pod).is_some()
                && pod
                    .is_some_and(|pod| world.expired.contains(&pod["metadata"]["uid"].to_string()))
        };
        let agents =
            Agents::new(self.client(), Reach::Proxy).with_expiry_probe(Box::new(has_expired));
        let platform = self.clone();
        let worker =
            Worker::with_agents(self.client(), agents, options, Arc::new(Metrics::default()))
                .with_clock(move || platform.world().now);
        Operator::new(worker)
    }

    /// One reconciliation and one turn of everything else. None if the operator failed or ended.
    pub(crate) async fn round(&self, operator: &Operator) -> Option<Step> {
        match self.round_beside(operator, operator).await {
            Reconciled::Step(step) => Some(step),
            Reconciled::Failed(_) | Reconciled::Died | Reconciled::Parked => None,
        }
    }

    /// Like [`Self::round`], but `other` reconciles while a request of `operator` is parked.
    pub(crate) async fn round_beside(&self, operator: &Operator, other: &Operator) -> Reconciled {
        {
            let mut world = self.world();
            world.stale = std::mem::take(&mut world.stale_next).max(world.stale);
        }
        operator.watch(&self.world().objects);
        let is_undisturbed = self.world().sees_all();
        let earlier = self.world().requests.len();
        let mut reconcile = pin!(operator.reconcile(PLACE.0, PLACE.1));
        let mut reconciled = Reconciled::Parked;
        while reconciled == Reconciled::Parked {
            reconciled = poll_fn(|cx| match reconcile.as_mut().poll(cx) {
                Poll::Ready(Ok((step, _))) => Poll::Ready(Reconciled::Step(step)),
                Poll::Ready(Err(error)) => Poll::Ready(Reconciled::Failed(error.to_string())),
                Poll::Pending => {
                    let mut world = self.world();
                    if std::mem::take(&mut world.died) {
                        Poll::Ready(Reconciled::Died)
                    } else if std::mem::take(&mut world.parked) {
                        Poll::Ready(Reconciled::Parked)
                    } else {
                        Poll::Pending
                    }
                }
            })
            .await;
            if reconciled == Reconciled::Parked {
                self.world().stale = 0;
                for _ in 0..PARKED_ROUNDS {
                    other.support_object_changed(PLACE.0, PLACE.1);
                    let _ = other.reconcile(PLACE.0, PLACE.1).await;
                    other.support_object_changed(PLACE.0, PLACE.1);
                    self.pass();
                }
                self.gate.notify_one();
            }
        }

        // The plugin cannot foresee a crash between its check and its deletion, so no time passes until it has ended.
        while self.world().plugin_runs {
            tokio::task::yield_now().await;
        }
        {
            let mut world = self.world();
            world.stale = 0;
            world.note_step(earlier, &reconciled);

            operator.watch(&world.objects);
            // After a fault or a refusal, a real operator reads the supporting objects again on a timer, which runs in real time.
            let has_applied = matches!(reconciled, Reconciled::Step(_))
                && world.condition("ObjectsApplied").starts_with("True");
            if !is_undisturbed || !has_applied {
                operator.support_object_changed(PLACE.0, PLACE.1);
            }

            if matches!(&reconciled, Reconciled::Step(step) if format!("{step:?}").starts_with("Wait(Trial"))
            {
                world.skip(TRIAL_ROUND_SECONDS - 1);
            }
        }
        self.pass();
        reconciled
    }

    /// One turn of everything except the operator.
    fn pass(&self) {
        self.world().turn();
        self.world().check();
    }

    /// Runs rounds until the cluster is steady. False if that never happens.
    pub(crate) async fn settle(&self, operator: &Operator) -> bool {
        let mut stalled = 0;
        for _ in 0..ROUNDS_MAX {
            match self.round(operator).await {
                Some(Step::Steady) => return true,
                Some(Step::Stalled(_)) => stalled += 1,
                _ => stalled = 0,
            }
            if stalled == STALLED_ROUNDS_MAX {
                return false;
            }
        }
        false
    }

    /// Sets `spec.hibernate` and runs rounds until all pods are gone. False if that never happens.
    pub(crate) async fn hibernate(&self, operator: &Operator) -> bool {
        self.world().change("hibernate", json!(true));
        for _ in 0..ROUNDS_MAX {
            if let Some(Step::Hibernated { .. }) = self.round(operator).await {
                return true;
            }
        }
        false
    }
}

/// Length of a round in which the operator waits for a trial. Containers run and crash in each of its seconds.
const TRIAL_ROUND_SECONDS: usize = 5;

/// Reconciliations of the other operator while a request is parked.
const PARKED_ROUNDS: usize = 3;

/// Number of consecutive stalled rounds after which a cluster is considered permanently stalled.
const STALLED_ROUNDS_MAX: usize = 40;

/// Limit of rounds, far more than any change needs.
const ROUNDS_MAX: usize = 150;

impl World {
    /// Checks the invariants.
    pub(crate) fn check(&mut self) {
        // If somebody scales the StatefulSet, new pods have `-bootstrap`, but only the first one
        // may use it.
        let flagged: Vec<_> = self
            .list("pods")
            .filter(|pod| self.may_form(pod))
            .map(|pod| pod["metadata"]["name"].clone())
            .collect();
        assert!(flagged.len() <= 1, "-bootstrap is effective in {flagged:?}");
        assert!(self.agents.flagged() <= 1, "two agents run with -bootstrap");
        assert!(self.agents.formed <= 1, "a second cluster was formed");
        self.check_secrets();
        let status = &self.cluster()["status"];
        if status["phase"] == "Running" && !self.agents_gone() {
            assert!(
                status["flagged"].is_null(),
                "the phase is Running while a server has -bootstrap"
            );
        }
    }

    /// Resets the count of formed clusters unless the cluster ID was recorded. An unrecorded cluster had no clients.
    pub(crate) fn forget_formed_unless(&mut self, recorded: bool) {
        if !recorded {
            self.agents.formed = 0;
        }
    }

    fn agents_gone(&self) -> bool {
        self.list("pods").next().is_none()
    }

    pub(crate) fn list(&self, plural: &str) -> impl Iterator<Item = &Value> + use<'_> {
        self.objects.of(plural).values().map(|object| &***object)
    }

    pub(crate) fn get(&self, plural: &str, name: &str) -> Option<&Value> {
        Some(self.objects.get(plural, name)?)
    }

    /// As [`World::get`], for a caller that changes the world meanwhile.
    fn shared(&self, plural: &str, name: &str) -> Option<Arc<Object>> {
        self.objects.get(plural, name).cloned()
    }

    pub(crate) fn edit(&mut self, plural: &str, name: &str) -> &mut Value {
        self.objects
            .get_mut(plural, name)
            .unwrap_or_else(|| panic!("there is no {plural}/{name}"))
    }

    pub(crate) fn remove(&mut self, plural: &str, name: &str) -> Option<Value> {
        self.objects.remove(plural, name)
    }

    pub(crate) fn cluster(&self) -> &Value {
        self.get("consulclusters", PLACE.1).unwrap_or(&Value::Null)
    }

    pub(crate) fn condition(&self, name: &str) -> String {
        let found = config::items(&self.cluster()["status"]["conditions"])
            .find(|condition| condition["type"] == name);
        found.map_or_else(String::new, |found| {
            let text = |key: &str| found[key].as_str().unwrap_or_default().to_owned();
            format!("{} {}: {}", text("status"), text("reason"), text("message"))
        })
    }

    /// Creates the resource.
    pub(crate) fn make_cluster(&mut self, spec: Value) {
        let text = json!({"apiVersion": "consulcluster.dev/v1alpha1", "kind": "ConsulCluster", "metadata": {"name": PLACE.1, "namespace": PLACE.0}, "spec": spec});
        let cluster = operator::crd::read(&text.to_string()).unwrap();
        let mut value = serde_json::to_value(cluster).unwrap();
        value["metadata"]["generation"] = json!(1);
        self.store("consulclusters", PLACE.1, value);
    }

    /// Changes a field of the spec.
    pub(crate) fn change(&mut self, field: &str, value: Value) {
        let cluster = self.edit("consulclusters", PLACE.1);
        cluster["spec"][field] = value;
        let generation = cluster["metadata"]["generation"].as_i64().unwrap_or(1);
        cluster["metadata"]["generation"] = json!(generation + 1);
        let servers = cluster["spec"]["servers"].as_u64().unwrap_or(3);
        self.agents.desired.servers = usize::try_from(servers).unwrap();
    }

    /// Changes the image. Its check ends with this exit code and text.
    pub(crate) fn change_image(&mut self, image: &str, code: i32, said: &str) {
        let result = (code, said.to_owned());
        self.check_results.insert(image.to_owned(), result);
        self.change("image", json!(image));
    }

    /// Deletes the resource and everything that it owns. Volumes remain.
    pub(crate) fn delete_cluster(&mut self) {
        let mut gone = vec![self.cluster()["metadata"]["uid"].clone()];
        self.remove("consulclusters", PLACE.1);
        let names: Vec<_> = self
            .list("pods")
            .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
            .collect();
        names.iter().for_each(|name| self.agents.kill(name));
        while let Some(uid) = gone.pop() {
            self.objects.retain(|kind, object| {
                let owners = object["metadata"]["ownerReferences"].as_array();
                let owned = owners.is_some_and(|all| all.iter().any(|owner| owner["uid"] == uid));
                let stays = kind == "persistentvolumeclaims" || !owned;
                if !stays {
                    gone.push(object["metadata"]["uid"].clone());
                }
                stays
            });
        }
    }
}
