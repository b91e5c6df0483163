//! The operator against a Kubernetes in memory, with random faults from a seed.

mod restores;

use operator::plan::Step;
use serde_json::json;

use crate::fake_kube::{CUTS, Cut, FakeKube, Reconciled, STALE_TURNS_MAX, TYPO, World};
use crate::support::simulator::{self, Random, Runner, Simulator, Site};
use restores::Restoring;

/// Seeds of an ordinary run.
const SEEDS: u64 = 12;

/// Seeds that once failed, without [`Run::races`] and with them.
const FOUND: [u64; 7] = [143, 374, 549, 1059, 1204, 1625, 1820];
const FOUND_WITH_RACES: [u64; 12] = [
    62, 378, 634, 831, 1706, 1790, 3394, 3431, 3454, 4073, 4234, 4657,
];

/// Further seeds that `tests/simulation/bugs` needs. These and the found ones run without [`Run::mistakes`].
const PINNED: [u64; 4] = [0, 3, 7, 628];

/// Number of seeds from which a run is expected to include every kind of fault.
const SEEDS_WITH_ALL_FAULTS: usize = 60;

/// Faults while operators are working.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    ContainerKilled,
    PodDeleted,
    AllPodsDeleted,
    Drained,
    VolumeLost,
    StrangersData,
    DataCorrupt,
    QuorumLost,
    Scaled,
    ScaledByHand,
    ImageChanged,
    BadImage,
    ConfigChanged,
    Paused,
    SetEdited,
    ObjectDeleted,
    CallCut(Cut),
    /// `spec.hibernate` is set or removed. Not one of [`FAULTS`]: see [`Run::hibernations`].
    Hibernated,
    /// Not in [`FAULTS`] either, like the next five: see [`Run::races`].
    Typo,
    OperatorAway,
    ScaledDown,
    AddressesLost,
    TlsEnabled,
    CertificatesExpired,
    StaleLook,
    OperatorReplaced,
    SecondOperator,
    /// See [`Run::mistakes`].
    ClaimsDeleted,
}

const FAULTS: [Fault; 19] = [
    Fault::ContainerKilled,
    Fault::PodDeleted,
    Fault::AllPodsDeleted,
    Fault::Drained,
    Fault::VolumeLost,
    Fault::StrangersData,
    Fault::DataCorrupt,
    Fault::QuorumLost,
    Fault::Scaled,
    Fault::ScaledByHand,
    Fault::ImageChanged,
    Fault::BadImage,
    Fault::ConfigChanged,
    Fault::Paused,
    Fault::SetEdited,
    Fault::ObjectDeleted,
    Fault::StaleLook,
    Fault::OperatorReplaced,
    Fault::SecondOperator,
];

/// Faults that may stop a pod without the consent of the operator, and so destroy the data on a deleted claim.
const BYPASSES: [Fault; 4] = [
    Fault::PodDeleted,
    Fault::AllPodsDeleted,
    Fault::ScaledByHand,
    Fault::SetEdited,
];

struct Run {
    platform: FakeKube,
    random: Random,
    /// Decides when the cluster hibernates and wakes. It is a separate generator, so that the regression seeds still produce the
    /// same faults. None for those seeds.
    hibernations: Option<Random>,
    /// A separate generator for a late kubelet, spec errors, lost addresses and operator downtime.
    races: Option<Random>,
    /// A separate generator for the site, and for claims that are deleted by mistake.
    mistakes: Option<Random>,
    /// The restore of a cluster with `spec.restoreFrom`.
    restoring: Option<Restoring>,
    /// Whether the agents' file may have been written without a check, because it was deleted or nothing was formed.
    is_unchecked: bool,
    /// Whether a manual scale-down is about to delete pods that the next reconcile still sees.
    is_scaled_by_hand: bool,
    runner: Runner,
    /// Whether two operators take turns.
    rivals: bool,
    servers: usize,
    /// Number of used tokens.
    tokens: usize,
}

impl Simulator for Run {
    const TEST: &'static str = "safety_rules_hold";

    async fn draw(seed: u64) -> Self {
        let mut random = Random(seed);
        let servers = random.pick(&[1, 3, 3, 3, 5]);
        let platform = FakeKube::new(json!({"servers": servers}));
        let mut races = (!FOUND.contains(&seed)).then_some(Random(seed.rotate_left(32) ^ 1));
        if let Some(random) = &mut races {
            let mut world = platform.world();
            world.kubelet_delay = random.pick(&[0, 2, 8]);
            world.retry_join = random.below(3) > 0;
            world.agents.has_stale_leaders = random.below(2) > 0;
            world.agents.connections_last = random.below(2) > 0;
            if random.below(3) == 0 {
                world.change("externalAccess", json!({"type": "LoadBalancer"}));
            } else if random.below(4) == 0 {
                world.change("tls", json!({"mode": "Disabled"}));
            }
        }

        let mut runner = Runner::new(&platform);
        runner.check_copies();
        let is_pinned = [&FOUND[..], &FOUND_WITH_RACES, &PINNED]
            .concat()
            .contains(&seed);
        let mut mistakes = (!is_pinned).then(|| Random::second(seed));
        if let Some(random) = &mut mistakes {
            let site = Site::draw(random);
            site.build(&mut platform.world());
            runner.note(&format!("{site:?}"));
        }
        let restoring = if is_pinned {
            None
        } else {
            Restoring::draw(seed, &platform)
        };
        Run {
            restoring,
            races,
            mistakes,
            is_unchecked: false,
            is_scaled_by_hand: false,
            runner,
            platform,
            random,
            hibernations: (!FOUND.contains(&seed)).then_some(Random(!seed)),
            rivals: false,
            servers,
            tokens: 0,
        }
    }

    async fn play(&mut self) {
        self.disturb_first_restore().await;
        for _ in 0..self.random.below(8) {
            for _ in 0..self.random.below(30) {
                self.round().await;
            }
            self.strike();
            self.hibernate_or_wake();
            self.race();
            self.delete_claims().await;
            self.disturb_restore();
        }
        self.calm().await;

        self.runner.check_end(self.servers);
        let world = self.platform.world();
        assert_eq!(world.list("pods").count(), self.servers, "pods");
        let has_image =
            |pod: &serde_json::Value| pod["spec"]["containers"][0]["image"] == "agent:9";
        assert!(world.list("pods").all(has_image), "the wanted image");
    }

    fn runner(&self) -> &Runner {
        &self.runner
    }
}

impl Run {
    async fn round(&mut self) -> Reconciled {
        let first = if self.rivals { self.random.below(2) } else { 0 };
        let is_fresh =
            self.platform.world().sees_all() & !std::mem::take(&mut self.is_scaled_by_hand);
        let reconciled = self.runner.round_of(first).await;
        if let Some(restoring) = &mut self.restoring {
            restoring.model.turn().await;
        }
        self.check_config();
        if is_fresh && self.is_ready(&reconciled) {
            self.check_reached();
        }
        reconciled
    }

    /// Whether the cluster is ready. `Steady` alone is not enough, because it also occurs between the stages of a security
    /// change.
    fn is_ready(&self, reconciled: &Reconciled) -> bool {
        *reconciled == Reconciled::Step(Step::Steady)
            && self.platform.world().condition("Ready").starts_with("True")
    }

    /// Asserts that a typo in the spec has not reached the agents' configuration file.
    fn check_config(&mut self) {
        let world = self.platform.world();
        let mut refusals = world
            .list("pods")
            .filter_map(|pod| world.start_refusal(pod));
        let has_typo = refusals.any(|why| why.contains(TYPO));
        assert!(!has_typo || self.is_unchecked, "the typo was published");
        let set = world.objects.get("statefulsets", "demo-server");
        let is_formed = set.is_some_and(|set| !set.text().contains("\"-bootstrap\""))
            && !world.cluster()["status"]["clusterID"].is_null();
        self.is_unchecked |= !is_formed && !world.cluster()["spec"]["config"][TYPO].is_null();
    }

    /// Asserts that a ready cluster matches its spec.
    fn check_reached(&self) {
        let world = self.platform.world();
        let spec = &world.cluster()["spec"];
        let is_server = |pod: &&serde_json::Value| {
            pod["metadata"]["labels"]["consulcluster.dev/role"] == "server"
        };
        let pods: Vec<_> = world.list("pods").filter(is_server).collect();
        assert_eq!(pods.len(), self.servers, "Ready with other pods");
        let has_image = |pod: &&serde_json::Value| {
            spec["image"].is_null() || pod["spec"]["containers"][0]["image"] == spec["image"]
        };
        assert!(pods.iter().all(has_image), "Ready with another image");
        assert!(spec["config"][TYPO].is_null(), "Ready with a typo");
        let has_tls = |pod: &&serde_json::Value| pod["spec"].to_string().contains("tls-full");
        let wants_tls = spec["tls"]["mode"] != "Disabled";
        assert!(!wants_tls || pods.iter().all(has_tls), "Ready without TLS");
    }

    /// Sometimes injects one of the faults that only seeds with [`Run::races`] have.
    fn race(&mut self) {
        let Some(random) = &mut self.races else {
            return;
        };
        let has_tls = self.platform.world().cluster()["spec"]["tls"]["mode"] != "Disabled";
        let is_formed = self
            .platform
            .world()
            .condition("Bootstrapped")
            .starts_with("True");
        let (fault, count) = match random.below(8) {
            0 => (Fault::Typo, 0),
            1 => (Fault::OperatorAway, random.below(40)),
            2 | 3 if self.servers > 1 => (Fault::ScaledDown, 0),
            4 => (Fault::AddressesLost, random.pick(&[1, 2, 7])),
            5 | 6 if !has_tls => (Fault::TlsEnabled, 0),
            // Only after the bootstrap, because no real certificate expires that quickly.
            5 if is_formed => (Fault::CertificatesExpired, 0),
            _ => return,
        };
        match fault {
            Fault::TlsEnabled => self.change("tls", json!({"mode": "Generated"})),
            Fault::CertificatesExpired => self.platform.world().expire_certificates(),
            Fault::Typo => {
                self.change("config", json!({TYPO: "DEBUG"}));
                self.is_unchecked |= self
                    .platform
                    .world()
                    .get("configmaps", "demo-config")
                    .is_none();
                self.check_config();
            }
            Fault::ScaledDown => {
                self.servers -= 2;
                self.change("servers", json!(self.servers));
            }
            Fault::AddressesLost => {
                let mut world = self.platform.world();
                let pods = (0..count).map(|number| format!("demo-server-{number}"));
                if pods.filter(|pod| world.delete_balancer(pod)).count() == 0 {
                    return;
                }
            }
            _ => (0..count).for_each(|_| self.platform.world().turn()),
        }
        self.record(fault, count);
    }

    fn record(&mut self, fault: Fault, detail: impl std::fmt::Display) {
        self.runner.note(&format!("{fault:?} {detail}"));
        self.runner.count(&format!("{fault:?}"));
    }

    fn strike(&mut self) {
        let mut fault = self.random.pick(&FAULTS);
        // Half of the faults are between an operator and the API server.
        if self.random.below(2) == 0 {
            fault = Fault::CallCut(self.random.pick(&CUTS));
        }
        let number = self.random.below(self.servers);
        if self.apply(fault, number) {
            self.record(fault, number);
        }
    }

    /// Sometimes deletes the claims of one, several or all servers, while their pods run.
    async fn delete_claims(&mut self) {
        let Some(random) = &mut self.mistakes else {
            return;
        };
        let first = random.below(self.servers);
        let count = random.pick(&[1, 1, 2, self.servers]).min(self.servers);
        if random.below(3) > 0 || !self.platform.world().sees_all() {
            return;
        }

        // The controllers first carry out what has been done by hand.
        self.round().await;
        {
            let mut world = self.platform.world();
            let pods = (first..first + count).map(|number| number % self.servers);
            let pods: Vec<String> = pods.map(|number| format!("demo-server-{number}")).collect();
            let is_settled =
                |pod: &serde_json::Value| pod["metadata"]["deletionTimestamp"].is_null();
            if !world.condition("Bootstrapped").starts_with("True")
                || !world.list("pods").all(is_settled)
                || !pods.iter().all(|pod| world.agents.runs(pod))
            {
                return;
            }
            pods.iter().for_each(|pod| world.delete_claim(pod));
        }
        self.record(Fault::ClaimsDeleted, format!("{count} from {first} on"));

        // No operator could act on a deletion that a stale read hides.
        for _ in 0..STALE_TURNS_MAX {
            self.round().await;
        }
    }

    /// Whether a pod that is not stopping has a deleted claim.
    fn has_deleted_claim(&self) -> bool {
        !endangered(&self.platform.world()).is_empty()
    }

    /// Sometimes sets or removes `spec.hibernate`.
    fn hibernate_or_wake(&mut self) {
        let Some(random) = &mut self.hibernations else {
            return;
        };
        if random.below(3) > 0 {
            return;
        }
        let hibernate = random.below(3) > 0;
        self.change("hibernate", json!(hibernate));
        self.record(Fault::Hibernated, hibernate);
    }

    fn apply(&mut self, fault: Fault, number: usize) -> bool {
        let pod = format!("demo-server-{number}");
        if BYPASSES.contains(&fault) && self.has_deleted_claim() {
            return false;
        }
        match fault {
            Fault::CallCut(cut) => {
                let after = self.random.below(8);
                self.platform.world().cut = Some((after, cut));
            }
            Fault::StaleLook => {
                let back = 1 + self.random.below(STALE_TURNS_MAX);
                self.platform.world().stale = back;
            }
            Fault::OperatorReplaced => self.runner.restart_operator(),
            Fault::SecondOperator => self.rivals = !self.rivals,
            Fault::Scaled => {
                let by = self.random.pick(&[-2, 2]);
                let servers = i32::try_from(self.servers).unwrap() + by;
                self.servers = usize::try_from(servers.clamp(1, 7)).unwrap();
                let servers = self.servers;
                self.change("servers", json!(servers));
            }
            Fault::ImageChanged => {
                let image = format!("agent:{}", self.random.below(5));
                self.change("image", json!(image));
            }
            Fault::BadImage => self.change("image", json!("bad")),
            Fault::ConfigChanged => {
                let level = self.random.pick(&["INFO", "DEBUG", "WARN"]);
                // `log_level` is reloadable, and `log_file` needs restarts.
                let config = json!({"log_level": level, "log_file": format!("/{level}")});
                self.change("config", config);
            }
            Fault::Paused => {
                let paused = self.random.below(2) == 0;
                self.change("paused", json!(paused));
            }
            Fault::ContainerKilled
            | Fault::PodDeleted
            | Fault::AllPodsDeleted
            | Fault::Drained
            | Fault::VolumeLost
            | Fault::StrangersData
            | Fault::DataCorrupt
            | Fault::QuorumLost => return self.hurt(fault, &pod),
            Fault::ScaledByHand | Fault::SetEdited | Fault::ObjectDeleted => {
                return self.meddle(fault);
            }
            Fault::Hibernated
            | Fault::ClaimsDeleted
            | Fault::Typo
            | Fault::OperatorAway
            | Fault::ScaledDown
            | Fault::AddressesLost
            | Fault::TlsEnabled
            | Fault::CertificatesExpired => {
                return false;
            }
        }
        true
    }

    fn change(&self, field: &str, value: serde_json::Value) {
        self.platform.world().change(field, value);
    }

    /// Faults of pods and their volumes.
    fn hurt(&mut self, fault: Fault, pod: &str) -> bool {
        let mut world = self.platform.world();
        if world.get("pods", pod).is_none() {
            return false;
        }
        // With a late kubelet, the model may still count disks whose claims are already being deleted.
        let is_deleted =
            |claim: &serde_json::Value| !claim["metadata"]["deletionTimestamp"].is_null();
        let is_settled =
            self.races.is_none() || !world.list("persistentvolumeclaims").any(is_deleted);
        let is_spared = is_settled && world.agents.spares(pod);
        match fault {
            Fault::ContainerKilled => world.agents.kill(pod),
            Fault::PodDeleted => world.terminate(pod, false),
            Fault::AllPodsDeleted => {
                let names: Vec<String> = world
                    .list("pods")
                    .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
                    .collect();
                names.iter().for_each(|name| world.terminate(name, false));
            }
            Fault::Drained => {
                let is_last_copy = world.is_claim_deleted(pod) && world.agents.needs_disk(pod);
                let is_drained = world.drain(pod);
                assert!(
                    !(is_drained && is_last_copy),
                    "a drain destroys the data of {pod}"
                );
                return is_drained;
            }
            // Disks that the quorum needs are not deleted here.
            Fault::VolumeLost if is_spared => world.delete_with_volume(pod),
            Fault::StrangersData if is_spared => world.agents.stranger(pod),
            Fault::DataCorrupt if is_spared => world.agents.corrupt(pod),
            Fault::QuorumLost if is_settled => {
                let Some((_, lost)) = world.agents.lose_quorum() else {
                    return false;
                };
                lost.iter().for_each(|pod| world.delete_with_volume(pod));
            }
            _ => return false,
        }
        true
    }

    /// Manual changes of objects.
    fn meddle(&mut self, fault: Fault) -> bool {
        let replicas = self.random.below(4);
        let around = [
            ("services", "demo"),
            ("services", "demo-server"),
            ("configmaps", "demo-config"),
            ("poddisruptionbudgets", "demo-server"),
            ("serviceaccounts", "demo"),
        ];
        let (plural, name) = self.random.pick(&around);
        let mut world = self.platform.world();
        if fault == Fault::ObjectDeleted {
            self.is_unchecked |= plural == "configmaps";
            return world.remove(plural, name).is_some();
        }
        if world.get("statefulsets", "demo-server").is_none() {
            return false;
        }
        self.is_scaled_by_hand |= fault == Fault::ScaledByHand;
        let set = world.edit("statefulsets", "demo-server");
        match fault {
            Fault::ScaledByHand => set["spec"]["replicas"] = json!(replicas),
            _ => set["spec"]["template"]["metadata"]["labels"]["edited"] = json!("yes"),
        }
        true
    }

    /// Does what the condition asks an administrator to do.
    fn person(&mut self) {
        if self.save_claim() || self.remedy_restore() {
            return;
        }
        if let Some((field, value)) = self.remedy() {
            self.runner.note(&format!("a person sets {field}: {value}"));
            self.change(field, value);
        }
    }

    /// Follows the advice for a deleted claim, one pod at a time. False if there is none.
    fn save_claim(&mut self) -> bool {
        let mut world = self.platform.world();
        let advice = ["ClaimsIntact", "Reconciling", "Stalled"].map(|kind| world.condition(kind));
        let advice = advice.join("\n");
        let pods = endangered(&world);
        let is_named = |pod: &&String| advice.contains(&format!("data-{pod}"));
        let Some(pod) = pods.iter().find(is_named) else {
            return false;
        };

        if advice.contains("kubectl patch pv") {
            world.retain_volume(pod);
        } else {
            assert!(!world.agents.needs_disk(pod), "{pod} is needed: {advice}");
        }
        world.terminate(pod, false);
        drop(world);

        self.runner.note(&format!("a person deletes {pod}"));
        true
    }

    /// The field of the spec that the condition asks to change, and its new value.
    fn remedy(&mut self) -> Option<(&'static str, serde_json::Value)> {
        let world = self.platform.world();
        let text = world.condition("Stalled");
        if !text.starts_with("True") {
            return None;
        }
        if text.contains("correct spec.config")
            && !world.cluster()["spec"]["config"][TYPO].is_null()
        {
            return Some(("config", json!({})));
        }
        if let Some((_, rest)) = text.split_once("set spec.servers to ") {
            self.servers = rest[..1].parse().unwrap();
            return Some(("servers", json!(self.servers)));
        }
        let code = text
            .split("\"token\":\"")
            .nth(1)
            .and_then(|rest| rest.split('"').next());
        let recovery = match code {
            Some(code) => json!({"token": code}),
            None => {
                // Data that cannot be read or belongs to another cluster.
                let kept = |server: &String| {
                    world.agents.is_corrupt(server)
                        || text.starts_with(&format!("True OtherCluster: {server} "))
                };
                let mut servers = (0..7).map(|number| format!("demo-server-{number}"));
                let server = servers.find(kept)?;
                self.tokens += 1;
                json!({"moveAside": {"server": server, "token": format!("t{}", self.tokens)}})
            }
        };
        Some(("recovery", recovery))
    }

    /// Ends all faults and waits for a steady cluster.
    async fn calm(&mut self) {
        self.rivals = false;
        {
            let mut world = self.platform.world();
            world.cut = None;
            world.see_all();
            world.change("paused", json!(false));
            world.change("hibernate", json!(false));
            world.change("image", json!("agent:9"));
        }
        self.runner.note("calm");
        for round in 0..600 {
            let reconciled = self.round().await;
            if self.is_ready(&reconciled) {
                return;
            }
            // Intervene only every 20 rounds, because some problems heal without an administrator.
            if round % 20 == 19 {
                self.person();
            }
        }
        panic!("the cluster does not converge");
    }
}

/// The servers that have a deleted claim, and are not stopping.
fn endangered(world: &World) -> Vec<String> {
    let staying = world
        .list("pods")
        .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    staying
        .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
        .filter(|pod| world.is_claim_deleted(pod))
        .collect()
}

/// A separate test, so that it runs in parallel with the next one.
#[test]
fn seeds_that_failed_in_the_past_now_pass() {
    simulator::run::<Run>(&[&FOUND[..], &FOUND_WITH_RACES].concat());
}

#[test]
fn safety_rules_hold_under_random_faults() {
    let seeds = simulator::seeds(SEEDS, &[]);
    let counts = simulator::run::<Run>(&seeds);
    assert!(
        seeds.len() < SEEDS_WITH_ALL_FAULTS || counts.kinds().count() > 21,
        "only {counts}"
    );
}

#[test]
#[ignore = "make test-all"]
fn the_same_seed_gives_the_same_run() {
    let summary = |run: &Run| {
        let log = run.runner.log();
        (log, run.platform.world().writes.clone())
    };
    for seed in [1, 2, 3] {
        let first = simulator::play(seed, summary).unwrap();
        assert_eq!(Some(first), simulator::play(seed, summary), "seed {seed}");
    }
}
