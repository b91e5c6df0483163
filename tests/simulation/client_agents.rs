//! Scenarios for client agents: the leader is partitioned, or the client's node is removed from the catalog.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use agent_gossip::Status;

use crate::cluster::{Cluster, lan_members};
use crate::scenarios::{CLIENT, SERVERS, form, formed_with_client, seconds};

/// The leader is partitioned without its connections being closed. A client switches to the new leader before gossip has declared
/// the old leader failed.
pub(crate) fn client_follows_new_leader(seed: u64) -> u64 {
    let mut cluster = formed_with_client(seed, 4);
    cluster.wait_for_writes(4);
    let old = cluster.leader().expect("writes need a leader");
    let others: Vec<u8> = SERVERS.into_iter().filter(|host| *host != old).collect();
    cluster.partition(&[old], &[others[0], others[1], 4]);
    cluster.wait_for_leader(&others);
    wait_for_response(&mut cluster, 4, seconds(2), "/v1/catalog/nodes", |_| true);
    cluster.net.heal_all();
    cluster.finish(&SERVERS)
}

/// A frozen client is forced to leave, which removes its services from the catalog. After the client resumes, the services are
/// registered again long before its next periodic full sync.
pub(crate) fn removed_client_returns(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 4);
    form(&mut cluster, &SERVERS, "");
    cluster.start(4, &format!(r#"{CLIENT}, "service": {{"name": "web"}}"#));
    wait_until_registered(&mut cluster, true);
    // Wait for the syncs that the discovery of servers triggers to finish.
    cluster.run(seconds(3));

    cluster.set_frozen(4, true);
    cluster.wait_until("the client has failed", |cluster| {
        let members = cluster.ask(1, lan_members).unwrap_or_default();
        let has_failed = members.iter().any(|member| member.status == Status::Failed);
        has_failed.then_some(()).ok_or(format!("{members:?}"))
    });

    let api = cluster.client(1);
    let prune = cluster.one_in(2);
    cluster.spawn(1, async move {
        api.force_leave("n4", prune).await.expect("a member");
    });
    wait_until_registered(&mut cluster, false);

    cluster.set_frozen(4, false);
    wait_until_registered(&mut cluster, true);
    cluster.finish(&SERVERS)
}

/// Waits until the service `web` is in the catalog if `is_wanted` is true, or absent from it otherwise.
fn wait_until_registered(cluster: &mut Cluster, is_wanted: bool) {
    let is_expected = move |body: &str| body.contains("web") == is_wanted;
    wait_for_response(cluster, 1, seconds(20), "/v1/catalog/services", is_expected);
}

/// Repeats a GET request to a host until it succeeds with the expected body.
fn wait_for_response(
    cluster: &mut Cluster,
    host: u8,
    limit: Duration,
    path: &'static str,
    is_expected: impl Fn(&str) -> bool + 'static,
) {
    let api = cluster.client(host);
    let is_done = Rc::new(Cell::new(false));
    let done = Rc::clone(&is_done);
    cluster.spawn(host, async move {
        while !done.get() {
            let response = api.get(path).await.expect("a response");
            let body = String::from_utf8_lossy(&response.body);
            done.set(response.status.is_success() && is_expected(&body));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    cluster.wait_until_within(limit, "the expected response", |_| {
        is_done.get().then_some(()).ok_or(path.to_owned())
    });
}
