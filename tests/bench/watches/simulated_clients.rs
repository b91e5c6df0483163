//! Many clients that send the requests of a client agent, but keep no copy of the list.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use agent_env::Env;
use agent_raft::transport::{Pool, Purpose};
use agent_rpc::{Answer, ReadOptions, Request, Response};
use agent_state::Query;
use tests::{Agent, DEADLINE, eventually};
use tokio::runtime::Builder;

use super::list::List;
use crate::setting;
use crate::table::{Row, count, row};
use crate::usage::CpuMark;

const LIST: List = List::Instances(2000);
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);
const CHANGES: usize = 200;

/// The clients share one thread. If all of them decoded their first list at once, the last ones would time out while connecting.
const STARTING_AT_ONCE: u64 = 50;

/// An index, and when it was written or received.
#[derive(Clone, Copy)]
struct Event {
    index: u64,
    time: Instant,
}

/// The state that the clients and the writer share.
struct Progress {
    /// The number of clients that have the list.
    started_clients: AtomicU64,
    /// The index at which the clients stop.
    last_index: AtomicU64,
}

pub(super) fn measure(server: &Agent) -> [Row; 2] {
    let clients = setting("BENCH_SIMULATED", 1000);
    LIST.fill(server);
    let address = server.server_address().parse().expect("an address");
    let progress = Arc::new(Progress {
        started_clients: AtomicU64::new(0),
        last_index: AtomicU64::new(u64::MAX),
    });
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let mut tasks = Vec::new();
    for spawned in 1..=clients {
        tasks.push(runtime.spawn(watch(address, progress.clone())));
        if spawned % STARTING_AT_ONCE == 0 || spawned == clients {
            eventually("the clients have the list", || {
                let started = progress.started_clients.load(Ordering::Relaxed);
                (started == spawned)
                    .then_some(())
                    .ok_or(started.to_string())
            });
        }
    }

    let cpu = CpuMark::of(server.pid());
    let begun = Instant::now();
    let changes = make_changes(server);
    let cores = cpu.used_since().div_duration_f64(begun.elapsed());

    // A last change ends the blocking queries.
    let last_index = changes[CHANGES - 1].index;
    progress.last_index.store(last_index, Ordering::Relaxed);
    LIST.change(server, CHANGES);
    let mut delays = Vec::new();
    for task in tasks {
        let responses = runtime.block_on(task).expect("no client panics");
        delays.extend(changes.iter().map(|change| delay(*change, &responses)));
    }
    delays.sort();
    let p99 = delays[delays.len() * 99 / 100];

    let load = format!(
        "{} simulated clients, {LIST}, 10 changes a second",
        count(clients as usize)
    );
    [
        row(format!("{load}: server's CPU"), "cores").ours(cores),
        row(format!("{load}: delay, p99"), "ms").ours(p99.as_secs_f64() * 1e3),
    ]
}

/// Changes the list at a fixed rate. Each change is recorded with its scheduled time.
fn make_changes(server: &Agent) -> Vec<Event> {
    let begun = Instant::now();
    let change = |number: usize| {
        let time = begun + CHANGE_INTERVAL * number as u32;
        sleep(time.saturating_duration_since(Instant::now()));
        let index = LIST.change(server, number);
        Event { index, time }
    };
    (0..CHANGES).map(change).collect()
}

/// The time from a change until the first response that includes it. A slow client skips versions.
fn delay(change: Event, responses: &[Event]) -> Duration {
    let first = responses.partition_point(|response| response.index < change.index);
    responses[first].time.saturating_duration_since(change.time)
}

/// Watches the list on its own connection, and returns the responses in order.
async fn watch(server: SocketAddr, progress: Arc<Progress>) -> Vec<Event> {
    let env = Env::real();
    let pool = Pool::new(env.net, env.random, Arc::default(), Purpose::Call);
    let query = Query::ServiceHealth {
        service: LIST.name(),
        tags: Vec::new(),
        passing: false,
    };

    let mut responses = Vec::new();
    let mut copy = None;
    // With an index of 0, the query would not be a watch.
    let mut index = 1;
    while index < progress.last_index.load(Ordering::Relaxed) {
        let read = Request::Read(query.clone(), ReadOptions::stale_after(index, DEADLINE));
        let request = Box::new(read);
        let watch = Request::Watch { copy, request };
        let response = watch.send(&pool, server, DEADLINE * 2).await;
        let Ok(Response(Ok(Answer::Watched(reply)))) = response else {
            panic!("unexpected response to a watch: {response:?}");
        };

        if copy.is_none() {
            progress.started_clients.fetch_add(1, Ordering::Relaxed);
        }
        copy = Some(reply.version);
        index = reply.index;
        let time = Instant::now();
        responses.push(Event { index, time });
    }
    responses
}
