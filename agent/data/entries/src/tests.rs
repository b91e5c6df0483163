use std::sync::Arc;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::consistency::ProposedChange;
use super::gateways::{RegisteredService, gateways_for, services_of};
use super::intentions::{Intention, IntentionRequest, all, deciding, from_sources, put, remove};
use super::*;

mod stored;

/// A set of entries that are each valid, but were not checked against each other.
pub(crate) fn written(entries: &[Value]) -> EntrySet {
    entries
        .iter()
        .map(|raw| read(raw.clone()).unwrap())
        .collect()
}

fn shown(raw: Value) -> Value {
    read(raw).unwrap().body()
}

fn malformed(raw: Value) -> String {
    match read(raw) {
        Err(Error::Malformed(error)) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

fn invalid(raw: Value) -> String {
    match read(raw) {
        Err(Error::Invalid(error)) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn camel_case_and_snake_case_keys_are_accepted() {
    let snake = json!({"kind": "service-defaults", "name": "web", "protocol": "HTTP",
        "mesh_gateway": {"mode": "local"}, "local_connect_timeout_ms": 5, "expose": {"paths": [{"local_path_port": 8080}]},
        "upstream_config": {"defaults": {"passive_health_check": {"interval": "30s", "enforcing_consecutive_5xx": 1}}}});
    let camel = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http",
        "MeshGateway": {"Mode": "local"}, "LocalConnectTimeoutMs": 5, "Expose": {"Paths": [{"LocalPathPort": 8080}]},
        "UpstreamConfig": {"Defaults": {"PassiveHealthCheck": {"Interval": 30_000_000_000_u64, "EnforcingConsecutive5xx": 1}}}});
    assert_eq!(shown(snake), shown(camel.clone()));
    assert_eq!(
        shown(camel),
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "TransparentProxy": {},
            "MeshGateway": {"Mode": "local"},
            "Expose": {"Paths": [{"LocalPathPort": 8080, "ParsedFromCheck": false}]},
            "UpstreamConfig": {"Defaults": {"PassiveHealthCheck": {"Interval": 30_000_000_000_u64, "EnforcingConsecutive5xx": 1},
                                            "MeshGateway": {}}},
            "LocalConnectTimeoutMs": 5})
    );
}

#[test]
fn hcl_blocks_become_objects_or_lists() {
    let entry = shown(
        json!({"Kind": "service-resolver", "Name": "web", "Redirect": [{"Service": "other"}]}),
    );
    assert_eq!(entry["Redirect"]["Service"], "other");
    let entry =
        shown(json!({"Kind": "service-splitter", "Name": "web", "Splits": {"Weight": "100"}}));
    assert_eq!(entry["Splits"], json!([{"Weight": 100.0}]));
}

#[test]
fn zero_durations_are_omitted_but_strings_like_0s_are_kept() {
    let entry = shown(
        json!({"Kind": "service-resolver", "Name": "web", "DefaultSubset": "0s", "Subsets": {"0s": {}},
               "ConnectTimeout": "0s", "RequestTimeout": 0}),
    );
    assert_eq!(entry["DefaultSubset"], "0s");
    assert_eq!(entry.get("ConnectTimeout"), None);
    assert_eq!(entry.get("RequestTimeout"), None);
}

#[test]
fn entries_returned_by_the_api_can_be_written_back() {
    for entry in samples() {
        let once = shown(entry);
        assert_eq!(shown(once.clone()), once);
    }
}

/// A sample entry of every writable kind.
fn samples() -> Vec<Value> {
    let pem = "-----BEGIN CERTIFICATE-----\nx\n-----END CERTIFICATE-----";
    vec![
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "Meta": {"a_B": "c"}}),
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"local_Key": [1, {"x_y": true}]}}),
        json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}}),
        json!({"Kind": "service-resolver", "Name": "web", "DefaultSubset": "v1", "ConnectTimeout": "15s",
               "Subsets": {"v1": {"Filter": "Service.Meta.version == v1"}}, "Failover": {"*": {"Datacenters": ["dc2"]}}}),
        json!({"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": {"PathPrefix": "/admin", "Methods": ["get"]}},
               "Destination": {"Service": "admin", "PrefixRewrite": "/", "RequestTimeout": "5s"}}]}),
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 33.33}, {"Weight": 66.67, "Service": "v2"}]}),
        json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "*", "Action": "deny"}, {"Name": "web", "Action": "allow"}]}),
        json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [{"Port": 80, "Protocol": "http", "Services": [{"Name": "*"}]}]}),
        json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "web", "CAFile": "/ca"}]}),
        json!({"Kind": "api-gateway", "Name": "api", "Listeners": [{"Name": "a", "Port": 80, "Protocol": "http"}]}),
        json!({"Kind": "http-route", "Name": "r", "Parents": [{"Name": "api"}], "Rules": [{"Services": [{"Name": "web"}]}]}),
        json!({"Kind": "tcp-route", "Name": "r", "Parents": [{"Name": "api"}], "Services": [{"Name": "web"}]}),
        json!({"Kind": "inline-certificate", "Name": "c", "Certificate": pem, "PrivateKey": pem}),
        json!({"Kind": "file-system-certificate", "Name": "c", "Certificate": "/c", "PrivateKey": "/k"}),
        json!({"Kind": "exported-services", "Name": "default", "Services": [{"Name": "web", "Consumers": [{"peer_name": "east"}]}]}),
        json!({"Kind": "jwt-provider", "Name": "j", "JSONWebKeySet": {"Remote": {"URI": "https://x", "CacheDuration": "1m"}}}),
        json!({"Kind": "rate-limit", "Name": "global", "Config": {"ReadRate": 100, "Priority": true}}),
        json!({"Kind": "control-plane-request-limit", "Name": "l", "Mode": "permissive", "ReadRate": 10, "KV": {"ReadRate": 1.5}}),
    ]
}

#[test]
fn every_kind_can_be_written() {
    let written: Vec<_> = samples()
        .into_iter()
        .map(|raw| read(raw).unwrap().kind)
        .collect();
    for kind in Kind::ALL
        .iter()
        .filter(|kind| **kind != Kind::BoundApiGateway)
    {
        assert!(written.iter().any(|name| name == kind), "{kind}");
    }
}

#[test]
fn keys_in_user_defined_maps_are_stored_unchanged() {
    let entry = shown(samples().remove(1));
    assert_eq!(entry["Config"], json!({"local_Key": [1, {"x_y": true}]}));
    assert_eq!(shown(samples().remove(0))["Meta"], json!({"a_B": "c"}));
}

#[test]
fn error_for_a_malformed_entry_names_the_field() {
    assert_eq!(
        malformed(json!({"Name": "web"})),
        "Payload does not contain a kind/Kind key at the top level"
    );
    assert_eq!(
        malformed(json!({"Kind": 5})),
        "Kind value in payload is not a string"
    );
    assert_eq!(
        malformed(json!({"Kind": "zz"})),
        "invalid config entry kind: zz"
    );
    let kind = "service-defaults";
    assert_eq!(
        malformed(json!({"Kind": kind, "Name": "web", "Protocl": "http", "Expose": {"x": 1}})),
        "2 errors occurred:\n\t* invalid config key \"Expose.x\"\n\t* invalid config key \"Protocl\"\n\n"
    );
    assert_eq!(
        malformed(json!({"Kind": kind, "Name": "web", "Namespace": "x"})),
        "1 error occurred:\n\t* invalid config key \"Namespace\", namespaces are a consul enterprise feature\n\n"
    );
    assert_eq!(
        malformed(json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": true}]})),
        "1 error(s) decoding:\n\n* 'Splits[0].Weight' expected a number"
    );
    assert!(
        read(json!({"Kind": kind, "Name": "web", "Namespace": "default", "Partition": ""})).is_ok()
    );
}

#[test]
fn invalid_entries_are_refused() {
    for (raw, text) in [
        (
            json!({"Kind": "sameness-group", "Name": "x"}),
            "sameness-groups are an enterprise-only feature",
        ),
        (
            json!({"Kind": "bound-api-gateway", "Name": "x"}),
            "bound-api-gateway config entries cannot be written",
        ),
        (
            json!({"Kind": "proxy-defaults", "Name": "x"}),
            "invalid name (\"x\"), only \"global\" is supported",
        ),
        (json!({"Kind": "service-defaults"}), "Name is required"),
        (
            json!({"Kind": "service-defaults", "Name": "web\n"}),
            "Invalid config entry name \"web\\n\": remove newlines, tabs and other characters that are not printable",
        ),
        (
            json!({"Kind": "service-splitter", "Name": "x"}),
            "no splits configured",
        ),
        (
            json!({"Kind": "service-splitter", "Name": "x", "Splits": [{"Weight": 50}]}),
            "the sum of all split weights must be 100, not 50.000000",
        ),
        (
            json!({"Kind": "service-router", "Name": "x", "Routes": [{"Match": {"HTTP": {"PathExact": "x"}}}]}),
            "Route[0] PathExact doesn't start with '/': \"x\"",
        ),
        (
            json!({"Kind": "ingress-gateway", "Name": "x", "Listeners": [{"Port": 80}]}),
            "No service declared for listener with port 80",
        ),
        (
            json!({"Kind": "service-intentions", "Name": "x", "Sources": [{"Name": "a"}]}),
            "Sources[0].Action must be set to 'allow' or 'deny'",
        ),
        (
            json!({"Kind": "service-intentions", "Name": "x"}),
            "At least one source is required.",
        ),
        (
            json!({"Kind": "inline-certificate", "Name": "x", "Certificate": "no"}),
            "failed to parse certificate PEM",
        ),
        (
            json!({"Kind": "jwt-provider", "Name": "x"}),
            "JSONWebKeySet is required",
        ),
    ] {
        assert_eq!(invalid(raw), text);
    }
    let text = invalid(
        json!({"Kind": "service-resolver", "Name": "x", "Subsets": {"a": {"Filter": "zz ="}}}),
    );
    assert!(
        text.starts_with("Filter for subset \"a\" is not a valid expression: "),
        "{text}"
    );
}

fn wanted(source: &str, destination: &str, action: &str) -> IntentionRequest {
    IntentionRequest {
        source: source.into(),
        destination: destination.into(),
        action: action.into(),
        now: "2026-01-02T03:04:05Z".into(),
        ..IntentionRequest::default()
    }
}

fn entries(all: &[IntentionRequest]) -> Vec<Arc<ConfigEntry>> {
    let mut found: Vec<Arc<ConfigEntry>> = Vec::new();
    for request in all {
        let old = found
            .iter()
            .position(|entry| entry.name == request.destination);
        let entry = old.map(|at| found.remove(at));
        found.push(Arc::new(put(entry.as_deref(), request).unwrap()));
    }
    found
}

/// Whether a service may connect to another; `default` without an intention.
fn allows(all: &[Intention<'_>], source: &str, destination: &str, default: bool) -> bool {
    let decision =
        deciding(all.iter().copied(), source, destination).map(|intention| intention.decision());
    decision.map_or(default, |decision| decision.allowed)
}

#[test]
fn most_specific_intention_decides() {
    let found = entries(&[
        wanted("*", "*", "deny"),
        wanted("web", "*", "allow"),
        wanted("*", "db", "deny"),
        wanted("web", "db", "allow"),
    ]);
    let found = all(&found);
    let ranks: Vec<_> = found
        .iter()
        .map(|intention| intention.precedence())
        .collect();
    assert_eq!(ranks, [9, 8, 6, 5]);
    let allowed = |source, destination| allows(&found, source, destination, true);
    assert!(allowed("web", "db") && allowed("web", "cache"));
    assert!(!allowed("api", "db") && !allowed("api", "cache"));
    assert!(allows(&[], "a", "b", true) && !allows(&[], "a", "b", false));
    assert_eq!(
        found
            .iter()
            .filter(|intention| intention.is_to("cache"))
            .count(),
        2
    );
    assert_eq!(
        found
            .iter()
            .filter(|intention| intention.is_from("api"))
            .count(),
        2
    );
}

#[test]
fn intention_for_a_peer_does_not_apply_to_local_services() {
    let entry = read(json!({
        "Kind": "service-intentions",
        "Name": "db",
        "Meta": {"external-source": "kubernetes"},
        "Sources": [
            {"Name": "web", "Peer": "other", "Action": "allow"},
            {"Name": "*", "Action": "deny"},
        ],
    }));
    let entries = [Arc::new(entry.unwrap())];
    let found = all(&entries);
    assert_eq!(found.len(), 2);
    assert!(!allows(&found, "web", "db", true));
    // Intentions inherit the external source of their entry.
    assert_eq!(found[0].external_source(), "kubernetes");
    assert_eq!(
        json!(found[0])["Meta"],
        json!({"external-source": "kubernetes"})
    );
}

#[test]
fn put_replaces_an_intention_and_removing_the_last_intention_deletes_the_entry() {
    let first = IntentionRequest {
        id: "f0000000-0000-0000-0000-000000000000".into(),
        ..wanted("web", "db", "allow")
    };
    let entry = put(None, &first).unwrap();
    let entry = put(Some(&entry), &wanted("*", "db", "deny")).unwrap();
    let later = IntentionRequest {
        now: "2027-01-01T00:00:00Z".into(),
        ..wanted("web", "db", "deny")
    };
    let entry = Arc::new(put(Some(&entry), &later).unwrap());
    let found = all(std::slice::from_ref(&entry));
    assert_eq!(found.len(), 2);
    assert_eq!(
        (found[0].id(), found[0].action()),
        (first.id.as_str(), "deny")
    );
    let shown = json!(found[0]);
    assert_eq!(shown["CreatedAt"], "2026-01-02T03:04:05Z");
    assert_eq!(shown["UpdatedAt"], "2027-01-01T00:00:00Z");
    let left = remove(&entry, |source| source.name == "web")
        .unwrap()
        .unwrap();
    assert_eq!(remove(&left, |source| source.name == "*"), Ok(None));
}

#[test]
fn invalid_intentions_are_refused() {
    let text = put(None, &wanted("", "d*", "maybe"))
        .unwrap_err()
        .to_string();
    assert_eq!(
        text,
        "3 errors occurred:\n\t* SourceName must be set\n\
         \t* DestinationName: wildcard character '*' cannot be used with partial values\n\
         \t* Action must be set to 'allow' or 'deny'\n\n"
    );
}

proptest! {
    /// Any JSON tree with any kind gives an entry or an error, and an accepted entry round-trips.
    #[test]
    fn reading_arbitrary_json_never_panics_and_accepted_entries_round_trip(kind in 0..Kind::ALL.len(), fields in trees()) {
        let mut raw = fields;
        if let Value::Object(raw) = &mut raw {
            raw.insert("Kind".to_owned(), Kind::ALL[kind].as_str().into());
        }
        if let Ok(entry) = read(raw) {
            let again = read(entry.body());
            prop_assert_eq!(again.map(|again| again.json), Ok(entry.json));
        }
    }
}

/// Replaces a part of `value` with `other`. `at` selects the part.
fn with_other_part(value: &mut Value, mut at: usize, other: Value) {
    let count = match value {
        Value::Array(items) => items.len(),
        Value::Object(fields) => fields.len(),
        _ => 0,
    };
    if count == 0 || at.is_multiple_of(4) {
        *value = other;
        return;
    }
    at /= 4;
    let place = at % count;
    let rest = at / count;
    match value {
        Value::Array(items) => with_other_part(&mut items[place], rest, other),
        Value::Object(fields) => {
            if let Some(part) = fields.values_mut().nth(place) {
                with_other_part(part, rest, other);
            }
        }
        _ => {}
    }
}

proptest! {
    /// No function that derives values from entries panics on any accepted entry.
    #[test]
    #[ignore = "make test-e2e"]
    fn computing_chains_and_gateways_from_mutated_entries_never_panics(
        changes in proptest::collection::vec((0..20_usize, any::<u32>(), trees()), 0..12),
    ) {
        let mut raw = samples();
        let count = raw.len();
        for (which, at, other) in changes {
            let mut entry = raw[which % count].clone();
            with_other_part(&mut entry, at as usize, other);
            raw.push(entry);
        }
        raw.retain(|raw| read(raw.clone()).is_ok());
        let found = written(&raw);
        for entry in found.iter() {
            let kind = entry.kind.parse().unwrap();
            let name = entry.name.as_str();
            let mut without = found.clone();
            without.remove(&entry.kind, name);
            for (before, after) in [(&without, &found), (&found, &without)] {
                let proposed = ProposedChange { kind, name, before, after };
                prop_assert_eq!(consistency::check(proposed), consistency::check(proposed));
            }
            let known = vec![RegisteredService { name: name.to_owned(), in_mesh: true, outside: true }];
            services_of(name, &found, &known);
            gateways_for(Kind::IngressGateway, name, &found, &known);
            gateways_for(Kind::TerminatingGateway, name, &found, &Vec::new());
            central_config::merged(name, entry.body(), &found);
            exports::with_peers(&found, &[name]);
        }
    }
}

fn trees() -> impl Strategy<Value = Value> {
    let names = prop_oneof![
        Just("Name"),
        Just("Sources"),
        Just("Action"),
        Just("splits"),
        Just("weight"),
        Just("Listeners"),
        Just("port"),
        Just("Services"),
        Just("Redirect"),
        Just("connect_timeout"),
        Just("MeshGateway"),
        Just("Mode"),
        Just("zz"),
    ];
    let leaves = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i32>().prop_map(Value::from),
        prop_oneof![
            Just("web"),
            Just("*"),
            Just("5s"),
            Just("allow"),
            Just("http"),
            Just("")
        ]
        .prop_map(Value::from),
    ];
    let tree = leaves.prop_recursive(4, 24, 4, move |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            proptest::collection::btree_map(names.clone(), inner, 0..5).prop_map(|fields| {
                let fields = fields
                    .into_iter()
                    .map(|(name, value)| (name.to_owned(), value));
                Value::Object(fields.collect())
            }),
        ]
    });
    tree.prop_map(|tree| match tree {
        Value::Object(fields) => Value::Object(fields),
        other => json!({"Name": "web", "Sources": other}),
    })
}

#[test]
fn entries_from_a_source_have_only_its_intentions() {
    let sources = json!([{"Name": "web", "Action": "allow"}, {"Name": "api", "Action": "deny"}]);
    let entry = read(json!({"Kind": "service-intentions", "Name": "db", "Sources": sources}));
    let entries = EntrySet::from_iter([ConfigEntry {
        modify_index: 7,
        ..entry.unwrap()
    }]);
    let of_web = from_sources(&entries, &["web".to_owned()]);
    assert_eq!(of_web[0].modify_index, 7);
    let sources: Vec<_> = all(&of_web)
        .iter()
        .map(|intention| intention.source)
        .collect();
    assert_eq!(sources, ["web"]);
    assert_eq!(
        from_sources(&entries, &["db".to_owned(), "WEB".to_owned()]),
        []
    );
}

#[test]
fn intention_that_requires_a_jwt_denies_the_connection() {
    let jwt = json!({"Providers": [{"Name": "sso"}]});
    let entry = |name: &str, jwt: &Value, sources: Value| {
        let raw =
            json!({"Kind": "service-intentions", "Name": name, "JWT": jwt, "Sources": sources});
        std::sync::Arc::new(read(raw).unwrap())
    };
    let web = || json!([{"Name": "web", "Action": "allow"}]);
    for (entries, allowed) in [
        (vec![entry("api", &jwt, web())], false),
        (
            vec![
                entry("api", &jwt, json!([])),
                entry("*", &Value::Null, web()),
            ],
            false,
        ),
        (vec![entry("*", &jwt, json!([]))], false),
        (
            vec![
                entry("*", &jwt, json!([])),
                entry("api", &Value::Null, web()),
            ],
            true,
        ),
    ] {
        let decision = intentions::decide(&entries, "web", "api");
        assert_eq!(
            decision.map(|decision| decision.allowed),
            Some(allowed),
            "{entries:?}"
        );
    }
}

#[test]
fn removing_an_unknown_source_keeps_an_entry_that_only_requires_a_jwt() {
    let jwt = json!({"Providers": [{"Name": "okta"}]});
    let entry = read(json!({"Kind": "service-intentions", "Name": "db", "JWT": jwt})).unwrap();
    assert!(remove(&entry, |_| false).unwrap().is_some());
}

#[test]
fn proxy_defaults_without_a_name_and_with_maps_written_as_lists_are_accepted() {
    let entry = shown(
        json!({"Kind": "proxy-defaults", "Config": [{"protocol": "http"}], "Meta": [{"a": "1"}, {"b": "2"}]}),
    );
    assert_eq!(entry["Name"], "global");
    assert_eq!(entry["Config"], json!({"protocol": "http"}));
    assert_eq!(entry["Meta"], json!({"a": "1", "b": "2"}));
}
