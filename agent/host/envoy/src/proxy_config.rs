//! Typed access to `Proxy.Config`, which the agent stores as opaque JSON. Pure.

use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

use crate::host_port;

/// The `Config` object of a proxy. Errors name the key, and say what is expected.
#[derive(Debug, Clone, Copy)]
pub struct ProxyConfig<'a>(pub &'a Value);

/// A key of `Proxy.Config` whose value cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("Invalid {key} in Proxy.Config of the proxy or in proxy-defaults: {problem}")]
pub struct InvalidKey {
    key: String,
    problem: Problem,
}

/// Why the value of a key cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error("expected a string")]
    NotString,
    #[error("expected a list of strings")]
    NotStrings,
    #[error("expected a port, got {0}")]
    NotPort(Box<Value>),
    #[error("expected IP:PORT, got {0:?}")]
    NotBindAddress(String),
    #[error("invalid JSON: {0}")]
    NotJson(serde_json::Error),
    #[error("expected JSON objects, without brackets around them")]
    NotObjects,
    #[error("expected one JSON object")]
    SeveralObjects,
    /// The value is not a valid sink URL. The error holds the URL before expansion, because an environment variable may contain a
    /// secret.
    #[error("{0:?} must be or expand to udp://IP:PORT or unix://PATH")]
    NotSinkUrl(String),
    #[error("expected NAME or NAME=VALUE, got {0:?}")]
    NotStatsTag(String),
    #[error("expected a duration of at least 1ms and less than 5m, got {0:?}")]
    NotFlushInterval(String),
    #[error("{{{{ is not closed")]
    UnclosedAction,
    #[error(
        "{{{{ {0} }}}} is not supported; use only fields of Consul's template, such as {{{{ .ProxyID }}}}, without conditions, loops or functions"
    )]
    UnsupportedAction(String),
    #[error("the result is not valid JSON: {0}")]
    RenderedNotJson(serde_json::Error),
}

impl<'a> ProxyConfig<'a> {
    /// A string; `None` if it is missing or empty.
    pub(crate) fn text(self, key: &str) -> Result<Option<&'a str>, InvalidKey> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(invalid(key, Problem::NotString)),
        }
    }

    /// A list of strings. A single string is a list of one.
    pub(crate) fn texts(self, key: &str) -> Result<Vec<&'a str>, InvalidKey> {
        let items = match self.get(key) {
            None => &[],
            Some(Value::Array(items)) => items.as_slice(),
            Some(single) => std::slice::from_ref(single),
        };
        let texts: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
        texts.ok_or_else(|| invalid(key, Problem::NotStrings))
    }

    /// A port, as a number or a string; `None` if it is missing or 0.
    pub fn port(self, key: &str) -> Result<Option<u16>, InvalidKey> {
        let Some(value) = self.get(key) else {
            return Ok(None);
        };
        match value.to_string().trim_matches('"').parse() {
            Ok(port) => Ok(Some(port).filter(|port| *port != 0)),
            Err(_) => Err(invalid(key, Problem::NotPort(Box::new(value.clone())))),
        }
    }

    /// An address to listen on. An empty host means all interfaces.
    pub fn bind_address(self, key: &str) -> Result<Option<SocketAddr>, InvalidKey> {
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
        let expected = || invalid(key, Problem::NotBindAddress(text.to_owned()));
        address.map(Some).ok_or_else(expected)
    }

    /// JSON objects in a string, separated by commas.
    pub(crate) fn objects(self, key: &str) -> Result<Vec<Value>, InvalidKey> {
        let text = self.text(key)?.unwrap_or_default();
        let objects: Vec<Value> = serde_json::from_str(&format!("[{text}]"))
            .map_err(|error| invalid(key, Problem::NotJson(error)))?;
        if objects.iter().all(Value::is_object) {
            Ok(objects)
        } else {
            Err(invalid(key, Problem::NotObjects))
        }
    }

    /// One JSON object in a string.
    pub(crate) fn object(self, key: &str) -> Result<Option<Value>, InvalidKey> {
        let mut objects = self.objects(key)?;
        match objects.len() {
            0 | 1 => Ok(objects.pop()),
            _ => Err(invalid(key, Problem::SeveralObjects)),
        }
    }

    /// The value of a key, which is case-insensitive as in Consul. `None` if the value is null or an empty string.
    pub(crate) fn get(self, key: &str) -> Option<&'a Value> {
        let fields = self.0.as_object()?;
        let similar = || fields.iter().find(|(k, _)| k.eq_ignore_ascii_case(key));
        let value = fields.get(key).or_else(|| Some(similar()?.1))?;
        (!value.is_null() && value != "").then_some(value)
    }
}

/// The error for a key with an invalid value.
pub(crate) fn invalid(key: &str, problem: Problem) -> InvalidKey {
    let key = key.to_owned();
    InvalidKey { key, problem }
}
