//! Tests of forming a cluster and preventing split brain: manually, with `-bootstrap-expect`, and with `operator local`.

mod autopilot;
mod clone;
mod copies;
mod foreign_cluster;
mod joining_server;
mod node_replacement;
mod operator_local;
mod split_brain;
mod stop;
mod transfer;
mod without_data;
