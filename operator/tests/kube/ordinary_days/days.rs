//! Runs simulated days on a fake Kubernetes with an operator, and checks the invariants continuously.

use std::collections::{BTreeMap, VecDeque};

use agent_client::tls::pem;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use operator::controller::consul_objects;
use operator::plan::Step;
use serde_json::{Value, json};

use super::chart::Resource;
use super::fields::admit;
use super::script::{Action, DISTURBED_SECONDS_MAX, Day, Mishap};
use crate::fake_kube::{Cut, FakeKube, Objects, Outage, PLACE, Reconciled};
use crate::support::simulator::Runner;

/// Maximum time without progress after the last disturbance. It allows for one automatic retry after two minutes.
const STANDSTILL_SECONDS_MAX: i64 = 200;

/// Maximum time for a valid change after the last disturbance. A change of TLS restarts each agent several times.
const WORK_SECONDS_MAX: i64 = 2400;

/// The longest pause between two reconciles while no object changes.
const PAUSE_SECONDS_MAX: i64 = 32;

/// Pause after a failed reconcile of a config entry or an ACL object.
const FAILED_SECONDS: i64 = 10;

/// Time without a leader that still counts as an election.
const ELECTION_SECONDS_MAX: i64 = 3;

pub(super) struct Days {
    pub(super) platform: FakeKube,
    /// Its seconds count from the start of the day.
    pub(super) runner: Runner,
    operator: Operator,
    /// Minimum time between two reconciles of the cluster. A longer time skips short-lived states and makes the test faster.
    reaction_seconds: i64,
    /// The rest of the day's actions, in order.
    agenda: VecDeque<(i64, Action)>,
    /// The second of the day at which the last action or outage so far ends.
    disturbed_until: i64,
    /// The second of the day at which the status message of a resource last changed.
    last_progress: i64,
    /// Pods that a drain has yet to evict, and by how many seconds their next nodes are late.
    drains: BTreeMap<String, i64>,
    /// Failures to inject once the cluster can spare a server, each with a number that selects the server.
    pub(super) mishaps: Vec<(usize, Mishap)>,
    /// The server whose deleted claim the administrator knows of.
    pub(super) noticed_claim: Option<String>,
    /// The applied resources by name, with the time of their next reconcile.
    resources: BTreeMap<&'static str, (Resource, Timestamp)>,
    quorum: Quorum,
}

/// One process of the operator.
struct Operator {
    resources: consul_objects::Worker,
    runs_from: Timestamp,
    /// Writes after which the process ends, and the seconds until the next one starts.
    restart: Option<(usize, i64)>,
    /// The objects before the last reconcile. Any change triggers the next one, as a watch does.
    watched: Objects,
    /// Time until the next periodic reconcile. It grows while nothing changes, which keeps long waits cheap.
    pause_seconds: i64,
    last_reconcile: Timestamp,
    is_steady: bool,
}

#[derive(Clone, Copy)]
enum Quorum {
    /// The cluster has not had three voters yet.
    Awaited,
    /// The cluster last had a leader at this time.
    Required(Timestamp),
    /// Today's specs ask for a single server or for hibernation.
    Waived,
}

impl Operator {
    /// Adds the other controllers to the runner's operator, which has just started.
    fn start(platform: &FakeKube, runner: &Runner, runs_from: Timestamp) -> Self {
        let mut resources = consul_objects::Worker::new(runner.operator().context());
        let clock = platform.clone();
        resources.now = Box::new(move || clock.world().now);
        Operator {
            resources,
            runs_from,
            restart: None,
            watched: Objects::default(),
            pause_seconds: 1,
            last_reconcile: Timestamp::UNIX_EPOCH,
            is_steady: false,
        }
    }

    /// Makes the next reconcile due at once.
    fn wake(&mut self) {
        self.watched = Objects::default();
        self.is_steady = false;
    }
}

impl Days {
    /// Days that begin without a ConsulCluster.
    pub(super) fn empty(reaction_seconds: i64) -> Self {
        let platform = FakeKube::new(json!({}));
        platform.world().delete_cluster();
        Days::new(platform, reaction_seconds)
    }

    pub(super) fn new(platform: FakeKube, reaction_seconds: i64) -> Self {
        let mut world = platform.world();
        let keys = include_str!("../../fake_kube/signing-keys.json");
        world.store("openid", "jwks", serde_json::from_str(keys).unwrap());
        world.node_agents = (3, 3);
        world.probes_at_once = true;
        world.events.clear();
        let now = world.now;
        drop(world);

        let runner = Runner::new(&platform);
        Days {
            operator: Operator::start(&platform, &runner, now),
            runner,
            platform,
            reaction_seconds,
            agenda: VecDeque::new(),
            disturbed_until: 0,
            last_progress: 0,
            drains: BTreeMap::new(),
            mishaps: Vec::new(),
            noticed_claim: None,
            resources: BTreeMap::new(),
            quorum: Quorum::Awaited,
        }
    }

    /// Runs until the day's actions have happened and every resource matches its spec.
    pub(super) async fn play(&mut self, day: &Day) {
        if day.ages {
            self.age();
        }
        self.begin(day);

        while !self.is_day_over() {
            self.act();
            self.drain();
            self.strike();
            self.follow_advice();
            self.reconcile_resources().await;
            if self.starts_reconcile() {
                self.reconcile_cluster().await;
            } else {
                self.platform.world().turn();
            }
            self.check_quorum();
            self.check_progress();
        }

        let world = self.platform.world();
        assert!(world.agents.lost().is_empty(), "a write is lost");
        assert!(
            world.uses_current_certificates(),
            "an agent has not loaded its new certificate"
        );
    }

    /// Runs the periodic reconciles, which are due within a minute. Only these propagate a cluster edit to a token's Secret.
    pub(super) async fn await_periodic_reconciles(&mut self) {
        self.platform.world().now += SignedDuration::from_secs(60);
        self.reconcile_resources().await;
    }

    fn now(&self) -> Timestamp {
        self.platform.world().now
    }

    /// Seconds since the start of the day.
    fn second(&self) -> i64 {
        self.runner.seconds()
    }

    /// Skips a quarter of the lifetime of the servers' certificate. The operator renews it when a third is left.
    fn age(&mut self) {
        let mut world = self.platform.world();
        let mut skipped = SignedDuration::from_hours(90 * 24);
        let mode = world.cluster()["spec"]["tls"]["mode"].as_str();
        let is_issued = mode.is_none_or(|mode| mode == "Generated");
        if is_issued && let Some(certificate) = world.secret("demo-server-secure", "cert.pem") {
            let validity = pem::validity(&certificate).unwrap();
            let now = world.now.as_second();
            assert!(
                validity.begins <= now,
                "the certificate was not issued by the simulated clock"
            );

            skipped = SignedDuration::from_secs((validity.ends - validity.begins) / 4);
            assert!(
                now + skipped.as_secs() < validity.ends,
                "the certificate was not renewed in time"
            );
        }
        world.now += skipped;
    }

    fn begin(&mut self, day: &Day) {
        self.runner.count("days");
        self.runner.reset_seconds();
        self.note(&format!("a new day, {}", self.now()));

        self.agenda = day.actions.iter().cloned().collect();
        let actions = self.agenda.make_contiguous();
        actions.sort_by_key(|(second, _)| *second);
        self.disturbed_until = actions.last().map_or(0, |(second, _)| *second);

        self.mishaps.clear();
        self.last_progress = 0;
        self.quorum = Quorum::Awaited;
        self.check_quorum();
        self.operator.wake();
    }

    fn is_day_over(&self) -> bool {
        let is_calm = self.agenda.is_empty()
            && self.drains.is_empty()
            && self.second() > self.disturbed_until;
        if !is_calm || !self.operator.is_steady {
            return false;
        }

        let world = self.platform.world();
        let mut resources = self.resources.values();
        !has_changed(&self.operator.watched, &world.objects)
            && is_ready(world.cluster())
            // A cluster stays ready while a volume or a supporting object is refused.
            && condition(world.cluster(), "ObjectsApplied")["status"] == "True"
            && world.rests()
            && resources.all(|(resource, _)| is_ready(resource.stored(&world)))
    }

    /// Carries out the actions that are due.
    fn act(&mut self) {
        let now = self.second();
        while let Some((_, action)) = self.agenda.pop_front_if(|(second, _)| *second <= now) {
            match &action {
                Action::ApplyCluster(spec) => self.note(&format!("apply the cluster: {spec}")),
                Action::ApplyResource(Resource { name, spec, .. }) => {
                    self.note(&format!("apply {name}: {spec}"));
                }
                other => self.note(&format!("{other:?}")),
            }
            self.carry_out(action);
        }
    }

    fn carry_out(&mut self, action: Action) {
        match action {
            Action::ApplyCluster(spec) => self.apply_cluster(spec),
            Action::ApplyResource(resource) => {
                resource.apply(&mut self.platform.world());
                let now = self.now();
                self.resources.insert(resource.name, (resource, now));
            }
            Action::Create(dependency) => dependency.create(&mut self.platform.world()),
            Action::Outage { outage, seconds } => self.begin_outage(outage, seconds),
            Action::Drain {
                choice,
                late_seconds,
            } => {
                let mut pods = self.platform.world().drainable_pods();
                if !pods.is_empty() {
                    let pod = pods.swap_remove(choice % pods.len());
                    self.drains.insert(pod, late_seconds);
                }
            }
            Action::RestartOperator {
                writes,
                down_seconds,
            } => {
                self.operator.restart = Some((writes, down_seconds));
                self.operator.wake();
            }
            Action::FailNextTransfer => self.platform.world().fails_next_transfer = true,
            Action::Mishap { choice, mishap } => self.mishaps.push((choice, mishap)),
            Action::Consolidate {
                autoscaler,
                choice,
                late_seconds,
            } => self.consolidate(autoscaler, choice, late_seconds),
            Action::AddNodeLike(node) => drop(self.platform.world().add_node_like(&node)),
            Action::RemoveNode(node) => self.platform.world().remove_node(&node),
            Action::NoticeClaim(server) => self.noticed_claim = Some(server),
        }
    }

    fn apply_cluster(&mut self, spec: Value) {
        let mut world = self.platform.world();
        let needs_no_quorum = |spec: &Value| spec["servers"] == 1 || spec["hibernate"] == true;
        if needs_no_quorum(&spec) {
            self.quorum = Quorum::Waived;
        }

        let servers = spec["servers"].clone();
        if world.cluster().is_null() {
            world.agents.desired.servers = serde_json::from_value(servers).unwrap();
            world.make_cluster(spec);
        } else {
            world.edit("consulclusters", PLACE.1)["spec"] = admit(&spec).unwrap();
            // Raises the generation.
            world.change("servers", servers);
        }
        self.operator.wake();
    }

    fn begin_outage(&mut self, outage: Outage, seconds: i64) {
        let now = self.second();
        let end = (now + seconds).min(DISTURBED_SECONDS_MAX);
        self.platform.world().begin_outage(outage, end - now);
        self.disturbed_until = self.disturbed_until.max(end);
    }

    /// Each drain tries its eviction, and gives up when the disturbances of the day end.
    fn drain(&mut self) {
        for (pod, late_seconds) in std::mem::take(&mut self.drains) {
            if self.platform.world().evict_for_drain(&pod) {
                self.note(&format!("a drain evicts {pod}"));
                self.begin_outage(Outage::NodeOf(pod), late_seconds);
            } else if self.second() < DISTURBED_SECONDS_MAX {
                self.drains.insert(pod, late_seconds);
                self.disturbed_until = self.disturbed_until.max(self.second());
            }
        }
    }

    /// Adds an action to the agenda. Like every disturbance, it happens by [`DISTURBED_SECONDS_MAX`].
    pub(super) fn schedule(&mut self, delay_seconds: i64, action: Action) {
        let second = (self.second() + delay_seconds).min(DISTURBED_SECONDS_MAX);
        let index = self.agenda.partition_point(|(due, _)| *due <= second);
        self.agenda.insert(index, (second, action));
        self.disturbed_until = self.disturbed_until.max(second);
    }

    /// Records that the cluster was disturbed just now.
    pub(super) fn disturb(&mut self) {
        self.disturbed_until = self.disturbed_until.max(self.second());
        self.operator.wake();
    }

    /// Whether the operator reconciles the cluster in this second. If so, schedules the next reconcile.
    fn starts_reconcile(&mut self) -> bool {
        let world = self.platform.world();
        let operator = &mut self.operator;
        let idle_seconds = world.now.duration_since(operator.last_reconcile).as_secs();
        let is_able = world.now >= operator.runs_from && idle_seconds >= self.reaction_seconds;
        if !is_able || world.cluster().is_null() {
            return false;
        }

        if has_changed(&operator.watched, &world.objects) {
            operator.pause_seconds = self.reaction_seconds;
        } else if idle_seconds >= operator.pause_seconds {
            operator.pause_seconds = (operator.pause_seconds * 2).min(PAUSE_SECONDS_MAX);
        } else {
            return false;
        }
        operator.watched = world.objects.clone();
        operator.last_reconcile = world.now;
        true
    }

    /// Runs one reconcile, and advances the rest of the simulation by at least a second.
    async fn reconcile_cluster(&mut self) {
        let restart = self.operator.restart.take();
        self.platform.world().cut = restart.map(|(writes, _)| (writes, Cut::DiesAfter));
        let reconciled = self.runner.round().await;
        self.operator.is_steady = reconciled == Reconciled::Step(Step::Steady);

        if let Some((_, down_seconds)) = restart {
            self.platform.world().cut = None;
            self.runner.restart_operator();
            let runs_from = after(self.now(), down_seconds);
            self.operator = Operator::start(&self.platform, &self.runner, runs_from);
        }
        if let Reconciled::Failed(error) = reconciled {
            self.note_change("error", &error);
        }
        let cluster = self.platform.world().cluster().clone();
        self.check_status("cluster", &cluster);
    }

    async fn reconcile_resources(&mut self) {
        let now = self.now();
        if now < self.operator.runs_from {
            return;
        }
        self.platform.world().consul.now = now;

        let due = self.resources.values().filter(|(_, next)| *next <= now);
        let due: Vec<Resource> = due.map(|(resource, _)| resource.clone()).collect();
        for resource in due {
            let worker = &self.operator.resources;
            let pause = match worker
                .reconcile(resource.kind, PLACE.0, resource.name)
                .await
            {
                Ok(pause) => i64::try_from(pause.unwrap().as_secs()).unwrap(),
                Err(_) => FAILED_SECONDS,
            };

            let stored = resource.stored(&self.platform.world()).clone();
            self.check_status(resource.name, &stored);
            self.resources
                .insert(resource.name, (resource, after(now, pause)));
        }
    }

    /// Checks rule 25: no resource becomes `Stalled`. Also adds the status and new Events to the log.
    fn check_status(&mut self, subject: &'static str, resource: &Value) {
        let events = std::mem::take(&mut self.platform.world().events);
        if !events.is_empty() {
            self.note(&format!("  Events: {}", events.join(", ")));
        }

        let progress = condition(resource, "Reconciling");
        self.note_change(subject, progress["message"].as_str().unwrap_or_default());

        let stalled = condition(resource, "Stalled");
        assert!(
            stalled["status"] != "True",
            "{subject} is Stalled with {}: {}",
            stalled["reason"],
            stalled["message"]
        );
    }

    /// Checks that the quorum is never lost. Drains honor the disruption budget, so only the operator could cause a loss.
    fn check_quorum(&mut self) {
        let voters = self.platform.world().agents.voters_anywhere();
        let now = self.now();
        match self.quorum {
            Quorum::Awaited if voters >= 3 => self.quorum = Quorum::Required(now),
            Quorum::Required(_) if voters > 0 => self.quorum = Quorum::Required(now),
            Quorum::Required(led) => {
                assert!(
                    now <= after(led, ELECTION_SECONDS_MAX),
                    "the quorum is lost"
                );
            }
            Quorum::Awaited | Quorum::Waived => {}
        }
    }

    /// Checks rule 24: disturbances in Kubernetes only delay a valid change.
    fn check_progress(&self) {
        let now = self.second();
        assert!(
            now < self.last_progress.max(self.disturbed_until) + STANDSTILL_SECONDS_MAX,
            "nothing happens, and an edit has not taken effect"
        );
        assert!(
            now < self.disturbed_until + WORK_SECONDS_MAX,
            "an edit has not taken effect in time"
        );
    }

    fn note(&mut self, event: &str) {
        self.runner.note(event);
    }

    fn note_change(&mut self, subject: &'static str, text: &str) {
        if self.runner.note_change(subject, text) {
            self.last_progress = self.second();
        }
    }
}

fn after(time: Timestamp, seconds: i64) -> Timestamp {
    time + SignedDuration::from_secs(seconds)
}

/// Whether an object of a built-in kind differs.
fn has_changed(before: &Objects, now: &Objects) -> bool {
    now.changed_kinds(before)
        .any(|plural| !plural.starts_with("consul"))
}

/// Null if the resource lacks that condition.
fn condition<'a>(resource: &'a Value, kind: &str) -> &'a Value {
    let all = resource["status"]["conditions"].as_array();
    let found = all.and_then(|all| all.iter().find(|condition| condition["type"] == kind));
    found.unwrap_or(&Value::Null)
}

/// Whether Helm and Flux would stop waiting for this resource.
fn is_ready(resource: &Value) -> bool {
    resource["status"]["observedGeneration"] == resource["metadata"]["generation"]
        && condition(resource, "Ready")["status"] == "True"
        && condition(resource, "Reconciling")["status"] != "True"
}
