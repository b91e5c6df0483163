//! The main path of each feature, on real agents and operators as processes on loopback. `cargo test` runs these tests, so they
//! are few and quick. The other cases are in `tests/processes`.

mod audit;
mod bootstrap_expect;
mod cloud_join;
mod defaults;
mod dns;
mod entry_point;
mod failover;
mod gossip_keys;
mod kill9;
mod kv;
mod manual_bootstrap;
mod observability;
mod operator_local;
mod second_bootstrap;
mod service_manager;
mod services;
mod statsd;
mod txn;
