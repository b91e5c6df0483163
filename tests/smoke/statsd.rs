//! Metrics arrive at statsd, statsite and DogStatsD.

use std::io::{self, BufRead as _, BufReader};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use tests::{Cluster, eventually, watch_until};

/// Read timeout for one datagram or line.
const WAIT: Option<Duration> = Some(Duration::from_secs(60));

/// Reads a sink's lines until one starts with `parts[0]` and ends with `parts[1]`. `receive` reads one datagram.
fn lines_until(parts: [&str; 2], receive: impl Fn(&mut [u8]) -> io::Result<usize>) -> String {
    let mut all = String::new();
    let mut buffer = [0; 2048];
    watch_until(&format!("a line with {parts:?}"), || {
        let bytes = receive(&mut buffer).expect("a datagram");
        assert!(bytes <= 1400, "{bytes} bytes");
        all.push_str(&String::from_utf8_lossy(&buffer[..bytes]));
        let is_wanted = |line: &str| line.starts_with(parts[0]) && line.ends_with(parts[1]);
        all.lines().any(is_wanted).then_some(()).ok_or(all.clone())
    });
    all
}

#[test]
fn all_sinks_get_the_metrics_that_the_filter_allows() {
    let mut cluster = Cluster::new();
    let address = cluster.block.socket(9, 8125);
    let path = cluster.path("dsd.socket");
    let statsd = UdpSocket::bind(address).expect("a free port");
    let statsite = TcpListener::bind(address).expect("a free port");
    let dogstatsd = UnixDatagram::bind(&path).expect("a new socket");
    statsd.set_read_timeout(WAIT).expect("a socket");
    dogstatsd.set_read_timeout(WAIT).expect("a socket");
    let settings = format!(
        r#"telemetry {{ statsd_address = "{address}", statsite_address = "{address}", dogstatsd_addr = "unix://{}",
            dogstatsd_tags = ["env:test"], metrics_prefix = "dc", disable_hostname = true, filter_default = false,
            prefix_filter = ["+dc.api", "+dc.raft", "-dc.raft.term"] }}"#,
        path.display()
    );
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", &settings]);
    cluster["A"].wait_for_leader();
    cluster["A"].put("/v1/kv/a", "1");

    let tagged = ["dc.api.http:", "|ms|#env:test,method:PUT,path:v1_kv_"];
    lines_until(tagged, |buffer| dogstatsd.recv(buffer));
    let plain = lines_until(["dc.api.http.PUT.v1_kv_:", "|ms"], |buffer| {
        statsd.recv(buffer)
    });
    assert!(plain.contains("dc.raft.peers:1|g\n"), "{plain}");
    assert!(
        !plain.contains("raft.term") && !plain.contains("kvs.apply"),
        "{plain}"
    );
    statsite.set_nonblocking(true).expect("a socket");
    let (stream, _) = eventually("a connection to statsite", || statsite.accept());
    stream.set_read_timeout(WAIT).expect("a socket");
    let mut lines = BufReader::new(stream)
        .lines()
        .map(|line| line.expect("a line"));
    assert!(lines.any(|line| line.starts_with("dc.api.http.PUT.v1_kv_:")));
}

#[test]
fn agent_serves_while_its_sink_is_down() {
    let mut cluster = Cluster::new();
    let closed = cluster.block.socket(9, 8125);
    let settings = format!(
        r#"telemetry {{ statsite_address = "{closed}", prometheus_retention_time = "1m" }}"#
    );
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", &settings]);
    cluster["A"].wait_for_line("Cannot send metrics");
    cluster["A"].wait_for_leader();
    cluster["A"].put("/v1/kv/a", "1");
    let text = cluster["A"]
        .get("/v1/agent/metrics?format=prometheus")
        .text();
    let mut counts = text
        .lines()
        .filter_map(|line| line.strip_prefix("consul_telemetry_dropped{sink=\"statsite\"} "));
    assert!(counts.any(|count| count != "0"), "{text}");
}
