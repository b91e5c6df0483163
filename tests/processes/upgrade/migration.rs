//! Tests of `agent migrate` between two clusters. Both run this project's agent, because the command reads only APIs that Consul
//! has too. `make compare-migration CONSUL=PATH` migrates from a real Consul.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tests::{Agent, Cluster, Http, Output, Process, Signal, binary, eventually, run};

/// Two clusters of one server each: D is the old one and E the new one.
fn two_clusters(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new();
    for name in ["D", "E"] {
        cluster[name].start(&[&["-server", "-bootstrap"], flags].concat());
        cluster[name].wait_for_line("consul: cluster leadership acquired");
        cluster[name].wait_until_up();
    }
    cluster
}

fn sides(cluster: &Cluster) -> [String; 2] {
    let address = |name: &str| cluster[name].http().address;
    [
        format!("-from={}", address("D")),
        format!("-to={}", address("E")),
    ]
}

fn migrate(cluster: &Cluster, flags: &[&str]) -> Output {
    let [from, to] = sides(cluster);
    run("agent", &[&["migrate", &from, &to], flags].concat())
}

/// Sends a write that must succeed.
#[track_caller]
fn send(http: Http, method: &str, path: &str, body: &Value) {
    let reply = http.request(method, path, body.to_string().as_bytes());
    let reply = reply.expect("an answer");
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
}

/// Stores something of each kind that exists without ACLs.
fn fill(old: &Agent) {
    let http = old.http();
    let set =
        |n| json!({"KV": {"Verb": "set", "Key": format!("many/{n}"), "Value": "eA==", "Flags": n}});
    for first in (0..1500).step_by(50) {
        let operations = (first..first + 50).map(set).collect();
        send(http, "PUT", "/v1/txn", &Value::Array(operations));
    }
    old.put("/v1/kv/large", &"x".repeat(512 << 10));
    for key in ["a%2F%2Fb", "%2Flead", "d%2F..%2Fe", "empty"] {
        old.put(&format!("/v1/kv/{key}?exact"), "");
    }
    for entry in [
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        json!({"Kind": "service-resolver", "Name": "web", "Subsets": {"v1": {"Filter": "Service.Meta.v == 1"}}}),
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100, "ServiceSubset": "v1"}]}),
        json!({"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "api", "Action": "allow"}]}),
    ] {
        send(http, "PUT", "/v1/config", &entry);
    }
    let query = json!({"Name": "near", "Service": {"Service": "db", "OnlyPassing": true}});
    send(http, "POST", "/v1/query", &query);
    let external = json!({"Node": "ext", "Address": "10.0.0.1", "NodeMeta": {"rack": "1"},
        "Service": {"ID": "db-1", "Service": "db", "Port": 5432, "Tags": ["primary"]},
        "Checks": [{"CheckID": "ping", "Name": "ping", "Status": "passing"},
            {"CheckID": "sql", "Name": "sql", "Status": "warning", "ServiceID": "db-1"}]});
    send(http, "PUT", "/v1/catalog/register", &external);
}

/// Value and flags of all keys.
fn entries(agent: &Agent) -> Vec<(Value, Value, Value)> {
    let entries = agent.json("/v1/kv/?recurse");
    let entries = entries.as_array().expect("a list").iter();
    let content = |entry: &Value| {
        (
            entry["Key"].clone(),
            entry["Value"].clone(),
            entry["Flags"].clone(),
        )
    };
    entries.map(content).collect()
}

#[test]
fn everything_is_copied_once_by_a_migration() {
    let cluster = two_clusters(&[]);
    let old = &cluster["D"];
    let new = &cluster["E"];
    fill(old);
    new.put("/v1/kv/own", "of the new side");

    let plan = migrate(&cluster, &["-dry-run"]).success();
    assert!(plan.contains("Only new"), "{plan}");
    assert_eq!(new.json("/v1/kv/?keys"), json!(["own"]));
    let differences = migrate(&cluster, &["-verify"]);
    assert_eq!(differences.code, Some(1), "{differences:?}");
    assert!(
        differences
            .stdout
            .contains("keys: missing in the new cluster: large")
    );

    let report = cluster.path("report.json");
    let flag = format!("-report-file={}", report.display());
    migrate(&cluster, &[&flag]).success();
    let report: Value = serde_json::from_slice(&fs::read(report).expect("a report")).expect("JSON");
    assert_eq!(report["phase"], "done", "{report}");
    let counts = json!({"total": 1505, "written": 1505, "left_out": 0});
    assert_eq!(report["kinds"]["keys"], counts, "{report}");

    assert_eq!(new.value("own", "").as_deref(), Some("of the new side"));
    let mut copied = entries(new);
    copied.retain(|(key, ..)| key != "own");
    assert_eq!(copied, entries(old));
    let web = new.json("/v1/health/service/db");
    assert_eq!(web[0]["Checks"].as_array().map(Vec::len), Some(2), "{web}");
    assert_eq!(web[0]["Node"]["Meta"], json!({"rack": "1"}));
    assert_eq!(new.json("/v1/query")[0]["Name"], "near");
    assert_eq!(new.json("/v1/config/service-splitter")[0]["Name"], "web");
    assert_eq!(new.json("/v1/config/service-intentions")[0]["Name"], "web");

    let same = migrate(&cluster, &["-verify"]).success();
    assert!(
        same.contains("keys: only in the new cluster: own\n"),
        "{same}"
    );
    let index = new.get("/v1/kv/?keys").index();
    let second = migrate(&cluster, &["-format=json"]).success();
    let second: Value = serde_json::from_str(&second).expect("JSON");
    for (kind, counts) in second.as_object().expect("kinds") {
        for written in ["Created", "Changed", "Deleted"] {
            assert_eq!(counts[written]["Count"], 0, "{kind}: {counts}");
        }
    }
    assert_eq!(new.get("/v1/kv/?keys").index(), index);

    new.put("/v1/kv/many/7", "changed");
    let differences = migrate(&cluster, &["-verify"]);
    assert_eq!(differences.code, Some(1));
    assert!(differences.stdout.contains("keys: different: many/7\n"));
}

#[test]
fn migration_keeps_query_and_intention_ids_and_fails_on_a_query_id_conflict() {
    let cluster = two_clusters(&[]);
    let old = &cluster["D"];
    let new = &cluster["E"];
    let query = |name: &str| json!({"Name": name, "Service": {"Service": "db"}});
    let intention =
        json!({"SourceName": "a", "DestinationName": "b", "Action": "allow", "Meta": {"k": "v"}});
    let objects = [
        ("/v1/query", query("q")),
        ("/v1/connect/intentions", intention),
    ];
    for (path, object) in &objects {
        send(old.http(), "POST", path, object);
    }
    migrate(&cluster, &[]).success();
    for (path, object) in &objects {
        let original = old.json(path);
        let copy = new.json(path);
        assert!(original[0]["ID"].is_string(), "{original}");
        assert_eq!(copy[0]["ID"], original[0]["ID"], "{path}");
        assert_eq!(copy[0]["Meta"], object["Meta"], "{path}");
    }

    // Each cluster assigns its own ID to this query.
    for side in [old, new] {
        send(side.http(), "POST", "/v1/query", &query("twice"));
    }
    for flags in [&["-dry-run"][..], &["-verify"], &[]] {
        let output = migrate(&cluster, flags);
        assert_eq!(output.code, Some(1), "{flags:?}: {output:?}");
        assert!(output.stdout.contains("delete it there"), "{output:?}");
    }
}

/// Waits until a key of an agent has this value.
fn wait_for_value(agent: &Agent, key: &str, wanted: Option<&str>) {
    eventually(&format!("{key} is {wanted:?}"), || {
        let found = agent.value(key, "");
        if found.as_deref() == wanted {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
}

/// Starts `agent migrate -follow`, and waits until it copies changes.
fn follow(cluster: &Cluster, flags: &[&str]) -> Process {
    let mut command = Command::new(binary("agent"));
    command
        .arg("migrate")
        .args(sides(cluster))
        .arg("-follow")
        .args(flags);
    let process = Process::start("migrate", command);
    process.wait_for_line("Copying changes until Ctrl-C");
    process
}

#[test]
fn migration_follows_changes_until_the_cut_over() {
    let cluster = two_clusters(&[]);
    let old = &cluster["D"];
    let new = &cluster["E"];
    for key in ["changed", "deleted", "taken-over"] {
        old.put(&format!("/v1/kv/{key}"), "1");
    }
    new.put("/v1/kv/own", "1");

    let mut process = follow(&cluster, &[]);
    new.put("/v1/kv/taken-over", "2");
    old.put("/v1/kv/changed", "2");
    wait_for_value(new, "changed", Some("2"));
    for key in ["deleted", "taken-over"] {
        old.http()
            .delete(&format!("/v1/kv/{key}"))
            .expect("an answer");
    }
    wait_for_value(new, "deleted", None);

    let entry = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
    send(old.http(), "PUT", "/v1/config", &entry);
    eventually("the entry is copied", || {
        let entries = new.json("/v1/config/service-defaults");
        if entries[0]["Name"] == "web" {
            Ok(())
        } else {
            Err(entries.to_string())
        }
    });

    process.signal(Signal::TERM);
    assert_eq!(process.wait().code(), Some(0), "{}", process.stderr());
    assert!(
        process
            .stdout()
            .contains("Sessions and locks are not copied")
    );
    for key in ["own", "taken-over"] {
        assert!(
            new.value(key, "").is_some(),
            "{key} belongs to the new side"
        );
    }
}

#[test]
fn services_of_old_agents_stay_discoverable_until_they_have_moved() {
    let cluster = two_clusters(&[]);
    let old = &cluster["D"];
    let new = &cluster["E"];
    // The nodes on which the new cluster finds the service.
    let nodes = || -> Vec<String> {
        let found = new.json("/v1/health/service/web?passing");
        let found = found.as_array().expect("a list").iter();
        let name = |instance: &Value| {
            instance["Node"]["Node"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        found.map(name).collect()
    };
    let wait_for_nodes = |wanted: &[&str]| {
        eventually(&format!("web runs on {wanted:?}"), || {
            if nodes() == wanted {
                Ok(())
            } else {
                Err(format!("{:?}", nodes()))
            }
        });
    };
    let service = json!({"Name": "web", "ID": "web-1", "Port": 80});
    send(old.http(), "PUT", "/v1/agent/service/register", &service);
    let mut process = follow(&cluster, &["-catalog=all"]);
    wait_for_nodes(&["D"]);

    // The application moves to the agent of the new side, which has the same address in the catalog.
    let moved = json!({"Name": "web", "ID": "web-1", "Port": 80, "Address": old.ip.to_string()});
    send(new.http(), "PUT", "/v1/agent/service/register", &moved);
    wait_for_nodes(&["E"]);
    process.signal(Signal::INT);
    assert_eq!(process.wait().code(), Some(0), "{}", process.stderr());
    wait_for_nodes(&["E"]);
}

/// Locks a key with a new session.
fn lock(agent: &Agent, key: &str, behavior: &str) {
    let session = eventually("a session", || {
        let body = json!({"Behavior": behavior}).to_string();
        let reply = agent
            .http()
            .put("/v1/session/create", body)
            .expect("an answer");
        (reply.status == 200)
            .then(|| reply.json())
            .ok_or(reply.status)
    });
    let id = session["ID"].as_str().expect("an ID");
    agent.put(&format!("/v1/kv/{key}?acquire={id}"), "1");
}

#[test]
fn ephemeral_keys_are_not_copied_and_prune_propagates_deletions() {
    let cluster = two_clusters(&[]);
    let old = &cluster["D"];
    let new = &cluster["E"];
    lock(old, "leader", "delete");
    migrate(&cluster, &["-verify"]).success();
    lock(old, "released", "release");
    new.put("/v1/kv/leader", "an earlier copy");
    let copied = migrate(&cluster, &[]).success();
    assert!(copied.contains("Left out: keys leader"), "{copied}");
    assert_eq!(new.json("/v1/kv/?keys"), json!(["released"]));
    assert!(new.get("/v1/kv/released").index() > old.get("/v1/kv/released").index() + 1000);

    lock(new, "released", "delete");
    new.put("/v1/kv/revoked", "1");
    let source =
        json!({"Name": "a", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
        json!({"Kind": "service-intentions", "Name": "web", "Sources": [source]}),
    ] {
        send(new.http(), "PUT", "/v1/config", &entry);
    }
    let dead_proxy = json!({"Node": "edge", "Address": "127.0.0.7",
        "Service": {"Service": "proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "db"}},
        "Check": {"Name": "up", "ServiceID": "proxy", "Status": "critical"}});
    for side in [old, new] {
        send(side.http(), "PUT", "/v1/catalog/register", &dead_proxy);
    }
    let preview = migrate(&cluster, &["-prune", "-dry-run"]).success();
    assert!(
        preview.contains("keys: no longer in the old cluster: revoked"),
        "{preview}"
    );
    assert_eq!(migrate(&cluster, &["-prune", "-verify"]).code, Some(1));
    migrate(&cluster, &["-prune"]).success();
    assert_eq!(new.json("/v1/kv/?keys"), json!(["released"]));
    for path in [
        "/v1/session/list",
        "/v1/config/service-defaults",
        "/v1/health/service/proxy?passing",
    ] {
        assert_eq!(new.json(path), json!([]), "{path}");
    }

    let doubled = json!([{"KV": {"Verb": "set", "Key": "a//b"}}]);
    send(old.http(), "PUT", "/v1/txn", &doubled);
    new.put("/v1/kv/a/c", "1");
    migrate(&cluster, &["-prune", "-only=keys", "-prefix=a//"]).success();
    assert_eq!(new.json("/v1/kv/a?keys"), json!(["a//b", "a/c"]));

    // The writers have moved to the new cluster, so its address must be kept.
    for (side, address) in [(old, "127.0.0.8"), (new, "127.0.0.9")] {
        send(
            side.http(),
            "PUT",
            "/v1/catalog/register",
            &json!({"Node": "db", "Address": address}),
        );
    }
    let _following = follow(&cluster, &["-catalog=all", "-only=nodes"]);
    assert_eq!(
        new.json("/v1/catalog/node/db")["Node"]["Address"],
        "127.0.0.9"
    );
}

const MANAGEMENT_TOKEN: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";
const WEB_TOKEN: &str = "5d2c8a34-1f0e-49f1-8d0f-6a7b9c3e4d21";

#[test]
fn tokens_keep_working_after_a_migration() {
    let mut cluster = Cluster::new();
    let file = cluster.path("acl.hcl");
    let text = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT_TOKEN}" agent = "{MANAGEMENT_TOKEN}" }} }}"#
    );
    fs::write(&file, text).expect("room");
    let file = file.display().to_string();
    for name in ["D", "E"] {
        cluster[name].start(&["-server", "-bootstrap", "-config-file", &file]);
        cluster[name].wait_for_line("consul: cluster leadership acquired");
    }
    let path = |path: &str| format!("{path}?token={MANAGEMENT_TOKEN}");
    for name in ["D", "E"] {
        cluster[name].wait_for_token(MANAGEMENT_TOKEN);
        eventually(&format!("{name} is in its catalog"), || {
            let servers = cluster[name].json(&path("/v1/catalog/service/consul"));
            if servers[0].is_object() {
                Ok(())
            } else {
                Err(servers.to_string())
            }
        });
    }

    let old = cluster["D"].http();
    let policy = json!({"Name": "web", "Rules": "key_prefix \"\" { policy = \"write\" }"});
    send(old, "PUT", &path("/v1/acl/policy"), &policy);
    let role = json!({"Name": "web", "Policies": [{"Name": "web"}]});
    send(old, "PUT", &path("/v1/acl/role"), &role);
    let token = json!({"SecretID": WEB_TOKEN, "Roles": [{"Name": "web"}]});
    send(old, "PUT", &path("/v1/acl/token"), &token);

    let refused = migrate(&cluster, &[]).failure();
    assert!(refused.contains("-from"), "{refused}");
    let of_web = format!("-from-token={WEB_TOKEN}");
    let to = format!("-to-token={MANAGEMENT_TOKEN}");
    let refused = migrate(&cluster, &[&of_web, &to]).failure();
    assert!(refused.contains("Permission denied"), "{refused}");

    let from = format!("-from-token={MANAGEMENT_TOKEN}");
    let copied = migrate(&cluster, &[&from, &to]);
    let stdout = copied.stdout.clone();
    let stderr = copied.stderr.clone();
    copied.success();
    assert!(
        ![stdout, stderr].concat().contains(WEB_TOKEN),
        "secrets are not printed"
    );
    let write = format!("/v1/kv/a?token={WEB_TOKEN}");
    let written = cluster["E"].http().put(&write, "1").expect("an answer");
    assert_eq!(written.status, 200, "{}", written.text());
    migrate(&cluster, &[&from, &to, "-verify"]).success();

    let _following = follow(&cluster, &[&from, &to]);
    let role = |side: &str| cluster[side].json(&path("/v1/acl/role/name/web"));
    let original = role("D");
    let copy = role("E");
    let id = original["Policies"][0]["ID"].as_str().expect("an ID");
    send(
        old,
        "PUT",
        &path(&format!("/v1/acl/policy/{id}")),
        &json!({"Name": "renamed"}),
    );
    eventually("the role keeps its renamed policy", || {
        let links = role("E")["Policies"].take();
        let is_kept = links[0]["Name"] == "renamed" && links[0]["ID"] == copy["Policies"][0]["ID"];
        is_kept.then_some(()).ok_or_else(|| links.to_string())
    });
}

/// Starts a proxy for an agent that records everything that clients send.
fn recorder(cluster: &Cluster, agent: SocketAddr) -> (SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind(cluster.block.socket(9, 0)).expect("a port");
    let address = listener.local_addr().expect("bound");
    let sent = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&sent);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(agent) else {
                continue;
            };
            let back = (server.try_clone(), client.try_clone());
            let record = Arc::clone(&record);
            thread::spawn(move || {
                pass(client, server, |bytes| {
                    record.lock().extend_from_slice(bytes);
                })
            });
            if let (Ok(server), Ok(client)) = back {
                thread::spawn(move || pass(server, client, |_| {}));
            }
        }
    });
    (address, sent)
}

fn pass(mut from: TcpStream, mut to: TcpStream, see: impl Fn(&[u8])) {
    let mut bytes = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut bytes) {
        see(&bytes[..length]);
        if to.write_all(&bytes[..length]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Write);
}

#[test]
fn old_cluster_receives_only_get_requests() {
    let cluster = two_clusters(&[]);
    fill(&cluster["D"]);
    let (address, sent) = recorder(&cluster, cluster["D"].http().address);
    let from = format!("-from={address}");
    // For a repeated flag, the last value wins.
    let mut process = follow(&cluster, &[&from, "-catalog=all"]);
    cluster["D"]
        .http()
        .delete("/v1/kv/large")
        .expect("an answer");
    wait_for_value(&cluster["E"], "large", None);
    process.signal(Signal::TERM);
    assert_eq!(process.wait().code(), Some(0), "{}", process.stderr());

    let sent = String::from_utf8_lossy(&sent.lock()).into_owned();
    let requests: Vec<_> = sent
        .lines()
        .filter(|line| line.ends_with(" HTTP/1.1"))
        .collect();
    assert!(requests.len() > 20, "{requests:?}");
    for request in requests {
        assert!(request.starts_with("GET /v1/"), "{request}");
    }
}

#[test]
fn cluster_is_not_copied_to_itself() {
    let mut cluster = Cluster::new();
    cluster["D"].start(&["-server", "-bootstrap"]);
    cluster["D"].wait_for_line("consul: cluster leadership acquired");
    let address = cluster["D"].http().address.to_string();
    let arguments = ["migrate", "-from", &address, "-to", &address];
    eventually("the server is in the catalog", || {
        let servers = cluster["D"].json("/v1/catalog/service/consul");
        if servers[0].is_object() {
            Ok(())
        } else {
            Err("not yet")
        }
    });
    let refused = run("agent", &arguments).failure();
    assert!(
        refused.contains("-from and -to are the same cluster"),
        "{refused}"
    );
}
