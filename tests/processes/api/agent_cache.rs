//! A client agent reduces the load on the servers: it shares blocking queries, and answers from its cache while the servers are
//! unreachable.

use std::io::{self, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use hickory_proto::rr::RecordType;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use tests::{Agent, Cluster, DEADLINE, Reply, eventually, resolve, watch_until};

pub(super) const MANAGEMENT: &str = "6f1d2c3b-4a5e-4f60-8172-93a4b5c6d7e8";
pub(super) const WITH_ACLS: &str = r#"acl {
    enabled = true
    default_policy = "deny"
    tokens { initial_management = "6f1d2c3b-4a5e-4f60-8172-93a4b5c6d7e8" }
}"#;

const WEB: &str = "/v1/health/service/web?cached";

/// Starts server A and client B. `of_both` is HCL for both agents, and `of_client` is HCL for the client only.
fn server_and_client(of_both: &str, of_client: &str) -> Cluster {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", of_both]);
    // Wait for the server, because a failed join is only retried after 30 s.
    cluster["A"].wait_until_up();
    let a = cluster.address("A");
    cluster["B"].start(&["-retry-join", &a, "-hcl", of_both, "-hcl", of_client]);
    cluster["A"].wait_for_line("marking health alive: member=B");
    cluster["B"].wait_for_leader();
    cluster
}

/// The accessor and the secret of a new token that may read a service.
pub(super) fn create_token(server: &Agent, service: &str) -> (String, String) {
    let rules = format!(
        r#"service "{service}" {{ policy = "read" }} node_prefix "" {{ policy = "read" }}"#
    );
    let put = |path: &str, body: Value| {
        server
            .http()
            .put(&format!("{path}?token={MANAGEMENT}"), body.to_string())
            .expect("an answer")
    };
    // The policy may already exist.
    put("/v1/acl/policy", json!({"Name": service, "Rules": rules}));
    let token = put("/v1/acl/token", json!({"Policies": [{"Name": service}]})).json();
    let field = |name: &str| token[name].as_str().expect("text").to_owned();
    (field("AccessorID"), field("SecretID"))
}

/// Waits until a server holds exactly `count` blocking queries.
pub(super) fn wait_for_blocking_queries(server: &Agent, count: usize) {
    eventually("the queries wait", || match blocking_queries(server) {
        found if found == count => Ok(()),
        found => Err(found),
    });
}

pub(super) fn blocking_queries(server: &Agent) -> usize {
    let metrics = server.json(&format!("/v1/agent/metrics?token={MANAGEMENT}"));
    let mut gauges = metrics["Gauges"].as_array().expect("a list").iter();
    let gauge = gauges.find(|gauge| {
        gauge["Name"]
            .as_str()
            .expect("text")
            .ends_with("rpc.queries_blocking")
    });
    gauge.expect("the gauge")["Value"]
        .as_f64()
        .expect("a number") as usize
}

fn register(server: &Agent, node: u8) {
    let body = json!({"Node": format!("n{node}"), "Address": format!("127.1.0.{node}"), "Service": {"Service": "web"}});
    server.put(
        &format!("/v1/catalog/register?token={MANAGEMENT}"),
        &body.to_string(),
    );
}

fn instances(reply: &Reply) -> usize {
    reply.json().as_array().expect("a list").len()
}

#[test]
fn a_forwarded_request_is_answered_after_its_client_has_closed_the_sending_side() {
    let cluster = server_and_client("", "");
    let mut stream = TcpStream::connect(cluster["B"].http().address).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream
        .write_all(b"PUT /v1/kv/a HTTP/1.0\r\nContent-Length: 1\r\n\r\nx")
        .unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let response = io::read_to_string(stream).unwrap();
    assert!(response.ends_with("\r\n\r\ntrue"), "{response}");
}

#[test]
fn a_client_merges_identical_blocking_queries_into_one_server_query() {
    const WATCHERS: usize = 1000;
    // The usual soft limit is 1,024 open files.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.current.map(|current| current.max(4096));
    setrlimit(Resource::Nofile, files).expect("the hard limit allows it");

    let cluster = server_and_client("", "limits { http_max_conns_per_client = 2000 }");
    let server = &cluster["A"];
    let client = cluster["B"].http();
    register(server, 1);
    let index = server.get("/v1/health/service/web").index();

    let path = |wait: &str| format!("/v1/health/service/web?index={index}&wait={wait}");
    let request = format!("GET {} HTTP/1.0\r\n\r\n", path("100s"));
    let watchers: Vec<_> = (0..WATCHERS)
        .map(|_| {
            let mut watcher = TcpStream::connect(client.address).unwrap();
            watcher.set_read_timeout(Some(DEADLINE)).unwrap();
            watcher.write_all(request.as_bytes()).unwrap();
            watcher
        })
        .collect();
    wait_for_blocking_queries(server, 1);

    // A query with a shorter wait time gets its own request and its own timeout. It is accepted after all the watchers.
    let begun = Instant::now();
    let short = client.request_within(DEADLINE, "GET", &path("300ms"), b"");
    assert_eq!(instances(&short.unwrap()), 1);
    assert!(begun.elapsed() >= Duration::from_millis(250));
    assert_eq!(blocking_queries(server), 1);

    // A watcher that was answered too early would see only one instance.
    register(server, 2);
    for watcher in watchers {
        let response = io::read_to_string(watcher).unwrap();
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        assert_eq!(serde_json::from_str::<Vec<Value>>(body).unwrap().len(), 2);
    }
    wait_for_blocking_queries(server, 0);
}

#[test]
#[ignore = "make test-all"]
fn merged_blocking_query_does_not_return_when_a_shorter_one_times_out() {
    let cluster = server_and_client("", "");
    let server = &cluster["A"];
    let client = cluster["B"].http();
    server.put("/v1/kv/a", "1");
    let index = server.get("/v1/kv/a").index();
    let watch = |wait: &str| {
        client
            .request_within(
                DEADLINE,
                "GET",
                &format!("/v1/kv/a?raw&index={index}&wait={wait}"),
                b"",
            )
            .unwrap()
    };
    std::thread::scope(|scope| {
        let short = scope.spawn(|| watch("2s"));
        eventually("the short query is waiting or has finished", || {
            (blocking_queries(server) == 1 || short.is_finished())
                .then_some(())
                .ok_or("not yet")
        });
        let long = scope.spawn(|| watch("100s"));
        assert_eq!(short.join().unwrap().text(), "1");
        wait_for_blocking_queries(server, 1);
        server.put("/v1/kv/a", "2");
        assert_eq!(long.join().unwrap().text(), "2");
    });
}

#[test]
fn cached_results_follow_changes_and_survive_a_server_outage() {
    let settings = r#"dns_config { use_cache = true } performance { rpc_hold_timeout = "500ms" }"#;
    let mut cluster = server_and_client("", settings);
    register(&cluster["A"], 1);
    let query = br#"{"Name": "q", "Service": {"Service": "web"}}"#;
    assert_eq!(
        cluster["A"]
            .http()
            .request("POST", "/v1/query", query)
            .unwrap()
            .status,
        200
    );

    let client = cluster["B"].http();
    let addresses = |cluster: &Cluster| {
        resolve(&cluster["B"], "web.service.consul.", RecordType::A)
            .answers
            .len()
    };
    let execute = |control: &str| {
        let url = format!("http://{}/v1/query/q/execute?cached", client.address);
        let header = format!("Cache-Control: {control}");
        let flags = [
            "-s",
            "--noproxy",
            "*",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "-H",
            &header,
            &url,
        ];
        String::from_utf8(Command::new("curl").args(flags).output().unwrap().stdout).unwrap()
    };
    let wait_for = |count: usize, is_connected: bool| {
        watch_until("the cache has it", || {
            let reply = client.get(WEB).unwrap();
            assert_eq!(reply.header("x-cache"), Some("HIT"));
            let seen = (instances(&reply), reply.header("age") == Some("0"));
            (seen == (count, is_connected))
                .then_some(())
                .ok_or(format!("{seen:?}"))
        });
    };

    let oversized = format!("/v1/health/service/{}?cached", "n".repeat(60_000));
    for _ in 0..2 {
        assert_eq!(
            client.get(&oversized).unwrap().header("x-cache"),
            Some("MISS")
        );
    }

    let first = client.get(WEB).unwrap();
    assert_eq!(
        (first.header("x-cache"), instances(&first)),
        (Some("MISS"), 1)
    );
    assert_eq!(
        (addresses(&cluster), execute("max-age=1")),
        (1, "200".to_owned())
    );
    register(&cluster["A"], 2);
    let changed = client
        .get(&format!("{WEB}&index={}", first.index()))
        .unwrap();
    assert_eq!(instances(&changed), 2);

    cluster["A"].kill();
    wait_for(2, false);
    assert_eq!(client.get("/v1/health/service/web").unwrap().status, 500);
    assert_eq!(
        client
            .get("/v1/health/service/other?cached")
            .unwrap()
            .status,
        500
    );
    assert_eq!(addresses(&cluster), 2);
    let controls = [
        "",
        "max-age=3600",
        "max-age=1",
        "must-revalidate",
        "max-age=1, stale-if-error=3600",
    ];
    assert_eq!(controls.map(execute), ["200", "200", "500", "500", "200"]);

    let b = cluster.address("B");
    cluster["A"].start(&["-server", "-retry-join", &b]);
    cluster["A"].wait_for_leader();
    register(&cluster["A"], 3);
    wait_for(3, true);
}

#[test]
fn stale_if_error_does_not_wait_for_servers_that_are_known_to_be_down() {
    let mut cluster = server_and_client("", "");
    register(&cluster["A"], 1);
    let query = br#"{"Name": "q", "Service": {"Service": "web"}}"#;
    cluster["A"]
        .http()
        .request("POST", "/v1/query", query)
        .unwrap();
    let client = cluster["B"].http();
    let path = "/v1/query/q/execute?cached";
    assert_eq!(client.get(path).unwrap().status, 200);
    wait_for_blocking_queries(&cluster["A"], 2);

    cluster["A"].kill();
    eventually("the client knows", || {
        match client.get(path).unwrap().header("age") {
            Some("0") | None => Err("the result counts as current"),
            Some(_) => Ok(()),
        }
    });
    watch_until("the stale result is served", || {
        let mut stream = TcpStream::connect(client.address)?;
        // Shorter than `rpc_hold_timeout`. On a slow machine, the request is simply retried.
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let control = "Cache-Control: max-age=1, stale-if-error=3600";
        write!(stream, "GET {path} HTTP/1.0\r\n{control}\r\n\r\n")?;
        let response = io::read_to_string(stream)?;
        assert!(response.contains("127.1.0.1"), "{response}");
        Ok::<_, io::Error>(())
    });
}

#[test]
fn the_cache_applies_the_permissions_of_each_token_and_rejects_a_deleted_token() {
    let cluster = server_and_client(WITH_ACLS, "");
    let server = &cluster["A"];
    let client = &cluster["B"];
    register(server, 1);
    let (accessor, web) = create_token(server, "web");
    let (_, db) = create_token(server, "db");

    let read = |token: &str| client.get(&format!("{WEB}&token={token}"));
    assert_eq!(
        [&web, &db, "", &web].map(|token| instances(&read(token))),
        [1, 0, 0, 1]
    );
    let expanded = server.json(&format!(
        "/v1/acl/token/{accessor}?expanded&token={MANAGEMENT}"
    ));
    assert_eq!(expanded["AgentACLDownPolicy"], "extend-cache");
    for (list, permission) in [("nodes", "node:read"), ("services", "service:read")] {
        let output = client.cli(&["catalog", list]);
        assert!(output.stderr.contains(permission), "{}", output.stderr);
        assert_eq!(output.success(), "");
    }

    let deleted = server
        .http()
        .delete(&format!("/v1/acl/token/{accessor}?token={MANAGEMENT}"));
    assert_eq!(deleted.unwrap().status, 200);
    eventually("the token is refused", || match read(&web).status {
        403 => Ok(()),
        status => Err(status),
    });
}

#[test]
fn a_cached_blocking_query_returns_when_its_token_gains_permissions() {
    let cluster = server_and_client(WITH_ACLS, "");
    let server = &cluster["A"];
    let client = cluster["B"].http();
    server.wait_for_token(MANAGEMENT);
    register(server, 1);
    let (accessor, secret) = create_token(server, "db");
    let index = server
        .get(&format!("/v1/health/service/web?token={secret}"))
        .index();
    let path = format!("{WEB}&token={secret}&index={index}&wait=10m");
    let watcher = std::thread::spawn(move || client.get(&path).expect("an answer"));
    // The watcher has created the cache entry, whose blocking query reaches the server.
    wait_for_blocking_queries(server, 1);
    let wider = json!({"Policies": [{"Name": "global-management"}]});
    let path = format!("/v1/acl/token/{accessor}?token={MANAGEMENT}");
    let reply = server.http().put(&path, wider.to_string());
    assert_eq!(reply.expect("an answer").status, 200);
    assert_eq!(instances(&watcher.join().expect("it returns")), 1);
}
