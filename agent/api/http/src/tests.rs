//! Tests of the API through HTTP, against real nodes in the test's process. See `tests/test_server.rs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::FutureExt as _;
use futures::stream::{BoxStream, StreamExt as _};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{Build, Parts, Process, Server, Settings};
use agent_config::testing::load_text;
use agent_state::{Command, Feature, Outcome, Query, SERF_HEALTH, Stamped, Store};
use agent_test_cluster::{HANG, settle, until};

mod acl;
mod agent;
mod autopilot;
mod catalog;
mod config;
mod connect;
mod connections;
mod coordinate;
mod datacenters;
mod event;
mod http_config;
mod indexes;
mod intentions;
mod key_slashes;
mod kv;
mod local;
mod malformed;
mod memory;
mod mesh;
mod pages;
mod parameters;
mod permissions;
mod query;
mod requests;
mod sessions;
mod snapshot;
mod test_response;
mod test_server;
mod topology;
mod txn;
mod ui;
mod unchanged;
mod unsupported;

use test_response::TestResponse;
use test_server::TestServer;

const SECOND: Duration = Duration::from_secs(1);

const BUILD: Build = Build {
    version: "1.19.0",
    revision: "abc",
    date: "2026-11-23T00:00:00Z",
};

/// The default settings of the server `a`, for tests of pure functions.
pub(super) fn settings() -> Settings {
    let text =
        r#"{"node_name": "a", "server": true, "bind_addr": "127.0.0.1", "data_dir": "/data"}"#;
    let config = load_text("test.json", text).unwrap().config;
    Settings::new(&config, Uuid::from_u128(1), BUILD)
}

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}
