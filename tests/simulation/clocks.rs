//! Scenarios with clock drift and wrong wall clocks.

use std::time::Duration;

use agent_env::Random as _;

use crate::cluster::{Cluster, ip};
use crate::net::NetworkConditions;
use crate::scenarios::{CLIENT, SERVERS, formed_on, seconds};

/// Allows shorter session TTLs than Consul's default minimum, so that many sessions expire in a run.
const SHORT_TTLS: &str = r#", "session_ttl_min": "1s""#;

/// Maximum clock rate at which leases and locks are safe, in thousandths: clocks may differ by 20 %.
const MAX_RATE: u64 = 1200;

/// Maximum step of a wall clock, in milliseconds: 30 days.
const MAX_WALL_STEP_MS: u64 = 30 * 24 * 3600 * 1000;

/// Monotonic clocks differ by up to 20 %, wall clocks jump, and the leader is partitioned or transfers its leadership while its
/// lease is still valid. No read may be stale, no session may expire early, and no lock may have two holders.
pub(crate) fn clock_drift(seed: u64) -> u64 {
    let cluster = Cluster::new(seed, 4);
    // The slowest clock, the fastest one, and one in between.
    let slowest = 1 + cluster.random.below(3) as u8;
    for server in SERVERS {
        let rate = match (server + 3 - slowest) % 3 {
            0 => 1000,
            1 => MAX_RATE,
            _ => 1000 + cluster.random.below(MAX_RATE - 999),
        };
        cluster.clock(server).set_rate(rate);
        cluster.start_lock_holder(server);
    }

    cluster
        .clock(4)
        .set_rate(1000 + cluster.random.below(MAX_RATE - 999));
    cluster.start_lock_holder(4);

    let mut cluster = formed_on(cluster, SHORT_TTLS);
    cluster.start(4, &format!("{CLIENT}{SHORT_TTLS}"));

    for _ in 0..6 + cluster.random.below(6) {
        step_random_wall_clock(&cluster);
        let time = cluster.time_up_to(seconds(1));
        cluster.run(time);
        disturb_leader(&mut cluster);
        let time = cluster.time_up_to(Duration::from_millis(800));
        cluster.run(time);
        for server in SERVERS {
            // Makes clients that are waiting for the old leader retry with the new leader.
            cluster.net.reset_connections(ip(server));
        }
        let time = cluster.time_up_to(Duration::from_millis(800));
        cluster.run(time);
        cluster.net.heal_all();
    }

    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(5));
    assert!(
        cluster.shared.lock.acquisitions.get() > 0,
        "no client acquired the lock"
    );
    cluster.shared.lock.stopped.set(true);
    cluster.finish(&SERVERS)
}

/// Moves the wall clock of a random host forward or back by a random step, possibly to before the start of the simulation.
fn step_random_wall_clock(cluster: &Cluster) {
    let host = 1 + cluster.random.below(4) as u8;
    let most = [500, 60_000, MAX_WALL_STEP_MS][cluster.random.below(3) as usize];
    let by = 1 + cluster.random.below(most) as i64;
    let by = if cluster.random.below(2) == 0 {
        by
    } else {
        -by
    };
    cluster.clock(host).step_wall(by);
}

/// Cuts the leader off from the other servers, in one direction or both, or transfers its leadership.
fn disturb_leader(cluster: &mut Cluster) {
    let Some(leader) = cluster.leader() else {
        return;
    };
    if cluster.random.below(4) == 0 {
        cluster.transfer(leader);
        return;
    }
    let oneway = cluster.random.below(3);
    for other in SERVERS.into_iter().filter(|other| *other != leader) {
        match oneway {
            0 => cluster.net.cut_oneway(ip(leader), ip(other)),
            1 => cluster.net.cut_oneway(ip(other), ip(leader)),
            _ => cluster.net.cut(ip(leader), ip(other)),
        }
    }
}

/// Must fail: the clocks of the followers run five times as fast as the leader's, far beyond the limit, so they elect a
/// new leader while the old one still relies on its lease. The check must find a stale read.
pub(crate) fn excessive_clock_drift(seed: u64) -> u64 {
    let cluster = Cluster::new(seed, 4);
    for server in [2, 3] {
        cluster.clock(server).set_rate(5000);
    }

    // Elections must be short compared to a lease.
    cluster.net.set_conditions(NetworkConditions {
        latency: (Duration::from_millis(1), Duration::from_millis(2)),
        ..NetworkConditions::GOOD
    });

    // More clients, because a write and a read must happen within a tenth of a second.
    cluster.shared.extra_clients.set(2);
    let mut cluster = formed_on(cluster, "");

    for _ in 0..8 {
        cluster.wait_for_leader(&SERVERS);
        if let Some(leader @ 2..) = cluster.leader() {
            cluster.transfer_to(leader, 1);
            cluster.run_until(seconds(1), |cluster| cluster.leader() == Some(1));
        }
        let time = cluster.time_up_to(Duration::from_millis(300));
        cluster.run(time);
        for other in [2, 3] {
            cluster.net.cut(ip(1), ip(other));
        }
        cluster.run(Duration::from_millis(150));
        for other in [2, 3] {
            // Makes clients that are waiting for the old leader retry with the new leader.
            cluster.net.reset_connections(ip(other));
        }
        cluster.run(Duration::from_millis(300));
        cluster.net.heal_all();
    }

    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}
