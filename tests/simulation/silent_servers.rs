//! Servers that stop responding without closing their connections.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use agent_client::KvPut;
use agent_env::Keep;

use crate::cluster::{Cluster, ip};
use crate::scenarios::{SERVERS, formed_with_client, seconds};

const CLIENT: u8 = 4;

/// Number of watchers: enough for each server to receive several stale queries.
const WATCHERS: usize = 30;

/// The number of requests that have not succeeded yet.
type Pending = Rc<Cell<usize>>;

/// The leader loses power, and later a follower. Watchers and writers on the other agents continue within 3 s.
pub(crate) fn server_loses_power(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, CLIENT);
    for (prefix, is_leader) in [("first", true), ("second", false)] {
        cluster.wait_for_writes(CLIENT);
        let (leader, follower) = roles(&cluster);
        let (dead, survivor) = if is_leader {
            (leader, follower)
        } else {
            (follower, leader)
        };
        let pending = Pending::default();
        for mode in ["", "&stale", "&consistent"] {
            watch(&cluster, prefix, mode, &pending);
        }
        cluster.run(seconds(1));
        cluster.run_up_to(seconds(2));

        cluster.crash(dead, Keep::Nothing);
        // Earlier writes may be sent to the dead server, and then have an unknown outcome.
        cluster.run(Duration::from_millis(600));
        write(&cluster, CLIENT, format!("{prefix}-client"), &pending);
        change(&cluster, survivor, prefix, &pending);
        wait_for_all(&mut cluster, Duration::from_millis(2400), &pending);

        cluster.restart(dead);
        cluster.wait_for_writes(dead);
    }
    cluster.finish(&SERVERS)
}

/// Two leaders crash, further apart than `rpc_hold_timeout`. The blocking queries of a client and of a server outlast both.
pub(crate) fn two_leaders_crash(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, CLIENT);
    cluster.wait_for_writes(CLIENT);
    // The default clients would only slow down the wait.
    cluster.shared.stopped.set(true);
    cluster.shared.counter.stopped.set(true);
    let at_client = Pending::default();
    watch(&cluster, "key", "", &at_client);
    let mut at_servers = SERVERS.map(|server| {
        let pending = Pending::default();
        watch_at(&cluster, server, "key", "", &pending);
        Some(pending)
    });

    for _ in 0..2 {
        cluster.run(seconds(10));
        let (leader, _) = roles(&cluster);
        cluster.crash(leader, Keep::Everything);
        at_servers[usize::from(leader) - 1] = None;
        cluster.run(seconds(3));
        cluster.restart(leader);
    }
    cluster.run(seconds(1));
    change(&cluster, CLIENT, "key", &at_client);
    for pending in at_servers.iter().flatten().chain([&at_client]) {
        wait_for_all(&mut cluster, seconds(5), pending);
    }
    cluster.digest()
}

/// The leader's process is frozen for 4 s. Watchers, new writes and the writes in flight move to another server within 3 s.
pub(crate) fn leader_pauses(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, CLIENT);
    cluster.wait_for_writes(CLIENT);
    let (leader, follower) = roles(&cluster);
    let in_flight = Pending::default();
    let later = Pending::default();
    watch(&cluster, "key", "", &later);
    cluster.run(seconds(1));

    cluster.set_frozen(leader, true);
    let end = cluster.now() + seconds(4);
    write(&cluster, CLIENT, "of-client".to_owned(), &in_flight);
    write(&cluster, follower, "of-follower".to_owned(), &in_flight);
    cluster.run(Duration::from_millis(600));
    change(&cluster, CLIENT, "key", &later);
    wait_for_all(&mut cluster, Duration::from_millis(2400), &later);
    assert_eq!(in_flight.get(), 0, "a write waits for the frozen leader");

    cluster.run(end - cluster.now());
    cluster.set_frozen(leader, false);
    cluster.finish(&SERVERS)
}

/// An idle client sends a write immediately, and the write succeeds although the leader has died.
pub(crate) fn client_is_idle(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, CLIENT);
    cluster.wait_for_writes(CLIENT);
    cluster.check_timeline(&SERVERS);
    // Restart the client to end the blocking queries of its applications, for which it would ping the leader.
    cluster.crash(CLIENT, Keep::Everything);
    cluster.restart(CLIENT);
    cluster.run(seconds(5));
    let watchers = Pending::default();
    let writes = Pending::default();
    write(&cluster, CLIENT, "first".to_owned(), &writes);
    wait_for_all(&mut cluster, seconds(5), &writes);
    cluster.run(seconds(5));
    let (leader, follower) = roles(&cluster);

    // No response reaches the client, so a write that waited for a ping would not be applied.
    watch_at(&cluster, follower, "direct", "", &watchers);
    cluster.net.cut_oneway(ip(leader), ip(CLIENT));
    change(&cluster, CLIENT, "direct", &writes);
    wait_for_all(&mut cluster, seconds(1), &watchers);
    cluster.net.heal_all();
    wait_for_all(&mut cluster, seconds(5), &writes);
    cluster.run(seconds(5));

    let (leader, _) = roles(&cluster);
    cluster.crash(leader, Keep::Nothing);
    cluster.run_up_to(seconds(8));
    write(&cluster, CLIENT, "later".to_owned(), &writes);
    wait_for_all(&mut cluster, seconds(3), &writes);
    cluster.digest()
}

/// The leader responds to Raft but not to a client, as an overloaded leader does. The client keeps sending writes to the leader,
/// and gradually moves its stale queries to other servers.
pub(crate) fn server_is_busy(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, CLIENT);
    cluster.wait_for_writes(CLIENT);
    let (leader, follower) = roles(&cluster);
    let watchers = Pending::default();
    let writes = Pending::default();
    watch(&cluster, "busy", "&stale", &watchers);
    cluster.run(seconds(1));
    write(&cluster, CLIENT, "before".to_owned(), &writes);
    wait_for_all(&mut cluster, seconds(2), &writes);

    cluster.net.cut(ip(CLIENT), ip(leader));
    write(&cluster, CLIENT, "meanwhile".to_owned(), &writes);
    change(&cluster, follower, "busy", &writes);
    cluster.run(seconds(3));
    // This write waits for a ping first.
    write(&cluster, CLIENT, "later".to_owned(), &writes);
    assert!(
        watchers.get() > 0,
        "all queries moved to other servers at the same time"
    );
    wait_for_all(&mut cluster, seconds(10), &watchers);

    cluster.net.heal_all();
    wait_for_all(&mut cluster, seconds(20), &writes);
    cluster.finish(&SERVERS)
}

/// A firewall silently drops the client's connections. The client's watchers move to new connections long before TCP times out.
pub(crate) fn connections_go_silent(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, CLIENT);
    cluster.wait_for_writes(CLIENT);
    let pending = Pending::default();
    watch(&cluster, "key", "", &pending);
    cluster.run(seconds(1));

    cluster.net.silence_connections(ip(CLIENT));
    change(&cluster, 1, "key", &pending);
    cluster.run(seconds(1));
    write(&cluster, CLIENT, "later".to_owned(), &pending);
    wait_for_all(&mut cluster, seconds(14), &pending);
    cluster.finish(&SERVERS)
}

/// The leader and a follower.
fn roles(cluster: &Cluster) -> (u8, u8) {
    let leader = cluster.leader().expect("writes need a leader");
    (leader, leader % 3 + 1)
}

/// Starts blocking queries at the client for keys that [`change`] creates.
fn watch(cluster: &Cluster, prefix: &str, mode: &'static str, pending: &Pending) {
    watch_at(cluster, CLIENT, prefix, mode, pending);
}

fn watch_at(cluster: &Cluster, host: u8, prefix: &str, mode: &'static str, pending: &Pending) {
    for number in 0..WATCHERS {
        let api = cluster.client(host).with_timeout(seconds(120));
        let path = format!("/v1/kv/{prefix}/{number}?wait=60s{mode}");
        spawn(cluster, host, pending, async move {
            let mut response = api.get(&path).await.expect("a response");
            while response.status == 404 {
                let index = response.headers["x-consul-index"]
                    .to_str()
                    .expect("a number");
                response = api
                    .get(&format!("{path}&index={index}"))
                    .await
                    .expect("a response");
            }
            assert_eq!(response.status, 200, "{path}");
        });
    }
}

fn change(cluster: &Cluster, host: u8, prefix: &str, pending: &Pending) {
    for number in 0..WATCHERS {
        write(cluster, host, format!("{prefix}/{number}"), pending);
    }
}

/// Creates a key with check-and-set, so that the write fails if it is applied twice.
fn write(cluster: &Cluster, host: u8, key: String, pending: &Pending) {
    let api = cluster.client(host).with_timeout(seconds(60));
    spawn(cluster, host, pending, async move {
        let create = KvPut {
            cas: Some(0),
            ..KvPut::default()
        };
        let result = api.kv_put(&key, "x", &create).await;
        assert!(matches!(result, Ok(true)), "{key}: {result:?}");
    });
}

fn spawn(
    cluster: &Cluster,
    host: u8,
    pending: &Pending,
    request: impl Future<Output = ()> + 'static,
) {
    let pending = Rc::clone(pending);
    pending.update(|count| count + 1);
    cluster.spawn(host, async move {
        request.await;
        pending.update(|count| count - 1);
    });
}

fn wait_for_all(cluster: &mut Cluster, limit: Duration, pending: &Pending) {
    cluster.wait_until_within(limit, "all requests have succeeded", |_| {
        match pending.get() {
            0 => Ok(()),
            count => Err(format!("{count} are pending")),
        }
    });
}
