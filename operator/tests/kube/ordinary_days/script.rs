//! Generates from a seed the user's edits and the disturbances in Kubernetes, day by day. Pure.

use serde_json::{Value, json};

use super::chart::{self, Dependency, Resource};
use super::fields::{CLUSTER, Edit, is_valid_change};
use crate::fake_kube::{Autoscaler, Outage};
use crate::support::cluster::unprotected;
use crate::support::simulator::{Random, Site};

/// Every disturbance of a day ends by this second, and the next day begins with a steady cluster. So the delays of one pod cannot
/// add up to the deadline of 600 s, after which `Stalled` would be correct.
pub(super) const DISTURBED_SECONDS_MAX: i64 = 480;

/// When disturbances begin. Most fall into a rollout, which takes about a minute.
const BEGINNINGS: [i64; 12] = [0, 0, 2, 4, 7, 10, 15, 20, 25, 35, 60, 180];

/// How long an outage lasts, or how late an object is.
const DELAYS: [i64; 9] = [5, 15, 20, 25, 30, 40, 60, 150, 300];

/// Fields that stop the operator's work until a person removes them.
const HOLDS: [&str; 3] = ["hibernate", "paused", "updatePolicy.pauseBefore"];

/// Fields whose default depends on the cluster's past, so that removing one does not undo its edit.
const STICKY_FIELDS: [&str; 4] = ["acl", "gossip", "image", "tls"];

/// A kind of event that a seed can enable.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Feature {
    /// The first day begins without a cluster.
    Installation,
    /// The chart has config entries and ACL objects.
    ConsulObjects,
    /// The cluster names Secrets, a ServiceAccount or a PriorityClass that arrive after it.
    LateDependencies,
    Drains,
    LateNodes,
    RefusedPods,
    RefusedWrites,
    RegistryOutages,
    ApiServerRestarts,
    OperatorRestarts,
    FailedTransfers,
    /// Months pass after the last edit.
    Aging,
    /// The node of a server is lost for good. The spec allows to replace the server.
    LostNodes,
    DamagedVolumes,
    /// Somebody deletes the claim of one server by mistake.
    DeletedClaims,
    Autoscalers,
}

/// The features that the first stream of a seed enables.
const FEATURES: [Feature; 14] = [
    Feature::Installation,
    Feature::ConsulObjects,
    Feature::LateDependencies,
    Feature::Drains,
    Feature::LateNodes,
    Feature::RefusedPods,
    Feature::RefusedWrites,
    Feature::RegistryOutages,
    Feature::ApiServerRestarts,
    Feature::OperatorRestarts,
    Feature::FailedTransfers,
    Feature::Aging,
    Feature::LostNodes,
    Feature::DamagedVolumes,
];

#[derive(Debug, Clone)]
pub(super) enum Action {
    /// Creates the ConsulCluster, or replaces its spec.
    ApplyCluster(Value),
    ApplyResource(Resource),
    Create(Dependency),
    Outage {
        outage: Outage,
        seconds: i64,
    },
    /// Drains the node of a pod, which `choice` selects. The next node for that pod is late.
    Drain {
        choice: usize,
        late_seconds: i64,
    },
    /// The operator crashes during a reconcile, after this many writes.
    RestartOperator {
        writes: usize,
        down_seconds: i64,
    },
    FailNextTransfer,
    /// A failure of the server that `choice` selects, injected as soon as the cluster can spare one.
    Mishap {
        choice: usize,
        mishap: Mishap,
    },
    /// An autoscaler tries to remove the node that `choice` selects. The next node for pending pods is late.
    Consolidate {
        autoscaler: Autoscaler,
        choice: usize,
        late_seconds: i64,
    },
    AddNodeLike(String),
    RemoveNode(String),
    /// The administrator learns that the claim of this server is being deleted.
    NoticeClaim(String),
}

/// A failure of one server that the other servers can make up for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Mishap {
    UnreachableNode { volumes_move: bool },
    DeletedNode { volumes_move: bool },
    DamagedVolume,
    DeletedClaim { unnoticed_seconds: i64 },
}

/// The actions between two steady states.
#[derive(Debug, Clone, Default)]
pub(super) struct Day {
    /// Whether a quarter of the certificates' lifetime passes before this day.
    pub(super) ages: bool,
    /// The actions, each with the second at which it happens.
    pub(super) actions: Vec<(i64, Action)>,
}

/// What the user has applied.
#[derive(Debug, Clone)]
pub(super) struct Chart {
    pub(super) spec: Value,
    pub(super) resources: Vec<Resource>,
    /// All dependencies so far, including those that only an earlier spec has named.
    dependencies: Vec<Dependency>,
}

pub(super) struct Script {
    pub(super) features: Vec<Feature>,
    pub(super) site: Site,
    /// The spec of the cluster that runs before the first day. None for an installation.
    pub(super) formed: Option<Value>,
    /// The shortest time between two reconciles of the cluster.
    pub(super) reaction_seconds: i64,
    pub(super) days: Vec<Day>,
    /// The chart after the last day.
    pub(super) chart: Chart,
}

impl Chart {
    /// An installation in the right order and without disturbances.
    pub(super) fn calm_installation(&self) -> Day {
        let dependencies = self.dependencies.iter().copied().map(Action::Create);
        let resources = self.resources.iter().cloned().map(Action::ApplyResource);
        let actions = dependencies
            .chain([Action::ApplyCluster(self.spec.clone())])
            .chain(resources);
        Day {
            ages: false,
            actions: actions.map(|action| (0, action)).collect(),
        }
    }
}

impl Script {
    pub(super) fn draw(seed: u64) -> Self {
        let mut random = Random(seed);
        let mut features = FEATURES.to_vec();
        features.retain(|_| random.below(4) == 0);
        let mut spec = draw_shape(&mut random);
        if features.contains(&Feature::LostNodes) {
            spec["recovery"] = json!({"replaceLostServerAfterSeconds": 30});
        }

        let mut author = Author {
            random,
            features,
            first_spec: spec.clone(),
            chart: Chart {
                spec,
                resources: Vec::new(),
                dependencies: Vec::new(),
            },
            edited: Vec::new(),
            day: Day::default(),
        };
        let mut days = author.days();
        let reaction_seconds = author.random.pick(&[1, 3, 6]);

        author.random = Random::second(seed);
        let site = author.add_site(&mut days);

        let is_formed = !author.has(Feature::Installation);
        Script {
            formed: is_formed.then_some(author.first_spec),
            features: author.features,
            site,
            reaction_seconds,
            days,
            chart: author.chart,
        }
    }
}

/// Picks the initial spec. There are only a few, because each is formed once and then forked.
fn draw_shape(random: &mut Random) -> Value {
    match random.below(10) {
        0 => json!({"servers": 1}),
        1 => unprotected(5),
        2 | 3 => json!({"servers": 3, "clients": 1, "clientDaemonSet": true}),
        4..=6 => unprotected(3),
        _ => json!({"servers": 3}),
    }
}

/// The state of the script generator.
struct Author {
    random: Random,
    features: Vec<Feature>,
    first_spec: Value,
    chart: Chart,
    /// Edited fields of the cluster that a later edit may revert.
    edited: Vec<&'static str>,
    day: Day,
}

impl Author {
    fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn at(&mut self, second: i64, action: Action) {
        self.day.actions.push((second, action));
    }

    fn days(&mut self) -> Vec<Day> {
        if self.has(Feature::ConsulObjects) {
            self.add_resources();
        }
        let is_late = self.has(Feature::Installation) && self.random.below(3) == 0;
        self.edit_cluster(if is_late { 30 } else { 0 });
        let mut days = vec![self.finish_day()];

        for _ in 0..self.random.below(3) {
            self.edit_cluster(0);
            self.edit_resources();
            days.push(self.finish_day());
        }

        if self.has(Feature::Aging) {
            // The certificates of the first day would expire before the fifth of these days.
            for _ in 0..5 {
                self.day.ages = true;
                days.push(self.finish_day());
            }
        }
        days
    }

    fn add_resources(&mut self) {
        let mut resources = chart::config_entries();
        if has_acls(&self.chart.spec) {
            resources.extend(chart::acl_objects());
        }
        for resource in &resources {
            let second = self.random.pick(&[0, 1, 2, 20, 90, 200]);
            self.at(second, Action::ApplyResource(resource.clone()));
        }
        self.chart.resources = resources;
    }

    /// Edits the first resource of each kind.
    fn edit_resources(&mut self) {
        let resources = self
            .chart
            .resources
            .chunk_by_mut(|left, right| left.kind == right.kind);
        for same_kind in resources {
            let resource = &mut same_kind[0];
            let kind = resource.kind.resource().kind;
            resource.spec = Edit::draw(&kind, &mut self.random).apply(&kind, &resource.spec);

            let second = self.random.pick(&BEGINNINGS);
            let action = Action::ApplyResource(resource.clone());
            self.day.actions.push((second, action));
        }
    }

    /// Changes a few fields at once. Sometimes a second change follows while the first one is rolled out.
    fn edit_cluster(&mut self, mut second: i64) {
        self.change_fields(second);
        if self.random.below(4) == 0 {
            second += self.random.pick(&[3, 10, 20, 40]);
            self.change_fields(second);
        }

        let held = self.chart.spec.clone();
        for path in HOLDS {
            let removal = Edit::restoring(path, &self.first_spec);
            self.chart.spec = removal.apply(CLUSTER, &self.chart.spec);
        }
        if self.chart.spec != held {
            second += self.random.pick(&DELAYS);
            self.at(second, Action::ApplyCluster(self.chart.spec.clone()));
        }
    }

    fn change_fields(&mut self, second: i64) {
        let before = self.chart.spec.clone();
        let mut changes = 1 + self.random.below(3);
        while changes > 0 {
            let edit = self.draw_edit();
            let spec = edit.apply(CLUSTER, &self.chart.spec);
            let keeps_acls = has_acls(&spec) || !self.has_acl_objects();
            if spec == self.chart.spec || !keeps_acls || !is_valid_change(&before, &spec) {
                continue;
            }

            if self.can_restore(edit.path) {
                self.edited.push(edit.path);
            }
            self.chart.spec = spec;
            changes -= 1;
        }

        self.create_dependencies(second);
        self.at(second, Action::ApplyCluster(self.chart.spec.clone()));
    }

    /// Whether an edit may give this field its first value again. A volume cannot shrink.
    fn can_restore(&self, path: &'static str) -> bool {
        let is_removal = Edit::restoring(path, &self.first_spec).value.is_null();
        path != "storage.size" && !(is_removal && STICKY_FIELDS.contains(&path))
    }

    fn has_acl_objects(&self) -> bool {
        self.chart.resources.len() > chart::config_entries().len()
    }

    fn draw_edit(&mut self) -> Edit {
        match self.random.below(4) {
            0 if !self.edited.is_empty() => {
                Edit::restoring(self.random.pick(&self.edited), &self.first_spec)
            }
            1 | 2 if self.has(Feature::LateDependencies) => {
                let mut edits: Vec<Edit> = Edit::all(CLUSTER)
                    .filter(|edit| !Dependency::of(&edit.value).is_empty())
                    .collect();
                edits.swap_remove(self.random.below(edits.len()))
            }
            _ => Edit::draw(CLUSTER, &mut self.random),
        }
    }

    fn create_dependencies(&mut self, second: i64) {
        for dependency in Dependency::of(&self.chart.spec) {
            if self.chart.dependencies.contains(&dependency) {
                continue;
            }
            let delay = if self.has(Feature::LateDependencies) {
                self.random.pick(&DELAYS)
            } else {
                0
            };
            self.at(second + delay, Action::Create(dependency));
            self.chart.dependencies.push(dependency);
        }
    }

    /// Draws the site, and adds the disturbances that concern its nodes and claims to the finished days.
    fn add_site(&mut self, days: &mut [Day]) -> Site {
        let mut site = Site::draw(&mut self.random);
        // The operator replaces no client whose local volume is lost.
        let stores_clients = |(_, action): &(i64, Action)| matches!(action, Action::ApplyCluster(spec) if !spec["clientPods"]["storage"].is_null());
        site.volumes_move |= days.iter().flat_map(|day| &day.actions).any(stores_clients);

        let mut features = Vec::new();
        if self.random.below(4) == 0 {
            features.push(Feature::DeletedClaims);
        }
        if site.nodes > 0 && self.random.below(2) == 0 {
            features.push(Feature::Autoscalers);
        }
        for day in days {
            let added = self.disturb_day(&features);
            day.actions.extend(added.actions);
        }
        self.features.extend(features);
        site
    }

    fn finish_day(&mut self) -> Day {
        self.disturb_day(&self.features.clone())
    }

    /// Adds the disturbances of these features, and starts the next day.
    fn disturb_day(&mut self, features: &[Feature]) -> Day {
        for &feature in features {
            for _ in 0..self.random.pick(&[0, 1, 1, 2]) {
                if let Some(action) = self.draw_disturbance(feature) {
                    let second = self.random.pick(&BEGINNINGS);
                    self.at(second, action);
                }
            }
        }
        std::mem::take(&mut self.day)
    }

    fn draw_disturbance(&mut self, feature: Feature) -> Option<Action> {
        use Outage::{Injector, ObjectPolicy, ObjectQuota, ObjectWebhook, PodQuota, PodWebhook};

        let seconds = self.random.pick(&DELAYS);
        let mut one_of = |outages: &[Outage]| Action::Outage {
            outage: outages[self.random.below(outages.len())].clone(),
            seconds,
        };
        let action = match feature {
            Feature::LateNodes => one_of(&[Outage::Nodes]),
            Feature::RefusedPods => one_of(&[Injector, PodQuota, PodWebhook]),
            Feature::RefusedWrites => one_of(&[ObjectPolicy, ObjectQuota, ObjectWebhook]),
            Feature::RegistryOutages => one_of(&[Outage::Registry]),
            Feature::ApiServerRestarts => Action::Outage {
                outage: Outage::ApiServer,
                seconds: seconds.min(60),
            },
            Feature::Drains => Action::Drain {
                choice: self.random.below(1000),
                late_seconds: self.random.pick(&[0, seconds]),
            },
            Feature::OperatorRestarts => Action::RestartOperator {
                writes: self.random.below(3),
                down_seconds: seconds.min(60),
            },
            Feature::FailedTransfers => Action::FailNextTransfer,
            Feature::LostNodes => {
                let volumes_move = self.random.below(3) == 0;
                let mishap = self.random.pick(&[
                    Mishap::UnreachableNode { volumes_move },
                    Mishap::DeletedNode { volumes_move },
                ]);
                let choice = self.random.below(1000);
                Action::Mishap { choice, mishap }
            }
            Feature::DamagedVolumes => Action::Mishap {
                choice: self.random.below(1000),
                mishap: Mishap::DamagedVolume,
            },
            Feature::DeletedClaims => Action::Mishap {
                choice: self.random.below(1000),
                mishap: Mishap::DeletedClaim {
                    unnoticed_seconds: seconds,
                },
            },
            Feature::Autoscalers => Action::Consolidate {
                autoscaler: self
                    .random
                    .pick(&[Autoscaler::Karpenter, Autoscaler::ClusterAutoscaler]),
                choice: self.random.below(1000),
                late_seconds: seconds,
            },
            Feature::Installation
            | Feature::ConsulObjects
            | Feature::LateDependencies
            | Feature::Aging => return None,
        };
        Some(action)
    }
}

fn has_acls(spec: &Value) -> bool {
    spec["acl"]["enabled"] != false
}
