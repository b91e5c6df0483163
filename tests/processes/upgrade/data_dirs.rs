//! This version must open the data directories and snapshots of earlier releases with all their data. `deploy/release/README.md`
//! describes how to add a release.
//!
//! Each release has these files in `tests/data-dirs`:
//! - `data/`: the data directory of a killed server, with rows in both the Raft snapshot and the log
//! - `state.snap`: the result of `agent snapshot save`
//! - `state.snap.age`, `snapshot.key` (since 0.8.0): an encrypted snapshot of the same state, and its private key
//! - `contents.json`: keys, locks, services and the cluster ID
//! - `config.json`, `answers.json` (since 0.2.0): the server's configuration and responses. Today's responses may only add
//!   to them.
//! - `client/` (since 0.3.0), `client.json` (since 0.4.0): a killed client's data directory, and its services and checks
//! - `secondary/` (since 0.5.0): the data directory of a killed server of a secondary datacenter
//! - `takeover/` (0.6.0; later releases write the same form): records of `agent takeover`, which a unit test of its steps reads

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tests::{Agent, Cluster, eventually, released_agent, run_command};

use super::registrations::{self, CLIENT_ACLS, ROOT};

/// Configuration of the server that creates the data, and of the servers that open it.
const CONFIG: &str = r#"{"raft_snapshot_threshold": 100, "raft_trailing_logs": 20,
    "history": {"enabled": true, "max_age": "876000h", "exclude_prefixes": ["k/1"]},
    "acl": {"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "root", "default": "root"}}}"#;

/// Flags of the server of a secondary datacenter.
const SECONDARY: [&str; 3] = [
    "-server",
    "-datacenter=dc2",
    r#"-hcl=primary_datacenter = "dc1""#,
];

/// The files of the encrypted snapshot and of its private key.
const ENCRYPTED: &str = "state.snap.age";
const PRIVATE_KEY: &str = "snapshot.key";

/// The history of the servers, which a restore does not replace.
const HISTORY: &str = "/v1/internal/ui/cluster#/History";

/// The ID of the cluster whose snapshot was restored. It is stored with the epochs, outside the state.
const RESTORED_FROM: &str = "/v1/agent/self#/Member/Tags/restored_from";

/// Whether the quota refuses writes, which depends on the release that formed the cluster.
const QUOTA: &str = "/v1/operator/usage/state#/IsEnforced";

/// The agent's stats, which include the formats and features that the stored data uses.
const FORMATS: &str = "/v1/agent/self#/Stats";

/// Requests whose answers are recorded, each with the JSON pointer of the part that does not change with time.
const RECORDED: [&str; 38] = [
    "/v1/catalog/node/in-snapshot",
    "/v1/catalog/node/in-log",
    "/v1/health/node/in-snapshot",
    "/v1/health/node/in-log",
    "/v1/config/service-defaults",
    "/v1/config/service-intentions",
    "/v1/config/rate-limit",
    "/v1/config/proxy-defaults",
    "/v1/config/mesh",
    "/v1/config/service-resolver",
    "/v1/config/service-splitter",
    "/v1/config/service-router",
    "/v1/config/ingress-gateway",
    "/v1/config/terminating-gateway",
    "/v1/config/api-gateway",
    "/v1/config/http-route",
    "/v1/config/jwt-provider",
    "/v1/catalog/gateway-services/in-snapshot-exit",
    "/v1/discovery-chain/in-log#/Chain/Targets",
    "/v1/discovery-chain/in-snapshot-retained#/Chain/AutoVirtualIPs",
    "/v1/discovery-chain/in-log-retained#/Chain/AutoVirtualIPs",
    "/v1/query",
    "/v1/acl/policy/name/in-snapshot",
    "/v1/acl/policy/name/in-log",
    "/v1/acl/roles",
    "/v1/acl/tokens",
    "/v1/acl/auth-method/in-snapshot",
    "/v1/acl/auth-method/in-log",
    "/v1/acl/binding-rules",
    "/v1/connect/ca/roots#/ActiveRootID",
    "/v1/connect/ca/configuration#/Config",
    "/v1/history/kv/in-snapshot/?recurse",
    "/v1/history/kv/in-log/?recurse",
    "/v1/history/kv/k/3",
    "/v1/history/config/rate-limit/global",
    QUOTA,
    HISTORY,
    RESTORED_FROM,
];

/// The expected contents of a data directory.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Contents {
    /// Keys and values.
    keys: BTreeMap<String, String>,
    /// Names of sessions, with the key that each has locked.
    locks: BTreeMap<String, String>,
    /// Names of services in the catalog.
    services: Vec<String>,
    /// Autopilot's `MinQuorum`.
    min_quorum: u64,
    /// The cluster's id.
    cluster: String,
}

/// The directory with the data of all releases.
fn data_dirs() -> PathBuf {
    tests::source_path("tests/data-dirs")
}

fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(data_dirs()).expect("the folder exists");
    let mut releases: Vec<_> = entries
        .map(|entry| entry.expect("a readable folder").path())
        .collect();
    releases.sort();
    assert!(
        releases.contains(&data_dirs().join(tests::LAST_RELEASE)),
        "the last release's data is missing"
    );
    releases
}

fn expected(release: &Path) -> Contents {
    let text = fs::read(release.join("contents.json")).expect("a file with its contents");
    serde_json::from_slice(&text).expect("a file with its contents")
}

/// The recorded responses of a release, by request. Release 0.1.0 has no such record.
fn recorded_answers(release: &Path) -> BTreeMap<String, Value> {
    let path = release.join("answers.json");
    if !path.exists() {
        return BTreeMap::new();
    }
    serde_json::from_slice(&fs::read(path).expect("a readable file")).expect("JSON")
}

/// The answer to one of [`RECORDED`].
fn answer(agent: &Agent, request: &str) -> Value {
    let (path, pointer) = request.split_once('#').unwrap_or((request, ""));
    let whole = agent.json(path);
    whole.pointer(pointer).cloned().unwrap_or_default()
}

/// Whether `found` contains everything in `recorded`. Later versions may add fields and rows.
fn includes(found: &Value, recorded: &Value) -> bool {
    match (found, recorded) {
        (Value::Object(_), Value::Object(fields)) => {
            // Since 0.5.0, a node without tagged addresses has null.
            let is_no_address = |name: &str, of: &Value| {
                name == "TaggedAddresses" && *of == json!({}) && found[name].is_null()
            };
            fields
                .iter()
                .all(|(name, of)| includes(&found[name], of) || is_no_address(name, of))
        }
        (Value::Array(found), Value::Array(rows)) => rows
            .iter()
            .all(|row| found.iter().any(|other| includes(other, row))),
        _ => found == recorded,
    }
}

/// Removes the log indexes of all rows, which a restore replaces with its own.
fn remove_indexes(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| name != "CreateIndex" && name != "ModifyIndex");
            fields.values_mut().for_each(remove_indexes);
        }
        Value::Array(rows) => rows.iter_mut().for_each(remove_indexes),
        _ => {}
    }
}

#[track_caller]
fn assert_answers(agent: &Agent, answers: &BTreeMap<String, Value>) {
    eventually("the leader has computed its quota", || {
        let usage = agent.json("/v1/operator/usage/state");
        usage["QuotaBytes"].as_u64().ok_or(usage)
    });
    for (request, recorded) in answers {
        let found = answer(agent, request);
        assert!(
            includes(&found, recorded),
            "{request}: {found:#}\nlacks a part of {recorded:#}"
        );
    }
}

/// Agents that are not started yet. A has the configuration of the release's server, if that needs one.
fn cluster_for(release: &Path) -> Cluster {
    let mut cluster = Cluster::new();
    let config = release.join("config.json");
    if config.exists() {
        cluster["A"].set_common_flags(&["-config-file", &config.display().to_string()]);
    }
    cluster
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a writable folder");
    for entry in fs::read_dir(from).expect("a readable folder") {
        let entry = entry.expect("a readable folder");
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).expect("a writable folder");
        }
    }
}

/// The contents that an agent reports.
fn contents(agent: &Agent) -> Contents {
    let entries = agent.json("/v1/kv/?recurse&consistent");
    let sessions = agent.json("/v1/session/list");
    let session = |id: &str| {
        let all = sessions.as_array().expect("a list");
        let found = all.iter().find(|session| session["ID"] == id);
        found.map(|session| session["Name"].as_str().unwrap_or_default().to_owned())
    };
    let mut keys = BTreeMap::new();
    let mut locks = BTreeMap::new();
    for entry in entries.as_array().expect("a list") {
        let key = entry["Key"].as_str().expect("a key").to_owned();
        if let Some(holder) = entry["Session"].as_str().and_then(session) {
            locks.insert(holder, key.clone());
        }
        let value = agent.value(&key, "").expect("a value");
        keys.insert(key, value);
    }

    let services = agent.json("/v1/catalog/services");
    let mut services: Vec<String> = services
        .as_object()
        .expect("names")
        .keys()
        .cloned()
        .collect();
    services.sort();
    let autopilot = agent.json("/v1/operator/autopilot/configuration");
    Contents {
        keys,
        locks,
        services,
        min_quorum: autopilot["MinQuorum"].as_u64().expect("a number"),
        cluster: agent.info("consul", "cluster_id").expect("an answer"),
    }
}

#[test]
fn data_dirs_of_every_release_open_with_all_data() {
    for release in releases() {
        println!("{}", release.display());
        let expected = expected(&release);
        let mut cluster = cluster_for(&release);
        copy(&release.join("data"), &cluster["A"].data);
        cluster["A"].start(&["-server"]);
        cluster["A"].wait_for_line("consul: cluster leadership acquired");
        assert_eq!(contents(&cluster["A"]), expected);
        assert_answers(&cluster["A"], &recorded_answers(&release));

        // The server accepts writes, and keeps them after a restart.
        cluster["A"].put("/v1/kv/new", "x");
        let [old, new] = ["k/4", "new"]
            .map(|key| answer(&cluster["A"], &format!("/v1/kv/{key}#/0/ModifyIndex")));
        assert!(new.as_u64() > old.as_u64(), "index {new} follows {old}");
        cluster["A"].kill();
        cluster["A"].start(&["-server"]);
        cluster["A"].wait_for_line("consul: cluster leadership acquired");
        assert_eq!(cluster["A"].value("new", "").as_deref(), Some("x"));
    }
}

#[test]
fn secondaries_of_every_release_remember_their_primary() {
    let mut releases = releases();
    releases.retain(|release| release.join("secondary").exists());
    assert!(!releases.is_empty());
    for release in releases {
        println!("{}", release.display());
        let mut cluster = Cluster::new();
        copy(&release.join("secondary"), &cluster["B"].data);
        cluster["B"].start(&SECONDARY);
        wait_for_copy(&cluster["B"]);
    }
}

/// Waits until a secondary has the record of its primary, and the primary's config entry.
fn wait_for_copy(secondary: &Agent) {
    secondary.wait_for_line("consul: cluster leadership acquired");
    secondary.wait_until_up();
    eventually("the secondary has the primary's data", || {
        let formats = answer(secondary, FORMATS).to_string();
        let has_entry = secondary.get("/v1/config/service-defaults/web").status == 200;
        (has_entry && formats.contains("ft_primary"))
            .then_some(())
            .ok_or(formats)
    });
}

#[test]
fn clients_of_every_release_keep_their_cluster_and_their_services() {
    let mut releases = releases();
    releases.retain(|release| release.join("client").exists());
    assert!(!releases.is_empty());
    for release in releases {
        println!("{}", release.display());
        let mut cluster = Cluster::new();
        copy(&release.join("client"), &cluster["B"].data);
        cluster["B"].start(&[]);
        cluster["B"].wait_until_up();
        let member_of = answer(&cluster["B"], "/v1/agent/self#/Member/Tags/member_of");
        assert_eq!(member_of, expected(&release).cluster);
        assert_eq!(answer(&cluster["B"], "/v1/agent/services#/web/Port"), 81);
        let sidecar = "/v1/agent/services#/web-sidecar-proxy/Proxy/LocalServicePort";
        assert_eq!(answer(&cluster["B"], sidecar), 81);
    }
}

#[test]
fn clients_of_every_release_keep_their_checks_results_and_tokens() {
    let mut releases = releases();
    releases.retain(|release| release.join("client.json").exists());
    assert!(!releases.is_empty());
    for release in releases {
        println!("{}", release.display());
        let recorded = fs::read(release.join("client.json")).expect("a readable file");
        let recorded: Value = serde_json::from_slice(&recorded).expect("JSON");
        let mut cluster = cluster_for(&release);
        copy(&release.join("data"), &cluster["A"].data);
        copy(&release.join("client"), &cluster["B"].data);
        cluster["A"].start(&["-server"]);
        wait_until_set_up(&cluster["A"]);
        let server = cluster.address("A");
        // The first start may convert the files.
        for _ in 0..2 {
            cluster["B"].start(&["-retry-join", &server, CLIENT_ACLS]);
            cluster["B"].wait_for_token(ROOT);
            let found = registrations::registered(&cluster["B"]);
            assert!(
                includes(&found, &recorded),
                "{found:#}\nlacks a part of {recorded:#}"
            );
            for table in ["services", "checks"] {
                let count = |of: &Value| of[table].as_object().expect("a map").len();
                assert_eq!(count(&found), count(&recorded), "{found:#}");
            }
            // The client is not in the catalog, so the sync needs the tokens that are stored with the registrations.
            registrations::wait_until_synced(&cluster["B"]);
            eventually("the stored agent token writes the node", || {
                let node = answer(&cluster["A"], "/v1/catalog/node/B#/Node");
                node["TaggedAddresses"]["lan"]
                    .is_string()
                    .then_some(())
                    .ok_or(node)
            });
            cluster["B"].kill();
            cluster["A"].put("/v1/catalog/deregister", r#"{"Node": "B"}"#);
        }
    }
}

#[test]
fn snapshots_of_every_release_are_restored_with_all_data() {
    for release in releases() {
        assert_restores(&release, "state.snap", &[]);
    }
}

#[test]
fn encrypted_snapshots_of_every_release_are_restored_with_all_data() {
    let mut releases = releases();
    releases.retain(|release| release.join(ENCRYPTED).exists());
    assert!(!releases.is_empty());
    for release in releases {
        let key = format!("-private-key={}", release.join(PRIVATE_KEY).display());
        assert_restores(&release, ENCRYPTED, &[&key]);
    }
}

/// Restores a snapshot of a release into a new cluster, and compares the data.
fn assert_restores(release: &Path, file: &str, flags: &[&str]) {
    let file = release.join(file).display().to_string();
    println!("{file}");
    let mut cluster = cluster_for(release);
    cluster["A"].start(&["-server", "-bootstrap"]);
    wait_until_set_up(&cluster["A"]);
    let own = cluster["A"]
        .info("consul", "cluster_id")
        .expect("an answer");

    let mut restore = vec!["snapshot", "restore"];
    restore.extend_from_slice(flags);
    restore.push(&file);
    cluster["A"].cli(&restore).success();
    // A snapshot contains rows, but not the id of the cluster that wrote it.
    let expected = Contents {
        cluster: own,
        ..expected(release)
    };
    assert_eq!(contents(&cluster["A"]), expected);

    let mut answers = recorded_answers(release);
    answers.remove(HISTORY);
    answers.remove(RESTORED_FROM);
    answers.remove(QUOTA);
    // A saved snapshot does not contain the KV and config entry history.
    answers.retain(|request, _| !request.starts_with("/v1/history/"));
    answers.values_mut().for_each(remove_indexes);
    assert_answers(&cluster["A"], &answers);
}

/// Waits until the leader has created its token and its CA.
fn wait_until_set_up(agent: &Agent) {
    agent.wait_for_line("consul: cluster leadership acquired");
    eventually("the leader has a CA", || {
        let reply = agent.get("/v1/connect/ca/roots");
        if reply.text().contains("RootCert") {
            Ok(())
        } else {
            Err(reply.text())
        }
    });
}

/// Writes rows with this name into the tables of the catalog, the service mesh, the history and the ACLs, and rotates the CA.
fn write_rows(agent: &Agent, name: &str, ca_key_bits: u32) {
    let write = |method: &str, path: &str, body: Value| {
        let reply = agent
            .http()
            .request(method, path, body.to_string().as_bytes());
        let reply = reply.expect("an answer");
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    };
    let put = |path: &str, body: Value| write("PUT", path, body);

    put(
        "/v1/catalog/register",
        json!({"Node": name, "Address": "10.0.0.2",
            "Service": {"Service": name, "Locality": {"Region": "r", "Zone": "z"},
                "Ports": [{"Name": "http", "Port": 8080, "Default": true}, {"Name": "metrics", "Port": 9090}]},
            "Check": {"CheckID": "alive", "Type": "session", "Definition": {"SessionName": "holder"}}}),
    );
    put(
        "/v1/catalog/register",
        json!({"Node": name, "Address": "10.0.0.2",
            "Service": {"Service": format!("{name}-proxy"), "Kind": "connect-proxy", "Port": 21000,
                "Proxy": {"DestinationServiceName": name, "Mode": "transparent"}}}),
    );

    // The virtual IP of this service outlasts its proxy.
    eventually("virtual IPs are retained", || {
        let formats = answer(agent, FORMATS).to_string();
        formats
            .contains("ft_retained_ips")
            .then_some(())
            .ok_or(formats)
    });
    put(
        "/v1/catalog/register",
        json!({"Node": name, "Address": "10.0.0.2",
            "Service": {"Service": "gone", "Kind": "connect-proxy", "Port": 21001,
                "Proxy": {"DestinationServiceName": format!("{name}-retained")}}}),
    );
    put(
        "/v1/config",
        json!({"Kind": "service-defaults", "Name": format!("{name}-retained")}),
    );
    put(
        "/v1/catalog/deregister",
        json!({"Node": name, "ServiceID": "gone"}),
    );

    for entry in [
        json!({"Kind": "service-defaults", "Name": name, "Protocol": "http"}),
        json!({"Kind": "service-intentions", "Name": name, "Sources": [{"Name": "web", "Action": "allow"}]}),
        json!({"Kind": "rate-limit", "Name": "global", "Config": {"ReadRate": 100_000, "WriteRate": 100_000}}),
        json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": "local"}}),
        json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}}),
        json!({"Kind": "service-resolver", "Name": name, "ConnectTimeout": "7s",
            "Subsets": {"v1": {"Filter": "Service.Meta.version == v1"}}}),
        json!({"Kind": "service-splitter", "Name": name, "Splits": [{"Weight": 90}, {"Weight": 10, "ServiceSubset": "v1"}]}),
        json!({"Kind": "service-router", "Name": name,
            "Routes": [{"Match": {"HTTP": {"PathPrefix": "/v1"}}, "Destination": {"ServiceSubset": "v1"}}]}),
        json!({"Kind": "ingress-gateway", "Name": format!("{name}-ingress"), "TLS": {"Enabled": true},
            "Listeners": [{"Port": 8443, "Protocol": "http", "Services": [{"Name": name}]}]}),
        json!({"Kind": "terminating-gateway", "Name": format!("{name}-exit"), "Services": [{"Name": "legacy", "SNI": name}]}),
        json!({"Kind": "api-gateway", "Name": format!("{name}-api"), "Listeners": [{"Name": "l", "Port": 8080, "Protocol": "http"},
            {"Name": "grpc", "Port": 8081, "Protocol": "grpc"}, {"Name": "http2", "Port": 8082, "Protocol": "http2"}]}),
        json!({"Kind": "http-route", "Name": name, "Parents": [{"Name": format!("{name}-api"), "SectionName": "l"}],
            "Rules": [{"Services": [{"Name": name}],
                "Matches": [{"Headers": [{"Match": "exact", "Name": "x-canary", "Value": "1", "Invert": true}]}]}]}),
        json!({"Kind": "jwt-provider", "Name": name, "Issuer": name, "JSONWebKeySet": {"Local": {"JWKS": "eyJrZXlzIjpbXX0="}}}),
    ] {
        put("/v1/config", entry);
    }

    let accessor = "-accessor-id=55555555-5555-4555-8555-555555555555";
    for client in ["-address=192.0.2.7", accessor] {
        agent
            .cli(&["operator", "limit", client, "-rate=10"])
            .success();
    }

    let [undone, purged] = ["undone", "purged"].map(|key| format!("{name}/{key}"));
    for key in [&undone, &purged] {
        agent.put(&format!("/v1/kv/{key}"), "first");
        agent.put(&format!("/v1/kv/{key}"), "second");
    }
    agent.cli(&["kv", "undo", "-yes", &undone]).success();
    write("DELETE", &format!("/v1/history/kv/{purged}"), Value::Null);

    let query = json!({"Name": name, "Service": {"Service": name}});
    write("POST", "/v1/query", query);
    let rules = r#"{"key_prefix": {"": {"policy": "read"}}, "operator": null}"#;
    put("/v1/acl/policy", json!({"Name": name, "Rules": rules}));
    let same_name = json!([{"Name": name}]);
    put("/v1/acl/role", json!({"Name": name, "Policies": same_name}));
    put("/v1/acl/token", json!({"Name": name, "Roles": same_name}));
    put(
        "/v1/acl/auth-method",
        json!({"Name": name, "Type": "jwt", "TokenNameFormat": "by ${auth_method_name}",
            "Config": {"JWKSURL": "https://127.0.0.1:1/keys"}}),
    );
    put(
        "/v1/acl/binding-rule",
        json!({"AuthMethod": name, "BindType": "role", "BindName": name}),
    );

    put(
        "/v1/connect/ca/configuration",
        json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": ca_key_bits}}),
    );
}

/// Restores another cluster's snapshot into A and restarts A, so that its epochs record a restore and two terms, and its indexes
/// are raised. The client B remains a member of the other cluster.
fn write_epochs(cluster: &mut Cluster, program: &Path) {
    let file = cluster.path("other.snap").display().to_string();
    cluster["C"].set_program(program);
    cluster["C"].start(&["-server", "-bootstrap"]);
    wait_until_set_up(&cluster["C"]);
    cluster["C"].cli(&["snapshot", "save", &file]).success();
    let other = cluster.address("C");
    cluster["B"].set_program(program);
    cluster["B"].start(&["-retry-join", &other]);
    kill_client_of(cluster, "C");
    cluster["C"].kill();
    cluster["A"].cli(&["snapshot", "restore", &file]).success();
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);
    wait_until_set_up(&cluster["A"]);
}

/// Leaves receipts with a token, with the results of a transaction, and with a failure. The next write of the same process would
/// replace a receipt, so A restarts after each. That also adds restarts to the history of the servers.
fn write_receipts(cluster: &mut Cluster) {
    let [set, get, fail] = [
        json!({"KV": {"Verb": "set", "Key": "receipt", "Value": "eA=="}}),
        json!({"KV": {"Verb": "get", "Key": "receipt"}}),
        json!({"KV": {"Verb": "check-not-exists", "Key": "receipt"}}),
    ];
    for (path, body, status) in [
        ("/v1/acl/token", json!({"Name": "receipt"}), 200),
        ("/v1/txn", json!([set, get]), 200),
        ("/v1/txn", json!([set, fail]), 409),
    ] {
        cluster["A"].wait_for_token(ROOT);
        let reply = cluster["A"].http().put(path, body.to_string());
        let reply = reply.expect("an answer");
        assert_eq!(reply.status, status, "{path}: {}", reply.text());

        cluster["A"].kill();
        cluster["A"].start(&["-server"]);
        wait_until_set_up(&cluster["A"]);
    }
}

/// One of the Raft indexes of `info`.
fn raft_index(agent: &Agent, name: &str) -> u64 {
    let index = agent.info("raft", name).expect("an answer");
    index.parse().expect("a number")
}

/// Generates a key and saves an encrypted snapshot. The command encrypts, so it must be that of the release.
fn write_encrypted_snapshot(server: &Agent, program: &Path, release: &Path) {
    let mut keygen = Command::new(program);
    keygen.args(["snapshot", "keygen"]);
    keygen.arg(release.join(PRIVATE_KEY));
    let recipient = run_command(&mut keygen).expect("a public key");

    let mut save = Command::new(program);
    save.args(["snapshot", "save"]);
    save.arg(format!("-http-addr={}", server.http().address));
    save.arg(format!("-recipient={}", recipient.trim()));
    save.arg(release.join(ENCRYPTED));
    run_command(&mut save).expect("a snapshot");
}

/// Kills B once it has stored the cluster of this server.
fn kill_client_of(cluster: &mut Cluster, server: &str) {
    let id = cluster[server]
        .info("consul", "cluster_id")
        .expect("an answer");
    eventually("the client has stored its cluster", || {
        let stored = fs::read(cluster["B"].data.join("serf/local.snapshot")).unwrap_or_default();
        let stored = String::from_utf8_lossy(&stored).into_owned();
        stored.contains(&id).then_some(()).ok_or(stored)
    });
    cluster["B"].kill();
}

/// Makes B follow the restore to A and register everything, then kills B and copies its data directory.
fn write_client(cluster: &mut Cluster, release: &Path) {
    let server = cluster.address("A");
    cluster["B"].start(&["-retry-join", &server, CLIENT_ACLS]);
    eventually("the catalog has the client's gossip check", || {
        let checks = cluster["A"].get("/v1/health/node/B").text();
        checks.contains("serfHealth").then_some(()).ok_or(checks)
    });
    registrations::set_agent_token(&cluster["B"]);
    registrations::register_all(&cluster["B"]);
    registrations::wait_until_synced(&cluster["B"]);
    registrations::wait_for_notes(&cluster["B"]);
    let registered = registrations::registered(&cluster["B"]);
    fs::write(release.join("client.json"), format!("{registered:#}\n")).expect("a writable folder");
    kill_client_of(cluster, "A");
    copy(&cluster["B"].data, &release.join("client"));
}

/// Creates the data directory and the snapshot of the release that `DATA_DIR_OF` names, with that release's agent.
#[test]
#[ignore = "changes the source tree: for releases"]
fn make_the_data_dir_of_a_release() {
    let release = std::env::var("DATA_DIR_OF").expect("DATA_DIR_OF names the release");
    let folder = data_dirs().join(&release);
    assert!(!folder.exists(), "a release's data dir is never changed");
    let binary = released_agent(&release);
    fs::create_dir_all(&folder).expect("a writable folder");
    fs::write(folder.join("config.json"), format!("{CONFIG}\n")).expect("a writable folder");

    let mut cluster = cluster_for(&folder);
    cluster["A"].set_program(&binary);
    cluster["A"].start(&["-server", "-bootstrap"]);
    wait_until_set_up(&cluster["A"]);
    write_epochs(&mut cluster, &binary);
    write_receipts(&mut cluster);

    let agent = &cluster["A"];
    agent.wait_for_token(ROOT);
    eventually("the history is on", || {
        let reply = agent.get("/v1/history/kv/k");
        (reply.status == 200).then_some(()).ok_or(reply.text())
    });

    registrations::create_tokens(agent);
    write_rows(agent, "in-snapshot", 384);
    for number in 0..150 {
        agent.put(&format!("/v1/kv/k/{number}"), &format!("value {number}"));
    }
    let written = raft_index(agent, "last_log_index");
    let snapshot = eventually("a Raft snapshot has all rows so far", || {
        agent.put("/v1/kv/k/1", "value 1");
        let snapshot = raft_index(agent, "last_snapshot_index");
        (snapshot >= written).then_some(snapshot).ok_or(snapshot)
    });

    write_rows(agent, "in-log", 256);
    agent.http().delete("/v1/kv/k/3").expect("an answer");
    agent.put("/v1/kv/k/4?flags=7", "with flags");
    let service = r#"{"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web","Port":80,"Tags":["t"]},"Check":{"Name":"c","Status":"passing"}}"#;
    agent.put("/v1/catalog/register", service);
    let session = r#"{"Name":"holder","Node":"n1","Checks":[]}"#;
    let session = agent
        .http()
        .put("/v1/session/create", session)
        .expect("an answer");
    let id = session.json()["ID"].as_str().expect("an id").to_owned();
    agent.put(&format!("/v1/kv/lock?acquire={id}"), "held");
    agent.put("/v1/operator/autopilot/configuration", r#"{"MinQuorum":3}"#);

    let contents = contents(agent);
    assert_eq!(contents.locks.len(), 1);
    let answers = BTreeMap::from(RECORDED.map(|request| (request, answer(agent, request))));
    assert!(!answers.values().any(Value::is_null), "{answers:#?}");
    let text = serde_json::to_string_pretty(&answers).expect("plain data");
    fs::write(folder.join("answers.json"), text + "\n").expect("a writable folder");

    let file = folder.join("state.snap").display().to_string();
    agent.cli(&["snapshot", "save", &file]).success();
    write_encrypted_snapshot(agent, &binary, &folder);
    let newest = raft_index(agent, "last_snapshot_index");
    assert_eq!(newest, snapshot, "the later rows must be only in the log");
    cluster["A"].kill();
    copy(&cluster["A"].data, &folder.join("data"));

    // Write the client's data after copying the server's, so that a server started from the copy does not look for a client.
    cluster["A"].start(&["-server"]);
    wait_until_set_up(&cluster["A"]);
    write_client(&mut cluster, &folder);
    write_secondary(&binary, &folder);
    let text = serde_json::to_string_pretty(&contents).expect("plain data");
    fs::write(folder.join("contents.json"), text + "\n").expect("a writable folder");
}

/// Copies the data directory of a killed server that has replicated from a primary datacenter.
fn write_secondary(program: &Path, release: &Path) {
    let mut cluster = Cluster::new();
    for name in ["A", "B"] {
        cluster[name].set_program(program);
    }
    cluster["A"].start(&["-server", "-bootstrap"]);
    wait_until_set_up(&cluster["A"]);
    cluster["A"].put(
        "/v1/config",
        r#"{"Kind": "service-defaults", "Name": "web"}"#,
    );
    let join = format!("-retry-join-wan={}", cluster["A"].ip);
    cluster["B"].start(&[&SECONDARY[..], &["-bootstrap", &join]].concat());
    wait_for_copy(&cluster["B"]);
    cluster["B"].kill();
    copy(&cluster["B"].data, &release.join("secondary"));
    // A server started from this copy must not look for the primary at an address that another test now uses.
    fs::remove_file(release.join("secondary/serf/remote.snapshot")).expect("a writable directory");
}
