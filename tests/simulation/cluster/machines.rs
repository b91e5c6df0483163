//! Faults of single hosts, and the host state that checks can read without querying an agent.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use agent_env::{MemoryDisk, Net};
use agent_node::Node;
use agent_raft::{Observation, RaftId};
use uuid::Uuid;

use super::Cluster;
use super::host::Request;
use crate::net::Process;

/// The last observed Raft state of a server.
#[derive(Debug, Clone)]
pub(crate) struct RaftView {
    pub(crate) id: RaftId,
    pub(crate) cluster: Option<Uuid>,
    pub(crate) term: u64,
    pub(crate) leads: bool,
    /// The highest commit index so far: a restarted server reports a lower one at first.
    pub(crate) committed: u64,
    /// The sets of voters: two in a joint configuration, otherwise one.
    pub(crate) voters: Vec<BTreeSet<RaftId>>,
}

impl RaftView {
    pub(super) fn of(observation: &Observation, before: Option<Self>) -> Self {
        let state = &observation.state;
        Self {
            id: observation.id,
            cluster: observation.cluster,
            term: state.term,
            leads: state.leads,
            committed: state.committed.max(before.map_or(0, |view| view.committed)),
            voters: state.voters.clone(),
        }
    }
}

impl Cluster {
    /// The address of a host.
    pub(crate) fn address(&self, number: u8) -> IpAddr {
        self.hosts[&number].address.get()
    }

    /// Gives a stopped host another address. Packets to the old address are dropped from now on.
    pub(crate) fn move_to(&self, number: u8, address: IpAddr) {
        let host = &self.hosts[&number];
        assert!(!host.running.get());
        self.net.power_off(host.address.replace(address));
    }

    /// Freezes the process of a host, like SIGSTOP, or lets it continue.
    pub(crate) fn set_frozen(&self, number: u8, frozen: bool) {
        if let Some(runtime) = &mut *self.hosts[&number].runtime.borrow_mut() {
            runtime.frozen = frozen;
        }
    }

    /// Sets the latency of a disk sync on a host, and whether syncs stall indefinitely.
    pub(crate) fn set_disk_speed(&self, number: u8, latency: Duration, stalled: bool) {
        let disk = self.hosts[&number].disk();
        disk.set_sync_latency(latency);
        disk.set_sync_suspended(stalled);
    }

    /// Makes the agent of a host stop without leaving, like SIGTERM.
    pub(crate) fn terminate(&self, number: u8) {
        self.send_request(number, Request::Stop);
    }

    /// Number of processes that a host has started.
    pub(crate) fn starts(&self, number: u8) -> u64 {
        self.hosts[&number].starts.get()
    }

    /// Whether a host has a process, which may still be starting or exiting.
    pub(crate) fn has_process(&self, number: u8) -> bool {
        self.hosts[&number].runtime.borrow().is_some()
    }

    /// A new client of the API of a host. It connects over loopback, so faults of the network do not affect it.
    pub(crate) fn client(&self, number: u8) -> agent_client::Client {
        self.hosts[&number].client().0
    }

    /// The network as the applications on a host see it.
    pub(crate) fn applications_net(&self, number: u8) -> Arc<dyn Net> {
        self.hosts[&number].net(Process::Clients)
    }

    /// The disk of a host.
    pub(crate) fn disk(&self, number: u8) -> MemoryDisk {
        self.hosts[&number].disk()
    }

    /// Replaces the settings of a running host, for its next reload.
    pub(crate) fn edit_settings(&self, number: u8, settings: &str) {
        let host = &self.hosts[&number];
        host.settings.replace(settings.to_owned());
        *host.edited.lock() = Some(host.config());
    }

    /// Runs a task in the process of a host.
    pub(crate) fn spawn(&self, number: u8, task: impl Future<Output = ()> + 'static) {
        let runtime = self.hosts[&number].runtime.borrow();
        runtime
            .as_ref()
            .expect("the host has a process")
            .spawn(task);
    }

    /// Runs a task in the process of a host, and the cluster until the task has its result.
    pub(crate) fn complete<T: 'static>(
        &mut self,
        number: u8,
        limit: Duration,
        task: impl Future<Output = T> + 'static,
    ) -> T {
        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        self.spawn(number, async move {
            slot.replace(Some(task.await));
        });
        self.run_until(limit, |_| result.borrow().is_some());
        result.take().expect("a result in time")
    }

    /// Calls `read` on the agent of a host, using that host's clock. Returns `None` if the agent is not up.
    pub(crate) fn ask<T>(&self, number: u8, read: impl FnOnce(&Node) -> T) -> Option<T> {
        let host = &self.hosts[&number];
        let runtime = host.runtime.borrow();
        let _entered = runtime.as_ref()?.enter();
        host.node.borrow().as_ref().map(read)
    }

    /// The Raft state on the disk of a host, as last observed. `None` if no server has run on that disk.
    pub(crate) fn raft(&self, number: u8) -> Option<RaftView> {
        self.hosts[&number].raft.borrow().clone()
    }

    /// Whether the disk of a host has every committed entry of its cluster.
    pub(crate) fn has_all_committed(&self, number: u8) -> bool {
        let rules = &self.timeline_of(number).rules;
        let disk = &self.hosts[&number].disk_number;
        let raft = self.raft(number);
        raft.is_some_and(|raft| rules.has_all_committed(raft.id, disk.get()))
    }
}
