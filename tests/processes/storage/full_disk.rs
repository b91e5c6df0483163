//! Servers with a full disk: they give up leadership, report the reason, answer stale reads, start no elections, and recover
//! by themselves when there is room. No acknowledged write is lost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::{Agent, Cluster, Load, SERVERS, SmallDisk, eventually, watch_until};

/// Mounts a small file system on the data directory of `name`.
fn small_disk(cluster: &Cluster, name: &str, mebibytes: u32) -> SmallDisk {
    SmallDisk::mount(&cluster[name].data, mebibytes)
}

fn is_full(agent: &Agent) -> Result<(), String> {
    match agent.info("raft", "disk_full")?.as_str() {
        "true" => Ok(()),
        other => Err(format!("disk_full is {other}")),
    }
}

/// Fills the disk, and writes large values through `through` until `name` reports that its disk is full.
fn fill(cluster: &Cluster, disk: &SmallDisk, name: &str, through: &str) {
    disk.fill();
    let value = "x".repeat(300_000);
    eventually(&format!("{name} reports a full disk"), || {
        // Ignore the response. The request only has to trigger a write to the log.
        let _ = cluster[through].http().put("/v1/kv/large", &value);
        is_full(&cluster[name])
    });
}

/// Waits until an agent reports that it is ready: its disk has room, and it has caught up.
fn wait_until_ready(agent: &Agent) {
    eventually(&format!("{} is ready", agent.name), || {
        let reply = agent.http().get("/v1/agent/ready")?;
        if reply.status == 200 {
            Ok(())
        } else {
            Err(std::io::Error::other(reply.text()))
        }
    });
}

#[test]
fn a_leader_with_a_full_disk_transfers_leadership_and_recovers_when_space_is_freed() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    let disk = small_disk(&cluster, "A", 64);
    cluster.form();
    cluster.make_leader("A", &SERVERS);
    let load = Load::start(&cluster.http_clients(&SERVERS), 6, "w");
    load.wait_for_progress(100);

    fill(&cluster, &disk, "A", "A");
    let leader = cluster.leader_among(&["B", "C"]);
    cluster["A"].wait_for_line("no room on the disk");
    let ready = cluster["A"].get("/v1/agent/ready");
    assert_eq!(ready.status, 503, "{}", ready.text());
    assert!(
        ready.text().contains("no room on the disk"),
        "{}",
        ready.text()
    );

    // A starts no election: the term stays the same while the others write and A answers stale reads.
    let term = cluster[&leader].info("raft", "term").expect("an answer");
    load.wait_for_progress(500);
    assert!(cluster["A"].value("large", "stale").is_some());
    load.wait_for_progress(500);
    is_full(&cluster["A"]).expect("still full");
    assert_eq!(cluster[&leader].info("raft", "term").as_deref(), Ok(&*term));
    // A forwards writes.
    cluster["A"].put("/v1/kv/through-a", "is written");

    disk.free_space();
    cluster["A"].wait_for_line("disk space is available again");
    load.wait_for_progress(100);
    let written = load.stop();
    wait_until_ready(&cluster["A"]);
    cluster.wait_until_equal(&SERVERS);
    for name in SERVERS {
        written.check(cluster[name].http(), "w", "stale");
    }
    cluster.make_leader("A", &SERVERS);
    cluster["A"].put("/v1/kv/again", "led by A");
    cluster["A"].kill();
}

#[test]
#[ignore = "make test-all"]
fn a_server_killed_with_a_full_disk_loses_no_write() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    let disk = small_disk(&cluster, "B", 64);
    cluster.form();
    let load = Load::start(&cluster.http_clients(&["A", "C"]), 4, "w");
    load.wait_for_progress(100);
    fill(&cluster, &disk, "B", "A");
    cluster["B"].kill();
    cluster["B"].start(&["-server"]);
    watch_until("B runs, or waits for room", || {
        let b = &cluster["B"];
        assert!(b.is_running(), "{}", b.stderr());
        let lines = b.count("Consul agent running") + b.count("waiting to start, no room");
        (lines > 0).then_some(()).ok_or("it is starting")
    });
    load.wait_for_progress(200);
    disk.free_space();
    let written = load.stop();
    wait_until_ready(&cluster["B"]);
    cluster.wait_until_equal(&SERVERS);
    written.check(cluster["B"].http(), "w", "stale");
    cluster["B"].kill();
}

#[test]
#[ignore = "make test-all"]
fn the_only_server_refuses_writes_and_answers_reads_until_there_is_room() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    let disk = small_disk(&cluster, "A", 24);
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");

    let value = "x".repeat(400_000);
    let mut written = 0;
    let refused = loop {
        let reply = cluster["A"]
            .http()
            .put(&format!("/v1/kv/{written}"), &value)
            .expect("an answer");
        if reply.status != 200 {
            break reply;
        }
        written += 1;
        assert!(written < 100, "the small disk never fills up");
    };

    assert_eq!(refused.status, 503, "{}", refused.text());
    assert!(refused.header("retry-after").is_some());
    assert!(
        refused.text().contains("No space left on device"),
        "{}",
        refused.text()
    );
    let data = cluster["A"].data.display().to_string();
    assert!(
        refused.text().contains(&data),
        "the file is not named: {}",
        refused.text()
    );
    for mode in ["", "consistent", "stale"] {
        assert_eq!(cluster["A"].value("0", mode).as_deref(), Some(&*value));
    }

    disk.resize(80);
    cluster["A"].wait_for_line("disk space is available again");
    cluster["A"].put("/v1/kv/more", "is taken");
    // Stop A before its disk is unmounted.
    cluster["A"].kill();
}

/// The log grows with every write, while the state stays the same size.
#[test]
#[ignore = "make test-all"]
fn a_value_that_is_overwritten_does_not_fill_a_small_disk() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    let _disk = small_disk(&cluster, "A", 64);
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let value = "z".repeat(400_000);
    // Write more than twice the size of the disk.
    for _ in 0..400 {
        eventually("the value is written", || {
            let reply = cluster["A"].http().put("/v1/kv/large", &value);
            match reply {
                Ok(reply) if reply.status == 200 => Ok(()),
                Ok(reply) => Err(reply.text()),
                Err(error) => Err(error.to_string()),
            }
        });
    }
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    assert_eq!(cluster["A"].value("large", "").as_deref(), Some(&*value));
    cluster["A"].kill();
}

/// Sends more concurrent writes than fit into the last segment, so that some are accepted by Raft but still wait for the disk.
#[test]
#[ignore = "make test-all"]
fn writes_that_wait_for_the_disk_complete_when_there_is_room() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    let disk = small_disk(&cluster, "A", 24);
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    cluster["B"].start(&[]);
    cluster["B"].wait_until_up();

    let value = "y".repeat(500_000);
    let stop = AtomicBool::new(false);
    let acknowledged: Vec<String> = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..40)
            .map(|writer| {
                let http = cluster["A"].http();
                let value = &value;
                let stop = &stop;
                scope.spawn(move || {
                    let mut done = Vec::new();
                    for serial in 0..50 {
                        if stop.load(Ordering::Relaxed) {
                            break;
                        }
                        let key = format!("{writer}/{serial}");
                        let put = http.request_within(
                            Duration::from_secs(60),
                            "PUT",
                            &format!("/v1/kv/{key}"),
                            value.as_bytes(),
                        );
                        match put {
                            Ok(reply) if reply.status == 200 => done.push(key),
                            _ => break,
                        }
                    }
                    done
                })
            })
            .collect();
        eventually("A reports a full disk", || is_full(&cluster["A"]));
        stop.store(true, Ordering::Relaxed);
        // A gossip event wakes tasks that find no usable leader, although Raft reports one.
        cluster["B"].cli(&["join", &cluster.address("A")]).success();
        cluster.wait_for_members("A", &[("A", "alive"), ("B", "alive")]);
        assert!(cluster["A"].get("/v1/kv/?keys&stale").status < 500);
        disk.resize(160);
        writers
            .into_iter()
            .flat_map(|writer| writer.join().expect("writers do not panic"))
            .collect()
    });

    wait_until_ready(&cluster["A"]);
    for key in &acknowledged {
        assert_eq!(
            cluster["A"].value(key, "consistent").as_deref(),
            Some(&*value),
            "{key}"
        );
    }

    // The writes are also on disk: they survive a restart.
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    for key in &acknowledged {
        assert_eq!(
            cluster["A"].value(key, "").as_deref(),
            Some(&*value),
            "{key}"
        );
    }
    cluster["A"].kill();
}
