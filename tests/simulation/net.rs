//! The simulated network: datagrams that may be lost, duplicated or reordered, and connections that behave like TCP.
//!
//! As with a real kernel, data is retransmitted after a partition, and a connection that gets no response times out. A
//! powered-off host does not respond, a host whose process died resets its connections, and a restarted host has no state for its
//! old connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use agent_env::{Random as _, SeededRandom};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use self::connection::Connection;

mod connection;
mod held;
mod socket;

pub(crate) use socket::{Process, SimNet};

/// Longest TCP retransmission timeout: Linux's `TCP_RTO_MAX`.
const RETRANSMIT_MAX: Duration = Duration::from_secs(120);

/// Interval of the checks for connections that have timed out.
const TIMEOUT_INTERVAL: Duration = Duration::from_secs(1);

/// Network conditions between any two hosts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NetworkConditions {
    /// Minimum and maximum latency of a message. Datagrams may be reordered within this range.
    pub(crate) latency: (Duration, Duration),
    /// Lost datagrams per thousand. On a connection, each loss causes a delay.
    pub(crate) lost: u64,
    /// Duplicated datagrams per thousand.
    pub(crate) duplicated: u64,
}

impl NetworkConditions {
    /// A good network.
    pub(crate) const GOOD: NetworkConditions = NetworkConditions {
        latency: (Duration::from_millis(1), Duration::from_millis(10)),
        lost: 0,
        duplicated: 0,
    };
}

/// The network of all hosts. Clones share its state.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<NetworkState>>);

/// The state of the whole network.
struct NetworkState {
    random: SeededRandom,
    conditions: NetworkConditions,
    now: Duration,
    hosts: BTreeMap<IpAddr, HostState>,
    /// The directions (sender, receiver) that are cut, each with the time at which it was cut.
    cut: BTreeMap<(IpAddr, IpAddr), Duration>,
    /// Host names, as in DNS.
    names: BTreeMap<String, IpAddr>,
    connections: BTreeMap<u64, Connection>,
    /// When connections were last checked for timeouts.
    timeouts_checked: Duration,
    datagrams: BTreeMap<(Duration, u64), Datagram>,
    /// The last serial number assigned to a connection or datagram.
    serial: u64,
    /// Digest of all deliveries: equal for equal runs.
    digest: DefaultHasher,
}

/// The sockets and power state of a host.
#[derive(Default)]
struct HostState {
    /// A host without power neither sends nor receives.
    powered_off: bool,
    /// Incremented at each start. The host has no state for connections of earlier starts.
    boot_id: u64,
    next_port: u16,
    /// Whether the agent is out of file descriptors, so that it cannot open or accept sockets.
    out_of_descriptors: bool,
    /// Whether a firewall drops new connections from other hosts.
    firewalled: bool,
    /// Whether the host's process receives nothing on the connections that it has opened to servers.
    holds_replies: bool,
    listeners: BTreeMap<u16, AcceptQueue>,
    udp: BTreeMap<u16, DatagramQueue>,
}

#[derive(Default)]
struct AcceptQueue {
    waiting: VecDeque<u64>,
    waker: Option<Waker>,
}

#[derive(Default)]
struct DatagramQueue {
    waiting: VecDeque<(Bytes, SocketAddr)>,
    waker: Option<Waker>,
}

struct Datagram {
    from: SocketAddr,
    to: SocketAddr,
    data: Bytes,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(NetworkState {
            random: SeededRandom::new(seed),
            conditions: NetworkConditions::GOOD,
            now: Duration::ZERO,
            hosts: BTreeMap::new(),
            cut: BTreeMap::new(),
            names: BTreeMap::new(),
            connections: BTreeMap::new(),
            timeouts_checked: Duration::ZERO,
            datagrams: BTreeMap::new(),
            serial: 0,
            digest: DefaultHasher::new(),
        })))
    }

    pub(crate) fn set_conditions(&self, conditions: NetworkConditions) {
        self.state().conditions = conditions;
    }

    /// Cuts one direction. Messages in transit are dropped, too.
    pub(crate) fn cut_oneway(&self, from: IpAddr, to: IpAddr) {
        let mut state = self.state();
        let now = state.now;
        state.cut.entry((from, to)).or_insert(now);
    }

    /// Cuts both directions.
    pub(crate) fn cut(&self, first: IpAddr, second: IpAddr) {
        self.cut_oneway(first, second);
        self.cut_oneway(second, first);
    }

    /// Restores both directions.
    pub(crate) fn heal(&self, first: IpAddr, second: IpAddr) {
        let mut state = self.state();
        state.cut.remove(&(first, second));
        state.cut.remove(&(second, first));
    }

    /// Restores all connections.
    pub(crate) fn heal_all(&self) {
        self.state().cut.clear();
    }

    /// Resets every connection of a host, like a firewall that loses its state.
    pub(crate) fn reset_connections(&self, host: IpAddr) {
        let mut state = self.state();
        let boot_id = state
            .hosts
            .get(&host)
            .map_or(0, |host_state| host_state.boot_id);
        for connection in state.connections.values_mut() {
            connection.reset_if_on(host, boot_id);
        }
    }

    /// Drops all further traffic on the existing connections of a host, like a NAT gateway that has lost its state. New
    /// connections work.
    pub(crate) fn silence_connections(&self, host: IpAddr) {
        for connection in self.state().connections.values_mut() {
            connection.silent |= connection.remote_end_on(host).is_some();
        }
    }

    /// Makes the existing connections of a host half-open: the host's ends are reset without notifying the peers.
    pub(crate) fn forget_connections(&self, host: IpAddr) {
        for connection in self.state().connections.values_mut() {
            if let Some(end) = connection.remote_end_on(host) {
                end.reset_and_wake();
            }
        }
    }

    /// While set, new connections to the host get no response. Its outgoing connections and datagrams are not affected.
    pub(crate) fn set_firewalled(&self, host: IpAddr, firewalled: bool) {
        self.state().hosts.entry(host).or_default().firewalled = firewalled;
    }

    /// Makes `name` resolve to `address`.
    pub(crate) fn set_name(&self, name: String, address: IpAddr) {
        self.state().names.insert(name, address);
    }

    /// While set, the agent of a host gets `EMFILE` for every new socket. Connections to it wait to be accepted.
    pub(crate) fn set_out_of_descriptors(&self, host: IpAddr, exhausted: bool) {
        let mut state = self.state();
        state.hosts.entry(host).or_default().out_of_descriptors = exhausted;
    }

    /// Powers a host off. Anything that its process sends afterwards is dropped.
    pub(crate) fn power_off(&self, host: IpAddr) {
        self.state().hosts.entry(host).or_default().powered_off = true;
    }

    /// Switches a host on, without any sockets.
    pub(crate) fn power_on(&self, host: IpAddr) {
        let mut state = self.state();
        let host_state = state.hosts.entry(host).or_default();
        host_state.powered_off = false;
        host_state.boot_id += 1;
        host_state.listeners.clear();
        host_state.udp.clear();
    }

    /// Sets the time to `now` and delivers everything that is due.
    pub(crate) fn advance(&self, now: Duration) {
        let mut state = self.state();
        state.now = now;
        state.deliver_datagrams();
        state.deliver_segments();
        if now - state.timeouts_checked >= TIMEOUT_INTERVAL {
            state.timeouts_checked = now;
            state.time_out_connections();
        }
    }

    /// The simulated time since the start.
    pub(crate) fn now(&self) -> Duration {
        self.state().now
    }

    /// Digest of all deliveries.
    pub(crate) fn digest(&self) -> u64 {
        self.state().digest.finish()
    }

    /// All cut directions, for the message of a scenario that times out.
    pub(crate) fn cuts(&self) -> BTreeSet<(IpAddr, IpAddr)> {
        self.state().cut.keys().copied().collect()
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock()
    }
}

impl NetworkState {
    fn serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn latency(&self, from: IpAddr, to: IpAddr) -> Duration {
        if from == to {
            return Duration::ZERO;
        }
        let (min, max) = self.conditions.latency;
        let spread = (max - min).as_micros() as u64;
        min + Duration::from_micros(self.random.below(spread + 1))
    }

    fn chance(&self, per_thousand: u64) -> bool {
        per_thousand > 0 && self.random.below(1000) < per_thousand
    }

    fn is_cut(&self, from: IpAddr, to: IpAddr) -> bool {
        self.cut.contains_key(&(from, to))
    }

    fn is_powered_off(&self, host: IpAddr) -> bool {
        self.hosts
            .get(&host)
            .is_none_or(|host_state| host_state.powered_off)
    }

    fn boot_id(&self, host: IpAddr) -> u64 {
        self.hosts
            .get(&host)
            .map_or(0, |host_state| host_state.boot_id)
    }

    fn send_datagram(&mut self, from: SocketAddr, to: SocketAddr, data: &[u8]) {
        let local = from.ip() == to.ip();
        if self.is_powered_off(from.ip()) || (!local && self.chance(self.conditions.lost)) {
            return;
        }
        let copies = if !local && self.chance(self.conditions.duplicated) {
            2
        } else {
            1
        };
        for _ in 0..copies {
            let due = self.now + self.latency(from.ip(), to.ip());
            let data = Bytes::copy_from_slice(data);
            let serial = self.serial();
            self.datagrams
                .insert((due, serial), Datagram { from, to, data });
        }
    }

    fn deliver_datagrams(&mut self) {
        while let Some(first) = self.datagrams.first_entry()
            && first.key().0 <= self.now
        {
            let Datagram { from, to, data } = first.remove();
            if self.is_cut(from.ip(), to.ip()) || self.is_powered_off(to.ip()) {
                continue;
            }
            (self.now, from, to, &data[..]).hash(&mut self.digest);
            let queue = self
                .hosts
                .get_mut(&to.ip())
                .and_then(|host_state| host_state.udp.get_mut(&to.port()));
            if let Some(queue) = queue {
                queue.waiting.push_back((data, from));
                if let Some(waker) = queue.waker.take() {
                    waker.wake();
                }
            }
        }
    }

    fn deliver_segments(&mut self) {
        let mut ids = Vec::new();
        for (id, connection) in &self.connections {
            if connection.has_segments() {
                ids.push(*id);
            }
        }
        for id in ids {
            let Some(mut connection) = self.connections.remove(&id) else {
                continue;
            };
            for end in [0, 1] {
                while self.deliver_next(id, &mut connection, end) {}
            }
            if !connection.is_over() {
                self.connections.insert(id, connection);
            }
        }
    }
}
