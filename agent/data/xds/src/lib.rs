//! Builds Envoy's xDS resources from the cluster's state, and decides how to deliver them on a stream. Pure.
//!
//! [`Config::build`] turns the registration of a proxy and [`Facts`] into resources in Envoy's JSON form, and reports which facts
//! it needs. An [`Encoder`] turns the resources into protobuf. A [`Stream`] decides what to send, and when.
//!
//! May use the group `data` and those below it: `client`, `base`.

// Inputs.
pub mod admin_log;
mod facts;
mod instances;
mod registration;
mod values;

// Building resources: one module for each kind of proxy, and the parts that they share.
mod config;
mod fields;
mod parts;
mod proxies;
mod subsets;
mod warnings;

// Delivering resources to Envoy.
mod assignment;
pub mod discovery;
mod encode;
mod stream;

#[cfg(test)]
mod tests;

pub use agent_entries::model::ExposedPath;
pub use assignment::Assignment;
pub use config::{Agent, Built, Config, identity};
pub use encode::{Encoder, Error, Kind, Resource};
pub use facts::{Fact, Facts, Need};
pub use instances::{Instances, Selection, Source};
pub use parts::log_format::access_log_problem;
pub use proxies::conflicts::{sidecar_conflict, upstream_conflict};
pub use stream::{Rejection, Stream, TooManyNames};
pub use subsets::Subsets;
pub use warnings::entry_warnings;

/// The supported versions of Envoy, newest first. Nomad uses the first one as the tag of its Envoy image.
pub const ENVOY_VERSIONS: [&str; 5] = ["1.40.2", "1.39.3", "1.38.3", "1.37.0", "1.36.2"];
