//! Safety rule 10: agents of two clusters with the same datacenter name come into contact.

use std::time::Duration;

use agent_env::{Keep, Random as _};

use crate::scenarios::{
    CLIENT, SERVERS, form, formed_with_client, joining, seconds, server_joining,
};

/// Servers and clients are told to join the other cluster. Neither cluster lists a member of the other. A client stays in its own
/// cluster, even while its servers are down and after it has crashed.
pub(crate) fn wrong_join(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 6);
    let first = [1, 2, 3, 4];
    let second = [5, 6];
    cluster.add_cluster(&second);
    form(&mut cluster, &[5], "");
    cluster.start(6, &joining(&[5]));
    cluster.run(Duration::from_millis(500));

    for _ in 0..1 + cluster.random.below(3) {
        let from_first = cluster.choose(1, &first).0[0];
        let from_second = cluster.choose(1, &second).0[0];
        if cluster.one_in(2) {
            cluster.join(from_first, from_second)
        } else {
            cluster.join(from_second, from_first)
        }
        cluster.run_without(Duration::from_millis(300), &first, &second);
    }
    cluster.wait_for_alarm(&[1, 2, 3, 4, 5, 6], &["foreign_cluster"]);

    cluster.crash(5, Keep::Everything);
    if cluster.one_in(2) {
        cluster.crash(6, Keep::Everything);
        cluster.start(6, &joining(&[1, 5]));
    }
    cluster.run_without(seconds(2), &second, &first);

    cluster.restart(5);
    cluster.wait_for_writes(5);
    cluster.run_without(Duration::from_millis(100), &first, &second);
    cluster.check_timeline(&[5]);
    cluster.finish(&SERVERS)
}

/// Servers move to other addresses, and the servers of a new cluster reuse the old addresses, often with the same node names. The
/// client still has the old addresses in `retry_join`. It finds its own servers and never uses those of the new cluster.
pub(crate) fn address_reuse(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 7);
    let count = if cluster.one_in(2) { 1 } else { 3 };
    let (reused, stayed) = cluster.choose(count, &SERVERS);
    let moved: Vec<u8> = reused.iter().map(|host| host + 4).collect();
    let servers = [&moved[..], &stayed].concat();
    let members = [&servers[..], &[4]].concat();

    let has_other_names = cluster.one_in(2);
    for (old, new) in reused.iter().zip(&moved) {
        let backup = cluster.back_up(*old);
        cluster.crash(*old, Keep::Everything);
        cluster.restore(*new, &backup);
        cluster.wipe(*old);
        if has_other_names {
            cluster.rename(*old, format!("other-{old}"));
        }
    }

    // A server without data would join the cluster that contacts it first.
    cluster.partition(&reused, &members);
    cluster.add_cluster(&reused);
    form(&mut cluster, &reused, "");
    cluster.net.heal_all();

    if cluster.one_in(2) {
        cluster.crash(4, Keep::Everything);
        cluster.start(4, CLIENT);
    }
    cluster.run_without(cluster.time_up_to(seconds(2)), &reused, &members);

    for server in &moved {
        cluster.start(*server, &server_joining(&servers));
    }
    cluster.wait_for_voters(&servers);
    cluster.wait_until("the old addresses are forgotten", |cluster| {
        cluster.check_unknown(&members, &reused)
    });
    cluster.run_without(seconds(1), &reused, &members);
    cluster.allow_alarm("foreign_cluster");
    cluster.check_timeline(&reused);
    cluster.finish(&servers)
}
