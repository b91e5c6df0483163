//! Logins with auth methods: tokens for bearers of a JWT or of a Kubernetes service account token.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};
use tests::{Cluster, Http, Reply};

use super::{AclServer, MANAGEMENT_TOKEN, cluster_with_acls, follower, request};

mod grpc;
mod https_server;
pub(crate) mod issuer;
mod jwks;
mod kubernetes;
mod oidc;
mod renew;

use issuer::{Issuer, now};

/// The body of a login.
fn body(method: &str, bearer: &str) -> String {
    json!({ "AuthMethod": method, "BearerToken": bearer, "Meta": { "pod": "a/b" } }).to_string()
}

pub(crate) fn log_in(http: &Http, method: &str, bearer: &str) -> Reply {
    let reply = http.request("POST", "/v1/acl/login", body(method, bearer).as_bytes());
    reply.expect("an answer")
}

pub(crate) fn log_out(http: &Http, token: &str) -> Reply {
    let path = format!("/v1/acl/logout?token={token}");
    http.request("POST", &path, b"").expect("an answer")
}

/// Writes an auth method, with `more` fields.
fn put_method(http: &Http, name: &str, kind: &str, config: &Value, more: &Value) -> Reply {
    let mut body = json!({ "Name": name, "Type": kind, "Config": config });
    let fields = body.as_object_mut().expect("an object");
    fields.extend(more.as_object().expect("an object").clone());
    let path = format!("/v1/acl/auth-method?token={MANAGEMENT_TOKEN}");
    http.put(&path, body.to_string()).expect("an answer")
}

/// Writes a binding rule.
fn put_rule(http: &Http, method: &str, selector: &str, kind: &str, name: &str) -> Reply {
    let body = json!({
        "AuthMethod": method, "Selector": selector, "BindType": kind, "BindName": name,
    });
    let path = format!("/v1/acl/binding-rule?token={MANAGEMENT_TOKEN}");
    http.put(&path, body.to_string()).expect("an answer")
}

fn assert_ok(reply: &Reply) {
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Creates the auth method `ci` for tokens of this issuer, with a rule that binds them to the service of their team.
pub(crate) fn create_jwt_method(http: &Http, issuer: &Issuer, more: &Value) {
    let config = json!({
        "JWTValidationPubKeys": [Issuer::new("old").pem(), issuer.pem()],
        "JWTSupportedAlgs": ["ES256"],
        "BoundIssuer": "corp",
        "BoundAudiences": ["consul"],
        "ClaimMappings": { "team": "team" },
        "ListClaimMappings": { "groups": "groups" },
    });
    assert_ok(&put_method(http, "ci", "jwt", &config, more));
    let selector = "\"dev\" in list.groups and value.team != nobody";
    assert_ok(&put_rule(http, "ci", selector, "service", "${value.team}"));
}

/// The number of ACL tokens.
fn count_tokens(http: &Http) -> usize {
    let reply = http.get(&format!("/v1/acl/tokens?token={MANAGEMENT_TOKEN}"));
    let list = reply.expect("an answer").json();
    list.as_array().expect("a list").len()
}

/// Registers a service with a token, and returns the status.
fn register(http: &Http, service: &str, token: &str) -> u16 {
    let path = format!("/v1/agent/service/register?token={token}");
    let body = json!({ "Name": service }).to_string();
    http.put(&path, body).expect("an answer").status
}

/// The secret of the token in a successful answer.
pub(crate) fn secret(reply: &Reply) -> String {
    assert_ok(reply);
    let secret = reply.json()["SecretID"].clone();
    secret.as_str().expect("a secret").to_owned()
}

#[test]
fn logins_work_through_leader_follower_and_client() {
    let cluster = cluster_with_acls();
    let issuer = Issuer::new("a");
    create_jwt_method(&cluster["A"].http(), &issuer, &json!({}));
    let agents = [leader(&cluster), follower(&cluster), "D"];
    for (agent, team) in agents.into_iter().zip(["Web", "db", "shop"]) {
        let http = cluster[agent].http();
        let reply = log_in(&http, "ci", &issuer.bearer(team, &json!({})));
        let token = secret(&reply);
        let service = team.to_lowercase();
        let shown = reply.json();
        assert_eq!(
            shown["ServiceIdentities"],
            json!([{ "ServiceName": service }])
        );
        assert_eq!(
            (&shown["Local"], &shown["AuthMethod"]),
            (&json!(true), &json!("ci"))
        );
        assert_eq!(
            shown["Description"],
            r#"token created via login: {"pod":"a/b"}"#
        );
        assert_eq!(shown.get("ExpirationTime"), None);
        // A follower may apply the new token a moment later.
        tests::eventually(
            "the token is valid on the agent of the login",
            || match register(&http, &service, &token) {
                200 => Ok(()),
                status => Err(status),
            },
        );
        assert_eq!(register(&http, "other", &token), 403);
        let own = request(
            &cluster,
            agent,
            "GET",
            &format!("/v1/acl/token/self?token={token}"),
            "",
        );
        assert_eq!(own.json()["AccessorID"], shown["AccessorID"]);

        let ended = log_out(&http, &token);
        assert_eq!((ended.status, ended.text().as_str()), (200, "true"));
        tests::eventually("the token is deleted", || {
            match register(&http, &service, &token) {
                403 => Ok(()),
                status => Err(status),
            }
        });
        let again = log_out(&http, &token);
        assert_eq!(
            (again.status, again.text().as_str()),
            (403, "ACL not found")
        );
    }
}

fn leader(cluster: &Cluster) -> &'static str {
    let reply = request(cluster, "A", "GET", "/v1/status/leader", "");
    let leads = |name: &&str| reply.text().contains(&cluster.address(name));
    let found = tests::SERVERS.into_iter().find(|name| leads(name));
    found.expect("a leader")
}

#[test]
fn invalid_bearer_tokens_are_refused_with_a_reason() {
    let server = AclServer::new();
    let http = server.http();
    let issuer = Issuer::new("a");
    create_jwt_method(&http, &issuer, &json!({}));

    let before = count_tokens(&http);
    let bearer = |more: Value| issuer.bearer("web", &more);
    let good = bearer(json!({}));
    let (message, signature) = good.rsplit_once('.').expect("three parts");
    let other = bearer(json!({ "team": "admin" }));
    let (tampered, _) = other.rsplit_once('.').expect("three parts");
    let head = message.split('.').next().expect("a head");
    let unsigned = format!("eyJhbGciOiJub25lIn0{}.", &message[head.len()..]);

    for (sent, why) in [
        (bearer(json!({ "exp": now() - 3600 })), "it expired 36"),
        (bearer(json!({ "nbf": now() + 3600 })), "is not valid until"),
        (
            bearer(json!({ "exp": "never" })),
            "\"exp\" is not a timestamp",
        ),
        (bearer(json!({ "iss": "evil" })), "issuer is \"evil\""),
        (bearer(json!({ "aud": "vault" })), "audience is [\"vault\"]"),
        (bearer(json!({ "team": {} })), "token's claim \"team\""),
        (
            bearer(json!({ "team": "a b" })),
            "\"a b\" is not a valid service name",
        ),
        (format!("{tampered}.{signature}"), "not signed by a key"),
        (
            Issuer::new("a").bearer("web", &json!({})),
            "not signed by a key",
        ),
        (
            unsigned,
            "the token is signed with \"none\", but the auth method only accepts ES256",
        ),
        ("garbage".to_owned(), "is not a JWT"),
        (String::new(), "is not a JWT"),
    ] {
        let reply = log_in(&http, "ci", &sent);
        let text = reply.text();
        assert_eq!(reply.status, 403, "{text}");
        let begin = "Permission denied: auth method \"ci\" rejected the bearer token: ";
        assert!(text.starts_with(begin) && text.contains(why), "{text}");
        assert!(sent.is_empty() || !text.contains(&sent), "{text}");
    }

    // Without a matching binding rule, the response is the same as Consul's.
    for more in [json!({ "team": "nobody" }), json!({ "groups": ["ops"] })] {
        let reply = log_in(&http, "ci", &bearer(more));
        assert_eq!(
            (reply.status, reply.text().as_str()),
            (403, "Permission denied")
        );
    }
    server.cluster["A"].wait_for_line("login refused: auth_method=ci error=no binding rule");
    let none = log_in(&http, "none", &good);
    let wanted = "ACL not found: auth method \"none\" not found";
    assert_eq!((none.status, none.text().as_str()), (403, wanted));
    let long = log_in(&http, "ci", &"x".repeat(70_000));
    assert_eq!(long.status, 400, "{}", long.text());
    assert_eq!(count_tokens(&http), before);

    // A login ignores an invalid token.
    let path = "/v1/acl/login?token=wrong";
    let reply = http.request("POST", path, body("ci", &good).as_bytes());
    assert_ok(&reply.expect("an answer"));
    assert_eq!(count_tokens(&http), before + 1);
}

#[test]
fn logout_deletes_only_tokens_that_were_created_by_a_login() {
    let server = AclServer::new();
    let http = server.http();
    let created = server.token("created", "key \"a\" { policy = \"read\" }");
    let denied = log_out(&http, &created.secret);
    let wanted = "Permission denied: token wasn't created via login";
    assert_eq!((denied.status, denied.text().as_str()), (403, wanted));
    let manager = log_out(&http, MANAGEMENT_TOKEN);
    assert_eq!((manager.status, manager.text().as_str()), (403, wanted));
    for (token, status, text) in [
        ("", 401, "Supplied token does not exist"),
        ("wrong", 403, "ACL not found"),
    ] {
        let reply = log_out(&http, token);
        assert_eq!((reply.status, reply.text().as_str()), (status, text));
    }
    let path = format!("/v1/acl/token/self?token={}", created.secret);
    assert_eq!(http.get(&path).expect("an answer").status, 200);
}

#[test]
fn deleting_a_method_deletes_its_tokens_and_ends_their_blocking_queries() {
    let server = AclServer::new();
    let http = server.http();
    let issuer = Issuer::new("a");
    create_jwt_method(&http, &issuer, &json!({}));
    let other = Issuer::new("b");
    let config = json!({ "JWTValidationPubKeys": [other.pem()], "BoundAudiences": ["consul"] });
    assert_ok(&put_method(&http, "other", "jwt", &config, &json!({})));
    assert_ok(&put_rule(&http, "other", "", "service", "other"));
    let token = secret(&log_in(&http, "ci", &issuer.bearer("web", &json!({}))));
    let kept = secret(&log_in(&http, "other", &other.bearer("x", &json!({}))));

    let path = format!("/v1/health/service/web?token={token}");
    let index = http.get(&path).expect("an answer").index();
    let waiting = format!("{path}&index={index}&wait=5m");
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| http.request_within(tests::DEADLINE, "GET", &waiting, b""));
        let path = format!("/v1/acl/auth-method/ci?token={MANAGEMENT_TOKEN}");
        assert_ok(&http.delete(&path).expect("an answer"));
        let ended = waiter.join().expect("no panic").expect("an answer");
        assert_eq!(
            (ended.status, ended.text().as_str()),
            (403, "ACL not found")
        );
    });

    assert_eq!(register(&http, "web", &token), 403);
    assert_eq!(register(&http, "other", &kept), 200);
    let rules = http.get(&format!("/v1/acl/binding-rules?token={MANAGEMENT_TOKEN}"));
    let rules = rules.expect("an answer").json();
    assert_eq!(rules.as_array().map(Vec::len), Some(1), "{rules}");
    // A new method of the same name does not restore the tokens.
    create_jwt_method(&http, &issuer, &json!({}));
    assert_eq!(register(&http, "web", &token), 403);
}

#[test]
fn a_login_token_has_the_permissions_of_all_matching_rules_and_expires() {
    let server = AclServer::new();
    let http = server.http();
    let issuer = Issuer::new("a");
    // The TTL is in nanoseconds, as Go serializes a duration.
    let more = json!({ "MaxTokenTTL": 90_000_000_000_u64, "TokenLocality": "global" });
    create_jwt_method(&http, &issuer, &more);
    let method = http.get(&format!("/v1/acl/auth-method/ci?token={MANAGEMENT_TOKEN}"));
    assert_eq!(method.expect("an answer").json()["MaxTokenTTL"], "1m30s");

    server.token("team", "key_prefix \"team/\" { policy = \"write\" }");
    let role = ["acl", "role", "create", "-name=dev", "-policy-name=team"];
    server.cli(&role).success();
    assert_ok(&put_rule(&http, "ci", "value.team == web", "role", "dev"));
    assert_ok(&put_rule(&http, "ci", "", "policy", "team"));
    assert_ok(&put_rule(&http, "ci", "", "role", "gone"));
    assert_ok(&put_rule(&http, "ci", "", "node", "n-${value.team}"));
    let body = json!({
        "AuthMethod": "ci", "BindType": "templated-policy", "BindName": "builtin/service",
        "BindVars": { "Name": "t-${value.team}" },
    });
    let path = format!("/v1/acl/binding-rule?token={MANAGEMENT_TOKEN}");
    assert_ok(&http.put(&path, body.to_string()).expect("an answer"));

    let reply = log_in(&http, "ci", &issuer.bearer("web", &json!({})));
    let token = secret(&reply);
    let shown = reply.json();
    assert_eq!(shown["Name"], "jwt-ci");
    assert_eq!(shown["Roles"][0]["Name"], "dev");
    assert_eq!(shown["Roles"].as_array().map(Vec::len), Some(1));
    assert_eq!(shown["Policies"][0]["Name"], "team");
    let node = json!([{ "NodeName": "n-web", "Datacenter": "dc1" }]);
    assert_eq!(shown["NodeIdentities"], node);
    let templated = &shown["TemplatedPolicies"][0];
    assert_eq!(templated["TemplateVariables"]["name"], "t-web");
    assert_eq!(shown["Local"], false);
    let time = |key: &str| shown[key].as_str().expect("a time").to_owned();
    assert!(time("ExpirationTime") > time("CreateTime"), "{shown}");
    for service in ["web", "t-web"] {
        assert_eq!(register(&http, service, &token), 200, "{service}");
    }

    let put = |key: &str| {
        let path = format!("/v1/kv/{key}?token={token}");
        http.put(&path, "1").expect("an answer").status
    };
    assert_eq!((put("team/a"), put("a")), (200, 403));
    let listed = http.get(&format!(
        "/v1/acl/tokens?authmethod=ci&token={MANAGEMENT_TOKEN}"
    ));
    let listed = listed.expect("an answer").json();
    assert_eq!(listed[0]["AccessorID"], shown["AccessorID"]);

    // A login token cannot be cloned, because the clone would not expire.
    let accessor = shown["AccessorID"].as_str().expect("an accessor");
    let path = format!("/v1/acl/token/{accessor}/clone?token={MANAGEMENT_TOKEN}");
    let twin = http.put(&path, "{}").expect("an answer");
    assert_eq!(twin.status, 400, "{}", twin.text());
}

#[test]
fn invalid_methods_and_rules_are_refused() {
    let server = AclServer::new();
    let http = server.http();
    let issuer = Issuer::new("a");
    for (kind, config, more, why) in [
        ("jwt", json!({}), json!({}), "exactly one of"),
        (
            "jwt",
            json!({ "JWTValidationPubKeys": ["x"] }),
            json!({}),
            "Config.JWTValidationPubKeys contains a key that cannot be used",
        ),
        (
            "jwt",
            json!({ "JWTValidationPubKeys": [issuer.pem()], "JWKSURL": "https://x" }),
            json!({}),
            "exactly one of",
        ),
        (
            "jwt",
            json!({ "JWKSURL": "https://x", "Audiences": ["x"] }),
            json!({}),
            "Config.Audiences is not a valid setting for an auth method of type \"jwt\"",
        ),
        (
            "jwt",
            json!({ "JWKSURL": "https://x" }),
            json!({ "MaxTokenTTL": "5s" }),
            "MaxTokenTTL",
        ),
        ("oidc", json!({}), json!({}), "requires MaxTokenTTL"),
        (
            "oidc",
            json!({}),
            json!({ "MaxTokenTTL": "8h" }),
            "OIDCDiscoveryURL is required",
        ),
        (
            "jwt",
            json!({ "JWKSURL": "https://x" }),
            json!({ "TokenNameFormat": "${value.nope}" }),
            "unknown variable value.nope",
        ),
    ] {
        let reply = put_method(&http, "bad", kind, &config, &more);
        let text = reply.text();
        assert_eq!(reply.status, 500, "{text}");
        assert!(
            text.starts_with("Invalid Auth Method: ") && text.contains(why),
            "{text}"
        );
    }
    create_jwt_method(&http, &issuer, &json!({}));
    for (kind, name) in [
        ("service", "${value.nope}"),
        ("role", "a${"),
        ("policy", "a b"),
    ] {
        let reply = put_rule(&http, "ci", "", kind, name);
        let text = reply.text();
        assert!(text.starts_with("Invalid Binding Rule: "), "{name}: {text}");
    }
    let methods = http.get(&format!("/v1/acl/auth-methods?token={MANAGEMENT_TOKEN}"));
    let methods = methods.expect("an answer").json();
    assert_eq!(methods.as_array().map(Vec::len), Some(1), "{methods}");
}

#[test]
fn login_writes_a_token_to_a_file_and_logout_deletes_it() {
    let server = AclServer::new();
    let http = server.http();
    let issuer = Issuer::new("a");
    create_jwt_method(&http, &issuer, &json!({}));
    let address = format!("-http-addr={}", http.address);
    let bearer = server.cluster.path("bearer");
    let sink = server.cluster.path("new/sink");
    let with_line_end = issuer.bearer("web", &json!({})) + "\n";
    assert_eq!(log_in(&http, "ci", &with_line_end).status, 200);
    fs::write(&bearer, with_line_end).expect("room");
    let from = format!("-bearer-token-file={}", bearer.display());
    let to = format!("-token-sink-file={}", sink.display());
    let login = |method: &str, more: &[&str]| {
        let words = ["login", &address, method, &from, &to];
        tests::run("agent", &[words.as_slice(), more].concat())
    };

    let output = login("-method=none", &[]).failure();
    assert!(
        output.contains("Error logging in: Unexpected response code: 403 (ACL not found: auth method \"none\" not found)"),
        "{output}"
    );
    assert!(!sink.exists());

    let output = login("-method=ci", &["-meta", "host=a", "-meta", "pod=b"]).success();
    assert_eq!(output, "");
    let mode = fs::metadata(&sink).expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let token = fs::read_to_string(&sink).expect("a token");
    assert_eq!(register(&http, "web", &token), 200);
    let own = http.get(&format!("/v1/acl/token/self?token={token}"));
    assert_eq!(
        own.expect("an answer").json()["Description"],
        r#"token created via login: {"host":"a","pod":"b"}"#
    );

    let file = format!("-token-file={}", sink.display());
    let logout = |token: &str| tests::run("agent", &["logout", &address, token]);
    assert_eq!(logout(&file).success(), "");
    assert_eq!(register(&http, "web", &token), 403);
    let output = logout(&format!("-token={MANAGEMENT_TOKEN}")).failure();
    assert!(
        output.contains("Error destroying token: Unexpected response code: 403 (Permission denied: token wasn't created via login)"),
        "{output}"
    );
}
