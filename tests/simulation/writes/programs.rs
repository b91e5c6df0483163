//! The programs, each of which creates one object and may remove it, and the rival, which lists objects and removes the others.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use agent_client::{Client, Error, Response};
use agent_env::Random as _;
use futures::future::join_all;
use serde_json::Value;

use super::ledger::{Ledger, Step};
use super::objects::{Kind, Request};
use super::plan::{SERVERS, pick};
use super::setup::{PROGRAM_TOKEN, ROOT_TOKEN};
use super::{Broken, Run};
use crate::cluster::elapsed;
use crate::promise::describe;

/// Maximum time between the starts of two programs on a host.
const START_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Maximum number of programs on a host, except in a burst.
const PROGRAMS_MAX: usize = 12;

/// Interval of the rival's lists under load. It is shorter than the second after which an origin sends another copy.
const LIST_INTERVAL: Duration = Duration::from_millis(300);
const IDLE_LIST_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout of the rival, whose server may fail.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Load {
    /// Whether new programs start.
    pub(super) is_on: bool,
    /// The session that holds all locks.
    pub(super) session: String,
    pub(super) paused: Vec<u8>,
    /// The hosts whose agents take requests. Each program holds a clone of its host's value.
    agents: BTreeMap<u8, Rc<Agent>>,
    next_starts: BTreeMap<u8, Duration>,
    last_list: Duration,
}

/// A process of an agent.
struct Agent {
    host: u8,
    is_alive: std::cell::Cell<bool>,
}

struct Program {
    agent: Rc<Agent>,
    api: Client,
    ledger: Rc<RefCell<Ledger>>,
    session: String,
    kind: Kind,
    name: String,
}

impl Load {
    /// Whether no program runs or will start.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_on && self.agents.values().all(|agent| programs(agent) == 0)
    }

    /// Whether programs run on a host.
    pub(super) fn is_busy(&self, host: u8) -> bool {
        self.agents
            .get(&host)
            .is_some_and(|agent| programs(agent) > 0)
    }
}

fn programs(agent: &Rc<Agent>) -> usize {
    Rc::strong_count(agent) - 1
}

impl Run {
    /// Starts the programs and lists that are due.
    pub(super) fn start_programs(&mut self) {
        let now = self.now();
        let interval = if self.load.is_idle() {
            IDLE_LIST_INTERVAL
        } else {
            LIST_INTERVAL
        };
        if now >= self.load.last_list + interval && !self.load.session.is_empty() {
            self.load.last_list = now;
            for list in self.lists() {
                self.outside.spawn(async { drop(list.await) });
            }
        }

        if !self.load.is_on {
            return;
        }
        for host in self.setup.origins() {
            let running = self.load.agents.get(&host).map_or(0, programs);
            let next = self.load.next_starts.entry(host).or_default();
            if now >= *next && running < PROGRAMS_MAX {
                *next = now + self.random.time_below(START_INTERVAL_MAX);
                // Large keys are expensive to list, so only bursts write them.
                let kind = pick(&self.random, &self.setup.kinds);
                if kind != Kind::LargeKey {
                    self.start_program(host, kind);
                }
            }
        }
    }

    /// Starts a program for every kind of object on each of these hosts.
    pub(super) fn burst(&mut self, hosts: &[u8]) {
        for kind in self.setup.kinds.clone() {
            for host in hosts {
                self.start_program(*host, kind);
            }
        }
    }

    fn start_program(&mut self, host: u8, kind: Kind) {
        // A paused agent would take the request only when it resumes, as a new write.
        if !self.cluster.is_up(host) || self.load.paused.contains(&host) {
            return;
        }
        let agent = self.load.agents.entry(host).or_insert_with(|| {
            let is_alive = true.into();
            Rc::new(Agent { host, is_alive })
        });
        let program = Program {
            agent: Rc::clone(agent),
            api: self.api(host, PROGRAM_TOKEN),
            ledger: Rc::clone(&self.ledger),
            session: self.load.session.clone(),
            kind,
            name: self.ledger.borrow_mut().add(kind, host, self.cluster.now()),
        };
        let removes = self.random.below(2) == 0;
        self.outside.spawn(async move {
            if removes {
                program.create_and_remove().await;
            } else {
                program.create_for_rival().await;
            }
        });
    }

    /// Excuses the programs of a host whose agent is killed.
    pub(super) fn end_programs(&mut self, host: u8) {
        self.ledger.borrow_mut().promise.excuse(host);
        if let Some(agent) = self.load.agents.remove(&host) {
            agent.is_alive.set(false);
        }
    }

    /// Lists every kind of object in a healthy cluster.
    pub(super) fn audit(&mut self) {
        let lists = join_all(self.lists());
        let results = self.finish(lists);
        if results.is_empty() {
            self.fail(Broken::Cluster, "the audit finds no leader");
        }
        if let Some(error) = results.into_iter().find_map(Result::err) {
            self.fail(Broken::Cluster, format!("the audit fails: {error}"));
        }
    }

    /// The leader, unless a fault affects it.
    pub(super) fn healthy_leader(&self) -> Option<u8> {
        let leads = |host: &u8| self.cluster.raft(*host).is_some_and(|raft| raft.leads);
        let mut healthy = SERVERS
            .into_iter()
            .filter(|host| self.served.contains_key(host));
        healthy.find(leads)
    }

    /// One round of the rival for each kind, or none if there is no leader.
    fn lists(&self) -> Vec<impl Future<Output = Result<(), Error>> + use<>> {
        let Some(leader) = self.healthy_leader() else {
            return Vec::new();
        };
        let list = |kind: &Kind| {
            let api = self.api(leader, ROOT_TOKEN).with_timeout(RIVAL_TIMEOUT);
            list_and_sweep(api, *kind, Rc::clone(&self.ledger))
        };
        self.setup.kinds.iter().map(list).collect()
    }
}

impl Program {
    /// The rival removes the object as soon as it exists, so that another copy of the request would create it again.
    async fn create_for_rival(&self) {
        self.ledger.borrow_mut().abandon(&self.name);
        let creation = self.kind.creation(&self.name, &self.session);
        self.write(Step::Creation, creation).await;
    }

    async fn create_and_remove(&self) {
        let creation = self.kind.creation(&self.name, &self.session);
        if let Some(row) = self.write(Step::Creation, creation).await {
            let removal = self.kind.removal(&self.name, &row, &self.session);
            self.write(Step::Removal, removal).await;
        }
        self.ledger.borrow_mut().abandon(&self.name);
    }

    /// Sends a write, and returns the response if the write was applied.
    async fn write(&self, step: Step, request: Request) -> Option<Value> {
        if !self.agent.is_alive.get() {
            return None;
        }
        let ticket = {
            let mut ledger = self.ledger.borrow_mut();
            if step == Step::Removal {
                ledger.begin_removal(&self.name);
            }
            let what = format!("the {step:?} of {}", self.name);
            ledger.promise.send(self.agent.host, what, elapsed())
        };
        let result = send(&self.api, request).await;

        tracing::info!(target: "writes", "the {step:?} of {}: {}", self.name, describe(&result));
        let mut ledger = self.ledger.borrow_mut();
        ledger.promise.finish(ticket, &result, elapsed());
        if !ledger.record(&self.name, step, &result, elapsed()) {
            return None;
        }
        Some(serde_json::from_slice(&result.ok()?.body).expect("JSON"))
    }
}

async fn list_and_sweep(api: Client, kind: Kind, ledger: Rc<RefCell<Ledger>>) -> Result<(), Error> {
    let begun = elapsed();
    let response = api.get(&kind.list_path()).await?;
    let rows = match response.status.as_u16() {
        404 => Vec::new(),
        _ => serde_json::from_slice(&response.success()?.body).expect("a list"),
    };
    let swept = ledger.borrow_mut().compare(kind, rows, begun);
    let removals = swept
        .iter()
        .map(|(name, row)| send(&api, kind.sweep(name, row)));
    // The next list shows what a failed removal has left.
    join_all(removals).await;
    Ok(())
}

pub(super) async fn send(api: &Client, request: Request) -> Result<Response, Error> {
    let api = match &request.token {
        Some(token) => &api.with_token(token)?,
        None => api,
    };
    api.request(request.method, &request.path, request.body.into())
        .await
}
