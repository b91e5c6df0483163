//! Config entries: the central configuration of the service mesh, by kind and name. Pure.
//!
//! [`model`] declares the fields of each [`Kind`] once. [`read`] parses and validates a user's input, and returns a
//! [`ConfigEntry`]: the JSON that the log stores, which is parsed into the model on first use. An [`EntrySet`] holds the entries
//! of a cluster, and knows which of them refer to a name. The other modules derive their results from such a set.
//!
//! [`consistency`] and [`chain`] run while a command is applied. Servers of all releases must get the same results from them.
//!
//! May use the group `data` and those below it: `client`, `base`.

// The model.
mod field_paths;
mod kind;
pub mod lenient;
mod lookup;
pub mod model;
mod set;
mod stored;

// Reading one entry.
mod error;
mod input;
mod normalize;
mod stray_spaces;
mod validation;

// What entries mean together.
pub mod binding;
pub mod central_config;
pub mod chain;
pub mod consistency;
pub mod envoy_syntax;
pub mod exports;
pub mod gateways;
pub mod intentions;
pub mod name;
pub mod rate_limit;
pub mod source_limit;

#[cfg(test)]
mod tests;

pub use error::{Error, ParseError, UnknownKind};
pub use field_paths::field_paths;
pub use input::{check_kind, read, read_stored};
pub use kind::{Entry, Kind, OfKind};
pub use lenient::TypeMismatch;
pub use lookup::{EntryList, EntryLookup};
pub use set::{EntrySet, Relation};
pub use stored::{ConfigEntry, Json, Response};
pub use validation::error::ValidationError;
