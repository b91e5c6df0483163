//! Test harness: starts real agents and operators on loopback addresses, reads their output and calls their APIs.
//!
//! All functions block and use threads, so that a test reads from top to bottom like the manual that it checks. The
//! harness has its own HTTP client: with the agent's client, a bug there could hide a bug in the server.

mod address;
mod agent;
mod application;
mod binary;
mod callers;
mod cluster;
mod dns;
mod envoy;
mod http;
mod kube;
mod large_catalog;
mod load;
pub mod local_cluster;
mod own_network;
mod process;
mod raft_rules;
mod random_entries;
mod registers;
mod slow_disk;
mod small_disk;
mod tier;
mod wait;

pub use address::AddressBlock;
pub use agent::{Agent, Output, copy_data, run};
pub use application::{Application, FailedRequest, LoadBalancer};
pub use binary::{LAST_RELEASE, binary, released_agent};
pub use callers::{Caller, Calls};
pub use cluster::{Cluster, SERVERS};
pub use dns::{resolve, resolve_at};
pub use envoy::{
    Api, Backend, Client, ClientSession, Envoy, Instance, Mesh, SdsServer, consul_binary,
    envoy_binary, merge,
};
pub use http::{Connection, Http, Reply};
pub use kube::{
    ApiError, Attempt, CRDS, Event, Invariants, KUBE_DEADLINE, Kube, KubeLoad, Options, Resource,
    TestEnv, Watch, Writers, cluster, find_condition, image, kubectl, longest_gap, outages,
    output_of, run_command, source_path, testbed, unexpected_failures, wait_for,
};
pub use large_catalog::LargeCatalog;
pub use load::{Load, WriteResults, write_until_accepted};
pub use own_network::{as_root, in_own_network, ip};
pub use process::{Line, Process, Signal};
pub use raft_rules::{RaftRules, Source, Violation};
pub use random_entries::{ENTRY_KINDS, random_entry};
pub use registers::{Op, PendingOp, Registers, checker_self_test};
pub use slow_disk::SlowDisk;
pub use small_disk::SmallDisk;
pub use wait::{DEADLINE, Random, eventually, holds, report_second_run, seed, watch_until};
