//! Evaluates the RBAC rules as Envoy does, and compares the result with what the intentions say.

use std::sync::Arc;

use regex_lite::Regex;
use serde_json::{Value, json};

use super::{Served, World, decoded, sidecar};
use crate::fields::Fields as _;
use crate::{Kind, Need};
use agent_entries::{self as entries, intentions};

fn matches(rule: &Value, id: &str, path: &str) -> bool {
    let (name, inner) = rule.as_object().unwrap().iter().next().unwrap();
    let mut parts = inner.list("ids").iter().chain(inner.list("rules"));
    match name.as_str() {
        "any" => true,
        "and_ids" | "and_rules" => parts.all(|part| matches(part, id, path)),
        "or_ids" | "or_rules" => parts.any(|part| matches(part, id, path)),
        "not_id" | "not_rule" => !matches(inner, id, path),
        "authenticated" => Regex::new(inner["principal_name"]["safe_regex"].text("regex"))
            .unwrap()
            .is_match(id),
        "url_path" => match inner["path"]["safe_regex"]["regex"].as_str() {
            Some(pattern) => Regex::new(&format!("^(?:{pattern})$"))
                .unwrap()
                .is_match(path),
            None => path.starts_with(inner["path"]["prefix"].as_str().unwrap()),
        },
        other => panic!("{other}"),
    }
}

fn allow(rules: &Value, source: &str, path: &str) -> bool {
    assert!(
        rules.is_object() && rules.get("action").is_none(),
        "an empty list must allow nothing: {rules}"
    );
    let id = format!("spiffe://td.consul/ns/default/dc/dc2/svc/{source}");
    let any = |list: &[Value]| list.iter().any(|rule| matches(rule, &id, path));
    let mut policies = rules["policies"].as_object().into_iter().flatten();
    policies.any(|(_, policy)| any(policy.list("principals")) && any(policy.list("permissions")))
}

/// Whether the public listener completes a TLS handshake with a service.
fn completes_handshake(served: &Served, source: &str) -> bool {
    let socket = &served.get(Kind::Listener, "public")["filter_chains"][0]["transport_socket"];
    let context = &socket["typed_config"]["common_tls_context"]["combined_validation_context"];
    let names = context["default_validation_context"].list("match_typed_subject_alt_names");
    let id = format!("spiffe://td.consul/ns/default/dc/dc2/svc/{source}");
    let mut patterns = names
        .iter()
        .map(|name| name["matcher"]["safe_regex"].text("regex"));
    names.is_empty() || patterns.any(|pattern| Regex::new(pattern).unwrap().is_match(&id))
}

fn of_route(route: &Value) -> &Value {
    &route["virtual_hosts"][0]["typed_per_filter_config"]["envoy.filters.http.rbac"]["rbac"]["rules"]
}

fn rules(served: &Served) -> &Value {
    if served.names(Kind::Route).is_empty() {
        &served.get(Kind::Listener, "public")["filter_chains"][0]["filters"][0]["typed_config"]["rules"]
    } else {
        of_route(served.get(Kind::Route, "public"))
    }
}

fn to_api(sources: Value) -> Value {
    json!({"Kind": "service-intentions", "Name": "api", "Sources": sources})
}

fn prefix(action: &str, path: &str) -> Value {
    json!({"Action": action, "HTTP": {"PathPrefix": path}})
}

fn api(world: &World) -> Served {
    world.serve(&sidecar("api", json!({})))
}

#[test]
fn rbac_rules_and_tls_handshakes_agree_with_authorize_for_every_combination_of_wildcards() {
    for mut case in 0..2 * 3_usize.pow(4) {
        let mut digit = |base: usize| {
            let digit = case % base;
            case /= base;
            digit
        };
        let mut world = World {
            denies_by_default: digit(2) == 1,
            ..World::default()
        };
        let mut stored = Vec::new();
        for destination in ["api", "*"] {
            let sources = ["*", "web"].map(|name| {
                [None, Some("allow"), Some("deny")][digit(3)]
                    .map(|action| json!({"Name": name, "Action": action}))
            });
            let sources: Vec<_> = sources.into_iter().flatten().collect();
            if !sources.is_empty() {
                let entry =
                    json!({"Kind": "service-intentions", "Name": destination, "Sources": sources});
                stored.push(Arc::new(entries::read(entry.clone()).unwrap()));
                world.entry(entry);
            }
        }
        let served = api(&world);
        for source in ["web", "other"] {
            let deciding = intentions::deciding(intentions::all(&stored), source, "api");
            let expected = deciding.map_or(!world.denies_by_default, |intention| {
                intention.action() == "allow"
            });
            assert_eq!(
                [
                    allow(rules(&served), source, "/"),
                    completes_handshake(&served, source)
                ],
                [expected; 2],
                "{source}: {stored:?}"
            );
        }
    }
}

#[test]
fn first_matching_permission_applies_and_unmatched_requests_get_the_default_policy() {
    for denies_by_default in [true, false] {
        let mut world = World {
            denies_by_default,
            ..World::default()
        };
        let permissions = [
            prefix("allow", "/a/b/c"),
            prefix("deny", "/a/b"),
            prefix("allow", "/a"),
        ];
        world.http().entry(to_api(
            json!([{"Name": "web", "Permissions": permissions}, {"Name": "*", "Action": "allow"}]),
        ));
        let served = api(&world);
        let allowed = ["/a/b/c", "/a/b", "/a", "/z"].map(|path| allow(rules(&served), "web", path));
        assert_eq!(allowed, [true, false, true, !denies_by_default]);
        assert!(allow(rules(&served), "other", "/a/b"));
    }
}

#[test]
fn repeated_and_escaped_slashes_do_not_bypass_a_permission() {
    let permissions = [
        prefix("deny", "/a/admin"),
        prefix("allow", "/a"),
        prefix("deny", "/"),
    ];
    let entry = to_api(json!([{"Name": "web", "Permissions": permissions}]));
    let served = api(World::default().http().entry(entry));
    for path in [
        "/a//admin",
        "/a%2fadmin/x",
        "/a/%2Fadmin",
        "/a/.%2Fadmin",
        "/a/..%2Fb",
        "/a%2F%2e%2e/b",
        "/a%5C..",
    ] {
        assert!(!allow(rules(&served), "web", path), "{path}");
    }
    for path in ["/a//b", "/a/group%2Fadmin", "/a/b%2F.git", "/a/b..%2Fc"] {
        assert!(allow(rules(&served), "web", path), "{path}");
    }
}

#[test]
fn a_deny_permission_with_a_misspelt_method_denies_all_methods() {
    let rules_for = |action: &str, method: &str| {
        let permission =
            json!({"Action": action, "HTTP": {"PathPrefix": "/a", "Methods": [method]}});
        let entry = to_api(json!([{"Name": "web", "Permissions": [permission]}]));
        rules(&api(World::default().http().entry(entry))).clone()
    };
    let misspelt = rules_for("deny", "DELTE");
    assert!(!allow(&misspelt, "web", "/a") && allow(&misspelt, "web", "/b"));
    for (action, method) in [("deny", "PROPFIND"), ("allow", "DELTE")] {
        assert!(rules_for(action, method).to_string().contains(method));
    }
}

#[test]
fn source_names_match_literally_in_their_percent_encoded_form() {
    let mut world = World {
        denies_by_default: true,
        ..World::default()
    };
    world.entry(to_api(
        json!([{"Name": "a.b", "Action": "allow"}, {"Name": "c d", "Action": "allow"}]),
    ));
    let served = api(&world);
    let allowed = ["a.b", "axb", "a.bc", "c%20d"].map(|source| allow(rules(&served), source, "/"));
    assert_eq!(allowed, [true, false, false, true]);
    assert!(completes_handshake(&served, "c%20d") && !completes_handshake(&served, "axb"));
}

#[test]
fn an_intention_for_a_peer_does_not_allow_the_local_service() {
    let mut world = World {
        denies_by_default: true,
        ..World::default()
    };
    world.entry(to_api(
        json!([{"Name": "web", "Peer": "other", "Action": "allow"}]),
    ));
    assert!(!allow(rules(&api(&world)), "web", "/"));
}

#[test]
fn intentions_that_cannot_be_enforced_deny_requests() {
    let jwt = json!({"Providers": [{"Name": "okta"}]});
    let mut with_jwt = prefix("allow", "/");
    with_jwt["JWT"] = jwt.clone();
    let mut entry_with_jwt = to_api(json!([{"Name": "web", "Action": "allow"}]));
    entry_with_jwt["JWT"] = jwt;
    let defaults = |extension: Value| json!({"Kind": "service-defaults", "Name": "api", "EnvoyExtensions": [extension]});
    let many = vec![prefix("allow", "/"); 257];
    for (entry, warning) in [
        (
            to_api(json!([{"Name": "web", "Permissions": [with_jwt]}])),
            "JWT",
        ),
        (entry_with_jwt, "JWT"),
        (defaults(json!({"Name": "builtin/ext-authz"})), "are denied"),
        (
            defaults(json!({"Name": "builtin/lua", "Required": true})),
            "are denied",
        ),
        (
            to_api(json!([{"Name": "web", "Permissions": many}])),
            "more than 256",
        ),
    ] {
        let served = api(World::default().http().entry(entry));
        assert!(!allow(rules(&served), "web", "/"), "{warning}");
        served.assert_warns(warning);
    }
    let optional = api(World::default().entry(defaults(json!({"Name": "builtin/lua"}))));
    assert!(allow(rules(&optional), "web", "/"));
    optional.assert_warns("skipped");

    let on_tcp = api(World::default().entry(to_api(
        json!([{"Name": "web", "Permissions": [prefix("allow", "/")]}]),
    )));
    assert!(!allow(rules(&on_tcp), "web", "/"));
    on_tcp.assert_warns("protocol is tcp");

    let unreadable = World {
        unavailable: vec![Need::IntentionsTo("api".to_owned())],
        ..World::default()
    };
    assert!(!allow(rules(&api(&unreadable)), "web", "/"));
}

#[test]
fn the_fallback_route_denies_only_sources_that_have_http_permissions() {
    let mut world = World::default();
    world.http().entry(to_api(
        json!([{"Name": "web", "Permissions": [prefix("allow", "/")]}]),
    ));
    let served = api(&world);
    let route = served
        .encoded
        .iter()
        .find(|resource| resource.kind == Kind::Route)
        .unwrap();
    let fallback = decoded(route.fallback.as_ref().unwrap());
    assert_eq!(
        ["web", "other"].map(|source| allow(of_route(&fallback), source, "/")),
        [false, true]
    );
}

#[test]
fn changing_an_http_intention_drains_only_the_filter_chain_of_its_destination() {
    let mut world = World::default();
    let services = json!([{"Name": "api"}, {"Name": "db"}]);
    world
        .http()
        .entry(json!({"Kind": "terminating-gateway", "Name": "exit", "Services": services}));
    let exit = super::gateway("terminating-gateway", "exit", json!({}));
    let before = world.serve(&exit);
    let after = world
        .entry(to_api(json!([{"Name": "web", "Action": "deny"}])))
        .serve(&exit);
    assert_ne!(
        before.get(Kind::Route, "api"),
        after.get(Kind::Route, "api")
    );
    let [before, after] =
        [&before, &after].map(|served| served.get(Kind::Listener, "").list("filter_chains"));
    assert_eq!([0, 1].map(|at| before[at] == after[at]), [false, true]);
}

#[test]
fn an_intention_for_another_namespace_does_not_allow_the_local_service() {
    let mut world = World {
        denies_by_default: true,
        ..World::default()
    };
    world.entry(to_api(
        json!([{"Name": "web", "Namespace": "team", "Action": "allow"}]),
    ));
    assert!(!allow(rules(&api(&world)), "web", "/"));
}

#[test]
fn omitting_a_header_does_not_bypass_an_inverted_deny_rule() {
    let http = json!({"Header": [{"Name": "x-role", "Exact": "admin", "Invert": true}]});
    let mut world = World::default();
    world.http().entry(to_api(
        json!([{"Name": "web", "Permissions": [{"Action": "deny", "HTTP": http}]}]),
    ));
    assert!(
        rules(&api(&world))
            .to_string()
            .contains(r#""treat_missing_header_as_empty":true"#)
    );
}

#[test]
fn lower_case_methods_in_a_deny_permission_are_normalized() {
    let permission = json!({"Action": "deny", "HTTP": {"Methods": ["delete"]}});
    let entry = to_api(json!([{"Name": "web", "Permissions": [permission]}]));
    assert!(
        entries::read(entry.clone())
            .unwrap()
            .json
            .contains("DELETE")
    );
    // A stored entry need not be normalized.
    let mut world = World::default();
    world.http().entries.insert(super::stored(&entry).into());
    assert!(rules(&api(&world)).to_string().contains("DELETE"));
}

#[test]
fn a_transparent_proxy_matches_intention_destinations_case_insensitively() {
    let mut world = World {
        denies_by_default: true,
        ..World::default()
    };
    let sources = json!([{"Name": "web", "Action": "allow"}]);
    let status = agent_state::CheckStatus::Passing;
    world
        .instance("dc1", "10.0.0.2", sidecar("api", json!({})), status)
        .entry(json!({"Kind": "service-intentions", "Name": "API", "Sources": sources}));
    let served = world.serve(&sidecar("web", json!({"Mode": "transparent"})));
    assert_eq!(served.get(Kind::Cluster, "api.")["type"], "EDS");
}
