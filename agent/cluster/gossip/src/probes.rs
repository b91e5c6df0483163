//! Round-trip times of probes, and the coordinates that come with their responses. Does no I/O.

use tokio::time::Instant;
use uuid::Uuid;

use std::time::Duration;

use agent_types::coordinate::Coordinate;

/// The probe in flight and its response.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// Target, number and send time of the last direct probe.
    sent: Option<(Uuid, u8, Instant)>,
    answered: Option<(Uuid, Duration)>,
    coordinate: Option<(Uuid, Coordinate)>,
}

/// One measurement for the network coordinate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    pub(crate) peer: Uuid,
    pub(crate) rtt: Duration,
    /// The peer's coordinate.
    pub(crate) coordinate: Coordinate,
}

impl Probes {
    /// Records a direct probe. There is one at a time.
    pub(crate) fn sent(&mut self, to: Uuid, number: u8, now: Instant) {
        self.sent = Some((to, number, now));
    }

    /// Records the direct response to a probe.
    pub(crate) fn answered(&mut self, by: Uuid, number: u8, now: Instant) {
        if let Some((to, asked, at)) = self.sent
            && (to, asked) == (by, number)
        {
            self.sent = None;
            self.answered = Some((by, now.saturating_duration_since(at)));
        }
    }

    /// Records the coordinate in a datagram from `by`.
    pub(crate) fn learn_coordinate(&mut self, by: Uuid, coordinate: Coordinate) {
        self.coordinate = Some((by, coordinate));
    }

    /// Takes the measurement of the last datagram, if it was the response to a probe.
    pub(crate) fn take(&mut self) -> Option<Sample> {
        let answered = self.answered.take();
        let coordinate = self.coordinate.take();
        let (peer, rtt) = answered?;
        let (by, coordinate) = coordinate?;
        (peer == by).then_some(Sample {
            peer,
            rtt,
            coordinate,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_response_to_the_pending_probe_yields_a_round_trip_sample() {
        let a = Uuid::from_u128(1);
        let b = Uuid::from_u128(2);
        let start = Instant::now();
        let later = start + Duration::from_millis(5);
        let coordinate = Coordinate::default();
        let mut probes = Probes::default();
        let respond = |probes: &mut Probes, by, number| {
            probes.answered(by, number, later);
            probes.learn_coordinate(by, coordinate);
            probes.take()
        };
        probes.sent(a, 7, start);
        assert_eq!(respond(&mut probes, b, 7), None, "another member");
        assert_eq!(respond(&mut probes, a, 6), None, "an earlier probe");
        let rtt = Duration::from_millis(5);
        let peer = a;
        assert_eq!(
            respond(&mut probes, a, 7),
            Some(Sample {
                peer,
                rtt,
                coordinate
            })
        );
        assert_eq!(respond(&mut probes, a, 7), None, "once");
        probes.sent(a, 8, start);
        probes.answered(a, 8, later);
        assert_eq!(probes.take(), None, "the response has no coordinate");
        probes.learn_coordinate(a, coordinate);
        assert_eq!(
            probes.take(),
            None,
            "the coordinate must come with the response"
        );
    }
}
