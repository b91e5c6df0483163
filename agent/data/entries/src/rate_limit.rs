//! The `rate-limit` config entry, which limits the requests that every server answers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use uuid::Uuid;

use crate::ValidationError;
use crate::model::{ClientLimit, Float, GlobalRateLimit};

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
    pub fn with_priority(entry: &GlobalRateLimit) -> Option<Self> {
        let config = &*entry.config;
        config.priority.then(|| Self {
            read_rate: config.read_rate.as_ref().map(Float::get),
            write_rate: config.write_rate.as_ref().map(Float::get),
            excluded: config.exclude_endpoints.to_vec(),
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
pub fn client_rates(entry: &GlobalRateLimit) -> BTreeMap<LimitedClient, f64> {
    let clients = entry.config.clients.iter();
    clients
        .filter_map(|client| client_rate(client).ok())
        .collect()
}

fn client_rate(client: &ClientLimit) -> Result<(LimitedClient, f64), &'static str> {
    let who = match (&*client.accessor_id, &*client.address) {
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
    let rate = client
        .rate
        .as_ref()
        .map(Float::get)
        .filter(|rate| *rate >= 0.0);
    Ok((
        who?,
        rate.ok_or("needs a Rate of at least 0, in requests per second")?,
    ))
}

/// Validates an entry.
pub(crate) fn check(entry: &GlobalRateLimit) -> Result<(), ValidationError> {
    let config = entry.config.get().ok_or(ValidationError::ConfigRequired)?;
    for (index, client) in config.clients.iter().enumerate() {
        client_rate(client)
            .map_err(|reason| ValidationError::InvalidClientRate { index, reason })?;
    }
    for (field, rate) in [
        ("ReadRate", &config.read_rate),
        ("WriteRate", &config.write_rate),
    ] {
        if rate.as_ref().is_some_and(|rate| rate.get() < 0.0) {
            return Err(ValidationError::NegativeRate { field });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{ConfigEntry, Error, read};

    fn entry(config: &Value) -> Result<ConfigEntry, Error> {
        let raw = json!({"Kind": "rate-limit", "Name": NAME, "Config": config});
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
            assert_eq!(json!(entry(&config).unwrap().response())["config"], whole);
        }
    }

    #[test]
    fn rate_limit_entry_applies_only_if_its_priority_field_is_true() {
        let limit =
            |config: Value| RateLimit::with_priority(entry(&config).unwrap().get().unwrap());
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
        let raw = |name: &str| json!({"Kind": "rate-limit", "Name": name});
        for (name, wanted) in [
            (NAME, "Config is required"),
            ("other", "rate-limit Name must be \"global\""),
        ] {
            assert_eq!(read(raw(name)).unwrap_err().to_string(), wanted);
        }
    }
}
