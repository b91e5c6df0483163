//! Real Envoys, the agents that configure them, and applications on both ends.

mod api;
mod backend;
mod client;
mod mesh;
mod sds;

use std::net::SocketAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;
use tokio::runtime::Runtime;

pub use api::Api;
pub use backend::Backend;
pub use client::{Client, ClientSession};
pub use mesh::{Instance, Mesh, merge};
pub use sds::SdsServer;

use crate::http::Http;
use crate::process::Process;
use crate::wait::eventually;

/// Runs backends and clients.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).enable_all().build();
    runtime.expect("threads can be started")
});

/// Path of the Envoy binary, which is downloaded if necessary. The version is `$ENVOY`, or the newest supported one.
///
/// # Panics
/// If the download fails.
pub fn envoy_binary() -> PathBuf {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| {
        let version = std::env::var("ENVOY")
            .ok()
            .filter(|version| !version.is_empty());
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/mesh/install-envoy");
        let output = Command::new(script)
            .arg(version.as_deref().unwrap_or(agent_xds::ENVOY_VERSIONS[0]))
            .output();
        let output = output.expect("the script runs");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "cannot install Envoy: {errors}");
        String::from_utf8_lossy(&output.stdout).trim().into()
    });
    PATH.clone()
}

/// The Consul binary from `$CONSUL`. If set, a [`Mesh`] runs it instead of the agent.
pub fn consul_binary() -> Option<PathBuf> {
    let path = std::env::var_os("CONSUL").filter(|path| !path.is_empty());
    path.map(PathBuf::from)
}

/// A running Envoy. It dereferences to its [`Process`].
///
/// Dropping it fails the test if Envoy has exited, rejected a resource or logged a deprecation.
pub struct Envoy {
    /// Client for Envoy's admin interface.
    pub admin: Http,
    name: String,
    process: Process,
    may_reject: bool,
}

impl Envoy {
    /// Envoy arguments that limit its resource use and log volume.
    const ARGUMENTS: [&str; 6] = [
        "--concurrency",
        "1",
        "--log-level",
        "warn",
        "--file-flush-interval-msec",
        "50",
    ];

    /// Starts a command that runs Envoy, directly or through `exec`, with the admin interface at `admin`.
    pub fn start(name: &str, admin: SocketAddr, mut command: Command) -> Self {
        // `connect envoy` adds this flag itself, and Envoy rejects a duplicate.
        if !command.get_args().any(|argument| argument == "--") {
            command.arg("--disable-hot-restart");
        }
        command.args(Self::ARGUMENTS);
        let name = format!("Envoy {name}");
        Self {
            admin: Http { address: admin },
            process: Process::start(&name, command),
            name,
            may_reject: false,
        }
    }

    /// Allows Envoy to reject resources, for tests of rejected configuration.
    pub fn allow_rejections(&mut self) {
        self.may_reject = true;
    }

    /// Waits until Envoy has received its initial configuration and is listening.
    #[track_caller]
    pub fn wait_until_ready(&self) {
        eventually(&format!("{} is ready", self.name), || {
            assert!(self.is_running(), "{} has exited", self.name);
            let reply = self.admin.get("/ready").map_err(|e| e.to_string())?;
            (reply.status == 200).then_some(()).ok_or(reply.text())
        });
    }

    /// The sum of the counters and gauges whose names match a regular expression.
    #[track_caller]
    pub fn stat(&self, pattern: &str) -> u64 {
        let pattern: String = url::form_urlencoded::byte_serialize(pattern.as_bytes()).collect();
        let stats = self.admin_text(&format!("/stats?filter={pattern}"));
        let values = stats.lines().filter_map(|line| line.rsplit_once(": "));
        values.filter_map(|(_, n)| n.parse::<u64>().ok()).sum()
    }

    /// The JSON of a page of the admin interface, such as `/certs`.
    #[track_caller]
    pub fn admin_json(&self, path: &str) -> Value {
        serde_json::from_str(&self.admin_text(path)).expect("JSON")
    }

    /// A page of the admin interface, such as `/clusters`.
    #[track_caller]
    pub fn admin_text(&self, path: &str) -> String {
        eventually(&format!("{} answers {path}", self.name), || {
            assert!(self.is_running(), "{} has exited", self.name);
            self.admin.get(path).map(|reply| reply.text())
        })
    }

    /// Sends a signal to Envoy.
    pub fn signal(&self, signal: rustix::process::Signal) {
        self.process.signal(signal);
    }
}

impl Deref for Envoy {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl Drop for Envoy {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let rejected = self.stat("update_rejected$");
        assert!(
            self.may_reject || rejected == 0,
            "{} has rejected resources",
            self.name
        );
        // Consul 1.16 predates these Envoy versions, so deprecations are allowed with Consul.
        let deprecations = self.count("deprecated") + self.count("Deprecated");
        assert!(
            deprecations == 0 || consul_binary().is_some(),
            "{} has logged a deprecation",
            self.name
        );
    }
}
