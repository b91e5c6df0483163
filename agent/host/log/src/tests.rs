use super::line::shown_as;
use super::*;
use agent_config::LogRotation;
use serde_json::json;

fn line<'a>(message: &str, fields: &[(&'static str, serde_json::Value)]) -> Line<'a> {
    Line {
        unix_ms: 1_795_430_431_911,
        level: Level::INFO,
        module: "consul",
        message: message.into(),
        fields: fields.to_vec(),
    }
}

#[test]
fn text_lines_have_consuls_format() {
    for (message, fields, wanted) in [
        (
            "cluster leadership acquired",
            vec![],
            "cluster leadership acquired",
        ),
        (
            "message",
            vec![
                ("key", json!("value")),
                ("other", json!("two words")),
                ("n", json!(3)),
            ],
            "message: key=value other=\"two words\" n=3",
        ),
        ("", vec![("a", json!(true))], "a=true"),
        (
            "evil\n\u{1b}[2Jname",
            vec![("a", json!("b\nc"))],
            "evil\\n\\u{1b}[2Jname: a=\"b\\nc\"",
        ),
        (
            "m",
            vec![("a", json!("")), ("b", json!("x=y"))],
            "m: a=\"\" b=\"x=y\"",
        ),
    ] {
        let printed = line(message, &fields).print(false);
        assert_eq!(
            printed,
            format!("2026-11-23T10:40:31.911Z [INFO] consul: {wanted}\n")
        );
    }
}

#[test]
fn json_lines_have_consuls_keys() {
    let printed = line("a \"b\"", &[("peer", json!("x")), ("n", json!(2))]).print(true);
    assert_eq!(
        printed,
        "{\"@level\":\"info\",\"@message\":\"a \\\"b\\\"\",\"@module\":\"consul\",\
         \"@timestamp\":\"2026-11-23T10:40:31.911Z\",\"peer\":\"x\",\"n\":2}\n"
    );
}

#[test]
fn verbose_library_events_are_logged_at_a_lower_level() {
    for (target, level, wanted) in [
        ("raft", Level::WARN, ("raft", Level::WARN)),
        ("acl", Level::INFO, ("acl", Level::INFO)),
        ("envoy", Level::DEBUG, ("envoy", Level::DEBUG)),
        ("grpc", Level::DEBUG, ("grpc", Level::DEBUG)),
        (
            "agent::gossip::driver",
            Level::DEBUG,
            ("agent", Level::DEBUG),
        ),
        (
            "openraft::core::heartbeat",
            Level::ERROR,
            ("raft", Level::DEBUG),
        ),
        ("openraft::core", Level::INFO, ("raft", Level::TRACE)),
        ("hyper::proto", Level::INFO, ("hyper", Level::TRACE)),
        ("foca", Level::WARN, ("foca", Level::WARN)),
    ] {
        assert_eq!(shown_as(target, level), wanted, "{target} {level}");
    }
}

/// A log that writes its console output to the returned text.
fn captured(level: Level) -> (Log, Arc<Mutex<String>>) {
    let text = Arc::new(Mutex::new(String::new()));
    let console = Arc::clone(&text);
    let settings = LogSettings {
        level,
        json: false,
        file: None,
        rotation: LogRotation::default(),
        syslog: None,
    };
    let print = Arc::new(move |line: Arc<str>| console.lock().push_str(&line));
    (
        Log::new(&settings, print, None).expect("no file to open"),
        text,
    )
}

/// The printed lines without their timestamps.
fn printed(text: &Mutex<String>) -> Vec<String> {
    let text = text.lock();
    text.lines().map(|line| line[25..].to_owned()).collect()
}

#[test]
fn level_changes_at_run_time_and_monitors_have_their_own_level() {
    let (log, text) = captured(Level::INFO);
    let _guard = log.follow_thread();
    let log_events = || {
        tracing::debug!(target: "raft", peer = "b", "detail");
        tracing::warn!(target: "openraft::core", "library detail");
        tracing::info!(target: "consul", count = 2, "message");
    };
    log_events();
    assert_eq!(printed(&text), ["[INFO] consul: message: count=2"]);
    let mut monitor = log.monitor(Level::DEBUG, false);
    // Other tests do this at any time, on threads without a log.
    let elsewhere = std::thread::spawn(tracing_core::callsite::rebuild_interest_cache);
    elsewhere.join().expect("it does not panic");
    log_events();
    assert_eq!(
        printed(&text).len(),
        2,
        "a monitor does not change what the console shows"
    );
    let mut seen = Vec::new();
    while let Ok(line) = monitor.lines.try_recv() {
        seen.push(line[25..].to_owned());
    }
    assert_eq!(
        seen,
        [
            "[DEBUG] raft: detail: peer=b\n",
            "[DEBUG] raft: library detail\n",
            "[INFO] consul: message: count=2\n"
        ]
    );
    drop(monitor);
    assert_eq!(log.inner.wanted.load(Ordering::Relaxed), rank(Level::INFO));
    log.set_level(Level::ERROR);
    log_events();
    assert_eq!(printed(&text).len(), 2);
}

#[test]
fn enabled_macro_considers_the_levels_of_monitors() {
    let (log, _) = captured(Level::INFO);
    let _guard = log.follow_thread();
    let debug_enabled = || tracing::enabled!(target: "http", Level::DEBUG);
    assert!(!debug_enabled());
    let monitor = log.monitor(Level::DEBUG, false);
    assert!(debug_enabled());
    drop(monitor);
    assert!(!debug_enabled());
}

#[tokio::test]
async fn a_slow_monitor_gets_the_number_of_dropped_lines() {
    let (log, _) = captured(Level::ERROR);
    let mut monitor = log.monitor(Level::INFO, false);
    for _ in 0..MONITOR_QUEUE_LINES + 7 {
        log.inner.write(&line("x", &[]));
    }
    let first = monitor.next().await.expect("a line");
    assert!(first.ends_with("count=7\n"), "{first}");
    for _ in 0..MONITOR_QUEUE_LINES {
        let next = monitor.next().await.expect("a line");
        assert!(next.ends_with("consul: x\n"));
    }
}

#[test]
fn reopening_creates_a_moved_log_file_again() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("agent.log");
    let settings = LogSettings {
        level: Level::INFO,
        json: false,
        file: Some(path.clone()),
        rotation: LogRotation::default(),
        syslog: None,
    };
    let log = Log::new(&settings, Arc::new(|_| {}), None).expect("writable");
    log.inner.write(&line("one", &[]));
    std::fs::rename(&path, dir.path().join("old.log")).expect("moved");
    log.inner.write(&line("two", &[]));
    log.reopen().expect("writable");
    log.inner.write(&line("three", &[]));
    log.flush();
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).expect("there");
    assert_eq!(read("old.log").lines().count(), 2);
    assert!(read("agent.log").ends_with("consul: three\n"));
    let settings = LogSettings {
        file: Some(dir.path().join("no/such/file")),
        ..settings
    };
    let Err(error) = Log::new(&settings, Arc::new(|_| {}), None) else {
        panic!("should fail");
    };
    assert!(
        error
            .to_string()
            .starts_with("cannot write to the log file ")
    );
}
