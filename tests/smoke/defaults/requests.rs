//! A mistyped request changes nothing.

use tests::Cluster;

#[test]
fn unknown_body_fields_are_refused_unless_they_are_empty() {
    let mut cluster = Cluster::new();
    let acl = "acl { enabled = true tokens { initial_management = \"root\" } }";
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", acl]);
    cluster["A"].wait_for_leader();
    let http = cluster["A"].http();
    cluster["A"].wait_for_token("root");

    // In `body`, `@` is replaced by the unknown field.
    let send = |request: &str, body: &str, value: &str| {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let body = body.replace('@', &format!(r#""ServiceScope": {value}"#));
        let reply = http.request(method, &format!("/v1/{path}?token=root"), body.as_bytes());
        let reply = reply.expect("an answer");
        (reply.status, reply.text().contains("\"ServiceScope\""))
    };

    #[rustfmt::skip]
    let requests = [
        ("PUT acl/policy", r#"{"Name": "p", @}"#),
        ("PUT acl/role", r#"{"Name": "r", @}"#),
        ("PUT acl/token", r#"{"ExpirationTTL": 3600000000000, @}"#),
        ("POST connect/intentions", r#"{"SourceName": "a", "DestinationName": "b", "Action": "deny", @}"#),
        ("PUT agent/service/register", r#"{"Name": "s", @}"#),
        ("PUT agent/check/register", r#"{"Name": "c", "TTL": "1h", @}"#),
        ("PUT agent/check/update/c", r#"{"Status": "passing", @}"#),
        ("PUT agent/token/agent", r#"{"Token": "root", @}"#),
        ("PUT agent/token/default", "{@}"),
        ("PUT catalog/register", r#"{"Node": "n", "Address": "a", @}"#),
        ("PUT session/create", r#"{"Node": "n", "Checks": [], @}"#),
        ("PUT catalog/deregister", r#"{"Node": "n", "CheckID": "c", @}"#),
        ("PUT catalog/deregister", r#"{"Node": "n", @}"#),
        ("PUT txn", r#"[{"KV": {"Verb": "delete-tree", @}}]"#),
        ("POST query", r#"{"Name": "q", "Service": {"Service": "s"}, @}"#),
    ];
    for (request, body) in requests {
        assert_eq!(
            send(request, body, r#"["dc2"]"#),
            (400, true),
            "{request} {body}"
        );
        assert_eq!(send(request, body, "[]"), (200, false), "{request} {body}");
    }

    // A policy for a datacenter with a stray space would deny nothing.
    let policy = |datacenter| format!(r#"{{"Name": "d", "Datacenters": ["{datacenter}"]}}"#);
    assert_eq!(send("PUT acl/policy", &policy("dc1 "), "").0, 400);
    assert_eq!(send("PUT acl/policy", &policy("dc1"), "").0, 200);

    let autopilot = "PUT operator/autopilot/configuration";
    assert_eq!(send(autopilot, "{@}", "false"), (400, true));
    assert_eq!(send(autopilot, "{@}", "null"), (200, false));
    let ca = r#"{"Provider": "consul", @}"#;
    assert_eq!(send("PUT connect/ca/configuration", ca, "1"), (400, true));
}
