//! A simulated cluster: real nodes on simulated hosts, with clients on each of them, and checks in every step.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use agent_env::{Keep, Random as _, SeededRandom};
use agent_node::Node;
use tests::{Source, Violation};

use self::host::{Host, Request};
use self::timelines::Timeline;
use crate::clients::Shared;
use crate::host_clock::HostClock;
use crate::net::Network;
use crate::server_info::ServerInfo;

mod checks;
mod disks;
mod host;
mod machines;
mod runtime;
mod timelines;

pub(crate) use disks::Backup;
pub(crate) use machines::RaftView;
pub(crate) use runtime::{Runtime, elapsed, running_process};

/// Number of steps between two checks of a condition.
const STEPS_PER_CHECK: u64 = 10;

/// Time limit, in simulated time, for any condition that must eventually hold on a healthy network. Failure detection, two joins
/// and several elections take much less time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// A simulation run with hosts 1, 2, ... at 10.0.0.N. No host is started at first.
pub(crate) struct Cluster {
    /// Simulated time since the start.
    now: Duration,
    /// Simulated time of a step. Timers are exact in any case, but messages arrive only between steps.
    step_time: Duration,
    /// Decides in which order the hosts run in a step.
    order: SeededRandom,
    pub(crate) net: Network,
    pub(crate) random: SeededRandom,
    /// State of the clients of the first timeline.
    pub(crate) shared: Rc<Shared>,
    hosts: BTreeMap<u8, Rc<Host>>,
    seed: u64,
    timelines: Vec<Timeline>,
    /// The highest disk number assigned so far.
    disks: u64,
    /// Kinds of alarms that are expected in this scenario.
    allowed_alarms: Vec<&'static str>,
    /// Number of clusters that may form in this run.
    allowed_clusters: usize,
}

pub(crate) fn ip(number: u8) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, number).into()
}

impl Cluster {
    /// Creates hosts 1 to `hosts` without starting them.
    pub(crate) fn new(seed: u64, hosts: u8) -> Self {
        let net = Network::new(seed);
        let first = Timeline::first();
        let shared = Rc::clone(&first.shared);
        let host = |number| Host::new(number, seed, &net, &shared);
        let hosts = (1..=hosts).map(|number| (number, Rc::new(host(number))));
        let hosts = hosts.collect();
        Self {
            now: Duration::ZERO,
            step_time: Duration::from_millis(1),
            order: SeededRandom::new(!seed),
            net,
            random: SeededRandom::new(seed),
            shared,
            hosts,
            seed,
            timelines: vec![first],
            disks: u8::MAX.into(),
            allowed_alarms: Vec::new(),
            allowed_clusters: 1,
        }
    }

    /// Allows several clusters in this run. They must never merge.
    pub(crate) fn allow_clusters(&mut self, number: usize) {
        self.allowed_clusters = number;
    }

    /// Allows a fork that the agents cannot prevent and whose sides are not known in advance.
    pub(crate) fn allow_fork(&mut self) {
        for timeline in &mut self.timelines {
            timeline.rules.allow_fork();
        }
    }

    /// Sets the simulated time of a step. Longer steps make a run cheaper, and add to the latency of the network.
    pub(crate) fn set_step_time(&mut self, time: Duration) {
        self.step_time = time;
    }

    /// Simulated time since the start.
    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    /// Allows alarms of this kind at the end of the run. Any other alarm counts as a false alarm.
    pub(crate) fn allow_alarm(&mut self, kind: &'static str) {
        self.allowed_alarms.push(kind);
    }

    /// Allows the agent of a host to refuse to start, or to exit with an error.
    pub(crate) fn allow_failure(&self, number: u8, allowed: bool) {
        self.hosts[&number].may_fail.set(allowed);
    }

    /// The error with which the agent of a host has exited after its last start.
    pub(crate) fn failure(&self, number: u8) -> Option<String> {
        self.hosts[&number].failure.borrow().clone()
    }

    /// Returns true with a probability of 1 in `n`.
    pub(crate) fn one_in(&self, n: u64) -> bool {
        self.random.below(n) == 0
    }

    /// Chooses `count` of `hosts` at random. Returns the chosen hosts and the remaining ones.
    pub(crate) fn choose(&self, count: usize, hosts: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let mut others = hosts.to_vec();
        let choose = |_| others.remove(self.random.below(others.len() as u64) as usize);
        ((0..count).map(choose).collect(), others)
    }

    /// Cuts each of `these` hosts off from each of `those`.
    pub(crate) fn partition(&self, these: &[u8], those: &[u8]) {
        for this in these {
            for that in those {
                self.net.cut(self.address(*this), self.address(*that));
            }
        }
    }

    /// Sets whether the agent of a host is out of file descriptors, for both files and sockets.
    pub(crate) fn set_out_of_descriptors(&self, number: u8, exhausted: bool) {
        self.hosts[&number].disk().set_out_of_descriptors(exhausted);
        self.net
            .set_out_of_descriptors(self.address(number), exhausted);
    }

    /// Sets the node name of a host from its next start on.
    pub(crate) fn rename(&self, number: u8, name: String) {
        self.hosts[&number].name.replace(name);
    }

    /// A random time up to `max`.
    pub(crate) fn time_up_to(&self, max: Duration) -> Duration {
        Duration::from_millis(self.random.below(max.as_millis() as u64 + 1))
    }

    /// Starts a stopped host. `settings` are additional members of its JSON configuration object.
    pub(crate) fn start(&mut self, number: u8, settings: &str) {
        let host = Rc::clone(&self.hosts[&number]);
        assert!(!host.running.replace(true), "n{number} is running already");
        *host.settings.borrow_mut() = settings.to_owned();
        host.failure.take();
        host.runtime.take();
        self.net.power_on(host.address.get());
        let runtime = Runtime::start(format!("n{number}"), Rc::clone(&host).run());
        host.runtime.replace(Some(runtime));
    }

    /// Starts a stopped host with its previous settings.
    pub(crate) fn restart(&mut self, number: u8) {
        let settings = self.hosts[&number].settings.borrow().clone();
        self.start(number, &settings);
    }

    /// Stops a host immediately. `keep` selects which unsynced data survives.
    pub(crate) fn crash(&mut self, number: u8, keep: Keep<'_>) {
        let host = &self.hosts[&number];
        if !matches!(keep, Keep::Everything) {
            self.net.power_off(host.address.get());
        }
        host.running.set(false);
        host.runtime.take();
        host.clear_node();
        host.inspector.take();
        host.disk().crash(keep);
    }

    /// Sets a random latency of up to 40 ms for each sync of a host's disk.
    pub(crate) fn randomize_sync_latency(&self, number: u8) {
        let latency = self.time_up_to(Duration::from_millis(40));
        self.hosts[&number].disk().set_sync_latency(latency);
    }

    /// The clocks of a host.
    pub(crate) fn clock(&self, number: u8) -> &HostClock {
        &self.hosts[&number].clock
    }

    /// Adds a client that holds a lock, from the next start of the host on.
    pub(crate) fn start_lock_holder(&self, number: u8) {
        self.hosts[&number].has_lock_holder.set(true);
    }

    /// Starts a graceful leave of a host, like `agent leave`.
    pub(crate) fn leave(&self, number: u8) {
        self.send_request(number, Request::Leave);
    }

    /// Makes a running host request a leadership transfer.
    pub(crate) fn transfer(&self, number: u8) {
        self.send_request(number, Request::Transfer(None));
    }

    /// Makes a running host request a leadership transfer to `to`.
    pub(crate) fn transfer_to(&self, number: u8, to: u8) {
        let to = self.hosts[&to].node.borrow().as_ref().map(Node::id);
        self.send_request(number, Request::Transfer(to));
    }

    /// The leader with the highest term, if there is one.
    pub(crate) fn leader(&self) -> Option<u8> {
        let leaders = self.hosts.keys().filter_map(|number| {
            let info = self.server_info(*number).filter(|info| info.leads)?;
            Some((info.term, *number))
        });
        leaders.max().map(|(_, number)| number)
    }

    /// Makes a running host join another one.
    pub(crate) fn join(&self, number: u8, other: u8) {
        self.send_request(number, Request::Join(self.address(other).to_string()));
    }

    fn send_request(&self, number: u8, request: Request) {
        let requests = self.hosts[&number].requests.borrow();
        let sent = requests.as_ref().map(|sender| sender.send(request).is_ok());
        assert_eq!(sent, Some(true), "n{number} is not up");
    }

    /// Whether the agent of a host is running.
    pub(crate) fn is_up(&self, number: u8) -> bool {
        self.hosts[&number].node.borrow().is_some()
    }

    /// Whether a host was started and has not stopped.
    pub(crate) fn is_running(&self, number: u8) -> bool {
        self.hosts[&number].running.get()
    }

    /// Advances the simulation by `time` and checks the rules in each step.
    pub(crate) fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.step();
        }
    }

    /// Advances the simulation by a random time up to `max`.
    pub(crate) fn run_up_to(&mut self, max: Duration) {
        self.run(self.time_up_to(max));
    }

    /// Advances the simulation until `condition` holds, for at most `limit`.
    pub(crate) fn run_until(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) {
        let until = self.now + limit;
        while self.now < until && !condition(self) {
            self.step();
        }
    }

    /// Advances the simulation until `condition` returns `Ok`.
    ///
    /// # Panics
    /// If it does not within [`RECOVERY_TIMEOUT`].
    pub(crate) fn wait_until(
        &mut self,
        what: &str,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) {
        self.wait_until_within(RECOVERY_TIMEOUT, what, condition);
    }

    /// Like [`Cluster::wait_until`], with another time limit.
    pub(crate) fn wait_until_within(
        &mut self,
        limit: Duration,
        what: &str,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) {
        let begun = self.now;
        loop {
            for _ in 0..STEPS_PER_CHECK {
                self.step();
            }
            match condition(self) {
                Ok(()) => return,
                Err(missing) => assert!(
                    self.now - begun < limit,
                    "timed out: {what}: {missing}; cut: {:?}",
                    self.net.cuts()
                ),
            }
        }
    }

    /// Advances the simulation by one step, and checks the rules.
    fn step(&mut self) {
        if let Err(broken) = self.try_step() {
            panic!("after {:?}: {broken}", self.now);
        }
    }

    /// Advances the simulation by one step.
    ///
    /// # Errors
    /// A rule is broken.
    pub(crate) fn try_step(&mut self) -> Result<(), Violation> {
        self.net.advance(self.now);
        runtime::set_elapsed(self.now);

        let mut waiting = Vec::with_capacity(self.hosts.len());
        for host in self.hosts.values() {
            if host.runtime.borrow().is_some() {
                waiting.push(host);
            }
        }

        let mut exited = Vec::new();
        while !waiting.is_empty() {
            let host = waiting.swap_remove(self.order.below(waiting.len() as u64) as usize);
            if let Some(runtime) = &mut *host.runtime.borrow_mut() {
                runtime.run_for(self.step_time);
                if runtime.has_exited() {
                    exited.push(host.number);
                }
            }
        }

        self.now += self.step_time;
        self.reap()?;
        self.check()?;
        for number in exited {
            self.crash(number, Keep::Everything);
        }
        Ok(())
    }

    /// Cleans up the processes of agents that have exited with an error. Returns a violation unless the agent is allowed to fail.
    fn reap(&mut self) -> Result<(), Violation> {
        let exited = self.hosts.values().find(|host| host.has_failed());
        let Some(host) = exited.cloned() else {
            return Ok(());
        };
        if !host.may_fail.get() {
            let why = self.failure(host.number).unwrap_or_default();
            return Err(format!("n{} failed: {why}", host.number));
        }
        self.crash(host.number, Keep::Everything);
        self.reap()
    }

    /// Checks Raft's rules in each timeline, that timelines exchange no entry, and the number of clusters.
    fn check(&mut self) -> Result<(), Violation> {
        let mut changed = false;
        for (number, host) in &self.hosts {
            let mut inspector = host.inspector.borrow_mut();
            let Some(inspector) = inspector.as_mut() else {
                continue;
            };
            let observation = inspector.observe().map_err(|e| format!("n{number}: {e}"))?;
            let Some(observation) = observation else {
                continue;
            };

            let before = host.raft.take();
            host.raft.replace(Some(RaftView::of(&observation, before)));
            changed = true;
            let source = Source {
                disk: host.disk_number.get(),
                process: host.starts.get(),
            };
            timelines::observe(&mut self.timelines, host.timeline(), source, &observation)
                .map_err(|violation| format!("n{number}: {violation}"))?;
            if observation.state.leads {
                let mut history = self.shared.history.borrow_mut();
                history.record((observation.cluster, observation.state.term, *number));
            }
        }

        if !changed {
            return Ok(());
        }
        for timeline in &mut self.timelines {
            timeline.rules.check_quorums()?;
        }
        let clusters = self.clusters();
        if clusters > self.allowed_clusters {
            return Err(format!("too many clusters: {clusters}"));
        }
        Ok(())
    }

    /// Number of clusters that have formed in this run.
    pub(crate) fn clusters(&self) -> usize {
        let ids = self
            .timelines
            .iter()
            .flat_map(|timeline| timeline.rules.clusters());
        ids.collect::<BTreeSet<_>>().len()
    }

    /// Number of alive members that a host sees in the WAN pool.
    pub(crate) fn alive_wan_members(&self, number: u8) -> usize {
        let node = self.hosts[&number].node.borrow();
        let members = node
            .as_ref()
            .map(|node| {
                node.membership()
                    .pools()
                    .wan(&node.permissions_without_token())
                    .rows
            })
            .unwrap_or_default();
        members
            .iter()
            .filter(|member| member.status == agent_gossip::Status::Alive)
            .count()
    }

    /// The digest of the run.
    pub(crate) fn digest(&self) -> u64 {
        let mut history = self.shared.history.borrow_mut();
        for timeline in &self.timelines {
            history.record(timeline.shared.registers.borrow().trace());
        }
        history.record((self.seed, self.now, self.net.digest()));
        history.digest()
    }

    /// State of the server on a host. `None` for a client or a stopped host.
    pub(crate) fn server_info(&self, number: u8) -> Option<ServerInfo> {
        ServerInfo::of(self.hosts.get(&number)?.node.borrow().as_ref()?)
    }

    /// Makes a server write `keys` keys concurrently.
    pub(crate) fn fill(&self, number: u8, keys: u64) {
        self.send_request(number, Request::Fill(keys));
    }
}

/// All members of the LAN pool that a node knows.
pub(crate) fn lan_members(node: &Node) -> Vec<Arc<agent_gossip::Member>> {
    node.membership()
        .pools()
        .lan(&node.permissions_without_token())
        .rows
}
