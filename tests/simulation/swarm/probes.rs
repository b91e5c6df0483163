//! Writes and reads through every agent at a steady rate, whether or not earlier requests were answered.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use agent_client::{Client, Error, Response};
use agent_env::Random as _;

use super::plan::Action;
use super::topology::is_remote;
use super::{Broken, Swarm};
use crate::promise::{CALLER_TIMEOUT, Ticket};

/// The key that is written when the cluster forms, and never changes.
pub(super) const BASE_KEY: &str = "/v1/kv/base";
pub(super) const BASE_VALUE: &str = "production";

/// A token that exists only in the state, and in no configuration.
pub(super) const READER_TOKEN: &str = "22222222-2222-4222-8222-222222222222";

/// Prefix of the keys that probes write.
pub(super) const WRITES: &str = "w/";

/// Interval of the writes, and of the reads, through each agent.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// Time after a start during which reads are more frequent, because a server is only without its state briefly after a start.
const EAGER_TIME: Duration = Duration::from_millis(1500);
const EAGER_INTERVAL: Duration = Duration::from_millis(30);

/// Timeout of a read.
const TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Probes {
    agents: BTreeMap<u8, Agent>,
    answers: Rc<RefCell<Vec<Answer>>>,
    serial: u64,
    /// When each agent last acknowledged a write.
    pub(super) written: BTreeMap<u8, Duration>,
    /// When each agent last answered a read from the other datacenter.
    pub(super) read_remote: BTreeMap<u8, Duration>,
    /// The last error of each agent.
    pub(super) errors: BTreeMap<u8, String>,
}

/// The probes of one process.
struct Agent {
    api: Client,
    started: Duration,
    next_write: Duration,
    next_read: Duration,
}

enum Probe {
    Write {
        key: String,
        era: u64,
        ticket: Ticket,
    },
    Key,
    Service,
    OtherDatacenter,
}

struct Answer {
    host: u8,
    probe: Probe,
    result: Result<Response, Error>,
}

impl Swarm {
    pub(super) fn probe_new_process(&mut self, host: u8) {
        if !self.services.contains_key(&host) {
            return;
        }
        let started = self.now();
        let offset = Duration::from_millis(self.random.below(INTERVAL.as_millis() as u64));
        let agent = Agent {
            api: self.api(host).with_timeout(TIMEOUT),
            started,
            next_write: started + offset,
            next_read: started,
        };
        self.probes.agents.insert(host, agent);
        self.probes.read_remote.remove(&host);
        self.once.promise.excuse(host);
    }

    pub(super) fn send_probes(&mut self) {
        let now = self.now();
        let mut due = Vec::new();
        for (&host, agent) in &mut self.probes.agents {
            let responds = self.cluster.is_up(host) && !self.faults.has(host, Action::Freeze);
            if now >= agent.next_write {
                agent.next_write = now + INTERVAL;
                self.probes.serial += 1;
                let key = format!("{WRITES}{}", self.probes.serial);
                let era = self.losses.era;
                if responds {
                    let ticket = self.once.promise.send(host, key.clone(), now);
                    due.push((host, Probe::Write { key, era, ticket }));
                }
                due.extend((self.topology.remote > 0).then_some((host, Probe::OtherDatacenter)));
            }
            if now >= agent.next_read && self.losses.has_base_data && !is_remote(host) {
                let is_eager = now - agent.started < EAGER_TIME;
                agent.next_read = now + if is_eager { EAGER_INTERVAL } else { INTERVAL };
                due.push(match self.random.below(2) {
                    0 => (host, Probe::Key),
                    _ => (host, Probe::Service),
                });
            }
        }

        for (host, probe) in due {
            if self.cluster.is_up(host) && !self.faults.has(host, Action::Freeze) {
                self.send_probe(host, probe);
            }
        }
    }

    fn send_probe(&self, host: u8, probe: Probe) {
        let api = self.probes.agents[&host].api.clone();
        let answers = Rc::clone(&self.probes.answers);
        let token = if self.topology.acls { READER_TOKEN } else { "" };
        self.outside.spawn(async move {
            let read = async |path: &str| api.with_token(token)?.get(path).await;
            let result = match &probe {
                Probe::Write { key, .. } => {
                    // With check-and-set, a second copy that is applied gets the answer false.
                    let path = format!("/v1/kv/{key}?cas=0");
                    api.with_timeout(CALLER_TIMEOUT).put(&path, "").await
                }
                Probe::Key => read(&format!("{BASE_KEY}?stale&raw")).await,
                Probe::Service => read("/v1/health/service/web?stale").await,
                Probe::OtherDatacenter => {
                    let other = if is_remote(host) { "dc1" } else { "dc2" };
                    api.get(&format!("/v1/catalog/services?dc={other}")).await
                }
            };
            answers.borrow_mut().push(Answer {
                host,
                probe,
                result,
            });
        });
    }

    pub(super) fn receive_probes(&mut self) {
        let now = self.now();
        for Answer {
            host,
            probe,
            result,
        } in self.probes.answers.take()
        {
            if let (Probe::Key | Probe::Service, Ok(response)) = (&probe, &result) {
                self.check_read(host, &probe, response);
            }
            if let Probe::Write { key, ticket, .. } = &probe {
                self.check_creation(host, key, *ticket, &result);
            }
            match (probe, result.and_then(Response::success)) {
                (Probe::Key | Probe::Service, _) => {}
                (_, Err(error)) => drop(self.probes.errors.insert(host, error.to_string())),
                (Probe::OtherDatacenter, Ok(_)) => drop(self.probes.read_remote.insert(host, now)),
                (Probe::Write { key, era, .. }, Ok(_)) => {
                    self.probes.written.insert(host, now);
                    if !is_remote(host) {
                        // The servers that know the index may have been killed since they responded.
                        let committed = Some(self.committed()).filter(|index| *index > 0);
                        let committed = committed.unwrap_or(u64::MAX);
                        self.losses.acknowledge(key, host, era, committed);
                    }
                }
            }
        }
    }

    /// Checks the response to a stale read. Errors and old data are allowed, but missing data is not: every state since the
    /// cluster formed contains the data that probes read.
    fn check_read(&self, host: u8, probe: &Probe, response: &Response) {
        if !self.losses.has_base_data || self.losses.strays.contains(&host) {
            return;
        }
        let body = String::from_utf8_lossy(&response.body);
        let missing = match (probe, response.status.as_u16()) {
            (_, 403) if body.contains("ACL not found") => "token",
            (Probe::Key, 404) => "key",
            (Probe::Service, 200) if body.trim() == "[]" => "service",
            (Probe::Key, 200) if body != BASE_VALUE => {
                let what = format!("n{host} uses the {body} although its own servers are alive");
                return self.report(Broken::OtherCluster, what);
            }
            _ => return,
        };
        let what = format!("n{host} answers that a {missing} does not exist");
        self.report(Broken::EmptyAnswer, what);
    }
}
