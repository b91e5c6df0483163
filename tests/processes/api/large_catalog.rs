//! Large reads are streamed, are shared only between tokens with the same permissions, and do not trigger failure detection.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Cluster, DEADLINE, LargeCatalog};

use super::agent_cache::{MANAGEMENT, WITH_ACLS, create_token, wait_for_blocking_queries};

const ALL_CHECKS: &str = "/v1/health/state/any";

/// The server A with a catalog, and the client B.
fn with_catalog(instances: usize, flags: &[&str]) -> (Cluster, LargeCatalog) {
    let mut cluster = Cluster::new();
    cluster["A"].start(&[&["-server", "-bootstrap"], flags].concat());
    let a = cluster.address("A");
    cluster["B"].start(&["-retry-join", &a]);
    cluster["A"].wait_for_line("marking health alive: member=B");
    let nodes = instances / 10;
    let services = 203;
    let catalog = LargeCatalog {
        nodes,
        services,
        instances,
    };
    catalog.register(cluster["A"].http());
    (cluster, catalog)
}

fn curl(agent: &Agent, flags: &[&str], path: &str) -> String {
    let url = format!("http://{}{path}", agent.http().address);
    let output = Command::new("curl")
        .args(["-sSf", "--noproxy", "*"])
        .args(flags)
        .arg(url)
        .output();
    let output = output.expect("curl runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
#[ignore = "make test-all"]
fn read_load_causes_no_gossip_suspicion_and_no_session_expiry() {
    // Use one core, so that the load is the same on every machine and other tests keep their cores.
    let (cluster, _) = with_catalog(6000, &["-hcl", "performance { request_threads = 1 }"]);
    let server = cluster["A"].http();
    let session = server
        .put("/v1/session/create", r#"{"TTL": "10s"}"#)
        .unwrap()
        .json();
    let renew = format!("/v1/session/renew/{}", session["ID"].as_str().unwrap());

    let readers = AtomicUsize::new(40);
    let mut renewals = 0;
    std::thread::scope(|scope| {
        for reader in 0..readers.load(Ordering::Relaxed) {
            let readers = &readers;
            scope.spawn(move || {
                // Each reader has its own filter, so that no results are shared.
                let path = format!("/v1/internal/ui/nodes?filter=Node!=n{reader}");
                let reply = server.request_within(DEADLINE, "GET", &path, b"");
                readers.fetch_sub(1, Ordering::Relaxed);
                assert_eq!(reply.unwrap().status, 200);
            });
        }
        while readers.load(Ordering::Relaxed) > 0 {
            assert_eq!(server.put(&renew, "").unwrap().status, 200);
            renewals += 1;
            std::thread::sleep(Duration::from_millis(10));
        }
    });

    // If renewals had to queue behind the readers, only a few would complete.
    assert!(renewals > 10, "{renewals} renewals");
    for name in ["A", "B"] {
        // The first line is logged for a suspected member that turns out to be alive.
        for line in ["responds over TCP but not over UDP", "EventMemberFailed"] {
            assert_eq!(cluster[name].count(line), 0, "{name}: {line}");
        }
    }
    assert_eq!(server.put(&renew, "").unwrap().status, 200);
}

#[test]
#[ignore = "make test-all"]
fn a_long_list_is_identical_for_every_encoding_and_agent() {
    let (cluster, catalog) = with_catalog(1500, &[]);
    let server = &cluster["A"];
    let client = &cluster["B"];
    let reply = server.get(ALL_CHECKS);
    assert_eq!(reply.header("transfer-encoding"), Some("chunked"));
    assert_eq!(reply.json().as_array().unwrap().len(), 1502);
    for flags in [
        &["--compressed"][..],
        &["--http1.0"],
        &["--http1.0", "--compressed"],
    ] {
        for agent in [server, client] {
            assert!(curl(agent, flags, ALL_CHECKS) == reply.text(), "{flags:?}");
        }
    }
    assert!(server.json(&format!("{ALL_CHECKS}?pretty")) == reply.json());

    // The server caches service summaries, while the client recomputes them.
    let proxy = json!({"Kind": "connect-proxy", "Service": "p", "Port": 1, "Proxy": {"DestinationServiceName": "SVC-1"}});
    let check = json!({"CheckID": "disk", "Name": "disk", "Status": "critical"});
    let on_node = |field: &str, value: Value| {
        json!({"Node": "node-0", "Address": "127.1.0.1", field: value}).to_string()
    };
    for (path, change) in [
        ("/v1/txn", catalog.change(0)),
        ("/v1/catalog/register", on_node("Service", proxy)),
        ("/v1/catalog/register", on_node("Check", check)),
        ("/v1/catalog/deregister", on_node("ServiceID", json!("p"))),
        (
            "/v1/catalog/deregister",
            json!({"Node": "node-0"}).to_string(),
        ),
    ] {
        let before = server.json("/v1/internal/ui/services");
        assert_eq!(server.http().put(path, &change).unwrap().status, 200);
        let after = server.json("/v1/internal/ui/services");
        assert!(
            after != before && after == client.json("/v1/internal/ui/services"),
            "{change}"
        );
    }

    let nodes = server.json("/v1/internal/ui/nodes?summary&filter=Services.ID==i15");
    let node = &nodes[0];
    assert_eq!(
        json!([
            node["Node"],
            node["ServiceCount"],
            node["Services"],
            node["Checks"],
            nodes[1]
        ]),
        json!(["node-1", 10, [], [], null])
    );
}

#[test]
fn a_stalled_reader_gets_a_consistent_version_of_the_state() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    let server = &cluster["A"];
    server.wait_for_leader();
    // Write more than the socket buffers can hold.
    for key in 10..50 {
        server.put(&format!("/v1/kv/big/{key}"), &"x".repeat(300_000));
    }

    let mut stalled = TcpStream::connect(server.http().address).unwrap();
    stalled.set_read_timeout(Some(DEADLINE)).unwrap();
    stalled
        .write_all(b"GET /v1/kv/big/?recurse HTTP/1.0\r\n\r\n")
        .unwrap();
    stalled.read_exact(&mut [0]).unwrap();

    assert_eq!(
        server.http().delete("/v1/kv/big/?recurse").unwrap().status,
        200
    );
    assert_eq!(server.get("/v1/kv/big/?recurse").status, 404);

    let mut rest = String::new();
    stalled.read_to_string(&mut rest).unwrap();
    let entries: Vec<Value> = serde_json::from_str(rest.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!(entries.len(), 40);
}

#[test]
fn watchers_of_the_same_list_get_results_filtered_by_their_own_token() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", WITH_ACLS]);
    let server = &cluster["A"];
    server.wait_for_line("marking health alive: member=A");
    let register = |name: &str| {
        let body = json!({"Node": "n", "Address": "127.1.0.1", "Service": {"Service": name}});
        server.put(
            &format!("/v1/catalog/register?token={MANAGEMENT}"),
            &body.to_string(),
        );
    };
    register("web");
    let [web, also_web, db] = ["web", "web", "db"].map(|name| create_token(server, name).1);

    let index = server.get("/v1/catalog/services").index();
    let seen = std::thread::scope(|scope| {
        let watchers = [&web, &db, MANAGEMENT, &also_web, ""].map(|token| {
            let http = server.http();
            let path = format!("/v1/catalog/services?index={index}&token={token}");
            scope.spawn(move || http.request_within(DEADLINE, "GET", &path, b"").unwrap())
        });
        wait_for_blocking_queries(server, watchers.len());
        register("db");
        watchers.map(|watcher| {
            let reply = watcher.join().unwrap();
            json!([
                reply.json(),
                reply.header("x-consul-results-filtered-by-acls")
            ])
        })
    });

    let of_web = json!([{"web": []}, "true"]);
    let all = json!([{"consul": [], "db": [], "web": []}, null]);
    assert_eq!(
        seen,
        [
            of_web.clone(),
            json!([{"db": []}, "true"]),
            all,
            of_web,
            json!([{}, null])
        ]
    );
}
