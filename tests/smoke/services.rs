//! Services and checks of agents, from files and from the API, and their synchronization with the catalog.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Agent, Cluster, Process, Signal, eventually, watch_until};

/// Three servers, and the client agent D with these flags.
fn cluster_with_client(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::formed();
    let a = cluster.address("A");
    cluster["D"].start(&[&["-retry-join", &a], flags].concat());
    cluster["D"].wait_for_leader();
    cluster
}

#[track_caller]
fn put_ok(agent: &Agent, path: &str, body: &str) {
    let reply = agent.http().put(path, body).expect("an answer");
    assert_eq!((reply.status, reply.text().as_str()), (200, ""), "{path}");
}

/// Waits until `agent` sees this status for every instance of a service. `None` waits until there is no instance.
#[track_caller]
fn wait_for_health(agent: &Agent, service: &str, wanted: Option<&str>) {
    eventually(&format!("{service} is {wanted:?}"), || {
        let reply = agent
            .http()
            .get(&format!("/v1/health/checks/{service}"))
            .map_err(|e| e.to_string())?;
        let found: Value = serde_json::from_slice(&reply.body).map_err(|_| reply.text())?;
        let found: Vec<_> = found.as_array().into_iter().flatten().collect();
        let good = match wanted {
            None => found.is_empty(),
            Some(status) => {
                !found.is_empty() && found.iter().all(|check| check["Status"] == status)
            }
        };
        if good { Ok(()) } else { Err(reply.text()) }
    });
}

/// The index of the last log entry that A has applied.
fn log_index(cluster: &Cluster) -> u64 {
    let index = cluster["A"]
        .info("raft", "applied_index")
        .expect("an answer");
    index.parse().expect("a number")
}

/// Starts an HTTP server. Returns its address, the status code that it responds with, and its request counter.
fn web_server(cluster: &Cluster) -> (String, Arc<AtomicU16>, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(cluster.block.socket(9, 0)).expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let status = Arc::new(AtomicU16::new(200));
    let requests = Arc::new(AtomicUsize::new(0));
    let cell = status.clone();
    let counter = requests.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { return };
            let _ = stream.read(&mut [0; 4096]);
            counter.fetch_add(1, Ordering::SeqCst);
            let status = cell.load(Ordering::SeqCst);
            let _ = write!(
                stream,
                "HTTP/1.1 {status} X\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhi"
            );
        }
    });
    (address, status, requests)
}

#[test]
fn services_and_checks_of_an_agent_are_synced_to_the_catalog() {
    let mut cluster = cluster_with_client(&["-node-meta", "rack:7"]);
    let (address, status, requests) = web_server(&cluster);
    let web = format!(
        r#"{{"Name": "web", "Port": 80, "Tags": ["v1"], "Check": {{"HTTP": "http://{address}/", "Interval": "1s"}}}}"#
    );
    put_ok(&cluster["D"], "/v1/agent/service/register", &web);
    let found = cluster["D"].json("/v1/catalog/service/web");
    assert_eq!(found[0]["Node"], "D", "it is there when the agent answers");
    wait_for_health(&cluster["B"], "web", Some("passing"));
    let shown = cluster["C"].json("/v1/health/service/web?passing");
    assert_eq!(shown[0]["Node"]["Node"], "D");
    assert_eq!(shown[0]["Node"]["Meta"]["rack"], "7", "{shown}");
    assert_eq!(shown[0]["Checks"].as_array().map(Vec::len), Some(2));
    status.store(500, Ordering::SeqCst);
    wait_for_health(&cluster["B"], "web", Some("critical"));
    assert_eq!(
        cluster["B"].json("/v1/health/service/web?passing"),
        json!([])
    );
    status.store(429, Ordering::SeqCst);
    wait_for_health(&cluster["B"], "web", Some("warning"));
    status.store(200, Ordering::SeqCst);
    wait_for_health(&cluster["B"], "web", Some("passing"));

    // Services can also be registered with a server.
    put_ok(
        &cluster["B"],
        "/v1/agent/service/register",
        r#"{"Name": "db", "Check": {"TTL": "1h"}}"#,
    );
    wait_for_health(&cluster["C"], "db", Some("critical"));
    put_ok(
        &cluster["B"],
        "/v1/agent/check/pass/service:db?note=well",
        "",
    );
    wait_for_health(&cluster["C"], "db", Some("passing"));

    // Services and checks survive a crash of their agent.
    cluster["D"].kill();
    cluster["B"].kill();
    let a = cluster.address("A");
    cluster["D"].start(&["-retry-join", &a]);
    cluster["B"].start(&["-server"]);
    cluster["D"].wait_for_leader();
    cluster["B"].wait_for_leader();
    assert_eq!(
        cluster["B"].json("/v1/agent/checks")["service:db"]["Status"],
        "passing"
    );
    wait_for_health(&cluster["C"], "web", Some("passing"));
    eventually("the metadata is gone with its flag", || {
        let nodes = cluster["C"].json("/v1/catalog/node/D");
        match &nodes["Node"]["Meta"]["rack"] {
            Value::Null => Ok(()),
            rack => Err(rack.to_string()),
        }
    });

    // An idle cluster writes nothing while a check repeats its result. Three runs span two check intervals, and also two of the
    // leader's intervals.
    eventually("the log does not grow", || {
        let before = log_index(&cluster);
        let wanted = requests.load(Ordering::SeqCst) + 3;
        eventually("the check runs", || match requests.load(Ordering::SeqCst) {
            count if count >= wanted => Ok(()),
            count => Err(count),
        });
        match log_index(&cluster) {
            after if after == before => Ok(()),
            after => Err(format!("{before} became {after}")),
        }
    });

    // A deregistration reaches the catalog at once, without waiting for the next full synchronization.
    put_ok(&cluster["D"], "/v1/agent/service/deregister/web", "");
    wait_for_health(&cluster["B"], "web", None);
    assert_eq!(
        cluster["B"].json("/v1/catalog/service/web"),
        serde_json::json!([])
    );

    // An agent that leaves is removed from the catalog, with its services.
    put_ok(
        &cluster["D"],
        "/v1/agent/service/register",
        r#"{"Name": "gone"}"#,
    );
    let (code, _) = cluster["D"].interrupt();
    assert_eq!(code, Some(0));
    eventually("D is gone", || {
        match cluster["A"].json("/v1/catalog/node/D") {
            Value::Null => Ok(()),
            other => Err(other.to_string()),
        }
    });
}

#[test]
fn a_reload_applies_changed_service_definitions() {
    let mut cluster = Cluster::formed();
    let folder = cluster.path("config");
    fs::create_dir(&folder).expect("a folder");
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).expect("a file");
    let flag = cluster.path("ill");
    let script = format!(
        r#"enable_local_script_checks = true
        service {{ name = "web" port = 80
          check {{ args = ["sh", "-c", "if test -e {}; then exit 2; fi; echo well"] interval = "1s" }} }}
        service {{ name = "side" check {{ alias_service = "web" }} }}"#,
        flag.display()
    );
    write("a.hcl", &script);
    write(
        "b.json",
        r#"{"node_meta": {"rack": "1"}, "check": {"name": "disk", "ttl": "1h", "status": "passing"}}"#,
    );

    let a = cluster.address("A");
    let path = folder.display().to_string();
    cluster["D"].start(&["-retry-join", &a, "-config-dir", &path]);
    for service in ["web", "side"] {
        wait_for_health(&cluster["A"], service, Some("passing"));
    }

    fs::write(&flag, "").expect("a file");
    for service in ["web", "side"] {
        wait_for_health(&cluster["A"], service, Some("critical"));
    }
    fs::remove_file(&flag).expect("there");

    // The check `disk` is removed, the service `new` is added, and `web` stays. The metadata of the node changes.
    write(
        "b.json",
        r#"{"node_meta": {"rack": "2"}, "service": {"name": "new", "check": {"ttl": "1h", "status": "passing"}}}"#,
    );
    let reply = cluster["D"]
        .http()
        .put("/v1/agent/reload", "")
        .expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    let services = cluster["D"].json("/v1/agent/services");
    assert!(
        services.get("new").is_some() && services.get("web").is_some(),
        "{services}"
    );
    assert_eq!(cluster["D"].json("/v1/agent/self")["Meta"]["rack"], "2");
    wait_for_health(&cluster["B"], "new", Some("passing"));
    wait_for_health(&cluster["B"], "web", Some("passing"));
    eventually(
        "the node's check is gone and its metadata has changed",
        || {
            let checks = cluster["B"].json("/v1/health/node/D");
            let ids: Vec<_> = checks
                .as_array()
                .into_iter()
                .flatten()
                .map(|c| &c["CheckID"])
                .collect();
            let rack = cluster["B"].json("/v1/catalog/node/D")["Node"]["Meta"]["rack"].clone();
            if rack == "2" && !ids.iter().any(|id| *id == "disk") {
                Ok(())
            } else {
                Err(format!("{rack} {checks}"))
            }
        },
    );

    // An invalid file changes nothing, and the response names the error.
    write("b.json", r#"{"service": {"name": "new", "chek": {}}}"#);
    let reply = cluster["D"]
        .http()
        .put("/v1/agent/reload", "")
        .expect("an answer");
    assert_eq!(reply.status, 500);
    assert!(
        reply.text().contains("invalid config key chek"),
        "{}",
        reply.text()
    );
    assert!(cluster["D"].json("/v1/agent/services").get("new").is_some());
    cluster["D"].signal(Signal::HUP);
    cluster["D"].wait_for_line("Failed to reload configs");
}

#[test]
fn a_service_registered_without_servers_reaches_the_catalog_later() {
    let mut cluster = Cluster::new();
    cluster["D"].start(&[]);
    cluster["D"].wait_until_up();
    put_ok(
        &cluster["D"],
        "/v1/agent/service/register",
        r#"{"Name": "early", "Check": {"TTL": "1h", "Status": "passing"}}"#,
    );
    assert!(
        cluster["D"]
            .json("/v1/agent/services")
            .get("early")
            .is_some()
    );
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    let a = cluster.address("A");
    cluster["D"].cli(&["join", &a]).success();
    wait_for_health(&cluster["A"], "early", Some("passing"));
}

#[test]
fn a_sidecar_is_in_the_catalog_as_long_as_its_service() {
    let mut cluster = cluster_with_client(&[]);
    let d = &cluster["D"];
    let web = r#"{"Name":"web","Port":80,"Check":{"TTL":"1h","Status":"passing"},
        "Connect":{"SidecarService":{"Check":{"TTL":"1h","Status":"passing"}}}}"#;
    put_ok(d, "/v1/agent/service/register", web);
    wait_for_health(d, "web-sidecar-proxy", Some("passing"));
    let found = cluster["A"].json("/v1/health/connect/web");
    let service = &found[0]["Service"];
    assert_eq!(service["ID"], "web-sidecar-proxy");
    assert_eq!(service["Port"], 21000);
    assert_eq!(service["Proxy"]["LocalServicePort"], 80);
    // The sidecar keeps its port after a restart.
    let a = cluster.address("A");
    cluster["D"].kill();
    cluster["D"].start(&["-retry-join", &a]);
    cluster["D"].wait_for_leader();
    let d = &cluster["D"];
    let sidecar = d.json("/v1/agent/service/web-sidecar-proxy");
    assert_eq!(sidecar["Port"], 21000);
    put_ok(d, "/v1/agent/service/deregister/web", "");
    wait_for_health(&cluster["A"], "web", None);
    eventually("the sidecar is gone, too", || {
        let found = cluster["A"].json("/v1/catalog/service/web-sidecar-proxy");
        if found.as_array().is_some_and(Vec::is_empty) {
            Ok(())
        } else {
            Err(found.to_string())
        }
    });
}

#[test]
fn a_session_check_on_an_external_node_passes_only_while_its_session_exists() {
    let cluster = Cluster::formed();
    let a = &cluster["A"];
    a.put(
        "/v1/catalog/register",
        r#"{"Node": "monitor", "Address": "127.0.0.1",
            "Check": {"CheckID": "alive", "Type": "session", "Definition": {"SessionName": "m1"}}}"#,
    );
    let session = r#"{"Node": "monitor", "Name": "m1", "NodeChecks": []}"#;
    let created = a.http().put("/v1/session/create", session);
    let created = created.expect("an answer");
    assert_eq!(created.status, 200, "{}", created.text());
    let status = || a.json("/v1/health/node/monitor")[0]["Status"].clone();
    eventually("the leader lets the check follow the session", || {
        let status = status();
        if status == "passing" {
            Ok(())
        } else {
            Err(status.to_string())
        }
    });
    let id = created.json()["ID"].as_str().unwrap_or_default().to_owned();
    a.put(&format!("/v1/session/destroy/{id}"), "");
    assert_eq!(status(), "critical");
}

/// Runs `openssl` in the directory of a cluster.
fn openssl(cluster: &Cluster, arguments: &str) -> Process {
    let mut command = Command::new("openssl");
    command.args(arguments.split_whitespace());
    command.current_dir(cluster.folder());
    Process::start("openssl", command)
}

/// Uses OpenSSL servers, because rustls supports neither these keys nor these cipher suites.
#[test]
#[ignore = "make test-e2e"]
fn https_checks_accept_the_same_tls_servers_as_gos_client() {
    let mut cluster = Cluster::new();
    let ip = cluster.block.ip(9);
    let key = |curve| format!("-newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -subj /CN=a");
    let p256 = key("P-256");
    let p521 = key("P-521");
    let named = format!("req -x509 -addext subjectAltName=IP:{ip}");
    for arguments in [
        format!("{named} {p256} -keyout trusted.key -out trusted.pem"),
        format!("{named} {p521} -keyout p521.key -out p521.pem"),
        format!("req {p256} -keyout v1.key -out v1.csr"),
        "x509 -req -in v1.csr -signkey v1.key -out v1.pem".to_owned(),
        format!("{named} {p256} -keyout other.key -out other.pem"),
    ] {
        let mut made = openssl(&cluster, &arguments);
        assert!(made.wait().success(), "{}", made.stderr());
    }
    let roots = format!("SSL_CERT_FILE={}", cluster.path("trusted.pem").display());
    cluster["A"].start_through(&["env", &roots]);
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();

    let cbc128 = "-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA";
    let cbc256 = "-tls1_2 -cipher ECDHE-ECDSA-AES256-SHA";
    // Certificate, flags of the server, `TLSSkipVerify`, and a part of the check's output.
    let cases = [
        ("trusted", "", false, "200 OK"),
        ("other", "", false, "invalid peer certificate"),
        ("trusted", cbc128, false, "HandshakeFailure"),
        ("v1", "", true, "200 OK"),
        ("p521", "", true, "200 OK"),
        ("other", cbc128, true, "200 OK"),
        ("other", cbc256, true, "200 OK"),
    ];
    let mut servers = Vec::new();
    for (port, (name, flags, skips_verify, _)) in (9000..).zip(cases) {
        let files = format!("-cert {name}.pem -key {name}.key");
        let arguments = format!("s_server -www -accept {ip}:{port} {files} {flags}");
        servers.push(openssl(&cluster, &arguments));
        let check = json!({"Name": port.to_string(), "HTTP": format!("https://{ip}:{port}/"),
            "Interval": "1s", "TLSSkipVerify": skips_verify});
        put_ok(
            &cluster["A"],
            "/v1/agent/check/register",
            &check.to_string(),
        );
    }
    for (port, case @ (.., wanted)) in (9000..).zip(cases) {
        eventually(&format!("{case:?}"), || {
            let checks = cluster["A"].json("/v1/agent/checks");
            let output = checks[port.to_string()]["Output"].to_string();
            output.contains(wanted).then_some(()).ok_or(output)
        });
    }
}

/// One fast response is enough, so that a slow machine passes. A request that waits for the servers takes two seconds.
#[test]
fn a_client_without_servers_lists_its_proxies_at_once() {
    let mut cluster = Cluster::new();
    cluster["D"].start(&[]);
    cluster["D"].wait_until_up();
    let web = r#"{"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}"#;
    put_ok(&cluster["D"], "/v1/agent/service/register", web);
    watch_until("the list does not wait for servers", || {
        let started = Instant::now();
        let services = cluster["D"].json("/v1/agent/services");
        assert_eq!(services["web-sidecar-proxy"]["Kind"], "connect-proxy");
        let took = started.elapsed();
        let is_fast = took < Duration::from_secs(1);
        is_fast.then_some(()).ok_or(format!("it took {took:?}"))
    });
}
