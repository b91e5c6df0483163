//! Starts and stops agents as a service manager does.

use std::time::Duration;

use agent_env::Keep;

use super::plan::Action;
use super::topology::{COPY, DRILL, Formation, is_remote, name};
use super::{Broken, Swarm};

/// Pause before an agent that was refused as a copy is started again.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// Time after which an agent that was told to stop or to leave is killed.
pub(super) const STOP_TIME_MAX: Duration = Duration::from_secs(20);

/// An agent that should be running.
#[derive(Default)]
pub(super) struct Service {
    /// The agent's `bootstrap_expect` setting.
    pub(super) bootstrap_expect: Option<u8>,
    /// Whether the agent starts without `retry_join`.
    pub(super) is_joined_by_hand: bool,
    /// The time at which the process is killed if it has not exited. Set when the agent is told to stop.
    pub(super) kill_at: Option<Duration>,
    /// Whether the administrator has stopped the agent and will start it manually.
    pub(super) is_disabled: bool,
    /// The time of the next start. Set during the pause after the agent has exited with an error.
    pub(super) restart_at: Option<Duration>,
}

impl Swarm {
    /// Installs the agent of a host. The next step starts it.
    pub(super) fn install(&mut self, host: u8) {
        let topology = self.topology;
        let expects = match topology.formation {
            Formation::Expect | Formation::Star => topology.servers().contains(&host),
            Formation::ExpectOnOne => host == 1,
            Formation::Manual => false,
        };
        let bootstrap_expect = if is_remote(host) {
            Some(topology.remote)
        } else {
            expects.then_some(topology.servers)
        };
        let service = Service {
            bootstrap_expect,
            ..Service::default()
        };
        self.services.insert(host, service);
    }

    pub(super) fn service(&mut self, host: u8) -> &mut Service {
        self.services.get_mut(&host).expect("an installed agent")
    }

    pub(super) fn manage_services(&mut self) {
        let now = self.now();
        let needs_care = |(host, service): (&u8, &Service)| {
            let is_overdue = service.kill_at.is_some_and(|at| now >= at);
            (is_overdue || !self.cluster.has_process(*host)).then_some(*host)
        };
        let hosts: Vec<u8> = self.services.iter().filter_map(needs_care).collect();
        for host in hosts {
            self.kill(host);
            if self.may_start(host) {
                let settings = self.topology.settings(host, &self.services[&host]);
                self.start(host, &settings);
            }
        }
        for (host, action) in [(COPY, Action::Copy), (DRILL, Action::Drill)] {
            if self.cluster.has_process(host) && !self.faults.has(host, action) {
                self.kill(host);
            }
        }
    }

    fn may_start(&mut self, host: u8) -> bool {
        let now = self.now();
        if let Some(why) = self.cluster.failure(host) {
            let is_damaged = self.damages.is_open(host) && why.contains("Nothing was changed");
            let is_copy = self.losses.has_copied && why.contains("copy");
            if is_damaged && why.contains("set-aside") {
                self.follow_exit_message(host, &why);
            } else if !is_damaged && !is_copy {
                self.fail(Broken::Exit, format!("n{host} exits: {why}"));
            }
            if now
                < *self
                    .service(host)
                    .restart_at
                    .get_or_insert(now + RESTART_PAUSE)
            {
                return false;
            }
        }
        self.service(host).restart_at = None;
        !self.faults.keeps_stopped(host) && !self.service(host).is_disabled
    }

    pub(super) fn start(&mut self, host: u8, settings: &str) {
        let address = self.cluster.address(host);
        self.cluster.net.set_name(name(host), address);
        self.cluster.allow_failure(host, true);
        self.cluster.start(host, settings);
        self.faults.thaw(host);
        self.faults.apply(&self.cluster);
        self.probe_new_process(host);
    }

    /// `kill -9`.
    pub(super) fn kill(&mut self, host: u8) {
        if self.cluster.has_process(host) {
            self.cluster.crash(host, Keep::Everything);
        }
        if let Some(service) = self.services.get_mut(&host) {
            service.kill_at = None;
        }
    }

    /// SIGTERM.
    pub(super) fn terminate(&mut self, host: u8) {
        if self.cluster.is_up(host) {
            self.cluster.terminate(host);
            self.expect_exit(host);
        } else {
            self.kill(host);
        }
    }

    /// Kills the agent of a host unless it exits in time.
    pub(super) fn expect_exit(&mut self, host: u8) {
        let deadline = self.now() + STOP_TIME_MAX;
        self.service(host).kill_at.get_or_insert(deadline);
    }
}
