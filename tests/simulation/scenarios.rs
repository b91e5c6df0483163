//! The simulated scenarios. Each returns a digest of all events.

use std::time::Duration;

use agent_env::{Keep, Random as _, SeededRandom};

use crate::cluster::{Cluster, ip};
use crate::net::NetworkConditions;

pub(crate) const SERVERS: [u8; 3] = [1, 2, 3];

/// Settings of every server except the first one at its first start.
pub(crate) const SERVER: &str =
    r#""server": true, "retry_interval": "1s", "retry_join": ["10.0.0.1", "10.0.0.2", "10.0.0.3"]"#;

/// Settings of the first server at its first start.
const BOOTSTRAP_SERVER: &str = r#""server": true, "bootstrap": true"#;

/// Settings of a client agent.
pub(crate) const CLIENT: &str =
    r#""retry_interval": "1s", "retry_join": ["10.0.0.1", "10.0.0.2", "10.0.0.3"]"#;

pub(crate) fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Runs the whole manual bootstrap. The result is a cluster of three voters, none of which runs with `-bootstrap`.
pub(crate) fn formed(seed: u64) -> Cluster {
    formed_on(Cluster::new(seed, 4), "")
}

/// Like [`formed`], with an existing cluster object and additional settings (members of a JSON object, each with a
/// leading comma).
pub(crate) fn formed_on(mut cluster: Cluster, extra_settings: &str) -> Cluster {
    cluster.start(1, &format!("{BOOTSTRAP_SERVER}{extra_settings}"));
    cluster.wait_for_voters(&[1]);
    for server in [2, 3] {
        cluster.start(server, &format!(r#""server": true{extra_settings}"#));
        cluster.wait_until("the server is up", |cluster| check_is_up(cluster, server));
        let time = cluster.time_up_to(seconds(1));
        cluster.run(time);
        assert!(!cluster.server_info(server).is_some_and(|info| info.leads));
        // The documentation allows joining in either direction.
        match cluster.random.below(2) {
            0 => cluster.join(server, 1),
            _ => cluster.join(1, server),
        }
    }
    cluster.wait_for_voters(&SERVERS);

    cluster.leave(1);
    cluster.wait_until("n1 has left", |cluster| {
        if cluster.is_running(1) {
            Err("still running".to_owned())
        } else {
            Ok(())
        }
    });
    cluster.wait_for_voters(&[2, 3]);
    cluster.start(1, &format!("{SERVER}{extra_settings}"));
    cluster.wait_for_voters(&SERVERS);
    cluster
}

/// Settings of an agent that joins these hosts.
pub(crate) fn joining(hosts: &[u8]) -> String {
    let addresses: Vec<String> = hosts.iter().map(|host| ip(*host).to_string()).collect();
    format!(r#""retry_interval": "1s", "retry_join": {addresses:?}"#)
}

/// Settings of a server that joins these hosts.
pub(crate) fn server_joining(hosts: &[u8]) -> String {
    format!(r#""server": true, {}"#, joining(hosts))
}

/// Settings that keep so few log entries that a lagging server receives a snapshot.
pub(crate) const SHORT_LOG: &str = r#", "raft_snapshot_threshold": 40, "raft_trailing_logs": 10"#;

/// Forms a cluster of `servers` with `-bootstrap-expect`, which takes less simulated time than [`formed`], and waits
/// until it accepts writes.
pub(crate) fn form(cluster: &mut Cluster, servers: &[u8], extra_settings: &str) {
    let joining = server_joining(servers);
    let count = servers.len();
    for server in servers {
        let settings = format!(r#"{joining}, "bootstrap_expect": {count}{extra_settings}"#);
        cluster.start(*server, &settings);
        cluster.run_up_to(Duration::from_millis(50));
    }
    cluster.wait_for_voters(servers);
    cluster.wait_for_writes(servers[0]);
}

/// Forms a cluster of [`SERVERS`] with host 4 as its client, and spare hosts up to `hosts`. About half of the seeds use a short
/// log.
pub(crate) fn formed_with_client(seed: u64, hosts: u8) -> Cluster {
    let mut cluster = Cluster::new(seed, hosts);
    let log = if cluster.one_in(2) { SHORT_LOG } else { "" };
    form(&mut cluster, &SERVERS, log);
    cluster.start(4, CLIENT);
    cluster.run(Duration::from_millis(300));
    cluster
}

fn check_is_up(cluster: &Cluster, host: u8) -> Result<(), String> {
    if cluster.is_up(host) {
        Ok(())
    } else {
        Err(format!("n{host} is not up"))
    }
}

/// The manual bootstrap without faults ends with three voters.
pub(crate) fn manual_bootstrap(seed: u64) -> u64 {
    let mut cluster = formed(seed);
    cluster.start(4, CLIENT);
    cluster.run(seconds(3));
    cluster.finish(&SERVERS)
}

/// Servers crash, lose power and are partitioned at random times. Afterwards no acknowledged write is missing.
pub(crate) fn random_faults(seed: u64) -> u64 {
    let mut cluster = formed(seed);
    cluster.start(4, CLIENT);
    let conditions = NetworkConditions {
        lost: cluster.random.below(50),
        duplicated: cluster.random.below(50),
        ..NetworkConditions::GOOD
    };
    cluster.net.set_conditions(conditions);
    for _ in 0..4 + cluster.random.below(8) {
        let time = cluster.time_up_to(seconds(2));
        cluster.run(time);
        fault(&mut cluster);
    }

    cluster.net.heal_all();
    cluster.net.set_conditions(NetworkConditions::GOOD);
    for server in SERVERS {
        if !cluster.is_running(server) {
            cluster.restart(server);
        }
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(2));
    cluster.finish(&SERVERS)
}

fn fault(cluster: &mut Cluster) {
    let server = 1 + cluster.random.below(3) as u8;
    let other = 1 + cluster.random.below(4) as u8;
    match cluster.random.below(8) {
        0 | 1 if cluster.is_running(server) => lose_power(cluster, server),
        // Only the process dies: the page cache survives.
        2 if cluster.is_running(server) => cluster.crash(server, Keep::Everything),
        0..=2 => cluster.restart(server),
        3 if server != other => cluster.net.cut(ip(server), ip(other)),
        4 if server != other => cluster.net.cut_oneway(ip(server), ip(other)),
        5 => cluster.net.reset_connections(ip(server)),
        6 => cluster.randomize_sync_latency(server),
        _ => {
            for host in (1..=4).filter(|host| *host != server) {
                cluster.net.heal(ip(server), ip(host));
            }
        }
    }
}

fn lose_power(cluster: &mut Cluster, server: u8) {
    let torn = SeededRandom::new(cluster.random.next_u64());
    match cluster.random.below(2) {
        0 => cluster.crash(server, Keep::Nothing),
        _ => cluster.crash(server, Keep::Torn(&torn)),
    }
}

/// Leaders, and sometimes all servers, lose power under load. They have slow disks and restart immediately or later.
pub(crate) fn power_loss(seed: u64) -> u64 {
    let mut cluster = formed(seed);
    for server in SERVERS {
        cluster.randomize_sync_latency(server);
    }
    for _ in 0..3 + cluster.random.below(6) {
        // This is often shorter than an election.
        let time = cluster.time_up_to(seconds(1));
        cluster.run(time);
        let leader = cluster.leader().unwrap_or(1);
        let all = cluster.random.below(3) == 0;
        let crashed = SERVERS.into_iter().filter(|s| all || *s == leader);
        let crashed: Vec<u8> = crashed.collect();
        for server in &crashed {
            lose_power(&mut cluster, *server);
        }
        for server in crashed {
            // This is usually shorter than an election.
            let time = cluster.time_up_to(Duration::from_millis(200));
            cluster.run(time);
            cluster.restart(server);
        }
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// Leadership is transferred repeatedly, and the old leader does not always learn of the new one.
pub(crate) fn leader_transfers(seed: u64) -> u64 {
    let mut cluster = formed(seed);
    cluster.start(4, CLIENT);
    for _ in 0..4 + cluster.random.below(8) {
        let time = cluster.time_up_to(Duration::from_millis(600));
        cluster.run(time);
        let Some(leader) = cluster.leader() else {
            continue;
        };
        cluster.transfer(leader);
        let time = cluster.time_up_to(Duration::from_millis(15));
        cluster.run(time);
        for other in SERVERS.into_iter().filter(|other| *other != leader) {
            match cluster.random.below(4) {
                0 => cluster.net.cut(ip(leader), ip(other)),
                1 => cluster.net.cut_oneway(ip(leader), ip(other)),
                2 => cluster.net.cut_oneway(ip(other), ip(leader)),
                _ => {}
            }
        }
        let time = cluster.time_up_to(seconds(1));
        cluster.run(time);
        cluster.net.heal_all();
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// A leader transfers its leadership and is partitioned at the same time. It does not learn of the new leader, and its lease
/// would still be valid for a long time. Clients that were waiting for it retry with the new leader.
pub(crate) fn transfer_during_partition(seed: u64) -> u64 {
    let cluster = Cluster::new(seed, 4);
    // Elections must be short compared to a lease, with many reads and writes during a lease.
    cluster.net.set_conditions(NetworkConditions {
        latency: (Duration::from_millis(1), Duration::from_millis(2)),
        ..NetworkConditions::GOOD
    });
    cluster.shared.extra_clients.set(2);
    let mut cluster = formed_on(cluster, "");

    for _ in 0..6 {
        cluster.wait_for_leader(&SERVERS);
        let time = cluster.time_up_to(Duration::from_millis(300));
        cluster.run(time);
        let Some(leader) = cluster.leader() else {
            continue;
        };
        let others = SERVERS.into_iter().filter(|other| *other != leader);
        let term = |cluster: &Cluster, server| cluster.server_info(server).map(|info| info.term);
        let old_term = term(&cluster, leader);
        cluster.transfer(leader);
        // Cut the network when the successor campaigns, before its vote request reaches the leader.
        cluster.run_until(seconds(1), |cluster| {
            others.clone().any(|other| term(cluster, other) > old_term)
        });
        for other in others.clone() {
            cluster.net.cut(ip(leader), ip(other));
        }
        cluster.run(Duration::from_millis(30));
        for other in others {
            cluster.net.reset_connections(ip(other));
        }
        cluster.run(Duration::from_millis(300));
        cluster.net.heal_all();
    }

    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// A follower returns after it could not send to, or receive from, the other servers. The term and the leader do not change.
pub(crate) fn isolated_follower_returns(seed: u64) -> u64 {
    let mut cluster = formed(seed);
    for _ in 0..2 + cluster.random.below(3) {
        cluster.wait_for_leader(&SERVERS);
        let leader_and_term = |cluster: &Cluster| {
            let leader = cluster.leader()?;
            Some((leader, cluster.server_info(leader)?.term))
        };
        let before = leader_and_term(&cluster);
        let (leader, _) = before.expect("there is a leader");
        let followers: Vec<u8> = SERVERS.into_iter().filter(|s| *s != leader).collect();
        let isolated = followers[cluster.random.below(2) as usize];
        let direction = cluster.random.below(3);
        for other in SERVERS.into_iter().filter(|other| *other != isolated) {
            match direction {
                0 => cluster.net.cut(ip(isolated), ip(other)),
                1 => cluster.net.cut_oneway(ip(isolated), ip(other)),
                _ => cluster.net.cut_oneway(ip(other), ip(isolated)),
            }
        }
        let time = cluster.time_up_to(seconds(8));
        cluster.run(time);
        cluster.net.heal_all();
        cluster.run(seconds(4));
        assert_eq!(
            leader_and_term(&cluster),
            before,
            "the return of n{isolated} changed leader or term"
        );
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// All servers are partitioned from each other for a long time. The cluster recovers as soon as the network does.
pub(crate) fn network_outage(seed: u64) -> u64 {
    let mut cluster = formed(seed);
    // Make every server request votes from the others, so that the connections for votes exist before the outage.
    for server in SERVERS {
        cluster.crash(server, Keep::Everything);
        cluster.run(seconds(1));
        cluster.restart(server);
        cluster.wait_for_voters(&SERVERS);
    }
    for _ in 0..3 {
        if let Some(leader) = cluster.leader() {
            cluster.transfer(leader);
        }
        cluster.run(seconds(1));
    }
    for (first, second) in [(1, 2), (1, 3), (2, 3)] {
        cluster.net.cut(ip(first), ip(second));
    }
    cluster.run(seconds(10));
    let time = cluster.time_up_to(seconds(10));
    cluster.run(time);

    // The leader crashes too, so that the others need an election.
    let dead = cluster.leader().unwrap_or(1);
    cluster.crash(dead, Keep::Everything);
    let before = cluster.committed();
    cluster.net.heal_all();
    // An election takes a second, and one or two may fail. The cluster must not wait for TCP, which retransmits only
    // after a timeout as long as the outage.
    cluster.run_until(seconds(3), |cluster| cluster.committed() > before);
    assert!(
        cluster.committed() > before,
        "nothing is committed 3 s after the outage: {:?}",
        cluster.check_leader(&SERVERS)
    );

    cluster.restart(dead);
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// Safety rule 7: the first server loses its log after the cluster has grown, and is cut off at random times while it
/// catches up. It never leads alone, and no acknowledged write is lost.
pub(crate) fn lost_log(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 3);
    cluster.start(1, BOOTSTRAP_SERVER);
    cluster.wait_for_voters(&[1]);
    // More entries than one append request contains, so that the server can be cut off while it catches up.
    cluster.fill(1, 300 + cluster.random.below(900));
    let time = cluster.time_up_to(seconds(1));
    cluster.run(time);
    for server in [2, 3] {
        cluster.start(server, SERVER);
    }
    cluster.wait_for_voters(&SERVERS);

    cluster.crash(1, Keep::Everything);
    cluster.move_raft_folder_aside(1);
    if cluster.random.below(4) > 0 {
        cluster.wait_for_leader(&[2, 3]);
    }
    // `-bootstrap` must make no difference.
    match cluster.random.below(2) {
        0 => cluster.start(1, SERVER),
        _ => cluster.start(1, &format!(r#"{SERVER}, "bootstrap": true"#)),
    }

    for _ in 0..1 + cluster.random.below(4) {
        cut_off_while_catching_up(&mut cluster);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// Waits until server 1 has a part of the log, cuts it off for a while, and checks that it does not become leader.
fn cut_off_while_catching_up(cluster: &mut Cluster) {
    let end = cluster.server_info(2).map_or(0, |info| info.last_index);
    let part = cluster.random.below(end + 1);
    let limit = cluster.time_up_to(seconds(3));
    cluster.run_until(limit, |cluster| {
        cluster
            .server_info(1)
            .is_some_and(|info| info.last_index >= part)
    });

    let other = 2 + cluster.random.below(2) as u8;
    let direction = cluster.random.below(5);
    for server in [2, 3] {
        match direction {
            0 | 1 => cluster.net.cut(ip(1), ip(server)),
            2 => cluster.net.cut_oneway(ip(1), ip(server)),
            3 => cluster.net.cut_oneway(ip(server), ip(1)),
            _ if server == other => cluster.net.cut(ip(1), ip(server)),
            _ => {}
        }
    }

    let was_voter = cluster.server_info(1).is_some_and(|info| info.voters == 3);
    for _ in 0..cluster.random.below(50) {
        cluster.run(Duration::from_millis(100));
        let leads = cluster.server_info(1).is_some_and(|info| info.leads);
        // A partitioned leader may consider itself the leader until it hears from another server.
        assert!(was_voter || direction > 1 || !leads, "n1 leads alone");
    }

    cluster.net.heal_all();
    let time = cluster.time_up_to(seconds(1));
    cluster.run(time);
}

/// Two servers that were both started with `-bootstrap` join each other: their clusters stay separate.
pub(crate) fn separate_clusters_meet(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 2);
    cluster.allow_clusters(2);
    // Stop the clients, because their results would depend on which cluster they query.
    cluster.shared.stopped.set(true);
    for server in [1, 2] {
        cluster.start(server, BOOTSTRAP_SERVER);
        let time = cluster.time_up_to(Duration::from_millis(500));
        cluster.run(time);
    }
    for server in [1, 2] {
        cluster.wait_until("the server is the leader", |cluster| {
            cluster
                .server_info(server)
                .filter(|info| info.leads)
                .map(drop)
                .ok_or(String::new())
        });
    }

    cluster.join(1, 2);
    for _ in 0..100 {
        cluster.run(Duration::from_millis(100));
        for server in [1, 2] {
            let info = cluster.server_info(server).expect("the server is up");
            assert!(info.leads && info.voters == 1, "n{server}: {info:?}");
        }
    }

    assert_eq!(cluster.clusters(), 2);
    let mut history = cluster.shared.history.borrow_mut();
    history.record(seed);
    history.digest()
}

/// Safety rule 2: a server with `-bootstrap` and an empty data directory joins an existing cluster if it can reach one.
pub(crate) fn second_bootstrap_server(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 3);
    cluster.start(1, BOOTSTRAP_SERVER);
    cluster.wait_for_voters(&[1]);
    let mut servers = vec![1];
    for server in [2, 3] {
        let time = cluster.time_up_to(seconds(1));
        cluster.run(time);
        cluster.start(server, &format!(r#"{SERVER}, "bootstrap": true"#));
        servers.push(server);
        if cluster.random.below(2) == 0 {
            cluster.wait_for_voters(&servers);
        }
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// Servers with `-bootstrap-expect 3` crash during the bootstrap. They form exactly one cluster, which elects a leader.
pub(crate) fn bootstrap_expect(seed: u64) -> u64 {
    let settings = format!(r#"{SERVER}, "bootstrap_expect": 3"#);
    let mut cluster = Cluster::new(seed, 3);
    for server in SERVERS {
        cluster.start(server, &settings);
        let time = cluster.time_up_to(Duration::from_millis(700));
        cluster.run(time);
    }
    for _ in 0..cluster.random.below(5) {
        let server = 1 + cluster.random.below(3) as u8;
        lose_power(&mut cluster, server);
        let time = cluster.time_up_to(Duration::from_millis(700));
        cluster.run(time);
        cluster.restart(server);
        let time = cluster.time_up_to(Duration::from_millis(700));
        cluster.run(time);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}
