use std::collections::BTreeSet;
use std::process::Command;
use std::sync::{Arc, LazyLock};

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use serde_json::{Value, json};

use super::commands::{image, kubectl, run_checked, source_path};
use super::{Kube, Resource, tokens, wait_for};
use crate::{Process, binary};

/// Plurals of the custom resources.
pub const CRDS: [&str; 10] = [
    "consulclusters",
    "consulsnapshots",
    "consulsnapshotschedules",
    "consulrestores",
    "consulconfigentries",
    "consulaclpolicies",
    "consulaclroles",
    "consulacltokens",
    "consulauthmethods",
    "consulcatalogsyncs",
];

/// Phases of a bootstrap, in their order.
const PHASES: [&str; 8] = [
    "Preparing",
    "Bootstrapping",
    "Expanding",
    "Joining",
    "Verifying",
    "Rotating",
    "Settling",
    "Running",
];

/// Name of the Helm release, and so of the operator's Deployment.
const RELEASE: &str = "consulcluster-operator";

/// Operators that watch one namespace can run in parallel. An operator that watches all namespaces must be the only
/// one.
static EXCLUSIVE_USE: RwLock<()> = RwLock::new(());

/// Installs the custom resource definitions, once for all tests.
static CRDS_INSTALLED: LazyLock<()> = LazyLock::new(|| {
    let crds = source_path("crds");
    let crds = crds.to_str().expect("the path is text");
    kubectl(&["apply", "--server-side", "--force-conflicts", "-k", crds])
        .unwrap_or_else(|output| panic!("the custom resource definitions are rejected: {output}"));
});

/// Options of a test environment.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Additional arguments of `helm install`, such as `--set a=b`.
    pub helm: Vec<String>,
    /// Do not install an operator.
    pub no_operator: bool,
    /// Let no other test use the Kubernetes cluster at the same time.
    pub exclusive: bool,
}

enum Guard {
    Shared(#[expect(dead_code, reason = "held, not read")] RwLockReadGuard<'static, ()>),
    Exclusive(#[expect(dead_code, reason = "held, not read")] RwLockWriteGuard<'static, ()>),
}

/// A namespace for one test, at the Pod Security level `restricted`, with an operator that watches only this namespace.
/// The namespace is deleted at the end. If the test failed, its objects and the operator's log are printed first.
pub struct TestEnv {
    /// Client for the API.
    pub kube: Arc<Kube>,
    /// Name of the namespace.
    pub namespace: String,
    _guard: Option<Guard>,
}

impl TestEnv {
    /// Creates an environment with default options.
    pub fn new(name: &str) -> Self {
        Self::with(name, &Options::default())
    }

    /// Creates an environment.
    ///
    /// # Panics
    /// If it cannot be created.
    pub fn with(name: &str, options: &Options) -> Self {
        let guard = if options.exclusive {
            Guard::Exclusive(EXCLUSIVE_USE.write())
        } else {
            Guard::Shared(EXCLUSIVE_USE.read())
        };
        Self::create(name, options, Some(guard))
    }

    /// Turns gossip encryption, TLS and ACLs off in every spec that does not mention them.
    #[must_use]
    pub fn without_security(self) -> Self {
        tokens::remove(&self.namespace);
        self
    }

    /// Creates a second namespace with its own operator, for the same test.
    pub fn beside(&self, name: &str) -> Self {
        // Taking a second guard could deadlock with an exclusive test that is waiting for the first guard.
        let other = Self::create(name, &Options::default(), None);
        if tokens::is_secured(&self.namespace) {
            other
        } else {
            other.without_security()
        }
    }

    fn create(name: &str, options: &Options, guard: Option<Guard>) -> Self {
        let kube = Arc::new(Kube::connect());
        LazyLock::force(&CRDS_INSTALLED);
        for plural in CRDS {
            wait_for(&format!("{plural} are served"), || {
                kube.get(&format!("/apis/consulcluster.dev/v1alpha1/{plural}"))
            });
        }

        let namespace = format!("{name}-{:05x}", rand::random::<u32>() & 0xF_FFFF);
        let object = json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {
                "name": namespace,
                "labels": {"pod-security.kubernetes.io/enforce": "restricted"},
            },
        });
        kube.create("/api/v1/namespaces", &object)
            .unwrap_or_else(|e| panic!("namespace {namespace}: {e}"));
        tokens::add(&namespace, kube.address());

        let env = Self {
            kube,
            namespace,
            _guard: guard,
        };
        if !options.no_operator {
            env.helm("install", &options.helm);
        }
        env
    }

    /// Runs `helm VERB RELEASE CHART` with the images under test. The operator watches only this namespace.
    ///
    /// # Panics
    /// If Helm fails.
    #[track_caller]
    pub fn helm(&self, verb: &str, more: &[String]) -> String {
        let operator = image("operator");
        let agent = image("agent");
        let split = |image: &str| {
            let (repository, tag) = image.rsplit_once(':').expect("an image with a tag");
            (repository.to_owned(), tag.to_owned())
        };
        let (operator, tag) = split(&operator);
        let (agent, agent_tag) = split(&agent);
        run_checked(
            Command::new("helm")
                .args([verb, RELEASE])
                .arg(source_path("charts/consulcluster-operator"))
                .args(["--namespace", &self.namespace])
                .args([
                    "--set",
                    &format!("image.repository={operator},image.tag={tag}"),
                ])
                .args([
                    "--set",
                    &format!("agentImage.repository={agent},agentImage.tag={agent_tag}"),
                ])
                .args([
                    "--set",
                    &format!("crds.install=false,watchNamespace={}", self.namespace),
                ])
                .args(more),
        )
    }

    /// Starts `operator run` as a local process, for this namespace and with the agent image under test. It listens on a free
    /// port, unless `flags` contains `--listen`.
    pub fn start_operator(&self, flags: &[&str]) -> Process {
        let mut command = Command::new(binary("operator"));
        command.args(["run", "--namespace", &self.namespace]);
        command.args(["--agent-image", &image("agent")]).args(flags);
        if !flags.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        Process::start("operator run", command)
    }

    /// Applies a `ConsulCluster`.
    ///
    /// # Panics
    /// If it is rejected.
    #[track_caller]
    pub fn apply(&self, name: &str, spec: Value) {
        self.try_apply(name, spec)
            .unwrap_or_else(|e| panic!("ConsulCluster {name}: {e}"));
    }

    /// Applies a `ConsulCluster` that may be rejected.
    ///
    /// # Errors
    /// The error of the API server.
    pub fn try_apply(&self, name: &str, mut spec: Value) -> Result<Value, super::ApiError> {
        for (field, off) in [
            ("gossip", json!({"enabled": false})),
            ("tls", json!({"mode": "Disabled"})),
            ("acl", json!({"enabled": false})),
        ] {
            if spec[field].is_null() && !tokens::is_secured(&self.namespace) {
                spec[field] = off;
            }
        }
        self.kube.apply(
            &Resource::CLUSTERS.one(&self.namespace, name),
            &cluster(name, spec),
        )
    }

    /// Reads a `ConsulCluster`.
    ///
    /// # Errors
    /// The error of the API server.
    pub fn get(&self, name: &str) -> Result<Value, super::ApiError> {
        self.kube
            .get(&Resource::CLUSTERS.one(&self.namespace, name))
    }

    /// Waits until the bootstrap of a cluster has reached `phase`. Returns the observed phase, which is a later one if `phase`
    /// was too short to be seen.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub fn wait_phase(&self, name: &str, phase: &str) -> String {
        let position = |name: &str| PHASES.iter().position(|phase| *phase == name);
        let seen = wait_for(&format!("phase {phase} or later"), || {
            let object = self.get(name).map_err(|e| e.to_string())?;
            let now = object["status"]["phase"].as_str().unwrap_or_default();
            let reached = position(now) >= position(phase);
            reached.then(|| now.to_owned()).ok_or(now.to_owned())
        });
        if seen != phase {
            println!("missed phase {phase}, continuing in {seen}");
        }
        seen
    }

    /// Waits until a condition of a `ConsulCluster` has a status for the current generation of the spec.
    ///
    /// # Panics
    /// If it does not get this status in time.
    #[track_caller]
    pub fn wait_condition(&self, name: &str, condition: &str, status: &str) -> Value {
        wait_for(&format!("{name} is {condition}={status}"), || {
            let object = self.get(name).map_err(|e| e.to_string())?;
            let found = find_condition(&object, condition);
            let generation = &object["metadata"]["generation"];
            if found["status"] == status && found["observedGeneration"] == *generation {
                Ok(object)
            } else {
                Err(format!("{found}; {}", object["status"]["message"]))
            }
        })
    }

    /// Waits until a `ConsulCluster` is Ready, and checks that it is also Bootstrapped.
    ///
    /// # Panics
    /// If it does not become Ready in time.
    #[track_caller]
    pub fn wait_ready(&self, name: &str) -> Value {
        let object = self.wait_condition(name, "Ready", "True");
        assert_eq!(
            find_condition(&object, "Bootstrapped")["status"],
            "True",
            "{object:#}"
        );
        object
    }

    /// Waits until all server pods are ready and none is being deleted. The kubelet reports this slightly later than
    /// the agents.
    ///
    /// # Panics
    /// If they are not ready in time.
    #[track_caller]
    pub fn wait_pods_ready(&self, name: &str, servers: usize) {
        wait_for(&format!("{servers} pods are ready"), || {
            let mut pods = self.servers(name);
            pods.retain(is_ready);
            (pods.len() == servers).then_some(()).ok_or(pods.len())
        });
    }

    /// Whether a `ConsulCluster` is Ready for the current generation of the spec.
    pub fn ready_now(&self, name: &str) -> bool {
        self.condition(name, "Ready", "True").is_some()
    }

    /// The token that confirms a quorum recovery, from the message of the condition `Stalled`.
    ///
    /// # Errors
    /// The message, if it has no token.
    pub fn recovery_token(&self, name: &str) -> Result<String, String> {
        let stalled = self.condition(name, "Stalled", "True").unwrap_or_default();
        let text = stalled["message"].as_str().unwrap_or_default();
        let token = text.split("\"token\":\"").nth(1);
        let token = token.and_then(|rest| rest.split('"').next());
        token.map(str::to_owned).ok_or_else(|| text.to_owned())
    }

    /// A condition, if it has this status for the current generation of the spec.
    pub fn condition(&self, name: &str, condition: &str, status: &str) -> Option<Value> {
        let object = self.get(name).ok()?;
        let found = find_condition(&object, condition);
        let current = found["observedGeneration"] == object["metadata"]["generation"];
        (found["status"] == status && current).then_some(found)
    }

    /// The pods of all servers.
    pub fn servers(&self, name: &str) -> Vec<Value> {
        let prefix = format!("{name}-server-");
        let mut pods = self.kube.list(Resource::PODS, &self.namespace, "");
        pods.retain(|pod| {
            let name = pod["metadata"]["name"].as_str();
            name.is_some_and(|name| name.starts_with(&prefix))
        });
        pods
    }

    /// UIDs of the server pods that are running and not being deleted.
    pub fn server_uids(&self, name: &str) -> BTreeSet<String> {
        let pods = self.servers(name).into_iter().filter(|pod| {
            pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null()
        });
        pods.filter_map(|pod| pod["metadata"]["uid"].as_str().map(str::to_owned))
            .collect()
    }

    /// Waits until all server pods with the UIDs `before` are replaced, the new ones are ready, and the cluster is
    /// Ready.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn wait_replaced(&self, name: &str, before: &BTreeSet<String>) {
        wait_for("every pod is replaced", || {
            let now = self.server_uids(name);
            let left = now.intersection(before).count();
            (left == 0 && now.len() == before.len())
                .then_some(())
                .ok_or(left)
        });
        self.wait_ready(name);
        self.wait_pods_ready(name, before.len());
    }

    /// Waits until at least one server pod is replaced, all pods are ready, and the cluster is Ready.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn wait_one_replaced(&self, name: &str, before: &BTreeSet<String>) {
        wait_for("a pod is replaced", || {
            let now = self.server_uids(name);
            (now.len() == before.len() && now != *before)
                .then_some(())
                .ok_or(now.len())
        });
        self.wait_pods_ready(name, before.len());
        self.wait_ready(name);
    }

    /// Checks that the Events of a `ConsulCluster` contain these texts in this order. Other Events may come between
    /// them.
    ///
    /// # Panics
    /// If a text is missing.
    #[track_caller]
    pub fn assert_events_in_order(&self, name: &str, wanted: &[String]) {
        let events = self.events(name);
        let mut rest = events.iter();
        for part in wanted {
            let found = rest
                .any(|(reason, message)| format!("{reason}: {message}").contains(part.as_str()));
            assert!(found, "no Event with {part:?} at its position: {events:#?}");
        }
    }

    /// The Events of a `ConsulCluster` in order: reason and message.
    pub fn events(&self, name: &str) -> Vec<(String, String)> {
        let mut events = self.kube.list(Resource::EVENTS, &self.namespace, "");
        events.retain(|event| {
            event["involvedObject"]["kind"] == "ConsulCluster"
                && event["involvedObject"]["name"] == name
        });

        events.sort_by_key(|event| {
            let text = |of: &Value| of.as_str().unwrap_or_default().to_owned();
            let micro = text(&event["eventTime"]);
            let time = if micro.is_empty() {
                text(&event["firstTimestamp"])
            } else {
                micro
            };
            let version: u64 = text(&event["metadata"]["resourceVersion"])
                .parse()
                .unwrap_or(0);
            (time, version)
        });

        let text = |event: &Value, of: &str| event[of].as_str().unwrap_or_default().to_owned();
        events
            .iter()
            .map(|event| (text(event, "reason"), text(event, "message")))
            .collect()
    }

    /// Addresses of the nodes.
    ///
    /// # Panics
    /// If the API server does not answer.
    pub fn node_addresses(&self) -> Vec<String> {
        let nodes = self.kube.get("/api/v1/nodes").expect("nodes");
        let nodes = nodes["items"].as_array().into_iter().flatten();
        let addresses = nodes.filter_map(|node| node["status"]["addresses"].as_array());
        addresses
            .flatten()
            .filter(|address| address["type"] == "InternalIP")
            .filter_map(|address| address["address"].as_str().map(str::to_owned))
            .collect()
    }

    /// The operator's pods.
    pub fn operators(&self) -> Vec<Value> {
        let selector = format!("app.kubernetes.io/instance={RELEASE}");
        self.kube.list(Resource::PODS, &self.namespace, &selector)
    }

    /// Deletes all operator pods without a grace period, like a failed node: they cannot release the Lease.
    pub fn kill_operators(&self) {
        for pod in self.operators() {
            self.kill_pod(pod["metadata"]["name"].as_str().expect("a pod has a name"));
        }
    }

    /// Deletes a pod without a grace period.
    ///
    /// # Panics
    /// If the API server rejects it.
    #[track_caller]
    pub fn kill_pod(&self, name: &str) {
        let path = Resource::PODS.one(&self.namespace, name);
        self.kube
            .delete_with(&path, &json!({"gracePeriodSeconds": 0}))
            .unwrap_or_else(|e| panic!("pod {name} cannot be deleted: {e}"));
    }

    /// Name of the server pod that reports itself as the leader.
    pub fn leader(&self, name: &str, servers: usize) -> Option<String> {
        (0..servers).find_map(|ordinal| {
            let pod = format!("{name}-server-{ordinal}");
            let own = self
                .kube
                .agent(&self.namespace, &pod, "/v1/agent/self")
                .ok()?;
            (own["Stats"]["consul"]["leader"] == "true").then_some(pod)
        })
    }
}

impl Drop for TestEnv {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for command in [
                &[
                    "get",
                    "consulclusters,statefulsets,pods,pvc,leases",
                    "-o",
                    "wide",
                ][..],
                &["get", "events", "--sort-by=.metadata.creationTimestamp"],
                &["get", "consulclusters", "-o", "yaml"],
                &[
                    "logs",
                    "-l",
                    "app.kubernetes.io/instance=consulcluster-operator",
                    "--tail=60",
                ],
            ] {
                let arguments: Vec<&str> = command
                    .iter()
                    .copied()
                    .chain(["--namespace", &self.namespace])
                    .collect();
                let output = kubectl(&arguments).unwrap_or_else(|output| output);
                eprintln!("--- kubectl {}\n{output}", arguments.join(" "));
            }
        }
        let _ = self
            .kube
            .delete(&format!("/api/v1/namespaces/{}", self.namespace));
    }
}

/// A `ConsulCluster` object.
pub fn cluster(name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "consulcluster.dev/v1alpha1",
        "kind": "ConsulCluster",
        "metadata": {"name": name},
        "spec": spec,
    })
}

/// Whether a pod is ready and not being deleted.
pub(super) fn is_ready(pod: &Value) -> bool {
    find_condition(pod, "Ready")["status"] == "True"
        && pod["metadata"]["deletionTimestamp"].is_null()
}

/// A condition of an object; null if it has no such condition.
pub fn find_condition(object: &Value, condition: &str) -> Value {
    let conditions = object["status"]["conditions"].as_array();
    let found = conditions
        .into_iter()
        .flatten()
        .find(|c| c["type"] == condition);
    found.cloned().unwrap_or_default()
}
