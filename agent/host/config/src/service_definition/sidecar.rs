//! The block `Connect.SidecarService` in a service definition, and the sidecar proxy that it registers. Pure.

use serde_json::{Map, Value, json};

use super::shape::{self, UnknownKeys, normalize};
use super::{Error, FieldError, RawDefinition, service};
use agent_entries::central_config::is_empty;
use agent_state::Service;

/// Name of the block, under `connect`.
const BLOCK: &str = "SidecarService";

/// The internal field that marks a service as a sidecar registered from a `SidecarService` block. API clients and configuration
/// files cannot set it, because it is not a valid field of a definition.
pub(super) const IS_SIDECAR: &str = "locallyregisteredassidecar";

/// The id of a service's sidecar.
pub fn sidecar_id(service: &str) -> String {
    format!("{service}-sidecar-proxy")
}

/// The definition of a sidecar, whose port may still need to be assigned.
#[derive(Debug, Clone, PartialEq)]
pub struct Sidecar {
    /// ID of the service that the sidecar belongs to.
    parent: String,
    fields: Map<String, Value>,
}

/// Normalizes the block within a service definition.
pub(super) fn normalize_block(
    service: &mut Value,
    unknown: &mut UnknownKeys<'_>,
) -> Result<(), FieldError> {
    let connect = service.get_mut("connect");
    let Some(block) = connect.and_then(|connect| connect.get_mut(BLOCK)) else {
        return Ok(());
    };
    if !block.is_null() {
        let normalized = normalize(block.take(), shape::SERVICE, unknown);
        *block = normalized.map_err(|error| error.under(BLOCK).under("connect"))?;
    }
    Ok(())
}

/// Separates a service definition from its sidecar.
pub(super) fn split(definition: &Value) -> Result<(Value, Option<Sidecar>), Error> {
    let mut value = definition.clone();
    let Some(block) = remove_block(&mut value) else {
        return Ok((value, None));
    };
    let parent = service::read(&value)?.service;
    let block = normalize(block, shape::SERVICE, &mut UnknownKeys::Ignore).map_err(Error::Field)?;
    let Value::Object(mut fields) = block else {
        return Err(Error::Decode(format!("{BLOCK}: expected an object")));
    };

    let refuse = |why: &str| {
        let text = format!("Validation failed: 1 error occurred:\n\t* {why}\n\n");
        Err(Error::Service(text))
    };
    if !is_unset(fields.get("id")) {
        return refuse("A SidecarService cannot specify an ID as this is managed by the agent");
    }
    if let Some(connect) = fields.get("connect")
        && !is_unset(connect.get(BLOCK))
    {
        return refuse("A SidecarService cannot have a nested SidecarService");
    }

    if !is_unset(value.get("token")) {
        set_default(&mut fields, "token", value["token"].clone());
    }
    set_defaults(&mut fields, &parent)?;
    let sidecar = Sidecar {
        parent: parent.id,
        fields,
    };
    Ok((value, Some(sidecar)))
}

/// Removes the block from a service definition.
fn remove_block(service: &mut Value) -> Option<Value> {
    let connect = service.get_mut("connect")?.as_object_mut()?;
    let block = connect.remove(BLOCK)?;
    if connect.is_empty() {
        service.as_object_mut()?.remove("connect");
    }
    Some(block).filter(|block| !block.is_null())
}

/// Sets the sidecar's defaults, most of which come from its service. Source: Consul's documentation, "Sidecar service
/// defaults".
fn set_defaults(fields: &mut Map<String, Value>, parent: &Service) -> Result<(), Error> {
    let mut default = |key: &str, value: Value| set_default(fields, key, value);
    default("id", json!(sidecar_id(&parent.id)));
    default("name", json!(sidecar_id(&parent.service)));
    default("kind", json!("connect-proxy"));
    default("tags", json!(parent.tags));
    default("meta", json!(parent.meta));
    default("address", json!(parent.address));
    if let Some(locality) = parent.locality() {
        default("locality", json!(locality));
    }
    default(IS_SIDECAR, json!(true));
    default("proxy", json!({}));

    let Some(Value::Object(proxy)) = fields.get_mut("proxy") else {
        let why = format!("{BLOCK}: proxy: expected an object");
        return Err(Error::Decode(why));
    };
    let mut default = |key: &str, value: Value| set_default(proxy, key, value);
    default("DestinationServiceName", json!(parent.service));
    default("DestinationServiceID", json!(parent.id));
    if !parent.socket_path.is_empty() && is_unset(proxy.get("LocalServicePort")) {
        set_default(proxy, "LocalServiceSocketPath", json!(parent.socket_path));
    }
    if is_unset(proxy.get("LocalServiceSocketPath")) {
        set_default(proxy, "LocalServiceAddress", json!("127.0.0.1"));
        let ports = parent.ports();
        if !ports.is_empty() && is_unset(proxy.get("LocalServicePort")) {
            set_default(proxy, "LocalServicePorts", json!(ports));
        }
        if parent.port > 0 {
            set_default(proxy, "LocalServicePort", json!(parent.port));
        }
    }
    Ok(())
}

fn set_default(fields: &mut Map<String, Value>, key: &str, value: Value) {
    if is_unset(fields.get(key)) {
        fields.insert(key.to_owned(), value);
    }
}

/// Whether a field is missing or has its zero value.
fn is_unset(value: Option<&Value>) -> bool {
    value.is_none_or(is_empty)
}

impl Sidecar {
    /// The service ID of the sidecar.
    pub fn id(&self) -> String {
        sidecar_id(&self.parent)
    }

    /// Whether a port must be assigned.
    pub fn needs_port(&self) -> bool {
        let is_missing = |key| is_unset(self.fields.get(key));
        is_missing("port") && is_missing("ports") && is_missing("socketpath")
    }

    /// The proxy's port, or its default port if it has several named ports.
    fn port(&self) -> Option<&Value> {
        let named = self.fields.get("ports").and_then(Value::as_array);
        let mut named = named.into_iter().flatten();
        match named.find(|port| port["default"] == true) {
            Some(default) => default.get("port"),
            None => self.fields.get("port"),
        }
    }

    /// Completes the sidecar's service definition, using `port` unless a port or socket is configured.
    pub fn with_port(mut self, port: u16) -> RawDefinition {
        if self.needs_port() {
            self.fields.insert("port".to_owned(), json!(port));
        }
        let is_missing = |key| is_unset(self.fields.get(key));
        if is_missing("check") && is_missing("checks") {
            let checks = self.default_checks();
            self.fields.insert("checks".to_owned(), checks);
        }
        RawDefinition(Value::Object(self.fields))
    }

    /// The default checks: a TCP check of the proxy's port, and an alias check of its service.
    fn default_checks(&self) -> Value {
        let address = text(self.fields.get("address"));
        let host = if address.is_empty() {
            text(self.fields["proxy"].get("LocalServiceAddress"))
        } else {
            address
        };
        let host = if host.contains(':') {
            format!("[{host}]")
        } else if host.is_empty() {
            "127.0.0.1".to_owned()
        } else {
            host.to_owned()
        };
        let parent = &self.parent;
        let alias =
            json!({"name": format!("Connect Sidecar Aliasing {parent}"), "aliasservice": parent});
        match self.port() {
            Some(port) => {
                let listening = json!({
                    "name": "Connect Sidecar Listening",
                    "tcp": format!("{host}:{port}"),
                    "interval": "10s",
                });
                json!([listening, alias])
            }
            // A proxy on a Unix socket has no port to check.
            None => json!([alias]),
        }
    }
}

fn text(value: Option<&Value>) -> &str {
    value.and_then(Value::as_str).unwrap_or_default()
}

/// The lowest unused port in a range.
///
/// # Errors
/// When all ports are used, or the range is `None`.
pub fn choose_port(range: Option<(u16, u16)>, is_used: impl Fn(u16) -> bool) -> Result<u16, Error> {
    let refuse = |why: String| Err(Error::Service(format!("Invalid SidecarService: {why}")));
    let Some((min, max)) = range else {
        return refuse(
            "no port provided for sidecar_service and auto-assignment disabled in config".into(),
        );
    };
    match (min..=max).find(|port| !is_used(*port)) {
        Some(port) => Ok(port),
        None => refuse(format!(
            "no port provided for sidecar_service and none left in the configured range [{min}, {max}]"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service_definition::Kind;

    fn split(value: Value) -> Result<(RawDefinition, Option<Sidecar>), Error> {
        RawDefinition::service(value)?.0.split()
    }

    #[test]
    fn sidecar_service_block_defines_a_proxy_service() {
        let web = json!({
            "ID": "web1", "Name": "web", "Port": 80, "Tags": ["a"], "Meta": {"v": "1"}, "Address": "10.0.0.9",
            "Connect": {"SidecarService": {}},
        });
        let (parent, sidecar) = split(web).unwrap();
        assert_eq!(parent.to_service().unwrap().service.mesh, None);
        let sidecar = sidecar.unwrap();
        assert!(sidecar.needs_port());
        assert_eq!(sidecar.id(), "web1-sidecar-proxy");
        let definition = sidecar.with_port(21000).to_service().unwrap();
        assert!(definition.sidecar);
        let service = &definition.service;
        assert_eq!(
            (service.id.as_str(), service.service.as_str(), service.port),
            ("web1-sidecar-proxy", "web-sidecar-proxy", 21000)
        );
        assert_eq!(
            (service.kind.as_str(), service.address.as_str()),
            ("connect-proxy", "10.0.0.9")
        );
        assert_eq!(
            (&service.tags[..], &service.meta["v"][..]),
            (&["a".to_owned()][..], "1")
        );
        let mesh = service.mesh.as_ref().unwrap();
        assert_eq!(mesh.destination, "web");
        let proxy: Value = serde_json::from_str(&mesh.proxy).unwrap();
        let wanted = json!({
            "DestinationServiceName": "web", "DestinationServiceID": "web1",
            "LocalServiceAddress": "127.0.0.1", "LocalServicePort": 80,
        });
        assert_eq!(proxy, wanted);
        let checks: Vec<_> = definition
            .checks
            .iter()
            .map(|check| (check.id.as_str(), check.name.as_str(), &check.kind))
            .collect();
        let tcp = Kind::Tcp {
            address: "10.0.0.9:21000".into(),
            tls: None,
        };
        let alias = Kind::Alias {
            node: String::new(),
            service: "web1".into(),
        };
        assert_eq!(
            checks,
            [
                (
                    "service:web1-sidecar-proxy:1",
                    "Connect Sidecar Listening",
                    &tcp
                ),
                (
                    "service:web1-sidecar-proxy:2",
                    "Connect Sidecar Aliasing web1",
                    &alias
                ),
            ]
        );
    }

    #[test]
    fn configured_fields_of_a_sidecar_override_the_defaults() {
        let web = json!({
            "Name": "web", "Port": 80, "Tags": ["a"],
            "connect": {"sidecar_service": {
                "port": 20000, "tags": ["b"], "name": "other", "check": {"ttl": "1h"},
                "proxy": {"local_service_port": 9, "config": {"snake_case": 1}, "expose": {"checks": true}},
            }},
        });
        let (_, sidecar) = split(web).unwrap();
        let definition = sidecar.unwrap().with_port(1).to_service().unwrap();
        let service = &definition.service;
        assert_eq!(
            (service.service.as_str(), service.port, &service.tags[..]),
            ("other", 20000, &["b".to_owned()][..])
        );
        let proxy: Value = serde_json::from_str(&service.mesh.as_ref().unwrap().proxy).unwrap();
        assert_eq!(proxy["LocalServicePort"], 9);
        assert_eq!(proxy["Config"], json!({"snake_case": 1}));
        assert_eq!(proxy["Expose"], json!({"Checks": true}));
        assert_eq!(definition.checks.len(), 1);
    }

    #[test]
    fn a_sidecar_connects_to_the_socket_of_a_service_without_a_port() {
        for (own, wanted) in [(0, json!("/s")), (80, Value::Null)] {
            let sidecar = json!({"Proxy": {"LocalServicePort": own}});
            let web =
                json!({"Name": "web", "SocketPath": "/s", "Connect": {"SidecarService": sidecar}});
            let definition = split(web)
                .unwrap()
                .1
                .unwrap()
                .with_port(5)
                .to_service()
                .unwrap();
            let proxy = agent_state::topology::proxy(&definition.service);
            assert_eq!(proxy["LocalServiceSocketPath"], wanted);
            assert!(
                matches!(&definition.checks[0].kind, Kind::Tcp { address, .. } if address == "127.0.0.1:5")
            );
        }
    }

    #[test]
    fn sidecar_proxy_gets_all_named_ports_of_its_service() {
        let ports =
            json!([{"Name": "http", "Port": 80, "Default": true}, {"Name": "grpc", "Port": 90}]);
        let with_sidecar = |sidecar: Value| {
            let web =
                json!({"Name": "web", "Ports": ports, "Connect": {"SidecarService": sidecar}});
            let (_, sidecar) = split(web).unwrap();
            sidecar.unwrap().with_port(21000).to_service().unwrap()
        };
        let definition = with_sidecar(json!({}));
        let proxy: Value =
            serde_json::from_str(&definition.service.mesh.as_ref().unwrap().proxy).unwrap();
        assert_eq!(proxy["LocalServicePort"], 80);
        let names = [
            &proxy["LocalServicePorts"][0],
            &proxy["LocalServicePorts"][1],
        ];
        assert_eq!(names.map(|port| &port["Name"]), ["http", "grpc"]);
        assert_eq!(definition.service.port, 21000);
        let own = json!({"Ports": [{"Name": "mesh", "Port": 7, "Default": true}]});
        let definition = with_sidecar(own);
        assert_eq!(definition.service.port, 7);
        assert!(
            matches!(&definition.checks[0].kind, Kind::Tcp { address, .. } if address == "127.0.0.1:7")
        );
    }

    #[test]
    fn default_sidecar_tcp_check_supports_ipv6_and_is_omitted_for_a_unix_socket() {
        let web = json!({"Name": "web", "Address": "::1", "Connect": {"SidecarService": {}}});
        let definition = split(web)
            .unwrap()
            .1
            .unwrap()
            .with_port(5)
            .to_service()
            .unwrap();
        assert!(
            matches!(&definition.checks[0].kind, Kind::Tcp { address, .. } if address == "[::1]:5")
        );
        let web = json!({"Name": "web", "Connect": {"SidecarService": {"SocketPath": "/s"}}});
        let sidecar = split(web).unwrap().1.unwrap();
        assert!(!sidecar.needs_port());
        assert_eq!(sidecar.with_port(5).to_service().unwrap().checks.len(), 1);
    }

    #[test]
    fn invalid_sidecars_are_refused_with_a_reason() {
        for (sidecar, wanted) in [
            (json!({"ID": "x"}), "A SidecarService cannot specify an ID"),
            (
                json!({"Connect": {"SidecarService": {}, "Native": true}}),
                "",
            ),
            (
                json!({"Connect": {"SidecarService": {"Port": 1}}}),
                "A SidecarService cannot have a nested SidecarService",
            ),
            (json!(5), "expected an object, found a number"),
            (json!({"Proxy": 5}), "proxy: expected an object"),
        ] {
            let web = json!({"Name": "web", "Connect": {"SidecarService": sidecar}});
            let result = split(web.clone());
            match wanted {
                "" => assert!(result.is_ok(), "{web}: {result:?}"),
                _ => {
                    let text = result.expect_err("refused").to_string();
                    assert!(text.contains(wanted), "{web}: {text}");
                }
            }
        }
        let in_file = json!({"name": "web", "connect": {"sidecar_service": {"prot": 1}}});
        let why = RawDefinition::service_in_file(in_file)
            .unwrap_err()
            .to_string();
        assert!(why.contains("invalid config key prot"), "{why}");
        let nothing = json!({"Name": "web", "Connect": {"SidecarService": null, "Native": true}});
        let (parent, sidecar) = split(nothing).unwrap();
        assert_eq!(sidecar, None);
        assert!(parent.to_service().unwrap().service.mesh.unwrap().native);
    }

    #[test]
    fn clients_cannot_mark_a_service_as_a_sidecar() {
        let web = json!({"Name": "web", "LocallyRegisteredAsSidecar": true});
        assert!(!split(web).unwrap().0.to_service().unwrap().sidecar);
    }

    #[test]
    fn lowest_free_port_is_assigned() {
        assert_eq!(choose_port(Some((5, 9)), |port| port < 7), Ok(7));
        let text =
            |range, is_used: fn(u16) -> bool| choose_port(range, is_used).unwrap_err().to_string();
        assert!(text(Some((5, 9)), |_| true).ends_with("none left in the configured range [5, 9]"));
        assert!(text(None, |_| false).ends_with("auto-assignment disabled in config"));
    }
}
