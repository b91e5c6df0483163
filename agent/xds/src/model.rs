//! Registrations, config entries and discovery chains as structs, with the fields that proxies apply.
//!
//! They are stored as Consul's JSON. Nothing else in this crate looks up one of their fields by its name, apart from the
//! table in `warnings.rs`.

mod chain;
mod gateways;
mod intentions;
mod mesh;
mod proxy;
mod read;
mod routing;

pub use chain::Chain;
pub(crate) use chain::{Node, RouteStep, Target};
pub(crate) use gateways::*;
pub use intentions::ServiceIntentions;
pub(crate) use intentions::{Action, Jwt, Permission, Source};
pub(crate) use mesh::*;
pub use proxy::ExposedPath;
pub(crate) use proxy::*;
pub(crate) use read::Read;
pub(crate) use routing::*;

/// A kind of config entry.
pub(crate) trait Entry: Read {
    const KIND: &'static str;
}
