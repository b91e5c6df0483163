//! The servers, and how faults are applied to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tests::{Agent, Signal, SlowDisk, SmallDisk, eventually};

use super::faults::Effect;
use super::probes::Probes;
use super::{SERVERS, net};

/// Disk size of the last server: enough for its log and snapshots, with some headroom.
const DISK_MEBIBYTES: u32 = 192;

/// Frequent log compaction, so that the log of large values fits on the small disk.
const CONFIG: &str = r#"{"raft_snapshot_threshold": 200, "raft_trailing_logs": 50}"#;

/// Time allowed for the leader to begin a transfer. The test does not wait for the transfer to finish.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// The servers with their disks and flags.
pub(crate) struct TestCluster {
    /// Injected disk delays by server, each with the effect that it implements. Dropped before the agents.
    slow_disks: BTreeMap<usize, (Effect, SlowDisk)>,
    pub(crate) agents: Vec<Agent>,
    pub(crate) probes: Arc<[Probes]>,
    /// The effects that are currently active.
    pub(crate) effects: BTreeSet<Effect>,
    disk: SmallDisk,
    flags: Vec<String>,
    _folder: tempfile::TempDir,
}

impl TestCluster {
    /// Forms a cluster by the steps of the manual.
    pub(crate) fn form() -> Self {
        let folder = tempfile::Builder::new()
            .prefix("chaos-")
            .tempdir()
            .expect("a folder");
        let config = folder.path().join("config.json");
        std::fs::write(&config, CONFIG).expect("a writable folder");

        let mut agents: Vec<Agent> = (1..=SERVERS)
            .map(|number| {
                let name = net::namespace(number);
                let data = folder.path().join(&name);
                let mut agent = Agent::new(&name, net::address(number), &data);
                agent.start_through(&["ip", "netns", "exec", &name]);
                agent
            })
            .collect();
        let disk = SmallDisk::mount(&agents[SERVERS - 1].data, DISK_MEBIBYTES);

        let mut flags = vec!["-server".to_owned(), "-config-file".to_owned()];
        flags.push(config.display().to_string());
        for number in 1..=SERVERS {
            flags.extend(["-retry-join".to_owned(), net::address(number).to_string()]);
        }

        agents[0].start(&["-server", "-bootstrap"]);
        agents[0].wait_for_line("consul: cluster leadership acquired");
        let mut cluster = Self {
            slow_disks: BTreeMap::new(),
            effects: BTreeSet::new(),
            probes: agents
                .iter()
                .map(|agent| Probes::new(agent.http()))
                .collect(),
            agents,
            disk,
            flags,
            _folder: folder,
        };

        for number in 2..=SERVERS {
            cluster.start(number);
        }
        cluster.wait_for_voters();
        // As the manual's last step, restart the first server without `-bootstrap`.
        cluster.agents[0].kill();
        cluster.start(1);
        cluster.wait_for_voters();
        cluster
    }

    fn start(&mut self, number: usize) {
        let flags: Vec<&str> = self.flags.iter().map(String::as_str).collect();
        self.agents[number - 1].start(&flags);
    }

    fn wait_for_voters(&self) {
        for agent in &self.agents {
            eventually(&format!("{} sees three voters", agent.name), || {
                let voters = agent.voters()?;
                if voters.len() == SERVERS {
                    Ok(())
                } else {
                    Err(format!("{voters:?}"))
                }
            });
        }
    }

    /// Starts and ends effects, so that exactly these are active.
    pub(crate) fn set_effects(&mut self, effects: BTreeSet<Effect>) {
        let before = std::mem::replace(&mut self.effects, effects.clone());
        self.slow_disks
            .retain(|server, (effect, _)| Some(*effect) == disk_effect(&effects, *server));
        // End effects in reverse order, so that a server restarts only after its disk and its links work again.
        for ended in Vec::from_iter(before.difference(&effects))
            .into_iter()
            .rev()
        {
            match *ended {
                Effect::Killed(server) => self.start(server),
                Effect::Frozen(server) => self.signal(server, Signal::CONT),
                Effect::Cut(from, to) => net::heal(from, to),
                Effect::DiskFull => self.disk.free_space(),
                Effect::DiskSlow(..) | Effect::DiskStalled(_) => {}
            }
        }

        for server in 1..=SERVERS {
            let is_running = self.is_running(server);
            if is_running {
                self.agents[server - 1].wait_until_up();
            }
            self.probes[server - 1].set_running(is_running);
        }

        for begun in Vec::from_iter(effects.difference(&before))
            .into_iter()
            .rev()
        {
            match *begun {
                Effect::Killed(server) => self.agents[server - 1].kill(),
                Effect::Frozen(server) => self.signal(server, Signal::STOP),
                Effect::Cut(from, to) => net::cut(from, to),
                Effect::DiskFull => self.disk.fill(),
                Effect::DiskSlow(..) | Effect::DiskStalled(_) => {}
            }
        }
        (1..=SERVERS).for_each(|server| self.slow_down_disk(server));
    }

    fn is_running(&self, server: usize) -> bool {
        let is_down = |effect: &Effect| self.effects.contains(effect);
        ![Effect::Killed(server), Effect::Frozen(server)]
            .iter()
            .any(is_down)
    }

    /// Sends a signal, unless the server is killed.
    fn signal(&self, server: usize, signal: Signal) {
        let agent = &self.agents[server - 1];
        if agent.is_running() {
            agent.signal(signal);
        }
    }

    fn slow_down_disk(&mut self, server: usize) {
        let Some(effect) = disk_effect(&self.effects, server) else {
            return;
        };
        let pid = self.agents[server - 1].pid();
        self.slow_disks
            .entry(server)
            .or_insert_with(|| match effect {
                Effect::DiskSlow(_, delay) => (effect, SlowDisk::delay(pid, delay)),
                _ => (effect, SlowDisk::stall(pid)),
            });
    }

    /// Asks the leader, if there is one, to transfer leadership.
    pub(crate) fn transfer_leadership(&self) {
        if let Some(server) = (1..=SERVERS).find(|server| self.is_running(*server)) {
            let http = self.agents[server - 1].http();
            let path = "/v1/operator/raft/transfer-leader";
            let _ = http.request_within(TRANSFER_TIMEOUT, "POST", path, b"");
        }
    }

    /// Fails if a server has exited by itself, or a probe has found a violation.
    pub(crate) fn check_probes(&self) -> Result<(), String> {
        for (server, (agent, probes)) in (1..).zip(self.agents.iter().zip(&*self.probes)) {
            if !(agent.is_running() || self.effects.contains(&Effect::Killed(server))) {
                return Err(format!("{} exited: {}", agent.name, agent.stderr()));
            }
            if let Some(violation) = probes.violations().first() {
                return Err(format!("{} was {violation}", agent.name));
            }
        }
        Ok(())
    }

    /// Waits until every server is ready, and `agent status` finds no problem on it.
    pub(crate) fn wait_until_healthy(&self) {
        for agent in &self.agents {
            eventually(
                &format!("{} is ready and reports no problem", agent.name),
                || {
                    let ready = agent.get("/v1/agent/ready");
                    (ready.status == 200).then_some(()).ok_or(ready.text())?;
                    let status = agent.cli(&["status"]);
                    (status.code == Some(0))
                        .then_some(())
                        .ok_or(status.stdout + &status.stderr)
                },
            );
        }
    }

    /// Waits until all servers have the same applied index, and compares their keys.
    pub(crate) fn check_servers_are_equal(&self) {
        self.wait_for_voters();
        let copies = eventually("all servers have applied the same log", || {
            let applied: Vec<String> = self
                .agents
                .iter()
                .map(|agent| agent.info("raft", "applied_index"))
                .collect::<Result<_, _>>()?;
            if applied.iter().any(|index| *index != applied[0]) {
                return Err(format!("{applied:?}"));
            }
            let copy = |agent: &Agent| agent.get("/v1/kv/r/?recurse&stale").text();
            Ok(self.agents.iter().map(copy).collect::<Vec<_>>())
        });
        assert!(copies.iter().all(|copy| *copy == copies[0]), "{copies:#?}");
    }
}

/// The most severe delay effect on a server's disk. `None` if there is none, or if the server is killed.
fn disk_effect(effects: &BTreeSet<Effect>, server: usize) -> Option<Effect> {
    if effects.contains(&Effect::Killed(server)) {
        return None;
    }

    let is_delay =
        |effect: &Effect| matches!(effect, Effect::DiskSlow(..) | Effect::DiskStalled(_));
    let own = effects
        .iter()
        .copied()
        .filter(|effect| effect.concerns(server));
    own.filter(is_delay).max()
}
