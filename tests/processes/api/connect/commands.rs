//! Tests of the `connect` commands for proxies, and of exposed checks. Shell scripts and small servers stand in for Envoy.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Agent, Cluster, Output, SmallDisk, eventually, in_own_network, ip, run};

/// Server A, with the service `web`, its HTTP check and a sidecar that exposes it.
fn cluster_with_sidecar() -> Cluster {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    let web = json!({
        "Name": "web", "Address": cluster.block.ip(9), "Port": 8080,
        "Check": {"HTTP": format!("http://{}/health", cluster.block.socket(9, 8080)), "Interval": "1s"},
        "Connect": {"SidecarService": {"Proxy": {
            "Expose": {"Checks": true},
            "Config": {"envoy_prometheus_bind_addr": "0.0.0.0:9102"},
        }}},
    });
    let http = cluster["A"].http();
    let reply = http
        .put("/v1/agent/service/register", web.to_string())
        .expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    cluster
}

/// Runs `agent connect COMMAND` with flags that are separated by spaces.
fn connect(agent: &Agent, command: &str, flags: &str) -> Output {
    let line = format!(
        "connect {command} -http-addr={} {flags}",
        agent.http().address
    );
    run("agent", &line.split_whitespace().collect::<Vec<_>>())
}

/// Starts a server that answers each request with its own port number.
fn serve(address: SocketAddr) {
    let listener = TcpListener::bind(address).expect("a free port");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", address.port());
        }
    });
}

#[test]
fn connect_envoy_execs_envoy_and_passes_the_bootstrap_in_memory() {
    let cluster = cluster_with_sidecar();
    let envoy = cluster.path("envoy");
    let start = |version: &str, flags: &str| {
        let script = format!(
            "#!/bin/sh\n[ $1 != --version ] || exec echo 'envoy  version: abc/{version}/Clean'\n\
             cat $2; readlink $2 >&2; shift 2; echo $PPID $@ >&2; exit 7\n"
        );
        // Write the script from another process. Otherwise a child of a parallel test could inherit the descriptor and keep the
        // file busy.
        let mut write = Command::new("sh");
        write
            .args(["-c", r#"printf %s "$0" > "$1""#, &script])
            .arg(&envoy);
        assert!(write.status().expect("sh runs").success());
        fs::set_permissions(&envoy, fs::Permissions::from_mode(0o755)).expect("a file");
        let grpc = cluster.block.socket(1, 8502);
        let envoy = envoy.display();
        let own = format!("-sidecar-for web -token secret -grpc-addr {grpc} -envoy-binary {envoy}");
        connect(&cluster["A"], "envoy", &format!("{own} {flags}"))
    };
    let ran = start(agent_xds::ENVOY_VERSIONS[0], "-- -l debug");
    assert_eq!(ran.code, Some(7), "{ran:?}");
    let bootstrap: Value = serde_json::from_str(&ran.stdout).expect("JSON");
    assert_eq!(bootstrap["node"]["id"], "web-sidecar-proxy");
    assert!(ran.stdout.contains(r#""value": "secret""#));
    let end = format!("\n{} --disable-hot-restart -l debug\n", std::process::id());
    assert!(
        ran.stderr.contains("/memfd:") && ran.stderr.ends_with(&end),
        "{ran:?}"
    );
    assert!(
        start("2.0.0", "")
            .failure()
            .contains("2.0.0 is not supported")
    );
    assert_eq!(start("2.0.0", "-ignore-envoy-compatibility").code, Some(7));
    let old = start("1.35.0", "");
    assert!(
        old.code == Some(7) && old.stderr.contains("1.35.0 is not tested"),
        "{old:?}"
    );
}

#[test]
fn exposed_check_connects_to_the_proxy() {
    let cluster = cluster_with_sidecar();
    serve(cluster.block.socket(9, 21500));
    eventually("the check passes through the proxy", || {
        let check = &cluster["A"].json("/v1/health/checks/web")[0];
        if check["Status"] == "passing" && check["ExposedPort"] == 21500 {
            Ok(())
        } else {
            Err(check.to_string())
        }
    });
}

#[test]
fn connect_expose_is_idempotent_and_can_add_another_port() {
    let cluster = cluster_with_sidecar();
    let agent = &cluster["A"];
    let expose = |port: u16| {
        let flags = format!("-ingress-gateway edge -service web -port {port}");
        connect(agent, "expose", &flags).success()
    };
    assert!(expose(80).contains("Successfully set up intention"));
    assert!(expose(80).contains("Intention already exists"));
    expose(81);
    let listeners = &agent.json("/v1/config/ingress-gateway/edge")["Listeners"];
    assert_eq!([&listeners[0]["Port"], &listeners[1]["Port"]], [80, 81]);
    assert_eq!(listeners[0]["Services"].as_array().map(Vec::len), Some(1));
    let intention = agent.json("/v1/connect/intentions/exact?source=edge&destination=web");
    assert_eq!(intention["Action"], "allow");
}

const POD: &str = "/run/netns/pod";

/// Runs a function in the pod's network namespace.
fn in_pod<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let enter_and_work = || {
        let namespace = File::open(POD).expect("a namespace");
        rustix::thread::move_into_link_name_space(namespace.as_fd(), None).expect("permitted");
        work()
    };
    std::thread::scope(|scope| scope.spawn(enter_and_work).join()).expect("no panic")
}

/// Connects to `address`, and returns the port of the server that accepted the connection.
fn arrives_at(address: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap_or_else(|e| panic!("{address}: {e}"));
    stream.write_all(b"?").expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer.rsplit('\n').next().unwrap_or_default().to_owned()
}

fn nat_rules() -> String {
    let script = "PATH=$PATH:/usr/sbin iptables -t nat -S";
    let output = Command::new("sh")
        .args(["-c", script])
        .output()
        .expect("sh runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[test]
fn traffic_of_a_network_namespace_is_redirected() {
    if !in_own_network("api::connect::commands::traffic_of_a_network_namespace_is_redirected") {
        return;
    }
    // The names of network namespaces are files in this directory.
    let _names = SmallDisk::mount("/run".as_ref(), 1);
    ip("netns add pod");
    ip("link add name veth type veth peer name eth0 netns pod");
    for (namespace, device, host) in [("", "veth", 1), ("-n pod ", "eth0", 2)] {
        ip(&format!(
            "{namespace}addr add 10.9.0.{host}/24 dev {device}"
        ));
        ip(&format!(
            "{namespace}addr add fd00::{host}/64 dev {device} nodad"
        ));
        ip(&format!("{namespace}link set {device} up"));
    }
    ip("-n pod link set lo up");
    let everywhere = |port: u16| serve(SocketAddr::from(([0_u16; 8], port)));
    let _ = [80, 81].map(everywhere);
    in_pod(|| [22, 9102, 15001, 21000, 21500].map(everywhere));
    let cluster = cluster_with_sidecar();
    let redirect = |flags: &str| {
        let flags = format!("-netns {POD} -proxy-id web-sidecar-proxy {flags}");
        connect(&cluster["A"], "redirect-traffic", &flags)
    };

    let flags = "-proxy-uid 0 -exclude-inbound-port 20:22 -consul-dns-port 8600 -ipv6";
    redirect(flags).success();
    assert_eq!(arrives_at("10.9.0.2:8080"), "21000");
    assert_eq!(arrives_at("[fd00::2]:8080"), "21000");
    for port in ["22", "9102", "21500"] {
        assert_eq!(arrives_at(&format!("10.9.0.2:{port}")), port);
    }
    assert_eq!(in_pod(|| arrives_at("10.9.0.1:80")), "80");
    in_pod(|| {
        let dns = UdpSocket::bind("127.0.0.1:8600").expect("a free port");
        dns.set_read_timeout(Some(std::time::Duration::from_secs(60)))
            .expect("a socket");
        let client = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        client.send_to(b"?", "127.0.0.1:53").expect("sent");
        dns.recv(&mut [0]).expect("the query");
    });
    assert!(!nat_rules().contains("CONSUL"));

    let rules = in_pod(nat_rules);
    redirect(flags).success();
    assert_eq!(in_pod(nat_rules), rules);
    redirect("-proxy-uid no-such-user").failure();
    assert_eq!(in_pod(nat_rules), rules);

    // In a user namespace that maps a single user, a rule cannot name another user.
    let users = fs::read_to_string("/proc/self/uid_map").expect("Linux");
    if !users.ends_with(" 1\n") {
        redirect("-proxy-uid 5995 -exclude-outbound-port 81").success();
        assert_eq!(in_pod(|| arrives_at("10.9.0.1:80")), "15001");
        assert_eq!(in_pod(|| arrives_at("10.9.0.1:81")), "81");
        assert_eq!(in_pod(|| arrives_at("127.0.0.1:22")), "22");
        assert_eq!(arrives_at("10.9.0.2:22"), "21000");
        // Without `-ipv6`, only inbound IPv6 is redirected.
        assert_eq!(arrives_at("[fd00::2]:22"), "21000");
        assert_eq!(in_pod(|| arrives_at("[fd00::1]:80")), "80");
    }
}
