//! Tests of `connect proxy-status`, of proxy problems in `agent status`, and of `troubleshoot`. Each test follows the printed
//! remedy.

use std::net::TcpListener;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Api, Envoy, LAST_RELEASE, Mesh, Output, SERVERS, binary, eventually, released_agent};

use crate::common::{rotate_ca, serials, unless_consul, upstreams, wait_until};

const NO_STATUS: &str = "has no status of proxies";

/// Runs a command line in a shell, with the address and the token of an agent.
fn shell(agent: &Api, line: &str) -> Output {
    let output = Command::new("/bin/sh")
        .args(["-c", line])
        .env("PATH", binary("agent").parent().expect("a directory"))
        .env("CONSUL_HTTP_ADDR", format!("{}:8500", agent.ip))
        .env("CONSUL_HTTP_TOKEN", &agent.token)
        .output()
        .expect("sh runs");
    Output {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Waits until the proxy of a service is in this state, and returns its row.
#[track_caller]
fn wait_for_state(agent: &Api, service: &str, state: &str) -> Value {
    eventually(&format!("{service} is {state}"), || {
        let all = agent.get("connect/proxy-status");
        let mut rows = all.as_array().expect("a list").iter();
        let row = rows.find(|row| row["Service"] == service && row["State"] == state);
        row.cloned().ok_or(format!("{all:#}"))
    })
}

/// Waits until the only proxy problem in `agent status` is of this kind, or until there is none if `kind` is empty. Returns the
/// problem.
#[track_caller]
fn wait_for_problem(agent: &Api, kind: &str) -> Value {
    eventually(&format!("the problem is {kind:?}"), || {
        let status = agent.get("internal/ui/cluster");
        let mut problems = status["Problems"].as_array().expect("a list").clone();
        problems.retain(|problem| {
            problem["Kind"]
                .as_str()
                .expect("a kind")
                .starts_with("proxies")
        });
        match &problems[..] {
            [] if kind.is_empty() => Ok(Value::Null),
            [problem] if problem["Kind"] == kind => Ok(problem.clone()),
            _ => Err(format!("{problems:#?}")),
        }
    })
}

/// Runs the command of the first step of a remedy.
#[track_caller]
fn follow(agent: &Api, problem: &Value) -> String {
    let output = shell(
        agent,
        problem["Steps"][0]["Command"].as_str().expect("a command"),
    );
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

/// Waits until a gauge that an alert reads has this value.
#[track_caller]
fn wait_for_gauge(agent: &Api, name: &str, value: u8) {
    eventually(name, || {
        let metrics = agent.get("agent/metrics");
        let mut gauges = metrics["Gauges"].as_array().expect("a list").iter();
        let gauge = gauges.find(|gauge| {
            gauge["Name"]
                .as_str()
                .is_some_and(|all| all.ends_with(name))
        });
        let is_equal = gauge.is_some_and(|gauge| gauge["Value"].as_f64() == Some(value.into()));
        is_equal.then_some(()).ok_or(format!("{gauge:?}"))
    });
}

fn with_rules(agent: &Api, name: &str, rules: &str) -> Api {
    agent.with_token(
        agent.new_token(name, rules)["SecretID"]
            .as_str()
            .expect("a secret"),
    )
}

fn says(value: &Value, part: &str) -> bool {
    value.as_str().is_some_and(|text| text.contains(part))
}

#[test]
fn proxy_status_reports_unauthorized_rejecting_and_disconnected_proxies_until_fixed() {
    if !unless_consul(NO_STATUS) {
        return;
    }
    let mut mesh = Mesh::with_acls();
    let server = mesh.start_server();
    let client = mesh.start_agent("B", json!({"retry_join": [server.ip]}));
    mesh.cluster["B"].wait_for_leader();
    let (ip, _backend) = mesh.register(&client, "web", "web", upstreams(&["api"]));
    client.set_health("web", "critical");
    wait_for_state(&server, "web", "never-connected");
    wait_for_problem(&server, "");
    let start = |agent: &Api| mesh.envoy(agent, ip, &["-sidecar-for", "web"]);

    let rules = r#"service_prefix "web" { policy = "read" } node "B" { policy = "read" }"#;
    let reader = with_rules(&client, "reader", rules);
    let refused = start(&reader);
    let problem = wait_for_problem(&server, "proxies-unauthorized");
    assert!(says(&problem["What"], "'service:write'"), "{problem}");
    wait_for_gauge(&client, "xds.proxies.unauthorized", 1);
    let created = follow(&server, &problem);
    let secret = created
        .lines()
        .find_map(|line| line.strip_prefix("SecretID:"));
    let own = client.with_token(secret.expect("a secret").trim());
    drop(refused);

    let taken = TcpListener::bind((ip, 9000)).expect("a free port");
    let mut envoy = start(&own);
    envoy.allow_rejections();
    let problem = wait_for_problem(&client, "proxies-rejecting");
    assert!(says(&problem["What"], "already in use"), "{problem}");
    wait_for_gauge(&client, "xds.proxies.rejecting", 1);
    let screen = shell(&server, "agent connect proxy-status -service=web").stdout;
    assert!(
        screen.contains("rejecting") && screen.contains("already in use"),
        "{screen}"
    );
    let row = wait_for_state(&reader, "web", "rejecting");
    assert!(says(&row["LastRejection"]["Message"], "hidden"), "{row}");
    let stranger = with_rules(
        &client,
        "stranger",
        r#"service_prefix "" { policy = "read" }"#,
    );
    assert_eq!(stranger.get("connect/proxy-status"), json!([]));
    let way =
        format!("agent troubleshoot proxy -envoy-admin-endpoint={ip}:19000 -upstream-envoy-id=api");
    let way = shell(&own, &way).stdout;
    assert!(
        way.contains("Envoy has rejected") && way.contains("First failed check: listener"),
        "{way}"
    );

    let upstream = json!({"DestinationName": "api", "LocalBindAddress": ip, "LocalBindPort": 9001});
    let sidecar = json!({"Port": 21000, "Proxy": {"Upstreams": [upstream]}});
    client.register(
        json!({"Name": "web", "Address": ip, "Port": 8080, "Connect": {"SidecarService": sidecar}}),
    );
    let row = wait_for_state(&server, "web", "in-sync");
    wait_for_problem(&server, "");
    drop(taken);
    assert_eq!((&row["Node"], &row["Agent"]), (&json!("B"), &json!("B")));
    assert!(
        says(&row["EnvoyVersion"], "1.") && row["Since"].is_string(),
        "{row}"
    );
    let certificate = &envoy.admin_json("/certs")["certificates"][0]["cert_chain"][0];
    assert_eq!(row["CertificateExpiresAt"], certificate["expiration_time"]);

    drop(envoy);
    let problem = wait_for_problem(&server, "proxies-cut-off");
    assert!(
        says(
            &problem["Remedy"],
            "Start the Envoy of web-sidecar-proxy on B"
        ),
        "{problem}"
    );
    wait_for_gauge(&client, "xds.proxies.disconnected", 1);
    let _envoy = start(&own);
    wait_for_problem(&server, "");
    wait_for_gauge(&client, "xds.proxies.disconnected", 0);
}

#[test]
fn troubleshoot_names_the_first_failing_check_until_requests_pass() {
    if !unless_consul(NO_STATUS) {
        return;
    }
    let mut mesh = Mesh::with_acls();
    let agent = mesh.start_server();
    agent.protocol("api", "http");
    let _api = mesh.instance(&agent, "api", "api", json!({}));
    agent.set_health("api", "critical");
    let rules = r#"service_prefix "web" { policy = "write" } service "api" { policy = "read" }"#;
    let narrow = with_rules(&agent, "web", rules);
    let web = mesh.instance(&narrow, "web", "web", upstreams(&["api"]));
    let admin = format!("-envoy-admin-endpoint={}:19000", web.ip);
    let wait_for_way = |id: &str, code: i32, part: &str| {
        eventually(part, || {
            let output = shell(
                &narrow,
                &format!("agent troubleshoot proxy {admin} -upstream-envoy-id={id}"),
            );
            let is_found = output.code == Some(code) && output.stdout.contains(part);
            is_found
                .then(|| output.stdout.clone())
                .ok_or(format!("{output:?}"))
        })
    };

    wait_for_way("db", 2, "there is no listener for db");
    wait_for_way("api", 2, "api.default.dc1 has no endpoints");
    let listed = shell(&narrow, &format!("agent troubleshoot upstreams {admin}")).stdout;
    assert!(
        listed.contains(&format!("{}:9000  api.default.dc1\n", web.ip)),
        "{listed}"
    );
    assert!(!listed.contains("public_listener"), "{listed}");
    mesh.cluster["A"]
        .wait_for_line(r#"ACLs hide the instances of "api" in dc1: the token needs service:read"#);
    follow(&agent, &wait_for_problem(&agent, "proxies-unauthorized"));
    wait_for_problem(&agent, "");

    wait_for_way("api", 2, "has 0 of 1 healthy");
    agent.set_health("api", "passing");
    let screen = wait_for_way("api", 2, "First failed check: intention");
    let remedy = screen
        .lines()
        .find_map(|line| line.trim().strip_prefix("-> agent intention"));
    let allowed = shell(
        &agent,
        &format!("agent intention{}", remedy.expect("a remedy")),
    );
    assert_eq!(allowed.code, Some(0), "{allowed:?}");
    wait_for_way("api", 0, "web => api is allowed");
    web.port(9000).wait_for("/", "api");

    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/public"}}]);
    agent.delete_entry("service-intentions", "api");
    agent.intentions("api", json!([{"Name": "web", "Permissions": permissions}]));
    wait_for_way("api", 0, "has permissions");
}

#[test]
fn any_server_lists_an_agentless_proxy_that_another_server_serves() {
    if !unless_consul(NO_STATUS) {
        return;
    }
    let mut mesh = Mesh::new();
    let first = mesh.start_server();
    let second = mesh.start_agent("B", json!({"server": true, "retry_join": [first.ip]}));
    mesh.cluster["B"].wait_for_leader();
    let ip = mesh.new_ip();
    let register = |status: &str| {
        first.call("PUT", "catalog/register", &json!({"Node": "pod", "Address": ip, "Service": {
            "Kind": "connect-proxy", "ID": "web-proxy", "Service": "web-proxy", "Address": ip, "Port": 21000,
            "Proxy": {"DestinationServiceName": "web", "LocalServicePort": 8080},
        }, "Check": {"Name": "ready", "ServiceID": "web-proxy", "Status": status}}))
    };
    register("critical");
    wait_for_state(&first, "web", "never-connected");
    register("passing");
    wait_for_state(&first, "web", "disconnected");
    wait_for_gauge(&first, "state.agentless_proxies", 1);
    let _envoy = mesh.envoy(&second, ip, &["-proxy-id=web-proxy", "-node-name=pod"]);
    assert_eq!(wait_for_state(&first, "web", "in-sync")["Agent"], "B");
    wait_for_gauge(&second, "xds.proxies.agentless", 1);
    wait_for_problem(&first, "");
}

#[test]
fn proxy_counts_as_behind_only_if_the_servers_of_its_own_datacenter_are_down() {
    if !unless_consul(NO_STATUS) {
        return;
    }
    let mut mesh = Mesh::new();
    let server = mesh.start_server();
    let settings = json!({"retry_join": [server.ip], "performance": {"rpc_hold_timeout": "50ms"}});
    let client = mesh.start_agent("B", settings);
    mesh.cluster["B"].wait_for_leader();
    let mut sidecar = upstreams(&["api"]);
    sidecar["Proxy"]["Upstreams"][0]["Datacenter"] = "nowhere".into();
    let _web = mesh.instance(&client, "web", "web", sidecar);
    let row = wait_for_state(&server, "web", "in-sync");
    assert!(says(&row["Reason"], "nowhere"), "{row}");

    mesh.cluster["A"].kill();
    wait_for_gauge(&client, "xds.proxies.behind", 1);
    mesh.start_server();
    wait_for_gauge(&client, "xds.proxies.behind", 0);
    wait_for_state(&server, "web", "in-sync");
}

#[test]
#[ignore = "make test-all"]
fn proxy_status_lists_all_proxies_in_a_cluster_of_mixed_releases() {
    if !unless_consul(NO_STATUS) {
        return;
    }
    let mut mesh = Mesh::new();
    let join = json!([mesh.cluster["A"].ip]);
    for old in ["A", "B", "D"] {
        mesh.cluster[old].set_program(&released_agent(LAST_RELEASE));
    }
    let [_, _, server] = SERVERS.map(|name| {
        mesh.start_agent(
            name,
            json!({"server": true, "bootstrap_expect": 3, "retry_join": join}),
        )
    });
    let [old, new] = ["D", "E"].map(|name| mesh.start_agent(name, json!({"retry_join": join})));
    mesh.cluster.wait_for_voters(&SERVERS);
    new.leaf("first");
    let _api = mesh.instance(&old, "api", "api", json!({}));
    let web = mesh.instance(&new, "web", "web", upstreams(&["api"]));
    web.port(9000).wait_for("/", "api");
    for agent in [&server, &new, &old] {
        wait_for_state(agent, "web", "in-sync");
        wait_for_state(agent, "api", "in-sync");
        wait_for_problem(agent, "");
    }
}

/// Envoy trusts only the roots in its bootstrap, and a root cross-signs only its successor.
#[test]
#[ignore = "make test-all"]
fn proxy_of_an_auto_encrypt_agent_needs_the_new_root_after_five_ca_rotations() {
    if !unless_consul(NO_STATUS) {
        return;
    }
    let mut mesh = Mesh::new();
    let folder = mesh.cluster.folder().display().to_string();
    let nobody = Api {
        ip: mesh.cluster["A"].ip,
        token: String::new(),
    };
    let made = shell(
        &nobody,
        &format!("cd {folder} && agent tls ca create && agent tls cert create -server"),
    );
    assert_eq!(made.code, Some(0), "{made:?}");
    let ca = format!("{folder}/consul-agent-ca.pem");

    let server = mesh.start_agent("A", json!({
        "server": true, "bootstrap": true, "auto_encrypt": {"allow_tls": true},
        "tls": {"internal_rpc": {
            "ca_file": ca, "verify_outgoing": true,
            "cert_file": format!("{folder}/dc1-server-consul-0.pem"), "key_file": format!("{folder}/dc1-server-consul-0-key.pem"),
        }},
    }));
    server.leaf("first");
    let settings = json!({
        "retry_join": [server.ip], "auto_encrypt": {"tls": true}, "ports": {"grpc_tls": 8503},
        "tls": {"internal_rpc": {"ca_file": ca, "verify_outgoing": true}, "grpc": {"use_auto_cert": true}},
    });
    let client = mesh.start_agent("B", settings.clone());
    client.leaf("first");
    let (ip, _backend) = mesh.register(&client, "web", "web", json!({}));
    client.set_health("web", "passing");

    let start = |mesh: &Mesh| -> Envoy {
        let roots = format!("{folder}/roots.pem");
        std::fs::write(&roots, server.roots()).expect("room");
        let address = format!("-grpc-addr=https://{}:8503", client.ip);
        mesh.envoy(
            &client,
            ip,
            &["-sidecar-for", "web", &address, "-grpc-ca-file", &roots],
        )
    };
    let envoy = start(&mesh);
    let rotate_and_restart = |mesh: &mut Mesh| {
        rotate_ca(&server);
        mesh.cluster["B"].kill();
        mesh.start_agent("B", settings.clone());
    };
    envoy.wait_until_ready();
    for _ in 0..4 {
        let before = serials(&envoy);
        rotate_and_restart(&mut mesh);
        wait_until("Envoy has connected again", || serials(&envoy) != before);
    }

    rotate_and_restart(&mut mesh);
    wait_until("Envoy distrusts the agent", || {
        envoy.stat(r"^cluster\.local_agent\.ssl\.fail_verify_error") > 0
    });
    wait_for_state(&server, "web", "disconnected");
    drop(envoy);
    let _envoy = start(&mesh);
    wait_for_state(&server, "web", "in-sync");
}
