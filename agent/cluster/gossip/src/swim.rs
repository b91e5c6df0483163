//! Integration of foca: its parameters, its outputs and its timers.

use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{
    Config, Incarnation, Notification, OwnedNotification, PeriodicParams, Timer, TimerToken,
};
use libm::log10;
use rand::rngs::StdRng;
use tokio::time::Instant;
use uuid::Uuid;

use super::Settings;
use super::codec::{Item, PAYLOAD_MAX, append_to_ack, encode_datagram};
use super::foca_codec::Codec;
use super::identity::Identity;
use super::metadata::SharedMetadata;
use agent_types::coordinate::Coordinate;

/// foca with this crate's types.
pub(crate) type Swim = foca::Foca<Identity, Codec, StdRng, SharedMetadata>;

/// Number of members that receive each gossip round, and that are asked for an indirect probe.
const FANOUT: usize = 3;
/// Multiplied by the number of decimal digits of the member count, this gives how often an update is sent. memberlist's default.
const RETRANSMIT_MULT: u32 = 4;
/// Time between announcements to a random member, which responds with other members that it knows.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(30);
/// Time between announcements to dead members. Exchanges over TCP try them more often.
const ANNOUNCE_DOWN_INTERVAL: Duration = Duration::from_secs(65);
/// Minimum number of transmissions of an update, no matter how many updates are queued.
const TRANSMISSIONS_MIN: u32 = 2;

/// The factor by which the interval between two comparisons is longer than in a pool of `small` members. It grows by one with
/// each doubling of the pool, to limit the load. Consul and memberlist do the same.
pub fn interval_factor(members: usize, small: usize) -> u32 {
    let doublings = members.div_ceil(small).next_power_of_two().ilog2();
    doublings + 1
}

/// The pool size and load from which foca's parameters are computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Size {
    /// Number of living members.
    pub(crate) members: usize,
    /// Number of queued updates, in multiples of [`Settings::large_pool`]. Above 0, datagrams cannot carry all updates.
    pub(crate) overload: u32,
}

impl Size {
    /// The size of a pool with this many members and no overload.
    pub(crate) const fn of(members: usize) -> Self {
        Self {
            members,
            overload: 0,
        }
    }
}

/// foca's parameters for a pool of this size.
pub(crate) fn config(settings: &Settings, size: Size) -> Config {
    let members = size.members.max(1);
    let digits = members.ilog10() + 1;
    // Retransmit less under overload: each datagram costs a pass over the queue, which would otherwise keep growing.
    let transmissions = RETRANSMIT_MULT * digits / size.overload.saturating_add(1);
    let transmissions = u8::try_from(transmissions.max(TRANSMISSIONS_MIN)).ok();
    let suspicion = f64::from(settings.suspicion_mult.max(1)) * log10(members as f64).max(1.0);
    let every = |frequency, count| {
        Some(PeriodicParams {
            frequency,
            num_members: nonzero(count),
        })
    };
    Config {
        probe_period: settings.probe_interval,
        probe_rtt: settings.probe_timeout,
        num_indirect_probes: nonzero(FANOUT),
        max_transmissions: transmissions
            .and_then(NonZeroU8::new)
            .unwrap_or(NonZeroU8::MAX),
        suspect_to_down_after: settings.probe_interval.mul_f64(suspicion),
        // The driver removes dead members itself.
        remove_down_after: None,
        max_packet_size: nonzero(PAYLOAD_MAX),
        notify_down_members: true,
        periodic_announce: every(ANNOUNCE_INTERVAL, 1),
        periodic_announce_to_down_members: every(ANNOUNCE_DOWN_INTERVAL, 1),
        periodic_gossip: every(settings.gossip_interval, FANOUT),
    }
}

fn nonzero(number: usize) -> NonZeroUsize {
    NonZeroUsize::new(number).unwrap_or(NonZeroUsize::MIN)
}

/// Collects the outputs of a call of foca.
pub(crate) struct Outbox {
    own: Uuid,
    /// This node's coordinate as an encoded item; empty if coordinates are disabled.
    coordinate: Vec<u8>,
    /// Notifications, in order.
    pub(crate) notifications: Vec<OwnedNotification<Identity>>,
    /// Encoded datagrams to send, with their receivers.
    pub(crate) datagrams: Vec<(Identity, Vec<u8>)>,
    /// Timers to set.
    pub(crate) timers: Vec<(Timer<Identity>, Duration)>,
}

impl Outbox {
    /// An empty outbox of the node `own`.
    pub(crate) fn new(own: Uuid) -> Self {
        Self {
            own,
            coordinate: Vec::new(),
            notifications: Vec::new(),
            datagrams: Vec::new(),
            timers: Vec::new(),
        }
    }

    /// Sets the coordinate that is sent with responses to probes.
    pub(crate) fn set_coordinate(&mut self, coordinate: &Coordinate) {
        self.coordinate = Item::Coordinate(*coordinate).encode();
    }
}

impl foca::Runtime<Identity> for Outbox {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        self.notifications.push(notification.to_owned());
    }

    /// Skips datagrams to earlier generations of this node, which foca lists as dead members.
    fn send_to(&mut self, to: Identity, data: &[u8]) {
        if to.id != self.own {
            let mut datagram = data.to_vec();
            if !self.coordinate.is_empty() {
                append_to_ack(&mut datagram, &self.coordinate);
            }
            self.datagrams.push((to, encode_datagram(&datagram)));
        }
    }

    fn submit_after(&mut self, event: Timer<Identity>, after: Duration) {
        self.timers.push((event, after));
    }
}

/// A scheduled action.
#[derive(Debug)]
pub(crate) enum Due {
    /// One of foca's timers.
    Swim(Timer<Identity>),
    /// Compare the state with a random living member.
    PushPull,
    /// Run an extra comparison, if it is still scheduled for this time.
    Compare(Instant),
    /// Exchange the full state once, outside the regular interval.
    Sync,
    /// Contact failed members and missing servers.
    Reconnect,
    /// Remove members that have been down for too long.
    Reap,
    /// Fetch a missing record.
    Fetch {
        /// The member.
        id: Uuid,
        /// Number of earlier attempts.
        attempt: u32,
    },
    /// Contact a suspect again.
    SuspectCheck(SuspectCheck),
    /// Write the snapshot file.
    Snapshot,
}

/// A suspected member that is being checked over TCP.
#[derive(Debug, Clone)]
pub(crate) struct SuspectCheck {
    /// The suspected member.
    pub(crate) who: Identity,
    /// The member's incarnation when it was suspected; a higher one refutes the suspicion.
    pub(crate) incarnation: Incarnation,
    /// foca's timer token at that time.
    pub(crate) token: TimerToken,
    /// Whether the check was started because another member reported the death, and not because a probe of this node failed.
    pub(crate) reported_by_other: bool,
    /// Number of refused connections.
    pub(crate) refusals: u32,
}

impl SuspectCheck {
    /// The timer event that makes foca declare the suspect dead.
    pub(crate) fn verdict(&self) -> Timer<Identity> {
        Timer::ChangeSuspectToDown {
            member_id: self.who.clone(),
            incarnation: self.incarnation,
            token: self.token,
        }
    }
}

/// Timers in order of time; equal ones in the order in which they were set.
#[derive(Default)]
pub(crate) struct Timers {
    due: BTreeMap<(Instant, u64), Due>,
    count: u64,
}

impl Timers {
    /// Sets a timer.
    pub(crate) fn set(&mut self, at: Instant, due: Due) {
        self.count += 1;
        self.due.insert((at, self.count), due);
    }

    /// Time of the next timer.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.due.keys().next().map(|(at, _)| *at)
    }

    /// Takes the next timer if it is due, and returns how late it is.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<(Duration, Due)> {
        let first = self.due.first_entry()?;
        let late = now.checked_duration_since(first.key().0)?;
        Some((late, first.remove()))
    }
}

/// Local health score: how likely this node's own slowness explains missing responses, from 0 to 8.
///
/// A node that was stalled must not declare all others dead. The score rises with each late probe timer, falls with
/// each one on time, and extends the time that suspects have to refute (Lifeguard's local health multiplier).
#[derive(Default)]
pub(crate) struct Health(u32);

impl Health {
    const WORST: u32 = 8;

    /// Updates the score with the delay of a probe timer.
    pub(crate) fn record_delay(&mut self, late: Duration, tolerated: Duration) {
        if late > tolerated {
            self.0 = (self.0 + 1).min(Self::WORST);
        } else {
            self.0 = self.0.saturating_sub(1);
        }
    }

    /// The current score.
    pub(crate) fn score(&self) -> u32 {
        self.0
    }

    /// Extends the suspicion timeout according to the score.
    pub(crate) fn extend(&self, suspicion: Duration) -> Duration {
        suspicion * (1 + self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings::lan(
            "A".to_owned(),
            Uuid::nil(),
            "127.0.0.1:0".parse().unwrap(),
            "unused".into(),
        )
    }

    #[test]
    fn comparison_interval_grows_with_the_pool_size() {
        let factors = [1, 128, 129, 256, 257, 512, 1000, 10_000];
        let factors = factors.map(|members| interval_factor(members, 128));
        assert_eq!(factors, [1, 1, 2, 2, 3, 3, 4, 8]);
    }

    #[test]
    fn suspicion_timeout_grows_with_the_pool() {
        let seconds = |members| {
            config(&settings(), Size::of(members))
                .suspect_to_down_after
                .as_secs_f64()
        };
        assert_eq!(seconds(0), 4.0);
        assert_eq!(seconds(10), 4.0);
        assert_eq!(seconds(1000), 12.0);
    }

    #[test]
    fn updates_are_retransmitted_more_times_in_large_pools() {
        let times = |members| {
            config(&settings(), Size::of(members))
                .max_transmissions
                .get()
        };
        assert_eq!((times(0), times(3), times(9), times(99)), (4, 4, 4, 8));
        assert!(times(usize::MAX) > 50);
    }

    #[test]
    fn updates_are_retransmitted_fewer_times_under_overload() {
        let members = 20_000;
        let times = |overload| config(&settings(), Size { members, overload }).max_transmissions;
        assert_eq!([0, 1, 4, 99].map(|n| times(n).get()), [20, 10, 4, 2]);
    }

    #[test]
    fn timers_fire_in_order_and_only_when_due() {
        let mut timers = Timers::default();
        let start = Instant::now();
        let second = Duration::from_secs(1);
        timers.set(start + second * 2, Due::Reap);
        timers.set(start + second, Due::PushPull);
        timers.set(start + second, Due::Reconnect);
        assert!(timers.pop(start).is_none());
        let now = start + second.mul_f64(1.5);
        assert!(matches!(timers.pop(now), Some((late, Due::PushPull)) if late == second / 2));
        assert!(matches!(timers.pop(now), Some((_, Due::Reconnect))));
        assert!(timers.pop(now).is_none());
        assert_eq!(timers.next(), Some(start + second * 2));
    }

    #[test]
    fn late_timers_extend_the_suspicion_timeout_and_punctual_ones_shorten_it() {
        let mut health = Health::default();
        let second = Duration::from_secs(1);
        for _ in 0..20 {
            health.record_delay(second * 2, second);
        }
        assert_eq!(health.extend(second), second * 9);
        health.record_delay(second, second);
        assert_eq!(health.score(), 7);
    }
}
