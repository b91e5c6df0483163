//! Real client agents, each with an application that watches a list through the HTTP API.

use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use tests::{AddressBlock, Agent, Cluster, eventually};

use super::SERVER;
use super::list::List;
use crate::reader::Reader;
use crate::servers::choose_program;
use crate::usage::CpuMark;

/// Changes before the measurement. The first blocking query of a client gets the whole list.
const WARM_UP_CHANGES: usize = 3;
const MEASURED_CHANGES: usize = 20;

/// Time for the next blocking queries to reach the server after a change.
const PAUSE: Duration = Duration::from_millis(250);

pub(super) struct RealClients {
    agents: Vec<Agent>,
    _addresses: AddressBlock,
}

/// The mean cost of one change.
pub(super) struct Cost {
    /// The data that the server sent to each client.
    pub(super) kilobytes: f64,
    /// The server's CPU time, including the write.
    pub(super) cpu_millis: f64,
}

impl RealClients {
    pub(super) fn start(cluster: &Cluster, consul: Option<&str>, count: usize) -> Self {
        let addresses = AddressBlock::take();
        let server = cluster.address(SERVER);
        let mut agents = Vec::new();
        for number in 1..=count {
            let name = format!("client{number}");
            let host = u8::try_from(number).expect("an address block has 254 hosts");
            let mut agent = Agent::new(&name, addresses.ip(host), &cluster.path(&name));
            choose_program(&mut agent, consul);
            agent.start(&["-retry-join", &server, "-hcl=disable_update_check = true"]);
            agent.wait_for_leader();
            agents.push(agent);
        }
        Self {
            agents,
            _addresses: addresses,
        }
    }

    /// Creates the list, and changes it while all clients watch it.
    pub(super) fn cost_of_a_change(&self, server: &Agent, list: List) -> Cost {
        list.fill(server);
        let seen: Vec<AtomicU64> = self.agents.iter().map(|_| AtomicU64::new(0)).collect();
        let is_over = AtomicBool::new(false);
        let change_and_wait = |number| {
            let index = list.change(server, number);
            eventually("all watchers have the change", || {
                let oldest = seen.iter().map(|seen| seen.load(Ordering::Relaxed)).min();
                let all_have_it = oldest >= Some(index);
                all_have_it.then_some(()).ok_or(format!("{oldest:?}"))
            });
            sleep(PAUSE);
        };

        scope(|scope| {
            for (agent, seen) in self.agents.iter().zip(&seen) {
                scope.spawn(|| watch(agent, list, seen, &is_over));
            }
            (0..WARM_UP_CHANGES).for_each(change_and_wait);

            let bytes_before = bytes_sent(server);
            let cpu = CpuMark::of(server.pid());
            let last = WARM_UP_CHANGES + MEASURED_CHANGES;
            (WARM_UP_CHANGES..last).for_each(change_and_wait);
            let cpu = cpu.used_since();
            let bytes = bytes_sent(server).checked_sub(bytes_before);
            let bytes = bytes.expect("no client has closed its connection");

            // A last change ends the blocking queries.
            is_over.store(true, Ordering::Relaxed);
            list.change(server, last);
            Cost {
                kilobytes: bytes as f64 / 1e3 / (MEASURED_CHANGES * self.agents.len()) as f64,
                cpu_millis: cpu.as_secs_f64() * 1e3 / MEASURED_CHANGES as f64,
            }
        })
    }
}

/// Repeats a blocking query, and publishes the index of each response.
fn watch(agent: &Agent, list: List, seen: &AtomicU64, is_over: &AtomicBool) {
    let mut reader = Reader::new(agent.http());
    while !is_over.load(Ordering::Relaxed) {
        let index = reader.get(&list.path(seen.load(Ordering::Relaxed)));
        seen.store(index.expect("a response"), Ordering::Relaxed);
    }
}

/// The bytes that the open connections of the server port have sent, as the kernel counts them.
fn bytes_sent(server: &Agent) -> u64 {
    let mut ss = Command::new("ss");
    ss.args(["-tinH", "src", &server.server_address()]);
    let sockets = ss.output().expect("ss comes with iproute2");
    assert!(sockets.status.success(), "{sockets:?}");
    String::from_utf8_lossy(&sockets.stdout)
        .split_whitespace()
        .filter_map(|field| field.strip_prefix("bytes_sent:")?.parse::<u64>().ok())
        .sum()
}
