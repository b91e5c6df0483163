//! Carries out the events of a plan.

use std::net::Ipv4Addr;
use std::time::Duration;

use agent_env::{Keep, Random as _};

use super::faults::Fault;
use super::plan::{Action, Event, Target, word};
use super::services::Service;
use super::topology::{COPY, Formation, is_remote, name};
use super::{Broken, Swarm};

/// How long an administrator waits for a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(6);

impl Swarm {
    pub(super) fn carry_out(&mut self, event: &Event) {
        let action = event.action;
        let lasts = event.lasts;
        let hosts = self.resolve(&event.target);
        self.note(format!("{} {hosts:?} for {lasts:?}", word(action)));
        let Some(&first) = hosts.first() else {
            return;
        };

        match action {
            Action::Transfer => self.transfer(first),
            Action::BackUp => hosts.iter().for_each(|host| self.back_up(*host)),
            Action::Copy => self.start_copy(first, lasts),
            Action::Undo => self.delete_and_undo().unwrap_or_default(),
            Action::Leak => self.leak(),
            Action::DamageRunning => hosts.iter().for_each(|host| self.damage_running(*host)),
            Action::Verify => self.verify(first),
            Action::Save => self.save(),
            Action::Restore => self.restore(),
            Action::Drill => self.start_drill(lasts),
            Action::Recover => {
                let recovered = hosts.into_iter().find(|host| self.recover(*host).is_ok());
                recovered.into_iter().for_each(|host| self.kill(host));
            }
            Action::Rebuild => {
                self.rebuild();
                self.add_fault(action, self.topology.servers(), lasts);
            }
            _ => {
                let hosts = hosts.into_iter().filter(|host| self.strike(action, *host));
                let hosts = hosts.collect();
                self.add_fault(action, hosts, lasts);
            }
        }

        // The fault may be over before the next regular check.
        self.check_progress();
        self.watch_exposure();
    }

    fn resolve(&self, target: &Target) -> Vec<u8> {
        let leader = self.leader.as_ref().map_or(1, |leader| leader.host);
        let mut hosts = self.topology.servers();
        let agents = self.topology.agents();
        match target {
            Target::Leader => hosts.retain(|host| *host == leader),
            Target::Followers => hosts.retain(|host| *host != leader),
            Target::Hosts(named) => hosts.clone_from(named),
        }
        // A minimized plan may refer to hosts that are no longer in its topology.
        hosts.retain(|host| agents.contains(host));
        hosts
    }

    pub(super) fn add_fault(&mut self, action: Action, hosts: Vec<u8>, lasts: Duration) {
        let since = self.now();
        self.faults.0.push(Fault {
            action,
            hosts,
            since,
            until: since + lasts,
        });
        self.faults.apply(&self.cluster);
    }

    /// Starts a fault on a host. Returns whether that was possible.
    fn strike(&mut self, action: Action, host: u8) -> bool {
        let address = self.cluster.address(host);
        match action {
            Action::Crash => self.kill(host),
            Action::PowerLoss => self.cluster.crash(host, Keep::Torn(&self.random)),
            Action::Silence => self.cluster.net.silence_connections(address),
            Action::HalfOpen => self.cluster.net.forget_connections(address),
            Action::Restart => self.terminate(host),
            Action::Leave => return self.leave(host),
            Action::Wipe => return self.wipe(host),
            Action::Damage => return self.damage_stopped(host),
            Action::RollBack | Action::RollBackFiles => return self.roll_back(action, host),
            Action::Move => {
                self.kill(host);
                let [high, low] = (self.random.next_u64() as u16).to_be_bytes();
                let address = Ipv4Addr::new(10, high, low, host);
                self.cluster.move_to(host, address.into());
            }
            _ => {}
        }
        true
    }

    fn leave(&mut self, host: u8) -> bool {
        if !self.is_running(host) {
            return false;
        }
        self.cluster.leave(host);
        self.expect_exit(host);
        self.losses.unbound_clients.insert(host);
        if self.topology.formation == Formation::Star && host == 1 {
            self.need_person("n1 has left, and has no join list");
        }
        true
    }

    /// Wipes the disk of a host, unless it is the last intact copy of the data. Losing that copy is covered by `Action::Rebuild`.
    fn wipe(&mut self, host: u8) -> bool {
        let is_server = self.topology.servers().contains(&host);
        if is_remote(host) || (is_server && !self.has_other_intact_copy(host)) {
            return false;
        }
        self.kill(host);
        self.replace_disk(host);
        self.losses.unbound_clients.insert(host);
        true
    }

    pub(super) fn back_up(&mut self, host: u8) {
        let raft = self.cluster.raft(host).filter(|raft| raft.committed > 0);
        if let Some(raft) = raft
            && self.cluster.is_up(host)
            && !self.damages.is_open(host)
        {
            let backup = self.cluster.back_up(host);
            self.backups.insert(host, (backup, raft.committed));
        }
    }

    fn roll_back(&mut self, action: Action, host: u8) -> bool {
        let Some((backup, committed)) = self.backups.get(&host) else {
            return false;
        };
        let is_by_file = action == Action::RollBackFiles
            && self.cluster.is_up(host)
            && !self.damages.is_open(host);
        let later = is_by_file.then(|| self.cluster.back_up(host));
        let mixed = later.and_then(|later| backup.with_json_files_of(&later));
        self.cluster.crash(host, Keep::Everything);
        self.cluster.restore(host, mixed.as_ref().unwrap_or(backup));
        self.expose_rollback(host, *committed);
        true
    }

    fn start_copy(&mut self, original: u8, lasts: Duration) {
        let is_possible = self.cluster.is_up(original)
            && !self.cluster.has_process(COPY)
            && !self.damages.is_open(original);
        if !is_possible {
            return;
        }
        let Some(raft) = self.cluster.raft(original) else {
            return;
        };
        let backup = self.cluster.back_up(original);
        self.cluster.restore(COPY, &backup);
        self.expose_copy(original, raft.committed);
        self.add_fault(Action::Copy, vec![COPY], lasts);
        self.start(COPY, &self.topology.settings(original, &Service::default()));
    }

    fn transfer(&mut self, to: u8) {
        let id = self.cluster.node_id(to);
        let mut hosts = self.topology.primary().into_iter();
        let Some((via, id)) = hosts.rfind(|host| self.is_working(*host)).zip(id) else {
            return;
        };
        let was_stopped = !self.cluster.has_process(to);
        let api = self.api(via).with_timeout(TRANSFER_TIMEOUT);
        let result =
            self.call(async move { api.raft_transfer_leader(Some(&id.to_string())).await });
        if result.is_ok() && was_stopped && !self.cluster.has_process(to) {
            let what = format!(
                "a transfer to {} succeeds although that server is stopped",
                name(to)
            );
            self.report(Broken::FalseSuccess, what);
        }
    }
}
