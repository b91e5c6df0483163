//! Failed writes and the longest stall while the leader is killed, paused or cut off.
//!
//! A round has one new cluster for each fault, and `BENCH_FAILOVER_ROUNDS` (default 1) is the number of rounds. Requires Go and
//! iptables, which only changes the benchmark's own network namespace.

use std::net::Ipv4Addr;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::process::{Pid, kill_process};
use serde_json::json;
use tests::{Caller, Cluster, Http, SERVERS, Signal};

use crate::health::start_client;
use crate::kv::{Etcd, build_etcd};
use crate::servers::{consul, consul_servers, servers};
use crate::table::{Row, Who, row};
use crate::{namespace, setting};

/// Number of programs that write through each of two agents or servers.
const CALLERS: usize = 8;

/// The pause of a program between two writes.
const THINK_TIME: Duration = Duration::from_millis(10);

/// Number of successful writes of each program before a fault, and after it.
const PROGRESS: usize = 50;

/// How long the leader is paused or cut off.
const FAULT_TIME: Duration = Duration::from_secs(10);

/// etcd connects from its own address only if that is not a loopback address, and the firewall needs that address.
const ETCD_ADDRESSES: [Ipv4Addr; 3] = [
    Ipv4Addr::new(192, 0, 2, 1),
    Ipv4Addr::new(192, 0, 2, 2),
    Ipv4Addr::new(192, 0, 2, 3),
];

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Pause,
    CutOff,
}

struct Leader {
    pid: u32,
    address: Ipv4Addr,
}

#[derive(Debug, Default)]
struct Harm {
    failed: usize,
    longest_stall: Duration,
}

pub(crate) fn measure() -> Vec<Row> {
    // Go cannot download modules inside the namespace.
    build_etcd();
    namespace::run_inside("failover")
}

/// Runs the measurement inside the network namespace.
pub(crate) fn inside() -> Vec<Row> {
    for address in ETCD_ADDRESSES {
        tests::ip(&format!("address add {address}/32 dev lo"));
    }
    let mut systems = vec![Who::Ours, Who::Etcd];
    systems.extend(consul().map(|_| Who::Consul));

    let mut failed = row(
        "failed writes when the leader is killed, paused and cut off",
        "",
    );
    let mut stalled = row("longest stall of a write in these three failovers", "s");
    for _ in 0..setting("BENCH_FAILOVER_ROUNDS", 1).max(1) {
        for who in &systems {
            let harms = [Fault::Kill, Fault::Pause, Fault::CutOff].map(|fault| {
                let harm = suffer(*who, fault);
                eprintln!("  {}, {fault:?}: {harm:?}", who.name());
                harm
            });
            let count: usize = harms.iter().map(|harm| harm.failed).sum();
            let stall = harms.iter().map(|harm| harm.longest_stall).max();
            failed = failed.with(*who, count as f64);
            stalled = stalled.with(*who, stall.map(|stall| stall.as_secs_f64()));
        }
    }
    vec![failed, stalled]
}

fn suffer(who: Who, fault: Fault) -> Harm {
    match who {
        Who::Ours => suffer_in_agents(servers(), None, fault),
        Who::Consul => {
            let cluster = consul_servers().expect("CONSUL is set");
            suffer_in_agents(cluster, consul().as_deref(), fault)
        }
        Who::Etcd => {
            let etcd = Etcd::start_at(ETCD_ADDRESSES, &["--feature-gates=SetMemberLocalAddr=true"]);
            let (pid, address) = etcd.leader();
            let callers = start_callers(etcd.followers(), "POST", |key, value| {
                let put = json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)});
                ("/v3/kv/put".to_owned(), put.to_string())
            });
            strike(&Leader { pid, address }, fault, callers)
        }
    }
}

/// Half of the programs write through a follower, and half through a client.
fn suffer_in_agents(mut cluster: Cluster, consul: Option<&str>, fault: Fault) -> Harm {
    start_client(
        &mut cluster,
        "D",
        consul,
        &["-hcl=disable_update_check = true"],
    );
    let leader = cluster.leader_among(&SERVERS);
    let follower = SERVERS.into_iter().find(|name| *name != leader);
    let origins = [follower.expect("three servers"), "D"].map(|name| cluster[name].http());
    let callers = start_callers(origins, "PUT", |key, value| {
        (format!("/v1/kv/{key}"), value)
    });
    let leader = Leader {
        pid: cluster[&leader].pid(),
        address: cluster[&leader].ip,
    };
    strike(&leader, fault, callers)
}

/// `put` returns the path and the body of the request that sets a key to a value.
fn start_callers(
    origins: [Http; 2],
    method: &'static str,
    put: fn(String, String) -> (String, String),
) -> Vec<Caller> {
    let start = |number: usize| {
        let write = move |serial: usize| put(format!("failover/{number}"), serial.to_string());
        Caller::start(origins[number % 2], method, THINK_TIME, write)
    };
    (0..2 * CALLERS).map(start).collect()
}

fn strike(leader: &Leader, fault: Fault, callers: Vec<Caller>) -> Harm {
    Caller::wait_for_progress(&callers, PROGRESS);
    match fault {
        Fault::Kill => leader.signal(Signal::KILL),
        Fault::Pause => {
            leader.signal(Signal::STOP);
            sleep(FAULT_TIME);
            leader.signal(Signal::CONT);
        }
        Fault::CutOff => {
            leader.change_firewall("-A");
            sleep(FAULT_TIME);
            leader.change_firewall("-D");
        }
    }
    Caller::wait_for_progress(&callers, PROGRESS);

    let mut harm = Harm::default();
    for calls in callers.into_iter().map(Caller::stop) {
        harm.failed += calls.failed.len();
        harm.longest_stall = harm.longest_stall.max(calls.longest_stall);
    }
    harm
}

impl Leader {
    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.pid as i32).expect("the ID of a process");
        kill_process(pid, signal).expect("the leader runs");
    }

    /// Adds (`-A`) or deletes (`-D`) the rules that drop all packets from and to the leader.
    fn change_firewall(&self, change: &str) {
        for side in ["-s", "-d"] {
            let address = self.address;
            let rule =
                format!("PATH=$PATH:/usr/sbin iptables {change} INPUT {side} {address} -j DROP");
            let status = Command::new("sh").args(["-c", &rule]).status();
            assert!(status.expect("sh runs").success(), "{rule}");
        }
    }
}
