//! Tests which kinds of names are case-sensitive in the store, ACLs, DNS, history and intentions.

use hickory_proto::rr::RecordType;
use serde_json::Value::Null;
use serde_json::json;
use tests::{Cluster, eventually, resolve};

use super::{AclServer, MANAGEMENT_TOKEN};

#[test]
fn each_kind_of_name_has_consistent_case_sensitivity() {
    let mut cluster = Cluster::new();
    cluster["A"].set_common_flags(&["-hcl=history { enabled = true }"]);
    let tokens = format!(
        r#"tokens {{ initial_management = "{MANAGEMENT_TOKEN}" dns = "{MANAGEMENT_TOKEN}" }}"#
    );
    let server = AclServer::start(cluster, &tokens);
    let history = "history/config/service-defaults/WEB";
    eventually("the history is on", || {
        match server.send(MANAGEMENT_TOKEN, "GET", history, &Null).status {
            200 => Ok(()),
            status => Err(status),
        }
    });

    let method =
        |name| json!({"Name": name, "Type": "jwt", "Config": {"JWKSURL": "https://127.0.0.1:1"}});
    let entry = |name| json!({"Kind": "service-defaults", "Name": name});
    for (path, body) in [
        (
            "catalog/register",
            json!({"Node": "Web", "Address": "127.0.0.9", "Service": {"Service": "Web"}}),
        ),
        ("config", entry("Web")),
        (
            "connect/intentions/exact?source=App&destination=Web",
            json!({"Action": "deny"}),
        ),
        (
            "connect/intentions/exact?source=App&destination=web",
            json!({"Action": "allow"}),
        ),
        ("kv/Web", json!(1)),
        ("acl/policy", json!({"Name": "Web"})),
        ("acl/role", json!({"Name": "Web"})),
        ("acl/auth-method", method("Web")),
        ("acl/auth-method", method("WEB")),
        (
            "acl/binding-rule",
            json!({"AuthMethod": "web", "BindType": "role", "BindName": "r"}),
        ),
    ] {
        server.manage("PUT", path, &body);
    }
    server.manage(
        "POST",
        "query",
        &json!({"Name": "Web", "Service": {"Service": "wEB"}}),
    );

    for (path, is_found) in [
        ("catalog/node/WEB", true),
        ("health/service/WEB", true),
        ("query/WEB/execute", true),
        ("config/service-defaults/WEB", true),
        (history, true),
        ("connect/intentions/exact?source=App&destination=WEB", true),
        ("connect/intentions/match?by=destination&name=WEB", true),
        ("acl/policy/name/WEB", true),
        ("acl/role/name/WEB", true),
        ("acl/auth-method/WEB", true),
        ("acl/binding-rules?authmethod=WEB", true),
        ("connect/intentions/exact?source=APP&destination=Web", false),
        ("kv/WEB", false),
        ("history/kv/WEB", false),
    ] {
        let text = server.send(MANAGEMENT_TOKEN, "GET", path, &Null).text();
        assert_eq!(text.contains("\"Web\""), is_found, "{path}: {text}");
    }
    for (source, is_allowed) in [("App", true), ("APP", false)] {
        let path = format!("connect/intentions/check?source={source}&destination=WEB");
        assert_eq!(server.manage("GET", &path, &Null)["Allowed"], is_allowed);
    }
    for kind in ["node", "service", "query"] {
        let found = resolve(
            &server.cluster["A"],
            &format!("WEB.{kind}.consul."),
            RecordType::A,
        );
        assert_eq!(found.answers.len(), 1, "{kind}");
    }
    server.manage("DELETE", "acl/auth-method/web", &Null);
    assert_eq!(server.manage("GET", "acl/auth-methods", &Null), json!([]));

    // A rule that grants access matches only its exact spelling. A rule that restricts access matches every spelling of the same
    // object.
    for (resource, ignores_case) in [
        ("service", true),
        ("node", true),
        ("session", true),
        ("query", true),
        ("key", false),
        ("event", false),
    ] {
        for (spelling, other) in [("ab", "aB"), ("aB", "ab")] {
            let rules = format!(
                r#"{resource}_prefix "a" {{ policy = "write" }} {resource} "{spelling}" {{ policy = "read" }}"#
            );
            let policy =
                json!({"Name": format!("{resource}-{}", spelling == "ab"), "Rules": rules});
            let policy = server.manage("PUT", "acl/policy", &policy);
            let token = server.manage(
                "PUT",
                "acl/token",
                &json!({"Policies": [{"ID": policy["ID"]}]}),
            );
            let asked = ["aC", "Ac", other]
                .map(|name| json!({"Resource": resource, "Segment": name, "Access": "write"}));
            let secret = token["SecretID"].as_str().expect("a text");
            let found = server
                .send(secret, "POST", "internal/acl/authorize", &json!(asked))
                .json();
            assert_eq!(
                [0, 1, 2].map(|at| found[at]["Allow"] == true),
                [true, false, !ignores_case],
                "{rules}"
            );
        }
    }

    // Permissions for a config entry and its history are checked against the stored spelling.
    for (policy, name, status) in [("other", "web", 403), ("owner", "Web", 200)] {
        let token = server.token(
            policy,
            &format!(r#"service "{name}" {{ policy = "write" intentions = "write" }}"#),
        );
        let send = |method, path, body| server.send(&token.secret, method, path, &body);
        assert_eq!(
            send("GET", history, Null).text().contains("\"Web\""),
            status == 200
        );
        assert_eq!(send("PUT", "config", entry(name)).status, status);
        assert_eq!(send("DELETE", history, Null).status, status);
        let intention = format!("connect/intentions/exact?source=App&destination={name}");
        assert_eq!(
            server
                .send(&token.secret, "DELETE", &intention, &Null)
                .status,
            status
        );
    }

    let exact = server.token(
        "exact",
        r#"service "Web" { policy = "write" } service "web" { policy = "deny" }"#,
    );
    assert_eq!(
        server
            .send(&exact.secret, "PUT", "config", &entry("Web"))
            .status,
        200
    );
}
