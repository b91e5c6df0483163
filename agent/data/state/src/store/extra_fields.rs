//! Fields of a service that its row has no place for: its locality and its named ports.
//!
//! The layout of [`Service`] is fixed, because it is stored in logs and snapshots. So these fields are stored in the JSON text of
//! `Connect`, which servers of every version preserve.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::catalog::Service;

/// The key of the locality in [`Mesh::connect`](super::Mesh::connect).
const LOCALITY: &str = "Locality";

/// The key of the named ports in [`Mesh::connect`](super::Mesh::connect).
const PORTS: &str = "Ports";

/// Where a service runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Locality {
    /// Region of the cloud provider.
    #[serde(alias = "region")]
    pub region: String,
    /// Availability zone.
    #[serde(alias = "zone")]
    pub zone: String,
}

/// A named port of a multi-port service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServicePort {
    /// The port's name, unique within the service.
    pub name: String,
    /// The port.
    pub port: u16,
    /// Whether clients that do not ask for a port name get this port. A service with named ports has one default port.
    pub default: bool,
}

impl Service {
    /// Sets or removes the locality.
    #[must_use]
    pub fn with_locality(mut self, locality: Option<Locality>) -> Self {
        self.store_field(LOCALITY, locality.map(|locality| json!(locality)));
        self
    }

    /// Sets the named ports, and copies the default port to [`port`](Service::port), for clients that know only a single
    /// port. If `ports` is empty, that field is unchanged.
    #[must_use]
    pub fn with_ports(mut self, ports: &[ServicePort]) -> Self {
        if let Some(default) = ports.iter().find(|port| port.default) {
            self.port = default.port;
        }
        self.store_field(PORTS, (!ports.is_empty()).then(|| json!(ports)));
        self
    }

    /// The locality of the service, if its registration has one.
    pub fn locality(&self) -> Option<Locality> {
        self.stored_field(LOCALITY)
    }

    /// The named ports; empty for a service with a single port.
    pub fn ports(&self) -> Vec<ServicePort> {
        self.stored_field(PORTS).unwrap_or_default()
    }

    /// `Connect` as registered; empty for none.
    pub fn connect(&self) -> Map<String, Value> {
        let mut stored = self.stored_connect();
        stored.retain(|key, _| key != LOCALITY && key != PORTS);
        stored
    }

    /// Sets or removes a field in `Connect`, replacing any value that a client has put under this key.
    fn store_field(&mut self, key: &str, value: Option<Value>) {
        let mut stored = self.stored_connect();
        match value {
            Some(value) => {
                stored.insert(key.to_owned(), value);
            }
            None if stored.shift_remove(key).is_none() => return,
            None => {}
        }
        self.mesh.get_or_insert_default().connect = if stored.is_empty() {
            String::new()
        } else {
            Value::Object(stored).to_string()
        };
    }

    fn stored_field<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_value(self.stored_connect().remove(key)?).ok()
    }

    fn stored_connect(&self) -> Map<String, Value> {
        match self.mesh.as_deref() {
            Some(mesh) if !mesh.connect.is_empty() => {
                serde_json::from_str(&mesh.connect).unwrap_or_default()
            }
            _ => Map::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Mesh;

    fn port(name: &str, port: u16, default: bool) -> ServicePort {
        ServicePort {
            name: name.into(),
            port,
            default,
        }
    }

    #[test]
    fn setting_locality_and_ports_does_not_change_the_connect_settings_of_a_service() {
        let locality = Locality {
            region: "r1".into(),
            zone: "z1".into(),
        };
        let ports = [port("metrics", 9090, false), port("http", 8080, true)];
        let native = Service {
            mesh: Some(Box::new(Mesh {
                native: true,
                connect: r#"{"Native":true}"#.into(),
                ..Mesh::default()
            })),
            ..Service::default()
        };
        for service in [Service::default(), native] {
            assert_eq!((service.locality(), service.ports()), (None, Vec::new()));
            let extended = service.clone().with_locality(Some(locality.clone()));
            let extended = extended.with_ports(&ports);
            assert_eq!(extended.locality(), Some(locality.clone()));
            assert_eq!(extended.ports(), ports);
            assert_eq!(extended.port, 8080);
            assert_eq!(extended.connect(), service.connect());
            assert_eq!(extended.mesh_target(), service.mesh_target());
            assert_eq!(service.clone().with_ports(&[]), service);
            assert!(extended.with_ports(&[]).ports().is_empty());
        }
    }

    /// Compares the encoding, field by field, with the fixed layout in logs, snapshots and answers.
    #[test]
    fn a_service_with_named_ports_keeps_the_stored_layout() {
        let web = Service {
            id: "w".into(),
            service: "web".into(),
            ..Service::default()
        };
        let web = web.with_ports(&[port("http", 80, true)]);
        let connect = r#"{"Ports":[{"Name":"http","Port":80,"Default":true}]}"#;
        let texts = ["", "w", "web"];
        let mesh = Some(("", false, "", connect));
        // Tags, address, addresses and metadata are empty.
        let layout = (
            texts,
            [0_u8; 4],
            80_u16,
            "",
            [1_u8, 1],
            false,
            mesh,
            [0_u8; 2],
        );
        let bytes = postcard::to_vec(&web).expect("the service serialises");
        assert_eq!(
            bytes,
            postcard::to_vec(&layout).expect("the layout serialises")
        );
        let again: Service = postcard::from_bytes(&bytes).expect("the same type");
        assert_eq!(again, web);
    }
}
