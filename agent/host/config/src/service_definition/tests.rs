use std::time::Duration;

use serde_json::{Value, json};

use super::{CheckDefinition, Error, Kind, RawDefinition, ServiceDefinition, Tls};
use agent_state::{CheckStatus, Weights};

fn service(value: Value) -> Result<ServiceDefinition, Error> {
    RawDefinition::service(value)?.0.to_service()
}

fn check(value: Value) -> Result<CheckDefinition, Error> {
    RawDefinition::check(value)?.0.to_check()
}

fn refusal<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    result.expect_err("should be refused").to_string()
}

#[test]
fn api_and_file_field_names_parse_to_the_same_service() {
    let api = json!({"ID": "w1", "Name": "web", "Tags": ["a"], "Port": 80, "EnableTagOverride": true,
        "Meta": {"Key_A": "v"}, "TaggedAddresses": {"lan_ipv4": {"Address": "10.0.0.1", "Port": 8}},
        "Weights": {"Passing": 5}, "Unknown": 0,
        "Check": {"HTTP": "http://x/", "Interval": "10s", "DeregisterCriticalServiceAfter": "10s"}});
    let file = json!({"id": "w1", "name": "web", "tags": ["a"], "port": 80, "enable_tag_override": true,
        "meta": {"Key_A": "v"}, "tagged_addresses": [{"lan_ipv4": {"address": "10.0.0.1", "port": 8}}],
        "weights": [{"passing": 5}],
        "check": [{"http": "http://x/", "interval": "10s", "deregister_critical_service_after": "10s"}]});
    let api = service(api).expect("valid");
    let file = RawDefinition::service_in_file(file).expect("known keys");
    assert_eq!(api, file.to_service().expect("valid"));
    assert_eq!(api.service.meta["Key_A"], "v");
    assert_eq!(api.service.tagged_addresses["lan_ipv4"].port, 8);
    let weights = Weights {
        passing: 5,
        warning: 1,
    };
    assert_eq!(api.service.weights, weights);
    let [check] = &api.checks[..] else {
        panic!("one check")
    };
    assert_eq!(
        (&*check.id, &*check.name),
        ("service:w1", "Service 'web' check")
    );
    assert_eq!(
        check.deregister_after,
        Some(Duration::from_secs(60)),
        "raised to the minimum"
    );
    assert_eq!(check.status, CheckStatus::Critical);
    assert_eq!(check.timeout(), Duration::from_secs(10));
}

#[test]
fn unknown_api_keys_are_reported_and_a_misspelt_check_is_refused() {
    let sidecar = json!({"SidecarService": {"Tag": "a", "New": ""}});
    let web = json!({"Name": "web", "Prot": 80, "Connect": sidecar});
    assert_eq!(RawDefinition::service(web).unwrap().1, ["Prot", "Tag"]);
    let why = refusal(service(
        json!({"Name": "web", "Check": {"Htp": "http://x/"}}),
    ));
    assert!(why.starts_with("Invalid check"), "{why}");
}

#[test]
fn an_empty_check_is_ignored() {
    for check in [
        json!({}),
        json!({"TTL": "0s", "Interval": "0s", "Timeout": 0, "HTTP": ""}),
    ] {
        let web =
            json!({"Name": "web", "Check": check, "Connect": {"SidecarService": {"Check": check}}});
        let services = RawDefinition::service(web).unwrap().0.services().unwrap();
        // The sidecar gets its default checks.
        assert_eq!(
            [services[0].checks.len(), services[1].checks.len()],
            [0, 2],
            "{check}"
        );
    }
    refusal(service(json!({"Name": "web", "Check": {"Name": "0s"}})));
}

#[test]
fn unknown_keys_in_files_are_errors() {
    let invalid =
        RawDefinition::service_in_file(json!({"name": "web", "check": {"intervall": "1s"}}));
    assert_eq!(
        invalid.expect_err("unknown").to_string(),
        "check: invalid config key intervall; did you mean interval?"
    );
    let invalid = RawDefinition::service_in_file(json!("web"));
    assert_eq!(
        invalid.expect_err("no object").to_string(),
        "expected an object, found a string"
    );
}

#[test]
fn zero_values_from_client_libraries_count_as_unset() {
    for check in [json!({}), json!({"TTL": null, "HTTP": "", "Args": []})] {
        let web = json!({"Name": "web", "Check": check, "Tags": [null], "Meta": {"a": null}});
        let web = service(web).expect("valid");
        assert_eq!(web.checks, []);
        assert_eq!((&*web.service.tags[0], &*web.service.meta["a"]), ("", ""));
    }
    assert!(service(json!({"Name": "web", "Checks": [{}]})).is_err());
    let in_file = RawDefinition::service_in_file(json!({"name": "web", "check": {}}));
    assert!(in_file.expect("known keys").to_service().is_err());
}

#[test]
fn small_duration_without_a_unit_is_refused() {
    let why = "10 has no unit, and would be read as nanoseconds: write \"10s\" for seconds";
    let web = json!({"name": "web", "check": {"http": "http://x/", "interval": 10}});
    let in_file = RawDefinition::service_in_file(web.clone()).expect_err("ambiguous");
    assert_eq!(in_file.to_string(), format!("check: interval: {why}"));
    assert_eq!(
        refusal(service(web)),
        format!("Request decode failed: check: interval: {why}")
    );
    for key in ["TTL", "Timeout", "DeregisterCriticalServiceAfter"] {
        let refused = check(json!({"Name": "c", key: 0.5}));
        assert!(refusal(refused).contains("write \"0.5s\""), "{key}");
    }
    let exact = check(json!({"Name": "c", "TTL": 1e10, "Timeout": 0})).expect("valid");
    assert_eq!(exact.kind, Kind::Ttl(Duration::from_secs(10)));
    // A persisted definition with such a number stays valid.
    let persisted = RawDefinition(json!({"name": "c", "tcp": "h:1", "interval": 10})).to_check();
    assert_eq!(persisted.expect("valid").interval, Duration::from_secs(1));
}

#[test]
fn names_with_non_printable_characters_are_refused() {
    for name in ["a\nb", "a\tb", "a\u{2028}b"] {
        let why = format!("{name:?} contains a newline, a tab");
        let ttl = json!({"TTL": "1m"});
        for definition in [
            json!({"Name": name}),
            json!({"Name": "a", "ID": name}),
            json!({"Name": "a", "Check": {"CheckID": name, "TTL": "1m"}}),
            json!({"Name": "a", "Checks": [ttl, {"ID": name, "TTL": "1m"}]}),
        ] {
            let text = refusal(service(definition));
            assert!(text.contains(&why), "{text}");
        }
        let text = refusal(check(json!({"Name": name, "TTL": "1m"})));
        assert!(text.contains(&why), "{text}");
    }
    assert!(service(json!({"Name": "a b/ü", "Tags": ["a\nb"]})).is_ok());
    let titled = json!({"CheckID": "disk", "Name": "Disque\u{a0}: espace", "TTL": "1m"});
    assert!(check(titled).is_ok(), "only the ID must be printable");
}

#[test]
fn checks_without_an_id_get_numbered_ids() {
    let found = service(
        json!({"Name": "web", "Checks": [{"TTL": "1s"}, {"CheckID": "mine", "TTL": "1s"}, {"TTL": 5_000_000_000_u64}]}),
    );
    let found = found.expect("valid");
    let ids: Vec<_> = found.checks.iter().map(|check| check.id.as_str()).collect();
    assert_eq!(ids, ["service:web:1", "mine", "service:web:3"]);
    assert_eq!(found.checks[2].kind, Kind::Ttl(Duration::from_secs(5)));
}

#[test]
fn invalid_definitions_are_refused_with_consul_messages() {
    for (value, wanted) in [
        (json!({}), "Missing service name"),
        (
            json!({"Name": "a", "Address": "0.0.0.0"}),
            "Invalid service address",
        ),
        (
            json!({"Name": "a", "Weights": {"Passing": 0}}),
            "Invalid Weights: Passing must be greater than 0",
        ),
        (
            json!({"Name": "a", "Kind": "zz"}),
            "Invalid service: unknown kind of service",
        ),
        (
            json!({"Name": "a", "Kind": "connect-proxy", "Port": 1}),
            "Invalid service: Proxy.DestinationServiceName must be non-empty for Connect proxy services",
        ),
        (
            json!({"Name": "a", "Check": {"Notes": "x"}}),
            "Invalid check: TTL must be > 0 for TTL checks",
        ),
        (
            json!({"Name": "a", "Port": 70000}),
            "Request decode failed: port: invalid value: integer `70000`, expected u16",
        ),
        (
            json!({"Name": "a", "Meta": {"": "x"}}),
            "Invalid Service Meta: Couldn't load metadata pair ('', 'x'): Key cannot be blank",
        ),
    ] {
        assert_eq!(refusal(service(value)), wanted);
    }
    for (value, wanted) in [
        (json!({"TTL": "1s"}), "Missing check name"),
        (
            json!({"Name": "a", "TTL": "1s", "Status": "zz"}),
            "Bad check status",
        ),
        (
            json!({"Name": "a", "HTTP": "http://x"}),
            "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
        ),
        (
            json!({"Name": "a", "TTL": "1s", "Interval": "1s"}),
            "Invalid check: Interval and TTL cannot both be specified",
        ),
        (
            json!({"Name": "a", "AliasService": "b", "TTL": "1s"}),
            "Invalid check: TTL must be not be set for Alias checks",
        ),
        (
            json!({"Name": "a", "TTL": "1s", "FailuresBeforeWarning": 3, "FailuresBeforeCritical": 2}),
            "Invalid check: FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
        ),
        (
            json!({"Name": "a", "TTL": "5"}),
            "Request decode failed: ttl: time: missing unit in duration \"5\": units are h, m, s, ms, us and ns",
        ),
    ] {
        assert_eq!(refusal(check(value)), wanted);
    }
}

#[test]
fn every_kind_of_check_is_parsed() {
    let tls = Some(Tls {
        skip_verify: true,
        server_name: String::new(),
    });
    let address = || "h:1".to_owned();
    for (value, kind) in [
        (
            json!({"TCP": "h:1"}),
            Kind::Tcp {
                address: address(),
                tls: None,
            },
        ),
        (
            json!({"TCP": "h:1", "TCPUseTLS": true, "TLSSkipVerify": true}),
            Kind::Tcp {
                address: address(),
                tls: tls.clone(),
            },
        ),
        (json!({"UDP": "h:1"}), Kind::Udp { address: address() }),
        (
            json!({"GRPC": "h:1"}),
            Kind::Grpc {
                address: address(),
                tls: None,
            },
        ),
        (
            json!({"H2PING": "h:1", "H2PingUseTLS": false}),
            Kind::H2ping {
                address: address(),
                tls: None,
            },
        ),
        (
            json!({"H2PING": "h:1", "TLSSkipVerify": true}),
            Kind::H2ping {
                address: address(),
                tls,
            },
        ),
        (
            json!({"Args": ["a", "b"]}),
            Kind::Script {
                args: vec!["a".into(), "b".into()],
            },
        ),
        (
            json!({"ScriptArgs": ["a"]}),
            Kind::Script {
                args: vec!["a".into()],
            },
        ),
        (
            json!({"DockerContainerID": "web", "Shell": "/bin/bash", "Args": ["/c", "-a"]}),
            Kind::Docker {
                container: "web".into(),
                args: vec!["/c".into(), "-a".into()],
            },
        ),
        (
            json!({"OSService": "ssh"}),
            Kind::OsService { name: "ssh".into() },
        ),
    ] {
        let mut value = value;
        value["Name"] = json!("c");
        value["Interval"] = json!("5ms");
        let found = check(value.clone()).expect("valid");
        assert_eq!(found.kind, kind, "{value}");
        assert_eq!(
            found.interval,
            Duration::from_secs(1),
            "raised to the minimum"
        );
    }
    // A Docker check counts as a program, so it needs the same permission as a script.
    let docker = json!({"Name": "c", "DockerContainerID": "web", "Args": ["/c"], "Interval": "5s"});
    let docker = check(docker).expect("valid");
    assert!(docker.runs_program());
    assert_eq!(docker.row("n").kind, "docker");
    let without = json!({"Name": "c", "DockerContainerID": "web", "Interval": "5s"});
    assert_eq!(
        check(without),
        Err(Error::Check(
            "Args must be set for Docker checks: the command to run in the container".into()
        ))
    );
    let alias = check(json!({"Name": "c", "AliasNode": "n", "AliasService": "s"})).expect("valid");
    assert_eq!(alias.kind.name(), "alias");
    let http = json!({"Name": "c", "http": "http://x", "interval": "1m", "header": {"X-A": ["1"], "X-B": "2"}, "method": "POST"});
    let Kind::Http(http) = check(http).expect("valid").kind else {
        panic!("http")
    };
    assert_eq!(http.header["X-B"], ["2"]);
}

#[test]
fn mesh_fields_are_stored_under_their_api_names() {
    let file = json!({"name": "web-proxy", "kind": "connect-proxy", "port": 20000, "proxy": {
        "destination_service_name": "web", "config": {"local_timeout": 1}, "upstreams": [{"destination_name": "db"}]}});
    let found = RawDefinition::service_in_file(file)
        .expect("known")
        .to_service();
    let mesh = found.expect("valid").service.mesh.expect("a proxy");
    assert_eq!(mesh.destination, "web");
    let proxy: Value = serde_json::from_str(&mesh.proxy).expect("JSON");
    assert_eq!(
        proxy,
        json!({"DestinationServiceName": "web", "Config": {"local_timeout": 1}, "Upstreams": [{"DestinationName": "db"}]})
    );
    let native = service(json!({"Name": "web", "Connect": {"Native": true}})).expect("valid");
    assert_eq!(native.service.mesh_target().as_deref(), Some("web"));
}

#[test]
fn single_upstream_or_expose_path_block_is_parsed_as_a_list() {
    let file = json!({"name": "web-proxy", "kind": "connect-proxy", "port": 20000, "proxy": {
        "destination_service_name": "web", "upstreams": {"destination_name": "db", "local_bind_port": 9191},
        "expose": [{"paths": {"path": "/health"}}]}});
    let found = RawDefinition::service_in_file(file)
        .expect("known")
        .to_service();
    let mesh = found.expect("valid").service.mesh.expect("a proxy");
    let proxy: Value = serde_json::from_str(&mesh.proxy).expect("JSON");
    let upstreams = json!([{"DestinationName": "db", "LocalBindPort": 9191}]);
    assert_eq!(proxy["Upstreams"], upstreams);
    assert_eq!(proxy["Expose"], json!({"Paths": [{"Path": "/health"}]}));
    let old = json!({"name": "web", "proxy": {"Upstreams": {"DestinationName": "db", "LocalBindPort": 9191}}});
    assert_eq!(
        RawDefinition::persisted(old).0["proxy"]["Upstreams"],
        upstreams
    );
    let wrong = json!({"name": "web", "proxy": {"upstreams": [{"local_bind_port": "x"}]}});
    assert_eq!(
        RawDefinition::service_in_file(wrong)
            .unwrap_err()
            .to_string(),
        "proxy: Upstreams: LocalBindPort: expected a number, found a string"
    );
}

#[test]
fn output_size_and_nesting_depth_are_limited() {
    let check = json!({"Name": "c", "TTL": "1s", "OutputMaxSize": 1 << 30});
    let check = RawDefinition::check(check).unwrap().0.to_check().unwrap();
    assert_eq!(check.output_max, Some(1 << 20));
    let config = (0..125).fold(json!(1), |inner, _| json!({"a": inner}));
    assert!(RawDefinition::service(json!({"Name": "s", "Proxy": {"Config": config}})).is_err());
}
