use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::{TryRng as _, rngs::SysRng};
use uuid::Uuid;

/// Random numbers for ids, jitter and the choice of gossip targets.
pub trait Random: Send + Sync {
    /// A uniformly distributed number.
    fn next_u64(&self) -> u64;

    /// A random UUID (version 4).
    fn uuid(&self) -> Uuid {
        uuid::Builder::from_random_bytes(
            ((u128::from(self.next_u64()) << 64) | u128::from(self.next_u64())).to_be_bytes(),
        )
        .into_uuid()
    }

    /// A random number in `0..bound`; 0 if `bound` is 0.
    fn below(&self, bound: u64) -> u64 {
        bounded(bound, self.next_u64())
    }

    /// A random duration below `max`, in whole microseconds.
    fn time_below(&self, max: Duration) -> Duration {
        let max = u64::try_from(max.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.below(max))
    }
}

/// Maps a random number to `0..bound`; 0 if `bound` is 0.
pub fn bounded(bound: u64, random: u64) -> u64 {
    // The high half of the product: nearly uniform, which is enough for jitter, and needs no division.
    ((u128::from(random) * u128::from(bound)) >> 64) as u64
}

/// Random numbers from the operating system.
pub struct OsRandom;

impl Random for OsRandom {
    fn next_u64(&self) -> u64 {
        SysRng
            .try_next_u64()
            .expect("the operating system always has random numbers after boot")
    }
}

/// A deterministic generator for simulations and tests. Not for secrets.
pub struct SeededRandom(AtomicU64);

impl SeededRandom {
    /// A generator with this seed.
    pub fn new(seed: u64) -> Self {
        Self(AtomicU64::new(seed))
    }
}

impl Random for SeededRandom {
    // splitmix64. Written here because the next version of a crate might return other numbers for the same seed.
    fn next_u64(&self) -> u64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut z = self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_numbers() {
        let random = SeededRandom::new(0);
        // The published first outputs of splitmix64.
        assert_eq!(random.next_u64(), 0xe220_a839_7b1d_cdaf);
        assert_eq!(random.next_u64(), 0x6e78_9e6a_a1b9_65f4);
        assert!((0..100).all(|_| random.below(7) < 7));
    }
}
