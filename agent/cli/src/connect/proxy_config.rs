//! Typed access to `Proxy.Config`, which the agent stores as opaque JSON. Pure.

use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

use super::host_port;

/// The `Config` object of a proxy. Errors name the key, and say what is expected.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProxyConfig<'a>(pub(super) &'a Value);

impl<'a> ProxyConfig<'a> {
    /// A string; `None` if it is missing or empty.
    pub(super) fn text(self, key: &str) -> Result<Option<&'a str>, String> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(invalid(key, "expected a string")),
        }
    }

    /// A list of strings. A single string is a list of one.
    pub(super) fn texts(self, key: &str) -> Result<Vec<&'a str>, String> {
        let items = match self.get(key) {
            None => &[],
            Some(Value::Array(items)) => items.as_slice(),
            Some(single) => std::slice::from_ref(single),
        };
        let texts: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
        texts.ok_or_else(|| invalid(key, "expected a list of strings"))
    }

    /// A port, as a number or a string; `None` if it is missing or 0.
    pub(super) fn port(self, key: &str) -> Result<Option<u16>, String> {
        let Some(value) = self.get(key) else {
            return Ok(None);
        };
        match value.to_string().trim_matches('"').parse() {
            Ok(port) => Ok(Some(port).filter(|port| *port != 0)),
            Err(_) => Err(invalid(key, &format!("expected a port, got {value}"))),
        }
    }

    /// An address to listen on. An empty host means all interfaces.
    pub(super) fn bind_address(self, key: &str) -> Result<Option<SocketAddr>, String> {
        let Some(text) = self.text(key)? else {
            return Ok(None);
        };
        let address = host_port::split(text).and_then(|(host, port)| {
            let ip: IpAddr = match host {
                "" => [0, 0, 0, 0].into(),
                host => host.parse().ok()?,
            };
            Some(SocketAddr::new(ip, port))
        });
        let expected = || invalid(key, &format!("expected IP:PORT, got {text:?}"));
        address.map(Some).ok_or_else(expected)
    }

    /// JSON objects in a string, separated by commas.
    pub(super) fn objects(self, key: &str) -> Result<Vec<Value>, String> {
        let text = self.text(key)?.unwrap_or_default();
        let objects: Vec<Value> = serde_json::from_str(&format!("[{text}]"))
            .map_err(|error| invalid(key, &format!("invalid JSON: {error}")))?;
        if objects.iter().all(Value::is_object) {
            Ok(objects)
        } else {
            Err(invalid(
                key,
                "expected JSON objects, without brackets around them",
            ))
        }
    }

    /// One JSON object in a string.
    pub(super) fn object(self, key: &str) -> Result<Option<Value>, String> {
        let mut objects = self.objects(key)?;
        match objects.len() {
            0 | 1 => Ok(objects.pop()),
            _ => Err(invalid(key, "expected one JSON object")),
        }
    }

    /// The value of a key, which is case-insensitive as in Consul. `None` if the value is null or an empty string.
    pub(super) fn get(self, key: &str) -> Option<&'a Value> {
        let fields = self.0.as_object()?;
        let similar = || fields.iter().find(|(k, _)| k.eq_ignore_ascii_case(key));
        let value = fields.get(key).or_else(|| Some(similar()?.1))?;
        (!value.is_null() && value != "").then_some(value)
    }
}

/// The error message for a key with an invalid value.
pub(super) fn invalid(key: &str, why: &str) -> String {
    format!("Invalid {key} in Proxy.Config of the proxy or in proxy-defaults: {why}")
}
