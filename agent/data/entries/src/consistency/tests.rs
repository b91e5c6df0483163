//! Tests of which changes are refused, and with which messages.

use serde_json::{Value, json};

use super::*;
use crate::{read, tests};

/// The error for writing `new` when `others` exist.
fn refused(others: &[Value], new: Value) -> String {
    written(others, new).unwrap_err().to_string()
}

fn written(others: &[Value], new: Value) -> Result<(), Error> {
    checked(others, new, check)
}

/// The result of the leader's check before it proposes `new`, when `others` exist.
fn proposed(others: &[Value], new: Value) -> Result<(), Error> {
    checked(others, new, check_proposal)
}

fn checked(
    others: &[Value],
    new: Value,
    check: fn(ProposedChange<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let new = read(new).unwrap();
    let before = tests::written(others);
    let mut after = before.clone();
    after.insert(new.clone().into());
    check(ProposedChange {
        kind: new.kind.parse().unwrap(),
        name: &new.name,
        before: &before,
        after: &after,
    })
}

/// The result of the check for deleting one entry from `all`.
fn kept(all: Vec<Value>, kind: &str, name: &str) -> Result<(), Error> {
    let before = tests::written(&all);
    let mut after = before.clone();
    after.remove(kind, name);
    check(ProposedChange {
        kind: kind.parse().unwrap(),
        name,
        before: &before,
        after: &after,
    })
}

fn defaults(name: &str, protocol: &str) -> Value {
    json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})
}

fn global(protocol: &str) -> Value {
    json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": protocol}})
}

fn splitter(name: &str) -> Value {
    json!({"Kind": "service-splitter", "Name": name, "Splits": [{"Weight": 100}]})
}

const TCP: &str = "discovery chain \"web\" uses a protocol \"tcp\" that does not permit advanced routing or splitting behavior";

#[test]
fn routers_and_splitters_need_an_http_protocol() {
    assert_eq!(refused(&[], splitter("web")), TCP);
    assert_eq!(refused(&[global("tcp")], splitter("web")), TCP);
    // `service-defaults` takes precedence over `proxy-defaults`.
    assert_eq!(
        refused(&[global("http"), defaults("web", "tcp")], splitter("web")),
        TCP
    );
    for protocol in ["http", "http2", "grpc"] {
        written(&[defaults("web", protocol)], splitter("web")).unwrap();
        written(&[global(protocol)], splitter("web")).unwrap();
    }
    let router = json!({"Kind": "service-router", "Name": "web", "Routes": []});
    assert_eq!(refused(&[], router.clone()), TCP);
    written(&[defaults("WEB", "grpc")], router).unwrap();
}

#[test]
fn protocol_cannot_change_while_a_discovery_chain_depends_on_it() {
    let mesh = vec![defaults("web", "http"), splitter("web")];
    assert_eq!(refused(&mesh, defaults("web", "tcp")), TCP);
    written(&mesh, defaults("web", "grpc")).unwrap();
    assert_eq!(
        kept(mesh, "service-defaults", "web")
            .unwrap_err()
            .to_string(),
        TCP
    );
    let mesh = vec![global("http"), splitter("web")];
    assert_eq!(refused(&mesh, global("tcp")), TCP);
    assert_eq!(
        kept(mesh, "proxy-defaults", "global")
            .unwrap_err()
            .to_string(),
        TCP
    );
    kept(
        vec![global("http"), splitter("web")],
        "service-splitter",
        "web",
    )
    .unwrap();
    // Chains that lead to a service are checked, as well as its own chain.
    let mesh = [
        global("http"),
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 50}, {"Weight": 50, "Service": "b"}]}),
    ];
    assert_eq!(
        refused(&mesh, defaults("b", "tcp")),
        "discovery chain \"web\" uses inconsistent protocols; service \"b\" has \"tcp\" which is not \"http\""
    );
}

#[test]
fn leader_also_checks_chains_that_reach_the_changed_service_indirectly() {
    let router = json!({"Kind": "service-router", "Name": "web", "Routes": [
        {"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"Service": "cache"}}]});
    let splitter = json!({"Kind": "service-splitter", "Name": "cache", "Splits": [{"Weight": 100, "Service": "db"}]});
    let intentions = json!({"Kind": "service-intentions", "Name": "Web", "Sources": [{"Name": "*", "Action": "allow"}]});
    let mut mesh = vec![
        defaults("db", "grpc"),
        defaults("web", "grpc"),
        splitter,
        router,
    ];
    let wrong = "uses inconsistent protocols; service \"db\" has \"http\" which is not \"grpc\"";
    // As in Consul, services without intentions are not checked until they get one.
    proposed(&mesh, defaults("db", "http")).unwrap();
    proposed(&mesh, intentions.clone()).unwrap();
    let mut broken = mesh.clone();
    broken[0] = defaults("db", "http");
    let why = proposed(&broken, intentions.clone())
        .unwrap_err()
        .to_string();
    assert!(why.contains(wrong), "{why}");

    mesh.push(intentions.clone());
    let why = proposed(&mesh, defaults("db", "http"))
        .unwrap_err()
        .to_string();
    assert!(why.contains(wrong), "{why}");
    proposed(&mesh, defaults("other", "http")).unwrap();
    // The check at apply time still accepts the change, so old log entries keep their meaning.
    written(&mesh, defaults("db", "http")).unwrap();
    // A stored chain that is already broken does not block other changes.
    broken.push(intentions);
    let described =
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http", "Meta": {"a": "b"}});
    proposed(&broken, described).unwrap();
    proposed(&broken, defaults("db", "grpc")).unwrap();
}

#[test]
fn referenced_subsets_cannot_be_removed() {
    let resolver = json!({"Kind": "service-resolver", "Name": "b", "Subsets": {"v1": {}}});
    let mesh = vec![
        global("http"),
        resolver,
        json!({"Kind": "service-router", "Name": "web", "Routes": [{"Destination": {"Service": "b", "ServiceSubset": "v1"}}]}),
    ];
    let wrong = "service \"b\" does not have a subset named \"v1\"";
    assert_eq!(
        kept(mesh.clone(), "service-resolver", "b")
            .unwrap_err()
            .to_string(),
        wrong
    );
    let other = json!({"Kind": "service-resolver", "Name": "b", "Subsets": {"v2": {}}});
    assert_eq!(refused(&mesh, other), wrong);
}

#[test]
fn listeners_must_match_the_protocol_of_their_services() {
    let ingress = |protocol: &str, service: &str| {
        json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [
            {"Port": 80, "Protocol": protocol, "Services": [{"Name": service}]}]})
    };
    assert_eq!(
        refused(&[], ingress("http", "web")),
        "service \"web\" has protocol \"tcp\", which does not match defined listener protocol \"http\""
    );
    written(&[], ingress("http", "*")).unwrap();
    written(&[defaults("web", "http")], ingress("http", "web")).unwrap();
    // Writing the gateway requires an exact protocol match. Writing a service may leave it behind a TCP listener.
    assert_eq!(
        refused(&[defaults("web", "http")], ingress("tcp", "web")),
        "service \"web\" has protocol \"http\", which does not match defined listener protocol \"tcp\""
    );
    written(&[ingress("tcp", "web")], defaults("web", "http")).unwrap();
    let with_remedy = "service \"web\" has protocol \"tcp\", which does not match defined listener protocol \"http\": remove it from port 80 of the ingress-gateway \"in\" first";
    assert_eq!(
        refused(
            &[ingress("http", "web"), defaults("web", "http")],
            defaults("web", "tcp")
        ),
        with_remedy
    );
    let all = vec![ingress("http", "web"), global("http")];
    assert_eq!(
        kept(all, "proxy-defaults", "global")
            .unwrap_err()
            .to_string(),
        with_remedy
    );
}

#[test]
fn l7_intentions_need_an_http_protocol() {
    let permits = json!({"Kind": "service-intentions", "Name": "web", "Sources": [
        {"Name": "a", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]}]});
    let wrong = "service \"web\" has protocol \"tcp\", which is incompatible with L7 intentions permissions";
    assert_eq!(refused(&[], permits.clone()), wrong);
    let mesh = vec![defaults("web", "http"), permits];
    assert_eq!(refused(&mesh, defaults("web", "tcp")), wrong);
    assert_eq!(
        kept(mesh, "service-defaults", "web")
            .unwrap_err()
            .to_string(),
        wrong
    );
}

#[test]
fn duplicate_gateway_name_unknown_jwt_provider_and_forbidden_mtls_mode_are_refused() {
    let ingress = json!({"Kind": "ingress-gateway", "Name": "g", "Listeners": []});
    let terminating = json!({"Kind": "terminating-gateway", "Name": "g", "Services": []});
    assert_eq!(
        refused(std::slice::from_ref(&ingress), terminating),
        "cannot create a \"terminating-gateway\" config entry with name \"g\", a \"ingress-gateway\" config entry with that name already exists"
    );
    let intentions = json!({"Kind": "service-intentions", "Name": "web", "JWT": {"Providers": [{"Name": "okta"}]},
                            "Sources": [{"Name": "*", "Action": "allow"}]});
    assert_eq!(
        refused(&[], intentions.clone()),
        "1 error occurred:\n\t* Referenced JWT Provider does not exist. Provider Name: okta\n\n"
    );
    let provider = json!({"Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": {"Local": {"Filename": "/k"}}});
    written(&[provider], intentions).unwrap();
    let permissive =
        json!({"Kind": "service-defaults", "Name": "web", "MutualTLSMode": "permissive"});
    assert_eq!(
        refused(&[], permissive.clone()),
        "cannot set MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS=false in the mesh config entry"
    );
    let mesh = json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true});
    written(&[mesh], permissive).unwrap();
}

#[test]
fn exported_services_cannot_lead_to_another_datacenter() {
    let exports = json!({"Kind": "exported-services", "Name": "default", "Services": [
        {"Name": "web", "Consumers": [{"Peer": "east"}]}]});
    let failover = json!({"Kind": "service-resolver", "Name": "web", "Failover": {"*": {"Datacenters": ["dc2"]}}});
    let wrong = "peer exported service \"web\" contains cross-datacenter failover";
    assert_eq!(
        refused(std::slice::from_ref(&failover), exports.clone()),
        wrong
    );
    assert_eq!(refused(&[exports], failover), wrong);
}

#[test]
fn chain_with_too_many_failover_targets_is_refused_only_when_it_is_proposed() {
    let subsets = || (0..100).map(|number| format!("v{number}"));
    let resolver = |datacenters: usize| {
        let datacenters = Value::from_iter((0..datacenters).map(|number| format!("far{number}")));
        let subsets = Value::from_iter(subsets().map(|name| (name, json!({}))));
        json!({"Kind": "service-resolver", "Name": "db", "Subsets": subsets, "Failover": {"*": {"Datacenters": datacenters}}})
    };
    let routes =
        subsets().map(|name| json!({"Destination": {"Service": "db", "ServiceSubset": name}}));
    let router =
        json!({"Kind": "service-router", "Name": "web", "Routes": Value::from_iter(routes)});

    let others = [global("http"), router.clone()];
    assert_eq!(proposed(&others, resolver(100)), Ok(()));
    let error = proposed(&others, resolver(101)).unwrap_err().to_string();
    assert!(
        error.starts_with("discovery chain \"web\" has more than 10000 failover targets"),
        "{error}"
    );
    assert_eq!(written(&others, resolver(101)), Ok(()));
    // A chain that is too large already can shrink step by step, but cannot grow.
    let too_large = [global("http"), router, resolver(102)];
    assert_eq!(proposed(&too_large, resolver(101)), Ok(()));
    assert!(proposed(&too_large, resolver(103)).is_err());
}

#[test]
fn failover_target_with_a_long_filter_counts_several_times() {
    let resolver = |value: &str| {
        let datacenters = Value::from_iter((0..1000).map(|number| format!("far{number}")));
        json!({"Kind": "service-resolver", "Name": "db", "DefaultSubset": "v1", "Failover": {"*": {"Datacenters": datacenters}},
            "Subsets": {"v1": {"Filter": format!("Service.Meta.version == {value}")}}})
    };
    assert_eq!(proposed(&[], resolver("one")), Ok(()));
    let error = proposed(&[], resolver(&"x".repeat(4000))).unwrap_err();
    assert!(error.to_string().contains("failover targets"), "{error}");
}
