//! When a server gets more concurrent writes than it accepts, it rejects the excess at once with `Retry-After`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tests::{Cluster, SERVERS, Signal, eventually};

/// Concurrent writes of half a MiB each: together more than the 64 MiB that a server accepts at a time.
const WRITERS: usize = 180;

/// Timeout of a write: longer than a server holds any request.
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn writes_over_the_limit_are_refused_at_once_and_not_applied() {
    let cluster = Cluster::formed();
    let leader = cluster.leader_among(&SERVERS);
    let others: Vec<&str> = SERVERS
        .into_iter()
        .filter(|name| **name != *leader)
        .collect();

    // Without a quorum no write completes, so that all of them stay in progress.
    for name in &others {
        cluster[*name].signal(Signal::STOP);
    }

    let value = "x".repeat(500_000);
    let http = cluster[&leader].http();
    let refused = AtomicUsize::new(0);
    let replies: Vec<_> = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|number| {
                let value = &value;
                let refused = &refused;
                scope.spawn(move || {
                    let path = format!("/v1/kv/{number}");
                    let reply = http.request_within(TIMEOUT, "PUT", &path, value.as_bytes());
                    let reply = reply.expect("an answer");
                    if reply.status == 503 {
                        refused.fetch_add(1, Ordering::Relaxed);
                    }
                    reply
                })
            })
            .collect();
        eventually("some are refused", || {
            match refused.load(Ordering::Relaxed) {
                0 => Err("none"),
                _ => Ok(()),
            }
        });
        for name in &others {
            cluster[*name].signal(Signal::CONT);
        }
        writers
            .into_iter()
            .map(|writer| writer.join().expect("writers do not panic"))
            .collect()
    });

    let busy: Vec<_> = replies.iter().filter(|reply| reply.status == 503).collect();
    for reply in &busy {
        assert_eq!(reply.header("retry-after"), Some("1"));
        assert!(reply.text().contains("try again later"), "{}", reply.text());
    }

    eventually("writes are accepted again", || {
        let reply = http.put("/v1/kv/after", "x").map_err(|e| e.to_string())?;
        if reply.status == 200 {
            Ok(())
        } else {
            Err(reply.text())
        }
    });
    for (number, reply) in replies.iter().enumerate() {
        if reply.status == 503 {
            assert_eq!(
                http.get(&format!("/v1/kv/{number}"))
                    .expect("an answer")
                    .status,
                404
            );
        }
    }
}

/// Two of four servers are frozen, so there is no quorum, but one follower still knows its leader.
#[test]
#[ignore = "make test-all"]
fn a_follower_relays_the_leaders_overload_error_without_queueing() {
    let mut cluster = Cluster::new();
    // The load delays heartbeats. A follower that misses them would have no leader to forward to.
    let slow_raft = cluster.path("slow_raft.json");
    let settings = r#"{"performance": {"raft_multiplier": 10}}"#;
    std::fs::write(&slow_raft, settings).expect("writable");
    let slow_raft = slow_raft.display().to_string();
    for name in ["A", "B", "C", "D"] {
        cluster[name].set_common_flags(&["-config-file", &slow_raft]);
    }

    // A leader without a quorum holds requests for this time.
    let long_hold = cluster.path("long_hold.json");
    let settings = r#"{"performance": {"rpc_hold_timeout": "60s"}}"#;
    std::fs::write(&long_hold, settings).expect("writable");
    let long_hold = long_hold.display().to_string();
    cluster["A"].start(&["-server", "-bootstrap", "-config-file", &long_hold]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let to_join = cluster.address("A");
    for name in ["B", "C", "D"] {
        // On a busy machine a follower may lose its leader for a while, and then holds requests as well.
        cluster[name].start(&[
            "-server",
            "-retry-join",
            &to_join,
            "-config-file",
            &long_hold,
        ]);
    }
    cluster.wait_for_voters(&["A", "B", "C", "D"]);

    let stopped = ["C", "D"];
    for name in stopped {
        cluster[name].signal(Signal::STOP);
    }
    let value = "x".repeat(500_000);
    let refused = AtomicUsize::new(0);
    let at_leader = cluster["A"].http();
    let at_follower = cluster["B"].http();
    let put = |http: &tests::Http, path: String| {
        let reply = http.request_within(TIMEOUT, "PUT", &path, value.as_bytes());
        reply.expect("an answer")
    };

    std::thread::scope(|scope| {
        for number in 0..WRITERS {
            let put = &put;
            let refused = &refused;
            let at_leader = &at_leader;
            scope.spawn(move || {
                if put(at_leader, format!("/v1/kv/leader/{number}")).status == 503 {
                    refused.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        eventually("the leader is full", || {
            match refused.load(Ordering::Relaxed) {
                0 => Err("not yet"),
                _ => Ok(()),
            }
        });
        // Send more writes than the follower itself accepts at a time, so that it would fill up if it queued them. Each write is
        // rejected while the leader is still full.
        for number in 0..WRITERS {
            let reply = put(&at_follower, format!("/v1/kv/follower/{number}"));
            assert_eq!(reply.status, 503, "{}", reply.text());
            assert_eq!(reply.header("retry-after"), Some("1"));
            assert!(reply.text().contains("try again later"), "{}", reply.text());
        }
        for name in stopped {
            cluster[name].signal(Signal::CONT);
        }
    });

    eventually("writes through the follower are accepted again", || {
        let reply = at_follower.put("/v1/kv/after", "x");
        let reply = reply.map_err(|e| e.to_string())?;
        match reply.status {
            200 => Ok(()),
            _ => Err(reply.text()),
        }
    });
    let reply = at_follower.get("/v1/kv/follower/?keys");
    assert_eq!(
        reply.expect("an answer").status,
        404,
        "a refused write was applied"
    );
}
