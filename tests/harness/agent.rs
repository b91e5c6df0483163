use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::binary::binary;
use crate::http::{Http, Reply};
use crate::process::{Process, Signal};
use crate::wait::eventually;

/// An agent of a test: its name, address and data directory, and its process while it runs.
///
/// It dereferences to its [`Process`], for `wait_for_line` and the other functions that read its log.
pub struct Agent {
    /// Node name.
    pub name: String,
    /// The address that all its ports bind to.
    pub ip: Ipv4Addr,
    /// Data directory.
    pub data: PathBuf,
    process: Option<Process>,
    /// The binary to run instead of this workspace's agent.
    program: Option<PathBuf>,
    /// Wrapper command that is put before the agent's command line. If empty, the agent is started directly.
    launcher: Vec<String>,
    /// Flags that are added at every start.
    common_flags: Vec<String>,
}

/// Exit code and output of a finished command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// Exit code; `None` if a signal ended it.
    pub code: Option<i32>,
    /// All of stdout.
    pub stdout: String,
    /// All of stderr.
    pub stderr: String,
}

impl Output {
    /// Stdout of a command that succeeded.
    ///
    /// # Panics
    /// If the command failed.
    #[track_caller]
    pub fn success(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.stdout
    }

    /// Stderr of a command that failed.
    ///
    /// # Panics
    /// If the command succeeded, printed no reason or panicked.
    #[track_caller]
    pub fn failure(self) -> String {
        assert!(matches!(self.code, Some(code) if code != 0), "{self:?}");
        assert!(
            !self.stderr.trim().is_empty(),
            "no reason on stderr: {self:?}"
        );
        assert!(!self.stderr.contains("panicked"), "{self:?}");
        self.stderr
    }
}

/// Copies a data directory like a disk snapshot, replacing any existing directory at `to`. A running agent must be frozen during
/// the copy.
///
/// # Panics
/// If the copy fails.
pub fn copy_data(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).expect("a directory of the test");
    }
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.expect("cp runs").success(), "cannot copy {from:?}");
}

/// Runs a binary of this workspace and waits for it to exit.
///
/// # Panics
/// When it cannot be started.
pub fn run<S: AsRef<OsStr>>(program: &str, arguments: &[S]) -> Output {
    let output = Command::new(binary(program))
        .args(arguments)
        .env_remove("CONSUL_HTTP_ADDR")
        .output()
        .unwrap_or_else(|e| panic!("cannot run {program}: {e}"));
    Output {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

impl Agent {
    /// An agent that is not started yet.
    pub fn new(name: &str, ip: Ipv4Addr, data: &Path) -> Self {
        Self {
            name: name.to_owned(),
            ip,
            data: data.to_owned(),
            process: None,
            program: None,
            launcher: Vec::new(),
            common_flags: Vec::new(),
        }
    }

    /// Adds these flags at every start from now on.
    pub fn set_common_flags(&mut self, flags: &[&str]) {
        self.common_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Uses this binary for later starts, such as the agent of an earlier release.
    pub fn set_program(&mut self, program: &Path) {
        self.program = Some(program.to_owned());
    }

    /// Uses a wrapper command for later starts. The wrapper must `exec` the agent, as `ip netns exec NAME` does.
    pub fn start_through(&mut self, launcher: &[&str]) {
        self.launcher = launcher.iter().map(|word| (*word).to_owned()).collect();
    }

    /// Starts the agent with its identity flags, followed by `flags`.
    ///
    /// # Panics
    /// When it runs already, or cannot be started.
    pub fn start(&mut self, flags: &[&str]) {
        assert!(self.process.is_none(), "{} is running already", self.name);
        let agent = self.program.clone().unwrap_or_else(|| binary("agent"));
        let mut command = match self.launcher.split_first() {
            None => Command::new(agent),
            Some((program, rest)) => {
                let mut command = Command::new(program);
                command.args(rest).arg(agent);
                command
            }
        };

        command
            .args(self.identity_flags())
            .args(&self.common_flags)
            .args(flags);
        self.process = Some(Process::start(&self.name, command));
    }

    /// The flags for node name, addresses and data directory.
    pub fn identity_flags(&self) -> Vec<String> {
        let ip = self.ip.to_string();
        [
            "-node",
            &self.name,
            "-bind",
            &ip,
            "-client",
            &ip,
            "-data-dir",
        ]
        .into_iter()
        .map(str::to_owned)
        .chain([self.data.display().to_string()])
        .collect()
    }

    /// Whether the agent was started and has not exited.
    pub fn is_running(&self) -> bool {
        self.process.as_ref().is_some_and(Process::is_running)
    }

    /// Kills the agent with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            process.kill();
        }
    }

    /// Sends SIGINT and waits for the exit. Returns exit code and log.
    ///
    /// # Panics
    /// If it is not running or does not exit.
    #[track_caller]
    pub fn interrupt(&mut self) -> (Option<i32>, Process) {
        self.signal(Signal::INT);
        self.wait_for_exit()
    }

    /// Runs `agent leave` and waits for the exit. Returns exit code and log.
    ///
    /// # Panics
    /// If it is not running or does not exit.
    #[track_caller]
    pub fn leave(&mut self) -> (Option<i32>, Process) {
        self.cli(&["leave"]).success();
        self.wait_for_exit()
    }

    /// Waits until the agent exits. Returns its exit code and log.
    ///
    /// # Panics
    /// If it is not running or does not exit.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> (Option<i32>, Process) {
        let mut process = self.process.take().expect("the agent is running");
        let status = process.wait();
        (status.code(), process)
    }

    /// Client for the agent's HTTP API.
    pub fn http(&self) -> Http {
        Http {
            address: SocketAddr::from((self.ip, 8500)),
        }
    }

    /// The server RPC address, in the format that `info` and `operator raft` print.
    pub fn server_address(&self) -> String {
        format!("{}:8300", self.ip)
    }

    /// Runs a sub-command against this agent: `agent VERB -http-addr=... REST`.
    pub fn cli(&self, arguments: &[&str]) -> Output {
        // The address follows the words of the sub-command (`kv get`, `operator raft list-peers`) and precedes its
        // flags.
        let words = match arguments {
            ["acl", "set-agent-token", ..] => 2,
            ["operator" | "connect" | "acl", ..] => 3,
            [
                "kv" | "catalog" | "config" | "intention" | "services" | "snapshot",
                ..,
            ] => 2,
            _ => 1,
        };

        let (verb, rest) = arguments.split_at(words.min(arguments.len()));
        let address = format!("-http-addr={}", self.http().address);
        run("agent", &[verb, &[address.as_str()], rest].concat())
    }

    /// Waits until the agent's HTTP API responds.
    ///
    /// # Panics
    /// If it does not answer.
    #[track_caller]
    pub fn wait_until_up(&self) {
        eventually(&format!("{} answers", self.name), || {
            self.http().get("/v1/agent/self").map(drop)
        });
    }

    /// Sends a GET and returns the JSON of the answer.
    ///
    /// # Panics
    /// If the request fails or the status is not 200.
    #[track_caller]
    pub fn json(&self, path: &str) -> Value {
        let reply = self.get(path);
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.json()
    }

    /// Sends a GET.
    ///
    /// # Panics
    /// When there is no answer.
    #[track_caller]
    pub fn get(&self, path: &str) -> Reply {
        self.http()
            .get(path)
            .unwrap_or_else(|e| panic!("{} {path}: {e}", self.name))
    }

    /// Sends a PUT, which must be answered with `true`.
    ///
    /// # Panics
    /// On any other response.
    #[track_caller]
    pub fn put(&self, path: &str, body: &str) {
        let reply = self
            .http()
            .put(path, body)
            .unwrap_or_else(|e| panic!("{} {path}: {e}", self.name));
        assert_eq!(
            (reply.status, reply.text().trim()),
            (200, "true"),
            "{} {path}",
            self.name
        );
    }

    /// Reads the value of a key in consistency mode `mode` (empty, `stale` or `consistent`). `None`: the key does not
    /// exist.
    ///
    /// # Panics
    /// For any other answer.
    #[track_caller]
    pub fn value(&self, key: &str, mode: &str) -> Option<String> {
        let reply = self.get(&format!("/v1/kv/{key}?raw&{mode}"));
        match reply.status {
            200 => Some(reply.text()),
            404 => None,
            other => panic!("{} {key}: {other} {}", self.name, reply.text()),
        }
    }

    /// Reads a value of `info`, for example `("raft", "num_peers")`.
    ///
    /// # Errors
    /// If the request fails or the response lacks the value.
    pub fn info(&self, block: &str, key: &str) -> Result<String, String> {
        let reply = self
            .http()
            .get("/v1/agent/self")
            .map_err(|e| e.to_string())?;
        if reply.status == 503 {
            return Err(reply.text());
        }
        reply.json()["Stats"][block][key]
            .as_str()
            .map(str::to_owned)
            .ok_or_else(|| format!("no {block}.{key} in {}", reply.text()))
    }

    /// The leader's server address as this agent knows it; empty if there is no leader.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn leader(&self) -> Result<String, String> {
        let reply = self
            .http()
            .get("/v1/status/leader")
            .map_err(|e| e.to_string())?;
        serde_json::from_slice(&reply.body).map_err(|_| reply.text())
    }

    /// Waits until the agent knows a leader, and returns the leader's server address.
    ///
    /// # Panics
    /// If there is no leader in time.
    #[track_caller]
    pub fn wait_for_leader(&self) -> String {
        eventually(&format!("{} knows a leader", self.name), || {
            self.leader().and_then(|leader| {
                if leader.is_empty() {
                    Err("no leader".to_owned())
                } else {
                    Ok(leader)
                }
            })
        })
    }

    /// Waits until a server that was started with `-bootstrap` and no data has stored that it belongs to its new cluster. It can
    /// lead a moment earlier, so a test that then kills the server and changes its files must wait for this.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn wait_until_formed(&self) {
        self.wait_for_line("consul: formed cluster");
        self.wait_for_leader();
    }

    /// Waits until the agent accepts an ACL token. A new leader creates the management token only after its election.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn wait_for_token(&self, secret: &str) {
        let path = format!("/v1/acl/token/self?token={secret}");
        eventually(&format!("{} accepts the token", self.name), || {
            let reply = self.http().get(&path).map_err(|e| e.to_string())?;
            (reply.status == 200).then_some(()).ok_or(reply.text())
        });
    }

    /// The agent's node ID.
    ///
    /// # Panics
    /// If it does not answer.
    #[track_caller]
    pub fn node_id(&self) -> String {
        let own = self.json("/v1/agent/self");
        let id = own["Config"]["NodeID"].as_str();
        id.expect("a node ID").to_owned()
    }

    /// Waits until this server has formed or joined a cluster and advertises the cluster in its gossip tags. Only then does it
    /// reject a join with another cluster.
    pub fn wait_for_cluster_tag(&self) {
        eventually(&format!("{} announces its cluster", self.name), || {
            let reply = self.http().get("/v1/agent/self");
            let reply = reply.map_err(|error| error.to_string())?;
            let tags = reply.json()["Member"]["Tags"].clone();
            let has_tag = tags["cluster"].is_string();
            has_tag.then_some(()).ok_or_else(|| tags.to_string())
        });
    }

    /// Waits for the alarm with this key (`KIND.NODE`), and returns its text.
    pub fn wait_for_alarm(&self, key: &str) -> String {
        let what = format!("{} has the alarm {key}", self.name);
        eventually(&what, || self.info("alarms", key))
    }

    /// Sorted addresses of the voters, as this agent's servers know them.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn voters(&self) -> Result<Vec<String>, String> {
        let reply = self
            .http()
            .get("/v1/operator/raft/configuration?stale")
            .map_err(|e| e.to_string())?;
        if reply.status != 200 {
            return Err(reply.text());
        }

        let mut voters: Vec<String> = reply.json()["Servers"]
            .as_array()
            .ok_or_else(|| reply.text())?
            .iter()
            .filter(|server| server["Voter"] == true)
            .map(|server| server["Address"].as_str().unwrap_or_default().to_owned())
            .collect();
        voters.sort();
        Ok(voters)
    }
}

impl Deref for Agent {
    type Target = Process;

    fn deref(&self) -> &Process {
        self.process
            .as_ref()
            .unwrap_or_else(|| panic!("{} is not running", self.name))
    }
}
