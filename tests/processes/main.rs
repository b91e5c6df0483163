//! Integration tests with real agents and operators as processes on loopback, one module per subject.
//!
//! They are one program, because every further program would link the whole agent again. The tests mostly wait, so more of
//! them run at once than there are cores. `cargo test -p tests --test processes kv::` runs one module.

#[path = "acl/main.rs"]
mod acl;
mod auto_encrypt;
mod autopilot;
mod bad_input;
mod bootstrap;
mod bootstrap_expect;
mod bootstrap_without_data;
mod cli;
mod clone;
#[path = "connect/main.rs"]
mod connect;
mod copies;
mod data_dirs;
mod dns;
mod documented_tests;
mod federation;
mod foreign_cluster;
mod full_disk;
mod gossip_keys;
mod images;
mod ipv6;
mod kill9;
mod kv;
mod malformed_dns;
mod mesh;
mod migration;
mod mixed_versions;
mod node_replacement;
mod observability;
#[path = "operator_local/main.rs"]
mod operator_local;
mod overload;
mod packages;
mod protocol_versions;
mod raft_recovery;
mod request_limits;
mod rollback;
mod s3;
mod second_bootstrap;
mod service_manager;
mod services;
mod shortages;
mod snapshot_storage;
mod snapshots;
mod split_brain;
mod state_check;
mod tls;
mod txn;
#[path = "wire/main.rs"]
mod wire;
