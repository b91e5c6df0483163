//! Many clients that wait for the same news: what one costs its server, and how soon all have it.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tests::{Agent, Reply};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::cores;
use crate::limit::Waker;
use crate::table::{Goal, Who};
use crate::usage::{Usage, memory};

/// Time until the last one has its answer.
pub(crate) const GOAL: Goal = Goal::TimesAtMost(1.2, Who::Limit);

/// A server that used less of a processor than this in [`LOOK`] has dealt with what it was sent.
const QUIET: Duration = Duration::from_millis(10);
const LOOK: Duration = Duration::from_millis(300);

/// Looks after which a server that is never quiet is measured as it is.
const LOOKS_MAX: usize = 20;

/// Longest answer that clients read at once.
const ANSWER_MAX: usize = 64 * 1024;

/// What the clients cost.
pub(crate) struct Waited {
    /// Bytes of the server's memory for each, its connection included.
    pub(crate) bytes_each: f64,
    /// Milliseconds from sending the news until the last one had its answer, and the share of the load generator.
    pub(crate) awake: (f64, f64),
}

/// Lets `count` clients wait for a key at a server, and writes it.
pub(crate) fn for_a_key(server: &Agent, count: usize) -> Waited {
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
    wait((http.address, server.pid()), count, &request, || {
        put("after");
    })
}

/// The same for the physical limit: it sends all of them an answer as long as `reply`.
pub(crate) fn limit(reply: &Reply, count: usize) -> Waited {
    let waker = Waker::start();
    let answer = bytes(reply);
    wait((waker.address, waker.pid()), count, "GET", || {
        waker.wake(&answer);
    })
}

/// A reply as it was sent.
fn bytes(reply: &Reply) -> Vec<u8> {
    let mut bytes = format!("HTTP/1.1 {} OK\r\n", reply.status).into_bytes();
    for (name, value) in &reply.headers {
        bytes.extend(format!("{name}: {value}\r\n").into_bytes());
    }
    bytes.extend(b"\r\n");
    bytes.extend(&reply.body);
    bytes
}

fn wait(
    (server, pid): (SocketAddr, u32),
    count: usize,
    request: &str,
    news: impl FnOnce() + Send,
) -> Waited {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    settle(&[pid]);
    let before = memory(pid);
    let mut waiting = JoinSet::new();
    let buffer = Arc::new(Mutex::new(vec![0; ANSWER_MAX]));
    cores::generate(1, || {
        runtime.block_on(async {
            for _ in 0..count {
                let mut stream = TcpStream::connect(server).await.expect("a server");
                let sent = stream.write_all(request.as_bytes()).await;
                sent.expect("a server");
                waiting.spawn(answered(stream, Arc::clone(&buffer)));
            }
        });
    });
    settle(&[pid]);
    let after = memory(pid);
    let ((millis, _still_open), generator) = cores::generate(1, || {
        let start = Instant::now();
        let awake = std::thread::scope(|scope| {
            scope.spawn(news);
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

/// Reads one answer into a buffer that all clients share, so that they do little beside the server. Returns its time,
/// and the connection: a watcher keeps that, and closing it would be work for a server, but not for the physical limit.
async fn answered(stream: TcpStream, buffer: Arc<Mutex<Vec<u8>>>) -> (Instant, TcpStream) {
    loop {
        stream.readable().await.expect("a server");
        let mut answer = buffer.lock().expect("nobody panics with it");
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

/// Waits until these servers have nothing to do.
pub(crate) fn settle(servers: &[u32]) {
    let used = || -> Duration { servers.iter().map(|pid| Usage::of(*pid).cpu()).sum() };
    let mut before = used();
    for _ in 0..LOOKS_MAX {
        std::thread::sleep(LOOK);
        let after = used();
        if after.saturating_sub(before) < QUIET * servers.len() as u32 {
            return;
        }
        before = after;
    }
}
