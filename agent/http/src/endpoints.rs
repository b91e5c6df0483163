//! The handlers of the API: one module for each group of routes.

pub(super) mod acl;
pub(super) mod agent;
pub(super) mod autopilot;
pub(super) mod catalog;
pub(super) mod config;
pub(super) mod connect;
pub(super) mod coordinate;
pub(super) mod event;
pub(super) mod health;
pub(super) mod history;
pub(super) mod host;
pub(super) mod intentions;
pub(super) mod keyring;
pub(super) mod kv;
mod kv_pages;
pub(super) mod local;
pub(super) mod mesh;
pub(super) mod query;
pub(super) mod raft;
pub(super) mod session;
pub(super) mod snapshot;
pub(super) mod status;
pub(super) mod tokens;
pub(super) mod txn;
pub(super) mod ui;
pub(super) mod unsupported;
pub(super) mod usage;
