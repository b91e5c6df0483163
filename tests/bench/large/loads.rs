//! Watchers and writers of a large catalog, and the small requests that are measured concurrently.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::rr::RecordType;
use tests::{Agent, Http, LargeCatalog, resolve};

use crate::reader::Reader;
use crate::usage::cpu_with_ended_threads;

const TIME: Duration = Duration::from_secs(8);
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
const SMALL_REQUEST_INTERVAL: Duration = Duration::from_millis(5);

/// The load of one client. The client continues after errors, such as those during a failover.
#[derive(Clone, Copy)]
pub(super) enum Load<'a> {
    /// Repeats a blocking query without a pause.
    Watching(&'a str),
    /// Makes 20 changes a second.
    Changing(LargeCatalog),
}

impl Load<'_> {
    /// Runs until `stop` is set, and returns the number of responses.
    pub(super) fn run(self, server: Http, stop: &AtomicBool) -> usize {
        let mut reader = None;
        let mut index = 0;
        let mut answers = 0;
        while !stop.load(Ordering::Relaxed) {
            let path = match self {
                Load::Watching(path) => format!("{path}?wait=2s&index={index}"),
                Load::Changing(catalog) => {
                    std::thread::sleep(CHANGE_INTERVAL);
                    let reply = server.put("/v1/txn", catalog.change(answers));
                    answers += usize::from(reply.is_ok_and(|reply| reply.status == 200));
                    continue;
                }
            };
            let open = reader.take().map_or_else(|| Reader::open(server), Ok);
            match open.and_then(|mut open| Ok((open.get(&path)?, open))) {
                Ok((next, open)) => {
                    index = next;
                    reader = Some(open);
                    answers += 1;
                }
                Err(_) => std::thread::sleep(CHANGE_INTERVAL),
            }
        }
        answers
    }
}

/// Runs `work` while clients apply these loads to their servers. Returns its result, and the number of responses that each client
/// received.
pub(super) fn during<T>(loads: &[(Http, Load<'_>)], work: impl FnOnce() -> T) -> (T, Vec<usize>) {
    let stop = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let clients = loads
            .iter()
            .map(|(server, load)| scope.spawn(move || load.run(*server, stop)));
        let clients: Vec<_> = clients.collect();
        let result = work();
        stop.store(true, Ordering::Relaxed);
        let answers = clients
            .into_iter()
            .map(|client| client.join().expect("clients do not panic"));
        (result, answers.collect())
    })
}

/// The latency of small requests, and the server's CPU usage during them.
pub(super) struct Seen {
    /// The mean latency of a GET.
    pub(super) mean_ms: f64,
    /// The highest latency of a GET or a DNS query.
    pub(super) longest_ms: f64,
    /// CPU of the server.
    pub(super) cores: f64,
}

/// Measures small requests to a server while it is under these loads.
pub(super) fn beside(server: &Agent, loads: &[Load<'_>]) -> Seen {
    let loads: Vec<_> = loads.iter().map(|load| (server.http(), *load)).collect();
    let (seen, answers) = during(&loads, || small_requests(server));
    assert!(!answers.contains(&0), "a client received no response");
    seen
}

pub(super) fn small_requests(server: &Agent) -> Seen {
    let timed = |request: &mut dyn FnMut()| {
        std::thread::sleep(SMALL_REQUEST_INTERVAL);
        let begun = Instant::now();
        request();
        begun.elapsed().as_secs_f64() * 1e3
    };
    let mut reader = Reader::new(server.http());
    let mut gets = Vec::new();
    let mut queries = Vec::new();
    let begun = Instant::now();
    let before = cpu_with_ended_threads(server.pid());
    while begun.elapsed() < TIME {
        gets.push(timed(&mut || {
            assert!(reader.get("/v1/kv/small").expect("an answer") > 0)
        }));
        queries.push(timed(&mut || {
            drop(resolve(server, "node-1.node.consul.", RecordType::A))
        }));
    }
    Seen {
        mean_ms: gets.iter().sum::<f64>() / gets.len() as f64,
        longest_ms: gets.into_iter().chain(queries).fold(0.0, f64::max),
        cores: (cpu_with_ended_threads(server.pid()) - before).div_duration_f64(begun.elapsed()),
    }
}
