//! DNS under load: 8 clients, each with many questions under way, as dnsperf asks.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use tests::Agent;

use crate::servers::{consul_servers, servers};
use crate::table::{Figure, Goal, Row, Who, row};
use crate::usage::Usage;
use crate::{cores, setting};

const CLIENTS: usize = 8;

/// Questions that a client has under way.
const UNDER_WAY: usize = 12;

/// Instances of the service.
const INSTANCES: usize = 10;

/// How often each load is put on, in turns.
const ROUNDS: usize = 3;

/// After this without an answer a client asks anew: datagrams get lost.
const LOST_AFTER: Duration = Duration::from_millis(500);

/// What a load reached.
struct Sample {
    per_second: f64,
    /// Microseconds on a processor for each answer.
    cpu_each: f64,
    /// Share of the load generator.
    generator: f64,
}

pub(crate) fn measure() -> Vec<Row> {
    let time = Duration::from_secs(setting("BENCH_DNS_SECONDS", 3).max(1));
    let (ours, consul) = (servers(), consul_servers());
    for cluster in [Some(&ours), consul.as_ref()].into_iter().flatten() {
        register(&cluster["A"]);
        // Consul's servers answer from their own copy.
        cluster.wait_until_equal(&["A", "B", "C"]);
    }
    let kinds = [
        (
            "A",
            RecordType::A,
            Some(Goal::TimesAtLeast(5.0, Who::Consul)),
        ),
        ("SRV, with addresses", RecordType::SRV, None),
    ];
    let rows = kinds.into_iter().flat_map(|(what, kind, goal)| {
        let (mut own, mut consuls) = (Vec::new(), Vec::<Sample>::new());
        for _ in 0..ROUNDS {
            own.push(sample(&ours["A"], kind, time));
            consuls.extend(
                consul
                    .as_ref()
                    .map(|consul| sample(&consul["A"], kind, time)),
            );
        }
        let rates = |samples: &[Sample]| {
            Figure::under_load(samples.iter().map(|one| (one.per_second, one.generator)))
        };
        let costs =
            |samples: &[Sample]| -> Vec<f64> { samples.iter().map(|one| one.cpu_each).collect() };
        let mut answers = row(what, "/s")
            .ours(rates(&own))
            .with(Who::Consul, rates(&consuls));
        if let Some(goal) = goal {
            answers = answers.goal(goal);
        }
        let cost = row(format!("{what}: CPU of the server per request"), "us")
            .ours(costs(&own))
            .with(Who::Consul, costs(&consuls));
        [answers, cost]
    });
    rows.collect()
}

/// Registers the instances of the service.
pub(crate) fn register(agent: &Agent) {
    for n in 0..INSTANCES {
        let node = serde_json::json!({
            "Node": format!("web{n}"),
            "Address": format!("10.0.0.{n}"),
            "Service": {"Service": "web", "Port": 80},
        });
        agent.put("/v1/catalog/register", &node.to_string());
    }
}

fn sample(agent: &Agent, kind: RecordType, time: Duration) -> Sample {
    let server = SocketAddr::from((agent.ip, 8600));
    let before = Usage::of(agent.pid());
    let (per_second, generator) = cores::generate(CLIENTS, || load(server, kind, time));
    let cpu = (Usage::of(agent.pid()) - &before).cpu();
    Sample {
        per_second,
        cpu_each: cpu.as_secs_f64() * 1e6 / (per_second * time.as_secs_f64()).max(1.0),
        generator,
    }
}

/// An encoded query for the service.
pub(crate) fn query(kind: RecordType) -> Vec<u8> {
    let name = Name::from_ascii("web.service.consul.").expect("a name");
    let mut question = Message::query();
    question.add_query(Query::query(name, kind));
    question.to_vec().expect("short enough")
}

/// Answers a second.
fn load(server: SocketAddr, kind: RecordType, time: Duration) -> f64 {
    let question = query(kind);
    let (over, answers) = (AtomicBool::new(false), AtomicU64::new(0));
    let started = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                let answered = client(server, &question, &over);
                answers.fetch_add(answered, Ordering::Relaxed);
            });
        }
        std::thread::sleep(time);
        over.store(true, Ordering::Relaxed);
    });
    answers.into_inner() as f64 / started.elapsed().as_secs_f64()
}

fn client(server: SocketAddr, question: &[u8], over: &AtomicBool) -> u64 {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket.connect(server).expect("a route");
    socket.set_read_timeout(Some(LOST_AFTER)).expect("a time");
    let (mut answers, mut buffer) = (0, [0; 4096]);
    let fill = || {
        for _ in 0..UNDER_WAY {
            // What is lost is asked again.
            let _ = socket.send(question);
        }
    };
    fill();
    while !over.load(Ordering::Relaxed) {
        match socket.recv(&mut buffer) {
            Ok(len) => {
                assert!(len > question.len(), "an answer without records");
                answers += 1;
                let _ = socket.send(question);
            }
            Err(_) => fill(),
        }
    }
    answers
}
