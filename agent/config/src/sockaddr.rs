//! Templates for addresses, such as `{{ GetPrivateIP }}` or `{{ GetInterfaceIP "eth0" }}`, with the functions of the Go
//! module `go-sockaddr`, which Consul uses for them. Pure, except for [`Network::detect`].
//!
//! The syntax is that of Go's `text/template`: `syntax.rs` parses a template, `evaluate.rs` evaluates it, and `functions.rs` has
//! the functions that templates can call.

use std::fmt;

mod attributes;
mod detect;
mod evaluate;
mod filter;
mod functions;
mod prefix;
mod syntax;
#[cfg(test)]
mod tests;

pub use prefix::Prefix;

/// The network interfaces of a machine, on which the results of templates depend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// All addresses of all interfaces, in the order in which the system lists them.
    pub addresses: Vec<InterfaceAddress>,
    /// Name of the interface with the default route.
    pub default_interface: Option<String>,
    /// The error, if the interfaces could not be listed.
    pub problem: Option<String>,
}

/// One address of an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// Name of the interface.
    pub interface: String,
    /// The interface's Linux flags (`IFF_*`).
    pub flags: u32,
    /// The address with the length of its network's prefix.
    pub address: Prefix,
}

/// An error in a template, with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// Column of the error, counted in characters from 1.
    column: usize,
    message: String,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "column {}: {}", self.column, self.message)
    }
}

impl std::error::Error for Error {}

/// Whether a string is a template. Any other string is used literally.
pub fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// Evaluates a template against the interfaces in `network`.
///
/// # Errors
/// The first syntax or evaluation error in the template.
pub fn expand(template: &str, network: &Network) -> Result<String, Error> {
    let nodes = syntax::parse(template).map_err(|error| error.in_text(template))?;
    evaluate::run(&nodes, network).map_err(|error| error.in_text(template))
}

/// An error at a byte offset in the template.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Mistake {
    at: usize,
    message: String,
}

impl Mistake {
    fn new(at: usize, message: impl Into<String>) -> Self {
        Self {
            at,
            message: message.into(),
        }
    }

    fn in_text(self, template: &str) -> Error {
        let before = template.char_indices().take_while(|(at, _)| *at < self.at);
        Error {
            column: before.count() + 1,
            message: self.message,
        }
    }
}
