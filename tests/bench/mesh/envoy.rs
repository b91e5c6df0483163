//! A real Envoy that is its own upstream, so that one process shows when an intention takes effect.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Cluster, DEADLINE, Http, Process, SERVERS};

use super::GRPC_PORT;
use super::catalog::Catalog;

const SERVICE: &str = "real";
const ADMIN_PORT: u16 = 19_000;
const UPSTREAM_PORT: u16 = 9000;
const PROBE_INTERVAL: Duration = Duration::from_millis(1);

/// A sidecar that is connected to a follower. Its application is its own admin interface.
pub(super) struct RealProxy {
    upstream: Http,
    _process: Process,
}

impl RealProxy {
    /// Starts Envoy, and returns once it proxies requests.
    pub(super) fn start(binary: &Path, cluster: &Cluster, catalog: &mut Catalog) -> Self {
        let ip = cluster.block.ip(20);
        // With the TCP protocol, each request opens a new connection to the public listener. A reused connection would keep the
        // old intentions.
        let upstream = json!({
            "DestinationName": SERVICE, "LocalBindAddress": ip, "LocalBindPort": UPSTREAM_PORT, "Config": {"protocol": "tcp"},
        });
        let proxy = json!({"LocalServiceAddress": ip, "LocalServicePort": ADMIN_PORT, "Upstreams": [upstream]});
        let id = catalog.add_instance(SERVICE, SERVICE, 0, ip, proxy);
        let token = catalog.new_token(SERVICE);
        catalog.set_intention(SERVICE, SERVICE, true);

        let leader = cluster.leader_among(&SERVERS);
        let follower = SERVERS.into_iter().find(|name| *name != leader);
        let server = (cluster[follower.expect("three servers")].ip, GRPC_PORT).into();
        let config = bootstrap(&id, &token, (ip, ADMIN_PORT).into(), server);
        let file = cluster.path("envoy.json");
        std::fs::write(&file, config.to_string()).expect("a file in a temporary directory");

        let mut command = Command::new(binary);
        command
            .args([
                "--concurrency",
                "1",
                "--disable-hot-restart",
                "--log-level",
                "error",
                "-c",
            ])
            .arg(file);
        let proxy = Self {
            upstream: Http {
                address: (ip, UPSTREAM_PORT).into(),
            },
            _process: Process::start("Envoy", command),
        };
        proxy.wait_for_status(200);
        proxy
    }

    /// Changes the intention, and returns the time until the first response that reflects the change.
    pub(super) fn change_intention(&self, catalog: &mut Catalog, is_allowed: bool) -> Duration {
        let (old, new) = if is_allowed { (403, 200) } else { (200, 403) };
        self.wait_for_status(old);
        let begun = Instant::now();
        catalog.set_intention(SERVICE, SERVICE, is_allowed);
        self.wait_for_status(new);
        begun.elapsed()
    }

    fn wait_for_status(&self, wanted: u16) {
        let begun = Instant::now();
        loop {
            let status = self.upstream.get("/ready").map(|reply| reply.status);
            if status.as_ref().is_ok_and(|status| *status == wanted) {
                return;
            }
            assert!(
                begun.elapsed() < DEADLINE,
                "Envoy responds with {status:?} instead of {wanted}"
            );
            std::thread::sleep(PROBE_INTERVAL);
        }
    }
}

fn bootstrap(id: &str, token: &str, admin: SocketAddr, server: SocketAddr) -> Value {
    let address =
        |of: SocketAddr| json!({"socket_address": {"address": of.ip(), "port_value": of.port()}});
    let source = json!({"ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": "0s"});
    let options = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
    let http2 = json!({
        "@type": format!("type.googleapis.com/{options}"),
        "explicit_http_config": {"http2_protocol_options": {}},
    });
    let endpoints = json!([{"lb_endpoints": [{"endpoint": {"address": address(server)}}]}]);
    json!({
        "admin": {"address": address(admin)},
        "node": {"id": id, "cluster": SERVICE, "metadata": {"node_name": SERVICE, "namespace": "default", "partition": "default"}},
        "layered_runtime": {"layers": [{"name": "base", "static_layer": {"re2.max_program_size.error_level": 1_048_576}}]},
        "static_resources": {"clusters": [{
            "name": "server",
            "connect_timeout": "1s",
            "typed_extension_protocol_options": {options: http2},
            "load_assignment": {"cluster_name": "server", "endpoints": endpoints},
        }]},
        "dynamic_resources": {
            "cds_config": source,
            "lds_config": source,
            "ads_config": {
                "api_type": "DELTA_GRPC",
                "transport_api_version": "V3",
                "grpc_services": [{
                    "envoy_grpc": {"cluster_name": "server"},
                    "initial_metadata": [{"key": "x-consul-token", "value": token}],
                }],
            },
        },
    })
}
