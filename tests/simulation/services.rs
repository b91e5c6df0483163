//! The checker of rules 16 to 18 and 21: a seed draws what agents are told and what stands in their way, and a model decides
//! what agents, catalog, watchers, DNS and the status must show. It uses only HTTP and DNS.
//!
//! | file | job |
//! | --- | --- |
//! | `plan.rs`, `definitions.rs`, `draw.rs` | the steps as data, and how a seed draws them |
//! | `model.rs`, `obstacles.rs` | what each agent was told, and what the servers refuse |
//! | `view.rs`, `rules.rs` | compare rows, and decide which differences break a rule |
//! | `agents.rs`, `servers.rs` | carry the steps out |
//! | `readers.rs`, `deadlines.rs` | follow the catalog, and time every difference |
//! | `audit.rs` | DNS, the status and its remedies |
//! | `shrink.rs` | cuts a failed plan down |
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

/// Simulated time of a tick while requests are under way, and while the run only waits.
const TICK: Duration = Duration::from_millis(5);
const IDLE_TICK: Duration = Duration::from_millis(25);

/// Several ticks, so that a call to an agent can overtake that agent's sync.
const LATENCY_MAX: Duration = Duration::from_millis(15);

/// Time limit for what no rule gives a time for, such as an election or a join.
const PATIENCE: Duration = Duration::from_secs(90);

/// The rule that a run has broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Broken {
    /// A rule of Raft is broken, or an agent exits or does not reach the servers again.
    Cluster,
    /// A call gets another status code than the model expects.
    WrongResponse,
    /// An agent's services and checks differ from the model after a call, reload or start.
    AgentDiffers,
    /// A failure, maintenance or deregistration reaches the catalog late, although one of the agent's tokens may report it.
    LateBadNews,
    /// A permitted recovery, or another change that nothing refuses, reaches the catalog late.
    LateGoodNews,
    /// A blocking query at a client lags behind the catalog.
    LateWatcher,
    /// A client's DNS answers do not follow the catalog in time.
    WrongDns,
    /// An answer lists a new instance without its checks.
    WithoutChecks,
    /// An answer shows an unhealthy instance as healthy.
    DeadServed,
    /// An answer shows a registration or recovery that no token was permitted to write.
    NoRight,
    /// The status shows no problem although a row is refused or not stored.
    MissedProblem,
    /// The status shows a problem although there is none.
    FalseProblem,
    /// The printed remedies do not work.
    DeadEnd,
}

/// The result of a task, once it has ended.
type Pending<T> = Rc<RefCell<Option<T>>>;

struct Run {
    cluster: Cluster,
    setup: Setup,
    /// Runs applications and the commands of people. No fault affects it.
    outside: Runtime,
    /// Clients with [`Token::Root`].
    apis: BTreeMap<u8, Client>,
    agents: BTreeMap<u8, Agent>,
    obstacles: Obstacles,
    are_servers_absent: bool,
    snapshot: Option<(Bytes, Obstacles)>,
    answers: Receiver<(Watch, Option<Answer>)>,
    /// The last answer of each blocking query, unless that was an error.
    watched: BTreeMap<Watch, Answer>,
    deadlines: Deadlines,
    /// What has happened, for the message of a failure.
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
    run.note("the end: absent servers return, and remedies are followed");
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
            _ if self.are_servers_absent => self.note("    skipped: it needs the servers"),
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

    /// The hosts that get services.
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

    /// Runs until a task has ended.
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
