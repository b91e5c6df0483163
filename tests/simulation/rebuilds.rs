//! Servers lose their data while a client keeps running, and still lists them with that data.

use agent_client::{Client, Error};
use agent_env::Keep;
use agent_gossip::affiliation::cluster_of;
use agent_types::diagnosis::{self, Problem};
use serde::Deserialize;

use crate::cluster::Cluster;
use crate::scenarios::{SERVERS, form, joining, seconds, server_joining};

const SNAPSHOT: &str = "/v1/snapshot";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    problems: Vec<Problem>,
}

/// A server has formed a cluster by mistake, and a client has joined it. Without its Raft data, the server can join the real
/// cluster, although the client first tells it of the stray one.
pub(crate) fn wiped_stray_server(seed: u64) -> u64 {
    let mut cluster = Cluster::new(seed, 3);
    cluster.allow_clusters(2);
    // Stop the clients, because their results would depend on which cluster they query.
    cluster.shared.stopped.set(true);
    for server in [1, 2] {
        cluster.start(server, r#""server": true, "bootstrap": true"#);
        cluster.wait_for_voters(&[server]);
    }
    cluster.start(3, &joining(&[2]));
    wait_until_member(&mut cluster, 3, 2);

    cluster.crash(2, Keep::Everything);
    cluster.move_raft_folder_aside(2);
    cluster.start(2, r#""server": true"#);
    cluster.run(seconds(5));

    cluster.join(2, 1);
    cluster.wait_for_voters(&[1, 2]);
    cluster.run_without(seconds(1), &[1, 2], &[3]);
    cluster.digest()
}

/// All servers are lost, and servers with other names meet the client, perhaps before it has noticed the loss. They form a cluster
/// only after the commands that `agent status` prints. The client moves there only after the restore.
pub(crate) fn all_servers_are_lost(seed: u64) -> u64 {
    let new = [5, 6, 7];
    let mut cluster = Cluster::new(seed, 7);
    cluster.allow_clusters(2);
    form(&mut cluster, &SERVERS, "");
    cluster.start(4, &joining(&[1, 5]));
    wait_until_member(&mut cluster, 4, 1);
    // Stop the clients, because the restore discards some of their writes.
    cluster.shared.stopped.set(true);
    let snapshot = call(&mut cluster, 1, async |api| {
        api.get(SNAPSHOT).await?.success()
    });

    for server in SERVERS {
        cluster.crash(server, Keep::Nothing);
    }
    cluster.run_up_to(seconds(10));
    let settings = format!(
        r#"{}, "bootstrap_expect": 3"#,
        server_joining(&[4, 5, 6, 7])
    );
    for server in new {
        cluster.start(server, &settings);
        cluster.run_up_to(seconds(1));
    }

    let mut pruned = 0;
    while pruned < SERVERS.len() {
        assert!(
            cluster.now() < seconds(120),
            "only {pruned} servers are named"
        );
        cluster.run(seconds(1));
        assert_eq!(
            cluster.clusters(),
            1,
            "a cluster is formed without a decision"
        );
        pruned += prune_as_advised(&mut cluster, 5);
    }
    cluster.wait_for_voters(&new);
    cluster.run_up_to(seconds(5));
    assert!(
        check_member(&cluster, 4, 5).is_err(),
        "the client uses an empty cluster"
    );

    call(&mut cluster, 5, async move |api| {
        api.put(SNAPSHOT, snapshot.body).await?.success()
    });
    wait_until_member(&mut cluster, 4, 5);
    cluster.digest()
}

/// Runs the `force-leave -prune` commands that `agent status` prints on `host`, and returns their number.
fn prune_as_advised(cluster: &mut Cluster, host: u8) -> usize {
    call(cluster, host, async |api| {
        let status: Status = api.get_json(diagnosis::PATH).await?;
        let steps = status.problems.iter().flat_map(|problem| &problem.steps);
        let names: Vec<_> = steps
            .filter_map(|step| step.command.strip_prefix("agent force-leave -prune "))
            .collect();
        for name in &names {
            api.force_leave(name, true).await?;
        }
        Ok(names.len())
    })
}

fn call<T: 'static>(
    cluster: &mut Cluster,
    host: u8,
    request: impl AsyncFnOnce(Client) -> Result<T, Error> + 'static,
) -> T {
    let api = cluster.client(host);
    let result = cluster.complete(host, seconds(30), async move { request(api).await });
    result.expect("the request succeeds")
}

fn wait_until_member(cluster: &mut Cluster, client: u8, server: u8) {
    cluster.wait_until("the client is in the server's cluster", |cluster| {
        check_member(cluster, client, server)
    });
}

/// Checks that `client` belongs to the cluster of `server`.
fn check_member(cluster: &Cluster, client: u8, server: u8) -> Result<(), String> {
    let ids = [client, server].map(|host| {
        let member = cluster.ask(host, |node| node.membership().local_member())?;
        cluster_of(&member.tags)
    });
    match ids {
        [Some(own), Some(other)] if own == other => Ok(()),
        _ => Err(format!("{ids:?}")),
    }
}
