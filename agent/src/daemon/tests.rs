//! Signals, exit codes and reloads, with a fake node.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use super::lifecycle::{Ended, Running, run_until_exit};
use super::reload::Reloader;
use super::service_manager::ServiceManager;
use super::service_manager::tests::received;
use super::signals::{Action, Signal, decide};
use super::{Options, PidFile, TemporaryDataDir, load};
use agent_cli::agent;
use agent_config::{Config, Machine};
use agent_log::Log;
use agent_node as node;

/// Upper bound for a hanging test. No result depends on it.
const HANG: Duration = Duration::from_secs(60);

fn machine(dir: &tempfile::TempDir) -> Machine {
    Machine {
        hostname: "host".into(),
        private_ipv4: Vec::new(),
        public_ipv6: Vec::new(),
        network: Default::default(),
        temporary_dir: dir.path().join("dev"),
    }
}

fn parsed(line: &str) -> Options {
    let args: Vec<_> = line.split(' ').map(str::to_owned).collect();
    agent::parse(&args).expect("valid flags")
}

fn config(line: &str) -> Config {
    let dir = tempfile::tempdir().expect("a folder");
    load(&parsed(line), &machine(&dir)).expect("valid").config
}

#[test]
fn signal_triggers_leave_stop_or_reload_as_configured() {
    use Action::{ExitNow, GracefulLeave, Ignore, Reload, Stop};
    use Signal::{Hangup, Interrupt, Terminate};
    let client = "-data-dir=/d -bind=127.0.0.1";
    let server = "-data-dir=/d -bind=127.0.0.1 -server";
    let leaves = "-data-dir=/d -bind=127.0.0.1 -server -hcl=leave_on_terminate=true";
    let skips = "-data-dir=/d -bind=127.0.0.1 -hcl=skip_leave_on_interrupt=true";
    let first = "-data-dir=/d -bind=127.0.0.1 -server -bootstrap";
    let expects = "-data-dir=/d -bind=127.0.0.1 -server -bootstrap-expect=1";
    let never_skips = "-data-dir=/d -bind=127.0.0.1 -server -hcl=skip_leave_on_interrupt=false";
    for (line, signal, leaving, wanted) in [
        (client, Interrupt, false, GracefulLeave),
        (client, Terminate, false, GracefulLeave),
        (server, Interrupt, false, Stop),
        (expects, Interrupt, false, Stop),
        (first, Interrupt, false, GracefulLeave),
        (first, Terminate, false, Stop),
        (never_skips, Interrupt, false, GracefulLeave),
        (server, Terminate, false, Stop),
        (leaves, Terminate, false, GracefulLeave),
        (skips, Interrupt, false, Stop),
        (skips, Terminate, false, GracefulLeave),
        (client, Hangup, false, Reload),
        (client, Hangup, true, Ignore),
        (client, Interrupt, true, ExitNow),
        (server, Terminate, true, ExitNow),
    ] {
        assert_eq!(
            decide(signal, leaving, &config(line)),
            wanted,
            "{line} {signal:?} {leaving}"
        );
    }
}

/// A node that records calls, and whose leave and end are triggered by the test.
struct Fake {
    asked: Mutex<Vec<&'static str>>,
    leaving: Notify,
    leave: tokio::sync::Mutex<oneshot::Receiver<Result<(), node::Error>>>,
    end: tokio::sync::Mutex<oneshot::Receiver<Ended>>,
}

impl Running for Fake {
    async fn leave(&self) -> Result<(), node::Error> {
        self.asked.lock().push("leave");
        self.leaving.notify_one();
        let end = (&mut *self.leave.lock().await).await;
        end.expect("the test says how the leave ends")
    }

    async fn prepare_to_stop(&self) {
        self.asked.lock().push("stop");
    }

    async fn ended(&self) -> Ended {
        match (&mut *self.end.lock().await).await {
            Ok(ended) => ended,
            Err(_) => std::future::pending().await,
        }
    }
}

struct Bed {
    node: Fake,
    leave: Option<oneshot::Sender<Result<(), node::Error>>>,
    end: Option<oneshot::Sender<Ended>>,
    signal: mpsc::Sender<Signal>,
    signals: mpsc::Receiver<Signal>,
    reloader: Reloader,
    /// The service manager's end of the notification socket.
    notifications: UnixDatagram,
    dir: tempfile::TempDir,
}

impl Bed {
    fn new(more: &str) -> Self {
        let (leave, leave_end) = oneshot::channel();
        let (end, node_end) = oneshot::channel();
        let (signal, signals) = mpsc::channel(8);
        let dir = tempfile::tempdir().expect("a folder");
        std::fs::write(dir.path().join("a.hcl"), "node_name = \"a\"").expect("written");
        let line = format!(
            "-data-dir=/d -bind=127.0.0.1 -config-file={} {more}",
            dir.path().join("a.hcl").display()
        );
        let flags = parsed(line.trim_end());
        let config = load(&flags, &machine(&dir)).expect("valid").config;
        let socket = dir.path().join("notify");
        let notifications = UnixDatagram::bind(&socket).expect("a free name");
        let manager = ServiceManager::at(Some(socket.into()));
        let reloader = Reloader::new(flags, machine(&dir), Log::detached(), manager, config);
        Self {
            node: Fake {
                asked: Mutex::default(),
                leaving: Notify::new(),
                leave: leave_end.into(),
                end: node_end.into(),
            },
            leave: Some(leave),
            end: Some(end),
            signal,
            signals,
            reloader,
            notifications,
            dir,
        }
    }

    async fn run(&mut self, leave_time_max: Duration) -> u8 {
        run_until_exit(
            &self.node,
            &mut self.signals,
            &self.reloader,
            leave_time_max,
        )
        .await
    }

    fn asked(&self) -> Vec<&'static str> {
        self.node.asked.lock().clone()
    }
}

#[tokio::test]
async fn graceful_leave_exits_with_0_and_failed_leave_with_1() {
    for (result, wanted) in [(Ok(()), 0), (Err(node::Error::NoLeader), 1)] {
        let mut bed = Bed::new("");
        bed.signal
            .send(Signal::Interrupt)
            .await
            .expect("listened to");
        let leave = bed.leave.take().expect("there");
        leave.send(result).expect("waited for");
        assert_eq!(bed.run(HANG).await, wanted);
        assert_eq!(bed.asked(), ["leave"]);
    }
}

#[tokio::test]
async fn stop_without_leave_exits_with_1() {
    let mut bed = Bed::new("-server");
    bed.signal
        .send(Signal::Terminate)
        .await
        .expect("listened to");
    assert_eq!(bed.run(HANG).await, 1);
    assert_eq!(bed.asked(), ["stop"]);
}

#[tokio::test]
async fn a_second_signal_ends_a_leave_at_once() {
    let mut bed = Bed::new("");
    bed.signal
        .send(Signal::Interrupt)
        .await
        .expect("listened to");
    let second = async {
        bed.node.leaving.notified().await;
        bed.signal.send(Signal::Hangup).await.expect("listened to");
        bed.signal
            .send(Signal::Terminate)
            .await
            .expect("listened to");
    };
    let (code, ()) = tokio::join!(
        run_until_exit(&bed.node, &mut bed.signals, &bed.reloader, HANG),
        second
    );
    assert_eq!(code, 1);
}

#[tokio::test]
async fn hanging_leave_times_out() {
    let mut bed = Bed::new("-hcl=performance{leave_drain_time=\"1ms\"}");
    bed.signal
        .send(Signal::Interrupt)
        .await
        .expect("listened to");
    assert_eq!(bed.run(Duration::from_millis(1)).await, 1);
    assert_eq!(bed.asked(), ["leave"]);
}

#[tokio::test]
async fn exit_code_is_0_after_the_node_has_left_and_1_after_it_has_failed() {
    for (ended, wanted, asked) in [(Ended::Left, 0, &[][..]), (Ended::Failed, 1, &["stop"])] {
        let mut bed = Bed::new("");
        bed.end
            .take()
            .expect("there")
            .send(ended)
            .expect("waited for");
        let log = Log::detached();
        let _guard = log.follow_thread();
        let mut errors = log.monitor(tracing::Level::ERROR, false);
        assert_eq!(bed.run(HANG).await, wanted);
        assert_eq!(bed.asked(), asked);
        let logged = errors.next().now_or_never();
        assert_eq!(logged, None, "the node logs why it has failed");
    }
}

#[tokio::test]
async fn service_manager_is_notified_of_reloads_and_every_shutdown() {
    for (flags, signal) in [("", Signal::Interrupt), ("-server", Signal::Terminate)] {
        let mut bed = Bed::new(flags);
        bed.signal.send(Signal::Hangup).await.expect("listened to");
        bed.signal.send(signal).await.expect("listened to");
        let leave = bed.leave.take().expect("there");
        leave.send(Ok(())).expect("waited for");
        bed.run(HANG).await;
        let messages = received(&bed.notifications);
        assert_eq!(messages.len(), 3, "{messages:?}");
        assert!(messages[0].starts_with("RELOADING=1\n"), "{messages:?}");
        assert_eq!(messages[1..], ["READY=1", "STOPPING=1"]);
    }
    let mut bed = Bed::new("");
    let end = bed.end.take().expect("there");
    end.send(Ended::Left).expect("waited for");
    bed.run(HANG).await;
    assert_eq!(received(&bed.notifications), ["STOPPING=1"]);
}

#[tokio::test]
async fn reload_applies_only_valid_reloadable_settings() {
    let bed = Bed::new("-server");
    let path = bed.dir.path().join("a.hcl");
    assert!(!bed.reloader.current().leave_on_terminate);
    std::fs::write(&path, "leave_on_terminate = true\nnode_name = \"b\"").expect("written");
    bed.reloader.reload().expect("valid");
    assert!(bed.reloader.current().leave_on_terminate);
    assert_eq!(bed.reloader.current().node_name, "a", "needs a restart");
    assert_eq!(bed.reloader.pending_restart(), ["node_name"]);
    std::fs::write(&path, "leave_on_terminate = fals").expect("written");
    let error = bed.reloader.reload().expect_err("broken").to_string();
    assert!(
        error.ends_with("a.hcl:1:22: expected a value: text needs quotes"),
        "{error}"
    );
    assert!(
        bed.reloader.current().leave_on_terminate,
        "the old settings stay"
    );
}

#[test]
fn settings_from_a_pipe_survive_a_reload() {
    use std::io::{self, Write as _};
    use std::os::fd::AsRawFd as _;
    let (reader, mut writer) = io::pipe().expect("a pipe");
    writer
        .write_all(br#"service { name = "web" }"#)
        .expect("written");
    drop(writer);
    let flags = parsed(&format!(
        "-dev -config-format=hcl -config-file=/dev/fd/{}",
        reader.as_raw_fd()
    ));
    let dir = tempfile::tempdir().expect("a folder");
    for _ in 0..2 {
        let loaded = load(&flags, &machine(&dir)).expect("valid");
        assert_eq!(loaded.config.services.len(), 1);
    }
}

#[test]
fn pid_file_and_temporary_data_dir_are_deleted_on_drop() {
    let dir = tempfile::tempdir().expect("a folder");
    let pid = dir.path().join("pid");
    let line = format!("-dev -pid-file={}", pid.display());
    let config = load(&parsed(&line), &machine(&dir)).expect("valid").config;
    let made = (
        PidFile::write(&config).expect("writable"),
        TemporaryDataDir::create(&config).expect("writable"),
    );
    assert_eq!(
        std::fs::read_to_string(&pid).expect("there"),
        format!("{}\n", std::process::id())
    );
    assert!(config.data_dir.is_dir());
    assert!(
        TemporaryDataDir::create(&config).is_err(),
        "an existing directory is not reused"
    );
    assert!(
        config.data_dir.is_dir(),
        "the existing directory is not removed"
    );
    drop(made);
    assert!(!pid.exists() && !config.data_dir.exists());
}

#[test]
fn data_dir_lock_is_exclusive() {
    let dir = tempfile::tempdir().unwrap();
    let first = agent_data_dir::lock(dir.path(), "stop it").unwrap();
    let text = agent_data_dir::lock(dir.path(), "stop it")
        .unwrap_err()
        .to_string();
    assert!(text.contains("is in use by another agent"), "{text}");
    drop(first);
    agent_data_dir::lock(dir.path(), "stop it").unwrap();
}

#[test]
fn failed_start_restores_the_previous_pid_file() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("pid");
    let config = config(&format!("-dev -pid-file={}", path.display()));
    std::fs::write(&path, "7\n").expect("a file");
    drop(PidFile::write(&config).expect("written"));
    assert_eq!(std::fs::read(&path).expect("the file"), b"7\n");
    PidFile::write(&config).expect("written").forget_previous();
    assert!(!path.exists());
}
