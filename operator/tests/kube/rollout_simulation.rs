//! A seeded simulation of good and bad spec edits, with admission control, reboots, lost nodes, missed events and plugin
//! commands.
//!
//! A bad edit must reach only one server, and be rolled back without a revert of the spec. A good edit must reach all servers,
//! one at a time.

mod edits;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use operator::plan::Step;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::fake_kube::{Admission, CUTS, Cut, FakeKube, World};
use crate::rollback::{AUTOMATIC, RETRY, has_quorum, server_uids, supply_all};
use crate::rollout::replace_at_once;
use crate::support::cluster::{annotate, rest, revert, rounds, settled, unprotected};
use crate::support::rollout::{affected, is_whole, resources};
use crate::support::simulator::{self, Random, Runner, Simulator, Site};
use crate::support::timeline::Timeline;
use edits::{Edit, Effect, LATE_SECONDS};

/// Seeds of an ordinary run.
const SEEDS: u64 = 2;

/// Seeds that have found bugs. The first three have a missing PriorityClass, a lost node beside a waiting pod, and a sidecar that exits.
/// Seed 29 has a flapping sidecar, and seeds 167, 310 and 663 a readiness gate. The others overlap a reload with another edit, a failed request or an absent operator.
const FOUND: [u64; 24] = [
    20, 810, 5089, 29, 63, 85, 174, 196, 364, 436, 684, 881, 966, 997, 1056, 1060, 1185, 1626,
    1696, 1751, 1813, 167, 310, 663,
];

/// Further seeds that `tests/simulation/bugs` needs. These and [`FOUND`] run on the default site, as when they were found.
const PINNED: [u64; 2] = [7, 15];

const ROTATE_TOKEN: &str = "consulcluster.dev/rotate-token";

const DEFAULT_DEADLINE_SECONDS: i64 = 600;

/// Time for which a result must hold. It is longer than any flawed container runs before it fails.
const STABLE_SECONDS: i64 = 30;

/// Time in which the quorum returns after the loss of a node. It is far below the default deadline of a trial.
const QUORUM_SECONDS_MAX: i64 = 240;

/// The cluster that a seed starts from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    servers: usize,
    clients: usize,
    rotates_token: bool,
}

/// The faults that are injected into the servers, in addition to the edits.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Harm {
    None,
    /// Reboots, deleted pods and `replace --delete-volume`.
    Restarts,
    LostNode,
}

/// The features that a seed switches on.
#[derive(Debug, Clone, Copy)]
struct Setting {
    shape: Shape,
    harm: Harm,
    admission: Admission,
    checks: bool,
    min_ready_seconds: i64,
    deadline_seconds: i64,
    load_seconds: i64,
    kubelet_delay: usize,
    site: Site,
}

impl Setting {
    fn draw(seed: u64, random: &mut Random) -> Self {
        use Admission::{Accepts, FullQuota, MinimumCpu, NoJobPods, RewritesImages};

        let rotates_token = seed % 16 == 7;
        let (servers, clients) = match random.below(10) {
            _ if rotates_token => (3, 0),
            0 => (1, 0),
            1 => (5, 0),
            2 | 3 => (3, 2),
            _ => (3, 0),
        };
        let mut site = Site::default();
        if !FOUND.contains(&seed) && !PINNED.contains(&seed) {
            site = Site::draw(&mut Random::second(seed));
            // Some edits select a spare node, which only exists if each pod has a node of its own.
            site.nodes = 0;
        }
        let harms = [Harm::None, Harm::Restarts, Harm::LostNode];
        Setting {
            shape: Shape {
                servers,
                clients,
                rotates_token,
            },
            harm: random.pick(if servers == 1 { &harms[..2] } else { &harms }),
            admission: random.pick(&[
                Accepts,
                Accepts,
                Accepts,
                FullQuota,
                MinimumCpu,
                NoJobPods,
                RewritesImages,
            ]),
            checks: random.below(5) > 0,
            min_ready_seconds: random.pick(&[0, 2, 2, 30]),
            deadline_seconds: random.pick(&[60, 60, DEFAULT_DEADLINE_SECONDS]),
            load_seconds: if random.below(12) == 0 { 70 } else { 0 },
            kubelet_delay: random.pick(&[0, 2]),
            site,
        }
    }

    fn runs_jobs(&self) -> bool {
        !matches!(self.admission, Admission::FullQuota | Admission::NoJobPods)
    }

    /// The effect that an edit has in this setting.
    fn effect(&self, edit: &Edit) -> Effect {
        match edit.effect {
            Effect::FailsCheck | Effect::FailsSmallCheck if !(self.checks && self.runs_jobs()) => {
                Effect::FailsTrial
            }
            Effect::FailsSmallCheck if self.admission == Admission::MinimumCpu => {
                Effect::FailsTrial
            }
            Effect::FailsSmallCheck => Effect::FailsCheck,
            Effect::FailsLate if self.min_ready_seconds > LATE_SECONDS => Effect::FailsTrial,
            Effect::FailsInClients if self.shape.clients == 0 => Effect::Works,
            effect => effect,
        }
    }

    /// Time for one deadline, the longest crash back-off, and two turns of each agent.
    fn seconds_max(&self) -> i64 {
        let agents = i64::try_from(self.shape.servers + self.shape.clients).unwrap();
        self.deadline_seconds + 300 + 2 * agents * (self.min_ready_seconds + self.load_seconds + 30)
    }
}

/// A steady cluster. If its shape rotates the management token, also the token that is being replaced.
type Formed = (FakeKube, Option<String>);

/// A fork of the cluster of this shape, which is formed only once.
async fn formed(shape: Shape) -> Formed {
    static FORMED: Mutex<BTreeMap<Shape, Arc<OnceCell<Formed>>>> = Mutex::new(BTreeMap::new());
    let cell = Arc::clone(FORMED.lock().unwrap().entry(shape).or_default());
    let (platform, old_token) = cell.get_or_init(|| Box::pin(form(shape))).await;
    (platform.fork(), old_token.clone())
}

async fn form(shape: Shape) -> Formed {
    let mut spec = if shape.rotates_token {
        json!({"servers": shape.servers})
    } else {
        unprotected(shape.servers)
    };
    spec["clients"] = json!(shape.clients);
    spec["resources"] = resources("500m", 1024);
    let platform = settled(spec).await;
    platform.world().skip(60);
    if !shape.rotates_token {
        return (platform, None);
    }

    // Rotate once first, because the fake agents only store a token that the operator has created.
    annotate(&platform, ROTATE_TOKEN, "1");
    rest(&platform).await;
    let token = platform.world().secret("demo-security", "token");
    annotate(&platform, ROTATE_TOKEN, "2");
    (platform, token)
}

struct Simulation {
    setting: Setting,
    random: Random,
    platform: FakeKube,
    timeline: Timeline,
    old_token: Option<String>,
    first_spec: Value,
    /// The spec as the user last wrote it.
    spec: Value,
    first_uids: Vec<Value>,
    /// The effects of all edits so far.
    effects: Vec<Effect>,
    /// Whether anything but the first edit may have restarted a server.
    is_disturbed: bool,
    /// Whether a late failure has reached all servers, so that its rollout may have ended before the first crash.
    has_escaped: bool,
}

impl Simulator for Simulation {
    const TEST: &'static str = "random_edits_reach";

    async fn draw(seed: u64) -> Self {
        let mut random = Random(seed);
        let setting = Setting::draw(seed, &mut random);
        let (platform, old_token) = formed(setting.shape).await;

        let mut world = platform.world();
        world.admission = setting.admission;
        world.kubelet_delay = setting.kubelet_delay;
        world.load_seconds = setting.load_seconds;
        world.probes_at_once = true;
        setting.site.build(&mut world);
        let mut policy = json!({
                    "checkImage": setting.checks,
                    "minReadySeconds": setting.min_ready_seconds,
        });
        if setting.deadline_seconds != DEFAULT_DEADLINE_SECONDS {
            policy["progressDeadlineSeconds"] = json!(setting.deadline_seconds);
        }
        world.change("updatePolicy", policy);
        let spec = world.cluster()["spec"].clone();
        let first_uids = server_uids(&world);
        drop(world);

        Simulation {
            setting,
            random,
            timeline: Timeline::new(&platform),
            platform,
            old_token,
            first_spec: spec.clone(),
            spec,
            first_uids,
            effects: Vec::new(),
            is_disturbed: setting.shape.rotates_token,
            has_escaped: false,
        }
    }

    async fn play(&mut self) {
        self.timeline.note(&format!("{:?}", self.setting));
        self.timeline.runner.check_copies();
        if self.old_token.is_some() {
            rounds(&self.platform, self.random.below(12)).await;
        }
        let mut edit = self.edit();
        self.rounds_with_faults().await;
        for _ in 0..self.random.pick(&[0, 0, 0, 1, 1, 2]) {
            if self.effects.contains(&Effect::FailsLate) {
                break;
            }
            // Good edits are not reverted, except for the log volume, which would make a later bad edit work.
            if edit.effect != Effect::Works || !edit.fields["volumes"].is_null() {
                self.revert(&edit);
            }
            self.is_disturbed = true;
            edit = self.edit();
            self.rounds_with_faults().await;
        }
        self.platform.world().cut = None;
        self.platform.world().see_all();

        let mut is_bad = self.setting.effect(&edit) != Effect::Works;
        if self.setting.harm == Harm::LostNode {
            self.lose_node();
            if self.random.below(3) == 0 {
                self.demand("a minute passes", 0, 65, |_, _| true).await;
                self.revert(&edit);
                is_bad = false;
            }
            self.demand(
                "the quorum returns",
                QUORUM_SECONDS_MAX,
                STABLE_SECONDS,
                |_, world| has_quorum(world),
            )
            .await;
            self.timeline.note("the node is back");
            self.platform.world().restore_nodes();
        }
        if is_bad {
            self.demand_rollback(&edit).await;
            if self.random.below(5) == 0 {
                self.retry();
                self.demand_rollback(&edit).await;
            }
            self.remedy(&edit).await;
        }

        self.demand(
            "a good spec is rolled out",
            self.setting.seconds_max(),
            0,
            |this, world| {
                this.timeline.step() == Some(&Step::Steady)
                    && this
                        .old_token
                        .as_ref()
                        .is_none_or(|token| !world.consul.has_token(token))
                    && is_whole(world)
            },
        )
        .await;
        self.timeline.runner.check_end(self.setting.shape.servers);
        let world = self.platform.world();
        for key in ["log_level", "enable_debug", "log_file"] {
            assert!(
                world
                    .used(key)
                    .iter()
                    .all(|used| *used == self.spec["config"][key]),
                "an agent lacks {key}"
            );
        }
    }

    fn runner(&self) -> &Runner {
        &self.timeline.runner
    }
}

impl Simulation {
    fn edit(&mut self) -> Edit {
        let mut edits = self.random.pick(&[
            edits::good,
            edits::mistakes,
            edits::premature,
            edits::flawed,
            edits::flawed,
        ])();
        edits.retain(|edit| match self.setting.effect(edit) {
            // A sidecar may exit while its agent loads.
            Effect::FailsOnce => self.setting.harm == Harm::None && self.setting.load_seconds == 0,
            // Two crashing servers leave no room for a further failure.
            Effect::FailsLate => self.setting.harm == Harm::None && self.setting.shape.servers > 1,
            _ => true,
        });
        let edit = edits.swap_remove(self.random.below(edits.len()));
        let effect = self.setting.effect(&edit);
        self.timeline
            .note(&format!("edit, {effect:?}: {}", edit.fields));
        self.effects.push(effect);

        let mut world = self.platform.world();
        for (field, value) in edit.fields.as_object().unwrap() {
            world.change(field, value.clone());
        }
        self.spec = world.cluster()["spec"].clone();
        edit
    }

    fn revert(&mut self, edit: &Edit) {
        self.timeline.note("the edit is reverted");
        let mut world = self.platform.world();
        for field in edit.fields.as_object().unwrap().keys() {
            match self.first_spec.get(field) {
                Some(value) => world.change(field, value.clone()),
                None => revert(&mut world, field),
            }
        }
        self.spec = world.cluster()["spec"].clone();
    }

    fn retry(&mut self) {
        self.timeline.note("retry");
        let now = self.platform.world().now.to_string();
        annotate(&self.platform, RETRY, &now);
    }

    fn lose_node(&mut self) {
        let pod = format!(
            "demo-server-{}",
            self.random.below(self.setting.shape.servers)
        );
        self.timeline.note(&format!("the node of {pod} is lost"));
        self.platform.world().lose_node(&pod);
        self.is_disturbed = true;
    }

    async fn remedy(&mut self, edit: &Edit) {
        self.is_disturbed = true;
        if !edit.can_be_supplied || self.random.below(3) == 0 {
            return self.revert(edit);
        }
        if self.setting.runs_jobs() && self.setting.shape.servers > 1 {
            self.demand("the status promises a retry", 120, 0, |_, world| {
                let stalled = world.condition("Stalled");
                !stalled.starts_with("True RolledBack") || stalled.contains(AUTOMATIC)
            })
            .await;
        } else {
            self.retry();
        }
        self.timeline
            .note("the missing objects and the spare node appear");
        supply_all(&mut self.platform.world());
    }

    async fn rounds_with_faults(&mut self) {
        for _ in 0..self.random.below(25) {
            let pod = self.random.pick(&[
                "demo-server-0",
                "demo-server-1",
                "demo-server-2",
                "demo-client-0",
            ]);
            let may_harm = self.setting.harm == Harm::Restarts
                && self.platform.world().get("pods", pod).is_some();
            let fault = self.random.below(30);
            self.is_disturbed |= may_harm && fault <= 2;
            match fault {
                0 if may_harm => {
                    self.timeline.note(&format!("the node of {pod} reboots"));
                    self.platform.world().agents.kill(pod);
                }
                1 if may_harm => {
                    self.timeline.note(&format!("{pod} is deleted"));
                    self.platform.world().terminate(pod, false);
                }
                2 if may_harm && self.platform.world().sees_all() => {
                    self.timeline
                        .note("replace --delete-volume for several servers");
                    futures::join!(self.timeline.round(), replace_at_once(&self.platform, 3));
                    self.check();
                }
                3 | 4 => {
                    let cut = (self.random.below(4), self.random.pick(&CUTS));
                    self.timeline.note(&format!("a request fails: {cut:?}"));
                    self.platform.world().cut = Some(cut);
                    // The times of turns are not recorded while a request is parked.
                    self.is_disturbed |= cut.1 == Cut::Parked;
                }
                5 => {
                    self.timeline.note("the operator misses events");
                    self.timeline.skip(self.random.pick(&[10, 10, 40, 90]));
                }
                // No retry after `FailsOnce`: it would discard the crash, which the container does not repeat in the same pod.
                6 if self.random.below(4) == 0 && !self.effects.contains(&Effect::FailsOnce) => {
                    self.retry()
                }
                _ => {}
            }
            self.timeline.round().await;
            self.check();
        }
    }

    async fn demand_rollback(&mut self, edit: &Edit) {
        let what = format!(
            "full failure tolerance without a revert, and Stalled with {:?}",
            edit.cause
        );
        self.demand(
            &what,
            self.setting.seconds_max(),
            STABLE_SECONDS,
            |this, world| {
                let stalled = world.condition("Stalled");
                this.has_escaped
                    || (stalled.starts_with("True")
                        && stalled.contains(edit.cause)
                        && is_whole(world))
            },
        )
        .await;
    }

    /// Runs until a condition has held for `stable_seconds`. It must begin to hold within `seconds_max`.
    async fn demand(
        &mut self,
        what: &str,
        seconds_max: i64,
        stable_seconds: i64,
        holds: impl Fn(&Self, &World) -> bool,
    ) {
        let deadline = self.timeline.seconds() + seconds_max;
        let mut since = None;
        loop {
            self.timeline.skip_if_idle();
            self.timeline.round().await;
            self.check();

            let now = self.timeline.seconds();
            since = holds(self, &self.platform.world()).then(|| since.unwrap_or(now));
            match since {
                Some(since) if now - since >= stable_seconds => return,
                Some(_) => {}
                None => assert!(now < deadline, "not in {seconds_max} s: {what}"),
            }
        }
    }

    /// The rules that hold after every round.
    fn check(&mut self) {
        let world = self.platform.world();
        assert_eq!(world.cluster()["spec"], self.spec, "the spec was changed");
        assert!(
            !self
                .old_token
                .as_ref()
                .is_some_and(|token| world.would_revive(token)),
            "the next leader would create the old token again"
        );
        let claims = world.list("persistentvolumeclaims");
        let deleted = claims.filter(|claim| !claim["metadata"]["deletionTimestamp"].is_null());
        assert!(deleted.count() <= 1, "several volumes are deleted at once");

        let servers = affected(&world, "demo-server");
        if self.effects.contains(&Effect::FailsLate) {
            self.has_escaped |= servers.len() == self.setting.shape.servers;
        } else {
            let clients = affected(&world, "demo-client");
            assert!(
                servers.len() <= 1,
                "a bad change has reached the servers {servers:?}"
            );
            assert!(
                clients.len() <= 1,
                "a bad change has reached the clients {clients:?}"
            );
        }
        if self.effects == [Effect::FailsCheck] {
            let is_untouched = self.is_disturbed || server_uids(&world) == self.first_uids;
            assert!(
                servers.is_empty() && is_untouched,
                "a server stops for a change that fails its check"
            );
        }
        if self.effects == [Effect::Works] && !self.is_disturbed {
            self.timeline
                .assert_distance(self.setting.min_ready_seconds);
        }
    }
}

#[test]
fn random_edits_reach_agents_in_rollout_order_and_bad_edits_are_rolled_back() {
    simulator::run::<Simulation>(&simulator::seeds(SEEDS, &FOUND));
}
