use std::io;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, ready};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::handler::run_command;
use super::*;
use agent_config::watch::Target;
use agent_config::{HttpHandler, WatchHandler};
use agent_env::{BoxStream, Datagrams, Listener, RealNet, SeededRandom};
use agent_testing::ScriptedServer;
use agent_types::Secret;

fn watch(kind: &str, handler: WatchHandler) -> Watch {
    let target = Target {
        kind,
        ..Target::default()
    };
    Watch {
        kind: kind.into(),
        watched: target.query().unwrap(),
        token: Secret("token".into()),
        handler,
    }
}

/// A network that sends every connection to one address. Without an address, it refuses connections and records the time.
struct Redirect {
    to: Option<SocketAddr>,
    refused: Mutex<Vec<Instant>>,
    refused_often: Notify,
}

impl Redirect {
    fn to(address: Option<&str>) -> Arc<Self> {
        Arc::new(Self {
            to: address.map(|address| address.parse().unwrap()),
            refused: Mutex::default(),
            refused_often: Notify::new(),
        })
    }
}

impl Net for Redirect {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        unimplemented!("a client does not listen")
    }

    fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        if let Some(to) = self.to {
            return async move { RealNet.connect(to).await }.boxed();
        }
        let mut refused = self.refused.lock();
        refused.push(Instant::now());
        if refused.len() == 8 {
            self.refused_often.notify_one();
        }
        ready(Err(io::ErrorKind::ConnectionRefused.into())).boxed()
    }

    fn bind_udp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        unimplemented!("HTTP needs no datagrams")
    }

    fn resolve<'a>(&'a self, _: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        ready(Ok(vec![([127, 0, 0, 1], port).into()])).boxed()
    }
}

/// Answers one request, and returns it.
async fn request(listener: &TcpListener) -> String {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut text = Vec::new();
    while !text.ends_with(b"]\n") {
        assert_ne!(stream.read_buf(&mut text).await.unwrap(), 0);
    }
    let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    stream.write_all(answer).await.unwrap();
    String::from_utf8(text).unwrap()
}

#[tokio::test]
async fn handler_is_called_once_for_each_change() {
    let api = ScriptedServer::start(&[(200, "[1]"), (200, "[1]"), (200, "[2]")]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let handler = HttpHandler {
        url: format!("http://me:a%20b@{}/x?y", listener.local_addr().unwrap()),
        method: "PUT".into(),
        header: [("X-Own".into(), vec!["1".into(), "ä".into()])].into(),
        timeout: Duration::from_secs(60),
        skip_verify: false,
    };
    let watches = Watches::new(Env::real(), Redirect::to(Some(&api.address)));
    watches.apply(&[watch("nodes", WatchHandler::Http(handler))]);
    let first = request(&listener).await;
    let second = request(&listener).await;
    watches.stop().await;
    assert!(first.starts_with("PUT /x?y HTTP/1.1\r\n"), "{first}");
    let first = first.to_lowercase();
    for wanted in [
        "\r\nauthorization: basic bwu6ysbi\r\n",
        "\r\nx-consul-index: 7\r\n",
        "\r\nx-own: 1\r\nx-own: ä\r\n",
        "\r\nconnection: close\r\n",
        "\r\n\r\n[1]\n",
    ] {
        assert!(first.contains(wanted), "{first}");
    }
    assert!(second.ends_with("\r\n\r\n[2]\n"), "{second}");
    let asked = api.requests();
    assert_eq!(asked[0].line, "GET /v1/catalog/nodes");
    assert!(asked[0].headers.contains("x-consul-token: token\r\n"));
    assert_eq!(asked[1].line, "GET /v1/catalog/nodes?index=7&wait=300s");
}

#[tokio::test(start_paused = true)]
async fn retry_backoff_grows_up_to_a_limit() {
    let net = Redirect::to(None);
    let env = Env {
        random: Arc::new(SeededRandom::new(1)),
        ..Env::real()
    };
    let watches = Watches::new(env, Arc::clone(&net) as Arc<dyn Net>);
    watches.apply(&[watch("nodes", WatchHandler::Script("true".into()))]);
    net.refused_often.notified().await;
    watches.stop().await;
    let times = net.refused.lock().clone();
    let pauses: Vec<_> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    let least = [5, 10, 20, 40, 80, 160, 180].map(Duration::from_secs);
    assert_ne!(pauses[..7], least, "retries are jittered");
    for (pause, least) in pauses.iter().zip(least) {
        assert!(least <= *pause && *pause <= least * 2, "{pauses:?}");
    }
}

#[tokio::test]
async fn reload_stops_only_removed_watches() {
    let watches = Watches::new(Env::real(), Redirect::to(None));
    let [nodes, services, checks] = ["nodes", "services", "checks"]
        .map(|kind| watch(kind, WatchHandler::Script("true".into())));
    let running = || {
        let running = watches.inner.running.lock();
        let of = |running: &Running| (running.watch.kind.clone(), running.end.clone());
        running.iter().map(of).collect::<Vec<_>>()
    };
    watches.apply(&[nodes.clone(), services]);
    let before = running();
    watches.apply(&[checks, nodes]);
    let after = running();
    let kinds: Vec<_> = after.iter().map(|(kind, _)| kind.as_str()).collect();
    assert_eq!(kinds, ["nodes", "checks"]);
    let ended: Vec<_> = before.iter().map(|(_, end)| end.is_cancelled()).collect();
    assert_eq!(ended, [false, true]);
    watches.stop().await;
    assert!(after.iter().all(|(_, end)| end.is_cancelled()));
}

#[tokio::test]
async fn shutdown_kills_the_child_processes_of_a_handler() {
    let dir = tempfile::tempdir().unwrap();
    let started = dir.path().join("started");
    mknodat(CWD, &started, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    let mut receiver = pipe::OpenOptions::new()
        .read_write(true)
        .open_receiver(&started)
        .unwrap();
    let mut command = Command::new("/bin/sh");
    let script = format!("sleep 1000 & echo x > '{}'; wait", started.display());
    let (output, writer) = io::pipe().unwrap();
    command
        .arg("-c")
        .arg(script)
        .process_group(0)
        .stdout(writer);
    let shutdown = CancellationToken::new();
    let stop = async {
        receiver.read_u8().await.unwrap();
        shutdown.cancel();
    };
    let (ended, ()) = tokio::join!(run_command(command, String::new(), &shutdown), stop);
    assert_eq!(ended.unwrap().signal(), Some(15));
    // The output reaches EOF only when no process holds it open.
    let mut output = pipe::Receiver::from_owned_fd(output.into()).unwrap();
    let eof = tokio::time::timeout(Duration::from_secs(60), output.read_u8()).await;
    assert_eq!(
        eof.unwrap().unwrap_err().kind(),
        io::ErrorKind::UnexpectedEof
    );
}
