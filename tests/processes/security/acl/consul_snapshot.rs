//! A running server restores a snapshot that Consul wrote.

use serde_json::Value;
use tests::{eventually, run};

use super::{AclServer, MANAGEMENT_TOKEN};

const FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../consul-snapshots/with-acls.snap"
);

/// The management token in the snapshot.
const OTHER_MANAGEMENT_TOKEN: &str = "5f0b7c1e-0000-4000-8000-000000000001";
/// A token in the snapshot that may only read keys.
const READER: &str = "bbbbbbbb-0000-4000-8000-000000000002";

#[test]
fn a_snapshot_of_consul_is_restored_and_read_with_its_tokens() {
    let server = AclServer::new();
    let address = format!("-http-addr={}", server.http().address);
    let token = format!("-token={MANAGEMENT_TOKEN}");
    run("agent", &["kv", "put", &address, &token, "own", "1"]).success();
    let inspected = run("agent", &["snapshot", "inspect", FILE]).success();
    assert!(inspected.contains("\n KVS "), "{inspected}");

    let output = run("agent", &["snapshot", "restore", &address, &token, FILE]);
    assert_eq!(output.code, Some(2), "a peering is left out: {output:?}");
    let output = output.stdout;
    assert!(output.starts_with("Restored snapshot\n"), "{output}");
    for told in ["is not among them", "  1 Peering: "] {
        assert!(output.contains(told), "{output}");
    }

    let get = |path: &str, token: &str| {
        let path = format!(
            "{path}{}token={token}",
            if path.contains('?') { '&' } else { '?' }
        );
        server.http().get(&path).expect("an answer")
    };
    // The configured management token stays valid after the restore.
    let own = get("/v1/kv/greeting", MANAGEMENT_TOKEN);
    assert_eq!(own.status, 200, "{}", own.text());
    let read = |path: &str| -> Value { get(path, OTHER_MANAGEMENT_TOKEN).json() };
    assert_eq!(get("/v1/kv/greeting?raw", READER).text(), "hello");
    assert_eq!(get("/v1/kv/own", READER).status, 404);
    let path = format!("/v1/kv/greeting?token={READER}");
    let denied = server.http().put(&path, "x").expect("an answer");
    assert_eq!(denied.status, 403, "{}", denied.text());
    let resolver = read("/v1/config/service-resolver/api");
    assert_eq!(resolver["ConnectTimeout"], "15s");
    assert_eq!(read("/v1/catalog/service/db")[0]["ServicePort"], 5432);

    // The CA signs with the key from the snapshot.
    let leaf = read("/v1/agent/connect/ca/leaf/web");
    let uri = leaf["ServiceURI"].as_str().expect("a URI");
    let roots = read("/v1/connect/ca/roots");
    let domain = roots["TrustDomain"].as_str().expect("a domain");
    assert!(uri.starts_with(&format!("spiffe://{domain}/")), "{uri}");

    eventually("the other cluster's server is gone", || {
        let nodes = read("/v1/catalog/nodes");
        let nodes = nodes.as_array().expect("a list");
        let mut names: Vec<_> = nodes.iter().map(|node| &node["Node"]).collect();
        names.sort_by_key(ToString::to_string);
        if names == ["A", "external-db"] {
            Ok(())
        } else {
            Err(format!("{names:?}"))
        }
    });
    // The session of the removed server has ended, while the session of the external node remains.
    let session = |key: &str| read(&format!("/v1/kv/locks/{key}"))[0]["Session"].clone();
    assert_eq!(session("leader"), Value::Null);
    assert_ne!(session("external"), Value::Null);
}
