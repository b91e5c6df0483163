//! Measures recovery after the leader's machine dies. SIGSTOP simulates that: the process sends nothing more and closes no
//! connection.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use tests::{Cluster, Http, SERVERS, Signal, eventually};

use super::start_client;
use crate::servers::{consul, consul_servers, servers};
use crate::table::{Row, Who, row};

const ROUNDS: u32 = 3;

/// The watcher waits one, two or three times this long before the leader stops, so that each round hits a different phase of the
/// ping interval.
const PAUSE: Duration = Duration::from_millis(800);

/// Timeout of a write, after which the application sends a new one.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);

const WATCH_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn measure() -> Vec<Row> {
    let mut ours = Vec::new();
    let mut consuls = Vec::new();
    for pause in (1..=ROUNDS).map(|number| PAUSE * number) {
        ours.push(round(servers(), None, pause));
        consuls.extend(consul_servers().map(|cluster| round(cluster, consul().as_deref(), pause)));
    }

    let rows = [
        "a client's write succeeds",
        "a client's watcher sees a change",
    ]
    .into_iter()
    .enumerate();
    rows.map(|(at, what)| {
        let times = |rounds: &[[f64; 2]]| rounds.iter().map(|round| round[at]).collect::<Vec<_>>();
        row(format!("the leader's machine dies, until {what}"), "s")
            .ours(times(&ours))
            .with(Who::Consul, times(&consuls))
    })
    .collect()
}

/// Returns the seconds until client D has written a key, and until a watcher on client E has seen a write sent to a follower.
fn round(mut cluster: Cluster, consul: Option<&str>, pause: Duration) -> [f64; 2] {
    for client in ["D", "E"] {
        start_client(
            &mut cluster,
            client,
            consul,
            &["-hcl=disable_update_check = true"],
        );
        cluster[client].put("/v1/kv/watched", "old");
    }
    let leader = cluster.leader_among(&SERVERS);
    let follower = SERVERS.into_iter().find(|name| *name != leader);
    let [follower, writer, watcher] =
        [follower.expect("three servers"), "D", "E"].map(|name| cluster[name].http());
    let index = cluster["E"].get("/v1/kv/watched").index();

    scope(|scope| {
        let path = format!("/v1/kv/watched?index={index}");
        let seen = scope.spawn(move || until_success(watcher, WATCH_TIMEOUT, "GET", &path));
        sleep(pause);

        let died = Instant::now();
        cluster[&leader].signal(Signal::STOP);
        scope.spawn(|| until_success(follower, WRITE_TIMEOUT, "PUT", "/v1/kv/watched"));
        let written = until_success(writer, WRITE_TIMEOUT, "PUT", "/v1/kv/written");
        let seen = seen.join().expect("the watcher does not panic");
        [written, seen].map(|at| (at - died).as_secs_f64())
    })
}

/// Repeats a request until it succeeds, and returns the time of the success.
fn until_success(http: Http, timeout: Duration, method: &str, path: &str) -> Instant {
    eventually(path, || {
        match http.request_within(timeout, method, path, b"") {
            Ok(reply) if reply.status == 200 => Ok(Instant::now()),
            failed => Err(format!("{failed:?}")),
        }
    })
}
