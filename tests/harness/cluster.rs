use std::ops::{Index, IndexMut};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::address::AddressBlock;
use crate::agent::Agent;
use crate::http::Http;
use crate::wait::eventually;

/// Names of the three servers in the manual.
pub const SERVERS: [&str; 3] = ["A", "B", "C"];

/// The agents of a test, each with its own address and data directory: A has `.1`, B `.2`, and so on.
pub struct Cluster {
    /// The loopback addresses reserved for this cluster.
    pub block: AddressBlock,
    agents: Vec<Agent>,
    // Declared after `agents`, so that the agents are dropped before the directory that they write to.
    folder: Folder,
}

/// The temporary directory of a test. It is kept if the test fails.
struct Folder(Option<TempDir>);

impl Folder {
    fn path(&self) -> &Path {
        self.0.as_ref().expect("taken only when dropped").path()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(folder) = self.0.take()
        {
            eprintln!(
                "data directories of the agents: {}",
                folder.keep().display()
            );
        }
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Self::new()
    }
}

impl Cluster {
    /// Agents A to H, none of them started.
    ///
    /// # Panics
    /// If the temporary directory cannot be created.
    pub fn new() -> Self {
        let block = AddressBlock::take();
        let folder = tempfile::Builder::new()
            .prefix("agents-")
            .tempdir()
            .expect("a temporary directory");
        let agents = ('A'..='H')
            .zip(1..)
            .map(|(name, host)| {
                let name = name.to_string();
                let data = folder.path().join(&name);
                Agent::new(&name, block.ip(host), &data)
            })
            .collect();
        Self {
            block,
            agents,
            folder: Folder(Some(folder)),
        }
    }

    /// A cluster whose only server is A. Its node is healthy in the catalog, so that it can have sessions.
    #[track_caller]
    pub fn single_server() -> Self {
        let mut cluster = Self::new();
        cluster["A"].start(&["-server", "-bootstrap"]);
        cluster["A"].wait_until_formed();
        eventually("A is in the catalog", || {
            let checks = cluster["A"].get("/v1/health/node/A").text();
            checks.contains("passing").then_some(()).ok_or(checks)
        });
        cluster
    }

    /// A cluster after steps 1 to 4 of the manual: three voters, and A still runs with `-bootstrap`.
    #[track_caller]
    pub fn bootstrapped() -> Self {
        let mut cluster = Self::new();
        cluster.bootstrap();
        cluster
    }

    #[track_caller]
    fn bootstrap(&mut self) {
        let cluster = self;
        cluster["A"].start(&["-server", "-bootstrap"]);
        cluster["A"].wait_for_line("consul: cluster leadership acquired");
        for name in ["B", "C"] {
            cluster[name].start(&["-server"]);
            cluster[name].wait_until_up();
        }
        let b = cluster.address("B");
        let c = cluster.address("C");
        cluster["A"].cli(&["join", &b, &c]).success();
        cluster.wait_for_voters(&SERVERS);
    }

    /// A cluster after the whole manual bootstrap: three voters, none of them with `-bootstrap`.
    #[track_caller]
    pub fn formed() -> Self {
        let mut cluster = Self::new();
        cluster.form();
        cluster
    }

    /// Runs the whole manual bootstrap with servers that were never started.
    #[track_caller]
    pub fn form(&mut self) {
        self.bootstrap();
        let cluster = self;
        cluster["A"].interrupt();
        cluster.wait_for_voters(&["B", "C"]);
        let b = cluster.address("B");
        cluster["A"].start(&["-server", "-retry-join", &b]);
        cluster.wait_for_voters(&SERVERS);
    }

    /// Forms a cluster with `-bootstrap-expect`, so that no server ever leads without the others.
    #[track_caller]
    pub fn form_at_once(&mut self) {
        let join = format!("-retry-join={}", self.address("A"));
        for name in SERVERS {
            self[name].start(&["-server", "-bootstrap-expect=3", &join]);
        }
        self.wait_for_voters(&SERVERS);
    }

    /// The address of an agent, without a port.
    pub fn address(&self, name: &str) -> String {
        self[name].ip.to_string()
    }

    /// The directory that contains all data directories.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Path for a file that the test itself creates.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// HTTP clients of the agents `names`.
    pub fn http_clients(&self, names: &[&str]) -> Vec<Http> {
        names.iter().map(|name| self[*name].http()).collect()
    }

    /// Waits until every server in `names` reports exactly `names` as the voters, and all agree on a leader.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn wait_for_voters(&self, names: &[&str]) {
        let mut wanted: Vec<String> = names.iter().map(|n| self[*n].server_address()).collect();
        wanted.sort();
        eventually(&format!("the voters are {names:?}"), || {
            let leader = self[names[0]].leader()?;
            if !wanted.contains(&leader) {
                return Err(format!("leader {leader:?}"));
            }
            for name in names {
                let voters = self[*name].voters()?;
                if voters != wanted {
                    return Err(format!("{name} has the voters {voters:?}"));
                }
                let other = self[*name].leader()?;
                if other != leader {
                    return Err(format!("{name} follows {other:?}, not {leader:?}"));
                }
            }
            Ok(())
        });
    }

    /// Waits until `names` have the same applied index. Only useful when there are no more writes.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn wait_until_equal(&self, names: &[&str]) {
        eventually(&format!("{names:?} have applied the same log"), || {
            let applied = names
                .iter()
                .map(|name| self[*name].info("raft", "applied_index"))
                .collect::<Result<Vec<_>, _>>()?;
            if applied.iter().all(|index| *index == applied[0]) {
                Ok(())
            } else {
                Err(format!("{applied:?}"))
            }
        });
    }

    /// Waits until `names` agree that one of them is the leader, and returns its name.
    ///
    /// # Panics
    /// If they do not agree in time.
    #[track_caller]
    pub fn leader_among(&self, names: &[&str]) -> String {
        eventually(&format!("one of {names:?} leads"), || {
            let leader = self[names[0]].leader()?;
            for name in names {
                if self[*name].leader()? != leader {
                    return Err(format!("{name} disagrees on {leader:?}"));
                }
            }
            names
                .iter()
                .find(|name| self[**name].server_address() == leader)
                .map(|name| (*name).to_owned())
                .ok_or_else(|| format!("leader {leader:?}"))
        })
    }

    /// Transfers leadership to `name`, retrying until all of `names` report it as their leader.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn make_leader(&self, name: &str, names: &[&str]) {
        let id = format!("-id={}", self[name].node_id());
        let transfer = ["operator", "raft", "transfer-leader", &id];
        eventually(&format!("{name} leads"), || {
            if self.leader_among(names) == name {
                Ok(())
            } else {
                Err(self[name].cli(&transfer).stderr)
            }
        });
    }

    /// Waits until `observer` sees exactly these members with these statuses.
    ///
    /// # Panics
    /// If that does not happen in time.
    #[track_caller]
    pub fn wait_for_members(&self, observer: &str, wanted: &[(&str, &str)]) {
        const STATUS: [&str; 5] = ["none", "alive", "leaving", "left", "failed"];
        eventually(&format!("{observer} sees {wanted:?}"), || {
            let reply = self[observer]
                .http()
                .get("/v1/agent/members")
                .map_err(|e| e.to_string())?;
            let json = reply.json();
            let mut seen: Vec<(String, &str)> = json
                .as_array()
                .ok_or_else(|| reply.text())?
                .iter()
                .map(|member| {
                    let status = member["Status"].as_u64().unwrap_or_default() as usize;
                    let name = member["Name"].as_str().unwrap_or_default();
                    (name.to_owned(), STATUS[status.min(4)])
                })
                .collect();
            seen.sort();
            let mut wanted: Vec<(String, &str)> = wanted
                .iter()
                .map(|(name, status)| ((*name).to_owned(), *status))
                .collect();
            wanted.sort();
            if seen == wanted {
                Ok(())
            } else {
                Err(format!("{seen:?}"))
            }
        });
    }
}

impl Index<&str> for Cluster {
    type Output = Agent;

    fn index(&self, name: &str) -> &Agent {
        self.agents
            .iter()
            .find(|agent| agent.name == name)
            .unwrap_or_else(|| panic!("there is no agent {name}"))
    }
}

impl IndexMut<&str> for Cluster {
    fn index_mut(&mut self, name: &str) -> &mut Agent {
        self.agents
            .iter_mut()
            .find(|agent| agent.name == name)
            .unwrap_or_else(|| panic!("there is no agent {name}"))
    }
}
