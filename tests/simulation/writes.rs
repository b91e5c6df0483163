//! The checker for rule 28. A seed switches on a few kinds of objects and a few faults. Programs create and remove objects
//! through every agent, and a rival lists and removes them through the leader, so that a write that is applied again shows.
//! It uses only HTTP.
//!
//! | file | job |
//! | --- | --- |
//! | `plan.rs` | the episodes as data, and their generation from a seed |
//! | `objects.rs` | the requests that create, remove and list each kind of object |
//! | `programs.rs` | send these requests |
//! | `ledger.rs` | compares what the callers were told with what the lists show |
//! | `setup.rs`, `episodes.rs`, `twists.rs` | form the cluster, and execute the plan |
//!
//! `../promise.rs` decides which writes may fail. `SEED=17 EPISODES=1,3` runs only these episodes of a seed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use agent_client::Client;
use agent_env::SeededRandom;
use serde::Serialize;

use self::ledger::Ledger;
use self::plan::{HOSTS, Setup};
use self::programs::Load;
use crate::cluster::{Cluster, Runtime};
use crate::net::NetworkConditions;
use crate::promise::CALLER_TIMEOUT;
use crate::swarm::{MARK, word};

mod episodes;
mod ledger;
mod objects;
mod plan;
mod programs;
mod setup;
mod twists;

/// Environment variable with the numbers of the episodes to run, separated by commas.
const EPISODES: &str = "EPISODES";

/// Simulated time of a tick, and the maximum latency of the network.
const TICK: Duration = Duration::from_millis(5);

/// Simulated time of a tick while no program writes.
const IDLE_TICK: Duration = Duration::from_millis(25);

/// Timeout for events that have no deadline in rule 28, such as a join.
const PATIENCE: Duration = Duration::from_secs(180);

/// The rule that a run has broken.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Broken {
    /// A Raft rule is broken, an agent exits, or the cluster does not recover.
    Cluster,
    /// A write fails although its origin keeps running and a quorum returns in time.
    FailedWrite,
    /// A write takes too long after the loss of one leader or of an idle connection.
    SlowWrite,
    /// A write is refused or answered with false, and nothing but its own first copy explains that.
    WrongAnswer,
    /// An object is created again, or returns after its removal.
    RepeatedWrite,
    /// A write is applied although its caller was told that it was not.
    RefusedButApplied,
    /// A write is applied minutes after its origin has given up.
    LateWrite,
    /// An acknowledged write has no effect.
    LostWrite,
}

struct Run {
    cluster: Cluster,
    setup: Setup,
    random: SeededRandom,
    /// Runs programs and administrator commands. It is not affected by faults.
    outside: Runtime,
    ledger: Rc<RefCell<Ledger>>,
    load: Load,
    /// The hosts that no fault separates from a quorum, each with the time since which that has been so.
    served: BTreeMap<u8, Duration>,
    /// The longest time that a write through a host may currently take.
    stall_limits: BTreeMap<u8, Duration>,
    /// The events so far, which are printed on failure.
    journal: Vec<String>,
}

/// Runs the plan of a seed, or those of its episodes that `EPISODES` lists.
pub(crate) fn writes(seed: u64) -> u64 {
    let (setup, episodes) = plan::draw(seed);
    let selected = std::env::var(EPISODES).ok();
    let mut run = Run::new(seed, setup);
    run.form();
    for (number, episode) in (1..).zip(episodes) {
        let is_listed = |list: &String| list.split(',').any(|item| item.parse() == Ok(number));
        if selected.as_ref().is_none_or(is_listed) {
            run.note(format!("{number}. {episode:?}"));
            run.carry_out(episode);
        }
    }

    run.wait_until("the failed writes are judged", |run| {
        run.ledger.borrow().promise.is_settled()
    });
    run.audit();
    run.cluster.digest()
}

impl Run {
    fn new(seed: u64, setup: Setup) -> Self {
        let cluster = Cluster::new(seed, HOSTS);
        cluster.shared.stopped.set(true);
        cluster.shared.counter.stopped.set(true);
        cluster.net.set_conditions(NetworkConditions {
            latency: (Duration::ZERO, TICK),
            ..NetworkConditions::GOOD
        });
        Self {
            cluster,
            journal: vec![format!("writes: seed {seed}: {setup:?}")],
            setup,
            random: SeededRandom::new(seed.rotate_left(32)),
            outside: Runtime::start("outside".to_owned(), std::future::pending()),
            ledger: Rc::default(),
            load: Load::default(),
            served: BTreeMap::new(),
            stall_limits: BTreeMap::new(),
        }
    }

    fn now(&self) -> Duration {
        self.cluster.now()
    }

    fn tick(&mut self) {
        let time = if self.load.is_idle() { IDLE_TICK } else { TICK };
        self.start_programs();
        self.cluster.set_step_time(time);
        self.outside.run_for(time);
        if let Err(violation) = self.cluster.try_step() {
            self.fail(Broken::Cluster, violation);
        }
        if let Err((rule, what)) = self.check() {
            self.fail(rule, what);
        }
    }

    fn check(&self) -> Result<(), (Broken, String)> {
        let now = self.now();
        let mut ledger = self.ledger.borrow_mut();
        ledger.violation.take().map_or(Ok(()), Err)?;

        let served_since = |origin| self.served.get(&origin).copied();
        let checked = ledger.promise.check(now, served_since);
        checked.map_err(|what| (Broken::FailedWrite, what))?;

        for (origin, sent, what) in ledger.promise.pending() {
            if let Some(limit) = self.stall_limits.get(&origin)
                && now - sent > *limit
            {
                let what = format!("{what} through n{origin} takes more than {limit:?}");
                return Err((Broken::SlowWrite, what));
            }
        }
        Ok(())
    }

    fn pause(&mut self, time: Duration) {
        let until = self.now() + time;
        while self.now() < until {
            self.tick();
        }
    }

    fn wait_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let until = self.now() + PATIENCE;
        while !condition(self) {
            if self.now() > until {
                self.fail(Broken::Cluster, format!("timed out: {what}"));
            }
            self.tick();
        }
    }

    /// Runs the simulation until `task` has finished, and returns its result.
    fn finish<T: 'static>(&mut self, task: impl Future<Output = T> + 'static) -> T {
        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        self.outside.spawn(async move {
            slot.replace(Some(task.await));
        });
        self.wait_until("a request ends", |_| result.borrow().is_some());
        result.take().expect("the task has ended")
    }

    /// A new client of a host's agent. Its requests go to the primary datacenter.
    fn api(&self, host: u8, token: &str) -> Client {
        let client = self.cluster.client(host).with_timeout(CALLER_TIMEOUT);
        let client = client.in_datacenter(plan::is_remote(host).then_some("dc1"));
        client.with_token(token).expect("a valid header")
    }

    fn note(&mut self, what: impl Display) {
        tracing::warn!(target: "writes", "{what}");
        let line = format!("{:>8.3} {what}", self.now().as_secs_f64());
        self.journal.push(line);
    }

    fn fail(&self, rule: Broken, what: impl Display) -> ! {
        let journal = self.journal.join("\n");
        let now = self.now();
        panic!("{journal}\n{MARK}{} after {now:?}: {what}", word(rule));
    }
}
