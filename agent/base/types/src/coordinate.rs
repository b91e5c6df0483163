//! Vivaldi network coordinates, which estimate round-trip times between nodes. Pure.
//!
//! Source: Dabek, Cox, Kaashoek, Morris: "Vivaldi: A Decentralized Network Coordinate System", SIGCOMM 2004. As in Serf,
//! coordinates also have a height for the access link, an adjustment for errors that the model cannot express, and a gravity term
//! that pulls them towards the origin to prevent drift. All constants are Serf's, so that estimates are comparable.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Number of dimensions of the coordinate space. More dimensions do not improve the estimates.
pub const DIMENSIONS: usize = 8;
/// Maximum error estimate. A new coordinate starts with this value.
const ERROR_MAX: f64 = 1.5;
/// Weight of one sample in the error estimate (the paper's c_e).
const ERROR_SHARE: f64 = 0.25;
/// Weight of one sample in the position (the paper's c_c).
const FORCE_SHARE: f64 = 0.25;
/// Number of samples that the adjustment averages.
const ADJUSTMENT_WINDOW: usize = 20;
/// Smallest height in seconds.
const HEIGHT_MIN: f64 = 10e-6;
/// Maximum number of peers in the median filter. With more peers, the samples of each peer are too far apart to be useful.
const FILTERED_PEERS_MAX: usize = 1024;
/// Number of samples per peer in the median filter. The filter discards an occasional slow response.
const LATENCY_WINDOW: usize = 3;
/// Scale of the gravity that pulls coordinates towards the origin: at this distance, in seconds, the pull is one second.
const GRAVITY_RHO: f64 = 150.0;
/// Times below this threshold, in seconds, are treated as zero.
const ZERO: f64 = 1e-6;
/// Longest accepted round-trip time.
const RTT_MAX: Duration = Duration::from_secs(10);

/// A network coordinate. All values except the error are in seconds.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Coordinate {
    /// Position in the space.
    pub vec: [f64; DIMENSIONS],
    /// Error estimate, from 0 (certain) to 1.5 (unknown).
    pub error: f64,
    /// Correction that is added to every distance, for errors that the model cannot express.
    pub adjustment: f64,
    /// Latency of the access link.
    pub height: f64,
}

impl Default for Coordinate {
    /// A coordinate at the origin, with the maximum error estimate.
    fn default() -> Self {
        Self {
            vec: [0.0; DIMENSIONS],
            error: ERROR_MAX,
            adjustment: 0.0,
            height: HEIGHT_MIN,
        }
    }
}

impl PartialEq for Coordinate {
    /// Compares the floats by their bits, because coordinates are part of the replicated state, which needs exact equality.
    fn eq(&self, other: &Self) -> bool {
        let bits = |c: &Self| c.numbers().map(f64::to_bits);
        bits(self) == bits(other)
    }
}

impl Eq for Coordinate {}

impl Coordinate {
    /// All values as one array: the position, then error, adjustment and height.
    pub fn numbers(&self) -> [f64; DIMENSIONS + 3] {
        let mut numbers = [0.0; DIMENSIONS + 3];
        numbers[..DIMENSIONS].copy_from_slice(&self.vec);
        numbers[DIMENSIONS..].copy_from_slice(&[self.error, self.adjustment, self.height]);
        numbers
    }

    /// Builds a coordinate; `None` if a value is not finite.
    pub fn from_numbers(numbers: [f64; DIMENSIONS + 3]) -> Option<Self> {
        let mut vec = [0.0; DIMENSIONS];
        vec.copy_from_slice(&numbers[..DIMENSIONS]);
        let coordinate = Self {
            vec,
            error: numbers[DIMENSIONS],
            adjustment: numbers[DIMENSIONS + 1],
            height: numbers[DIMENSIONS + 2],
        };
        coordinate.is_valid().then_some(coordinate)
    }

    /// Whether all values are finite.
    pub fn is_valid(&self) -> bool {
        self.numbers().iter().all(|number| number.is_finite())
    }

    /// Estimated round-trip time to another coordinate, in seconds.
    pub fn distance(&self, other: &Self) -> f64 {
        let raw = self.raw_distance(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }

    /// Returns [`Coordinate::distance`] as a [`Duration`].
    pub fn rtt(&self, other: &Self) -> Duration {
        Duration::try_from_secs_f64(self.distance(other)).unwrap_or(Duration::MAX)
    }

    /// Distance moved since `before`, in seconds. Ignores the error estimate.
    pub fn moved_since(&self, before: &Self) -> f64 {
        magnitude(&difference(&self.vec, &before.vec))
            + (self.height - before.height).abs()
            + (self.adjustment - before.adjustment).abs()
    }

    fn raw_distance(&self, other: &Self) -> f64 {
        magnitude(&difference(&self.vec, &other.vec)) + self.height + other.height
    }

    /// Moves the coordinate away from another one, or towards it for a negative force.
    fn push(&mut self, force: f64, from: &Self, random: &mut dyn FnMut() -> f64) {
        let away = difference(&self.vec, &from.vec);
        let apart = magnitude(&away);
        let direction = if apart > ZERO {
            away.map(|x| x / apart)
        } else {
            any_direction(random)
        };
        for (x, d) in self.vec.iter_mut().zip(direction) {
            *x += d * force;
        }
        if apart > ZERO {
            let height = (self.height + from.height) * force / apart + self.height;
            self.height = height.max(HEIGHT_MIN);
        }
    }
}

fn difference(a: &[f64; DIMENSIONS], b: &[f64; DIMENSIONS]) -> [f64; DIMENSIONS] {
    std::array::from_fn(|at| a[at] - b[at])
}

fn magnitude(vec: &[f64; DIMENSIONS]) -> f64 {
    vec.iter().map(|x| x * x).sum::<f64>().sqrt()
}

/// A random direction, to separate two equal coordinates.
fn any_direction(random: &mut dyn FnMut() -> f64) -> [f64; DIMENSIONS] {
    let vec = std::array::from_fn(|_| random() - 0.5);
    let length = magnitude(&vec);
    if length > ZERO {
        return vec.map(|x| x / length);
    }
    let mut vec = [0.0; DIMENSIONS];
    vec[0] = 1.0;
    vec
}

/// A node's own coordinate and the samples from which it is computed.
#[derive(Debug, Clone, Default)]
pub struct Vivaldi {
    coordinate: Coordinate,
    /// Recent differences between the measured round-trip time and the estimated distance, oldest first.
    errors: VecDeque<f64>,
    /// Latest round-trip times of each peer.
    latencies: BTreeMap<Uuid, VecDeque<f64>>,
    resets: u64,
}

impl Vivaldi {
    /// The node's coordinate.
    pub fn coordinate(&self) -> &Coordinate {
        &self.coordinate
    }

    /// Number of times that the coordinate was reset because a value was not finite.
    pub fn resets(&self) -> u64 {
        self.resets
    }

    /// Updates the coordinate from a measured round-trip time to a peer at `other`. `random` returns values in 0..1.
    /// Invalid samples are ignored.
    pub fn update(
        &mut self,
        peer: Uuid,
        other: &Coordinate,
        rtt: Duration,
        random: &mut dyn FnMut() -> f64,
    ) {
        if !other.is_valid() || rtt > RTT_MAX {
            return;
        }
        let rtt = self.filter(peer, rtt.as_secs_f64());
        self.step(other, rtt.max(ZERO), random);
        self.adjust(other, rtt);
        let origin = Coordinate::default();
        let pull = -(origin.distance(&self.coordinate) / GRAVITY_RHO).powi(2);
        self.coordinate.push(pull, &origin, random);
        if !self.coordinate.is_valid() {
            self.coordinate = Coordinate::default();
            self.resets += 1;
        }
    }

    /// Removes the samples of a peer that is gone.
    pub fn forget(&mut self, peer: Uuid) {
        self.latencies.remove(&peer);
    }

    /// Adds a sample and returns the median of the peer's latest samples.
    fn filter(&mut self, peer: Uuid, seconds: f64) -> f64 {
        if self.latencies.len() >= FILTERED_PEERS_MAX && !self.latencies.contains_key(&peer) {
            return seconds;
        }
        let window = self.latencies.entry(peer).or_default();
        window.push_back(seconds);
        if window.len() > LATENCY_WINDOW {
            window.pop_front();
        }
        let mut sorted: Vec<f64> = window.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted[sorted.len() / 2]
    }

    /// Applies one sample with the paper's algorithm. The smaller this node's error estimate is compared with the peer's, the
    /// less its coordinate moves.
    fn step(&mut self, other: &Coordinate, rtt: f64, random: &mut dyn FnMut() -> f64) {
        let own = &mut self.coordinate;
        let distance = own.distance(other);
        let wrong = (distance - rtt).abs() / rtt;
        let weight = own.error / (own.error + other.error).max(ZERO);
        let share = ERROR_SHARE * weight;
        own.error = (wrong * share + own.error * (1.0 - share)).min(ERROR_MAX);
        own.push(FORCE_SHARE * weight * (rtt - distance), other, random);
    }

    /// Sets the adjustment to half of the mean distance error. It is only half, because a distance includes the adjustments of
    /// both nodes.
    fn adjust(&mut self, other: &Coordinate, rtt: f64) {
        self.errors
            .push_back(rtt - self.coordinate.raw_distance(other));
        if self.errors.len() > ADJUSTMENT_WINDOW {
            self.errors.pop_front();
        }
        let sum: f64 = self.errors.iter().sum();
        self.coordinate.adjustment = sum / (2 * ADJUSTMENT_WINDOW) as f64;
    }
}

/// Sorts entries by round-trip time from one node, for `?near=`.
pub struct RttOrder {
    from: Coordinate,
    places: HashMap<String, Coordinate>,
}

impl RttOrder {
    /// Creates an ordering by distance from the node `from`; `None` if that node has no coordinate. Node names are
    /// case-insensitive.
    pub fn new<'a>(
        from: &str,
        places: impl IntoIterator<Item = (&'a str, &'a Coordinate)>,
    ) -> Option<Self> {
        let places: HashMap<_, _> = places
            .into_iter()
            .map(|(node, place)| (node.to_lowercase(), *place))
            .collect();
        let from = *places.get(&from.to_lowercase())?;
        Some(Self { from, places })
    }

    /// Whether a node has a coordinate.
    pub fn knows(&self, node: &str) -> bool {
        self.places.contains_key(&node.to_lowercase())
    }

    /// Sorts entries by distance, nearest first. The sort is stable; nodes without a coordinate come last.
    pub fn sort<T>(&self, entries: &mut [T], node: impl Fn(&T) -> &str) {
        entries.sort_by_cached_key(|entry| {
            let place = self.places.get(&node(entry).to_lowercase());
            // Non-negative floats have the same order as their bit patterns, so the bits can serve as the sort key.
            place.map_or(u64::MAX, |place| self.from.distance(place).to_bits())
        });
    }
}

#[cfg(test)]
mod tests;
