//! Every kind of object can be written back as it was read, even after the objects that it links to have changed.

use serde_json::Value::Null;
use serde_json::{Value, json};

use super::{AclServer, MANAGEMENT_TOKEN};

/// Makes the body of a write from the response to a read.
type Body = fn(&Value) -> Value;

/// An object without the fields that each write changes.
fn content(value: &Value) -> Value {
    match value {
        Value::Array(rows) => rows.iter().map(content).collect(),
        Value::Object(fields) => fields
            .iter()
            .filter(|(key, _)| {
                !["ModifyIndex", "UpdatedAt", "LegacyUpdateTime", "Hash"].contains(&key.as_str())
            })
            .map(|(key, value)| (key.clone(), content(value)))
            .collect(),
        other => other.clone(),
    }
}

#[test]
fn every_kind_of_object_can_be_written_back_as_it_was_read() {
    let server = AclServer::new();
    let read = |path: &str| server.manage("GET", path, &Null);
    let create = |method: &str, path: &str, body: Value| {
        let made = server.manage(method, path, &body);
        let key = ["AccessorID", "ID", "Name"]
            .iter()
            .find_map(|key| made[key].as_str());
        format!("{path}/{}", key.expect("a key"))
    };
    let method = |name: &str, claims: Value| {
        let config = json!({"JWKSURL": "https://127.0.0.1:1", "ClaimMappings": claims});
        let body = json!({"Name": name, "Type": "jwt", "MaxTokenTTL": "90s", "Config": config});
        create("PUT", "acl/auth-method", body)
    };

    let [policy, role] =
        ["acl/policy", "acl/role"].map(|path| create("PUT", path, json!({"Name": "gone"})));
    method("changed", json!({"team": "team"}));
    let links = json!([{"Name": "gone"}]);
    let token = create(
        "PUT",
        "acl/token",
        json!({
            "Name": "t", "Policies": links, "Roles": links, "ExpirationTime": "2999-01-01T00:00:00.5Z",
            "TemplatedPolicies": [{"TemplateName": "builtin/node", "TemplateVariables": {"Name": "n"}}],
        }),
    );
    let intention =
        json!({"SourceName": "a", "DestinationName": "b", "Action": "allow", "Meta": {"k": "v"}});
    let rule = json!({"AuthMethod": "changed", "BindType": "service", "BindName": "${value.team}"});
    let builtin = "acl/policy/00000000-0000-0000-0000-000000000001";

    let in_place = [
        token.clone(),
        format!("{token}?expanded"),
        "acl/token/00000000-0000-0000-0000-000000000002".to_owned(),
        builtin.to_owned(),
        create(
            "PUT",
            "acl/policy",
            json!({"Name": "p", "Datacenters": ["dc1"]}),
        ),
        create("PUT", "acl/role", json!({"Name": "r", "Policies": links})),
        method("kept", json!({"Team": "team"})),
        create("PUT", "acl/binding-rule", rule),
        create("POST", "connect/intentions", intention),
        "connect/intentions/exact?source=a&destination=b".to_owned(),
        "connect/ca/configuration".to_owned(),
        "operator/autopilot/configuration".to_owned(),
    ];

    let query = create(
        "POST",
        "query",
        json!({"Name": "q", "Service": {"Service": "web"}}),
    );
    for entry in [
        json!({"Kind": "api-gateway", "Name": "g", "Listeners": [{"Name": "l", "Port": 80, "Protocol": "tcp"}]}),
        json!({"Kind": "tcp-route", "Name": "r", "Parents": [{"Name": "g"}], "Services": [{"Name": "web"}]}),
    ] {
        server.manage("PUT", "config", &entry);
    }
    let node = json!({"Node": "e", "Address": "127.0.0.9", "Service": {"Service": "web"}, "Check": {"Name": "c"}});
    server.manage("PUT", "catalog/register", &node);
    let others: [(&str, &str, Body); 4] = [
        (&query, &query, |read| read[0].clone()),
        ("config/tcp-route/r", "config", Value::clone),
        ("config/service-intentions/b", "config", Value::clone),
        ("health/service/web", "txn", |read| {
            json!([
                {"Node": {"Verb": "set", "Node": read[0]["Node"]}},
                {"Service": {"Verb": "set", "Node": "e", "Service": read[0]["Service"]}},
                {"Check": {"Verb": "set", "Check": read[0]["Checks"][0]}},
            ])
        }),
    ];

    tests::eventually("the CA exists", || {
        match server
            .send(MANAGEMENT_TOKEN, "GET", "connect/ca/configuration", &Null)
            .status
        {
            200 => Ok(()),
            status => Err(status),
        }
    });

    let cases = in_place
        .iter()
        .map(|path| (path.as_str(), path.as_str(), Value::clone as Body));
    let cases: Vec<_> = cases
        .chain(others)
        .map(|(from, to, body)| (from, to, body(&read(from))))
        .collect();
    let write_back = |cases: &[(&str, &str, Value)]| {
        for (from, to, body) in cases {
            let mut before = content(&read(from));
            server.manage("PUT", to, body);
            let after = content(&read(from));
            // The first write creates the row of the anonymous token.
            if before["CreateIndex"] == 0 {
                before["CreateIndex"] = after["CreateIndex"].clone();
            }
            assert_eq!(after, before, "{from}");
        }
    };
    write_back(&cases);

    for path in [policy.as_str(), &role, "config/api-gateway/g"] {
        server.manage("DELETE", path, &Null);
    }
    method("changed", json!({}));
    server.manage("PUT", &format!("{token}/clone"), &cases[0].2);
    // Skip the first case, so that the token is written only once: that write removes its dangling links, which cannot be added
    // again.
    write_back(&cases[1..]);

    for (path, field, value, wanted) in [
        (
            builtin,
            "Description",
            json!("ours"),
            "Changing the Description",
        ),
        (
            &token,
            "ExpirationTime",
            json!("2999-01-01T00:00:01Z"),
            "Cannot change",
        ),
        (
            &token,
            "Policies",
            cases[0].2["Policies"].clone(),
            "No such ACL policy",
        ),
    ] {
        let mut body = read(path);
        body[field] = value;
        let refusal = server.send(MANAGEMENT_TOKEN, "PUT", path, &body).text();
        assert!(refusal.contains(wanted), "{refusal}");
    }
}
