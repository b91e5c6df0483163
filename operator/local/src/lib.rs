//! Driver for agents as local processes, each with its own loopback address.
//!
//! The agents are independent processes and can outlive the operator. The driver finds them in `/proc` by their data directory
//! and queries them over HTTP. It depends on no stored state: even the state of the bootstrap can be derived from the servers'
//! data.
//!
//! May use `operator-driver` and the operator's pure crates, but not `operator-kube`.
//! Of the agent, it may use the groups from `host` down.

pub mod address;
mod agent_http;
pub mod cluster_dir;
mod launch;
mod log_evidence;
pub mod process;
mod process_tracker;
mod recovery;
mod rollout;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Instant;

use agent_client::api::autopilot;
use k8s_openapi::jiff::Timestamp;
use rustix::process::Signal;

use cluster_dir::{ClusterDir, ClusterDirError, State};
pub use launch::program;
pub use log_evidence::Evidence;
use process::Identity;
use process_tracker::TrackedProcess;
pub use tokens::{Error as TokensError, Tokens};

use operator_api::crd::{ConsulCluster, ConsulClusterStatus};
use operator_driver::agent_query;
use operator_plan::agent_config::role_revision;
use operator_plan::live_settings::Settings;
use operator_plan::observe::{Agent, BootstrapState, Hibernation, Observed, RolloutInput};
use operator_plan::plan::rollout::{Role, Rollouts};
use operator_plan::plan::{Desired, Mode, Slot, Step, hash};

/// Why a step was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory of the cluster cannot be used.
    #[error(transparent)]
    ClusterDir(#[from] ClusterDirError),
    /// The agent binary cannot be started.
    #[error("cannot start {}: {source}", program.display())]
    Start {
        /// Path of the binary.
        program: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The given agent binary cannot be run.
    #[error("{} is not an executable file; set the path of the agent binary with --agent", .0.display())]
    NotExecutable(PathBuf),
    /// The agent binary was found neither at this path, next to the operator's binary, nor on PATH.
    #[error(
        "agent binary not found{} or on PATH; build it with `cargo build -p agent`, or set its path with --agent",
        .0.as_ref().map_or_else(String::new, |path| format!(" as {}", path.display()))
    )]
    FindProgram(Option<PathBuf>),
    /// A process cannot be signalled.
    #[error("cannot stop {name} (process {pid}): {source}")]
    Signal {
        /// Node name.
        name: String,
        /// Process ID.
        pid: i32,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// An agent rejected a request or did not respond.
    #[error("{name}: {source}")]
    Agent {
        /// Node name.
        name: String,
        /// The error.
        source: agent_client::Error,
    },
    /// The cluster has changed since it was observed. The next reconcile sees the new state.
    #[error("{0}")]
    Changed(String),
}

/// Runs agents as local processes.
pub struct Local {
    cluster_dir: ClusterDir,
    state: State,
    program: PathBuf,
    cluster: ConsulCluster,
    desired: Desired,
    agents: BTreeMap<String, TrackedProcess>,
    /// Child processes that have to be waited for.
    children: Vec<Child>,
    /// PIDs of child processes that were ended by SIGKILL. Such an exit does not count as a failed start.
    killed: BTreeSet<i32>,
    /// The rollouts of the plan that is being applied.
    rollouts: Rollouts,
    /// The errors with which agents have refused to reload since the last observation, by node name.
    reload_errors: BTreeMap<String, String>,
    clients: agent_http::Clients,
    searched: Option<Instant>,
    evidence: log_evidence::Tails,
}

impl Local {
    /// Creates a driver without starting anything.
    pub fn new(
        cluster_dir: ClusterDir,
        state: State,
        program: PathBuf,
        base: Ipv4Addr,
        cluster: ConsulCluster,
    ) -> Self {
        let state = State {
            base: Some(base),
            agent: Some(program.clone()),
            ..state
        };
        let desired = desired_state(&cluster, base);
        let clients = agent_http::Clients::new(agent_tokens(&cluster));
        let mut local = Local {
            cluster_dir,
            state,
            program,
            cluster,
            desired,
            agents: BTreeMap::new(),
            children: Vec::new(),
            killed: BTreeSet::new(),
            clients,
            rollouts: Rollouts::NONE,
            reload_errors: BTreeMap::new(),
            searched: None,
            evidence: log_evidence::Tails::default(),
        };
        local.search();
        match local.state.cluster.clone() {
            Some(before) if !local.agents.is_empty() => local.keep_as_good(&before),
            // If the spec was edited while the cluster was down, start with it directly, because it may be impossible to roll
            // out.
            Some(before) if before.spec != local.cluster.spec => local.state.rollouts.clear(),
            _ => {}
        }
        local
            .evidence
            .skip_to_end(&local.cluster_dir, &local.desired);
        local
    }

    /// The desired state.
    pub fn desired(&self) -> &Desired {
        &self.desired
    }

    /// The resource.
    pub fn cluster(&self) -> &ConsulCluster {
        &self.cluster
    }

    /// The tokens used to query the agents.
    pub fn tokens(&self) -> Tokens {
        agent_tokens(&self.cluster)
    }

    /// Path of the agent binary.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// The directory of the cluster.
    pub fn cluster_dir(&self) -> &ClusterDir {
        &self.cluster_dir
    }

    /// Changes the desired state.
    pub fn set_resource(&mut self, cluster: ConsulCluster) {
        self.keep_as_good(&self.cluster.clone());
        self.desired = self.desired_for(&cluster);
        self.clients = agent_http::Clients::new(agent_tokens(&cluster));
        self.cluster = ConsulCluster {
            status: self.cluster.status.take(),
            ..cluster
        };
    }

    /// Saves the resource with a new status, for `local status`.
    ///
    /// # Errors
    /// The state file cannot be written.
    pub fn save_status(&mut self, status: ConsulClusterStatus) -> Result<(), ClusterDirError> {
        self.cluster.status = Some(status);
        self.save_resource()
    }

    /// Saves the resource.
    ///
    /// # Errors
    /// The state file cannot be written.
    pub fn save_resource(&mut self) -> Result<(), ClusterDirError> {
        self.state.cluster = Some(self.cluster.clone());
        self.cluster_dir.save(&self.state)
    }

    /// New log lines of the agents that are evidence of a bootstrap or repair step.
    pub fn evidence(&mut self) -> Vec<Evidence> {
        self.evidence.read(&self.cluster_dir, &self.desired)
    }

    /// Running agents by node name.
    pub fn running(&mut self) -> BTreeMap<String, Identity> {
        self.search();
        let running = self
            .agents
            .iter()
            .filter_map(|(name, agent)| Some((name.clone(), agent.found.as_ref()?.identity)));
        running.filter(|(_, identity)| identity.lives()).collect()
    }

    /// Records a hibernation of this number of servers, or its end if `servers` is None.
    fn set_hibernation(&mut self, servers: Option<usize>) -> Result<(), Error> {
        self.state.hibernation = servers.map(|servers| Hibernation {
            servers,
            woken_revision: None,
        });
        Ok(self.cluster_dir.save(&self.state)?)
    }

    /// Tells all agents of this role to stop.
    fn stop_all(&mut self, role: Role, how: Signal) -> Result<(), Error> {
        let mut names: Vec<_> = self.agents.keys().cloned().collect();
        names.retain(|name| self.role(name) == role);
        names.iter().try_for_each(|name| self.stop(name, how))
    }

    fn role(&self, name: &str) -> Role {
        self.mode(name).into()
    }

    fn mode(&self, name: &str) -> Mode {
        let servers = &self.desired.server_slots;
        if servers.iter().any(|slot| slot.name == name) {
            Mode::Server
        } else {
            Mode::Client
        }
    }

    fn slot_address(&self, name: &str) -> Option<String> {
        let slot = slots(&self.desired).find(|slot| slot.name == name)?;
        Some(slot.address.clone())
    }

    fn client(&mut self, name: &str) -> Result<agent_http::AgentClient, Error> {
        let bind = || self.found(name)?.bind.clone();
        let Some(address) = self.slot_address(name).or_else(bind) else {
            return Err(Error::Changed(format!("{name} no longer has an address")));
        };
        self.clients.of(&address).map_err(agent_error(name))
    }
}

fn changed(name: &str) -> Error {
    Error::Changed(format!("{name} has changed since it was observed"))
}

fn agent_error(name: &str) -> impl FnOnce(agent_client::Error) -> Error {
    let name = name.to_owned();
    move |source| Error::Agent { name, source }
}

fn slots(desired: &Desired) -> impl Iterator<Item = &Slot> {
    desired.server_slots.iter().chain(&desired.client_slots)
}

/// Sets autopilot's `MinQuorum`. A concurrent change is not an error: the next observation shows the result.
async fn set_min_quorum(
    client: &agent_client::Client,
    servers: u32,
) -> Result<(), agent_client::Error> {
    let settings: serde_json::Value = client.send(&autopilot::configuration().returning()).await?;
    let request = agent_query::with_min_quorum(&settings, servers);
    client.send(&request).await.map(drop)
}

/// The tokens from the spec. Empty if any is missing, in which case `operator local up` refuses to start the cluster.
fn agent_tokens(cluster: &ConsulCluster) -> Tokens {
    Tokens::read(&cluster.spec).unwrap_or_default()
}

/// The desired state of a cluster whose first server has this address.
pub fn desired_state(cluster: &ConsulCluster, base: Ipv4Addr) -> Desired {
    let settings = Settings::of(cluster);
    let mut restart = cluster.clone();
    restart.spec.config.clone_from(&settings.restart);
    let desired = Desired::new(&restart, |mode, number| {
        address::address(base, mode, number).to_string()
    });
    // The hashed text must not change, or an upgrade of the operator would restart every agent.
    let revision = |mode| {
        hash(&format!(
            "reloads {}{}",
            desired.revision,
            role_revision(&cluster.spec, mode)
        ))
    };
    Desired {
        client_revision: revision(Mode::Client),
        revision: revision(Mode::Server),
        live_settings: settings.live_hash(),
        ..desired
    }
}

impl Local {
    /// Observes the whole cluster. An agent that does not respond is part of the observation, not an error.
    ///
    /// # Errors
    /// A process that has not stopped in time cannot be killed.
    pub async fn observe(&mut self) -> Result<Observed, Error> {
        self.track_exits();
        self.kill_after_timeout()?;
        let mut asked: Vec<(String, String)> = Vec::new();
        for (name, agent) in &self.agents {
            let Some(found) = &agent.found else { continue };
            if let Some(address) = found.bind.clone().or_else(|| self.slot_address(name)) {
                asked.push((name.clone(), address));
            }
        }
        let mut answers = self.clients.ask_all(asked).await;
        self.note_answers(answers.keys());
        for (name, answers) in &mut answers {
            let found = self.found(name);
            if found.is_some_and(|found| found.revision.is_empty()) {
                // This agent was started by hand and reads none of the operator's files, so treat it as up to date.
                answers
                    .live_settings
                    .clone_from(&self.desired.live_settings);
            }
        }

        let mut servers = BTreeMap::new();
        for slot in &self.desired.server_slots {
            let agent = Agent {
                process: self.process(&slot.name),
                raft_data: self.cluster_dir.raft_data(&slot.name),
                moved_aside: self.cluster_dir.moved_aside(&slot.name),
                answers: answers.remove(&slot.name),
                silence: String::new(),
                crash: self.crash(&slot.name),
            };
            if agent != Agent::default() {
                servers.insert(slot.name.clone(), agent);
            }
        }

        let mut clients = BTreeMap::new();
        let is_client = |name: &&String| !servers.contains_key(*name);
        for name in self.agents.keys().filter(is_client) {
            let agent = Agent {
                process: self.process(name),
                answers: answers.remove(name),
                crash: self.crash(name),
                ..Agent::default()
            };
            clients.insert(name.clone(), agent);
        }

        Ok(Observed {
            now: Timestamp::now(),
            bootstrap: self.state.bootstrap.clone(),
            hibernation: self.state.hibernation.clone(),
            rollout: RolloutInput {
                workloads: self.workloads(&servers, &clients),
                reload_errors: std::mem::take(&mut self.reload_errors),
                ..RolloutInput::default()
            },
            servers,
            clients,
            ..Observed::default()
        })
    }

    /// Carries out one step. Safe to repeat; the next observation shows the result.
    ///
    /// # Errors
    /// The step, or a part of it, was not carried out.
    pub async fn apply(&mut self, step: &Step) -> Result<(), Error> {
        match step {
            // Local agents have no image, resources or node of their own, and `operator local up`
            // refuses spec.bootstrap.from.
            Step::CheckImage { .. }
            | Step::CheckConfig { .. }
            | Step::CheckRollback { .. }
            | Step::Resize { .. }
            | Step::ReplaceLostServer { .. }
            | Step::StartCopy { .. } => {}
            // Local clusters have no schedules.
            Step::TakeSnapshot { .. } => {}
            // Local agents have no volumes, and `operator local up` refuses a copied directory.
            Step::StopCopies { .. } | Step::CloneVolumes { .. } | Step::MoveVolumes { .. } => {}
            Step::Wait(_) | Step::Steady | Step::Hibernated { .. } | Step::Stalled(_) => {}
            Step::Reserve { server } => {
                self.state.bootstrap = BootstrapState::Reserved(server.clone());
                self.cluster_dir.save(&self.state)?;
            }
            Step::Record { cluster } => {
                self.state.bootstrap = BootstrapState::Done(*cluster);
                self.cluster_dir.save(&self.state)?;
            }
            Step::StartFirst(launch) | Step::StartAgain(launch) | Step::RestartDead(launch) => {
                self.start(launch).await?;
            }
            Step::StartServers(launches) | Step::StartClients(launches) => {
                let mut started = Ok(());
                for launch in launches {
                    started = started.and(self.start(launch).await);
                }
                started?;
            }
            Step::RestartFirstWithoutBootstrap { server, leave } => {
                self.stop(server, if *leave { Signal::INT } else { Signal::TERM })?;
            }
            Step::RemoveServer { server } => self.stop(server, Signal::INT)?,
            Step::ReplaceServer { server } => self.stop(server, Signal::TERM)?,
            Step::Reload { agents } => {
                for name in agents {
                    self.write_config(self.resource_of(name), self.mode(name))?;
                    let told = self.client(name)?.agent.reload().await;
                    // Restore the last good settings after a failed reload, because the other agents read the same file.
                    if let (Err(_), Some(rollout)) =
                        (&told, self.state.rollouts.get(&Role::Servers))
                    {
                        self.write_config(&rollout.good, self.mode(name))?;
                    }
                    if let Err(error @ agent_client::Error::Status { .. }) = &told {
                        self.reload_errors.insert(name.clone(), error.to_string());
                    }
                    told.map_err(agent_error(name))?;
                }
            }
            Step::StopClient { client } => self.stop(client, Signal::INT)?,
            Step::StopClients => self.stop_all(Role::Clients, Signal::INT)?,
            Step::Hibernate { servers } => {
                self.set_hibernation(Some(*servers))?;
                self.stop_all(Role::Servers, Signal::TERM)?;
            }
            Step::EndHibernation => self.set_hibernation(None)?,
            Step::StopUnformed { server } => {
                self.move_aside(server, |agent| !agent.has_state()).await?
            }
            Step::RepairSecondBootstrap { server, cluster } => {
                self.move_aside(server, |agent| agent.cluster() == Some(*cluster))
                    .await?;
            }
            Step::MoveAside { server, token } => self.move_aside_on(server, token).await?,
            Step::RecoverQuorum(alone) => self.recover(alone).await?,
            Step::SetMinQuorum { leader, servers } => {
                let told = set_min_quorum(&self.client(leader)?.servers, *servers).await;
                told.map_err(agent_error(leader))?;
            }
            Step::Join { agent, address, .. } => {
                let told = self.client(agent)?.agent.join(address).await;
                told.map_err(agent_error(agent))?;
            }
            Step::TransferLeader { from, to_id, .. } => {
                let client = self.client(from)?.servers;
                let told = client.raft_transfer_leader(Some(to_id)).await;
                told.map_err(agent_error(from))?;
            }
            Step::RemoveGhost { id, leader, .. } => {
                let client = self.client(leader)?.servers;
                let told = client.raft_remove_peer_by_id(id).await;
                told.map_err(agent_error(leader))?;
            }
            Step::ForgetServer { server, leader } => {
                let client = self.client(leader)?.servers;
                let told = client.force_leave(server, false).await;
                told.map_err(agent_error(leader))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn desired(spec: &str) -> Desired {
        let text = format!(
            "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {{name: demo}}\nspec: {spec}"
        );
        desired_state(&operator_api::crd::read(&text).unwrap(), address::BASE)
    }

    #[test]
    fn only_settings_that_are_not_reloadable_restart_agents() {
        let plain = desired("{config: {}}");
        let debug = desired("{config: {log_level: DEBUG}}");
        assert_ne!(debug.live_settings, plain.live_settings);
        let reloaded = Desired {
            live_settings: plain.live_settings.clone(),
            ..debug
        };
        assert_eq!(reloaded, plain);
        let trailing = desired("{config: {raft_trailing_logs: 5000}}");
        assert_eq!(trailing.live_settings, plain.live_settings);
        assert_ne!(trailing.revision, plain.revision);
        assert_ne!(trailing.client_revision, plain.client_revision);
    }

    #[test]
    fn changing_the_configuration_of_a_role_restarts_only_that_role() {
        let plain = desired("{}");
        let restarts = |spec| {
            [Mode::Server, Mode::Client]
                .map(|mode| desired(spec).revision_of(mode) != plain.revision_of(mode))
        };
        assert_eq!(
            restarts("{serverPods: {config: {ui: true}}}"),
            [true, false]
        );
        assert_eq!(
            restarts("{clientPods: {config: {ui: true}}}"),
            [false, true]
        );
    }

    #[test]
    fn mesh_settings_restart_agents_only_if_the_mesh_is_enabled() {
        let revision = |spec| desired(spec).revision;
        assert_eq!(revision("{mesh: {enabled: false}}"), revision("{}"));
        assert_ne!(revision("{mesh: {}}"), revision("{}"));
    }
}
