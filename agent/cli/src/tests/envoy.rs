//! `connect envoy -bootstrap`.

use std::path::Path;

use serde_json::{Value, json};

use super::*;

const SIDECAR: &str = "connect envoy -bootstrap -token secret -proxy-id web-proxy";
const GRPC: &str = "-grpc-addr 127.0.0.1:8502";

fn answer(value: Value) -> ScriptedAnswer {
    (200, value.to_string().leak())
}

fn sidecar(config: Value) -> Value {
    json!({
        "Kind": "connect-proxy", "ID": "web-proxy", "Service": "web-proxy", "Datacenter": "dc1",
        "Proxy": {"DestinationServiceName": "web", "DestinationServiceID": "web-1", "Config": config},
    })
}

fn bootstrap(flags: &str, proxy: Value) -> Value {
    let (out, _) = good(&format!("{SIDECAR} {flags}"), &[answer(proxy)]);
    serde_json::from_str(&out).expect("JSON")
}

/// Compares with a golden file; `UPDATE_GOLDEN=1` rewrites it.
fn golden(name: &str, text: &str) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/golden");
    let path = directory.join(name);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap(), "{name}");
}

#[test]
fn sidecar_id_and_grpc_port_are_discovered_from_the_agent() {
    let answers = [
        answer(json!({"xDS": {"Ports": {"Plaintext": 8502, "TLS": -1}}})),
        answer(json!({"web-1": {"ID": "web-1"}, "web-proxy": sidecar(Value::Null)})),
        (401, "ACL support disabled"),
        answer(sidecar(Value::Null)),
    ];
    let (out, sent) = good("connect envoy -bootstrap -sidecar-for web-1", &answers);
    assert_eq!(sent[3], "GET /v1/agent/service/web-proxy");
    golden("envoy-sidecar.json", &out);
}

#[test]
fn every_bootstrap_key_and_flag_has_an_effect() {
    let mut proxy = sidecar(json!({
        "envoy_prometheus_bind_addr": "0.0.0.0:9102",
        "envoy_stats_bind_addr": "[::1]:9103",
        "envoy_statsd_url": "udp://${HOST_IP}:8125",
        "envoy_dogstatsd_url": "$SINK",
        "envoy_stats_flush_interval": "1500ms",
        "envoy_stats_config_json": r#"{"use_all_default_tags": false}"#,
        "envoy_tracing_json": r#"{"http": {"name": "envoy.tracers.zipkin"}}"#,
        "envoy_extra_static_clusters_json": r#"{"name": "a"}, {"name": "b"}"#,
        "envoy_extra_static_listeners_json": r#"{"name": "c"}"#,
        "envoy_extra_stats_sinks_json": r#"{"name": "d"}"#,
    }));
    proxy["Proxy"]["AccessLogs"] =
        json!({"Enabled": true, "Type": "stderr", "TextFormat": "%START_TIME%"});
    let line = format!(
        "{SIDECAR} -node-name n/1 -grpc-addr unix://alloc/grpc.sock -admin-bind 0.0.0.0:19001 -envoy-ready-bind-port 21999 \
         -prometheus-backend-port 20100 -prometheus-scrape-path /scrape -prometheus-ca-file ca.pem \
         -prometheus-cert-file cert.pem -prometheus-key-file key.pem"
    );
    let env = [("HOST_IP", "10.0.0.1"), ("SINK", "unix:///run/dsd.sock")];
    let list = json!({"Node": {"Datacenter": "dc1"}, "Services": [proxy]});
    let ran = run_with(&line, "", &env, &[answer(list)]);
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
    assert!(
        ran.sent[0].ends_with("?filter=ID%20%3D%3D%20%22web-proxy%22&merge-central-config"),
        "{:?}",
        ran.sent
    );
    golden("envoy-customized.json", &ran.out);
}

#[test]
fn stats_tags_are_extracted_from_cluster_and_listener_names() {
    let config = json!({"envoy_stats_tags": ["Canary", "local_cluster=a=\"b\""]});
    let bootstrap = bootstrap(&format!("{GRPC} -omit-deprecated-tags"), sidecar(config));
    let tags = bootstrap["stats_config"]["stats_tags"].as_array().unwrap();
    assert_eq!(tags[0], json!({"tag_name": "canary", "fixed_value": "1"}));
    assert_eq!(tags[1]["fixed_value"], "a=\"b\"");
    assert_eq!(tags[2]["tag_name"], "consul.source.service");
    let extracted = |metric: &str| {
        let values = tags.iter().filter_map(|tag| {
            let regex = regex_lite::Regex::new(tag["regex"].as_str()?).unwrap();
            let value = regex.captures(metric)?.get(2)?.as_str();
            let name = tag["tag_name"].as_str()?.rsplit('.').next()?;
            Some(format!("{name}={value}"))
        });
        values.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        extracted("cluster.f8~v2.db.default.dc2.internal.td.consul.bind_errors"),
        "custom_hash=f8 service_subset=v2 service=db namespace=default datacenter=dc2 routing_type=internal \
         trust_domain=td target=f8~v2.db.default.dc2 full_target=f8~v2.db.default.dc2.internal.td"
    );
    assert_eq!(
        extracted("tcp.upstream.db.default.default.dc1.downstream_cx_total"),
        "service=db namespace=default partition=default datacenter=dc1"
    );
}

#[test]
fn envoy_bootstrap_for_tls_needs_a_ca_and_never_contains_a_private_key() {
    let directory = tempfile::tempdir().unwrap();
    let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap();
    let path = directory.path().join("ca.pem");
    std::fs::write(&path, ca.signing_key.serialize_pem() + &ca.cert.pem()).unwrap();
    let file = path.display();
    let directory = directory.path().display();
    for (flags, has_tls) in [
        (
            format!("-grpc-addr https://localhost:1 -grpc-ca-path {directory}"),
            true,
        ),
        (
            format!("-grpc-addr https://localhost:1 -ca-file {file}"),
            true,
        ),
        (format!("-grpc-addr unix:///s -grpc-ca-file {file}"), true),
        (format!("-grpc-addr unix:///s -ca-file {file}"), false),
    ] {
        let bootstrap = bootstrap(&flags, sidecar(Value::Null));
        let socket = &bootstrap["static_resources"]["clusters"][0]["transport_socket"];
        let context = &socket["typed_config"]["common_tls_context"]["validation_context"];
        let pem = context["trusted_ca"]["inline_string"].as_str();
        assert_eq!(pem, has_tls.then_some(&*ca.cert.pem()), "{flags}");
    }
    let error = bad(&format!("{SIDECAR} -grpc-addr https://localhost:1"), &[]);
    assert!(error.contains("set -grpc-ca-file"), "{error}");
}

#[test]
fn plaintext_to_another_host_despite_a_grpc_ca_must_be_requested() {
    let directory = tempfile::tempdir().unwrap();
    let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap();
    let path = directory.path().join("ca.pem");
    std::fs::write(&path, ca.cert.pem()).unwrap();
    let line = |address: &str| {
        format!(
            "{SIDECAR} -grpc-ca-file {} -grpc-addr {address}",
            path.display()
        )
    };

    let error = bad(&line("192.0.2.1:8502"), &[]);
    assert!(error.contains("or to http://192.0.2.1:8502"), "{error}");
    for address in ["http://192.0.2.1:8502", "127.0.0.1:8502"] {
        let ran = run_with(&line(address), "", &[], &[answer(sidecar(Value::Null))]);
        assert_eq!(ran.code, 0, "{}", ran.err);
    }
}

#[test]
fn bootstrap_template_supports_only_field_substitution() {
    let with = |template: &str| {
        let mut proxy = sidecar(json!({"envoy_bootstrap_json_tpl": template}));
        proxy["Proxy"]["DestinationServiceName"] = json!("a\",\"b");
        proxy
    };
    let template = r#"{"id": " {{- .ProxyCluster -}} ", "port": {{.AgentPort}}, "sinks": [{{ .StatsSinksJSON }}]}"#;
    let wanted = json!({"id": "a\",\"b", "port": 8502, "sinks": []});
    assert_eq!(bootstrap(GRPC, with(template)), wanted);
    let ignored = bootstrap(&format!("{GRPC} -no-central-config"), with(template));
    assert_eq!(ignored["node"]["cluster"], "a\",\"b");
    let error = bad(
        &format!("{SIDECAR} {GRPC}"),
        &[answer(with("{{ if .Token }}"))],
    );
    assert!(
        error.contains("{{ if .Token }} is not supported"),
        "{error}"
    );
}

#[test]
fn error_for_an_invalid_bootstrap_key_includes_the_key() {
    for (key, value) in [
        ("envoy_prometheus_bind_addr", json!("9102")),
        ("envoy_stats_bind_addr", json!(9102)),
        ("envoy_statsd_url", json!("tcp://127.0.0.1:1")),
        ("envoy_dogstatsd_url", json!("$UNSET")),
        ("envoy_stats_tags", json!(["=1"])),
        ("envoy_stats_flush_interval", json!("5m")),
        ("envoy_tracing_json", json!("{},{}")),
        ("envoy_extra_static_clusters_json", json!("[{}]")),
        ("envoy_bootstrap_json_tpl", json!("{{ .Token }}")),
    ] {
        let error = bad(
            &format!("{SIDECAR} {GRPC}"),
            &[answer(sidecar(json!({key: value})))],
        );
        assert!(error.starts_with(&format!("Invalid {key} in ")), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn gateways_register_with_their_addresses_and_a_check() {
    let register = |flags: &str| {
        let line = format!("connect envoy -bootstrap -token t {GRPC} -register {flags}");
        let gateway = answer(json!({"Kind": "any-gateway", "Service": "edge"}));
        let ran = ran(&line, &[(200, ""), gateway]);
        assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{flags}");
        let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        let listener = &parse(&ran.out)["static_resources"]["listeners"][0];
        let ready = listener["address"]["socket_address"]["port_value"].as_u64();
        (parse(&ran.bodies[0]), ready)
    };

    let (ingress, ready) = register("-gateway ingress -service edge");
    assert_eq!(
        [&ingress["ID"], &ingress["Kind"]],
        ["edge", "ingress-gateway"]
    );
    assert_eq!(ingress["Check"]["TCP"], "127.0.0.1:8443");
    assert_eq!(ready, Some(8443));

    let (api, ready) = register("-gateway api");
    assert_eq!((api.get("Check"), ready), (None, None));
    let (api, ready) = register("-gateway api -address [::1]:7");
    assert_eq!(
        (api["Check"]["TCP"].as_str(), ready),
        (Some("[::1]:7"), Some(7))
    );

    let (mesh, ready) = register("-mesh-gateway -address 127.0.0.2 -wan-address 127.0.0.3:443");
    assert_eq!(
        mesh["TaggedAddresses"]["wan"],
        json!({"Address": "127.0.0.3", "Port": 443})
    );
    assert_eq!(
        mesh["Proxy"]["Config"]["envoy_gateway_bind_tagged_addresses"],
        true
    );
    assert_eq!(ready, None);

    let (bound, _) =
        register("-gateway terminating -address 192.0.2.1:1 -bind-address a=0.0.0.0:2");
    let addresses = &bound["Proxy"]["Config"]["envoy_gateway_bind_addresses"];
    assert_eq!(*addresses, json!({"a": {"Address": "0.0.0.0", "Port": 2}}));
}

#[test]
fn invalid_flags_are_rejected_before_anything_is_registered() {
    for (flags, wanted) in [
        ("", "No proxy ID specified"),
        ("-node-name n", "'-node-name' requires '-proxy-id'"),
        ("-gateway egress", "Gateway must be one of"),
        ("-proxy-id p -register", "only be used for gateways"),
        ("-gateway mesh -register -expose-servers", "not supported"),
        (
            "-gateway mesh -register -address 192.0.2.1",
            "will not be bindable",
        ),
        (
            "-gateway mesh -register -admin-bind 19000",
            "expected HOST:PORT",
        ),
        (
            "-gateway mesh -register -prometheus-key-file k",
            "Must provide a CA",
        ),
        (
            "-gateway mesh -register -grpc-addr tcp://a:1",
            "Invalid gRPC address",
        ),
        (
            "-gateway mesh -register -bootstrap=false -envoy-binary /no/such",
            "set -envoy-binary",
        ),
    ] {
        let ran = ran(&format!("connect envoy -bootstrap {GRPC} {flags}"), &[]);
        assert_eq!((ran.code, ran.sent.len()), (1, 0), "{flags}");
        assert!(ran.err.contains(wanted), "{flags}: {}", ran.err);
    }
}

#[test]
fn errors_explain_a_missing_sidecar_grpc_port_or_token() {
    let line = format!("connect envoy -bootstrap {GRPC} -sidecar-for web-1");
    assert!(bad(&line, &[(200, "{}")]).starts_with("No sidecar proxy registered for web-1"));
    let two = json!({"a": sidecar(Value::Null), "b": sidecar(Value::Null)});
    assert!(bad(&line, &[answer(two)]).contains("Select one with -proxy-id"));
    assert!(bad(SIDECAR, &[(200, "{}")]).contains("Set ports.grpc"));
    let answers = [
        (403, "Permission denied"),
        (403, "ACL not found"),
        answer(sidecar(Value::Null)),
    ];
    let ran = ran("connect envoy -bootstrap -proxy-id web-proxy", &answers);
    assert_eq!(ran.code, 0);
    assert!(
        ran.err
            .contains("Defaulting to 127.0.0.1:8502\nNo ACL token"),
        "{}",
        ran.err
    );
}

#[test]
fn gateway_with_a_different_name_or_kind_causes_a_warning() {
    let warnings = |flags: &str| {
        let gateway = answer(json!({"Kind": "ingress-gateway", "Service": "inner"}));
        ran(&format!("{SIDECAR} {GRPC} -gateway {flags}"), &[gateway]).err
    };
    assert_eq!(warnings("ingress -service inner"), "");
    for flags in ["ingress -service edge", "mesh"] {
        assert!(warnings(flags).contains("ingress-gateway \"inner\""));
    }
}
