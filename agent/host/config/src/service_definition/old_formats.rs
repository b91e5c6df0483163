//! Converts the definitions that earlier releases persisted to today's normalized form. Pure.
//!
//! Releases before 0.5.0 also stored checks and sidecars inside their service. That needs no conversion, because a registration
//! may have the same form. Such a file differs from the agent's table, so the agent splits it when it next stores the table.

use serde_json::Value;

use super::ports::{self, PortFields};
use super::shape::{self, UnknownKeys, normalize};
use super::{RawDefinition, mesh};

impl RawDefinition {
    /// A definition that any release has persisted, in today's normalized form.
    pub fn persisted(mut definition: Value) -> Self {
        fit_ports(&mut definition);
        fit_mesh(&mut definition);
        Self(definition)
    }
}

/// Normalizes the named ports. Release 0.1.0 ignored this field and persisted any value in it. Invalid
/// ports are therefore dropped, so that the service itself can still be loaded.
fn fit_ports(definition: &mut Value) {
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
        && ports::read(single, &found).is_ok()
    {
        fields.insert("ports".to_owned(), Value::Array(ports));
    }
}

/// Converts mesh settings of the wrong JSON type, which earlier releases persisted and which API clients cannot decode. A value
/// that cannot be converted stays unchanged.
fn fit_mesh(definition: &mut Value) {
    for field in ["connect", "proxy"] {
        if let Some(value) = definition.get_mut(field)
            && let Ok(fitted) = mesh::with_api_names(value.clone())
        {
            *value = fitted;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
            fit_ports(&mut definition);
            assert_eq!(definition["ports"], expected, "{ports}");
            assert_eq!(definition["name"], "web");
        }
        let ports = json!([{"Name": "http", "Port": 80, "Default": true}]);
        let mut other = json!({"name": "web", "port": 81, "ports": ports});
        fit_ports(&mut other);
        assert_eq!(other, json!({"name": "web", "port": 81}));
    }
}
