//! Graceful leaves that overlap with each other or with a failure, and the shutdown of a leader.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use agent_env::Keep;

use crate::cluster::Cluster;
use crate::scenarios::{SERVERS, formed_with_client, seconds};

/// All servers leave at the same time. One of them removes the others from the voters, and becomes the leader on its own when it
/// restarts.
pub(crate) fn all_servers_leave(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    for server in SERVERS {
        cluster.leave(server);
        cluster.run_up_to(Duration::from_millis(50));
    }
    wait_for_exit(&mut cluster, &SERVERS);

    let is_only_voter = |server: &u8| {
        let raft = cluster.raft(*server);
        raft.is_some_and(|raft| raft.voters == [[raft.id].into()])
    };
    let last = SERVERS.into_iter().find(is_only_voter);
    let last = last.expect("one server is the only voter");

    cluster.restart(last);
    cluster.wait_for_writes(last);
    for server in SERVERS.into_iter().filter(|server| *server != last) {
        cluster.restart(server);
    }
    cluster.wait_for_voters(&SERVERS);
    cluster.finish(&SERVERS)
}

/// A server leaves after another server has crashed, but before gossip has detected the crash. The leaving server remains a
/// voter, so its return restores the quorum.
pub(crate) fn leave_after_crash(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    let (_, others) = cluster.choose(1, &SERVERS);
    let crashed = others[0];
    let leaving = others[1];
    cluster.crash(crashed, Keep::Everything);
    cluster.run(seconds(1));
    cluster.leave(leaving);
    wait_for_exit(&mut cluster, &[leaving]);
    cluster.restart(leaving);
    cluster.wait_for_writes(leaving);
    cluster.restart(crashed);
    cluster.wait_for_voters(&SERVERS);
    cluster.finish(&SERVERS)
}

/// The leader shuts down for a restart. All writes that other servers have forwarded to it succeed.
pub(crate) fn leader_stops(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    cluster.wait_for_writes(4);
    let leader = cluster.leader().expect("writes need a leader");

    let failures = Rc::new(RefCell::new(Vec::new()));
    // Start writes at a steady rate. A writer that waited for each result would pause during the leadership transfer.
    for number in 0..60 {
        for host in SERVERS.into_iter().filter(|host| *host != leader) {
            let api = cluster.client(host);
            let failures = Rc::clone(&failures);
            cluster.spawn(host, async move {
                let response = api.put("/v1/kv/forwarded", "").await.expect("a response");
                if !response.status.is_success() {
                    let why = String::from_utf8_lossy(&response.body).into_owned();
                    failures.borrow_mut().push(why);
                }
            });
        }
        if number == 10 {
            cluster.terminate(leader);
        }
        cluster.run(Duration::from_millis(2));
    }

    wait_for_exit(&mut cluster, &[leader]);
    cluster.run(seconds(3));
    assert_eq!(*failures.borrow(), [""; 0]);
    cluster.restart(leader);
    cluster.finish(&SERVERS)
}

fn wait_for_exit(cluster: &mut Cluster, servers: &[u8]) {
    cluster.wait_until_within(
        seconds(20),
        "the servers have left",
        |cluster| match servers.iter().find(|server| cluster.has_process(**server)) {
            Some(server) => Err(format!("n{server} is still running")),
            None => Ok(()),
        },
    );
}
