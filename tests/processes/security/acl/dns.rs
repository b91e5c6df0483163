//! DNS answers with the permissions of the agent's DNS token.

use hickory_proto::rr::RecordType;
use serde_json::json;

use super::{AclServer, MANAGEMENT_TOKEN, cluster_with_acls, request};

const DNS_TOKEN: &str = "11111111-2222-3333-4444-555555555555";

/// The IPv4 addresses that the agent's DNS has for a name, sorted.
fn resolve(server: &AclServer, name: &str) -> Vec<String> {
    let answer = tests::resolve(&server.cluster["A"], name, RecordType::A);
    let mut found: Vec<_> = answer.answers.iter().map(|r| r.data.to_string()).collect();
    found.sort();
    found
}

#[test]
fn dns_answers_follow_the_permissions_of_the_dns_token() {
    let server = AclServer::with(&format!(
        "tokens {{ initial_management = \"{MANAGEMENT_TOKEN}\" agent = \"{MANAGEMENT_TOKEN}\" dns = \"{DNS_TOKEN}\" }}"
    ));
    for n in 1..=2 {
        let path = format!("/v1/catalog/register?token={MANAGEMENT_TOKEN}");
        let body = json!({"Node": format!("n{n}"), "Address": format!("10.0.0.{n}"), "Service": {"Service": "web"}});
        let reply = server.http().put(&path, body.to_string());
        assert_eq!(reply.expect("an answer").status, 200);
    }

    let set_rules = |verb: &str, nodes: &str| {
        let rules = format!("-rules=service_prefix \"\" {{ policy = \"read\" }} {nodes}");
        server
            .cli(&["acl", "policy", verb, "-name=dns", &rules])
            .success();
    };
    let one_node = "node \"n1\" { policy = \"read\" }";
    let all = "node_prefix \"\" { policy = \"read\" }";
    set_rules("create", one_node);
    let secret = format!("-secret={DNS_TOKEN}");
    server
        .cli(&["acl", "token", "create", &secret, "-policy-name=dns"])
        .success();

    for (nodes, wanted) in [
        (one_node, &["10.0.0.1"][..]),
        (all, &["10.0.0.1", "10.0.0.2"]),
        (one_node, &["10.0.0.1"]),
    ] {
        set_rules("update", nodes);
        // The second answer may come from the cache.
        for _ in 0..2 {
            assert_eq!(resolve(&server, "web.service.consul."), wanted, "{nodes}");
        }
    }
}

#[test]
fn every_agent_executes_a_prepared_query_with_its_token() {
    let cluster = cluster_with_acls();
    let write = |method: &str, path: &str, body: serde_json::Value| {
        let path = format!("/v1/{path}?token={MANAGEMENT_TOKEN}");
        let reply = request(&cluster, "A", method, &path, &body.to_string());
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    for tag in ["a", "b"] {
        let service = json!({"Service": "web", "Tags": [tag]});
        write(
            "PUT",
            "catalog/register",
            json!({"Node": format!("node-{tag}"), "Address": "127.1.0.1", "Service": service}),
        );
    }
    let service = json!({"Service": "web", "Tags": ["a"]});
    write(
        "POST",
        "query",
        json!({"Name": "q", "Token": MANAGEMENT_TOKEN, "Service": service}),
    );

    // Only the query's token may find the node with the client's address.
    let own = json!({"Node": "node-own", "Address": "127.0.0.1", "Service": {"Service": "web"}});
    write("PUT", "catalog/register", own);
    let service = json!({"Service": "web", "Near": "_ip"});
    write(
        "POST",
        "query",
        json!({"Name": "near", "Token": MANAGEMENT_TOKEN, "Service": service}),
    );

    for name in ["A", "B", "C", "D"] {
        for _ in 0..8 {
            let text = request(&cluster, name, "GET", "/v1/query/near/execute?limit=1", "").text();
            assert!(text.contains("node-own"), "{name}: {text}");
        }
        for mode in ["", "stale", "cached"] {
            tests::eventually(&format!("{name} finds one with ?{mode}"), || {
                let text = cluster[name]
                    .get(&format!("/v1/query/q/execute?{mode}"))
                    .text();
                (text.contains("node-a") && !text.contains("node-b"))
                    .then_some(())
                    .ok_or(text)
            });
        }
        let answer = tests::resolve(&cluster[name], "q.query.consul.", RecordType::A);
        assert_eq!(answer.answers.len(), 1, "{name}");
    }
}
