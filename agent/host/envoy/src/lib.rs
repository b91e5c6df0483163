//! Runs an Envoy proxy on a host: its bootstrap configuration, its process, the iptables rules of a transparent proxy, and the
//! analysis of a running Envoy.
//!
//! The configuration that Envoy receives later over xDS is in `agent-xds`. This is a crate of its own so that it cannot
//! reach the flags or the output of a command.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

pub mod admin;
pub mod bootstrap;
pub mod host_port;
pub mod iptables;
pub mod process;
pub mod proxy_config;
pub mod redirection;
pub mod troubleshoot;
pub mod xds_discovery;
