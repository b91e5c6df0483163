//! Parts of Envoy's configuration that several kinds of proxies use, in Envoy's JSON form. A null is a field that is not set.

pub(crate) mod chain;
pub(crate) mod cluster;
pub(crate) mod custom;
pub(crate) mod inbound;
pub(crate) mod limits;
pub(crate) mod listener;
pub(crate) mod log_format;
pub(crate) mod mistakes;
mod patterns;
pub(crate) mod rbac;
pub(crate) mod route;
pub(crate) mod tls;
pub(crate) mod tls_settings;
pub(crate) mod upstream;

use std::net::IpAddr;

use serde_json::{Value, json};

use crate::config::Builder;
use crate::encode::TYPE_PREFIX;
use crate::fields::{extend, seconds};

/// The protocol of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Tcp,
    Http,
    Http2,
    Grpc,
}

impl Protocol {
    /// Unknown protocols are carried as TCP.
    pub(crate) fn parse(name: &str) -> Self {
        match name.to_lowercase().as_str() {
            "http" => Self::Http,
            "http2" => Self::Http2,
            "grpc" => Self::Grpc,
            _ => Self::Tcp,
        }
    }

    pub(crate) fn is_http(self) -> bool {
        self != Self::Tcp
    }

    pub(crate) fn is_http2(self) -> bool {
        matches!(self, Self::Http2 | Self::Grpc)
    }
}

/// A `google.protobuf.Any` with a message of the package `envoy.extensions`.
pub(crate) fn typed(message: &str, fields: Value) -> Value {
    let mut any = json!({"@type": format!("{TYPE_PREFIX}envoy.extensions.{message}")});
    extend(&mut any, fields);
    any
}

/// A filter, transport socket or other extension of Envoy.
pub(crate) fn extension(name: &str, message: &str, fields: Value) -> Value {
    let mut extension = json!({"name": name});
    extension["typed_config"] = typed(message, fields);
    extension
}

pub(crate) fn socket_address(host: &str, port: u32) -> Value {
    json!({"socket_address": {"address": host, "port_value": port}})
}

/// A CIDR range that contains only this address.
pub(crate) fn single_address(ip: IpAddr) -> Value {
    json!({"address_prefix": ip, "prefix_len": if ip.is_ipv4() { 32 } else { 128 }})
}

impl Builder<'_> {
    /// The config source that tells Envoy to fetch a resource from this stream.
    fn source(&self) -> Value {
        let timeout = self.settings().xds_fetch_timeout_ms.map(seconds);
        json!({"ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": timeout})
    }

    /// The config source for routes. It has no fetch timeout unless one is configured. After a timeout, Envoy would replace a
    /// working listener with one that has no routes and responds with 404.
    fn source_of_routes(&self) -> Value {
        let mut source = self.source();
        if source["initial_fetch_timeout"].is_null() {
            source["initial_fetch_timeout"] = "0s".into();
        }
        source
    }
}
