//! The randomized scenario. Its seed generates a topology and overlapping faults. A checker that knows the faults decides which
//! guarantees the agents must meet at each moment.
//!
//! | file | job |
//! | --- | --- |
//! | `plan.rs`, `topology.rs`, `draw.rs` | the plan as data, and its generation from a seed |
//! | `formation.rs`, `actions.rs`, `accidents.rs`, `snapshots.rs`, `faults.rs` | execute the plan |
//! | `damage.rs` | damages files, in the scenario `damage` |
//! | `manual_bootstrap.rs` | forms the cluster manually, following the advice in the logs |
//! | `services.rs` | restarts stopped agents, as a service manager does |
//! | `probes.rs` | writes and reads through every agent |
//! | `progress.rs` | checks writes, readiness and status while faults are active |
//! | `once.rs` | checks that each write is applied once, and answered if a quorum returns in time |
//! | `losses.rs` | the cases in which the guarantees allow data loss |
//! | `ending.rs`, `remedies.rs` | check that after the faults the cluster recovers by itself or through the printed remedies |
//! | `shrink.rs` | minimizes a failing plan |
//!
//! With `SEED`, `--plan` prints the plan, `--shrink` minimises it, and `PLAN` replaces it. `IGNORE=false-ready` skips one of the
//! checks that run while faults are active.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use agent_client::Client;
use agent_env::SeededRandom;
use agent_raft::RaftId;
use serde::Serialize;
use uuid::Uuid;

use self::damage::Damages;
use self::faults::Faults;
use self::losses::Losses;
use self::once::Once;
use self::plan::{Action, Plan};
use self::probes::Probes;
use self::progress::Progress;
use self::services::Service;
use self::topology::{Disks, HOSTS, ROOT_TOKEN, Topology};
use crate::cluster::{Backup, Cluster, Runtime};

mod accidents;
mod actions;
mod damage;
mod draw;
mod ending;
mod faults;
mod formation;
mod losses;
mod manual_bootstrap;
mod once;
mod plan;
mod probes;
mod progress;
mod remedies;
mod services;
mod shrink;
mod snapshots;
mod topology;

pub(crate) use plan::word;
pub(crate) use shrink::{Failure, MARK, shrink};

/// Environment variable with a plan that replaces the one of the seed.
const PLAN: &str = "PLAN";

/// Environment variable with the names of [`Broken`] rules that are not checked while faults are active. It lets a run continue
/// past a known bug.
const IGNORE: &str = "IGNORE";

/// Simulated time of a step, and the usual latency of the network.
const STEP: Duration = Duration::from_millis(5);

/// Interval between checks while faults are active.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout of a command that an administrator runs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// The rule that a run has broken. Shrinking only accepts smaller plans that break the same rule.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Broken {
    /// A Raft rule is broken, or there are too many clusters.
    Safety,
    LostWrite,
    /// An agent exits with an error.
    Exit,
    /// Rule 13: a working majority does not accept writes.
    NoWrites,
    /// Rule 13: the faults have ended, but an agent or datacenter does not recover.
    NotBack,
    /// Rule 14: the printed remedies do not work.
    DeadEnd,
    /// Rule 15.
    EmptyAnswer,
    /// Rule 10.
    OtherCluster,
    /// Rule 12.
    FalseReady,
    /// Rule 27: a recovery is accepted while other servers of the cluster work.
    SecondCluster,
    /// The status shows no problem although there is one.
    MissedProblem,
    /// The status shows a problem although there is none.
    FalseProblem,
    /// A command reports a success that did not happen.
    FalseSuccess,
    /// A restore has lowered an index.
    LowerIndex,
    /// Rule 28: a write fails although its agent keeps running and a quorum returns in time.
    FailedWrite,
    /// Rule 28: a write is applied twice.
    RepeatedWrite,
    /// Rule 28: a write is applied although its caller was told that it was not.
    RefusedButApplied,
}

/// The state of a swarm run.
struct Swarm {
    cluster: Cluster,
    topology: Topology,
    random: SeededRandom,
    /// Runs the probes and administrator commands. It is not affected by faults.
    outside: Runtime,
    faults: Faults,
    /// The agents that should be running.
    services: BTreeMap<u8, Service>,
    /// The machine image of the servers.
    image: Option<Backup>,
    /// The last copy of each disk, with its commit index.
    backups: BTreeMap<u8, (Backup, u64)>,
    snapshot: Option<snapshots::Snapshot>,
    /// The last leader of the primary datacenter.
    leader: Option<Leader>,
    probes: Probes,
    progress: Progress,
    once: Once,
    losses: Losses,
    damages: Damages,
    next_check: Duration,
    /// The events so far, which are printed on failure.
    journal: Vec<String>,
}

#[derive(Debug, Clone)]
struct Leader {
    host: u8,
    cluster: Option<Uuid>,
    voters: Vec<BTreeSet<RaftId>>,
}

/// Runs the plan of the seed, or the one in `PLAN`.
pub(crate) fn swarm(seed: u64) -> u64 {
    print_plan(seed);
    run_plan(seed, &plan_of(seed))
}

/// Like [`swarm`], but also damages files.
pub(crate) fn damage(seed: u64) -> u64 {
    let plan = match std::env::var(PLAN) {
        Ok(_) => plan_of(seed),
        Err(_) => draw::plan_with_damage(seed),
    };
    println!("damage: seed {seed}: {plan}");
    run_plan(seed, &plan)
}

/// Two rolled-back servers elect a leader, and the frozen intact server resumes before the first commit. This is a fixed plan
/// because few generated plans hit that window, and which ones do depends on the agent's timing.
pub(crate) fn intact_server_returns_during_election(seed: u64) -> u64 {
    let plan = "servers=3; 0 back-up n1+n2 0; 3000 roll-back n1+n2 131; 3000 freeze n3 8000; 3000 slow-disk n1+n2 9000";
    run_plan(seed, &plan.parse().expect("a plan"))
}

/// Two servers are rolled back while the intact server is frozen for a few seconds. They must wait for it.
pub(crate) fn intact_server_is_slow_to_answer(seed: u64) -> u64 {
    let plan = "servers=3; 0 back-up n1+n2 0; 3000 roll-back n1+n2 131; 3000 freeze n3 4000";
    run_plan(seed, &plan.parse().expect("a plan"))
}

/// A follower's disk stalls. The follower still responds to heartbeats, and lags by only a few entries.
pub(crate) fn follower_disk_stalls(seed: u64) -> u64 {
    let plan = "servers=3 star; 100 stall-disk n2 27000";
    run_plan(seed, &plan.parse().expect("a plan"))
}

fn run_plan(seed: u64, plan: &Plan) -> u64 {
    let mut swarm = Swarm::new(seed, plan.topology);
    swarm.form();
    let start = swarm.now();
    for event in &plan.events {
        swarm.run((start + event.at).saturating_sub(swarm.now()));
        swarm.carry_out(event);
    }
    while !swarm.faults.0.is_empty() {
        swarm.step();
    }
    swarm.end();
    swarm.cluster.digest()
}

/// Prints the plan of a seed without running it.
pub(crate) fn print_plan(seed: u64) {
    println!("swarm: seed {seed}: {}", plan_of(seed));
}

fn plan_of(seed: u64) -> Plan {
    match std::env::var(PLAN) {
        Ok(text) => text.parse().expect("PLAN is a plan"),
        Err(_) => draw::plan(seed),
    }
}

impl Swarm {
    fn new(seed: u64, topology: Topology) -> Self {
        let image = match topology.disks {
            Disks::Empty => None,
            Disks::Image => Some(Backup::image(seed, HOSTS + 1)),
            Disks::ImageWithoutNodeId => Some(Backup::image(seed, HOSTS + 1).without_node_id()),
        };
        let mut cluster = Cluster::new(seed, HOSTS);
        cluster.set_step_time(STEP);
        // Stop the default clients: they write too much for runs that last minutes, and they do not account for restores.
        cluster.shared.stopped.set(true);
        cluster.shared.counter.stopped.set(true);
        Self {
            cluster,
            topology,
            random: SeededRandom::new(seed.rotate_left(32)),
            outside: Runtime::start("outside".to_owned(), std::future::pending()),
            faults: Faults::default(),
            services: BTreeMap::new(),
            image,
            backups: BTreeMap::new(),
            snapshot: None,
            leader: None,
            probes: Probes::default(),
            progress: Progress::default(),
            once: Once::default(),
            losses: Losses::default(),
            damages: Damages::default(),
            next_check: Duration::ZERO,
            journal: Vec::new(),
        }
    }

    fn now(&self) -> Duration {
        self.cluster.now()
    }

    fn step(&mut self) {
        if self.faults.expire(self.now()) {
            self.faults.apply(&self.cluster);
        }
        self.watch_damage();
        self.manage_services();
        self.watch_exposure();
        self.send_probes();
        self.outside.run_for(STEP);
        if let Err(violation) = self.cluster.try_step() {
            self.fail(Broken::Safety, violation);
        }
        self.receive_probes();
        if self.now() >= self.next_check {
            self.next_check = self.now() + CHECK_INTERVAL;
            self.check_progress();
        }
    }

    fn run(&mut self, time: Duration) {
        let until = self.now() + time;
        while self.now() < until {
            self.step();
        }
    }

    /// Runs until `condition` holds, for at most `limit`, and returns its last result.
    fn wait(
        &mut self,
        limit: Duration,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let until = self.now() + limit;
        loop {
            let result = condition(self);
            if result.is_ok() || self.now() >= until {
                return result;
            }
            self.run(CHECK_INTERVAL);
        }
    }

    /// Runs the simulation until `command` has finished, and returns its result.
    fn call<T: 'static>(&mut self, command: impl Future<Output = T> + 'static) -> T {
        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        self.outside.spawn(async move {
            slot.replace(Some(command.await));
        });
        loop {
            self.step();
            if let Some(result) = result.take() {
                return result;
            }
        }
    }

    /// A client of a host's agent, with the management token.
    fn api(&self, host: u8) -> Client {
        let client = self.cluster.client(host).with_timeout(COMMAND_TIMEOUT);
        if self.topology.acls {
            client.with_token(ROOT_TOKEN).expect("a valid header")
        } else {
            client
        }
    }

    /// Whether the agent of a host runs, and has not been told to stop.
    fn is_running(&self, host: u8) -> bool {
        let is_stopping = |service: &Service| service.kill_at.is_some();
        self.cluster.is_up(host) && !self.services.get(&host).is_some_and(is_stopping)
    }

    /// Whether the agent of a host is running, is not frozen, and has a disk that is not stalled.
    fn is_working(&self, host: u8) -> bool {
        self.is_running(host)
            && !self.faults.has(host, Action::Freeze)
            && !self.faults.has(host, Action::StallDisk)
    }

    fn note(&mut self, what: impl Display) {
        tracing::warn!(target: "swarm", "{what}");
        let line = format!("{:>9.3} {what}", self.now().as_secs_f64());
        self.journal.push(line);
    }

    /// Fails, unless the rule is ignored.
    fn report(&self, rule: Broken, what: impl Display) {
        let ignored = std::env::var(IGNORE).unwrap_or_default();
        if !ignored.split(',').any(|name| name == word(rule)) {
            self.fail(rule, what);
        }
    }

    fn fail(&self, rule: Broken, what: impl Display) -> ! {
        let journal = self.journal.join("\n");
        let now = self.now();
        panic!(
            "{journal}\n{}{} after {now:?}: {what}",
            shrink::MARK,
            word(rule)
        );
    }
}
