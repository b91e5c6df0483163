//! Tests of the user-facing interfaces and their limits: HTTP, DNS and the command line.

mod agent_cache;
mod bad_input;
mod cli;
mod cloud_join;
mod connect;
mod cut_off_server;
mod dns;
mod exec;
mod failover;
mod federation;
pub(crate) mod grpc;
mod huge_files;
mod ipv6;
mod key_metrics;
mod kv;
mod large_catalog;
mod locks;
mod malformed_dns;
mod mesh;
mod observability;
mod overload;
mod request_limits;
mod service_manager;
mod services;
mod statsd;
mod txn;
mod watches;
