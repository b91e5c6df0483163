//! Setups from Consul's issue tracker that need a real process: changing files, checks over TLS, and containers.

use std::fs;
use std::process::Command;

use rustix::process::{Pid, kill_process};
use serde_json::{Value, json};
use tests::{Agent, Cluster, Signal, binary, eventually};

/// Runs `agent tls` in the cluster's directory.
fn tls(cluster: &Cluster, arguments: &str) {
    let mut command = Command::new(binary("agent"));
    command.arg("tls").args(arguments.split(' '));
    let output = command.current_dir(cluster.folder()).output();
    let output = output.expect("the program runs");
    assert!(output.status.success(), "{output:?}");
}

/// Starts A with these settings, and an HTTPS API on port 8501 that requires a client certificate.
fn start_with_tls(cluster: &mut Cluster, settings: &str) {
    tls(cluster, "ca create");
    tls(cluster, "cert create -server");
    let folder = cluster.folder().display();
    let text = format!(
        r#"{settings}
        ports {{ https = 8501 }}
        tls {{ defaults {{
          verify_incoming = true ca_file = "{folder}/consul-agent-ca.pem"
          cert_file = "{folder}/dc1-server-consul-0.pem" key_file = "{folder}/dc1-server-consul-0-key.pem"
        }} }}"#
    );
    let file = cluster.path("agent.hcl");
    fs::write(&file, text).expect("written");
    cluster["A"].start(&[&format!("-config-file={}", file.display())]);
    cluster["A"].wait_until_up();
}

fn register_check(agent: &Agent, check: &Value) {
    let reply = agent
        .http()
        .put("/v1/agent/check/register", check.to_string());
    assert_eq!(reply.expect("the agent runs").status, 200);
}

/// Waits until a check has this status, and this text in its output.
fn wait_for_check(agent: &Agent, id: &str, status: &str, output: &str) {
    eventually(&format!("check {id} is {status}"), || {
        let check = &agent.json("/v1/agent/checks")[id];
        let has_output = check["Output"]
            .as_str()
            .is_some_and(|text| text.contains(output));
        if check["Status"] == status && has_output {
            Ok(())
        } else {
            Err(check.to_string())
        }
    });
}

#[test]
fn checks_use_the_ca_and_certificate_of_the_agent() {
    let mut cluster = Cluster::new();
    let settings = r#"enable_agent_tls_for_checks = true server_name = "server.dc1.consul""#;
    start_with_tls(&mut cluster, settings);
    let url = format!("https://{}:8501/v1/agent/services", cluster.address("A"));
    let a = &cluster["A"];
    for (id, name, skips_verify, status, output) in [
        ("verified", "", false, "passing", "200 OK"),
        ("unverified", "other", true, "passing", "200 OK"),
        ("misnamed", "other", false, "critical", "certificate"),
    ] {
        let check = json!({"Name": id, "HTTP": url, "Interval": "1s", "TLSServerName": name, "TLSSkipVerify": skips_verify});
        register_check(a, &check);
        wait_for_check(a, id, status, output);
    }
    assert_eq!(a.info("agent", "checks").as_deref(), Ok("3"));
}

#[test]
fn checks_with_agent_tls_enabled_also_trust_the_system_cas() {
    let mut cluster = Cluster::new();
    let address = cluster.address("A");
    tls(&cluster, "ca create -domain=public");
    tls(
        &cluster,
        &format!("cert create -server -domain=public -additional-ipaddress={address}"),
    );
    tls(&cluster, "ca create");
    let folder = cluster.folder().display();
    let system = format!("SSL_CERT_FILE={folder}/public-agent-ca.pem");
    let settings = format!(
        r#"enable_agent_tls_for_checks = true
        ports {{ https = 8501 }}
        tls {{
          internal_rpc {{ ca_file = "{folder}/consul-agent-ca.pem" }}
          https {{ cert_file = "{folder}/dc1-server-public-0.pem" key_file = "{folder}/dc1-server-public-0-key.pem" }}
        }}"#
    );
    let a = &mut cluster["A"];
    a.start_through(&["env", &system]);
    a.start(&["-hcl", &settings]);
    a.wait_until_up();
    let url = format!("https://{address}:8501/v1/agent/services");
    register_check(a, &json!({"Name": "http", "HTTP": url, "Interval": "1s"}));
    register_check(
        a,
        &json!({"Name": "tcp", "TCP": format!("{address}:8501"), "TCPUseTLS": true, "Interval": "1s"}),
    );
    wait_for_check(a, "http", "passing", "200 OK");
    wait_for_check(a, "tcp", "passing", "Success");
}

#[test]
fn changed_files_are_reloaded_without_a_signal() {
    let mut cluster = Cluster::new();
    start_with_tls(&mut cluster, "auto_reload_config = true");
    let digest = || cluster["A"].info("tls", "files_sha256").expect("TLS is on");
    let before = digest();
    tls(&cluster, "cert create -server");
    for ending in [".pem", "-key.pem"] {
        let file = |number: u8| cluster.path(&format!("dc1-server-consul-{number}{ending}"));
        fs::rename(file(1), file(0)).expect("a second certificate");
    }
    eventually("the new certificate is in use", || {
        (digest() != before).then_some(()).ok_or("the old one")
    });
    let file = cluster.path("agent.hcl");
    let text = fs::read_to_string(&file).expect("written before");
    fs::write(&file, text + "\nservice { name = \"web\" }").expect("written");
    eventually("the new service is registered", || {
        let services = cluster["A"].json("/v1/agent/services");
        services.get("web").map(drop).ok_or("none")
    });
}

/// Follows the procedure in `docs/operate/maintenance.md`.
#[test]
#[ignore = "make test-all"]
fn a_client_that_restarts_without_a_leave_keeps_its_services_in_the_catalog() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    let server = cluster.address("A");
    let file = cluster.path("restart.hcl");
    fs::write(&file, "").expect("written");
    let flags = [
        "-retry-join",
        &server,
        &format!("-config-file={}", file.display()),
    ];
    cluster["B"].start(&flags);
    cluster["B"].wait_for_leader();
    cluster["B"]
        .cli(&["services", "register", "-name=web"])
        .success();
    let created =
        |cluster: &Cluster| cluster["A"].json("/v1/catalog/service/web")[0]["CreateIndex"].as_u64();
    let before = eventually("web is in the catalog", || {
        created(&cluster).ok_or("not yet")
    });
    fs::write(&file, "leave_on_terminate = false").expect("written");
    cluster["B"].cli(&["reload"]).success();
    cluster["B"].signal(Signal::TERM);
    cluster["B"].wait_for_exit();
    cluster["B"].start(&flags);
    cluster["B"].wait_for_leader();
    assert_eq!(created(&cluster), Some(before));
}

#[test]
fn as_pid_1_the_agent_reaps_orphans_and_handles_signals() {
    let mut cluster = Cluster::new();
    let a = &mut cluster["A"];
    let mut launcher = vec!["unshare", "--pid", "--kill-child"];
    if !rustix::process::geteuid().is_root() {
        launcher.push("--map-root-user");
    }
    a.start_through(&launcher);
    a.start(&["-enable-script-checks"]);
    a.wait_until_up();
    // `kill -0` succeeds for a zombie, so the loop ends only when the orphan is reaped.
    let script = "orphan=$(sleep 60 >&- 2>&- & echo $!); kill $orphan; while kill -0 $orphan; do sleep 0.05; done";
    let check = json!({"Name": "c", "Args": ["sh", "-c", script], "Interval": "1s"});
    register_check(a, &check);
    wait_for_check(a, "c", "passing", "");

    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", a.pid()));
    let first = children.expect("unshare runs").trim().parse();
    let first = Pid::from_raw(first.expect("one child")).expect("a process ID");
    kill_process(first, Signal::HUP).expect("it runs");
    a.wait_for_line("Configuration reloaded");
    kill_process(first, Signal::TERM).expect("it runs");
    assert_eq!(a.wait_for_exit().0, Some(0));
}
