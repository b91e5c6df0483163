//! Many blocking queries on one key: their memory, and how soon all return after a write.
//!
//! `BENCH_WATCHERS` (default 10,000) is their number.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tests::Agent;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::servers::System;
use crate::table::{Figure, Row, count, row};
use crate::usage::{CpuMark, memory};
use crate::{cores, setting};

const ROUNDS: usize = 3;

/// A server that uses less CPU time than this during [`LOOK`] counts as idle.
const QUIET: Duration = Duration::from_millis(10);
const LOOK: Duration = Duration::from_millis(300);

/// After this many checks, a server that never becomes idle is measured anyway.
const LOOKS_MAX: usize = 20;

/// The size of the buffer into which clients read a response.
const ANSWER_MAX: usize = 64 * 1024;

/// The cost of the blocking queries.
struct Waited {
    /// The server's memory per query in bytes, including its connection.
    bytes_each: f64,
    /// The milliseconds from sending the write until the last query returned, and the CPU utilization of the load generator.
    awake: (f64, f64),
}

pub(crate) fn measure() -> Vec<Row> {
    let watchers = setting("BENCH_WATCHERS", 10_000) as usize;
    let queries = format!("{} blocking queries on one key", count(watchers));
    let mut memory = row(format!("{queries}: memory per query"), "KB");
    let mut time = row(format!("{queries}: from a write until all return"), "ms");
    let systems = System::start_all();
    for round in 0..ROUNDS {
        for system in &systems {
            let waited = for_a_key(system.leader(), watchers);
            time = system.record(time, Figure::under_load([waited.awake]));
            // Later rounds reuse the memory that the first round has freed.
            if round == 0 {
                memory = system.record(memory, waited.bytes_each / 1e3);
            }
        }
    }
    vec![memory, time]
}

/// Starts `count` blocking queries for one key on a server, and then writes the key.
fn for_a_key(server: &Agent, count: usize) -> Waited {
    let http = server.http();
    let put = |value: &str| {
        let reply = http.put("/v1/kv/watched", value).expect("an answer");
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    put("before");
    let index = http.get("/v1/kv/watched").expect("an answer").index();
    let request = format!(
        "GET /v1/kv/watched?index={index}&wait=10m HTTP/1.1\r\nHost: {}\r\n\r\n",
        http.address
    );

    let pid = server.pid();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    settle(pid);
    let before = memory(pid);
    let mut waiting = JoinSet::new();
    let buffer = Arc::new(Mutex::new(vec![0; ANSWER_MAX]));
    cores::generate(1, || {
        runtime.block_on(async {
            for _ in 0..count {
                let mut stream = TcpStream::connect(http.address).await.expect("a server");
                let sent = stream.write_all(request.as_bytes()).await;
                sent.expect("a server");
                waiting.spawn(answered(stream, Arc::clone(&buffer)));
            }
        });
    });
    settle(pid);
    let after = memory(pid);

    let ((millis, _still_open), generator) = cores::generate(1, || {
        let start = Instant::now();
        let awake = std::thread::scope(|scope| {
            scope.spawn(|| put("after"));
            runtime.block_on(waiting.join_all())
        });
        let last = awake.iter().map(|(at, _)| *at).max().unwrap_or(start);
        ((last - start).as_secs_f64() * 1e3, awake)
    });
    Waited {
        bytes_each: after.saturating_sub(before) as f64 / count as f64,
        awake: (millis, generator),
    }
}

/// Reads one response into a buffer that all clients share, so that they take few resources from the server. Returns the time of
/// the response and the connection. A real watcher keeps its connection, and closing it would cause work for the server.
async fn answered(stream: TcpStream, buffer: Arc<Mutex<Vec<u8>>>) -> (Instant, TcpStream) {
    loop {
        stream.readable().await.expect("a server");
        let mut answer = buffer.lock();
        match stream.try_read(&mut answer) {
            Ok(read) => {
                let text = String::from_utf8_lossy(&answer[..read.min(100)]);
                assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
                return (Instant::now(), stream);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => panic!("no answer: {error}"),
        }
    }
}

/// Waits until a server is idle.
fn settle(pid: u32) {
    for _ in 0..LOOKS_MAX {
        let mark = CpuMark::of(pid);
        std::thread::sleep(LOOK);
        if mark.used_since() < QUIET {
            return;
        }
    }
}
