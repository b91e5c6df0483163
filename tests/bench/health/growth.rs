//! How a client's start and its full sync grow with ten times the services.
//!
//! What a client with one service takes is subtracted before the ratio, so that fixed costs cannot hide the growth.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use tests::{Agent, Cluster, SERVERS};

use super::{Watcher, call, connect, millis, name, register};
use crate::REQUEST_LIMIT;
use crate::servers::servers_with;
use crate::table::{Goal, Row, count, row};
use crate::waiting::settle;

const ROUNDS: usize = 15;

/// Interval of the requests to a client that starts.
const POLL: Duration = Duration::from_micros(200);

const GOAL: Goal = Goal::AtMost(12.0);

/// A client that is given its agent token syncs at once, without a random delay.
const TOKEN: &str = "root";

const MEASURED: [&str; 3] = [
    "start",
    "full sync, one service is missing",
    "full sync, all are missing",
];

pub(super) fn measure(services: usize) -> Vec<Row> {
    let tokens = json!({"initial_management": TOKEN});
    let mut cluster = servers_with(&json!({"acl": {"enabled": true, "tokens": tokens}}));
    let leader = cluster.leader_among(&SERVERS);
    cluster[&leader].wait_for_token(TOKEN);
    let clients = [("D", 1), ("E", services), ("F", 10 * services)];
    let server = cluster.address("A");
    for (client, services) in clients {
        let client = &mut cluster[client];
        client.set_common_flags(&["-retry-join", &server, "-hcl=acl { enabled = true }"]);
        client.start(&[]);
        client.wait_for_leader();
        register(client, services);
    }
    let rounds: Vec<_> = (0..ROUNDS)
        .map(|_| clients.map(|(client, services)| round(&mut cluster, &leader, client, services)))
        .collect();
    let rows = MEASURED.iter().enumerate().flat_map(|(step, what)| {
        // The fastest round counts, because noise would dominate a difference of short times.
        let [one, small, large] = [0, 1, 2].map(|client| {
            let times = rounds.iter().map(|times| times[client][step]);
            times.fold(f64::INFINITY, f64::min)
        });
        [
            row(format!("{what}: {} services", count(services)), "ms").ours(small),
            row(format!("the same: {} services", count(10 * services)), "ms").ours(large),
            row(
                "the same: growth, without the time for one service",
                "times",
            )
            .ours((small > one).then(|| (large - one) / (small - one)))
            .goal(GOAL),
        ]
    });
    rows.collect()
}

/// The times of [`MEASURED`] for one client, in milliseconds.
fn round(cluster: &mut Cluster, leader: &str, client: &str, services: usize) -> [f64; 3] {
    let last = name(client, services - 1);
    let start = restart(&mut cluster[client], &last);
    let (leader, client) = (&cluster[leader], &cluster[client]);
    client.wait_for_token(TOKEN);
    // Until the syncs that follow a start are over.
    settle(&[client.pid()]);
    let removals = [
        json!({"Node": client.name, "ServiceID": last}),
        json!({"Node": client.name}),
    ];
    let [one, all] = removals.map(|removed| {
        leader.put("/v1/catalog/deregister", &removed.to_string());
        cluster.wait_until_equal(&SERVERS);
        sync(leader, client, services)
    });
    [start, one, all].map(millis)
}

/// Kills a client. Returns the time from its start until its API responds, which it does only with all its services.
fn restart(client: &mut Agent, last: &str) -> Duration {
    client.kill();
    let begun = Instant::now();
    client.start(&[]);
    // This path needs no token, and so no server.
    while client.http().get("/").is_err() {
        assert!(
            begun.elapsed() < REQUEST_LIMIT,
            "{} does not start",
            client.name
        );
        sleep(POLL);
    }
    let took = begun.elapsed();
    client.wait_for_leader();
    client.json(&format!("/v1/agent/health/service/id/{last}"));
    took
}

/// The time from giving a client its token until its last service is back in the catalog.
fn sync(leader: &Agent, client: &Agent, services: usize) -> Duration {
    let mut watcher = Watcher::new(leader, &name(&client.name, services - 1));
    watcher.wait_for(0);
    let (mut connection, body) = (connect(client), json!({"Token": TOKEN}).to_string());
    let begun = Instant::now();
    call(&mut connection, "PUT", "/v1/agent/token/agent", &body);
    watcher.wait_for(1);
    let took = begun.elapsed();
    // Watching all rows would slow the sync down, so this verifies that the watched one came last.
    let checks = leader.json(&format!("/v1/health/node/{}", client.name));
    let in_time = checks.as_array().expect("a list").iter().filter(|check| {
        check["ServiceID"] != "" && check["ModifyIndex"].as_u64() <= Some(watcher.index)
    });
    assert_eq!(in_time.count(), services, "the sync had not ended");
    took
}
