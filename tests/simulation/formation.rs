//! Servers created from one machine image form a cluster with `bootstrap_expect`, and restart at critical points of the
//! formation.

use std::time::Duration;

use agent_env::Keep;

use crate::cluster::{Backup, Cluster};
use crate::scenarios::{SERVERS, seconds, server_joining};

fn from_image(seed: u64) -> Cluster {
    let image = Backup::image(seed, 4);
    let mut cluster = Cluster::new(seed, 3);
    for server in SERVERS {
        cluster.install_image(server, &image);
    }
    cluster
}

fn settings() -> String {
    format!(r#"{}, "bootstrap_expect": 3"#, server_joining(&SERVERS))
}

/// Each server loses power as soon as it belongs to the cluster. One, two or all of them have `bootstrap_expect`.
pub(crate) fn power_loss_during_formation(seed: u64) -> u64 {
    let mut cluster = from_image(seed);
    for server in SERVERS {
        cluster.set_disk_speed(server, Duration::from_millis(20), false);
        if u64::from(server) <= 1 + seed % 3 {
            cluster.start(server, &settings());
        } else {
            cluster.start(server, &server_joining(&SERVERS));
        }
    }
    let mut waiting = SERVERS.to_vec();
    while !waiting.is_empty() {
        let joined = |cluster: &Cluster| {
            waiting
                .iter()
                .position(|server| cluster.has_joined(*server))
        };
        cluster.run_until(seconds(60), |cluster| joined(cluster).is_some());
        let server = waiting.remove(joined(&cluster).expect("another server joins"));
        cluster.crash(server, Keep::Nothing);
        cluster.restart(server);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// The other servers restart with new Raft ids after the initiator has counted them, but before it has asked for their promises.
pub(crate) fn restart_before_promise(seed: u64) -> u64 {
    let mut cluster = from_image(seed);
    for server in SERVERS {
        cluster.start(server, &settings());
    }
    let initiator = |cluster: &Cluster| {
        SERVERS
            .into_iter()
            .find(|server| cluster.has_promised(*server))
    };
    cluster.run_until(seconds(60), |cluster| initiator(cluster).is_some());
    let initiator = initiator(&cluster).expect("a server begins to form the cluster");
    for server in SERVERS.into_iter().filter(|server| *server != initiator) {
        cluster.crash(server, Keep::Everything);
        // Without the snapshot the server contacts no member, so the initiator's member list stays out of date for a while.
        cluster.remove_gossip_snapshot(server);
        cluster.start(server, r#""server": true, "bootstrap_expect": 3"#);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}

/// All servers join the first one with the default `retry_interval`, and the first one starts just after their first attempt has
/// timed out.
pub(crate) fn first_server_is_late(seed: u64) -> u64 {
    let settings = r#""server": true, "bootstrap_expect": 3, "retry_join": ["10.0.0.1"]"#;
    let mut cluster = Cluster::new(seed, 3);
    cluster.start(2, settings);
    cluster.start(3, settings);
    cluster.run(seconds(11));
    cluster.run_up_to(seconds(2));

    cluster.start(1, settings);
    cluster.wait_until_within(seconds(12), "the servers form a cluster", |cluster| {
        cluster.check_leader(&SERVERS)
    });
    cluster.wait_for_voters(&SERVERS);
    cluster.run(seconds(1));
    cluster.finish(&SERVERS)
}
