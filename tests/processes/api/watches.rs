//! Watches on lists: agents exchange only the changes, and API clients get the same responses as from a server.

use std::process::Command;

use serde_json::{Value, json};
use tests::{
    Agent, Cluster, LAST_RELEASE, Process, Random, Reply, SERVERS, binary, eventually,
    released_agent, seed,
};

const ROOT: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";

/// Secret of a token whose policy changes during the test.
const TEAM: &str = "5d2c8a34-1f0e-49f1-8d0f-6a7b9c3e4d21";

const PATHS: [&str; 9] = [
    "/v1/kv/app/?recurse",
    "/v1/kv/app/?recurse&stale",
    "/v1/kv/app/?keys&separator=/",
    "/v1/health/service/web?stale",
    "/v1/health/service/web?passing",
    "/v1/health/service/web?cached",
    "/v1/health/service/web?filter=Service.Port!=1",
    "/v1/catalog/service/web?tag=blue",
    "/v1/health/checks/web?consistent",
];

/// An API client that runs blocking queries in a loop.
struct Watcher {
    agent: &'static str,
    path: String,
    index: u64,
}

impl Watcher {
    fn new(agent: &'static str, path: String) -> Self {
        Self {
            agent,
            path,
            index: 1,
        }
    }

    /// Waits until the watcher's agent returns the same response as server A. The list does not change meanwhile, so an incorrect
    /// cached copy would never match.
    fn catch_up(&mut self, cluster: &Cluster) {
        let essence = |reply: &Reply| {
            let filtered = reply.header("x-consul-results-filtered-by-acls");
            let filtered = filtered.map(str::to_owned);
            (reply.status, filtered, reply.text())
        };
        let what = format!("{} answers {} as a server does", self.agent, self.path);
        self.index = eventually(&what, || {
            let get = |agent: &str, path: &str| {
                let reply = cluster[agent].http().get(path);
                reply.map_err(|error| error.to_string())
            };
            let expected = get("A", &self.path)?;
            let blocking = format!("{}&index={}&wait=1ms", self.path, self.index);
            let found = get(self.agent, &blocking)?;

            if found.status >= 500 || essence(&found) != essence(&expected) {
                return Err(format!(
                    "{:?}, not {:?}",
                    essence(&found),
                    essence(&expected)
                ));
            }
            // The index of an empty result also rises when other rows change, without waking any query.
            let is_empty = found.status == 404 || found.text() == "[]";
            if !is_empty && found.index() != expected.index() {
                return Err(format!("index {}, not {}", found.index(), expected.index()));
            }
            Ok(found.index())
        });
    }
}

/// Sends a request until it succeeds, also during an election.
fn send(agent: &Agent, method: &str, path: &str, body: &Value) -> Reply {
    eventually(&format!("{method} {path} succeeds"), || {
        let body = body.to_string();
        let reply = agent.http().request(method, path, body.as_bytes());
        let reply = reply.map_err(|error| error.to_string())?;
        (reply.status == 200)
            .then(|| reply.clone())
            .ok_or(reply.text())
    })
}

fn change_data(server: &Agent, random: &mut Random) {
    let number = random.below(12);
    let node = format!("{}-{number}", random.pick(&["host", "Host"]));
    let key = format!("/v1/kv/app/{}{number}", random.pick(&["", "a/", "b/"]));
    match random.below(10) {
        0..=3 => send(server, "PUT", &key, &json!(random.below(100))),
        4 => send(server, "DELETE", &key, &Value::Null),
        5 => send(
            server,
            "PUT",
            "/v1/catalog/deregister",
            &json!({"Node": node}),
        ),
        _ => {
            let id = random.pick(&["one", "two"]);
            let status = random.pick(&["passing", "passing", "critical"]);
            let tag = random.pick(&["blue", "green"]);
            let registration = json!({
                "Node": node, "Address": format!("10.0.0.{}", random.below(2)),
                "Service": {"ID": id, "Service": "web", "Port": random.below(3), "Tags": [tag]},
                "Check": {"CheckID": id, "Name": id, "ServiceID": id, "Status": status},
            });
            send(server, "PUT", "/v1/catalog/register", &registration)
        }
    };
}

fn policy(random: &mut Random) -> Value {
    let key = random.pick(&["app/", "app/a", "app/1"]);
    let node = random.pick(&["", "host-1"]);
    let rules = format!(
        r#"key_prefix "{key}" {{ policy = "read" }} node_prefix "{node}" {{ policy = "read" }} service "web" {{ policy = "read" }}"#
    );
    json!({"Name": "team", "Rules": rules})
}

/// Number of replies to watches that these servers have sent since they started. `kind` is `whole` or `changes`.
fn replies(cluster: &Cluster, servers: &[&str], kind: &str) -> u64 {
    let of_server = |name: &&str| {
        let metrics = cluster[*name].get("/v1/agent/metrics?format=prometheus");
        let prefix = format!("consul_rpc_watch_replies{{kind=\"{kind}\"}} ");
        let text = metrics.text();
        let count = text.lines().find_map(|line| line.strip_prefix(&prefix));
        count
            .expect("the counter")
            .parse::<u64>()
            .expect("a number")
    };
    servers.iter().map(of_server).sum()
}

const METRICS: &str = r#"-hcl=telemetry { prometheus_retention_time = "1h" }"#;

fn acl_flag() -> String {
    format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" default = "{ROOT}" }} }}"#
    )
}

/// The servers A, B and C with the client D, and in another datacenter the server E with the client F.
fn two_datacenters() -> Cluster {
    let mut cluster = Cluster::new();
    let acls = acl_flag();
    let a = cluster.address("A");
    let e = cluster.address("E");
    for name in ["A", "B", "C", "D"] {
        cluster[name].set_common_flags(&[&acls, METRICS, "-retry-join", &a]);
    }
    for name in SERVERS {
        cluster[name].start(&["-server", "-bootstrap-expect=3"]);
        cluster[name].wait_until_up();
    }
    cluster["D"].start(&[]);
    cluster["E"].set_common_flags(&[METRICS, "-datacenter=dc2"]);
    cluster["E"].start(&["-server", "-bootstrap", "-retry-join-wan", &a]);
    cluster["E"].wait_until_up();
    cluster["F"].start(&["-datacenter=dc2", "-retry-join", &e]);
    cluster["A"].wait_for_token(ROOT);
    cluster.wait_for_voters(&SERVERS);
    cluster
}

/// `ROUNDS=N` makes the run longer.
#[test]
#[ignore = "make test-all"]
fn blocking_queries_return_the_same_data_as_a_server_under_random_changes() {
    let mut random = Random::new(seed());
    let mut cluster = two_datacenters();
    let created = send(&cluster["A"], "PUT", "/v1/acl/policy", &policy(&mut random));
    let policy_path = format!(
        "/v1/acl/policy/{}",
        created.json()["ID"].as_str().expect("an ID")
    );
    let token = json!({"SecretID": TEAM, "Policies": [{"Name": "team"}]});
    send(&cluster["A"], "PUT", "/v1/acl/token", &token);
    for _ in 0..40 {
        change_data(&cluster["A"], &mut random);
    }
    let snapshot = cluster.path("state.snap").display().to_string();
    cluster["A"].cli(&["snapshot", "save", &snapshot]).success();

    let mut watchers = Vec::new();
    for agent in ["D", "F"] {
        for token in [ROOT, TEAM] {
            let with_token = |path| format!("{path}&dc=dc1&token={token}");
            watchers.extend(PATHS.map(|path| Watcher::new(agent, with_token(path))));
        }
    }

    let rounds = std::env::var("ROUNDS").map_or(60, |text| text.parse().expect("a number"));
    for round in 1..=rounds {
        change_data(&cluster["A"], &mut random);
        match random.below(30) {
            0..=2 => drop(send(
                &cluster["A"],
                "PUT",
                &policy_path,
                &policy(&mut random),
            )),
            3 => drop(
                cluster["A"]
                    .cli(&["snapshot", "restore", &snapshot])
                    .success(),
            ),
            4 => {
                let name = *random.pick(&SERVERS);
                cluster[name].kill();
                cluster[name].start(&["-server"]);
                cluster[name].wait_for_token(ROOT);
                cluster.wait_for_voters(&SERVERS);
            }
            _ => {}
        }

        // Only some watchers catch up. The others act as slow clients and skip this version.
        for watcher in &mut watchers {
            if round == rounds || random.below(3) == 0 {
                watcher.catch_up(&cluster);
            }
        }
    }

    for watcher in &mut watchers {
        watcher.catch_up(&cluster);
    }
    assert!(replies(&cluster, &SERVERS, "changes") > 0);
    assert!(replies(&cluster, &["E"], "changes") > 0);
}

/// The server A, and the client B.
fn server_and_client(cluster: &mut Cluster) {
    let a = cluster.address("A");
    cluster["A"].start(&["-server", "-bootstrap", METRICS]);
    cluster["A"].wait_for_leader();
    cluster["B"].start(&["-retry-join", &a]);
    cluster["B"].wait_for_leader();
    for key in ["a", "b", "c"] {
        cluster["A"].put(&format!("/v1/kv/app/{key}"), "1");
    }
}

fn watch_three_changes(cluster: &Cluster) {
    let mut watcher = Watcher::new("B", "/v1/kv/app/?recurse".to_owned());
    watcher.catch_up(cluster);
    for value in ["2", "3", "4"] {
        cluster["A"].put("/v1/kv/app/b", value);
        watcher.catch_up(cluster);
    }
}

#[test]
fn a_client_gets_only_the_changes_after_its_first_blocking_query() {
    let mut cluster = Cluster::new();
    server_and_client(&mut cluster);
    watch_three_changes(&cluster);
    assert_eq!(replies(&cluster, &["A"], "changes"), 3);
}

/// The server A with ACLs, and the client B. A has the service `web` on four nodes, and the policies `wide` and `narrow`, which
/// show three and two of them.
fn server_and_client_with_acls(cluster: &mut Cluster) {
    let a = cluster.address("A");
    cluster["A"].start(&["-server", "-bootstrap", METRICS, &acl_flag()]);
    cluster["A"].wait_for_token(ROOT);
    cluster["B"].start(&["-retry-join", &a, &acl_flag()]);
    cluster["B"].wait_for_leader();

    for node in ["host-1", "host-2", "host-20", "secret"] {
        let body = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web"}});
        send(&cluster["A"], "PUT", "/v1/catalog/register", &body);
    }
    for (name, nodes) in [("wide", "host-"), ("narrow", "host-2")] {
        let rules = format!(
            r#"node_prefix "{nodes}" {{ policy = "read" }} service "web" {{ policy = "read" }}"#
        );
        let policy = json!({"Name": name, "Rules": rules});
        send(&cluster["A"], "PUT", "/v1/acl/policy", &policy);
    }
}

/// Reads `web` with several tokens at `client`, which must get one whole list from `server` for each set of permissions.
fn watch_with_several_tokens(cluster: &Cluster, client: &str, server: &str, params: &str) {
    let with_policy = |name| json!({"Policies": [{"Name": name}]});
    let create = |policy| send(&cluster["A"], "PUT", "/v1/acl/token", &with_policy(policy)).json();
    let field = |token: &Value, name: &str| token[name].as_str().expect("text").to_owned();
    let read = |token: &Value| {
        let secret = field(token, "SecretID");
        cluster[client].get(&format!("/v1/health/service/web?{params}&token={secret}"))
    };
    let rows = |token: &Value| read(token).json().as_array().map(Vec::len);

    let tokens = ["wide", "wide", "narrow", "narrow", "wide"].map(create);
    let [first, second, third, fourth, _] = &tokens;
    let found = [first, second, third, fourth, first, third].map(rows);
    assert_eq!(found, [3, 3, 2, 2, 3, 2].map(Some));
    assert_eq!(replies(cluster, &[server], "whole"), 2);

    let path = |token| format!("/v1/acl/token/{}", field(token, "AccessorID"));
    send(&cluster["A"], "PUT", &path(first), &with_policy("narrow"));
    send(&cluster["A"], "DELETE", &path(second), &Value::Null);
    eventually("both tokens have lost their permissions", || {
        match (rows(first), read(second).status) {
            (Some(2), 403) => Ok(()),
            found => Err(format!("{found:?}")),
        }
    });
    assert_eq!(rows(&tokens[4]), Some(3));
}

#[test]
fn tokens_with_the_same_permissions_share_a_copy() {
    let mut cluster = Cluster::new();
    server_and_client_with_acls(&mut cluster);
    watch_with_several_tokens(&cluster, "B", "A", "index=1");
}

#[test]
#[ignore = "make test-all"]
fn cached_results_of_tokens_with_the_same_permissions_share_a_copy() {
    let mut cluster = Cluster::new();
    server_and_client_with_acls(&mut cluster);
    watch_with_several_tokens(&cluster, "B", "A", "cached");
}

#[test]
#[ignore = "make test-all"]
fn tokens_with_the_same_permissions_share_a_list_of_another_datacenter() {
    let mut cluster = Cluster::new();
    server_and_client_with_acls(&mut cluster);
    let a = cluster.address("A");
    let e = cluster.address("E");
    cluster["E"].set_common_flags(&[METRICS, "-datacenter=dc2"]);
    cluster["E"].start(&["-server", "-bootstrap", "-retry-join-wan", &a]);
    cluster["E"].wait_until_up();
    cluster["F"].start(&["-datacenter=dc2", "-retry-join", &e]);
    cluster["F"].wait_for_leader();
    let nodes = format!("/v1/catalog/nodes?dc=dc1&token={ROOT}");
    send(&cluster["F"], "GET", &nodes, &Value::Null);

    watch_with_several_tokens(&cluster, "F", "E", "index=1&dc=dc1");
}

#[test]
fn tokens_share_a_copy_from_a_server_of_the_last_release() {
    let mut cluster = Cluster::new();
    cluster["A"].set_program(&released_agent(LAST_RELEASE));
    server_and_client_with_acls(&mut cluster);
    watch_with_several_tokens(&cluster, "B", "A", "index=1");
}

#[test]
fn blocking_queries_and_kv_pagination_work_with_agents_of_the_last_release() {
    for old in ["A", "B"] {
        let mut cluster = Cluster::new();
        cluster[old].set_program(&released_agent(LAST_RELEASE));
        server_and_client(&mut cluster);
        watch_three_changes(&cluster);

        if old == "A" {
            let page = cluster["B"].json("/v1/kv/app/?keys&page-after=app/a&page-size=1");
            assert_eq!(
                (&page["Keys"], &page["Next"]),
                (&json!(["app/b"]), &json!("app/b"))
            );
        }
    }
}

#[test]
fn kv_api_returns_a_prefix_in_pages_or_as_incremental_changes() {
    let mut cluster = Cluster::new();
    server_and_client(&mut cluster);
    let client = &cluster["B"];

    let first = client.json("/v1/kv/app/?keys&page-size=2");
    assert_eq!(first["Keys"], json!(["app/a", "app/b"]));
    let second = client.json("/v1/kv/app/?keys&page-after=app/b");
    assert_eq!(
        (&second["Keys"], &second["Next"]),
        (&json!(["app/c"]), &json!(""))
    );
    assert_eq!(
        (&first["Whole"], &second["Whole"]),
        (&json!(true), &json!(false))
    );
    for key in ["a", "b", "c"] {
        client.put(&format!("/v1/kv/large/{key}"), &"x".repeat(200_000));
    }
    let streamed = client.json("/v1/kv/large/?recurse&pretty&changes-since");
    assert_eq!(streamed["Entries"], client.json("/v1/kv/large/?recurse"));

    for invalid in [
        "page-size=-1",
        "page-size=0",
        "changes-since=7",
        "changes-since=1-1&page-after=a",
    ] {
        assert_eq!(
            client.get(&format!("/v1/kv/app/?keys&{invalid}")).status,
            400
        );
    }

    let mut command = Command::new(binary("agent"));
    let address = format!("-http-addr={}", client.http().address);
    command.args([
        "watch",
        &address,
        "-type=keyprefix",
        "-prefix=app/",
        "-changes",
        "cat",
    ]);
    let watch = Process::start("watch", command);
    watch.wait_for_line(r#""Whole":true"#);
    let operations = json!([
        {"KV": {"Verb": "delete", "Key": "app/a"}},
        {"KV": {"Verb": "set", "Key": "app/d"}},
    ]);
    send(client, "PUT", "/v1/txn", &operations);

    let line = watch.wait_for_line(r#""Whole":false"#);
    let changes: Value = serde_json::from_str(&line.text).expect("JSON");
    assert_eq!(changes["Deleted"], json!(["app/a"]));
    assert_eq!(changes["Entries"].as_array().map(Vec::len), Some(1));
    assert_eq!(changes["Entries"][0]["Key"], "app/d");
}
