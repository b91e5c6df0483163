//! Tests that convert snapshots from a real Consul, and synthetic ones.

use flate2::Compression;
use flate2::write::GzEncoder;
use rmpv::Value;
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::*;
use agent_state::{
    Behavior, CheckStatus, ConfigEntry, ImportedRows, KvEntry, NodeInfo, Service, Store,
};

const WITH_ACLS: &[u8] = include_bytes!("../../../../tests/consul-snapshots/with-acls.snap");
const WITHOUT_ACLS: &[u8] = include_bytes!("../../../../tests/consul-snapshots/without-acls.snap");

fn rows(archive: &[u8]) -> ImportedRows {
    convert(archive).expect("readable").rows
}

fn key<'a>(rows: &'a ImportedRows, key: &str) -> &'a KvEntry {
    let mut keys = rows.keys.iter();
    keys.find(|entry| entry.key() == key).expect("the key")
}

fn node<'a>(rows: &'a ImportedRows, name: &str) -> &'a NodeInfo {
    let mut nodes = rows.nodes.iter();
    nodes.find(|info| info.node.node == name).expect("the node")
}

fn service<'a>(info: &'a NodeInfo, id: &str) -> &'a Service {
    let mut services = info.services.iter();
    services
        .find(|service| service.id == id)
        .expect("the service")
}

fn parse(text: &str) -> Json {
    serde_json::from_str(text).expect("JSON")
}

#[test]
fn metadata_of_the_snapshot_is_read() {
    let about = convert(WITH_ACLS).expect("readable").about;
    assert_eq!(about.id, "2-74-1798069023174");
    assert_eq!((about.index, about.term), (74, 2));
    assert_eq!((about.size, about.version), (102_476, 1));
}

#[test]
fn keys_are_converted_with_flags_indexes_and_locks() {
    let rows = rows(WITH_ACLS);
    assert_eq!(rows.keys.len(), 7);
    let greeting = key(&rows, "greeting");
    assert_eq!(greeting.value(), b"hello");
    let meta = greeting.meta();
    assert_eq!(meta.flags, 42);
    assert_eq!((meta.create_index, meta.modify_index), (23, 23));
    assert_eq!(key(&rows, "app/config/bytes").value(), [0, 255, 254, 1]);
    assert!(key(&rows, "app/config/empty").value().is_empty());
    assert_eq!(key(&rows, "app/grüße").value(), "schön".as_bytes());
    assert_eq!(key(&rows, "app/large").value().len(), 70_000);

    let named = |name: &str| {
        let mut sessions = rows.sessions.iter();
        sessions.find(|session| session.name == name).expect("it")
    };
    let session = named("with-lock");
    assert_eq!(
        (session.node.as_str(), &*session.ttl),
        ("old-server", "24h")
    );
    assert_eq!(session.lock_delay, 5_000_000_000);
    assert_eq!(session.node_checks, ["serfHealth"]);
    let lock = key(&rows, "locks/leader").meta();
    assert_eq!((lock.session, lock.lock_index), (Some(session.id), 1));

    let session = named("external");
    assert_eq!(session.behavior, Behavior::Delete);
    assert!(session.node_checks.is_empty());
    assert_eq!(session.check_ids().collect::<Vec<_>>(), ["db-tcp"]);
    assert_eq!(
        key(&rows, "locks/external").meta().session,
        Some(session.id)
    );
}

#[test]
fn the_catalog_is_converted() {
    let rows = rows(WITH_ACLS);
    assert_eq!(rows.nodes.len(), 2);
    let info = node(&rows, "external-db");
    let id = Uuid::try_parse("aaaaaaaa-0000-4000-8000-000000000001").ok();
    assert_eq!((info.node.id, info.node.address.as_str()), (id, "10.1.2.3"));
    assert_eq!(info.node.tagged_addresses["wan"], "203.0.113.7");
    assert_eq!(info.node.meta["external-node"], "true");
    assert_eq!(info.node.datacenter, "dc1");

    let db = service(info, "db1");
    assert_eq!((db.service.as_str(), db.port), ("db", 5432));
    assert_eq!(*db.tags, ["primary", "v1"]);
    assert_eq!((db.weights.passing, db.weights.warning), (10, 2));
    assert_eq!(db.tagged_addresses["wan"].port, 15432);
    assert!(db.enable_tag_override);
    assert_eq!(db.locality().expect("a locality").zone, "eu-1");
    assert_eq!(db.mesh_target(), None);

    let proxy = service(info, "db1-proxy");
    assert_eq!(proxy.kind, "connect-proxy");
    assert_eq!(proxy.mesh_target().as_deref(), Some("db"));
    let settings = parse(&proxy.mesh.as_ref().expect("a proxy").proxy);
    assert_eq!(
        settings,
        json!({
            "DestinationServiceName": "db", "DestinationServiceID": "db1", "LocalServicePort": 5432,
            "Mode": "transparent", "Config": {"protocol": "tcp"},
            "Upstreams": [{
                "DestinationName": "cache", "LocalBindPort": 9191, "Config": {"connect_timeout_ms": 1000},
            }],
        })
    );

    let native = service(info, "native1");
    assert_eq!(native.mesh_target().as_deref(), Some("native"));

    let check = |id: &str| {
        let mut checks = info.checks.iter();
        checks.find(|check| check.check_id == id).expect("a check")
    };
    let tcp = check("db-tcp");
    assert_eq!(tcp.status, CheckStatus::Passing);
    assert_eq!((&*tcp.service_id, &*tcp.service_name), ("db1", "db"));
    assert_eq!((&*tcp.output, &*tcp.kind), ("connected", "tcp"));
    assert_eq!(
        parse(&tcp.definition),
        json!({
            "TCP": "10.1.2.4:5432", "Interval": "10s", "Timeout": "2s", "DeregisterCriticalServiceAfter": "1h0m0s",
        })
    );
    assert_eq!(check("ping").status, CheckStatus::Warning);
    assert_eq!(check("ping").definition, "");

    let mut coordinates = rows.coordinates.iter();
    let place = coordinates.find(|row| row.node == "external-db");
    assert_eq!(place.expect("a coordinate").place.vec[7], 0.8);
    let mut addresses = rows.virtual_ips.iter();
    let address = addresses.find(|row| row.service == "db").expect("it");
    assert_eq!(address.address().to_string(), "240.0.0.1");
}

#[test]
fn queries_and_autopilot_are_converted() {
    let rows = rows(WITH_ACLS);
    let named = |name: &str| {
        let mut queries = rows.queries.iter();
        queries.find(|query| query.name == name).expect("a query")
    };
    let query = named("nearest-db");
    assert!(!query.session.is_empty());
    assert_eq!(query.dns.ttl, "30s");
    let service = &query.service;
    assert_eq!((&*service.service, &*service.near), ("db", "_agent"));
    assert_eq!(service.tags, ["primary", "!old"]);
    assert_eq!(service.failover.nearest_n, 2);
    assert_eq!(service.failover.datacenters, ["dc2"]);
    assert_eq!(service.ignore_check_ids, ["ping"]);
    assert_eq!(named("geo-").template.kind, "name_prefix_match");

    let autopilot = rows.autopilot.expect("a configuration");
    assert!(!autopilot.cleanup_dead_servers);
    assert_eq!(autopilot.last_contact_threshold.as_millis(), 500);
    assert_eq!(autopilot.server_stabilization_time.as_secs(), 12);
    assert_eq!(
        (autopilot.min_quorum, autopilot.max_trailing_logs),
        (3, 300)
    );
}

#[test]
fn config_entries_of_every_kind_are_converted() {
    let rows = rows(WITH_ACLS);
    let body = |kind: &str, name: &str| {
        let is_it = |entry: &&ConfigEntry| entry.kind == kind && entry.name == name;
        let entry = rows.entries.iter().find(is_it);
        let entry = entry.unwrap_or_else(|| panic!("no {kind}/{name}"));
        assert_ne!(entry.modify_index, 0);
        parse(&entry.json)
    };
    assert_eq!(rows.entries.len(), 17);
    for (kind, name, path, wanted) in [
        (
            "proxy-defaults",
            "global",
            "/Config/nested/a",
            json!([1, 2.5, true, "t"]),
        ),
        (
            "mesh",
            "mesh",
            "/TLS/Incoming/TLSMinVersion",
            json!("TLSv1_2"),
        ),
        (
            "service-defaults",
            "api",
            "/UpstreamConfig/Defaults/PassiveHealthCheck/Interval",
            json!(5_000_000_000_u64),
        ),
        ("service-defaults", "dest", "/Destination/Port", json!(443)),
        ("service-resolver", "api", "/ConnectTimeout", json!("15s")),
        ("service-splitter", "api", "/Splits/0/Weight", json!(90.5)),
        (
            "service-router",
            "api",
            "/Routes/0/Destination/RetryOnStatusCodes",
            json!([502, 503]),
        ),
        (
            "ingress-gateway",
            "ingress",
            "/Listeners/0/Services/0/Hosts/0",
            json!("api.example.org"),
        ),
        (
            "terminating-gateway",
            "terminating",
            "/Services/0/SNI",
            json!("legacy.example.org"),
        ),
        (
            "exported-services",
            "default",
            "/Services/0/Consumers/0/Peer",
            json!("other"),
        ),
        (
            "service-intentions",
            "db",
            "/Sources/2/Action",
            json!("deny"),
        ),
        (
            "service-intentions",
            "api",
            "/Sources/0/Permissions/0/HTTP/PathPrefix",
            json!("/v1"),
        ),
        (
            "jwt-provider",
            "issuer",
            "/Issuer",
            json!("https://issuer.example.org"),
        ),
        ("api-gateway", "gateway", "/Listeners/1/Port", json!(9443)),
        (
            "http-route",
            "route",
            "/Rules/0/Filters/URLRewrite/Path",
            json!("/x"),
        ),
        ("tcp-route", "route", "/Services/0/Name", json!("db")),
    ] {
        assert_eq!(
            body(kind, name).pointer(path),
            Some(&wanted),
            "{kind} {path}"
        );
    }
    let certificate = body("inline-certificate", "cert");
    let key = certificate["PrivateKey"].as_str().expect("a key");
    assert!(key.starts_with("-----BEGIN PRIVATE KEY-----"));
}

#[test]
fn acls_are_converted_with_ids_and_secrets() {
    let rows = rows(WITH_ACLS);
    let acl = rows.acl.expect("ACLs");
    assert_eq!(acl.tokens.len(), 4);
    let token = |secret: &str| {
        let mut tokens = acl.tokens.iter();
        tokens
            .find(|token| token.secret == secret)
            .expect("a token")
    };
    let reader = token("bbbbbbbb-0000-4000-8000-000000000002");
    let accessor = "bbbbbbbb-0000-4000-8000-000000000001";
    assert_eq!(reader.accessor.to_string(), accessor);
    assert_eq!(reader.description, "a reader");

    let policy = acl.policies.first().expect("a policy");
    assert_eq!((acl.policies.len(), &*policy.name), (1, "reads-keys"));
    assert_eq!(policy.rules, "key_prefix \"\" { policy = \"read\" }");
    assert_eq!(reader.grants.policies, [policy.id]);
    let role = acl.roles.first().expect("a role");
    assert_eq!(reader.roles, [role.id]);
    assert_eq!(role.grants.node_identities[0].node_name, "n1");
    assert_eq!(role.grants.service_identities[0].datacenters, ["dc1"]);

    let expiring = token("bbbbbbbb-0000-4000-8000-000000000004");
    let life = expiring.expires_ms.expect("an end") - expiring.created_ms;
    assert_eq!(life, 23 * 3_600_000);
    assert!(expiring.local);

    let method = acl.methods.first().expect("an auth method");
    assert_eq!((&*method.kind, &*method.token_locality), ("jwt", "global"));
    assert_eq!(method.max_ttl_ms, 3_600_000);
    let config = parse(&method.config);
    assert_eq!(config["BoundAudiences"], json!(["consul"]));
    let rule = acl.rules.first().expect("a binding rule");
    assert_eq!(
        (&*rule.auth_method, &*rule.bind_name),
        ("jwt", "${value.name}")
    );
}

#[test]
fn ca_is_converted_with_its_private_key() {
    let (config, roots) = rows(WITH_ACLS).ca.expect("an authority");
    assert_eq!(config.provider, "consul");
    assert_eq!(parse(&config.config)["LeafCertTTL"], "72h");
    let [root] = &roots[..] else {
        panic!("{roots:?}");
    };
    assert!(root.active && root.signing_key.contains("PRIVATE KEY"));
    assert_eq!(root.external_trust_domain, config.cluster_id.to_string());
    assert_eq!(root.rotated_out_at_ms, None);
    assert!(root.not_after_ms > root.not_before_ms);
}

#[test]
fn unconverted_records_are_counted() {
    let counts = |archive| {
        let items = convert(archive).expect("readable").left_out.items();
        let counts = items.into_iter().map(|item| (item.kind, item.count));
        counts.collect::<Vec<_>>()
    };
    let expected = |counts: &[(&str, usize)]| -> Vec<(String, usize)> {
        let counts = counts.iter();
        counts
            .map(|(kind, count)| ((*kind).to_owned(), *count))
            .collect()
    };
    assert_eq!(
        counts(WITH_ACLS),
        expected(&[
            ("ConfigEntry", 1),
            ("FederationState", 1),
            ("Peering", 1),
            ("PeeringSecret", 1),
            ("SystemMetadata", 4),
        ])
    );
    assert_eq!(
        counts(WITHOUT_ACLS),
        expected(&[("FederationState", 1), ("SystemMetadata", 3)])
    );
}

#[test]
fn a_cluster_without_acls_has_no_acl_tables() {
    let rows = rows(WITHOUT_ACLS);
    assert!(rows.acl.is_none());
    assert_eq!(
        key(&rows, "greeting").value(),
        b"hello from an open cluster"
    );
    let store = Store::import(rows);
    assert!(store.acl().is_empty());
    assert_eq!(store.counts().nodes, 2);
}

#[test]
fn record_types_and_sizes_match_consul_snapshot_inspect() {
    let mut sizes = std::collections::BTreeMap::new();
    let each = |record: &Record| {
        let size = sizes.entry(record.type_name()).or_insert((0, 0));
        *size = (size.0 + 1, size.1 + record.size());
    };
    let about = convert_with(WITH_ACLS, each).expect("readable").about;
    // The expected values are from `consul snapshot inspect -format=json`.
    assert_eq!(sizes["KVS"], (7, 70_658));
    assert_eq!(sizes["ConfigEntry"], (18, 11_950));
    assert_eq!(sizes["Index"], (43, 1357));
    let total: usize = sizes.values().map(|(_, size)| size).sum();
    assert_eq!(total as u64, about.size);
}

#[test]
fn truncated_and_changed_archives_are_refused() {
    for len in (0..WITHOUT_ACLS.len()).step_by(13) {
        assert!(convert(&WITHOUT_ACLS[..len]).is_err(), "cut at {len}");
    }

    let about = convert(WITHOUT_ACLS).expect("readable").about;
    // Skip the gzip header, whose timestamp is not covered by a checksum.
    let bits = (10 * 8..WITHOUT_ACLS.len() * 8).step_by(61);
    let all = bits.len();
    let mut refused = 0;
    for bit in bits {
        let mut damaged = WITHOUT_ACLS.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        match convert(&damaged) {
            Err(_) => refused += 1,
            // The flipped bit was padding, so the checksums still match.
            Ok(same) => assert_eq!(same.about, about),
        }
    }
    assert!(refused + 2 > all, "{refused} of {all}");
}

/// An archive of a state, with the right checksums.
fn archive(state: &[u8]) -> Vec<u8> {
    let meta = br#"{"Version":1,"ID":"1-9-5","Index":9,"Term":1,"Size":7}"#;
    let sum = |bytes: &[u8]| data_encoding::HEXLOWER.encode(&Sha256::digest(bytes));
    let sums = format!("{}  meta.json\n{}  state.bin\n", sum(meta), sum(state));
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let mut files = tar::Builder::new(encoder);
    for (name, bytes) in [
        ("meta.json", &meta[..]),
        ("state.bin", state),
        ("SHA256SUMS", sums.as_bytes()),
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        files.append_data(&mut header, name, bytes).expect("memory");
    }
    let encoder = files.into_inner().expect("memory");
    encoder.finish().expect("memory")
}

fn message(value: Json) -> Value {
    match value {
        Json::Null => Value::Nil,
        Json::Bool(is) => is.into(),
        Json::Number(number) => number.as_u64().unwrap_or_default().into(),
        Json::String(text) => text.into(),
        Json::Array(items) => Value::Array(items.into_iter().map(message).collect()),
        Json::Object(fields) => {
            let fields = fields.into_iter();
            Value::Map(
                fields
                    .map(|(key, value)| (key.into(), message(value)))
                    .collect(),
            )
        }
    }
}

/// Converts a state of these records.
fn convert_records(records: Vec<(u8, Value)>) -> Converted {
    let mut state = Vec::new();
    let write = |state: &mut Vec<u8>, value: &Value| {
        rmpv::encode::write_value(state, value).expect("memory");
    };
    write(&mut state, &message(json!({"LastIndex": 9})));
    for (kind, value) in records {
        state.push(kind);
        write(&mut state, &value);
    }
    convert(&archive(&state)).expect("readable")
}

fn lines(left_out: &LeftOut) -> Vec<String> {
    left_out.items().iter().map(ToString::to_string).collect()
}

#[test]
fn unknown_types_are_named_and_skipped() {
    let converted = convert_records(vec![
        (44, message(json!({"Name": "new"}))),
        (172, message(json!([1, 2]))),
        (2, message(json!({"Key": "a", "Value": "1"}))),
    ]);
    assert_eq!(converted.rows.keys.len(), 1);
    assert_eq!(
        lines(&converted.left_out),
        [
            "1 Unknown(172): this version does not support the type",
            "1 Unknown(44): this version does not support the type (new)"
        ]
    );
}

#[test]
fn named_ports_are_converted_and_unknown_fields_are_reported_as_lost() {
    let ports = json!([{"Name": "http", "Port": 80, "Default": true}, {"Name": "admin", "Port": 81, "Default": false, "New": 1}]);
    let web = json!({"ID": "web", "Service": "web", "Port": 0, "Ports": ports, "Meta": {"a": "b"}, "Unset": {"Mode": ""}});
    let role = json!({"Name": "r", "NodeIdentities": [{"NodeName": "n", "New": true}]});
    let converted = convert_records(vec![
        (
            record::REGISTER,
            message(json!({"Node": "n", "Service": web})),
        ),
        (record::KVS, message(json!({"Key": "k", "New": "x"}))),
        (record::ACL_ROLE, message(role)),
    ]);
    let web = service(node(&converted.rows, "n"), "web");
    assert_eq!((web.port, web.ports().len()), (80, 2));
    assert_eq!(
        lines(&converted.left_out),
        [
            "1 ACLRole: this version does not support the field NodeIdentities.New (r)",
            "1 KVS: this version does not support the field New (k)",
            "1 Register: this version does not support the field Service.Ports.New (n)",
        ]
    );
}

#[test]
fn legacy_token_is_left_out_only_if_it_has_embedded_rules() {
    let management = vec![agent_state::GLOBAL_MANAGEMENT];
    for (kind, rules, wanted) in [
        ("management", "", Some(management)),
        ("client", "", Some(Vec::new())),
        ("client", "key \"\" { policy = \"read\" }", None),
    ] {
        let token = json!({"AccessorID": Uuid::from_u128(7).to_string(), "SecretID": "s", "Type": kind, "Rules": rules});
        let converted = convert_records(vec![(record::ACL_TOKEN, message(token))]);
        let mut tokens = converted.rows.acl.iter().flat_map(|acl| &acl.tokens);
        let policies = tokens.next().map(|token| token.grants.policies.clone());
        assert_eq!(policies, wanted, "{kind} {rules}");
    }
}

#[test]
fn session_checks_are_merged_from_checks_and_node_checks() {
    let session =
        json!({"Node": "n", "NodeChecks": ["serfHealth"], "Checks": ["serfHealth", "db"]});
    let converted = convert_records(vec![
        (0, message(json!({"Node": "n"}))),
        (3, message(session)),
    ]);
    assert_eq!(converted.rows.sessions[0].node_checks, ["serfHealth", "db"]);
}

#[test]
fn check_references_ignore_case_and_an_unknown_status_becomes_warning() {
    let check = json!({"CheckID": "Sql", "ServiceID": "db", "Status": "unknown"});
    let converted = convert_records(vec![
        (0, message(json!({"Node": "n", "Service": {"ID": "Db"}}))),
        (0, message(json!({"Node": "n", "Check": check}))),
        (3, message(json!({"Node": "N", "NodeChecks": ["sql"]}))),
    ]);
    let check = &converted.rows.nodes[0].checks[0];
    assert_eq!(check.service_id, "Db");
    assert_eq!(check.status, CheckStatus::Warning);
    assert_eq!(converted.rows.sessions[0].node_checks, ["Sql"]);
}

#[test]
fn lock_is_released_if_its_sessions_node_is_missing() {
    let session = "4ba23497-5cbd-8c79-ba12-337de76e1191";
    let converted = convert_records(vec![
        (
            3,
            message(json!({"ID": session, "Node": "gone", "Behavior": "release"})),
        ),
        (
            2,
            message(json!({"Key": "lock", "Value": "1", "Session": session, "LockIndex": 4})),
        ),
        (7, message(json!({"Name": "query", "Session": session}))),
    ]);
    let lock = key(&converted.rows, "lock").meta();
    assert_eq!((lock.session, lock.lock_index), (None, 4));
    assert!(converted.rows.sessions.is_empty() && converted.rows.queries.is_empty());
    assert_eq!(converted.left_out.items().len(), 2);
}

#[test]
fn rows_of_peers_and_other_namespaces_are_left_out() {
    let not_utf8 = Value::Binary(vec![b'a', 0xff]);
    let converted = convert_records(vec![
        (
            0,
            message(json!({"Node": "n", "Address": "10.0.0.1", "PeerName": "other"})),
        ),
        (2, message(json!({"Key": "a", "Namespace": "team"}))),
        (2, message(json!({"Key": "b", "Namespace": "default"}))),
        (2, Value::Map(vec![("Key".into(), not_utf8)])),
        (2, message(json!(["no", "object"]))),
    ]);
    assert!(converted.rows.nodes.is_empty());
    assert_eq!(converted.rows.keys.len(), 1);
    assert_eq!(converted.left_out.items().len(), 4);
}

#[test]
fn old_intentions_become_config_entries() {
    let intention = |id: &str, source: &str, action: &str| {
        let fields = json!({
            "ID": id, "SourceNS": "default", "SourceName": source, "DestinationNS": "default",
            "DestinationName": "db", "SourceType": "consul", "Action": action, "Description": "d",
            "Meta": {"a": "b"}, "CreateIndex": 3, "ModifyIndex": 4,
        });
        (12, message(fields))
    };
    let converted = convert_records(vec![
        intention("1", "*", "deny"),
        intention("2", "web", "allow"),
    ]);
    let [entry] = &converted.rows.entries[..] else {
        panic!("{:?}", converted.left_out);
    };
    assert_eq!((&*entry.kind, &*entry.name), ("service-intentions", "db"));
    assert_eq!((entry.create_index, entry.modify_index), (3, 4));
    let source = parse(&entry.json)["Sources"][0].clone();
    assert_eq!(
        (&source["Name"], &source["Action"]),
        (&json!("web"), &json!("allow"))
    );
    assert_eq!(source["LegacyID"], "2");
    assert_eq!(source["LegacyMeta"], json!({"a": "b"}));
}

#[test]
fn ca_without_its_private_key_is_left_out() {
    let converted = convert_records(vec![
        (
            13,
            message(json!({"ID": "aa", "RootCert": "pem", "Active": true})),
        ),
        (
            15,
            message(json!({"ClusterID": Uuid::from_u128(7), "Provider": "vault", "Config": {}})),
        ),
    ]);
    assert!(converted.rows.ca.is_none());
    let lines = lines(&converted.left_out);
    assert!(lines[0].ends_with("(vault)"), "{lines:?}");
}

#[test]
fn fuzzed_states_never_panic() {
    agent_testing::fuzz::run("consul-state", &[], |state| {
        match convert(&archive(state)) {
            Ok(converted) => format!("{} left out", converted.left_out.items().len()),
            Err(Error::Damaged(_)) => "damaged".to_owned(),
            Err(error) => error.to_string(),
        }
    });
}
