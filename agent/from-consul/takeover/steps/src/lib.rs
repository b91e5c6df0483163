//! The steps of `agent takeover`, which replace Consul in its own data directories, and return to it.
//! `docs/internals/takeover.md` has the protocol.
//!
//! A host goes through [`prepare()`], [`arm()`] and [`swap()`]; an armed client runs [`watch`] and swaps itself. [`cancel`] and
//! [`back()`] return to Consul. [`save`] and [`undo`] are for a swap by hand. Each step returns its closing message for the user.
//!
//! The steps control Consul's systemd unit, and coordinate through Consul's KV store. What the new agent does when it starts is in
//! `agent-takeover`.
//!
//! May use the group `from-consul` and those below it: `host`, `cluster`, `data`, `client`, `base`.

mod arm;
mod back;
mod board;
mod consul;
mod copy;
mod decide;
mod error;
mod fallback;
mod host;
mod invocation;
mod manual;
mod mirror;
mod prepare;
mod rehearsal;
mod scratch;
mod swap;
mod unit;

use std::time::Duration;

use agent_client::Client;
use agent_config::Options;
use agent_migrate::Tallies;
use agent_types::escape;
use error::{ensure, with_next};

pub use arm::{arm, watch};
pub use back::{back, cancel};
pub use error::Error;
pub use manual::{save, undo};
pub use prepare::prepare;
pub use swap::swap;
pub use unit::Unit;

/// Maximum number of hosts listed in a message.
const NAMES_MAX: usize = 20;

/// Parses the flags of a Consul agent as this agent would. The error is a message for the user.
pub type ParseFlags = fn(&[String]) -> Result<Options, String>;

/// The settings of a step that controls Consul's unit.
pub struct Step {
    /// HTTP client for the local agent, which may be Consul or this agent.
    pub client: Client,
    /// The token that `client` sends.
    pub token: Option<String>,
    /// Consul's systemd unit.
    pub unit: Unit,
    /// Timeout for each condition that the step waits for.
    pub wait: Duration,
    /// The parser for the flags in Consul's unit.
    pub parse_flags: ParseFlags,
    /// Whether to proceed although clients are not armed, or seem to run Consul.
    pub ignores_clients: bool,
    /// Whether the user confirms that other datacenters do not write to this one.
    pub ignores_datacenters: bool,
    /// Whether to return to Consul although lost servers may have later writes.
    pub ignores_servers: bool,
    /// Whether to return to Consul without checking its configuration, the token, and its record of the swap.
    pub skips_checks: bool,
    /// Whether to swap without checking the host again, or to return without the objects that Consul refuses.
    pub is_forced: bool,
}

/// Receives what a step reports while it runs.
pub trait Observer {
    /// Reports a message for the user. It may contain text from a server.
    fn warn(&mut self, text: &str);
    /// Reports the result of copying the new cluster's writes to Consul.
    fn copied(&mut self, result: &Tallies);
}

/// The output of a step on a host that already runs this agent.
fn swapped(node: &str) -> String {
    format!("{node} is swapped.\nNext: run 'agent status'.")
}

fn names(hosts: &[String]) -> String {
    let (shown, rest) = hosts.split_at(hosts.len().min(NAMES_MAX));
    let shown = escape::lines(&shown.join(", ")).to_string();
    match rest.len() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
