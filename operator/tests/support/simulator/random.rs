//! The random numbers of a seed.

/// splitmix64: the same numbers on every platform.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    /// A second stream of a seed, for nodes and claims. Drawing from it leaves the seed's other draws as they are.
    pub(crate) fn second(seed: u64) -> Self {
        Random(seed.rotate_left(16) ^ 0x5eed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() % u64::try_from(end).unwrap()).unwrap()
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }
}
