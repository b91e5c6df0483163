//! Scenarios for client agents: the leader is partitioned, the client's node is removed from the catalog, a token loses a
//! permission, or a server lacks a new token.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use agent_gossip::Status;
use serde_json::{Value, json};

use crate::cluster::{Cluster, ip, lan_members};
use crate::scenarios::{CLIENT, SERVERS, form, formed_with_client, seconds};

const ROOT: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";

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

/// A token loses a permission between two blocking queries of a cache entry, so no server sees the change during a query. The
/// cache still stops serving the hidden instances within a minute.
pub(crate) fn permission_is_revoked_between_refreshes(seed: u64) -> u64 {
    const CACHED: &str = "/v1/health/service/web?cached&token=5d2c8a34-1f0e-49f1-8d0f-6a7b9c3e4d21";
    let mut cluster = quiet_cluster_with_acls(seed);

    let policy = |access: &str| json!({"Name": "team", "Rules": format!(r#"service "web" {{ policy = "{access}" }}"#)});
    let instance =
        |node: &str| json!({"Node": node, "Address": "10.9.0.1", "Service": {"Service": "web"}});
    let created = put(&mut cluster, 1, "/v1/acl/policy", &policy("read"));
    let policy_path = format!("/v1/acl/policy/{}", created["ID"].as_str().expect("an ID"));
    let (_, secret) = CACHED.rsplit_once('=').expect("a token");
    let token = json!({"SecretID": secret, "Policies": [{"Name": "team"}]});
    put(&mut cluster, 1, "/v1/acl/token", &token);
    put(&mut cluster, 1, "/v1/catalog/register", &instance("first"));
    wait_for_response(&mut cluster, 4, seconds(5), CACHED, |body| {
        body.contains("first")
    });
    cluster.run(seconds(1));

    // The reply with the second instance arrives, but the next query is delayed until the policy has changed.
    for server in SERVERS {
        cluster.net.cut_oneway(ip(4), ip(server));
    }
    put(&mut cluster, 1, "/v1/catalog/register", &instance("second"));
    wait_for_response(&mut cluster, 4, seconds(1), CACHED, |body| {
        body.contains("second")
    });
    put(&mut cluster, 1, &policy_path, &policy("deny"));
    cluster.run(Duration::from_millis(100));
    cluster.net.heal_all();

    cluster.set_step_time(Duration::from_millis(10));
    wait_for_response(&mut cluster, 4, seconds(60), CACHED, |body| {
        !body.contains("web")
    });
    cluster.digest()
}

/// A client writes with a new token, and reaches only the former leader, which lacks the token. That server must not refuse the
/// write, which succeeds when the partition ends.
pub(crate) fn former_leader_lacks_new_token(seed: u64) -> u64 {
    let mut cluster = quiet_cluster_with_acls(seed);
    // A write in flight would tell the client that the leader has changed.
    cluster.run(seconds(1));
    let old = cluster.leader().expect("writes need a leader");
    let others: Vec<u8> = SERVERS.into_iter().filter(|host| *host != old).collect();
    cluster.partition(&[old, 4], &others);
    cluster.wait_for_leader(&others);

    let token = json!({"Policies": [{"Name": "global-management"}]});
    let token = put(&mut cluster, others[0], "/v1/acl/token", &token);
    let secret = token["SecretID"].as_str().expect("a secret");
    let api = cluster.client(4).with_token(secret).expect("a valid token");
    let is_done = Rc::new(Cell::new(false));
    let done = Rc::clone(&is_done);
    cluster.spawn(4, async move {
        let written = api.put_json::<bool>("/v1/kv/new", "1".into()).await;
        assert!(written.expect("the new token is accepted"));
        done.set(true);
    });

    cluster.run(seconds(2));
    cluster.net.heal_all();
    cluster.wait_until("the write ends", |_| {
        is_done.get().then_some(()).ok_or("no response".to_owned())
    });
    cluster.digest()
}

/// Three servers with ACLs, and a client. The default clients are stopped, because they would only slow down the waits.
fn quiet_cluster_with_acls(seed: u64) -> Cluster {
    let acl =
        format!(r#", "acl": {{"enabled": true, "tokens": {{"initial_management": "{ROOT}"}}}}"#);
    let mut cluster = Cluster::new(seed, 4);
    form(&mut cluster, &SERVERS, &acl);
    cluster.start(4, CLIENT);
    cluster.wait_for_writes(4);
    cluster.shared.stopped.set(true);
    cluster.shared.counter.stopped.set(true);
    cluster
}

/// Sends a PUT with the management token to a host, and returns the response.
fn put(cluster: &mut Cluster, host: u8, path: &str, body: &Value) -> Value {
    let api = cluster
        .client(host)
        .with_token(ROOT)
        .expect("a valid token");
    let path = path.to_owned();
    let body = body.to_string().into();
    let request = async move { api.put_json(&path, body).await };
    cluster
        .complete(host, seconds(5), request)
        .expect("a success")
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
