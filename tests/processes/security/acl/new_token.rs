//! A new token is valid on servers that have not applied it yet, and unknown tokens are still refused.

use std::time::Duration;

use tests::{Cluster, SERVERS, SlowDisk};

use super::{MANAGEMENT_TOKEN, cluster_with_acls, follower, request};

/// Requests that the asked agent, or any server, checks by its own state.
const READS: [&str; 4] = [
    "/v1/kv/color?stale",
    "/v1/catalog/nodes?stale&index=1",
    "/v1/agent/services?",
    "/v1/operator/raft/configuration?stale",
];

fn create_token(cluster: &Cluster) -> String {
    let path = format!("/v1/acl/token?token={MANAGEMENT_TOKEN}");
    let body = r#"{"Policies": [{"Name": "global-management"}]}"#;
    let token = request(cluster, "D", "PUT", &path, body).json();
    token["SecretID"].as_str().expect("a secret").to_owned()
}

fn status(cluster: &Cluster, agent: &str, path: &str, token: &str) -> u16 {
    request(cluster, agent, "GET", &format!("{path}&token={token}"), "").status
}

fn cluster_with_key() -> Cluster {
    let cluster = cluster_with_acls();
    let path = format!("/v1/kv/color?token={MANAGEMENT_TOKEN}");
    assert_eq!(request(&cluster, "D", "PUT", &path, "blue").status, 200);
    for name in SERVERS {
        tests::eventually("the server has the key", || {
            let status = status(&cluster, name, READS[0], MANAGEMENT_TOKEN);
            (status == 200).then_some(()).ok_or(status)
        });
    }
    cluster
}

#[test]
fn a_new_token_is_valid_on_every_agent_at_once() {
    let cluster = cluster_with_key();
    let slow = follower(&cluster);
    let _disk = SlowDisk::delay(cluster[slow].pid(), Duration::from_millis(30));

    for path in READS.repeat(3) {
        for agent in [slow, "D"] {
            let token = create_token(&cluster);
            assert_eq!(status(&cluster, agent, path, &token), 200, "{agent} {path}");
        }
    }
}

#[test]
fn a_follower_with_a_stalled_disk_leaves_a_new_token_to_other_servers() {
    let cluster = cluster_with_key();
    let stalled = follower(&cluster);
    let _disk = SlowDisk::stall(cluster[stalled].pid());

    let token = create_token(&cluster);
    for path in &READS[..3] {
        assert_eq!(status(&cluster, stalled, path, &token), 200, "{path}");
        assert_eq!(status(&cluster, stalled, path, "wrong"), 403, "{path}");
    }
}

#[test]
fn stale_reads_are_answered_or_refused_without_a_leader() {
    let mut cluster = cluster_with_key();
    let last = follower(&cluster);
    for path in READS {
        assert_eq!(status(&cluster, last, path, "wrong"), 403, "{path}");
    }

    for name in SERVERS.into_iter().filter(|name| *name != last) {
        cluster[name].kill();
    }
    assert_eq!(status(&cluster, last, READS[0], MANAGEMENT_TOKEN), 200);
    assert_eq!(status(&cluster, last, READS[0], "wrong"), 403);
}
