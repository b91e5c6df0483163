//! The named ports of a service. Pure.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use super::shape::{self, UnknownKeys, normalize};
use agent_state::ServicePort;

/// A named port as given in a registration.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PortFields {
    name: String,
    port: i64,
    default: bool,
}

/// Validates the named ports of a service. `single` is the service's `Port` field, or 0 if that is unset.
///
/// # Errors
/// The first invalid or contradictory setting, in the wording of Consul's client where it has the same validation.
pub fn read(single: u16, ports: &[PortFields]) -> Result<Vec<ServicePort>, String> {
    let mut names = BTreeSet::new();
    let mut default = None;
    let mut valid = Vec::with_capacity(ports.len());
    for fields in ports {
        let name = fields.name.as_str();
        if name.trim().is_empty() {
            return Err("Ports.Name cannot be empty".to_owned());
        }
        if fields.port <= 0 {
            return Err("Ports.Port must be non-zero".to_owned());
        }
        let Ok(port) = u16::try_from(fields.port) else {
            let port = fields.port;
            return Err(format!(
                "Ports.Port {port} is above the highest port, 65535"
            ));
        };
        if !names.insert(name) {
            return Err(format!("Ports.Name {name:?} has to be unique"));
        }
        if fields.default && default.replace(port).is_some() {
            return Err("only one port can be marked as default".to_owned());
        }
        valid.push(ServicePort {
            name: name.to_owned(),
            port,
            default: fields.default,
        });
    }
    match default {
        None if !valid.is_empty() => Err("one of the Ports must be marked as Default".to_owned()),
        // API responses contain both `Port` and `Ports`, and must be accepted as a registration again.
        Some(port) if single != 0 && single != port => Err(format!(
            "Port {single} and Ports are mutually exclusive: remove Port, or make it the default of Ports, {port}"
        )),
        _ => Ok(valid),
    }
}

/// Normalizes the named ports of a persisted definition. Release 0.1.0 persisted any value here and ignored it, so invalid ports
/// are dropped rather than causing the loss of the service.
pub(super) fn fit_persisted(definition: &mut Value) {
    let Some(fields) = definition.as_object_mut() else {
        return;
    };
    let items = match fields.shift_remove("ports") {
        None => return,
        Some(Value::Array(items)) => items,
        Some(other) => vec![other],
    };
    let normalized = items
        .into_iter()
        .map(|item| normalize(item, shape::PORT, &mut UnknownKeys::Ignore));
    let single = fields.get("port").and_then(Value::as_u64);
    let single = u16::try_from(single.unwrap_or(0)).unwrap_or(0);
    if let Ok(ports) = normalized.collect::<Result<Vec<_>, _>>()
        && let Ok(found) = serde_json::from_value::<Vec<PortFields>>(Value::Array(ports.clone()))
        && read(single, &found).is_ok()
    {
        fields.insert("ports".to_owned(), Value::Array(ports));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(single: u16, ports: &[(&str, i64, bool)]) -> Result<Vec<ServicePort>, String> {
        let fields = ports.iter().map(|(name, port, default)| PortFields {
            name: (*name).to_owned(),
            port: *port,
            default: *default,
        });
        read(single, &fields.collect::<Vec<_>>())
    }

    #[test]
    fn invalid_ports_are_refused_with_consul_client_messages() {
        let http = ("http", 8080, true);
        for (ports, refusal) in [
            (&[http, ("", 80, false)][..], "Ports.Name cannot be empty"),
            (&[http, (" ", 80, false)], "Ports.Name cannot be empty"),
            (&[http, ("a", 0, false)], "Ports.Port must be non-zero"),
            (&[http, ("a", -1, false)], "Ports.Port must be non-zero"),
            (
                &[http, ("a", 70_000, false)],
                "Ports.Port 70000 is above the highest port, 65535",
            ),
            (
                &[http, ("http", 80, false)],
                "Ports.Name \"http\" has to be unique",
            ),
            (
                &[http, ("a", 80, true)],
                "only one port can be marked as default",
            ),
            (
                &[("a", 80, false)],
                "one of the Ports must be marked as Default",
            ),
        ] {
            assert_eq!(check(0, ports), Err(refusal.to_owned()), "{ports:?}");
        }
        // Several protocols may share a port.
        let found = check(0, &[http, ("metrics", 8080, false)]).expect("valid");
        assert_eq!(found.len(), 2);
        assert_eq!(check(80, &[]), Ok(Vec::new()));
    }

    #[test]
    fn port_field_must_equal_the_default_named_port() {
        let ports = [("http", 8080, true)];
        assert!(check(8080, &ports).is_ok());
        let refusal = check(80, &ports).expect_err("they contradict each other");
        assert!(
            refusal.starts_with("Port 80 and Ports are mutually exclusive"),
            "{refusal}"
        );
    }

    #[test]
    fn invalid_ports_persisted_by_0_1_0_are_dropped_and_the_service_is_kept() {
        for (ports, expected) in [
            (
                json!([{"Name": "http", "Port": 80, "Default": true}]),
                json!([{"name": "http", "port": 80, "default": true}]),
            ),
            (json!([{"Name": "http", "Port": 80}]), json!(null)),
            (json!([{"Name": "http", "Port": "x"}]), json!(null)),
            (json!("http"), json!(null)),
        ] {
            let mut definition = json!({"name": "web", "ports": ports});
            fit_persisted(&mut definition);
            assert_eq!(definition["ports"], expected, "{ports}");
            assert_eq!(definition["name"], "web");
        }
        let ports = json!([{"Name": "http", "Port": 80, "Default": true}]);
        let mut other = json!({"name": "web", "port": 81, "ports": ports});
        fit_persisted(&mut other);
        assert_eq!(other, json!({"name": "web", "port": 81}));
    }
}
