//! Faults of an agent's process: it restarts in a different role, or runs out of file descriptors.

use std::time::Duration;

use agent_env::{Keep, Random as _};

use crate::cluster::{Cluster, ip};
use crate::scenarios::{CLIENT, SERVER, SERVERS, SHORT_LOG, form, formed_with_client, seconds};

/// A server restarts as a client, and is removed from the voters. Then it restarts as a server, and votes again.
pub(crate) fn server_turns_client(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let (turned, others) = cluster.choose(1, &SERVERS);
    cluster.crash(turned[0], Keep::Everything);
    cluster.run_up_to(seconds(1));
    cluster.start(turned[0], CLIENT);
    cluster.wait_until_within(seconds(15), "the client is no voter any more", |cluster| {
        match cluster.server_info(others[0]) {
            Some(info) if info.voters == others.len() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    cluster.wait_for_voters(&others);
    cluster.wait_for_writes(1);
    cluster.crash(turned[0], Keep::Everything);
    cluster.start(turned[0], SERVER);
    cluster.wait_for_voters(&SERVERS);
    cluster.finish(&SERVERS)
}

/// Agents temporarily cannot open files or sockets during snapshots, elections and starts. No running agent exits, and the
/// cluster recovers.
pub(crate) fn exhausted_descriptors(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 4);
    form(&mut cluster, &SERVERS, SHORT_LOG);
    cluster.start(4, CLIENT);
    for _ in 0..2 {
        cluster.run(Duration::from_millis(300));
        let count = 1 + cluster.random.below(4) as usize;
        let (exhausted, _) = cluster.choose(count, &[1, 2, 3, 4]);
        for host in &exhausted {
            cluster.set_out_of_descriptors(*host, true);
        }
        cluster.run_up_to(seconds(1));

        let server = cluster.choose(1, &SERVERS).0[0];
        match cluster.random.below(4) {
            0 => cluster.transfer(server),
            1 => cluster.net.reset_connections(ip(server)),
            2 => {
                cluster.crash(server, Keep::Everything);
                cluster.run_up_to(seconds(1));
                // The start may fail, but must leave the data directory consistent.
                cluster.allow_failure(server, exhausted.contains(&server));
                cluster.restart(server);
            }
            _ => {}
        }
        cluster.run(seconds(1));

        for host in exhausted {
            cluster.set_out_of_descriptors(host, false);
        }
        cluster.allow_failure(server, false);
        if !cluster.is_running(server) {
            cluster.restart(server);
        }
        cluster.wait_for_voters(&SERVERS);
        cluster.wait_for_writes(1);
    }
    cluster.finish(&SERVERS)
}
