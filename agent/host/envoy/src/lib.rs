//! Runs an Envoy proxy on a host: its bootstrap configuration, its process, the iptables rules of a transparent proxy, and the
//! analysis of a running Envoy.
//!
//! The configuration that Envoy receives later over xDS is in `agent-xds`. Nothing here parses flags or prints.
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
