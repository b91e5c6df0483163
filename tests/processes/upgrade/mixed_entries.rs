//! A rolling upgrade from the previous release under random writes of config entries. Each server checks the consistency of
//! entries and assigns virtual IPs while it applies the log, so both releases must decide alike.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, Sender};
use std::thread::{self, sleep};

use tests::{
    Agent, Cluster, ENTRY_KINDS, Http, LAST_RELEASE, Random, SERVERS, binary, eventually,
    random_entry, released_agent, seed, watch_until,
};

use super::mixed_versions::{REQUEST_PAUSE, assert_no_alarms, replace_servers};

/// Two names differ only in case, so they are the same entry.
const NAMES: [&str; 5] = ["web", "api", "db", "edge", "Web"];

/// The kinds that form discovery chains. They cause most refusals, so half of the changes are theirs.
const CHAIN_KINDS: usize = 4;

/// The number of accepted writes between two comparisons.
const WRITES: usize = 60;

/// A transparent sidecar, which makes the leader turn on retained virtual IPs.
const SIDECAR: &str = r#"{"Node": "host", "Address": "10.0.0.1", "Service": {"Kind": "connect-proxy", "Service": "web-proxy",
    "Port": 21000, "Proxy": {"DestinationServiceName": "web", "Mode": "transparent"}}}"#;

/// Changes entries through one server, and reports the kind of each accepted write, until nobody listens. Failures are
/// expected, because changes can be inconsistent and servers restart.
fn change_entries(server: Http, mut random: Random, accepted: &Sender<Option<&'static str>>) {
    loop {
        let kinds = *random.pick(&[&ENTRY_KINDS[..CHAIN_KINDS], &ENTRY_KINDS[..]]);
        let (kind, only_name) = *random.pick(kinds);
        let name = only_name.unwrap_or(*random.pick(&NAMES));

        let is_written = if random.once_in(3) {
            let _ = server.delete(&format!("/v1/config/{kind}/{name}"));
            false
        } else {
            let entry = random_entry(&mut random, kind, name, &NAMES);
            let reply = server.put("/v1/config", entry.to_string());
            reply.is_ok_and(|reply| reply.status == 200)
        };
        if accepted.send(is_written.then_some(kind)).is_err() {
            return;
        }
        sleep(REQUEST_PAUSE);
    }
}

/// Changes entries through all servers at once while `step` runs, and then for [`WRITES`] writes, whose kinds it returns.
/// Concurrent changes can pass the leader's check, and still be refused when they are applied.
fn under_changes(
    cluster: &mut Cluster,
    random: &mut Random,
    step: impl FnOnce(&mut Cluster),
) -> Vec<&'static str> {
    thread::scope(|scope| {
        let (sender, accepted) = mpsc::channel();
        for server in cluster.http_clients(&SERVERS) {
            let random = Random::new(random.below(u64::MAX));
            let sender = sender.clone();
            scope.spawn(move || change_entries(server, random, &sender));
        }

        step(cluster);

        accepted.try_iter().for_each(drop);
        let mut kinds = Vec::new();
        eventually("entries are written", || {
            kinds.extend(accepted.try_iter().flatten());
            (kinds.len() >= WRITES).then_some(()).ok_or(kinds.len())
        });
        kinds
    })
}

/// Compares the hashes that `verify` prints, because servers raise a mismatch alarm only within one release.
#[track_caller]
fn assert_same_hash(server: &Agent) {
    watch_until("each server returns a hash", || {
        let output = server.cli(&["operator", "raft", "verify"]);
        let rows = output.stdout.lines().skip(1).take(SERVERS.len());
        let hashes: Vec<&str> = rows
            .filter_map(|row| row.split_whitespace().nth(2))
            .filter(|hash| *hash != "-")
            .collect();
        if hashes.len() < SERVERS.len() {
            return Err(format!("{output:?}"));
        }
        assert_eq!(hashes, [hashes[0]; SERVERS.len()], "{}", output.stdout);
        Ok(())
    });
}

/// Waits until each server gives the same entries, chains and gateway services from its own state.
#[track_caller]
fn wait_for_same_answers(cluster: &Cluster) {
    let entries = ENTRY_KINDS.map(|(kind, _)| format!("config/{kind}"));
    let chains = NAMES.map(|name| format!("discovery-chain/{name}"));
    let gateways = NAMES.map(|name| format!("catalog/gateway-services/{name}"));
    let others = ["connect/intentions", "exported-services"].map(str::to_owned);

    for path in [&entries[..], &chains, &gateways, &others].concat() {
        // A write whose connection broke may still be applied after its writer has stopped.
        eventually(&format!("all servers answer {path} alike"), || {
            let [a, b, c] = SERVERS.map(|name| {
                let reply = cluster[name].get(&format!("/v1/{path}?stale"));
                (reply.status, reply.text())
            });
            (a == b && b == c)
                .then_some(())
                .ok_or(format!("{:#?}", [a, b, c]))
        });
    }
}

#[test]
fn servers_of_both_releases_keep_the_same_state_under_writes_of_config_entries() {
    let mut random = Random::new(seed());
    let mut cluster = Cluster::new();
    for name in SERVERS {
        cluster[name].set_program(&released_agent(LAST_RELEASE));
    }
    cluster.form_at_once();
    cluster["A"].put("/v1/catalog/register", SIDECAR);
    let mut kinds = BTreeSet::new();
    eventually("the previous release has stored each kind", || {
        kinds.extend(under_changes(&mut cluster, &mut random, |_| {}));
        let is_complete = kinds.len() == ENTRY_KINDS.len();
        is_complete.then_some(()).ok_or(format!("only {kinds:?}"))
    });

    // Each release leads once in each mixed cluster, because a leader proposes only the changes that its own release accepts.
    for (upgraded, leader) in [
        (Some("A"), "A"),
        (None, "C"),
        (Some("B"), "B"),
        (None, "C"),
        (Some("C"), "C"),
    ] {
        under_changes(&mut cluster, &mut random, |cluster| {
            replace_servers(cluster, upgraded.as_slice(), &binary("agent"));
            cluster.make_leader(leader, &SERVERS);
        });
        assert_same_hash(&cluster[leader]);
        wait_for_same_answers(&cluster);
        assert_no_alarms(&cluster);
    }
}
