//! The `rate-limit` config entry, which limits the requests that every server answers. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::Value;
use uuid::Uuid;

use super::validation::{list, text};
use super::{ConfigEntry, ValidationError, body};

/// The config entry kind.
pub const KIND: &str = "rate-limit";
/// The name of the only entry of this kind.
pub const NAME: &str = "global";

/// The limits of an entry.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RateLimit {
    /// Reads per second that each server accepts. 0 refuses all reads; `None` for unlimited.
    pub read_rate: Option<f64>,
    /// As `read_rate`, for writes.
    pub write_rate: Option<f64>,
    /// Consul's names of operations that are not limited, as the user wrote them.
    pub excluded: Vec<String>,
}

impl RateLimit {
    /// Returns the limits of an entry that has `Priority` set; they override each server's configuration. Returns `None` for an
    /// entry without `Priority`, because its limits have no effect.
    pub fn with_priority(entry: &ConfigEntry) -> Option<Self> {
        let body = body(entry);
        let config = body.get("config")?;
        if config.get("priority") != Some(&Value::Bool(true)) {
            return None;
        }
        let rate = |name: &str| config.get(name).and_then(Value::as_f64);
        let excluded = list(config, "excludeEndpoints").iter();
        Some(Self {
            read_rate: rate("ReadRate"),
            write_rate: rate("WriteRate"),
            excluded: excluded
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
        })
    }
}

/// A client with its own rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitedClient {
    /// The token with this accessor ID.
    Token(Uuid),
    /// A source IP address.
    Address(IpAddr),
}

/// The requests per second that each server accepts from individual clients. These limits apply even without `Priority`.
pub fn client_rates(entry: &ConfigEntry) -> BTreeMap<LimitedClient, f64> {
    let body = body(entry);
    let clients = list(&body["config"], "Clients").iter();
    clients
        .filter_map(|client| client_rate(client).ok())
        .collect()
}

fn client_rate(client: &Value) -> Result<(LimitedClient, f64), &'static str> {
    let who = match (text(client, "AccessorID"), text(client, "Address")) {
        ("", "") => Err("needs AccessorID or Address"),
        (id, "") => {
            (id.parse().map(LimitedClient::Token)).map_err(|_| "has an AccessorID that is no UUID")
        }
        ("", address) => match address.parse::<IpAddr>() {
            Ok(address) => Ok(LimitedClient::Address(address.to_canonical())),
            Err(_) => Err("has an Address that is no IP address"),
        },
        _ => Err("cannot have both AccessorID and Address"),
    };
    let rate = client["Rate"].as_f64().filter(|rate| *rate >= 0.0);
    Ok((
        who?,
        rate.ok_or("needs a Rate of at least 0, in requests per second")?,
    ))
}

/// Validates an entry.
pub(super) fn check(fields: &Value) -> Result<(), ValidationError> {
    let Some(config) = fields.get("config") else {
        return Err(ValidationError::ConfigRequired);
    };
    for (at, client) in list(config, "Clients").iter().enumerate() {
        client_rate(client)
            .map_err(|reason| ValidationError::InvalidClientRate { index: at, reason })?;
    }
    for name in ["ReadRate", "WriteRate"] {
        let rate = config.get(name).and_then(Value::as_f64);
        if rate.is_some_and(|rate| rate < 0.0) {
            return Err(ValidationError::NegativeRate { field: name });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{Error, read, show_whole};
    use super::*;
    use serde_json::json;

    fn entry(config: &Value) -> Result<ConfigEntry, Error> {
        let raw = json!({"Kind": KIND, "Name": NAME, "Config": config});
        read(raw)
    }

    #[test]
    fn entry_is_shown_as_consuls_client_expects_it() {
        let whole = json!({"ReadRate": 100.0, "WriteRate": null, "priority": true, "excludeEndpoints": ["KVS.Get"]});
        for config in [
            json!({"ReadRate": 100.0, "Priority": true, "ExcludeEndpoints": ["KVS.Get"]}),
            json!({"readRate": 100.0, "writeRate": null, "priority": true, "excludeEndpoints": ["KVS.Get"]}),
            json!({"read_rate": 100.0, "priority": true, "exclude_endpoints": ["KVS.Get"]}),
            whole.clone(),
        ] {
            assert_eq!(show_whole(&entry(&config).unwrap())["config"], whole);
        }
    }

    #[test]
    fn rate_limit_entry_applies_only_if_its_priority_field_is_true() {
        let limit = |config: Value| RateLimit::with_priority(&entry(&config).unwrap());
        assert_eq!(limit(json!({"ReadRate": 0})), None);
        assert_eq!(limit(json!({"ReadRate": 0, "Priority": false})), None);
        let expected = RateLimit {
            read_rate: Some(0.0),
            write_rate: None,
            excluded: vec!["KVS.Get".to_owned()],
        };
        let config = json!({"ReadRate": 0, "Priority": true, "ExcludeEndpoints": ["KVS.Get"]});
        assert_eq!(limit(config), Some(expected));
    }

    #[test]
    fn invalid_entries_are_refused() {
        let refused = entry(&json!({"WriteRate": -1})).unwrap_err().to_string();
        assert!(
            refused.starts_with("Config.WriteRate cannot be negative"),
            "{refused}"
        );
        let raw = |name: &str| json!({"Kind": KIND, "Name": name});
        for (name, wanted) in [
            (NAME, "Config is required"),
            ("other", "rate-limit Name must be \"global\""),
        ] {
            assert_eq!(read(raw(name)).unwrap_err().to_string(), wanted);
        }
    }
}
