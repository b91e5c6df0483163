//! The named ports of a service. Pure.

use std::collections::BTreeSet;

use serde::Deserialize;

use agent_state::ServicePort;

/// A named port as given in a registration.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PortFields {
    name: String,
    port: i64,
    default: bool,
}

/// Why the named ports of a service are invalid. The texts are those of Consul's client where it has the same validation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// A port without a name.
    #[error("Ports.Name cannot be empty")]
    EmptyName,
    /// Two ports with this name.
    #[error("Ports.Name {0:?} has to be unique")]
    DuplicateName(String),
    /// A port number of zero or less.
    #[error("Ports.Port must be non-zero")]
    NotPositive,
    /// A port number above 65535.
    #[error("Ports.Port {0} is above the highest port, 65535")]
    TooHigh(i64),
    /// No port is the default.
    #[error("one of the Ports must be marked as Default")]
    NoDefault,
    /// More than one port is the default.
    #[error("only one port can be marked as default")]
    SeveralDefaults,
    /// The service's `Port` differs from the default port.
    #[error(
        "Port {single} and Ports are mutually exclusive: remove Port, or set it to {default}, the default port in Ports"
    )]
    Conflict {
        /// The service's `Port` field.
        single: u16,
        /// The number of the default port.
        default: u16,
    },
}

/// Validates the named ports of a service. `single` is the service's `Port` field, or 0 if that is unset.
///
/// # Errors
/// The first invalid or contradictory setting.
pub fn read(single: u16, ports: &[PortFields]) -> Result<Vec<ServicePort>, PortError> {
    let mut names = BTreeSet::new();
    let mut default = None;
    let mut valid = Vec::with_capacity(ports.len());
    for fields in ports {
        let name = fields.name.as_str();
        if name.trim().is_empty() {
            return Err(PortError::EmptyName);
        }
        if fields.port <= 0 {
            return Err(PortError::NotPositive);
        }
        let Ok(port) = u16::try_from(fields.port) else {
            return Err(PortError::TooHigh(fields.port));
        };
        if !names.insert(name) {
            return Err(PortError::DuplicateName(name.to_owned()));
        }
        if fields.default && default.replace(port).is_some() {
            return Err(PortError::SeveralDefaults);
        }
        valid.push(ServicePort {
            name: name.to_owned(),
            port,
            default: fields.default,
        });
    }
    match default {
        None if !valid.is_empty() => Err(PortError::NoDefault),
        // Allow `Port` if it equals the default port. API responses contain both `Port` and `Ports`, and clients may send a
        // response back as a registration.
        Some(port) if single != 0 && single != port => Err(PortError::Conflict {
            single,
            default: port,
        }),
        _ => Ok(valid),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn check(single: u16, ports: &[(&str, i64, bool)]) -> Result<Vec<ServicePort>, PortError> {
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
            let error = check(0, ports).unwrap_err();
            assert_eq!(error.to_string(), refusal, "{ports:?}");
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
        let refusal = check(80, &ports)
            .expect_err("they contradict each other")
            .to_string();
        assert!(
            refusal.starts_with("Port 80 and Ports are mutually exclusive"),
            "{refusal}"
        );
    }
}
