//! Tests of forming a cluster and preventing split brain: manually, with `-bootstrap-expect`, and with `operator local`.

mod autopilot;
mod clone;
mod copies;
mod expect;
mod foreign_cluster;
mod joining_server;
mod manual;
mod node_replacement;
mod operator_local;
mod second_bootstrap;
mod split_brain;
mod stop;
mod transfer;
mod without_data;
