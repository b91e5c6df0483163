//! ACL replication: a secondary datacenter copies policies, roles and tokens from the primary one.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use tests::{Cluster, Connection, Http, Reply, eventually, watch_until};

use super::MANAGEMENT_TOKEN;
use super::login::issuer::Issuer;
use super::login::{create_jwt_method, log_in, log_out, secret};

/// Management token of the secondary datacenter before the replication starts.
const OLD_TOKEN: &str = "77777777-1f0e-49f1-8d0f-6a7b9c3e4d21";

/// A primary datacenter `dc1`, and `dc2`, which replicates its ACLs.
struct Datacenters {
    dc1: Cluster,
    dc2: Cluster,
}

/// Starts a server (A) or a client (D) with these settings in the `acl` block.
fn start(cluster: &mut Cluster, name: &str, datacenter: &str, acl: &str) {
    let file = cluster.path(&format!("{name}.hcl"));
    let text = format!(
        "datacenter = \"{datacenter}\"\nprimary_datacenter = \"dc1\"\n\
         acl {{ enabled = true default_policy = \"deny\" {acl} }}"
    );
    fs::write(&file, text).expect("room");
    let file = file.display().to_string();
    let first = cluster.address("A");
    let flags: &[&str] = match name {
        "A" => &["-server", "-bootstrap"],
        _ => &["-retry-join", &first, "-retry-interval", "100ms"],
    };
    cluster[name].start(&[flags, &["-config-file", &file]].concat());
    cluster[name].wait_until_up();
}

/// `acl` settings for an agent that replicates with this token.
fn replication_settings(token: &str) -> String {
    format!(
        "enable_token_replication = true tokens {{ initial_management = \"{OLD_TOKEN}\" agent = \"{MANAGEMENT_TOKEN}\" replication = \"{token}\" }}"
    )
}

/// `acl` settings with a replication token and this initial management token, but without `enable_token_replication`.
fn settings_without_token_replication(initial: &str) -> String {
    format!(
        "tokens {{ initial_management = \"{initial}\" agent = \"{MANAGEMENT_TOKEN}\" replication = \"{MANAGEMENT_TOKEN}\" }}"
    )
}

/// `acl` settings with a management token.
fn management_settings(secret: &str) -> String {
    format!("tokens {{ initial_management = \"{secret}\" agent = \"{secret}\" }}")
}

impl Datacenters {
    /// Starts `dc2` with a token and a policy of its own, then joins both and starts the replication with this token.
    fn new(replication: &str) -> Self {
        Self::restarted_with(&replication_settings(replication))
    }

    /// Starts `dc2` with a token and a policy of its own, restarts it with these `acl` settings, and joins both.
    fn restarted_with(acl: &str) -> Self {
        let mut dc1 = Cluster::new();
        let mut dc2 = Cluster::new();
        start(&mut dc1, "A", "dc1", &management_settings(MANAGEMENT_TOKEN));
        start(&mut dc2, "A", "dc2", &management_settings(OLD_TOKEN));
        for (cluster, secret) in [(&dc1, MANAGEMENT_TOKEN), (&dc2, OLD_TOKEN)] {
            let http = cluster["A"].http();
            eventually("the first token", || is_200(&read_self(&http, secret)));
        }
        let stray = put(
            &dc2["A"].http(),
            "/v1/acl/policy",
            OLD_TOKEN,
            &json!({ "Name": "stray" }),
        );
        assert_eq!(stray.status, 200, "{}", stray.text());
        dc2["A"].interrupt();
        start(&mut dc2, "A", "dc2", acl);
        start(&mut dc2, "D", "dc2", acl);
        Self::joined(dc1, dc2)
    }

    /// Starts one server in each datacenter. The server of `dc2` gets these additional `acl` settings.
    fn of_servers(acl: &str) -> Self {
        let mut dc1 = Cluster::new();
        let mut dc2 = Cluster::new();
        start(&mut dc1, "A", "dc1", &management_settings(MANAGEMENT_TOKEN));
        start(
            &mut dc2,
            "A",
            "dc2",
            &format!("{acl} {}", settings_without_token_replication("")),
        );
        dc1["A"].wait_for_token(MANAGEMENT_TOKEN);
        let both = Self::joined(dc1, dc2);
        both.wait_for_replication();
        both
    }

    /// Creates an ACL object in the primary datacenter.
    fn create(&self, kind: &str, body: &Value) -> Value {
        json_of(&put(
            &self.primary(),
            &format!("/v1/acl/{kind}"),
            MANAGEMENT_TOKEN,
            body,
        ))
    }

    /// Waits until `dc2` responds to the management token with this status.
    fn wait_for_status(&self, path: &str, wanted: u16) {
        eventually(path, || {
            match get(&self.secondary(), path, MANAGEMENT_TOKEN).status {
                status if status == wanted => Ok(()),
                status => Err(status),
            }
        });
    }

    /// Deletes an object in the primary datacenter, and waits until `dc2` responds to its path with this status.
    fn delete(&self, path: &str, status: u16) {
        json_of(
            &self
                .primary()
                .delete(&with(path, MANAGEMENT_TOKEN))
                .expect("an answer"),
        );
        self.wait_for_status(path, status);
    }

    fn joined(dc1: Cluster, dc2: Cluster) -> Self {
        let output = tests::run(
            "agent",
            &[
                "join",
                "-wan",
                &format!("-http-addr={}", dc1["A"].http().address),
                &format!("-token={MANAGEMENT_TOKEN}"),
                &dc2.address("A"),
            ],
        );
        output.success();
        Self { dc1, dc2 }
    }

    fn primary(&self) -> Http {
        self.dc1["A"].http()
    }

    fn secondary(&self) -> Http {
        self.dc2["A"].http()
    }

    fn client(&self) -> Http {
        self.dc2["D"].http()
    }

    fn wait_for_replication(&self) {
        eventually("the management token is replicated", || {
            is_200(&read_self(&self.secondary(), MANAGEMENT_TOKEN))
        });
    }
}

fn with(path: &str, token: &str) -> String {
    let sign = if path.contains('?') { '&' } else { '?' };
    format!("{path}{sign}token={token}")
}

fn get(http: &Http, path: &str, token: &str) -> Reply {
    http.get(&with(path, token)).expect("an answer")
}

fn put(http: &Http, path: &str, token: &str, body: &Value) -> Reply {
    let reply = http.put(&with(path, token), body.to_string());
    reply.expect("an answer")
}

fn read_self(http: &Http, token: &str) -> Reply {
    get(http, "/v1/acl/token/self", token)
}

fn is_200(reply: &Reply) -> Result<(), String> {
    match reply.status {
        200 => Ok(()),
        status => Err(format!("{status} {}", reply.text())),
    }
}

/// The JSON of an answer, which must be successful.
fn json_of(reply: &Reply) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

fn text(value: &Value, key: &str) -> String {
    value[key].as_str().expect("a text").to_owned()
}

#[test]
fn policies_roles_and_global_tokens_are_replicated_and_local_tokens_are_kept() {
    let both = Datacenters::new(MANAGEMENT_TOKEN);
    both.wait_for_replication();
    let primary = both.primary();
    let secondary = both.secondary();
    let client = both.client();
    // The old policy and token are deleted, and the initial management token is not created again.
    eventually("the old policy and token are deleted", || {
        let reply = get(&secondary, "/v1/acl/policy/name/stray", MANAGEMENT_TOKEN);
        match (reply.status, read_self(&secondary, OLD_TOKEN).status) {
            (404, 403) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    // Writes through the secondary datacenter are applied in the primary one at once.
    let rules = "key_prefix \"team/\" { policy = \"write\" }";
    let policy = json!({ "Name": "team", "Rules": rules });
    let policy = json_of(&put(&client, "/v1/acl/policy", MANAGEMENT_TOKEN, &policy));
    json_of(&get(&primary, "/v1/acl/policy/name/team", MANAGEMENT_TOKEN));
    let role = json!({ "Name": "dev", "Policies": [{ "Name": "team" }] });
    json_of(&put(&secondary, "/v1/acl/role", MANAGEMENT_TOKEN, &role));
    let token = json!({ "Roles": [{ "Name": "dev" }] });
    let token = json_of(&put(&client, "/v1/acl/token", MANAGEMENT_TOKEN, &token));
    let secret = text(&token, "SecretID");
    for http in [&primary, &secondary, &client] {
        eventually("the token is valid everywhere", || {
            is_200(&put(http, "/v1/kv/team/a", &secret, &json!(1)))
        });
        assert_eq!(put(http, "/v1/kv/a", &secret, &json!(1)).status, 403);
    }

    let status = json_of(&get(&client, "/v1/acl/replication", ""));
    assert_eq!(
        (&status["Enabled"], &status["Running"]),
        (&json!(true), &json!(true))
    );
    assert_eq!(status["SourceDatacenter"], "dc1");
    assert_eq!(status["ReplicationType"], "tokens");
    assert!(
        status["ReplicatedTokenIndex"].as_u64() > Some(0),
        "{status}"
    );
    assert_eq!(
        json_of(&get(&primary, "/v1/acl/replication", ""))["Enabled"],
        false
    );

    // A local token is valid in its datacenter only.
    let local = json!({ "Local": true, "Policies": [{ "Name": "team" }] });
    let local = json_of(&put(&client, "/v1/acl/token", MANAGEMENT_TOKEN, &local));
    let here = text(&local, "SecretID");
    let accessor = text(&local, "AccessorID");
    assert_eq!(read_self(&primary, &here).text(), "ACL not found");
    // A request that is forwarded to another datacenter uses the anonymous token instead of the local token.
    let forwarded = put(&client, "/v1/kv/team/a?dc=dc1", &here, &json!(1)).text();
    assert!(forwarded.contains("anonymous token lacks"), "{forwarded}");
    assert_eq!(
        put(&secondary, "/v1/kv/team/a", &here, &json!(1)).status,
        200
    );
    let path = format!("/v1/acl/token/{accessor}");
    let changed =
        json!({ "Local": true, "Description": "changed", "Policies": [{ "Name": "team" }] });
    json_of(&put(&client, &path, MANAGEMENT_TOKEN, &changed));

    // A change in the primary datacenter is replicated.
    let id = text(&policy, "ID");
    let less = json!({ "Name": "team", "Rules": "key_prefix \"team/\" { policy = \"read\" }" });
    json_of(&put(
        &primary,
        &format!("/v1/acl/policy/{id}"),
        MANAGEMENT_TOKEN,
        &less,
    ));
    eventually("both tokens have lost the permission", || {
        let tried =
            [&secret, &here].map(|token| put(&secondary, "/v1/kv/team/a", token, &json!(1)));
        match tried.each_ref().map(|reply| reply.status) {
            [403, 403] => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    let path = format!("/v1/acl/token/{}", text(&token, "AccessorID"));
    let removed = client
        .delete(&with(&path, MANAGEMENT_TOKEN))
        .expect("an answer");
    assert_eq!(removed.text(), "true");
    assert_eq!(read_self(&primary, &secret).status, 403);
    eventually("the deletion is replicated", || {
        match read_self(&secondary, &secret).status {
            403 => Ok(()),
            other => Err(other),
        }
    });
    assert_eq!(
        text(&json_of(&read_self(&secondary, &here)), "Description"),
        "changed"
    );

    let removed = secondary.delete(&with(
        &format!("/v1/acl/token/{accessor}"),
        MANAGEMENT_TOKEN,
    ));
    assert_eq!(removed.expect("an answer").text(), "true");
    assert_eq!(read_self(&secondary, &here).status, 403);
}

#[test]
fn a_request_to_another_datacenter_is_authorized_only_there() {
    let both = Datacenters::of_servers("enable_token_replication = true");
    let rules = r#"acl = "write" operator = "read" event_prefix "" { policy = "write" }"#;
    for (scope, status, restore_status) in [("dc1", 403, 403), ("dc2", 200, 400)] {
        both.create(
            "policy",
            &json!({"Name": scope, "Rules": rules, "Datacenters": [scope]}),
        );
        let token = both.create("token", &json!({"Policies": [{"Name": scope}]}));
        both.wait_for_status(
            &format!("/v1/acl/token/{}", text(&token, "AccessorID")),
            200,
        );

        let http = both.primary();
        let secret = text(&token, "SecretID");
        let forwarded = put(&both.secondary(), "/v1/acl/token", &secret, &json!({}));
        assert_eq!(forwarded.status, if scope == "dc1" { 200 } else { 403 });
        for asked in [&http, &both.secondary()] {
            for datacenter in ["dc1", "dc2"] {
                assert_eq!(
                    may_read_acls(asked, datacenter, &secret),
                    datacenter == scope
                );
            }
        }

        for path in [
            "acl/tokens",
            "snapshot",
            "operator/usage",
            "internal/ui/catalog-overview",
        ] {
            let reply = get(&http, &format!("/v1/{path}?dc=dc2"), &secret);
            assert_eq!(reply.status, status, "{scope} {path}");
        }
        for (path, status) in [
            ("acl/token", status),
            ("event/fire/e", status),
            ("snapshot", restore_status),
        ] {
            let reply = put(
                &http,
                &format!("/v1/{path}?dc=dc2"),
                &secret,
                &json!({"Local": true}),
            );
            assert_eq!(reply.status, status, "{scope} {path}");
        }
    }

    let local = json!({"Local": true, "Policies": [{"Name": "global-management"}]});
    let local = put(&both.secondary(), "/v1/acl/token", MANAGEMENT_TOKEN, &local);
    let secret = text(&json_of(&local), "SecretID");
    assert!(may_read_acls(&both.primary(), "dc2", &secret));
    assert!(!may_read_acls(&both.secondary(), "dc1", &secret));
}

/// Whether the UI's authorize endpoint grants `acl:read` to a token in a datacenter.
fn may_read_acls(http: &Http, datacenter: &str, secret: &str) -> bool {
    let path = with(
        &format!("/v1/internal/acl/authorize?dc={datacenter}"),
        secret,
    );
    let body = br#"[{"Resource": "acl", "Access": "read"}]"#;
    let reply = http.request_within(tests::DEADLINE, "POST", &path, body);
    json_of(&reply.expect("an answer"))[0]["Allow"] == true
}

#[test]
fn the_status_reports_incomplete_replication_until_its_cause_is_corrected() {
    let both = Datacenters::of_servers("enable_token_replication = true");
    let wait_for_report = |words: &str, is_wanted: bool| {
        eventually(words, || {
            let shown = get(
                &both.secondary(),
                "/v1/internal/ui/cluster",
                MANAGEMENT_TOKEN,
            )
            .text()
            .to_string();
            (shown.contains(words) == is_wanted)
                .then_some(())
                .ok_or(shown)
        });
    };

    both.create(
        "policy",
        &json!({"Name": "narrow", "Rules": r#"acl = "write" operator = "write""#}),
    );
    let narrow = both.create("token", &json!({"Policies": [{"Name": "narrow"}]}));
    both.wait_for_status("/v1/acl/policy/name/narrow", 200);

    let entry = |name| {
        let entry = json!({"Kind": "service-defaults", "Name": name});
        json_of(&put(
            &both.primary(),
            "/v1/config",
            MANAGEMENT_TOKEN,
            &entry,
        ));
    };
    for (name, secret, is_hidden) in [
        ("a", text(&narrow, "SecretID").as_str(), true),
        ("b", MANAGEMENT_TOKEN, false),
    ] {
        let set = put(
            &both.secondary(),
            "/v1/agent/token/replication",
            MANAGEMENT_TOKEN,
            &json!({"Token": secret}),
        );
        is_200(&set).unwrap();
        entry(name);
        wait_for_report("hides config entries", is_hidden);
    }

    let local = json!({"Local": true, "SecretID": OLD_TOKEN});
    eventually("a local token", || {
        is_200(&put(
            &both.secondary(),
            "/v1/acl/token",
            MANAGEMENT_TOKEN,
            &local,
        ))
    });
    let global = both.create("token", &json!({"SecretID": OLD_TOKEN}));
    wait_for_report("SecretID is already in use", true);
    for token in [narrow, global] {
        both.delete(
            &format!("/v1/acl/token/{}", text(&token, "AccessorID")),
            403,
        );
    }
    wait_for_report("not-replicated", false);
}

#[test]
fn a_secondary_datacenter_has_local_auth_methods_only() {
    let both = Datacenters::new(MANAGEMENT_TOKEN);
    both.wait_for_replication();
    let method = |locality: &str| {
        json!({
            "Name": "m", "Type": "jwt", "TokenLocality": locality, "Config": { "JWKSURL": "https://127.0.0.1:1" },
        })
    };
    let path = "/v1/acl/auth-method";
    let global = put(&both.secondary(), path, MANAGEMENT_TOKEN, &method("global"));
    assert_eq!(global.status, 500);
    assert!(
        global.text().contains("primary datacenter \"dc1\""),
        "{}",
        global.text()
    );
    json_of(&put(
        &both.secondary(),
        path,
        MANAGEMENT_TOKEN,
        &method("local"),
    ));
    let there = get(&both.primary(), "/v1/acl/auth-method/m", MANAGEMENT_TOKEN);
    assert_eq!(there.status, 404, "{}", there.text());
}

#[test]
fn a_global_login_token_is_valid_in_both_datacenters_until_its_logout() {
    let both = Datacenters::new(MANAGEMENT_TOKEN);
    both.wait_for_replication();
    let primary = both.primary();
    let secondary = both.secondary();
    let issuer = Issuer::new("a");
    create_jwt_method(&primary, &issuer, &json!({ "TokenLocality": "global" }));
    let tokens = ["web", "db"].map(|team| {
        let token = secret(&log_in(&primary, "ci", &issuer.bearer(team, &json!({}))));
        eventually("the token is replicated", || {
            is_200(&read_self(&secondary, &token))
        });
        token
    });

    // The auth method's name is not replicated, so that deleting a method of the same name in the secondary cannot delete the
    // token.
    assert_eq!(
        read_self(&secondary, &tokens[0]).json().get("AuthMethod"),
        None
    );
    let reply = log_out(&both.client(), &tokens[0]);
    assert_eq!((reply.status, reply.text().as_str()), (200, "true"));
    assert_eq!(read_self(&primary, &tokens[0]).status, 403);

    let path = with("/v1/acl/auth-method/ci", MANAGEMENT_TOKEN);
    assert_eq!(primary.delete(&path).expect("an answer").status, 200);
    for token in &tokens {
        eventually("the deletion is replicated", || {
            match read_self(&secondary, token).status {
                403 => Ok(()),
                other => Err(other),
            }
        });
    }

    let reply = log_out(&secondary, MANAGEMENT_TOKEN);
    assert_eq!(reply.status, 403, "{}", reply.text());
    assert!(reply.text().contains("wasn't created via login"));
}

#[test]
#[ignore = "make test-all"]
fn replication_with_a_read_only_token_copies_nothing_and_reports_the_error() {
    let both = Datacenters::new("11111111-2222-3333-4444-555555555555");
    let error = |wanted: &str| {
        eventually("the error is reported", || {
            let status = json_of(&get(&both.client(), "/v1/acl/replication", ""));
            let message = text(&status, "LastErrorMessage");
            if message.contains(wanted) && status["Enabled"] == true {
                Ok(())
            } else {
                Err(status.to_string())
            }
        });
    };
    error("ACL not found");

    let reader = json!({
        "SecretID": "11111111-2222-3333-4444-555555555555", "Policies": [{ "Name": "builtin/global-read-only" }],
    });
    json_of(&put(
        &both.primary(),
        "/v1/acl/token",
        MANAGEMENT_TOKEN,
        &reader,
    ));
    error("hides secrets");

    // The failed replication has deleted nothing.
    assert_eq!(read_self(&both.secondary(), OLD_TOKEN).status, 200);
    let path = format!("/v1/agent/token/replication?token={OLD_TOKEN}");
    let body = json!({ "Token": MANAGEMENT_TOKEN }).to_string();
    let reply = both.secondary().put(&path, body).expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    both.wait_for_replication();
    assert_eq!(read_self(&both.secondary(), OLD_TOKEN).status, 403);
}

#[test]
fn secondary_without_token_replication_resolves_tokens_in_the_primary() {
    let mut dc1 = Cluster::new();
    let mut dc2 = Cluster::new();
    start(&mut dc1, "A", "dc1", &management_settings(MANAGEMENT_TOKEN));
    // The secondary does not create its initial management token, because it would then have its own ACLs.
    let acl = settings_without_token_replication(OLD_TOKEN);
    start(&mut dc2, "A", "dc2", &acl);
    start(&mut dc2, "D", "dc2", &acl);
    eventually("the first token", || {
        is_200(&read_self(&dc1["A"].http(), MANAGEMENT_TOKEN))
    });
    let both = Datacenters::joined(dc1, dc2);

    watch_until("the primary datacenter refuses the bootstrap", || {
        let reply = put(&both.secondary(), "/v1/acl/bootstrap", "", &json!({}));
        assert_ne!(reply.status, 200, "anybody can become a manager");
        if reply.text().contains("ACL bootstrap no longer allowed") {
            Ok(())
        } else {
            Err(reply.text())
        }
    });

    let create = |path, body| json_of(&put(&both.primary(), path, MANAGEMENT_TOKEN, &body));
    let rules = "key_prefix \"team/\" { policy = \"write\" }";
    create("/v1/acl/policy", json!({ "Name": "team", "Rules": rules }));
    let token = create("/v1/acl/token", json!({ "Policies": [{ "Name": "team" }] }));
    let secret = text(&token, "SecretID");
    for http in [both.secondary(), both.client()] {
        eventually("the token of the primary datacenter is valid", || {
            is_200(&put(&http, "/v1/kv/team/a", &secret, &json!(1)))
        });
        for (key, token) in [("a", &*secret), ("team/a", OLD_TOKEN), ("team/a", "")] {
            let reply = put(&http, &format!("/v1/kv/{key}"), token, &json!(1));
            assert_eq!(reply.status, 403, "{key} with {token:?}: {}", reply.text());
        }
    }
    let status = json_of(&get(&both.secondary(), "/v1/acl/replication", ""));
    assert_eq!(status["ReplicationType"], "policies");
}

#[test]
fn secondary_without_token_replication_keeps_its_existing_acls() {
    const NEW_TOKEN: &str = "88888888-1f0e-49f1-8d0f-6a7b9c3e4d21";
    let both = Datacenters::restarted_with(&settings_without_token_replication(NEW_TOKEN));
    eventually("the primary datacenter is reachable", || {
        let path = "/v1/acl/token/self?dc=dc1";
        is_200(&get(&both.secondary(), path, MANAGEMENT_TOKEN))
    });

    for http in [both.secondary(), both.client()] {
        // A configured management token is still created, so that users who have lost their token can recover.
        for token in [OLD_TOKEN, NEW_TOKEN] {
            eventually("its own token is valid", || {
                is_200(&put(&http, "/v1/kv/a", token, &json!(1)))
            });
        }
        let foreign = put(&http, "/v1/kv/a", MANAGEMENT_TOKEN, &json!(1));
        assert_eq!(foreign.status, 403, "{}", foreign.text());
    }

    let client = both.client();
    let policy = json!({ "Name": "own" });
    json_of(&put(&client, "/v1/acl/policy", OLD_TOKEN, &policy));
    for name in ["stray", "own"] {
        let path = format!("/v1/acl/policy/name/{name}");
        json_of(&get(&client, &path, OLD_TOKEN));
        assert_eq!(get(&both.primary(), &path, MANAGEMENT_TOKEN).status, 404);
    }
    let status = json_of(&get(&client, "/v1/acl/replication", ""));
    assert_eq!(status["Enabled"], false, "{status}");
}

#[test]
fn acl_bootstrap_in_a_secondary_is_refused_if_the_primary_has_acls_disabled() {
    let mut dc1 = Cluster::new();
    let mut dc2 = Cluster::new();
    dc1["A"].start(&["-server", "-bootstrap"]);
    dc1["A"].wait_until_up();
    let settings = r#"datacenter = "dc2" primary_datacenter = "dc1" acl { enabled = true default_policy = "allow" }"#;
    dc2["A"].start(&["-server", "-bootstrap", "-hcl", settings]);
    dc2["A"].wait_until_up();
    let write = |http: &Http| put(http, "/v1/kv/a", "", &json!(1));
    // Denied while the primary is unreachable, because its anonymous token may have deny rules.
    assert_eq!(write(&dc2["A"].http()).status, 403);
    let join = format!("/v1/agent/join/{}:8302?wan=1", dc2["A"].ip);
    assert_eq!(put(&dc1["A"].http(), &join, "", &json!({})).status, 200);
    eventually("the anonymous token is resolved", || {
        is_200(&write(&dc2["A"].http()))
    });
    let refused = put(&dc2["A"].http(), "/v1/acl/bootstrap", "", &json!({}));
    assert!(
        refused.text().contains("ACL support disabled"),
        "{}",
        refused.text()
    );
}

#[test]
fn token_survives_policy_deletion_and_down_policy_allow_grants_no_acl_access() {
    let mut both = Datacenters::of_servers(r#"token_ttl = "1h" down_policy = "allow""#);
    let policy = both.create("policy", &json!({"Name": "unused"}));
    let policy = format!("/v1/acl/policy/{}", text(&policy, "ID"));
    let links = json!({"Policies": [{"Name": "unused"}, {"Name": "global-management"}]});
    let secret = text(&both.create("token", &links), "SecretID");
    both.wait_for_status(&policy, 200);
    let secondary = both.secondary();
    let write = |token: &str| is_200(&put(&secondary, "/v1/kv/a", token, &json!(1)));
    assert_eq!(write(&secret), Ok(()));
    both.delete(&policy, 404);
    assert_eq!(write(&secret), Ok(()));

    both.dc1["A"].kill();
    eventually("the down policy applies", || write("invented"));
    assert_eq!(get(&secondary, "/v1/snapshot", "invented").status, 403);
}

#[test]
fn write_waiting_for_an_unresponsive_primary_does_not_block_a_deregistration() {
    let both = Datacenters::of_servers(r#"token_ttl = "1ms""#);
    let secondary = both.secondary();
    let token = both.create(
        "token",
        &json!({"Policies": [{"Name": "global-management"}]}),
    );
    let secret = text(&token, "SecretID");
    let node = json!({"Node": "e", "Address": "127.0.0.9"});
    eventually("the deregistration is applied first", || {
        both.dc1["A"].signal(Signal::CONT);
        is_200(&put(&secondary, "/v1/catalog/register", &secret, &node))?;
        both.dc1["A"].signal(Signal::STOP);
        let mut other =
            Connection::open(secondary.address, Duration::from_millis(300)).expect("it listens");
        let waits = other
            .request("PUT", &with("/v1/kv/a", MANAGEMENT_TOKEN), b"1")
            .is_err();
        is_200(&put(&secondary, "/v1/catalog/deregister", &secret, &node))?;
        let still_waits = waits && other.late_reply(Duration::from_millis(1)).is_err();
        still_waits
            .then_some(())
            .ok_or("the other write was first".to_owned())
    });
}

#[test]
fn deleted_token_is_removed_again_after_a_snapshot_restore_in_a_secondary() {
    let both = Datacenters::of_servers("enable_token_replication = true");
    let token = both.create("token", &json!({}));
    let token = format!("/v1/acl/token/{}", text(&token, "AccessorID"));
    both.wait_for_status(&token, 200);
    let secondary = both.secondary();
    let snapshot = get(&secondary, "/v1/snapshot", MANAGEMENT_TOKEN).body;
    both.delete(&token, 403);
    let restored = secondary.put(&with("/v1/snapshot", MANAGEMENT_TOKEN), snapshot);
    assert_eq!(is_200(&restored.expect("an answer")), Ok(()));
    let since = Instant::now();
    both.wait_for_status(&token, 403);
    // The deletion must arrive within a minute, after which the leader would compare all rows anyway.
    assert!(since.elapsed() < Duration::from_secs(50));
    promote_and_bootstrap(both);
}

#[test]
fn secondary_without_acl_data_forwards_logout_and_refuses_bootstrap_once_promoted() {
    let both = Datacenters::of_servers("");
    let primary = both.primary();
    let issuer = Issuer::new("a");
    create_jwt_method(&primary, &issuer, &json!({ "TokenLocality": "global" }));
    let token = secret(&log_in(&primary, "ci", &issuer.bearer("web", &json!({}))));
    assert_eq!(is_200(&log_out(&both.secondary(), &token)), Ok(()));
    assert_eq!(read_self(&primary, &token).status, 403);
    eventually("the first replication", || {
        let status = json_of(&get(&both.secondary(), "/v1/acl/replication", ""));
        let has_run = !text(&status, "LastSuccess").starts_with("0001");
        has_run.then_some(()).ok_or(status.to_string())
    });
    promote_and_bootstrap(both);
}

#[test]
fn a_primary_token_can_set_the_replication_token_of_a_new_secondary() {
    let mut dc1 = Cluster::new();
    let mut dc2 = Cluster::new();
    start(&mut dc1, "A", "dc1", &management_settings(MANAGEMENT_TOKEN));
    start(&mut dc2, "A", "dc2", "enable_token_replication = true");
    dc1["A"].wait_for_token(MANAGEMENT_TOKEN);
    let both = Datacenters::joined(dc1, dc2);
    let send = |path: &str, body: Value| put(&both.secondary(), path, MANAGEMENT_TOKEN, &body);
    eventually("the token is fetched", || {
        is_200(&send("/v1/kv/a", json!(1)))
    });
    let local = send("/v1/acl/token", json!({"Local": true})).text();
    assert!(local.contains("not replicated yet"), "{local}");
    let listed = get(&both.secondary(), "/v1/acl/tokens", MANAGEMENT_TOKEN).text();
    assert!(listed.contains("not replicated yet"), "{listed}");
    let set = send(
        "/v1/agent/token/replication",
        json!({"Token": MANAGEMENT_TOKEN}),
    );
    assert_eq!(is_200(&set), Ok(()));
    both.wait_for_replication();
}

/// Makes `dc2` the primary datacenter, and checks that an ACL bootstrap there requires the reset index.
fn promote_and_bootstrap(mut both: Datacenters) {
    let secondary = both.secondary();
    both.dc1["A"].kill();
    both.dc2["A"].kill();
    both.dc2["A"].start(&["-server", "-datacenter=dc2", "-hcl=acl { enabled = true }"]);
    both.dc2["A"].wait_until_up();
    let bootstrap = || put(&secondary, "/v1/acl/bootstrap", "", &json!({}));
    let index = watch_until("the bootstrap is refused", || {
        let reply = bootstrap();
        assert_ne!(reply.status, 200, "anybody can become a manager");
        let text = reply.text();
        let index = text
            .split_once("reset index: ")
            .map(|(_, rest)| rest.replace(')', ""));
        index.ok_or(text)
    });
    fs::write(both.dc2["A"].data.join("acl-bootstrap-reset"), index).expect("room");
    assert_eq!([bootstrap().status, bootstrap().status], [200, 403]);
}
