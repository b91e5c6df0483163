//! DNS under load: 8 clients that each keep many queries in flight, like dnsperf.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use tests::Agent;

use crate::servers::System;
use crate::table::{Figure, Row, row};
use crate::{cores, setting};

const CLIENTS: usize = 8;

/// The number of queries that each client keeps in flight.
const UNDER_WAY: usize = 12;

/// Instances of the service.
const INSTANCES: usize = 10;

/// How many times each load is run. The systems take turns.
const ROUNDS: usize = 3;

/// A client resends its queries after this time without a response, because datagrams can get lost.
const LOST_AFTER: Duration = Duration::from_millis(500);

pub(crate) fn measure() -> Vec<Row> {
    let time = Duration::from_secs(setting("BENCH_DNS_SECONDS", 3).max(1));
    let systems = System::start_all();
    for system in &systems {
        register(&system.cluster["A"]);
        // Consul's servers answer from their local state, so wait for replication.
        system.cluster.wait_until_equal(&tests::SERVERS);
    }

    let rows = [RecordType::A, RecordType::SRV].map(|kind| {
        let label = format!("DNS lookups ({kind}) of a service with {INSTANCES} instances");
        let mut row = row(label, "/s");
        for system in (0..ROUNDS).flat_map(|_| &systems) {
            let server = SocketAddr::from((system.cluster["A"].ip, 8600));
            let rate = cores::generate(CLIENTS, || load(server, kind, time));
            row = system.record(row, Figure::under_load([rate]));
        }
        row
    });
    rows.into()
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

/// An encoded query for the service.
pub(crate) fn query(kind: RecordType) -> Vec<u8> {
    let name = Name::from_ascii("web.service.consul.").expect("a name");
    let mut question = Message::query();
    question.add_query(Query::query(name, kind));
    question.to_vec().expect("short enough")
}

/// Runs the load, and returns the responses per second.
fn load(server: SocketAddr, kind: RecordType, time: Duration) -> f64 {
    let question = query(kind);
    let over = AtomicBool::new(false);
    let answers = AtomicU64::new(0);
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
    let mut answers = 0;
    let mut buffer = [0; 4096];
    let fill = || {
        for _ in 0..UNDER_WAY {
            // Errors are ignored, because lost queries are sent again.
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
