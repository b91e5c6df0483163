//! A TCP connection: two ends with their segments in transit.

use std::collections::VecDeque;
use std::hash::Hash as _;
use std::net::{IpAddr, SocketAddr};
use std::task::Waker;
use std::time::Duration;

use agent_env::Random as _;
use bytes::Bytes;

use super::{NetworkState, RETRANSMIT_MAX};

/// Maximum number of bytes in one direction that are in transit or not read yet.
const WINDOW_BYTES: usize = 256 * 1024;

/// Maximum number of bytes in transit while no acknowledgement can arrive.
const UNACKNOWLEDGED_MAX: usize = 64 * 1024;

/// Time without an answer after which the kernel ends a connection, with the agent's options for keepalive and
/// `TCP_USER_TIMEOUT`.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Time until the first keepalive probe. A host that has no state for the connection responds with a reset.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);

/// A TCP segment.
#[derive(Debug, Hash)]
pub(super) enum Segment {
    /// SYN: the client opens the connection.
    Open,
    /// SYN-ACK: the server accepts it.
    Accept,
    Data(Bytes),
    /// FIN: this end sends no more data.
    End,
    /// RST: the other end does not exist.
    Reset,
}

/// A connection. End 0 is the client's, end 1 the server's.
pub(super) struct Connection {
    pub(super) ends: [End; 2],
    /// Whether the network drops all its segments.
    pub(super) silent: bool,
}

pub(super) struct End {
    pub(super) addr: SocketAddr,
    /// The boot id of the host that owns this end. `None` while the host has no state for the connection.
    boot_id: Option<u64>,
    /// Whether the socket is still open in the host's process.
    pub(super) open: bool,
    pub(super) established: bool,
    /// The connection was reset: nothing is sent or received any more.
    pub(super) reset: bool,
    /// The other end has sent a FIN.
    pub(super) ended: bool,
    /// This end has sent a FIN.
    pub(super) shut: bool,
    outgoing: VecDeque<(Duration, Segment)>,
    pub(super) incoming: VecDeque<Bytes>,
    /// Whether the process reads nothing from this end. The received data stays in the socket's buffer, even after a reset.
    pub(super) held: bool,
    /// Number of sent bytes that the process at the other end has not read.
    pub(super) unread: usize,
    /// Delivered bytes without an acknowledgement.
    unacknowledged: usize,
    /// The time since which the first segment in transit has been blocked.
    stalled: Option<Duration>,
    /// The time since which the other end has been unreachable or has had no state for the connection.
    unanswered: Option<Duration>,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl End {
    fn new(addr: SocketAddr, boot_id: Option<u64>) -> Self {
        Self {
            addr,
            boot_id,
            open: boot_id.is_some(),
            established: false,
            reset: false,
            ended: false,
            shut: false,
            outgoing: VecDeque::new(),
            incoming: VecDeque::new(),
            held: false,
            unread: 0,
            unacknowledged: 0,
            stalled: None,
            unanswered: None,
            reader: None,
            writer: None,
        }
    }

    pub(super) fn can_send(&self) -> bool {
        self.unread < WINDOW_BYTES
    }

    pub(super) fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()]
            .into_iter()
            .flatten()
        {
            waker.wake();
        }
    }

    /// Whether this end's SYN is still in transit.
    pub(super) fn is_opening(&self) -> bool {
        matches!(self.outgoing.front(), Some((_, Segment::Open)))
    }

    pub(super) fn reset_and_wake(&mut self) {
        self.reset = true;
        self.outgoing.clear();
        if !self.held {
            self.incoming.clear();
        }
        self.wake();
    }
}

impl Connection {
    pub(super) fn new(from: SocketAddr, boot_id: u64, to: SocketAddr) -> Self {
        Self {
            ends: [End::new(from, Some(boot_id)), End::new(to, None)],
            silent: false,
        }
    }

    /// Whether a segment is in transit.
    pub(super) fn has_segments(&self) -> bool {
        !(self.ends[0].outgoing.is_empty() && self.ends[1].outgoing.is_empty())
    }

    /// Returns the open end on `host`, unless the connection is a loopback connection.
    pub(super) fn remote_end_on(&mut self, host: IpAddr) -> Option<&mut End> {
        let is_local = self.ends[0].addr.ip() == self.ends[1].addr.ip();
        let mut ends = self.ends.iter_mut();
        ends.find(|end| !is_local && end.open && end.addr.ip() == host)
    }

    /// Whether the connection is finished and can be removed.
    pub(super) fn is_over(&self) -> bool {
        self.ends
            .iter()
            .all(|end| !end.open && (end.reset || end.outgoing.is_empty()))
    }

    /// Resets both ends if one of them belongs to `host` with this boot id.
    pub(super) fn reset_if_on(&mut self, host: IpAddr, boot_id: u64) {
        let on_it = |end: &End| end.addr.ip() == host && end.boot_id == Some(boot_id);
        if self.ends.iter().any(on_it) {
            self.ends.iter_mut().for_each(End::reset_and_wake);
        }
    }

    /// Marks the server's end as open, and records the boot id of its host.
    pub(super) fn accepted(&mut self, boot_id: u64) {
        self.ends[1].boot_id = Some(boot_id);
        self.ends[1].open = true;
        self.ends[1].established = true;
    }
}

impl NetworkState {
    /// Sends a segment from `end` of a connection.
    pub(super) fn send(&mut self, connection: &mut Connection, end: usize, segment: Segment) {
        let from = &connection.ends[end];
        let to = &connection.ends[1 - end];
        if from.reset || self.is_powered_off(from.addr.ip()) {
            return;
        }
        let mut due = self.now + self.latency(from.addr.ip(), to.addr.ip());
        if from.addr.ip() != to.addr.ip() && self.chance(self.conditions.lost) {
            // Lost once and retransmitted.
            due += Duration::from_millis(200);
        }
        if let Segment::Data(data) = &segment {
            connection.ends[end].unread += data.len();
        }
        connection.ends[end].outgoing.push_back((due, segment));
    }

    /// Resets the ends that have had no answer for too long.
    pub(super) fn time_out_connections(&mut self) {
        let mut connections = std::mem::take(&mut self.connections);
        for connection in connections.values_mut() {
            for end in [0, 1] {
                let limit = self.timeout(connection, end);
                let own = &mut connection.ends[end];
                own.unanswered = limit.map(|_| own.unanswered.unwrap_or(self.now));
                if let Some((since, limit)) = own.unanswered.zip(limit)
                    && self.now - since >= limit
                {
                    own.reset_and_wake();
                }
            }
        }
        connections.retain(|_, connection| !connection.is_over());
        self.connections = connections;
    }

    /// The time after which `end` is reset if nothing changes; `None` if the other end answers.
    fn timeout(&self, connection: &Connection, end: usize) -> Option<Duration> {
        let own = &connection.ends[end];
        let other = &connection.ends[1 - end];
        if self.is_blocked(connection, end) || self.is_cut(other.addr.ip(), own.addr.ip()) {
            return Some(SILENCE_MAX);
        }
        let is_forgotten = other.reset || other.boot_id != Some(self.boot_id(other.addr.ip()));
        (own.established && is_forgotten).then_some(KEEPALIVE_IDLE)
    }

    /// Whether the network drops the next segment of `end`.
    fn is_blocked(&self, connection: &Connection, end: usize) -> bool {
        let sender = &connection.ends[end];
        let from = sender.addr.ip();
        let to = connection.ends[1 - end].addr.ip();
        let is_firewalled = || self.hosts.get(&to).is_some_and(|host| host.firewalled);
        connection.silent
            || self.is_cut(from, to)
            || self.is_powered_off(to)
            || (sender.is_opening() && from != to && is_firewalled())
    }

    /// Delivers the first segment that `end` sent, if it is due and not blocked. Returns whether there may be more to
    /// deliver.
    pub(super) fn deliver_next(
        &mut self,
        id: u64,
        connection: &mut Connection,
        end: usize,
    ) -> bool {
        let [from, to] = [
            connection.ends[end].addr.ip(),
            connection.ends[1 - end].addr.ip(),
        ];
        let is_blocked = self.is_blocked(connection, end);
        let sender = &mut connection.ends[end];
        if sender.boot_id.is_some() && self.is_powered_off(from) {
            sender.outgoing.clear();
            return false;
        }
        let Some((due, _)) = sender.outgoing.front_mut() else {
            return false;
        };
        if *due > self.now {
            return false;
        }

        let back_is_cut = self.is_cut(to, from);
        if is_blocked || (back_is_cut && sender.unacknowledged > UNACKNOWLEDGED_MAX) {
            sender.stalled.get_or_insert(self.now);
            return false;
        }
        if let Some(since) = sender.stalled.take() {
            // The segment is retransmitted after a timeout, which has kept doubling while the path was blocked.
            let pause = (self.now - since).min(RETRANSMIT_MAX).as_millis() as u64;
            *due = self.now + Duration::from_millis(self.random.below(pause + 1));
            return true;
        }

        let Some((_, segment)) = sender.outgoing.pop_front() else {
            return false;
        };
        (self.now, id, end, &segment).hash(&mut self.digest);
        if let Segment::Data(data) = &segment {
            sender.unacknowledged = if back_is_cut {
                sender.unacknowledged + data.len()
            } else {
                0
            };
        }
        self.arrive(id, connection, 1 - end, segment);
        true
    }

    /// Handles the arrival of a segment at `end`.
    fn arrive(&mut self, id: u64, connection: &mut Connection, end: usize, segment: Segment) {
        let addr = connection.ends[end].addr;
        let boot_id = self.boot_id(addr.ip());
        if matches!(segment, Segment::Open) {
            let host_state = self.hosts.entry(addr.ip()).or_default();
            match host_state.listeners.get_mut(&addr.port()) {
                Some(listener) => {
                    connection.accepted(boot_id);
                    listener.waiting.push_back(id);
                    if let Some(waker) = listener.waker.take() {
                        waker.wake();
                    }
                    self.send(connection, end, Segment::Accept);
                }
                None => self.send(connection, end, Segment::Reset),
            }
            return;
        }

        if matches!(segment, Segment::Reset) {
            connection.ends[end].reset_and_wake();
            return;
        }

        let unknown = connection.ends[end].boot_id != Some(boot_id);
        let receiver = &mut connection.ends[end];
        if unknown || !receiver.open || receiver.reset {
            // The end is closed or belongs to an earlier boot, so it responds to the first data with a reset.
            let already_reset = receiver.boot_id.is_none();
            if !already_reset && matches!(segment, Segment::Data(_) | Segment::End) {
                receiver.reset_and_wake();
                receiver.reset = receiver.open;
                receiver.boot_id = None;
                let back = self.now + self.latency(addr.ip(), connection.ends[1 - end].addr.ip());
                connection.ends[end]
                    .outgoing
                    .push_back((back, Segment::Reset));
            }
            return;
        }

        match segment {
            Segment::Accept => receiver.established = true,
            Segment::Data(data) => receiver.incoming.push_back(data),
            Segment::End => receiver.ended = true,
            Segment::Open | Segment::Reset => {}
        }
        receiver.wake();
    }
}
