//! Two federated datacenters.

use agent_env::{Keep, Random as _};

use crate::cluster::{Cluster, ip};
use crate::scenarios::seconds;

const DATACENTERS: [(&str, [u8; 3]); 2] = [("dc1", [1, 2, 3]), ("dc2", [4, 5, 6])];

/// Two datacenters form their clusters while their servers join the WAN pool. Then they are cut off from each other,
/// lose servers and reconnect. Each datacenter keeps its own leader and voters, and no server joins the other cluster,
/// which Raft's rules check in each step.
pub(crate) fn datacenters(seed: u64) -> u64 {
    let mut cluster = federate(seed, 7);
    assert_eq!(cluster.clusters(), 2);

    for _ in 0..2 {
        for local_server in DATACENTERS[0].1 {
            for remote_server in DATACENTERS[1].1 {
                cluster.net.cut(ip(local_server), ip(remote_server));
            }
        }
        let time = cluster.time_up_to(seconds(90));
        cluster.run(time);
        for (name, servers) in DATACENTERS {
            cluster.wait_until(&format!("{name} has a leader"), |cluster| {
                cluster.check_leader(&servers)
            });
            cluster.wait_for_voters(&servers);
        }

        let crashed = 1 + cluster.random.below(6) as u8;
        cluster.crash(crashed, Keep::Everything);
        let time = cluster.time_up_to(seconds(5));
        cluster.run(time);
        cluster.net.heal_all();
        cluster.restart(crashed);
        wait_until_connected(&mut cluster);
    }
    assert_eq!(cluster.clusters(), 2);
    cluster.digest()
}

/// A read in a datacenter that has lost its quorum fails with "No cluster leader", and not with a timeout.
pub(crate) fn remote_datacenter_has_no_leader(seed: u64) -> u64 {
    read_without_remote_leader(federate(seed, 7))
}

/// As [`remote_datacenter_has_no_leader`], with an `rpc_hold_timeout` that ends after the deadline of the request.
pub(crate) fn remote_datacenter_has_no_leader_with_long_hold(seed: u64) -> u64 {
    read_without_remote_leader(federate(seed, 60))
}

fn read_without_remote_leader(mut cluster: Cluster) -> u64 {
    cluster.crash(5, Keep::Everything);
    cluster.crash(6, Keep::Everything);
    cluster.run(seconds(5));

    let api = cluster.client(1);
    let request = async move { api.get("/v1/kv/key?dc=dc2").await };
    let response = cluster.complete(1, seconds(30), request);
    assert_eq!(response.expect("a response").body, "No cluster leader");
    cluster.digest()
}

/// Starts both datacenters with this `rpc_hold_timeout`, and waits until they are connected.
fn federate(seed: u64, hold_seconds: u64) -> Cluster {
    let mut cluster = Cluster::new(seed, 6);
    cluster.allow_clusters(2);
    // Stop the clients, because their results would depend on which datacenter they query.
    cluster.shared.stopped.set(true);
    for (name, servers) in DATACENTERS {
        let first = servers[0];
        let settings = format!(
            r#""server": true, "datacenter": "{name}", "bootstrap_expect": 3, "retry_interval": "1s",
                "retry_join": ["10.0.0.{first}"], "retry_interval_wan": "1s",
                "retry_join_wan": ["10.0.0.1", "10.0.0.4"], "ports": {{"serf_wan": 8302}},
                "performance": {{"rpc_hold_timeout": "{hold_seconds}s"}}"#
        );
        for server in servers {
            cluster.start(server, &settings);
            let time = cluster.time_up_to(seconds(1));
            cluster.run(time);
        }
    }

    wait_until_connected(&mut cluster);
    cluster
}

/// Waits until each datacenter has its three voters, and every server sees all six in the WAN pool.
fn wait_until_connected(cluster: &mut Cluster) {
    for (_, servers) in DATACENTERS {
        cluster.wait_for_voters(&servers);
    }
    cluster.wait_until("all servers see each other", |cluster| {
        for server in DATACENTERS.iter().flat_map(|(_, servers)| servers) {
            let alive = cluster.alive_wan_members(*server);
            if alive != 6 {
                return Err(format!("n{server} sees {alive}"));
            }
        }
        Ok(())
    });
}
