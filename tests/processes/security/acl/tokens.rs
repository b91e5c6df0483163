//! Tokens, policies and roles: how they are created, and what they allow.

use std::fs;

use tests::run;

use super::{AclServer, MANAGEMENT_TOKEN, Token};

#[test]
fn acl_bootstrap_works_once_and_again_with_a_reset_file() {
    let server = AclServer::with("");
    let address = format!("-http-addr={}", server.http().address);
    let bootstrap = || run("agent", &["acl", "bootstrap", &address, "-format=json"]);
    let before = run("agent", &["kv", "get", &address, "-token=x", "a"]).failure();
    assert!(
        before.contains("ACL system must be bootstrapped"),
        "{before}"
    );
    let unknown_token = "-token=11111111-2222-3333-4444-555555555555";
    let first = run(
        "agent",
        &["acl", "bootstrap", &address, "-format=json", unknown_token],
    );
    let first = first.success();
    let first: serde_json::Value = serde_json::from_str(&first).expect("JSON");
    let secret = first["SecretID"].as_str().expect("a secret").to_owned();
    assert_eq!(first["ID"], first["SecretID"]);
    let token = format!("-token={secret}");
    run("agent", &["kv", "put", &address, &token, "a", "1"]).success();

    let again = bootstrap().failure();
    let index = again
        .split("(reset index: ")
        .nth(1)
        .and_then(|rest| rest.split(')').next())
        .unwrap_or_else(|| panic!("{again}"));
    assert!(again.contains("Permission denied: ACL bootstrap no longer allowed"));
    let file = server.cluster["A"].data.join("acl-bootstrap-reset");
    fs::write(&file, "1").expect("room");
    bootstrap().failure();
    fs::write(&file, index).expect("room");
    bootstrap().success();
    assert!(!file.exists(), "the file must be deleted after its use");
    bootstrap().failure();
    run("agent", &["kv", "get", &address, &token, "a"]).success();
}

#[test]
fn policies_roles_and_tokens_are_created_read_updated_and_deleted() {
    let server = AclServer::new();
    let rules = "-rules=key_prefix \"team/\" { policy = \"write\" }";
    let shown = server
        .cli(&[
            "acl",
            "policy",
            "create",
            "-name=team",
            "-description=of the team",
            rules,
        ])
        .success();
    assert!(shown.contains("Name:         team\n"), "{shown}");
    assert!(
        shown.ends_with("Rules:\nkey_prefix \"team/\" { policy = \"write\" }\n"),
        "{shown}"
    );

    let wrong = server
        .cli(&[
            "acl",
            "policy",
            "create",
            "-name=bad",
            "-rules=key \"a\" { policy = \"wrte\" }",
        ])
        .failure();
    assert!(wrong.contains("(at 1:20)"), "{wrong}");
    let taken = server
        .cli(&["acl", "policy", "create", "-name=TEAM"])
        .failure();
    assert!(
        taken.contains("A Policy with Name \"TEAM\" already exists"),
        "{taken}"
    );

    server
        .cli(&[
            "acl",
            "role",
            "create",
            "-name=dev",
            "-policy-name=team",
            "-service-identity=web:dc1",
        ])
        .success();
    let token =
        server.create_token(&["acl", "token", "create", "-role-name=dev", "-description=x"]);
    let http = server.http();
    let put = |key: &str| {
        let path = format!("/v1/kv/{key}?token={}", token.secret);
        http.put(&path, "1").expect("an answer").status
    };
    assert_eq!((put("team/a"), put("other")), (200, 403));
    let register = |name: &str| {
        let path = format!("/v1/agent/service/register?token={}", token.secret);
        let body = format!("{{\"Name\":\"{name}\"}}");
        http.put(&path, body).expect("an answer").status
    };
    assert_eq!((register("web"), register("db")), (200, 403));

    let address = format!("-http-addr={}", http.address);
    let own = format!("-token={}", token.secret);
    let output = run("agent", &["acl", "token", "read", &address, &own, "-self"]).success();
    assert!(
        output.contains(&format!("AccessorID:       {}\n", token.accessor)),
        "{output}"
    );
    assert!(output.contains("Roles:\n"), "{output}");

    // A change of a policy affects all tokens with that policy at once.
    server
        .cli(&[
            "acl",
            "policy",
            "update",
            "-name=team",
            "-rules=key_prefix \"team/\" { policy = \"read\" }",
        ])
        .success();
    assert_eq!(put("team/a"), 403);

    server
        .cli(&["acl", "policy", "delete", "-name=team"])
        .success();
    server
        .cli(&["acl", "role", "delete", "-name=dev"])
        .success();
    let left = server.json(&["acl", "token", "list"]);
    let left = left.as_array().expect("a list");
    let row = left
        .iter()
        .find(|row| row["AccessorID"] == token.accessor.as_str());
    assert!(row.expect("it is there").get("Roles").is_none(), "{left:?}");
    server.revoke(&token);
    assert_eq!(put("team/a"), 403);
}

#[test]
fn revoking_a_token_ends_its_blocking_query() {
    let server = AclServer::new();
    let token = server.token("reads", "key \"a\" { policy = \"read\" }");
    let http = server.http();
    http.put(&format!("/v1/kv/a?token={MANAGEMENT_TOKEN}"), "1")
        .expect("an answer");
    let path = format!("/v1/kv/a?token={}", token.secret);
    let index = http.get(&path).expect("an answer").index();
    let waiting = format!("{path}&index={index}&wait=5m");
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| http.request_within(tests::DEADLINE, "GET", &waiting, b""));
        // Revoking another token does not end the blocking query.
        let other = server.token("others", "key \"b\" { policy = \"read\" }");
        server.revoke(&other);
        assert!(!waiter.is_finished());
        server.revoke(&token);
        let ended = waiter.join().expect("no panic").expect("an answer");
        assert_eq!(
            (ended.status, ended.text().as_str()),
            (403, "ACL not found")
        );
    });
}

#[test]
fn services_are_registered_in_the_catalog_with_their_own_token() {
    let server = AclServer::with(&format!(
        "tokens {{ initial_management = \"{MANAGEMENT_TOKEN}\" agent = \"11111111-2222-3333-4444-555555555555\" }}"
    ));
    server
        .cli(&[
            "acl",
            "token",
            "create",
            "-accessor=99999999-2222-3333-4444-555555555555",
            "-secret=11111111-2222-3333-4444-555555555555",
            "-node-identity=A:dc1",
        ])
        .success();

    let token = server.token("web", "service \"web\" { policy = \"write\" }");
    let http = server.http();
    let path = format!("/v1/agent/service/register?token={}", token.secret);
    let reply = http.put(&path, r#"{"Name":"web"}"#).expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    tests::eventually("the catalog has it", || {
        let path = format!("/v1/catalog/service/web?token={MANAGEMENT_TOKEN}");
        let reply = http.get(&path).map_err(|error| error.to_string())?;
        if reply.text().contains("\"ServiceName\":\"web\"") {
            Ok(())
        } else {
            Err(reply.text())
        }
    });
    // The agent does not show the token of the service.
    let shown = http.get(&format!("/v1/agent/services?token={MANAGEMENT_TOKEN}"));
    assert!(!shown.expect("an answer").text().contains(&token.secret));
}

#[test]
fn a_token_from_set_agent_token_survives_a_restart() {
    let mut server = AclServer::with(&format!(
        "enable_token_persistence = true tokens {{ initial_management = \"{MANAGEMENT_TOKEN}\" }}"
    ));
    let token = server.token("reads", "key \"a\" { policy = \"read\" }");
    let http = server.http();
    http.put(&format!("/v1/kv/a?token={MANAGEMENT_TOKEN}"), "1")
        .expect("an answer");
    assert_eq!(http.get("/v1/kv/a").expect("an answer").status, 403);

    server.cli(&["acl", "set-agent-token"]).failure();
    let address = format!("-http-addr={}", http.address);
    let manager = format!("-token={MANAGEMENT_TOKEN}");
    run(
        "agent",
        &[
            "acl",
            "set-agent-token",
            &address,
            &manager,
            "default",
            &token.secret,
        ],
    )
    .success();
    assert_eq!(http.get("/v1/kv/a").expect("an answer").status, 200);

    let file = server.cluster.path("acl.hcl").display().to_string();
    server.cluster["A"].interrupt();
    server.cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
    tests::eventually("the token is still in use", || {
        let reply = http.get("/v1/kv/a").map_err(|error| error.to_string())?;
        match reply.status {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    });
}

#[test]
fn a_prepared_query_runs_with_the_token_that_it_names() {
    let mut server = AclServer::new();
    server.add_data();
    let http = server.http();
    let web = server.token(
        "web",
        "service \"web\" { policy = \"read\" } node_prefix \"\" { policy = \"read\" }",
    );
    tests::eventually("the catalog has it, passing", || {
        let path = format!("/v1/health/service/web?passing&token={MANAGEMENT_TOKEN}");
        let reply = http.get(&path).map_err(|error| error.to_string())?;
        match reply.text() {
            none if none == "[]" => Err(none),
            _ => Ok(()),
        }
    });

    for (name, token) in [("plain", ""), ("own", web.secret.as_str())] {
        let body =
            format!(r#"{{"Name":"{name}","Token":"{token}","Service":{{"Service":"web"}}}}"#);
        let path = format!("/v1/query?token={MANAGEMENT_TOKEN}");
        let reply = http.request("POST", &path, body.as_bytes());
        assert_eq!(reply.expect("an answer").status, 200);
    }
    let denying = server.token("denying", "key \"x\" { policy = \"read\" }");
    let found = |name: &str| {
        let path = format!("/v1/query/{name}/execute?token={}", denying.secret);
        let reply = http.get(&path).expect("an answer");
        assert!(!reply.text().contains(&web.secret));
        reply.json()["Nodes"].as_array().map_or(0, Vec::len)
    };
    assert_eq!((found("plain"), found("own")), (0, 1));

    // A caller who may not see the query's token can still write the query back as it was read.
    let writer = server.token("writer", "query \"own\" { policy = \"write\" }");
    let list = http.get(&format!("/v1/query?token={}", writer.secret));
    let query = list.expect("an answer").json()[0].clone();
    assert_eq!(query["Token"], "<hidden>");
    let id = query["ID"].as_str().expect("an id");
    let path = format!("/v1/query/{id}?token={}", writer.secret);
    let reply = http.put(&path, query.to_string()).expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(found("own"), 1);

    // A client agent never receives the query's token. A server executes the query with it.
    let file = server.cluster.path("client.hcl");
    fs::write(&file, "acl { enabled = true default_policy = \"deny\" }").expect("room");
    let file = file.display().to_string();
    let address = server.cluster.address("A");
    server.cluster["B"].start(&["-config-file", &file, "-retry-join", &address]);
    server.cluster["B"].wait_until_up();
    let on_client = |token: &Token| {
        let path = format!("/v1/query/own/execute?token={}", token.secret);
        server.cluster["B"].http().get(&path).expect("an answer")
    };
    tests::eventually("the client finds the instance", || {
        let reply = on_client(&web);
        match reply.status {
            200 if reply.json()["Nodes"][0]["Service"]["Service"] == "web" => Ok(()),
            _ => Err(reply.text()),
        }
    });
    let reply = on_client(&denying);
    assert_eq!(reply.json()["Nodes"][0]["Service"]["Service"], "web");
    assert!(!reply.text().contains(&web.secret));
}

#[test]
fn a_query_without_a_name_is_visible_to_anyone_who_knows_its_id() {
    let server = AclServer::new();
    let http = server.http();
    let create = |body: &str| {
        let path = format!("/v1/query?token={MANAGEMENT_TOKEN}");
        let reply = http.request("POST", &path, body.as_bytes());
        let reply = reply.expect("an answer").json();
        reply["ID"].as_str().expect("an id").to_owned()
    };
    let session = tests::eventually("a session of the node", || {
        let path = format!("/v1/session/create?token={MANAGEMENT_TOKEN}");
        let reply = http.put(&path, r#"{"Node":"A"}"#).expect("an answer");
        match reply.status {
            200 => Ok(reply.json()["ID"].as_str().expect("an id").to_owned()),
            _ => Err(reply.text()),
        }
    });

    let nameless = |service: &str| {
        format!(
            r#"{{"Session":"{session}","Token":"a-secret","Service":{{"Service":"{service}"}}}}"#
        )
    };
    let body = nameless("db");
    let nameless = create(&nameless("web"));
    let named = create(r#"{"Name":"q","Service":{"Service":"web"}}"#);
    let all = create(
        r#"{"Name":"","Template":{"Type":"name_prefix_match"},"Service":{"Service":"web"}}"#,
    );

    let other = server.token("other", "query \"other\" { policy = \"write\" }");
    for token in ["", other.secret.as_str()] {
        let get = |id: &str| {
            let reply = http.get(&format!("/v1/query/{id}?token={token}"));
            reply.expect("an answer")
        };
        let shown = get(&nameless);
        assert_eq!(shown.status, 200, "{}", shown.text());
        assert_eq!(shown.json()[0]["ID"], nameless.as_str());
        assert_eq!(shown.json()[0]["Token"], "<hidden>");
        assert_eq!(shown.header("x-consul-results-filtered-by-acls"), None);
        for id in [&named, &all] {
            let denied = get(id);
            assert_eq!(
                (denied.status, denied.text().as_str()),
                (403, "Permission denied")
            );
        }
        let unknown = get("6e2ee0a5-0f4d-4b3b-8f0e-9f6d5b4c3a21");
        assert_eq!(unknown.status, 404, "{}", unknown.text());
        let list = http.get(&format!("/v1/query?token={token}"));
        assert_eq!(list.expect("an answer").text(), "[]");
        // Anyone who knows the ID may also replace the query.
        let path = format!("/v1/query/{nameless}?token={token}");
        assert_eq!(http.put(&path, &body).expect("an answer").status, 200);
        assert_eq!(get(&nameless).json()[0]["Service"]["Service"], "db");
    }

    let manager = http.get(&format!("/v1/query?token={MANAGEMENT_TOKEN}"));
    let manager = manager.expect("an answer").json();
    assert_eq!(manager.as_array().map(Vec::len), Some(3), "{manager}");
}
