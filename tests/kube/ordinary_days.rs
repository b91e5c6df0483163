//! Valid spec edits during the routine disturbances of a healthy Kubernetes cluster with three nodes. `MINUTES=60` runs for an
//! hour, and `SEED` repeats the edits and disturbances of a run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{
    Event, Invariants, Kube, Options, Random, Resource, TestEnv, Watch, Writers, find_condition,
    kubectl, longest_gap, seed, wait_for,
};

use crate::bad_days::run;
use crate::production::CleanUp;

/// Default time after which no further edit begins.
const MINUTES: u64 = 3;

/// Longest time between an edit and its disturbance. A rollout takes about as long.
const OFFSET_MAX: Duration = Duration::from_secs(30);

/// Maximum length of a disturbance. Even if Kubernetes' back-off doubles it, it stays well below the default deadline.
const DISTURBANCE_MAX: Duration = Duration::from_secs(90);

/// Pause before each write, so that the keys of an hour fit into one response.
const WRITE_PAUSE: Duration = Duration::from_millis(200);

const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Edit {
    Template,
    Resources,
    Settings,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Disturbance {
    Drain,
    Cordon,
    /// The edit also moves the pods to a node pool that gets its nodes only after a delay.
    LateNodes,
    Quota,
    UnreachableWebhook,
    OperatorRestart,
}

/// One edit and its disturbance.
#[derive(Debug)]
struct Round {
    edit: Edit,
    disturbance: Disturbance,
    /// The node that is drained or cordoned.
    node: String,
    /// Time between the edit and the disturbance.
    offset: Duration,
    /// How long the disturbance lasts.
    length: Duration,
}

/// A node label that simulates a node pool of an autoscaler. Dropping this value removes the label from the nodes.
pub(crate) struct NodePool {
    label: String,
    _clean_up: CleanUp,
}

impl NodePool {
    pub(crate) fn empty(env: &TestEnv, number: usize) -> Self {
        let label = format!("{}-{number}", env.namespace);
        let _clean_up = CleanUp(format!("kubectl label nodes --all {label}-"));
        NodePool { label, _clean_up }
    }

    pub(crate) fn selector(&self) -> Value {
        json!({&self.label: "true"})
    }

    pub(crate) fn is_selected_by(&self, pod: &Value) -> bool {
        pod["spec"]["nodeSelector"][&self.label] == "true"
    }

    pub(crate) fn add_nodes(&self) {
        let label = format!("{}=true", self.label);
        kubectl(&["label", "nodes", "--all", &label]).expect("the nodes are labelled");
    }
}

impl Edit {
    /// Gives a field of the spec a value that no other round uses.
    fn change(self, spec: &mut Value, number: usize) {
        let mark = json!({"edit": number.to_string()});
        match self {
            Edit::Template => spec["podMetadata"] = json!({"annotations": mark}),
            Edit::Settings => spec["config"] = json!({"node_meta": mark}),
            Edit::Resources => {
                spec["resources"] = json!({"requests": {"cpu": format!("{}m", 20 + number)}});
            }
        }
    }
}

impl Round {
    fn draw(random: &mut Random, nodes: &[String]) -> Self {
        let disturbances = [
            Disturbance::Drain,
            Disturbance::Cordon,
            Disturbance::LateNodes,
            Disturbance::Quota,
            Disturbance::UnreachableWebhook,
            Disturbance::OperatorRestart,
        ];
        Round {
            edit: *random.pick(&[Edit::Template, Edit::Resources, Edit::Settings]),
            disturbance: *random.pick(&disturbances),
            node: random.pick(nodes).clone(),
            offset: random.time_up_to(OFFSET_MAX),
            length: random.time_up_to(DISTURBANCE_MAX),
        }
    }

    /// Runs the disturbance and returns when it is over. The sleeps are part of the scenario, and do not wait for a condition.
    fn disturb(&self, env: &TestEnv, pools: &[NodePool]) {
        std::thread::sleep(self.offset);

        let node = &self.node;
        let last_until = |end: String| {
            let _end = CleanUp(end);
            std::thread::sleep(self.length);
        };
        match self.disturbance {
            Disturbance::Drain => {
                // Uncordon even after a failure, because other tests need this node.
                let _uncordon = CleanUp(format!("kubectl uncordon {node}"));
                let flags = "--ignore-daemonsets --delete-emptydir-data --timeout=9m";
                run(env, &format!("kubectl drain {node} {flags}"));
                std::thread::sleep(self.length);
            }
            Disturbance::Cordon => {
                run(env, &format!("kubectl cordon {node}"));
                last_until(format!("kubectl uncordon {node}"));
            }
            Disturbance::LateNodes => {
                std::thread::sleep(self.length);
                pools.last().expect("the edit has a pool").add_nodes();
            }
            Disturbance::Quota => {
                run(env, "kubectl create quota full --hard=pods=0");
                last_until(format!(
                    "kubectl delete quota full --namespace {}",
                    env.namespace
                ));
            }
            Disturbance::UnreachableWebhook => {
                let webhook = webhook_without_service(&env.namespace);
                env.kube.create(WEBHOOKS, &webhook).expect("a webhook");
                last_until(format!(
                    "kubectl delete validatingwebhookconfiguration {}",
                    env.namespace
                ));
            }
            Disturbance::OperatorRestart => env.kill_operators(),
        }
    }
}

/// A webhook for the new pods of this namespace. Its Service does not exist, so the API server refuses them.
fn webhook_without_service(namespace: &str) -> Value {
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": namespace},
        "webhooks": [{
            "name": "down.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "failurePolicy": "Fail",
            "clientConfig": {"service": {"namespace": namespace, "name": "no-such-service"}},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        }],
    })
}

/// The nodes of the servers. A server's volume is local, so a node with two of them could never be drained.
fn server_nodes(env: &TestEnv) -> Vec<String> {
    let node_of = |pod: &Value| pod["spec"]["nodeName"].as_str().expect("a node").to_owned();
    let mut nodes: Vec<_> = env.servers("c").iter().map(node_of).collect();
    nodes.sort();
    nodes.dedup();
    assert_eq!(nodes.len(), 3, "needs three nodes, with a server on each");
    nodes
}

/// Waits until the cluster is Ready, and the servers and agents show all edits so far.
fn wait_arrived(env: &TestEnv, spec: &Value, pool: Option<&NodePool>) {
    env.wait_ready("c");
    env.wait_pods_ready("c", 3);

    for pod in env.servers("c") {
        let annotation = &pod["metadata"]["annotations"]["edit"];
        assert_eq!(*annotation, spec["podMetadata"]["annotations"]["edit"]);
        let cpu = &pod["spec"]["containers"][0]["resources"]["requests"]["cpu"];
        assert_eq!(*cpu, spec["resources"]["requests"]["cpu"]);
        assert!(pool.is_none_or(|pool| pool.is_selected_by(&pod)), "{pod:#}");
    }

    let wanted = &spec["config"]["node_meta"]["edit"];
    wait_for("the servers and the node agents have the settings", || {
        let catalog = env
            .kube
            .agent(&env.namespace, "c-server-0", "/v1/catalog/nodes");
        let catalog = catalog.map_err(|error| error.to_string())?;
        let nodes = catalog.as_array().into_iter().flatten();
        let updated = nodes.filter(|node| node["Meta"]["edit"] == *wanted).count();
        (updated == 6).then_some(()).ok_or(catalog.to_string())
    });
}

#[track_caller]
fn assert_never_stalled(events: &[Event]) {
    assert!(!events.is_empty(), "the watch received no events");
    for event in events {
        let stalled = find_condition(&event.object, "Stalled");
        assert_ne!(stalled["status"], "True", "{stalled:#}");
    }
}

#[test]
#[ignore = "make test-all"]
fn valid_edits_are_rolled_out_during_routine_disturbances_without_a_stall() {
    let minutes =
        std::env::var("MINUTES").map_or(MINUTES, |text| text.parse().expect("MINUTES is a number"));
    let options = Options {
        exclusive: true,
        ..Default::default()
    };
    let env = TestEnv::with("ordinary-days", &options);
    let mut random = Random::new(seed());
    let rules = Invariants::watch(&env.kube, &env.namespace, "c");
    let clusters = Resource::CLUSTERS.list(&env.namespace);
    let watch = Watch::start(env.kube.address(), clusters, |_| {});

    let mut spec = json!({"servers": 3, "clientDaemonSet": true});
    for edit in [Edit::Template, Edit::Resources, Edit::Settings] {
        edit.change(&mut spec, 0);
    }
    env.apply("c", spec.clone());
    wait_arrived(&env, &spec, None);
    let nodes = server_nodes(&env);

    let namespace = env.namespace.clone();
    let writers = Writers::with_paths(&env.kube, 3, move |server, path| {
        std::thread::sleep(WRITE_PAUSE);
        vec![Kube::agent_path(
            &namespace,
            &format!("c-server-{server}"),
            path,
        )]
    });

    let application = env.start_application("c");

    let mut pools = Vec::new();
    let mut edits = BTreeMap::<Edit, usize>::new();
    let mut disturbances = BTreeMap::<Disturbance, usize>::new();
    let begun = Instant::now();
    for number in 1.. {
        let round = Round::draw(&mut random, &nodes);
        println!("{:.0?}: {round:.0?}", begun.elapsed());
        *edits.entry(round.edit).or_default() += 1;
        *disturbances.entry(round.disturbance).or_default() += 1;

        round.edit.change(&mut spec, number);
        if round.disturbance == Disturbance::LateNodes {
            let pool = NodePool::empty(&env, number);
            spec["nodeSelector"] = pool.selector();
            pools.push(pool);
        }
        env.apply("c", spec.clone());
        round.disturb(&env, &pools);

        wait_arrived(&env, &spec, pools.last());
        writers.wait_for_progress(10);
        assert_never_stalled(&watch.events());
        if begun.elapsed() >= Duration::from_secs(minutes * 60) {
            break;
        }
    }

    if let Some(application) = application {
        application.assert_no_failure();
    }
    let attempts = writers.check(&env.kube, &env.namespace, "c-server-0");
    assert_never_stalled(&watch.stop());
    rules.finish();

    let acknowledged = attempts.iter().filter(|attempt| attempt.failure.is_none());
    println!(
        "{} minutes without a stall; edits: {edits:?}; disturbances: {disturbances:?}; {} of {} writes acknowledged, none lost; longest time without one: {:.1?}",
        begun.elapsed().as_secs() / 60,
        acknowledged.count(),
        attempts.len(),
        longest_gap(&attempts),
    );
}
