//! Tests of the user-facing interfaces and their limits: HTTP, DNS and the command line.

mod agent_cache;
mod bad_input;
mod cli;
mod connect;
mod cut_off_server;
mod exec;
mod federation;
pub(crate) mod grpc;
mod huge_files;
mod ipv6;
mod key_metrics;
mod large_catalog;
mod locks;
mod malformed_dns;
mod mesh;
mod overload;
mod request_limits;
mod watches;
