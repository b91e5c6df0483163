//! Starts and stops agents.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::process::{self, Found, Identity};
use super::{Error, Local, changed, log_evidence};
use operator_api::crd::ConsulCluster;
use operator_api::names;
use operator_plan::observe::Agent;
use operator_plan::plan::{Launch, Mode};

/// Time limit for a stop, after which the agent is killed. The agent's own limit for a leave is 15
/// s.
const STOP_TIME_MAX: Duration = Duration::from_secs(30);
/// Delay before an agent that failed to start is started again. The cause may be transient, such as an address in use.
const START_PAUSE: Duration = Duration::from_millis(300);
/// Polling interval for a process that was told to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Local {
    /// Stops an agent without leaving the cluster and waits until it has ended.
    ///
    /// # Errors
    /// It cannot be signalled.
    pub async fn stop_and_wait(&mut self, name: &str) -> Result<(), Error> {
        self.stop(name, Signal::TERM)?;
        let Some(&Found { identity, .. }) = self.found(name) else {
            return Ok(());
        };
        let since = Instant::now();
        while identity.lives() {
            if since.elapsed() > STOP_TIME_MAX {
                signal(name, identity, Signal::KILL)?;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            self.reap();
        }
        Ok(())
    }

    /// Starts an agent unless it is running.
    pub(super) async fn start(&mut self, launch: &Launch) -> Result<(), Error> {
        let failed_at = self
            .agents
            .get(&launch.name)
            .and_then(|agent| agent.failed_at);
        if let Some(rest) = failed_at.and_then(|at| START_PAUSE.checked_sub(at.elapsed())) {
            tokio::time::sleep(rest).await;
        }

        // Search again, in case the agent has just been started by hand.
        self.search();
        let found = self.found(&launch.name);
        if found.is_some_and(|found| found.identity.lives()) {
            return Ok(());
        }

        let cluster = self.resource_of(&launch.name);
        let revision = self
            .desired_for(cluster)
            .revision_of(self.mode(&launch.name))
            .to_owned();
        let args = self.arguments(launch, cluster)?;
        let log = self.cluster_dir.log(&launch.name);
        log_evidence::rotate(&log);
        let started = process::start(&self.program, &args, &revision, &log);
        let child = started.map_err(|source| Error::Start {
            program: self.program.clone(),
            source,
        })?;
        tracing::debug!(node = launch.name, pid = child.id(), ?args, "started");

        let agent = self.agents.entry(launch.name.clone()).or_default();
        agent.answered = false;
        agent.seen_first = Instant::now();
        if let Some(identity) = Identity::of(&child) {
            agent.found = Some(Found {
                identity,
                bootstrap: launch.bootstrap,
                revision,
                bind: Some(launch.address.clone()),
            });
        }
        self.children.push(child);
        Ok(())
    }

    /// Arguments of the agent.
    fn arguments(&self, launch: &Launch, cluster: &ConsulCluster) -> Result<Vec<String>, Error> {
        let spec = &cluster.spec;
        let mut args: Vec<String> = Vec::new();
        args.extend(launch.server.then(|| "-server".to_owned()));
        args.extend(launch.bootstrap.then(|| "-bootstrap".to_owned()));
        let data = self.cluster_dir.data(&launch.name).display().to_string();
        let address = &launch.address;
        let pairs = [
            ("-node", &launch.name),
            ("-bind", address),
            ("-client", address),
            ("-data-dir", &data),
            ("-datacenter", &spec.datacenter),
        ];
        for (flag, value) in pairs {
            args.extend([flag.to_owned(), value.clone()]);
        }
        for path in self.write_config(cluster, self.mode(&launch.name))? {
            args.extend(["-config-file".to_owned(), path.display().to_string()]);
        }
        if spec.has_mesh() {
            args.push(format!("-hcl=ports {{ grpc = {} }}", names::GRPC_PORT));
        }
        if launch.server {
            // The operator removes a server with SIGINT, and restarts it with SIGTERM.
            args.push("-hcl=skip_leave_on_interrupt = false".to_owned());
        }
        args.extend(spec.extra_args.iter().cloned());
        Ok(args)
    }

    /// Writes the configuration files, which all agents with this revision share, and returns their
    /// paths in the order in which agents must read them.
    pub(super) fn write_config(
        &self,
        cluster: &ConsulCluster,
        mode: Mode,
    ) -> Result<[PathBuf; 2], Error> {
        let desired = self.desired_for(cluster);
        let spec = &cluster.spec;
        let mut config = operator_plan::agent_config::role_file(spec, mode);
        if spec.domain != operator_api::crd::DEFAULT_DOMAIN {
            config.insert("domain".to_owned(), spec.domain.clone().into());
        }
        let live = match desired.live_settings.as_str() {
            "" => json!({}),
            hash => json!({"node_meta": {names::LIVE_SETTINGS: hash}}),
        };
        let revision = desired.revision_of(mode);
        let write = |name: &str, content: &Value| {
            let text = serde_json::to_vec_pretty(content).expect("plain data always encodes");
            self.cluster_dir.config(name, &text)
        };
        // Write the file with the settings hash after the settings, and have agents read it before them. An agent that reports
        // the new hash has then also loaded the new settings.
        let config = write(revision, &Value::Object(config))?;
        let live = write(&format!("{revision}-live"), &live)?;
        Ok([live, config])
    }

    /// Tells an agent to stop, only once: a second signal would interrupt its leave.
    pub(super) fn stop(&mut self, name: &str, how: Signal) -> Result<(), Error> {
        let Some(agent) = self.agents.get_mut(name) else {
            return Ok(());
        };
        let Some(found) = &agent.found else {
            return Ok(());
        };
        if agent.stop_since.is_some() || self.cluster_dir.is_stopping(name, found.identity) {
            agent.stop_since.get_or_insert_with(Instant::now);
            return Ok(());
        }
        agent.stop_since = Some(Instant::now());
        signal(name, found.identity, how)?;
        // Record the stop after sending the signal. If the operator crashes in between, its successor sends a second signal,
        // which at worst interrupts the leave. In the opposite order, it would wait forever for a process that was never
        // signalled.
        self.cluster_dir.note_stopping(name, found.identity)?;
        Ok(())
    }

    /// Kills agents that exceeded the time limit for a stop.
    pub(super) fn kill_after_timeout(&self) -> Result<(), Error> {
        for (name, agent) in &self.agents {
            let Some(found) = &agent.found else { continue };
            if agent
                .stop_since
                .is_some_and(|since| since.elapsed() > STOP_TIME_MAX)
            {
                tracing::warn!(
                    node = name.as_str(),
                    "did not stop within {} s, killed",
                    STOP_TIME_MAX.as_secs()
                );
                signal(name, found.identity, Signal::KILL)?;
            }
        }
        Ok(())
    }

    /// Stops a server and moves its `raft/` directory aside, unless a fresh observation shows that its state has changed.
    pub(super) async fn move_aside(
        &mut self,
        name: &str,
        is_still: impl Fn(&Agent) -> bool,
    ) -> Result<(), Error> {
        let observed = self.observe().await?;
        if !observed.servers.get(name).is_some_and(is_still) {
            return Err(changed(name));
        }
        self.stop_and_wait(name).await?;
        if let Some(aside) = self.cluster_dir.move_aside(name, Timestamp::now())? {
            tracing::info!(node = name, aside = %aside.display(), "moved the Raft directory aside");
        }
        Ok(())
    }
}

fn signal(name: &str, identity: Identity, signal: Signal) -> Result<(), Error> {
    let sent = identity.signal(signal);
    sent.map(drop).map_err(|source| Error::Signal {
        name: name.to_owned(),
        pid: identity.pid,
        source,
    })
}

/// Finds the agent binary: the given one, else next to the operator's own, else on PATH.
///
/// # Errors
/// The given path is not executable, or no binary was found.
pub fn program(given: Option<&Path>) -> Result<PathBuf, Error> {
    let runs = |path: &Path| {
        rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok() && path.is_file()
    };
    let resolve = |path: &Path| std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    if let Some(path) = given {
        let found = runs(path).then(|| resolve(path));
        return found.ok_or_else(|| Error::NotExecutable(path.to_owned()));
    }
    let own = std::env::current_exe().ok();
    let beside = own.and_then(|own| Some(own.parent()?.join("agent")));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|dir| dir.join("agent"));
    let mut candidates = beside.clone().into_iter().chain(on_path);
    let found = candidates.find(|path| runs(path));
    Ok(resolve(&found.ok_or(Error::FindProgram(beside))?))
}
