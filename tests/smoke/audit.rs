//! The audit log records the caller, request and result without secrets, and a full disk does not fail requests.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;

use serde_json::{Value, json};
use tests::{Agent, Cluster, SmallDisk, eventually};

const MANAGEMENT_TOKEN: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";
const ACCESSOR: &str = "11111111-7f3b-4a55-9a86-0d6a8c1f2b10";
const SECRET: &str = "22222222-7f3b-4a55-9a86-0d6a8c1f2b10";
const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

fn audit_to(path: &Path) -> String {
    format!("audit {{\n enabled = true\n sink \"s\" {{ path = {path:?} }}\n}}")
}

/// The payloads of all complete lines, each of which must be JSON.
fn payloads(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    let payload = |line: &str| serde_json::from_str::<Value>(line).expect(line)["payload"].take();
    lines.map(payload).collect()
}

/// Waits for the record of a request, and returns its payload.
fn record(path: &Path, stage: &str, operation: &str, endpoint: &str) -> Value {
    eventually(&format!("{stage} of {operation} {endpoint}"), || {
        let is_wanted = |payload: &Value| {
            let request = &payload["request"];
            payload["stage"] == stage
                && request["operation"] == operation
                && request["endpoint"] == endpoint
        };
        payloads(path)
            .into_iter()
            .find(is_wanted)
            .ok_or("no such record")
    })
}

fn status(agent: &Agent, method: &str, path: &str, body: &str) -> u16 {
    let reply = agent.http().request(method, path, body.as_bytes());
    reply.expect("a response").status
}

#[test]
fn audit_records_identify_caller_and_request_and_contain_no_secrets() {
    let mut cluster = Cluster::new();
    let acl = format!(
        r#"acl {{ enabled = true, default_policy = "deny", tokens {{ initial_management = "{MANAGEMENT_TOKEN}" }} }}"#
    );
    let server = cluster.address("A");
    for (name, role) in [
        ("A", ["-server", "-bootstrap"]),
        ("D", ["-retry-join", &server]),
    ] {
        let audit = audit_to(&cluster.path(&format!("{name}.json")));
        cluster[name].start(&[role[0], role[1], "-hcl", &acl, "-hcl", &audit]);
        cluster[name].wait_for_leader();
    }
    let as_manager = |path: &str| format!("{path}?token={MANAGEMENT_TOKEN}");
    let token = json!({"AccessorID": ACCESSOR, "SecretID": SECRET, "Description": "deploy job",
        "Policies": [{"Name": "global-management"}]});
    eventually("the token is created", || {
        match status(
            &cluster["A"],
            "PUT",
            &as_manager("/v1/acl/token"),
            &token.to_string(),
        ) {
            200 => Ok(()),
            other => Err(other),
        }
    });

    for name in ["A", "D"] {
        let agent = &cluster[name];
        let path = cluster.path(&format!("{name}.json"));
        let mut stream = TcpStream::connect(agent.http().address).expect("the agent listens");
        let head = format!("Host: agent\r\nUser-Agent: a \"tool\"\r\nX-Consul-Token: {SECRET}");
        let put = format!(
            "PUT /v1/kv/{name}?cas=0 HTTP/1.1\r\n{head}\r\nContent-Length: 8\r\n\r\npassword"
        );
        stream.write_all(put.as_bytes()).expect("sent");
        let key = format!("/v1/kv/{name}");
        let done = record(&path, "OperationComplete", "PUT", &key);
        assert_eq!(done["auth"]["accessor_id"], ACCESSOR);
        assert_eq!(done["auth"]["description"], "deploy job");
        assert_eq!(done["response"], json!({"status": "200"}));
        let request = json!({"id": done["request"]["id"], "operation": "PUT", "endpoint": key,
            "remote_addr": stream.local_addr().expect("connected"), "user_agent": "a \"tool\"", "host": "agent",
            "query_params": {"cas": "0"}});
        assert_eq!(done["request"], request);
        assert_eq!(
            record(&path, "OperationStart", "PUT", &key)["request"],
            request
        );

        let wait = format!("GET {key}?index=99999 HTTP/1.1\r\n{head}\r\n\r\n");
        stream.write_all(wait.as_bytes()).expect("sent");
        record(&path, "OperationStart", "GET", &key);
        drop(stream);
        let given_up = record(&path, "OperationComplete", "GET", &key);
        assert!(given_up["response"]["error"].is_string(), "{given_up}");

        assert_eq!(status(agent, "DELETE", &key, ""), 403);
        let refused = record(&path, "OperationComplete", "DELETE", &key);
        assert_eq!(refused["auth"]["accessor_id"], ANONYMOUS);
        assert_eq!(refused["response"]["status"], "403");
    }

    let agent = &cluster["A"];
    let path = cluster.path("A.json");
    for method in ["GET", "PUT", "DELETE", "OPTIONS"] {
        for start in ["/v1/acl/token/", "/v1/acl/info/", "/v1/agent/token/"] {
            status(
                agent,
                method,
                &as_manager(&format!("{start}{SECRET}")),
                "{}",
            );
        }
    }
    let of_token = format!("/v1/acl/token/{ACCESSOR}");
    assert_eq!(status(agent, "DELETE", &as_manager(&of_token), ""), 200);
    assert_eq!(
        status(agent, "GET", &format!("/v1/kv/gone?token={SECRET}"), ""),
        403
    );
    // Queued records are written before the agent exits.
    cluster["A"].interrupt();
    record(&path, "OperationComplete", "DELETE", &of_token);
    assert_eq!(
        record(&path, "OperationComplete", "GET", "/v1/kv/gone")["auth"],
        json!({})
    );
    for name in ["A.json", "D.json"] {
        let text = fs::read_to_string(cluster.path(name)).expect("a file");
        for secret in [MANAGEMENT_TOKEN, SECRET, "password"] {
            assert!(!text.contains(secret), "{secret}: {text}");
        }
    }
}

#[test]
#[ignore = "make test-e2e"]
fn full_disk_drops_and_counts_audit_records_but_fails_no_request() {
    if !tests::as_root() {
        return;
    }
    let mut cluster = Cluster::new();
    let disk = SmallDisk::mount(&cluster.path("logs"), 1);
    let path = cluster.path("logs/audit.json");
    let prometheus = r#"telemetry { prometheus_retention_time = "1m" }"#;
    cluster["A"].start(&[
        "-server",
        "-bootstrap",
        "-hcl",
        &audit_to(&path),
        "-hcl",
        prometheus,
    ]);
    let agent = &cluster["A"];
    agent.wait_for_leader();
    agent.put("/v1/kv/before", "1");
    record(&path, "OperationComplete", "PUT", "/v1/kv/before");
    disk.fill();
    // Write more than fits into the rest of the file's last page.
    (0..100).for_each(|_| agent.put("/v1/kv/while-full", "1"));
    agent.wait_for_line("Cannot write the audit log, records are lost");
    let metrics = agent.get("/v1/agent/metrics?format=prometheus").text();
    let mut counts = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("consul_audit_lost{sink=\"s\"} "));
    assert!(counts.any(|count| count != "0"), "{metrics}");
    disk.free_space();
    agent.put("/v1/kv/after", "1");
    record(&path, "OperationComplete", "PUT", "/v1/kv/after");
    assert!(
        payloads(&path)
            .iter()
            .any(|payload| payload["type"] == "RecordsLost")
    );
    cluster["A"].kill();
}

#[test]
fn audit_records_can_be_written_to_stdout() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-hcl", &audit_to(Path::new("/dev/stdout"))]);
    cluster["A"].wait_until_up();
    cluster["A"].get("/v1/agent/members");
    cluster["A"].wait_for_line(r#""endpoint":"/v1/agent/members""#);
}

#[test]
fn a_path_segment_that_equals_the_token_is_not_redacted_in_the_audit_log() {
    let mut cluster = Cluster::new();
    let path = cluster.path("audit.json");
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", &audit_to(&path)]);
    cluster["A"].wait_for_leader();
    status(
        &cluster["A"],
        "DELETE",
        "/v1/kv/production?token=production",
        "",
    );
    record(&path, "OperationComplete", "DELETE", "/v1/kv/production");
}

#[test]
fn rate_limited_requests_are_recorded_with_their_token() {
    let mut cluster = Cluster::new();
    let acl = format!(
        r#"acl {{ enabled = true, tokens {{ initial_management = "{MANAGEMENT_TOKEN}" }} }}"#
    );
    let server = cluster.address("A");
    let path = cluster.path("audit.json");
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", &acl]);
    cluster["A"].wait_for_token(MANAGEMENT_TOKEN);
    let limits = "limits { rpc_rate = 0.0001, rpc_max_burst = 1 }";
    cluster["D"].start(&[
        "-retry-join",
        &server,
        "-hcl",
        &acl,
        "-hcl",
        limits,
        "-hcl",
        &audit_to(&path),
    ]);
    cluster["D"].wait_for_line("joined: number_of_nodes=1");
    eventually("the limit is reached", || {
        match status(&cluster["D"], "GET", "/v1/kv/a", "") {
            429 => Ok(()),
            other => Err(other),
        }
    });
    assert_eq!(
        status(
            &cluster["D"],
            "PUT",
            &format!("/v1/kv/a?token={MANAGEMENT_TOKEN}"),
            ""
        ),
        429
    );
    let auth = &record(&path, "OperationComplete", "PUT", "/v1/kv/a")["auth"];
    assert!(auth["description"].is_string(), "{auth}");
}
