//! Three servers and two clients that are real, among thousands of hollow clients: at their start, at rest and in storms.
//!
//! `BENCH_HOLLOW` (default `2000,20000`) has the numbers of clients. `BENCH_HOLLOW_STEPS` (default
//! `rest,restart,outage,churn`) is what follows their start; only `rest` runs with each number, the others with the last.
//! `BENCH_HOLLOW_PERCENT` shortens the times for which these go on.

mod clients;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Agent, Connection, DEADLINE, SERVERS, eventually, write_until_accepted};

use crate::agents::look_interval;
use crate::fleet::{Fleet, bring_up_loopback, run_inside};
use crate::setting;
use crate::table::{self, Goal, Row, row};
use crate::usage::{CpuMark, memory, peak_memory};
use clients::{Clients, SERVICES};

/// The environment variables that change what is measured.
pub(crate) const SETTINGS: [&str; 3] = [SIZES, STEPS, PERCENT];
const SIZES: &str = "BENCH_HOLLOW";
const STEPS: &str = "BENCH_HOLLOW_STEPS";
const PERCENT: &str = "BENCH_HOLLOW_PERCENT";

const REAL_CLIENTS: usize = 2;

const MINUTE: Duration = Duration::from_secs(60);

/// Longest wait for the catalog, and time between two looks at it.
const WAIT_MAX: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// After a restart of the servers, an application on each client makes a request within this time.
const REQUEST_PERIOD: Duration = Duration::from_secs(20);

const SMALL_REQUEST_INTERVAL: Duration = Duration::from_millis(20);

struct Datacenter {
    // Before the servers, so that it stops first.
    hollow: Clients,
    real: Fleet,
    /// Number of hollow clients.
    size: usize,
    /// Time until the first write after a restart of all servers, before there were clients.
    restart_alone: Duration,
}

/// CPU in cores and memory in megabytes, of the process that uses most.
#[derive(Clone, Copy)]
struct Use {
    cores: f64,
    megabytes: f64,
}

pub(crate) fn measure() -> Vec<Row> {
    run_inside("hollow")
}

/// The part that has a network of its own.
pub(crate) fn inside() -> Vec<Row> {
    bring_up_loopback();
    let text = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let (sizes, steps) = (
        text(SIZES, "2000,20000"),
        text(STEPS, "rest,restart,outage,churn"),
    );
    let number = |size: &str| {
        size.parse()
            .unwrap_or_else(|_| panic!("{SIZES}: {size:?} is no number"))
    };
    let sizes: Vec<usize> = sizes.split(',').map(number).collect();
    let mut rows = Vec::new();
    for size in &sizes {
        let mut datacenter = Datacenter::new(*size);
        let mut add = |new: Vec<Row>| {
            eprintln!(
                "{}",
                table::render(&[table::Part {
                    title: "so far",
                    rows: new.clone()
                }])
            );
            rows.extend(new);
        };
        add(datacenter.start());
        let is_last = Some(size) == sizes.last();
        for step in steps.split(',').filter(|step| is_last || *step == "rest") {
            add(match step {
                "rest" => datacenter.rest(),
                "restart" => datacenter.restart(),
                "outage" => datacenter.outage(),
                "churn" => datacenter.churn(),
                _ => panic!("{STEPS}: {step:?} is none of rest, restart, outage and churn"),
            });
        }
    }
    rows
}

impl Datacenter {
    fn new(size: usize) -> Self {
        let config =
            json!({"encrypt": "aG9sbG93IGNsaWVudHMgaW4gYSBiZW5jaG1hcmsgLi4=", "log_level": "warn"});
        let mut real = Fleet::new(config.clone());
        let restart_alone = restart_servers(&mut real);
        real.grow(REAL_CLIENTS, SERVICES);
        let servers = SERVERS.map(|name| format!("{}:8301", real.cluster.address(name)));
        Self {
            hollow: Clients::new(&config, &servers),
            real,
            size,
            restart_alone,
        }
    }

    fn row(&self, what: &str, unit: &str) -> Row {
        row(format!("{} clients: {what}", table::count(self.size)), unit)
    }

    /// All start at once, with an empty catalog.
    fn start(&mut self) -> Vec<Row> {
        let begun = Instant::now();
        self.hollow.start(1..=self.size);
        let instances = (self.size + REAL_CLIENTS) * SERVICES + SERVERS.len();
        wait("all services", || {
            let usage = self.get("/v1/operator/usage")?;
            equal(&usage["Usage"]["dc1"]["ServiceInstances"], instances)
        });
        let registered = begun.elapsed();
        self.wait_for_health(0);
        let known = begun.elapsed();
        let peak = self.servers().map(|one| peak_memory(one.pid())).max();
        vec![
            self.row(
                "all start at once, until the catalog has their services",
                "s",
            )
            .ours(registered.as_secs_f64()),
            self.row("the same, until every real agent lists all", "s")
                .ours(known.as_secs_f64()),
            self.row("the same: memory of a server at its peak", "MB")
                .ours(megabytes(peak.unwrap_or(0))),
            self.failures("the same", 0),
        ]
    }

    fn rest(&self) -> Vec<Row> {
        // From then on the clients compare their services with the catalog.
        sleep(shortened(look_interval(self.size)).max(MINUTE / 2));
        let marks = |agents: Vec<&Agent>| -> Vec<(u32, CpuMark)> {
            agents
                .iter()
                .map(|one| (one.pid(), CpuMark::of(one.pid())))
                .collect()
        };
        let all = [
            marks(self.servers().collect()),
            marks(self.real.agents.iter().collect()),
        ];
        let time = shortened(MINUTE * 6).max(MINUTE / 2);
        sleep(time);
        let [server, client] = all.map(|marks| {
            let cores = marks
                .iter()
                .map(|(_, mark)| mark.used_since().div_duration_f64(time));
            Use {
                cores: cores.fold(0.0, f64::max),
                megabytes: megabytes(marks.iter().map(|(pid, _)| memory(*pid)).max().unwrap_or(0)),
            }
        });
        vec![
            self.row("at rest, CPU of a server", "cores")
                .ours(server.cores)
                .goal(Goal::AtMost(0.25)),
            self.row("at rest, memory of a server", "MB")
                .ours(server.megabytes),
            self.row("at rest, CPU of a real client in a minute", "ms")
                .ours(client.cores * 60e3),
            self.row("at rest, memory of a real client", "MB")
                .ours(client.megabytes)
                .goal(Goal::AtMost(40.0)),
        ]
    }

    /// All servers are killed, and start again.
    fn restart(&mut self) -> Vec<Row> {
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
    fn outage(&mut self) -> Vec<Row> {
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
    fn churn(&mut self) -> Vec<Row> {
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
            let largest = |agents: Vec<&Agent>| {
                megabytes(
                    agents
                        .iter()
                        .map(|one| memory(one.pid()))
                        .max()
                        .unwrap_or(0),
                )
            };
            let listed = self
                .agents()
                .map(|one| eventually("members", || count(one, "members")))
                .max();
            rows.extend([
                row("longest member list", "").ours(listed.unwrap_or(0) as f64),
                row("memory of a server", "MB").ours(largest(self.servers().collect())),
                row("memory of a real client", "MB")
                    .ours(largest(self.real.agents.iter().collect())),
            ]);
        }
        rows.push(self.failures("the same", before));
        rows
    }

    fn failures(&self, when: &str, before: u64) -> Row {
        let row = self.row(&format!("{when}: running clients declared failed"), "");
        let count = self.hollow.false_failures() - before;
        row.ours(count as f64).goal(Goal::AtMost(0.0))
    }

    /// Waits until every real agent lists all members, and so many as failed, and the catalog agrees.
    fn wait_for_health(&self, failed: usize) {
        // The hub is a member, too.
        let all = self.size + 1 + REAL_CLIENTS + SERVERS.len();
        for agent in self.agents() {
            wait(&format!("the members of {}", agent.name), || {
                let found = [count(agent, "members")?, count(agent, "failed")?];
                (found == [all, failed])
                    .then_some(())
                    .ok_or(format!("{found:?}"))
            });
        }
        for (state, wanted) in [("critical", failed), ("passing", all - failed)] {
            wait(&format!("{wanted} nodes to be {state}"), || {
                let checks = self.get(&format!("/v1/health/state/{state}"))?;
                equal(&checks.as_array().map_or(0, Vec::len).into(), wanted)
            });
        }
    }

    fn get(&self, path: &str) -> Result<Value, String> {
        let reply = self.real.cluster["A"].http().get(path);
        let reply = reply.map_err(|error| error.to_string())?;
        (reply.status == 200)
            .then(|| reply.json())
            .ok_or(reply.text())
    }

    fn term(&self) -> u64 {
        let term = |server: &Agent| eventually("the term", || server.info("raft", "term"));
        let terms = self
            .servers()
            .map(|one| term(one).parse().expect("a number"));
        terms.max().unwrap_or_default()
    }

    fn servers(&self) -> impl Iterator<Item = &Agent> {
        SERVERS.into_iter().map(|name| &self.real.cluster[name])
    }

    fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.servers().chain(&self.real.agents)
    }
}

/// Kills and starts all servers. Returns the time until they accept a write.
fn restart_servers(fleet: &mut Fleet) -> Duration {
    SERVERS.iter().for_each(|name| fleet.cluster[*name].kill());
    SERVERS
        .iter()
        .for_each(|name| fleet.cluster[*name].start(&[]));
    write_until_accepted(&fleet.cluster.http_clients(&SERVERS), "first")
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

/// Waits for a condition that may take minutes, and reports how it stands every 10 seconds.
fn wait(what: &str, condition: impl Fn() -> Result<(), String>) {
    let begun = Instant::now();
    for attempt in 1.. {
        let Err(state) = condition() else { return };
        assert!(
            begun.elapsed() < WAIT_MAX,
            "waited in vain for {what}: {state}"
        );
        if attempt % 20 == 0 {
            eprintln!(
                "  waiting for {what}, after {:.0?}: {state}",
                begun.elapsed()
            );
        }
        sleep(POLL_INTERVAL);
    }
}

fn equal(found: &Value, wanted: usize) -> Result<(), String> {
    (*found == wanted).then_some(()).ok_or(found.to_string())
}

/// A number about an agent's member list.
fn count(agent: &Agent, key: &str) -> Result<usize, String> {
    Ok(agent.info("serf_lan", key)?.parse().expect("a number"))
}

fn shortened(time: Duration) -> Duration {
    time * setting(PERCENT, 100) as u32 / 100
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
