//! The fields of all kinds of config entries, in the order and spelling of Consul's JSON.
//!
//! A field is declared only here. Its attribute says when it is written:
//!
//! | `skip_serializing_if` | an empty value is |
//! | --- | --- |
//! | none | stored, and part of responses |
//! | `is_left_out` | not stored, but part of responses |
//! | `is_default` | neither |
//!
//! Servers compare stored entries byte by byte, so a change of order or of an attribute makes an equal entry count as changed.

#![expect(missing_docs, reason = "the fields are those of Consul's reference")]

mod api_gateway;
mod defaults;
mod durations;
mod gateways;
mod intentions;
mod jwt;
mod limits;
mod mesh;
mod presence;
mod resolver;
mod router;
mod routes;
mod values;

pub use api_gateway::*;
pub use defaults::*;
pub use durations::{Nanos, Timeout};
pub use gateways::*;
pub use intentions::*;
pub use jwt::*;
pub use limits::*;
pub use mesh::*;
pub use resolver::*;
pub use router::*;
pub use routes::*;
pub use values::{Block, BlockFields, Float, List, Map, Timestamp};

use crate::lenient::optional;
pub(crate) use durations::as_text;
use presence::is_left_out;
pub(crate) use presence::{as_response, is_default};
pub(crate) use values::blocks;
