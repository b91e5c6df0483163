//! A temporary single server that is restored from a snapshot and that only this process can use.
//!
//! Its API is a socket in a private directory. Its gossip and RPC ports are on the loopback address, and require a key and
//! a certificate that exist only in that directory.

use std::fs::{self, DirBuilder};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::Error;
use agent_client::{Client, api};
use agent_config::Machine;
use agent_env::{OsRandom, Random as _};
use agent_types::GossipKey;

/// Maximum number of attempts to start the server. Another process may take a chosen port before the server binds it.
const STARTS_MAX: usize = 3;

/// Timeouts for the server to become the leader, and for restoring the snapshot.
const START_TIME_MAX: Duration = Duration::from_secs(60);
const RESTORE_TIME_MAX: Duration = Duration::from_secs(600);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

const CONFIG: &str = "config.json";

/// The running server. Dropping it ends the process and deletes its files.
pub(crate) struct Scratch {
    process: Child,
    directory: PrivateDirectory,
    client: Client,
}

/// A directory with mode 0700, deleted on drop.
struct PrivateDirectory(PathBuf);

impl Scratch {
    /// Starts a server and restores `archive`. ACLs are enabled if there is a token.
    pub(crate) async fn start(
        archive: Bytes,
        datacenter: &str,
        management_token: Option<&str>,
    ) -> Result<Self, Error> {
        let mut started = Self::start_empty(datacenter, management_token).await;
        for _ in 1..STARTS_MAX {
            if started.is_err() {
                started = Self::start_empty(datacenter, management_token).await;
            }
        }
        let mut scratch = started.map_err(Error::because(
            "Cannot start a temporary server (TMPDIR selects its directory)",
        ))?;

        let client = scratch.client.with_timeout(RESTORE_TIME_MAX);
        let restored = client.execute(&api::snapshot::restore(archive)).await;
        restored.map_err(Error::because(
            "Cannot restore the snapshot into a temporary server",
        ))?;

        // Wait again, because the leader has to add the management token if the snapshot lacks it.
        let ready = scratch.wait_until_ready().await;
        ready.map_err(Error::because("The temporary server does not respond"))?;
        Ok(scratch)
    }

    /// A client that sends the management token.
    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    async fn start_empty(datacenter: &str, token: Option<&str>) -> io::Result<Self> {
        let directory = PrivateDirectory::create()?;
        let path = directory.0.clone();
        let mut client = Client::new(&socket(&path)).map_err(io::Error::other)?;
        if let Some(token) = token {
            client = client.with_token(token).map_err(io::Error::other)?;
        }

        write_config(&path, datacenter, token)?;
        let process = Command::new(std::env::current_exe()?)
            .args(["agent", "-config-file"])
            .arg(path.join(CONFIG))
            .env_clear()
            // This variable makes the server exit and delete the directory when its standard input is closed.
            .env("AGENT_SCRATCH_DIRECTORY", &path)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            // Start the server in its own process group, so that it survives a SIGKILL to this group and can still delete its
            // files.
            .process_group(0)
            .spawn()?;

        let mut scratch = Self {
            process,
            directory,
            client,
        };
        scratch.wait_until_ready().await?;
        fs::remove_file(scratch.directory.0.join(CONFIG))?;
        Ok(scratch)
    }

    /// Waits until the server is the leader, accepts the token, and has registered itself in the catalog.
    async fn wait_until_ready(&mut self) -> io::Result<()> {
        let deadline = Instant::now() + START_TIME_MAX;
        while Instant::now() < deadline {
            if let Some(status) = self.process.try_wait()? {
                let reason = self.process.stderr.take().map(io::read_to_string);
                let reason = reason.transpose()?.unwrap_or_default();
                return Err(io::Error::other(format!("{status} {}", reason.trim())));
            }
            let nodes = self.client.send(&api::catalog::nodes()).await;
            if nodes.is_ok_and(|nodes| !nodes.is_empty()) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl PrivateDirectory {
    fn create() -> io::Result<Self> {
        // The name is short, because the path of a socket is limited to 107 bytes.
        let name = format!("takeover-{:x}", OsRandom.next_u64());
        let path = std::path::absolute(Machine::detect().temporary_dir.with_file_name(name))?;
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }
}

impl Drop for PrivateDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn socket(directory: &Path) -> String {
    format!("unix://{}/http", directory.display())
}

fn write_config(directory: &Path, datacenter: &str, token: Option<&str>) -> io::Result<()> {
    let node = format!("scratch-{}", OsRandom.uuid());
    let own = rcgen::generate_simple_self_signed([node.clone()]).map_err(io::Error::other)?;
    let certificate = format!("{}/own.pem", directory.display());
    let key = format!("{}/own.key", directory.display());
    fs::write(&certificate, own.cert.pem())?;
    fs::write(&key, own.signing_key.serialize_pem())?;

    let rpc = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let gossip = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let config = json!({
        "server": true,
        "bootstrap": true,
        "node_name": node,
        "datacenter": datacenter,
        "data_dir": directory.to_string_lossy(),
        "log_level": "error",
        "bind_addr": Ipv4Addr::LOCALHOST,
        "addresses": {"http": socket(directory)},
        "ports": {
            "server": rpc.local_addr()?.port(),
            "serf_lan": gossip.local_addr()?.port(),
            "serf_wan": -1, "dns": -1, "grpc": -1, "grpc_tls": -1,
        },
        "encrypt": GossipKey::random(|| OsRandom.next_u64()).to_string(),
        "tls": {"internal_rpc": {
            "verify_incoming": true, "ca_file": certificate, "cert_file": certificate, "key_file": key,
        }},
        "acl": {
            "enabled": token.is_some(),
            "default_policy": token.map_or("allow", |_| "deny"),
            "tokens": {"initial_management": token.unwrap_or_default()},
        },
        "connect": {"enabled": true},
        "limits": {"state_quota": "warn"},
    });
    fs::write(directory.join(CONFIG), config.to_string())
}
