//! Counts the instructions that one server executes per request, using valgrind. Unlike timings, the counts hardly depend on the
//! machine's load.
//!
//! `BENCH_AGENTS=NAME=PATH,...` names other agent binaries to compare with. `BENCH_REQUESTS` (default 1,000) is the number of
//! requests of each kind in a round. Five times as many queries are sent for A records.
//!
//! Build other binaries with `--release --features rustix/use-libc-auxv`. Without that feature, rustix reads the vDSO, which
//! valgrind has unmapped.

use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use hickory_proto::rr::RecordType;
use serde_json::json;
use tests::{Cluster, Connection, DEADLINE, binary, write_until_accepted};

use crate::table::{Row, median, row};
use crate::value::{VALUE, changed};
use crate::{dns, setting};

/// The environment variable with the number of requests.
const SIZE: &str = "BENCH_REQUESTS";

const ROUNDS: usize = 5;

/// Time over which the instructions of an idle server are counted.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// The pause before each request. Without it, a varying share of the requests would arrive before the server goes to sleep, and
/// those take fewer instructions.
const PAUSE: Duration = Duration::from_micros(300);

#[derive(Clone, Copy)]
enum Request {
    Get(&'static str),
    Put,
    Registration,
    Dns(RecordType),
}

/// The PUT is first, because it creates the key.
const REQUESTS: [(&str, Request); 6] = [
    ("KV write", Request::Put),
    ("KV read", Request::Get("/v1/kv/key")),
    ("stale KV read", Request::Get("/v1/kv/key?stale")),
    ("DNS lookup (A)", Request::Dns(RecordType::A)),
    ("DNS lookup (SRV)", Request::Dns(RecordType::SRV)),
    ("registration with a check", Request::Registration),
];

pub(crate) fn measure() -> Vec<Row> {
    let others = std::env::var("BENCH_AGENTS").unwrap_or_default();
    let others = others.split_terminator(',').map(|other| {
        let (name, path) = other.split_once('=').expect("BENCH_AGENTS=NAME=PATH,...");
        (name, count(Path::new(path)))
    });
    let others: Vec<_> = others.collect();
    let mut rows = Vec::new();
    for (position, ours) in count(&binary("agent")).into_iter().enumerate() {
        let label = format!("instructions per {}", REQUESTS[position].0);
        rows.push(row(&label, "").ours(ours.round()));
        rows.extend(others.iter().map(|(name, theirs)| {
            row(format!("{label}, relative to {name}"), "times").ours(ours / theirs[position])
        }));
    }
    rows
}

/// Returns the instructions per request for each of [`REQUESTS`], minus those that an idle server executes in the same time.
fn count(program: &Path) -> [f64; REQUESTS.len()] {
    let requests = setting(SIZE, 1000);
    let mut server = Server::start(program);
    // The first request of a kind fills caches and creates metrics.
    for (_, request) in REQUESTS {
        server.send(request);
    }
    server.take_count();
    std::thread::sleep(IDLE_TIME);
    let (idle, idle_time) = server.take_count();
    REQUESTS.map(|(name, request)| {
        // Queries for A records are so cheap that a normal round would be too short for the server's periodic work to average
        // out.
        let is_cheap = matches!(request, Request::Dns(RecordType::A));
        let requests = if is_cheap { requests * 5 } else { requests };
        let rounds = [(); ROUNDS].map(|()| {
            (0..requests).for_each(|_| server.send(request));
            let (all, time) = server.take_count();
            (all - idle * time.div_duration_f64(idle_time)) / requests as f64
        });
        eprintln!("  {}, {name}: {rounds:.0?}", program.display());
        median(rounds)
    })
}

/// A single server under callgrind, and its client.
struct Server {
    http: Connection,
    dns: UdpSocket,
    cluster: Cluster,
    /// callgrind adds the number of a dump to this path.
    output: PathBuf,
    dumps: u32,
    dumped_at: Instant,
    registrations: u64,
}

impl Server {
    fn start(program: &Path) -> Self {
        let mut cluster = Cluster::new();
        let output = cluster.path("callgrind");
        let output_flag = format!("--callgrind-out-file={}", output.display());
        let agent = &mut cluster["A"];
        agent.set_program(program);
        agent.start_through(&[
            "valgrind",
            "--tool=callgrind",
            "--dump-line=no",
            &output_flag,
        ]);
        // Under valgrind every thread is saturated, so the number of request threads would otherwise change during a round.
        agent.start(&[
            "-server",
            "-bootstrap",
            "-hcl",
            "performance { request_threads = 1 }",
        ]);
        write_until_accepted(&[agent.http()], "first");
        dns::register(agent);
        let dns = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        dns.connect((agent.ip, 8600)).expect("a route");
        dns.set_read_timeout(Some(DEADLINE)).expect("a time");
        Self {
            http: Connection::open(agent.http().address, DEADLINE).expect("the server listens"),
            dns,
            cluster,
            output,
            dumps: 0,
            dumped_at: Instant::now(),
            registrations: 0,
        }
    }

    /// Sends a request and waits for its response, so that batching does not depend on timing.
    fn send(&mut self, request: Request) {
        std::thread::sleep(PAUSE);
        let mut value = VALUE;
        let reply = match request {
            Request::Get(path) => self.http.request("GET", path, b""),
            Request::Put => self.http.request("PUT", "/v1/kv/key", changed(&mut value)),
            Request::Registration => {
                self.registrations += 1;
                let service = format!("s{}", self.registrations % 10);
                let body = json!({
                    "Node": format!("n{}", self.registrations / 10),
                    "Address": "10.0.1.1",
                    "Service": {"Service": service, "Port": 80, "Tags": ["v1"]},
                    "Check": {"Name": service, "ServiceID": service, "Status": "passing"},
                });
                self.http
                    .request("PUT", "/v1/catalog/register", body.to_string().as_bytes())
            }
            Request::Dns(kind) => {
                let query = dns::query(kind);
                self.dns.send(&query).expect("the server listens");
                let length = self.dns.recv(&mut [0; 4096]).expect("a response");
                assert!(length > query.len(), "a response without records");
                return;
            }
        };
        let reply = reply.expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.text());
    }

    /// Returns the instructions of all threads since the last call, and the time since that call.
    fn take_count(&mut self) -> (f64, Duration) {
        let time = self.dumped_at.elapsed();
        let pid = format!("--pid={}", self.cluster["A"].pid());
        let dumped = Command::new("vgdb").args([pid.as_str(), "dump"]).output();
        let dumped = dumped.expect("vgdb comes with valgrind");
        assert!(dumped.status.success(), "{dumped:?}");
        self.dumps += 1;
        self.dumped_at = Instant::now();
        let dump = fs::read_to_string(self.output.with_extension(self.dumps.to_string()));
        let dump = dump.expect("callgrind has written a dump");
        let total = dump
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
        (total.expect("a dump ends with its total"), time)
    }
}
