//! A large state: what a snapshot, its restoring on a follower that was away, and a restart take, and how long the
//! slowest write waits meanwhile.
//!
//! `BENCH_KEYS` (default 1,000,000) keys of 128 bytes.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tests::{Agent, Cluster, Connection, Http, SERVERS, eventually};

use crate::fill::fill;
use crate::table::{Goal, Row, row};
use crate::value::{VALUE, changed};
use crate::{REQUEST_LIMIT, cores, setting};

/// Longest that a write may wait because of all this, in milliseconds.
const STALL_MAX_MS: f64 = 50.0;

/// Writers that keep the log growing while something is measured.
const BESIDE: usize = 4;

/// What each of their writes holds: a snapshot is due when the log has grown by as much as the state is large.
const FILLER: [u8; 4096] = [b'f'; 4096];

/// What was seen of the writes in some stretch of time.
#[derive(Clone, Copy, Default)]
struct Seen {
    writes: u64,
    longest: Duration,
}

/// One writer beside everything, whose every write is timed.
struct Probe {
    seen: Mutex<Seen>,
    stop: AtomicBool,
}

impl Probe {
    fn run(&self, server: Http) {
        let (mut connection, mut value) = (open(server), VALUE);
        while !self.stop.load(Ordering::Relaxed) {
            let begun = Instant::now();
            put(&mut connection, "probe", &mut value);
            let took = begun.elapsed();
            let mut seen = self.seen.lock().expect("nobody panics while it holds this");
            seen.writes += 1;
            seen.longest = seen.longest.max(took);
        }
    }

    fn reset(&self) {
        *self.seen.lock().expect("nobody panics while it holds this") = Seen::default();
    }

    fn seen(&self) -> Seen {
        *self.seen.lock().expect("nobody panics while it holds this")
    }
}

fn open(server: Http) -> Connection {
    Connection::open(server.address, REQUEST_LIMIT).expect("the server answers")
}

fn put(connection: &mut Connection, key: &str, value: &mut [u8]) {
    let reply = connection
        .request("PUT", &format!("/v1/kv/{key}"), changed(value))
        .expect("the server answers");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

pub(crate) fn measure() -> Vec<Row> {
    let keys = usize::try_from(setting("BENCH_KEYS", 1_000_000)).expect("a number of keys");
    let mut cluster = Cluster::formed();
    let leader = cluster.leader_among(&SERVERS);
    let away = *SERVERS
        .iter()
        .find(|name| **name != leader)
        .expect("three servers");
    cluster[away].kill();
    let http = cluster[&leader].http();
    fill(http.address, "/v1/txn", "m/", 0..keys);

    let probe = Probe {
        seen: Mutex::default(),
        stop: AtomicBool::new(false),
    };
    let (probe, mut rows) = (&probe, Vec::new());
    std::thread::scope(|scope| {
        // On the cores of the load generator, unlike what is done meanwhile.
        scope.spawn(move || cores::generate(1, || probe.run(http)));
        let [_, longest] = during(probe, "nothing else happens", || {
            let from = probe.seen().writes;
            eventually("some writes are made", || {
                match probe.seen().writes - from {
                    done if done >= 1000 => Ok(()),
                    done => Err(done),
                }
            });
        });
        rows.push(longest);
        // Its time would include the wait for the log to grow.
        let [_, longest] = during(probe, "a snapshot is taken", || {
            beside(&cluster[&leader], |leader| {
                // The first may be nearly complete by now.
                wait_for_snapshot(leader);
                wait_for_snapshot(leader);
            });
        });
        rows.push(longest);
        rows.extend(during(
            probe,
            "a follower that was away receives all",
            || {
                cluster[away].start(&["-server"]);
                wait_until_caught_up(&cluster[away], &cluster[&leader]);
            },
        ));
        rows.extend(during(probe, "a follower restarts", || {
            cluster[away].kill();
            cluster[away].start(&["-server"]);
            wait_until_caught_up(&cluster[away], &cluster[&leader]);
        }));
        probe.stop.store(true, Ordering::Relaxed);
    });
    rows
}

/// What `work` takes, and the longest write meanwhile.
fn during(probe: &Probe, what: &str, work: impl FnOnce()) -> [Row; 2] {
    probe.reset();
    let begun = Instant::now();
    work();
    let took = begun.elapsed().as_secs_f64();
    let longest = probe.seen().longest.as_secs_f64() * 1e3;
    [
        row(what, "s").ours(took),
        row(format!("{what}: longest PUT meanwhile"), "ms")
            .ours(longest)
            .goal(Goal::AtMost(STALL_MAX_MS)),
    ]
}

/// Lets a few writers make the log grow while `work` goes on.
fn beside(server: &Agent, work: impl FnOnce(&Agent)) {
    let stop = AtomicBool::new(false);
    let http = server.http();
    std::thread::scope(|scope| {
        for writer in 0..BESIDE {
            let stop = &stop;
            scope.spawn(move || {
                let (mut connection, mut value) = (open(http), FILLER);
                while !stop.load(Ordering::Relaxed) {
                    put(&mut connection, &format!("filler/{writer}"), &mut value);
                }
            });
        }
        work(server);
        stop.store(true, Ordering::Relaxed);
    });
}

fn wait_for_snapshot(server: &Agent) {
    let before = snapshot_index(server);
    eventually("a snapshot is taken", || match snapshot_index(server) {
        index if index > before => Ok(()),
        index => Err(index),
    });
}

fn snapshot_index(server: &Agent) -> u64 {
    let index = server
        .info("raft", "last_snapshot_index")
        .expect("an answer");
    index.parse().expect("a number")
}

/// Waits until `server` has all that `leader` has now.
fn wait_until_caught_up(server: &Agent, leader: &Agent) {
    let index = |agent: &Agent| -> Result<u64, String> {
        let index = agent.info("raft", "applied_index")?;
        index.parse().map_err(|_| index)
    };
    let wanted = index(leader).expect("an answer");
    eventually(&format!("{} has caught up", server.name), || {
        match index(server)? {
            found if found >= wanted => Ok(()),
            found => Err(format!("{found} of {wanted}")),
        }
    });
}
