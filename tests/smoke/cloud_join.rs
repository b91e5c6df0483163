//! `retry_join` with cloud providers. The agents' environment contains only the endpoints of a mock.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use tests::{Cluster, eventually, run, source_path};

const SECRET: &str = "very-secret";

/// Starts a mock of all three cloud APIs, each listing one instance. It responds with 403 until `is_open` is set.
fn start_clouds(cluster: &Cluster, is_open: Arc<AtomicBool>) -> SocketAddr {
    // The listener outlives the test, so it must not take a fixed port that the next user of these addresses needs.
    let listener = TcpListener::bind(cluster.block.socket(9, 0)).expect("a free port");
    let address = listener.local_addr().expect("an address");
    let ip = cluster.address("A");
    let body = move |line: &str| {
        match line {
        _ if line.starts_with("POST / ") => format!(
            "<DescribeInstancesResponse><reservationSet><item><instancesSet><item><privateIpAddress>{ip}\
             </privateIpAddress></item></instancesSet></item></reservationSet></DescribeInstancesResponse>"
        ),
        _ if line.contains("/token") => json!({"access_token": SECRET}).to_string(),
        _ if line.contains("/zones?") => json!({"items": [{"name": "z"}]}).to_string(),
        _ if line.contains("/instances?") => json!({"items": [{"tags": {"items": ["consul"]}, "networkInterfaces": [{"networkIP": ip}]}]}).to_string(),
        _ => json!({"value": [{"properties": {"ipConfigurations": [{"properties": {"privateIPAddress": ip}}]}}]}).to_string(),
    }
    };

    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head
                .iter()
                .find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
            let _ = reader.read_exact(&mut vec![0; length.unwrap_or(0)]);
            let (status, body) = match (head.first(), is_open.load(Ordering::SeqCst)) {
                (Some(line), true) => (200, body(line)),
                _ => (403, String::new()),
            };
            let _ = write!(
                &stream,
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    address
}

#[test]
fn agents_join_cloud_instances_without_exposing_secrets() {
    let mut cluster = Cluster::new();
    let is_open = Arc::new(AtomicBool::new(false));
    let mock = start_clouds(&cluster, Arc::clone(&is_open));
    let variables = [
        format!("AWS_EC2_METADATA_SERVICE_ENDPOINT=http://{mock}"),
        format!("GCE_METADATA_HOST={mock}"),
        format!("AZURE_POD_IDENTITY_AUTHORITY_HOST=http://{mock}"),
        format!("AZURE_AUTHORITY_HOST=http://{mock}"),
    ];
    let launcher = ["env", "-i"]
        .into_iter()
        .chain(variables.iter().map(String::as_str));
    let launcher: Vec<&str> = launcher.collect();

    let aws = format!(
        "aws region=r tag_key=k tag_value=v access_key_id={SECRET} secret_access_key={SECRET}"
    );
    let azure = format!(
        "azure subscription_id=s resource_group=g vm_scale_set=v tenant_id=t client_id=c secret_access_key={SECRET}"
    );
    let lan = ["-retry-interval=100ms", "-retry-join"];
    let wan = [
        "-server",
        "-datacenter=dc2",
        "-retry-interval-wan=100ms",
        "-retry-join-wan",
    ];
    let agents = [
        ("B", &lan[..], aws.as_str()),
        ("C", &lan, "gce project_name=p tag_value=consul"),
        ("D", &lan, &azure),
        ("E", &wan, &aws),
    ];

    cluster["A"].start(&["-server", "-bootstrap"]);
    for (name, flags, arguments) in agents {
        let entry = format!("provider={arguments} endpoint=http://{mock}");
        cluster[name].start_through(&launcher);
        cluster[name].start(&[flags, &[&entry]].concat());
    }
    for (name, ..) in agents {
        cluster[name].wait_for_line("answered 403");
    }

    is_open.store(true, Ordering::SeqCst);
    for (name, ..) in agents {
        cluster[name].wait_for_line("joined: number_of_nodes=1");
        let shown = cluster[name].get("/v1/agent/self").text();
        assert!(shown.contains("provider="), "{shown}");
        assert!(
            !(shown + &cluster[name].stdout()).contains(SECRET),
            "{name}"
        );
    }
    eventually("A knows both datacenters", || {
        let found = cluster["A"].json("/v1/catalog/datacenters");
        (found == json!(["dc1", "dc2"])).then_some(()).ok_or(found)
    });
}

/// `validate` makes no network requests.
#[test]
fn sample_configurations_are_valid() {
    let samples = source_path("deploy/agent-samples").display().to_string();
    let base = tempfile::Builder::new()
        .suffix(".hcl")
        .tempfile()
        .expect("a file");
    std::fs::write(&base, "data_dir = \"/data\"\nbind_addr = \"127.0.0.1\"").expect("written");
    let output = run(
        "agent",
        &["validate", &base.path().display().to_string(), &samples],
    )
    .success();
    assert!(
        !output.contains("ignored") && !output.contains("no effect"),
        "{output}"
    );
}

#[test]
fn server_does_not_bootstrap_before_cloud_discovery_succeeds() {
    let mut cluster = Cluster::new();
    let is_open = Arc::new(AtomicBool::new(false));
    let mock = start_clouds(&cluster, Arc::clone(&is_open));
    let entry = format!(
        "provider=aws region=r tag_key=k access_key_id=a secret_access_key=s endpoint=http://{mock}"
    );
    // A is the only instance that the clouds list.
    for name in ["A", "B"] {
        cluster[name].start_through(&["env", "-i"]);
        cluster[name].start(&[
            "-server",
            "-bootstrap",
            "-retry-interval=100ms",
            "-retry-join",
            &entry,
        ]);
    }
    for name in ["A", "B"] {
        eventually("several searches fail", || {
            let failed = cluster[name].stdout().matches("answered 403").count();
            (failed >= 5).then_some(()).ok_or(failed)
        });
        assert_eq!(cluster[name].json("/v1/status/peers"), json!([]), "{name}");
    }
    cluster["B"].kill();
    // The first server finds only itself.
    is_open.store(true, Ordering::SeqCst);
    cluster["A"].wait_for_leader();
}

#[test]
fn join_command_refuses_a_cloud_provider_string_without_printing_its_secret() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-log-level=debug"]);
    cluster["A"].wait_until_up();
    let path = format!("/v1/agent/join/provider=aws%20secret_access_key={SECRET}");
    let reply = cluster["A"]
        .http()
        .request("PUT", &path, b"")
        .expect("a response");
    assert_eq!(reply.status, 400);
    let text = reply.text();
    assert!(text.contains("retry_join"), "{text}");
    cluster["A"].wait_for_line("/v1/agent/join/<hidden>");
    assert!(!(text + &cluster["A"].stdout()).contains(SECRET));
}

#[test]
fn systemd_unit_creates_the_directory_of_the_sample_audit_log() {
    let read = |path: &str| std::fs::read_to_string(source_path(path)).expect("a file");
    let unit = read("deploy/debian/consulcluster-agent.service");
    let directory = unit
        .lines()
        .find_map(|line| line.strip_prefix("LogsDirectory="));
    let path = format!(
        "\"/var/log/{}/audit.json\"",
        directory.expect("a directory")
    );
    assert!(read("deploy/agent-samples/audit.hcl").contains(&path));
}
