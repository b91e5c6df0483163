//! Many clients that wait for news of one service, of which an instance keeps failing and recovering.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::json;
use tests::{Cluster, DEADLINE, SERVERS};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use crate::servers::{consul_servers, servers};
use crate::table::{Figure, Goal, Row, Who, row};
use crate::usage::{Usage, memory};
use crate::waiting::{self, settle};
use crate::{cores, setting, table};

/// Instances of the service that is watched.
const INSTANCES: usize = 10;

/// Clients that watch other services, which nothing happens to.
const BYSTANDERS: usize = 500;

/// Services that these watch.
const OTHERS: usize = 10;

/// How often the instance changes.
const CHANGES: usize = 7;

/// Time for watchers to read what has arrived.
const READ_TIME: Duration = Duration::from_millis(20);

/// A watcher's number, when it had a whole answer, and that answer's index.
type News = (usize, Instant, u64);

pub(super) fn measure() -> Vec<Row> {
    let count = setting("BENCH_WATCHERS", 5000) as usize;
    let mut ours = Watched::start(servers(), count);
    let mut consul = consul_servers().map(|cluster| Watched::start(cluster, count));
    let reply = ours.cluster["A"].get("/v1/health/service/watched?passing");
    let mut limit = Vec::new();
    for change in 0..CHANGES {
        let status = ["critical", "passing"][change % 2];
        for watched in [Some(&mut ours), consul.as_mut()].into_iter().flatten() {
            watched.change(status);
        }
        limit.push(waiting::limit(&reply, count).awake);
    }
    let mut rows = vec![
        row(
            format!(
                "{} watchers of a service: until all are awake after a change",
                table::count(count)
            ),
            "ms",
        )
        .with(Who::Limit, Figure::under_load(limit))
        .goal(waiting::GOAL),
        row("the same: CPU of all servers per request", "us"),
        row("the same: memory of each", "KB").goal(Goal::AtMost(4.0)),
        row(
            format!("watchers of other services that wake up, of {BYSTANDERS}"),
            "",
        )
        .goal(Goal::AtMost(0.0)),
    ];
    let everybody = [(Who::Ours, Some(ours)), (Who::Consul, consul)];
    for (who, watched) in everybody {
        if let Some(watched) = watched {
            let figures = watched.figures();
            let added = rows.into_iter().zip(figures);
            rows = added.map(|(row, figure)| row.with(who, figure)).collect();
        }
    }
    rows
}

/// Servers with a watched service, and all who watch.
struct Watched {
    runtime: Runtime,
    cluster: Cluster,
    news: mpsc::UnboundedReceiver<News>,
    of_others: mpsc::UnboundedReceiver<News>,
    count: usize,
    /// Bytes of all servers for each watcher.
    memory_each: f64,
    /// Highest index that a watcher has seen.
    index: u64,
    /// Milliseconds until the last one had its answer, with the share of the load generator, of each change.
    awake: Vec<(f64, f64)>,
    /// Microseconds of all servers for each watcher, of each change.
    cpu_each: Vec<f64>,
}

impl Watched {
    fn start(cluster: Cluster, count: usize) -> Self {
        for other in 0..OTHERS {
            set(&cluster, &format!("other{other}"), 0, "passing");
        }
        for instance in 0..INSTANCES {
            set(&cluster, "watched", instance, "passing");
        }
        cluster.wait_until_equal(&SERVERS);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let watch_others = |n: usize| format!("other{}", n % OTHERS);
        let mut of_others = watch_all(&runtime, &cluster, BYSTANDERS, watch_others);
        for _ in 0..BYSTANDERS {
            runtime.block_on(of_others.recv()).expect("all look once");
        }
        settle(&pids(&cluster));
        let before = memory_of(&cluster);
        let news = watch_all(&runtime, &cluster, count, |_| "watched".to_owned());
        let mut watched = Self {
            runtime,
            cluster,
            news,
            of_others,
            count,
            memory_each: 0.0,
            index: 0,
            awake: Vec::new(),
            cpu_each: Vec::new(),
        };
        watched.all_awake();
        watched.rest();
        watched.memory_each = (memory_of(&watched.cluster) - before) / count as f64;
        watched
    }

    /// Changes the state of an instance, and waits until all know it.
    fn change(&mut self, status: &str) {
        let (before, begun) = (used(&self.cluster), Instant::now());
        let http = self.cluster["A"].http();
        let (last, generator) = cores::generate(1, || {
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let reply = http.put("/v1/catalog/register", body("watched", 0, status));
                    assert_eq!(reply.expect("an answer").status, 200);
                });
                self.all_awake()
            })
        });
        let awake_ms = (last - begun).as_secs_f64() * 1e3;
        self.awake.push((awake_ms, generator));
        // All are waiting again then.
        self.rest();
        let cpu = used(&self.cluster).saturating_sub(before);
        self.cpu_each
            .push(cpu.as_secs_f64() * 1e6 / self.count as f64);
    }

    /// Waits until each watcher has had an answer that is newer than the last change.
    fn all_awake(&mut self) -> Instant {
        let Self {
            runtime,
            news,
            index,
            ..
        } = self;
        let (before, mut awake) = (*index, vec![false; self.count]);
        let mut left = self.count;
        runtime.block_on(async {
            loop {
                let next = tokio::time::timeout(DEADLINE, news.recv()).await;
                let next = next.expect("a change wakes all watchers");
                let (number, at, seen) = next.expect("watchers do not end");
                if seen <= before || std::mem::replace(&mut awake[number], true) {
                    continue;
                }
                *index = seen.max(*index);
                left -= 1;
                if left == 0 {
                    // They report in the order of their answers.
                    return at;
                }
            }
        })
    }

    /// Waits until the servers have nothing to do. If they have woken somebody twice, that belongs to the last change.
    fn rest(&mut self) {
        settle(&pids(&self.cluster));
        self.runtime
            .block_on(async { tokio::time::sleep(READ_TIME).await });
        while let Ok((_, _, index)) = self.news.try_recv() {
            self.index = index.max(self.index);
        }
    }

    /// In the order of the rows.
    fn figures(mut self) -> [Figure; 4] {
        let mut strangers = 0_u32;
        while self.of_others.try_recv().is_ok() {
            strangers += 1;
        }
        [
            Figure::under_load(self.awake),
            self.cpu_each.into(),
            (self.memory_each / 1024.0).into(),
            f64::from(strangers).into(),
        ]
    }
}

/// Registers an instance with its check.
fn set(cluster: &Cluster, service: &str, instance: usize, status: &str) {
    cluster["A"].put("/v1/catalog/register", &body(service, instance, status));
}

fn body(service: &str, instance: usize, status: &str) -> String {
    json!({
        "Node": format!("n{instance}"),
        "Address": format!("10.0.0.{instance}"),
        "Service": {"ID": service, "Service": service, "Port": 8080},
        "Check": {
            "CheckID": format!("service:{service}"),
            "Name": "alive",
            "ServiceID": service,
            "Status": status,
        },
    })
    .to_string()
}

/// Lets clients watch, spread over the servers. Each reports its first look at once.
fn watch_all(
    runtime: &Runtime,
    cluster: &Cluster,
    count: usize,
    service: impl Fn(usize) -> String,
) -> mpsc::UnboundedReceiver<News> {
    let (sender, receiver) = mpsc::unbounded_channel();
    for number in 0..count {
        let server = cluster[SERVERS[number % SERVERS.len()]].http().address;
        runtime.spawn(watch(server, service(number), number, sender.clone()));
    }
    receiver
}

/// Asks, waits, asks again with the new index.
async fn watch(
    server: SocketAddr,
    service: String,
    number: usize,
    news: mpsc::UnboundedSender<News>,
) {
    let mut index = 0;
    let mut stream =
        BufReader::with_capacity(512, TcpStream::connect(server).await.expect("a server"));
    loop {
        let question = format!(
            "GET /v1/health/service/{service}?passing&index={index}&wait=10m HTTP/1.1\r\nHost: {server}\r\n\r\n"
        );
        let sent = stream.get_mut().write_all(question.as_bytes()).await;
        sent.expect("a server");
        let Some(found) = answer(&mut stream).await else {
            // The servers are gone: the measurement is over.
            return;
        };
        index = found;
        if news.send((number, Instant::now(), index)).is_err() {
            return;
        }
    }
}

/// The index of a whole answer.
async fn answer(stream: &mut BufReader<TcpStream>) -> Option<u64> {
    let (mut index, mut length) = (None, None);
    let mut is_chunked = false;
    let mut line = String::new();
    loop {
        line.clear();
        if stream.read_line(&mut line).await.ok()? == 0 {
            return None;
        }
        let text = line.trim_end().to_ascii_lowercase();
        if let Some(status) = text.strip_prefix("http/1.1 ") {
            assert!(status.starts_with("200"), "{text}");
        } else if text.is_empty() {
            break;
        } else if let Some((name, value)) = text.split_once(": ") {
            match name {
                "x-consul-index" => index = value.parse().ok(),
                "content-length" => length = value.parse().ok(),
                "transfer-encoding" => is_chunked = value == "chunked",
                _ => {}
            }
        }
    }
    while is_chunked && length != Some(0) {
        line.clear();
        stream.read_line(&mut line).await.ok()?;
        length = usize::from_str_radix(line.trim_end(), 16).ok();
        // Each chunk ends with an empty line, the last one, too.
        skip(stream, length.expect("the length of a chunk") + 2).await?;
    }
    if !is_chunked {
        skip(stream, length.expect("a body of a known length")).await?;
    }
    Some(index.expect("an index"))
}

async fn skip(stream: &mut BufReader<TcpStream>, bytes: usize) -> Option<()> {
    let mut skipped = vec![0; bytes];
    stream.read_exact(&mut skipped).await.ok().map(|_| ())
}

fn pids(cluster: &Cluster) -> [u32; 3] {
    SERVERS.map(|name| cluster[name].pid())
}

fn used(cluster: &Cluster) -> Duration {
    pids(cluster)
        .into_iter()
        .map(|pid| Usage::of(pid).cpu())
        .sum()
}

fn memory_of(cluster: &Cluster) -> f64 {
    pids(cluster)
        .into_iter()
        .map(|pid| memory(pid) as f64)
        .sum()
}
