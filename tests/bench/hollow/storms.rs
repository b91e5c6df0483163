//! What happens to a datacenter: its servers restart, a third of its clients die, or clients are replaced.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use tests::{Agent, Connection, DEADLINE, SERVERS, eventually};

use super::datacenter::{Datacenter, POLL_INTERVAL, count, restart_servers};
use super::{MINUTE, largest_megabytes, shortened};
use crate::table::{Goal, Row};

/// After a restart of the servers, an application on each client makes a request within this time.
const REQUEST_PERIOD: Duration = Duration::from_secs(20);

const SMALL_REQUEST_INTERVAL: Duration = Duration::from_millis(20);

impl Datacenter {
    /// All servers are killed, and start again.
    pub(super) fn restart(&mut self) -> Vec<Row> {
        let before = self.hollow.false_failures();
        let served = self.hollow.read_on_each(REQUEST_PERIOD);
        let first_write = restart_servers(&mut self.real);
        let served = served();
        self.wait_for_health(0);
        let delay = first_write.saturating_sub(self.restart_alone);
        vec![
            self.row(
                "all servers restart: first write, later than with no client",
                "s",
            )
            .ours(delay.as_secs_f64())
            .goal(Goal::AtMost(2.0)),
            self.row("the same, until each client was served", "s")
                .ours(served.as_secs_f64())
                .goal(Goal::AtMost(60.0)),
            self.failures("the same", before),
        ]
    }

    /// A third of the clients die at once, and return after five minutes.
    pub(super) fn outage(&mut self) -> Vec<Row> {
        let third = (1..=self.size).step_by(3);
        let (before, term) = (self.hollow.false_failures(), self.term());
        let leader = self.real.cluster.leader_among(&SERVERS);
        let address = self.real.cluster[leader.as_str()].http().address;
        let ((), quiet) = beside_small_requests(address, || sleep(MINUTE / 12));
        let ((noticed, returned), busy) = beside_small_requests(address, || {
            let begun = Instant::now();
            self.hollow.kill(third.clone());
            self.wait_for_health(third.clone().count());
            let noticed = begun.elapsed();
            sleep(shortened(MINUTE * 5).saturating_sub(noticed));
            let begun = Instant::now();
            self.hollow.start(third.clone());
            self.wait_for_health(0);
            (noticed, begun.elapsed())
        });
        let mean =
            |times: &[Duration]| times.iter().sum::<Duration>().as_secs_f64() / times.len() as f64;
        let longest = busy.iter().max().copied().unwrap_or_default();
        vec![
            self.row(
                "a third dies, until every real agent and the catalog know",
                "s",
            )
            .ours(noticed.as_secs_f64()),
            self.row("they return, until the same", "s")
                .ours(returned.as_secs_f64()),
            self.row("meanwhile: mean small GET, relative to before", "times")
                .ours(mean(&busy) / mean(&quiet))
                .goal(Goal::AtMost(10.0)),
            self.row("meanwhile: longest small GET", "ms")
                .ours(longest.as_secs_f64() * 1e3),
            self.row("meanwhile: elections", "")
                .ours((self.term() - term) as f64)
                .goal(Goal::AtMost(0.0)),
            self.failures("meanwhile", before),
        ]
    }

    /// In each of 20 minutes, 5% of the clients die, and as many new ones start.
    pub(super) fn churn(&mut self) -> Vec<Row> {
        let (before, begun) = (self.hollow.false_failures(), Instant::now());
        let (half, mut replaced) = (shortened(MINUTE * 10), 0);
        let mut rows = Vec::new();
        for end in [half, half * 2] {
            while begun.elapsed() < end {
                let due =
                    (begun.elapsed().div_duration_f64(MINUTE) * self.size as f64 / 20.0) as usize;
                let numbers = replaced + 1..=due;
                self.hollow.kill(numbers.clone());
                self.hollow.start(numbers.map(|number| number + self.size));
                replaced = due;
                sleep(POLL_INTERVAL);
            }
            let minutes = end.as_secs() / 60;
            let row = |what: &str, unit| {
                self.row(
                    &format!("5% replaced a minute, after {minutes}: {what}"),
                    unit,
                )
            };
            let listed = self
                .agents()
                .map(|one| eventually("members", || count(one, "members")))
                .max();
            rows.extend([
                row("longest member list", "").ours(listed.unwrap_or(0) as f64),
                row("memory of a server", "MB").ours(largest_megabytes(self.real.servers())),
                row("memory of a real client", "MB")
                    .ours(largest_megabytes(self.real.agents.iter())),
            ]);
        }
        rows.push(self.failures("the same", before));
        rows
    }

    fn term(&self) -> u64 {
        let term = |server: &Agent| eventually("the term", || server.info("raft", "term"));
        let terms = self
            .real
            .servers()
            .map(|one| term(one).parse().expect("a number"));
        terms.max().unwrap_or_default()
    }
}

/// Does `work`. Also returns the times of GETs of a key meanwhile.
fn beside_small_requests<T>(
    server: std::net::SocketAddr,
    work: impl FnOnce() -> T,
) -> (T, Vec<Duration>) {
    let is_done = std::sync::Arc::new(AtomicBool::new(false));
    let (must_stop, mut connection) = (
        is_done.clone(),
        Connection::open(server, DEADLINE).expect("a connection"),
    );
    let requests = std::thread::spawn(move || {
        let mut times = Vec::new();
        while !must_stop.load(Ordering::Relaxed) {
            let begun = Instant::now();
            connection
                .request("GET", "/v1/kv/first", b"")
                .expect("a response");
            times.push(begun.elapsed());
            sleep(SMALL_REQUEST_INTERVAL);
        }
        times
    });
    let result = work();
    is_done.store(true, Ordering::Relaxed);
    (result, requests.join().expect("requests do not panic"))
}
