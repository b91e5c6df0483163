//! Registers the mesh's services directly in the catalog, as for consul-dataplane: ten instances per node, and no client agents.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use tests::{Connection, DEADLINE, Http, eventually};

/// The number of instances per service, and per node.
pub(super) const INSTANCES: usize = 10;
pub(super) const UPSTREAMS: usize = 10;

/// The service that is an upstream of every proxy.
pub(super) const COMMON: &str = "svc-0";

/// The identity that a proxy presents to the server.
pub(super) struct Identity {
    pub(super) id: String,
    pub(super) node: String,
    pub(super) token: String,
}

/// Writes to the server that was the leader at the start.
pub(super) struct Catalog(Connection);

impl Catalog {
    pub(super) fn new(leader: Http) -> Self {
        Self(Connection::open(leader.address, DEADLINE).expect("a connection"))
    }

    /// Registers `proxies` instances with their sidecars. Each service gets a token and an intention.
    pub(super) fn register(&mut self, proxies: usize) -> Vec<Identity> {
        let defaults =
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
        self.put("config", &defaults);
        let services = proxies / INSTANCES;
        let mut identities = Vec::new();
        for service in 0..services {
            let name = format!("svc-{service}");
            let token = self.new_token(&name);
            self.set_intention(&name, "*", true);
            let upstreams = upstreams(service, services).zip(9000..);
            let upstreams = upstreams.map(|(to, port): (usize, u16)| json!({"DestinationName": format!("svc-{to}"), "LocalBindPort": port}));
            let proxy =
                json!({"LocalServicePort": 8080, "Upstreams": upstreams.collect::<Value>()});
            for instance in 0..INSTANCES {
                let node = format!("node-{}", (service + instance) % services);
                let ip = Ipv4Addr::from(0x7f02_0001 + identities.len() as u32);
                let id = self.add_instance(&node, &name, instance, ip, proxy.clone());
                let token = token.clone();
                identities.push(Identity { id, node, token });
            }
        }
        identities
    }

    /// Registers an instance, and its sidecar on port 20000. Returns the ID of the sidecar.
    pub(super) fn add_instance(
        &mut self,
        node: &str,
        service: &str,
        number: usize,
        ip: Ipv4Addr,
        mut proxy: Value,
    ) -> String {
        let id = format!("{service}-{number}");
        let sidecar = format!("{id}-proxy");
        proxy["DestinationServiceName"] = service.into();
        proxy["DestinationServiceID"] = id.as_str().into();
        for service in [
            json!({"ID": id, "Service": service, "Address": ip, "Port": 8080}),
            json!({
                "ID": sidecar, "Service": format!("{service}-sidecar-proxy"), "Kind": "connect-proxy",
                "Address": ip, "Port": 20_000, "Proxy": proxy,
            }),
        ] {
            let check = check(node, service["ID"].as_str().unwrap_or_default(), "passing");
            let body =
                json!({"Node": node, "Address": "127.2.0.0", "Service": service, "Check": check});
            self.put("catalog/register", &body);
        }
        sidecar
    }

    /// Returns the secret of a new token with the identity of a service.
    pub(super) fn new_token(&mut self, service: &str) -> String {
        let token = self.put(
            "acl/token",
            &json!({"ServiceIdentities": [{"ServiceName": service}]}),
        );
        token["SecretID"].as_str().expect("a secret").to_owned()
    }

    /// Sets the status of one instance of [`COMMON`].
    pub(super) fn set_status(&mut self, status: &str) {
        let check = check("node-0", &format!("{COMMON}-0-proxy"), status);
        self.put(
            "catalog/register",
            &json!({"Node": "node-0", "SkipNodeUpdate": true, "Check": check}),
        );
    }

    /// Replaces all intentions to `destination` with a single one.
    pub(super) fn set_intention(&mut self, destination: &str, source: &str, is_allowed: bool) {
        let source = json!({"Name": source, "Action": if is_allowed { "allow" } else { "deny" }});
        self.put(
            "config",
            &json!({"Kind": "service-intentions", "Name": destination, "Sources": [source]}),
        );
    }

    /// Sends a write, and retries it after a server error, such as during an election.
    fn put(&mut self, path: &str, body: &Value) -> Value {
        let path = format!("/v1/{path}");
        let body = body.to_string();
        eventually(&format!("{path} {body}"), || {
            let reply = self.0.request("PUT", &path, body.as_bytes());
            let reply = reply.unwrap_or_else(|error| panic!("{path}: {error}"));
            match reply.status {
                200 => Ok(reply.json()),
                500.. => Err(reply.text()),
                status => panic!("{path} {body}: {status} {}", reply.text()),
            }
        })
    }
}

fn check(node: &str, service_id: &str, status: &str) -> Value {
    json!({"Node": node, "CheckID": service_id, "Name": "ready", "ServiceID": service_id, "Status": status})
}

/// Returns the numbers of a service's upstreams: the common service, and the services that follow this one.
fn upstreams(service: usize, services: usize) -> impl Iterator<Item = usize> {
    let others = (0..UPSTREAMS - 1).map(move |step| 1 + (service + step) % (services - 1));
    std::iter::once(0).chain(others)
}
