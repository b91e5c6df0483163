//! The checker for rules 16 to 18 and 21. A seed determines the requests that agents receive and the obstacles to their
//! sync. A model predicts what the agents, the catalog, watchers, DNS and the status must show. It uses only HTTP and DNS.
//!
//! | file | job |
//! | --- | --- |
//! | `plan.rs`, `definitions.rs`, `draw.rs` | the steps as data, and their generation from a seed |
//! | `model.rs`, `obstacles.rs` | the expected state of each agent, and the writes that the servers refuse |
//! | `view.rs`, `rules.rs` | compare rows, and decide which differences break a rule |
//! | `agents.rs`, `servers.rs` | execute the steps |
//! | `readers.rs`, `deadlines.rs` | watch the catalog, and enforce a deadline for every difference |
//! | `audit.rs` | check DNS, the status and its remedies |
//! | `shrink.rs` | minimizes a failing plan |
//!
//! `SEED=17 STEPS=2,5,6` runs only these steps of a seed. The model has no sidecars, script checks, check outputs,
//! `enable_tag_override` or `deregister_critical_service_after`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use agent_client::Client;
use bytes::Bytes;
use serde::Serialize;

use self::agents::Agent;
use self::deadlines::Deadlines;
use self::definitions::NAMES;
use self::obstacles::{Obstacles, Token};
use self::plan::{Action, NEIGHBOUR, SERVER, Setup, Then};
use self::readers::{Answer, Watch};
use crate::cluster::{Cluster, Runtime};
use crate::net::NetworkConditions;
use crate::swarm::{MARK, word};

mod agents;
mod audit;
mod deadlines;
mod definitions;
mod draw;
mod model;
mod obstacles;
mod plan;
mod readers;
mod rules;
mod servers;
mod shrink;
mod view;

pub(crate) use shrink::shrink;

/// Simulated time of a tick while requests are in flight (`TICK`), and while the run is only waiting (`IDLE_TICK`).
const TICK: Duration = Duration::from_millis(5);
const IDLE_TICK: Duration = Duration::from_millis(25);

/// Maximum network latency. It spans several ticks, so that a call to an agent can overtake that agent's sync.
const LATENCY_MAX: Duration = Duration::from_millis(15);

/// Timeout for events that have no deadline in a rule, such as an election or a join.
const PATIENCE: Duration = Duration::from_secs(90);

/// The rule that a run has broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Broken {
    /// A Raft rule is broken, or an agent exits or does not reconnect to the servers.
    Cluster,
    /// A call returns a different status code than the model expects.
    WrongResponse,
    /// An agent's services and checks differ from the model after a call, reload or start.
    AgentDiffers,
    /// A failure, maintenance or deregistration reaches the catalog late, although one of the agent's tokens may report it.
    LateBadNews,
    /// A permitted recovery, or any other change that the servers accept, reaches the catalog late.
    LateGoodNews,
    /// A blocking query at a client lags behind the catalog.
    LateWatcher,
    /// A client's DNS answers do not follow the catalog in time.
    WrongDns,
    /// A response lists a new instance without its checks.
    WithoutChecks,
    /// A response shows an unhealthy instance as healthy.
    DeadServed,
    /// A response shows a registration or recovery that no token was permitted to write.
    NoRight,
    /// The status shows no problem although a row is refused or not stored.
    MissedProblem,
    /// The status shows a problem although there is none.
    FalseProblem,
    /// The printed remedies do not work.
    DeadEnd,
}

/// The result of a task, which is set when the task finishes.
type Pending<T> = Rc<RefCell<Option<T>>>;

struct Run {
    cluster: Cluster,
    setup: Setup,
    /// Runs applications and administrator commands. It is not affected by faults.
    outside: Runtime,
    /// Clients with [`Token::Root`].
    apis: BTreeMap<u8, Client>,
    agents: BTreeMap<u8, Agent>,
    obstacles: Obstacles,
    are_servers_absent: bool,
    snapshot: Option<(Bytes, Obstacles)>,
    answers: Receiver<(Watch, Option<Answer>)>,
    /// The last response to each blocking query. There is no entry if the last response was an error.
    watched: BTreeMap<Watch, Answer>,
    deadlines: Deadlines,
    /// The events so far, which are printed on failure.
    journal: Vec<String>,
}

/// Runs the plan of a seed, or those of its steps that `STEPS` lists.
pub(crate) fn services(seed: u64) -> u64 {
    let (setup, steps) = draw::plan(seed);
    let mut run = Run::start(seed, setup);
    for number in shrink::selected(steps.len()) {
        let step = &steps[number - 1];
        run.note(format!("{number:>2}. {step}"));
        run.carry_out(&step.action);
        match step.then {
            Then::Hurry => {}
            Then::Settle => run.settle(),
            Then::Audit => run.audit(),
        }
    }
    run.note("final phase: absent servers return, and remedies are followed");
    run.return_servers();
    run.follow_remedies();
    run.cluster.digest()
}

impl Run {
    fn start(seed: u64, setup: Setup) -> Self {
        let cluster = Cluster::new(seed, NEIGHBOUR + setup.servers);
        cluster.shared.stopped.set(true);
        cluster.shared.counter.stopped.set(true);
        cluster.net.set_conditions(NetworkConditions {
            latency: (Duration::ZERO, LATENCY_MAX),
            ..NetworkConditions::GOOD
        });

        let (sender, answers) = channel();
        let agent = |host| (host, Agent::new(host, setup));
        let mut run = Self {
            cluster,
            setup,
            outside: Runtime::start("outside".to_owned(), std::future::pending()),
            apis: BTreeMap::new(),
            agents: (1..=setup.agents).map(agent).collect(),
            obstacles: Obstacles::default(),
            are_servers_absent: false,
            snapshot: None,
            answers,
            watched: BTreeMap::new(),
            deadlines: Deadlines::default(),
            journal: vec![format!("services: seed {seed}: {setup:?}")],
        };

        run.form();
        let nodes = run.hosts().map(|host| (SERVER, Watch::Catalog(host)));
        for (host, watch) in nodes.chain(NAMES.map(|name| (NEIGHBOUR, Watch::Service(name)))) {
            let follow = readers::follow(run.new_client(host), watch, sender.clone());
            run.outside.spawn(follow);
        }
        run.settle();
        run
    }

    fn carry_out(&mut self, action: &Action) {
        match action {
            Action::Call(host, _)
            | Action::TornCall(host, ..)
            | Action::Reload(host, _)
            | Action::Restart(host, ..)
            | Action::TogglePort(host)
                if !self.agents[host].is_usable =>
            {
                self.note("    skipped: the agent is down, or cannot resolve tokens");
            }
            Action::Call(host, call) => self.tell(*host, call),
            Action::TornCall(host, call, after) => self.tear(*host, call, *after),
            Action::Reload(host, edits) => self.reload(*host, edits),
            Action::Restart(host, stop, pause, edits) => self.restart(*host, *stop, *pause, edits),
            Action::TogglePort(host) => self.toggle_port(*host),
            Action::Wait(time) => self.pause(*time),
            Action::FillDisk => self.fill_disk(),
            Action::FreeDisk => self.free_disk(),
            Action::ReturnServers => self.return_servers(),
            _ if self.are_servers_absent => self.note("    skipped: the step needs the servers"),
            Action::DeleteToken(token) => self.delete_token(*token),
            Action::ExpireToken => self.expire_token(),
            Action::SetLimit(limit) => self.set_limit(*limit),
            Action::SetQuota(quota) => self.set_quota(*quota),
            Action::KillServers => self.kill_servers(),
            Action::CutOffServers => self.cut_off_servers(),
            Action::Save => self.save(),
            Action::Restore => self.restore(),
            Action::FollowRemedies => self.follow_remedies(),
        }
    }

    fn now(&self) -> Duration {
        self.cluster.now()
    }

    /// The hosts on which services are registered.
    fn hosts(&self) -> std::ops::RangeInclusive<u8> {
        1..=self.setup.agents
    }

    fn tick(&mut self, time: Duration) {
        self.cluster.set_step_time(time);
        self.outside.run_for(time);
        if let Err(violation) = self.cluster.try_step() {
            self.fail(Broken::Cluster, violation);
        }
        self.check_responses();
        self.observe();
    }

    fn pause(&mut self, time: Duration) {
        let until = self.now() + time;
        while self.now() < until {
            self.tick(self.deadlines.tick(self.now()));
        }
    }

    fn wait_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let begun = self.now();
        while !condition(self) {
            match self.now() - begun {
                waited if waited > PATIENCE => self.fail(Broken::Cluster, format!("no {what}")),
                waited if waited > IDLE_TICK * 4 => self.tick(self.deadlines.tick(self.now())),
                _ => self.tick(TICK),
            }
        }
    }

    fn spawn<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> Pending<T> {
        let result = Pending::default();
        let slot = Rc::clone(&result);
        self.outside.spawn(async move {
            slot.replace(Some(task.await));
        });
        result
    }

    /// Runs the simulation until `task` has finished, and returns its result.
    fn finish<T: 'static>(&mut self, task: impl Future<Output = T> + 'static) -> T {
        let result = self.spawn(task);
        self.wait_until("response", |_| result.borrow().is_some());
        result.take().expect("the task has ended")
    }

    fn new_client(&self, host: u8) -> Client {
        let client = self.cluster.client(host).with_timeout(PATIENCE);
        client.with_token(&Token::Root.secret()).expect("a header")
    }

    fn note(&mut self, what: impl Display) {
        tracing::warn!(target: "services", "{what}");
        let line = format!("{:>7.3} {what}", self.now().as_secs_f64());
        self.journal.push(line);
    }

    fn fail(&self, rule: Broken, what: impl Display) -> ! {
        let journal = self.journal.join("\n");
        let now = self.now();
        panic!("{journal}\n{MARK}{} after {now:?}: {what}", word(rule));
    }
}
