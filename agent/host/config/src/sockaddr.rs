//! Address templates, such as `{{ GetPrivateIP }}` or `{{ GetInterfaceIP "eth0" }}`. They support the functions of `go-sockaddr`,
//! the Go module that Consul uses. Pure, except for [`Network::detect`].
//!
//! The syntax is that of Go's `text/template`: `syntax.rs` parses a template, `evaluate.rs` evaluates it, and `functions.rs` has
//! the functions that templates can call.

mod attributes;
mod detect;
mod error;
mod evaluate;
mod filter;
mod functions;
mod prefix;
mod syntax;
#[cfg(test)]
mod tests;

pub use error::Error;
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
