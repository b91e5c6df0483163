//! Test fixture: a cluster of `operator local` with its file, directory and agents.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::{AddressBlock, Http, Output, binary, eventually, run};
use serde_json::Value;

/// A cluster of `operator local`: its file, directory and addresses. Dropping it kills the agents that are still running.
pub struct LocalCluster {
    /// The loopback addresses of the agents.
    pub block: AddressBlock,
    /// Holds the file, the data and the log of the operator.
    pub folder: tempfile::TempDir,
}

impl LocalCluster {
    /// Writes a file with this `spec`, and starts nothing.
    pub fn new(spec: &str) -> Self {
        let cluster = Self {
            block: AddressBlock::take(),
            folder: tempfile::tempdir().expect("a temporary folder"),
        };
        cluster.write(spec);
        cluster
    }

    /// Replaces the `spec` in the file.
    pub fn write(&self, spec: &str) {
        let head = "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata:\n  name: demo\nspec: ";
        // Replaced atomically, as editors do.
        let next = self.folder.path().join("next.yaml");
        fs::write(&next, format!("{head}{spec}\n")).expect("a writable folder");
        fs::rename(next, self.file()).expect("a writable folder");
    }

    /// The file with the `ConsulCluster`.
    pub fn file(&self) -> PathBuf {
        self.folder.path().join("cluster.yaml")
    }

    /// The directory with the data of all agents.
    pub fn dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// The arguments of `operator local VERB` for this cluster.
    pub fn arguments(&self, verb: &str) -> Vec<String> {
        let mut arguments = vec!["local".to_owned(), verb.to_owned()];
        if verb == "up" {
            arguments.push(self.file().display().to_string());
            arguments.extend(["--bind-base".to_owned(), self.block.ip(1).to_string()]);
        }
        arguments.extend(["--dir".to_owned(), self.dir().display().to_string()]);
        arguments
    }

    /// Runs `operator local VERB`, and waits for its end.
    pub fn operator(&self, verb: &str, more: &[&str]) -> Output {
        let mut arguments = self.arguments(verb);
        arguments.extend(more.iter().map(|&word| word.to_owned()));
        run("operator", &arguments)
    }

    /// Starts `operator local up` in the background.
    pub fn up(&self) -> OperatorProcess {
        let log = fs::File::create(self.folder.path().join("up.log")).expect("a writable folder");
        let mut command = Command::new(binary("operator"));
        command
            .args(self.arguments("up"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a file"))
            .stderr(log);
        OperatorProcess {
            child: command.spawn().expect("the operator starts"),
        }
    }

    /// The output of [`Self::up`] so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("up.log")).unwrap_or_default()
    }

    /// The resource with its status.
    pub fn status(&self) -> Value {
        let output = self.operator("status", &["-o", "json"]).success();
        serde_json::from_str(&output).expect("JSON")
    }

    /// Waits for a status that meets the condition, and returns it.
    pub fn wait_for(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let output = self.operator("status", &["-o", "json"]);
            // There is no status yet shortly after the start.
            let Ok(resource) = serde_json::from_str::<Value>(&output.stdout) else {
                return Err(format!("{output:?}\n{}", self.log()));
            };
            let status = resource["status"].clone();
            if condition(&status) {
                Ok(status)
            } else {
                Err(format!("{status}\n{}", self.log()))
            }
        })
    }

    /// Waits until this number of servers are ready and vote.
    pub fn wait_until_steady(&self, servers: usize) -> Value {
        self.wait_for("the cluster is steady", |status| {
            status["phase"] == "Running"
                && status["readyServers"] == servers
                && status["voters"] == servers
        })
    }

    /// The HTTP API of a server.
    pub fn server(&self, number: u8) -> Http {
        Http {
            address: self.block.socket(number + 1, 8500),
        }
    }

    /// Running agents of this cluster: process id and command line.
    pub fn agents(&self) -> Vec<(u32, String)> {
        let folder = self.folder.path().display().to_string();
        let entries = fs::read_dir("/proc").expect("/proc").flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let lines = pids.filter_map(|pid: u32| {
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline"))
                .ok()?
                .replace('\0', " ");
            (line.contains(&folder) && line.contains("-data-dir")).then_some((pid, line))
        });
        lines.collect()
    }

    /// Process id of the agent with this node name.
    pub fn pid(&self, name: &str) -> u32 {
        let node = format!("-node {name} ");
        let agents = self.agents();
        agents
            .iter()
            .find(|(_, line)| line.contains(&node))
            .unwrap_or_else(|| panic!("{name} is not running: {agents:?}"))
            .0
    }

    /// Number of clusters that were formed, counted in the logs of the first three servers.
    pub fn clusters_formed(&self) -> usize {
        let logs = (0..3).map(|n| self.dir().join(format!("demo-server-{n}.log")));
        logs.map(|log| count(&log, "consul: formed cluster")).sum()
    }

    /// Kills the agent with this node name.
    pub fn kill(&self, name: &str) {
        kill(self.pid(name));
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.agents().into_iter().for_each(|(pid, _)| kill(pid));
    }
}

/// Kills a process that this test started, if it is still running.
pub fn kill(pid: u32) {
    use rustix::process::{Pid, Signal, kill_process};
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // The process may have exited already.
        let _ = kill_process(pid, Signal::KILL);
    }
}

/// A running `operator local up`.
pub struct OperatorProcess {
    child: Child,
}

impl OperatorProcess {
    /// Kills the operator, and leaves its agents running.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends Ctrl-C, and returns the exit code.
    pub fn interrupt(&mut self) -> Option<i32> {
        use rustix::process::{Pid, Signal, kill_process};
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::INT).expect("the operator runs");
        self.child.wait().expect("the operator ends").code()
    }
}

impl Drop for OperatorProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A temporary path as a command-line argument.
pub fn path(path: &Path) -> &str {
    path.to_str().expect("a temporary folder has a plain name")
}

/// The status of a condition, or `absent`.
pub fn condition<'a>(status: &'a Value, name: &str) -> &'a str {
    let conditions = status["conditions"].as_array().expect("conditions");
    let found = conditions
        .iter()
        .find(|condition| condition["type"] == name);
    found
        .and_then(|condition| condition["status"].as_str())
        .unwrap_or("absent")
}

fn count(log: &Path, part: &str) -> usize {
    fs::read_to_string(log)
        .unwrap_or_default()
        .lines()
        .filter(|line| line.contains(part))
        .count()
}
