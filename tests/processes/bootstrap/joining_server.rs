//! Safety rule 15: a server that has just joined does not answer from its empty state.

use tests::{Cluster, SERVERS, watch_until};

const TOKEN: &str = "11111111-1111-1111-1111-111111111111";

#[test]
fn a_joining_server_never_says_that_a_key_or_a_token_does_not_exist() {
    let mut cluster = Cluster::new();
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{TOKEN}" }} }}"#
    );
    cluster["A"].start(&["-server", "-bootstrap", &acl]);
    cluster["A"].wait_for_token(TOKEN);
    // Write enough data that heartbeats reach the new servers while the snapshot is still being sent.
    for number in 0..20 {
        let path = format!("/v1/kv/bulk/{number}?token={TOKEN}");
        cluster["A"].put(&path, &"x".repeat(500_000));
    }
    let path = format!("/v1/kv/kept?stale&token={TOKEN}");
    cluster["A"].put(&path, "1");
    let first = cluster.address("A");
    for name in &SERVERS[1..] {
        let impatient = r#"-hcl=performance { rpc_hold_timeout = "1ms" }"#;
        cluster[*name].start(&["-server", &acl, impatient, "-retry-join", &first]);
        watch_until(&format!("{name} is ready"), || {
            let http = cluster[*name].http();
            // Poll in a tight loop, because the pause between checks is longer than the fault would last.
            for _ in 0..50 {
                let reply = http.get(&path).map_err(|error| error.to_string())?;
                assert!(matches!(reply.status, 200 | 500), "{reply:?}");
            }
            let ready = http
                .get("/v1/agent/ready")
                .map_err(|error| error.to_string())?;
            (ready.status == 200).then_some(()).ok_or(ready.text())
        });
        assert_eq!(cluster[*name].get(&path).status, 200);
    }
}
