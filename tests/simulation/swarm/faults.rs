//! The faults that are in effect.

use std::time::Duration;

use super::STEP;
use super::plan::Action;
use super::topology::HOSTS;
use crate::cluster::Cluster;
use crate::net::NetworkConditions;

/// Time of a sync on a slow disk. Such a disk still counts as working.
const SLOW_SYNC: Duration = Duration::from_millis(120);

/// Lost and duplicated packets per thousand in a lossy network. Hosts on such a network still count as connected.
const LOSS: u64 = 40;

/// Maximum one-way latency of a slow network. Hosts on such a network still count as connected: Consul supports round trips of 50
/// ms.
const SLOW_LATENCY: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(super) struct Fault {
    pub(super) action: Action,
    pub(super) hosts: Vec<u8>,
    pub(super) since: Duration,
    pub(super) until: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Faults(pub(super) Vec<Fault>);

impl Fault {
    /// Whether this fault drops the packets from `from` to `to`.
    fn cuts(&self, from: u8, to: u8) -> bool {
        let sender = self.hosts.contains(&from);
        let receiver = self.hosts.contains(&to);
        match self.action {
            Action::Isolate => sender != receiver,
            Action::CutLinks => sender && receiver && from != to,
            Action::Mute => sender && !receiver,
            Action::Deafen => !sender && receiver,
            _ => false,
        }
    }
}

impl Faults {
    /// The faults of one kind on a host.
    pub(super) fn of(&self, host: u8, action: Action) -> impl Iterator<Item = &Fault> {
        let faults = self.0.iter();
        faults.filter(move |fault| fault.action == action && fault.hosts.contains(&host))
    }

    pub(super) fn has(&self, host: u8, action: Action) -> bool {
        self.of(host, action).next().is_some()
    }

    /// Whether the agent of a host must not be started yet.
    pub(super) fn keeps_stopped(&self, host: u8) -> bool {
        use Action::{
            Crash, Damage, Leave, Move, PowerLoss, Rebuild, Restart, RollBack, RollBackFiles, Wipe,
        };
        [
            Crash,
            Damage,
            PowerLoss,
            Restart,
            Leave,
            Wipe,
            Move,
            RollBack,
            RollBackFiles,
            Rebuild,
        ]
        .into_iter()
        .any(|action| self.has(host, action))
    }

    /// Whether no fault affects the network between two hosts.
    pub(super) fn are_linked(&self, host: u8, other: u8) -> bool {
        let disturbs = |fault: &Fault| match fault.action {
            Action::Firewall | Action::Silence | Action::HalfOpen => {
                fault.hosts.contains(&host) || fault.hosts.contains(&other)
            }
            _ => fault.cuts(host, other) || fault.cuts(other, host),
        };
        host == other || !self.0.iter().any(disturbs)
    }

    /// Ends a freeze, because the frozen process is gone.
    pub(super) fn thaw(&mut self, host: u8) {
        for fault in self
            .0
            .iter_mut()
            .filter(|fault| fault.action == Action::Freeze)
        {
            fault.hosts.retain(|frozen| *frozen != host);
        }
    }

    /// Removes the faults that have expired, and returns whether there were any.
    pub(super) fn expire(&mut self, now: Duration) -> bool {
        let before = self.0.len();
        self.0.retain(|fault| fault.until > now);
        self.0.len() < before
    }

    /// Applies exactly these faults to the network, the disks and the processes.
    pub(super) fn apply(&self, cluster: &Cluster) {
        let net = &cluster.net;
        net.heal_all();
        for host in 1..=HOSTS {
            let address = cluster.address(host);
            let is_cut = |to: &u8| self.0.iter().any(|fault| fault.cuts(host, *to));
            for to in (1..=HOSTS).filter(is_cut) {
                net.cut_oneway(address, cluster.address(to));
            }
            net.set_firewalled(address, self.has(host, Action::Firewall));
            cluster.set_frozen(host, self.has(host, Action::Freeze));
            let latency = SLOW_SYNC * u32::from(self.has(host, Action::SlowDisk));
            cluster.set_disk_speed(host, latency, self.has(host, Action::StallDisk));
        }

        let has = |action| self.0.iter().any(|fault| fault.action == action);
        let lost = if has(Action::Lossy) { LOSS } else { 0 };
        let latency = if has(Action::SlowNetwork) {
            SLOW_LATENCY
        } else {
            STEP
        };
        net.set_conditions(NetworkConditions {
            lost,
            duplicated: lost,
            latency: (latency / 2, latency),
        });
    }
}
