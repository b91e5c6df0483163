//! The handlers of the API: one module for each family of endpoints, which begins with their rows.

use crate::endpoint::Endpoint;

pub(super) mod acl;
mod agent;
mod autopilot;
mod catalog;
mod config;
mod connect;
mod coordinate;
mod event;
mod health;
mod history;
pub(super) mod host;
mod intentions;
mod keyring;
mod kv;
mod kv_pages;
mod local;
mod mesh;
mod query;
mod raft;
mod session;
mod snapshot;
mod status;
mod tokens;
mod txn;
pub(super) mod ui;
mod unsupported;
mod usage;

/// The rows of all endpoints. The router tries them in this order, so the most frequent come first.
pub(super) static FAMILIES: &[&[Endpoint]] = &[
    kv::ENDPOINTS,
    health::ENDPOINTS,
    catalog::ENDPOINTS,
    session::ENDPOINTS,
    agent::ENDPOINTS,
    query::ENDPOINTS,
    coordinate::ENDPOINTS,
    config::ENDPOINTS,
    intentions::ENDPOINTS,
    mesh::ENDPOINTS,
    connect::ENDPOINTS,
    event::ENDPOINTS,
    snapshot::ENDPOINTS,
    txn::ENDPOINTS,
    local::ENDPOINTS,
    status::ENDPOINTS,
    autopilot::ENDPOINTS,
    raft::ENDPOINTS,
    usage::ENDPOINTS,
    keyring::ENDPOINTS,
    unsupported::ENDPOINTS,
    ui::ENDPOINTS,
    ui::services::ENDPOINTS,
    ui::topology::ENDPOINTS,
    ui::cluster::ENDPOINTS,
    ui::syntax::ENDPOINTS,
    acl::login::ENDPOINTS,
    acl::replication::ENDPOINTS,
    acl::tokens::ENDPOINTS,
    acl::policies::ENDPOINTS,
    acl::roles::ENDPOINTS,
    acl::auth_methods::ENDPOINTS,
    acl::templates::ENDPOINTS,
    tokens::ENDPOINTS,
    history::ENDPOINTS,
];
