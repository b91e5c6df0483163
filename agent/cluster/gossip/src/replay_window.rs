//! Detects replayed datagrams. Does no I/O.
//!
//! A sender never uses a number twice in one run, and has a new id in each run. Datagrams may be reordered by up to the size of
//! the window; older numbers count as received.

/// Size of the window. A member's datagrams to all others share one sequence of numbers, so this covers what it sends
/// in several seconds, even in a large pool.
const WINDOW: u64 = 512;
const WORDS: usize = (WINDOW / 64) as usize;

/// The numbers received from one sender.
#[derive(Debug, Clone, Default)]
pub(super) struct ReplayWindow {
    highest: u64,
    bits: [u64; WORDS],
}

impl ReplayWindow {
    /// The position of a datagram number in the bitmap: the index of its word, and its bit mask.
    fn bit(number: u64) -> (usize, u64) {
        let position = number % WINDOW;
        ((position / 64) as usize, 1 << (position % 64))
    }

    /// Whether `number` (from 1) is new. Marks it as received.
    pub(super) fn admit(&mut self, number: u64) -> bool {
        if number > self.highest {
            if number - self.highest >= WINDOW {
                self.bits = [0; WORDS];
            } else {
                for passed in self.highest + 1..=number {
                    let (word, bit) = Self::bit(passed);
                    self.bits[word] &= !bit;
                }
            }
            self.highest = number;
        } else if self.highest - number >= WINDOW {
            return false;
        }
        let (word, bit) = Self::bit(number);
        let new = self.bits[word] & bit == 0;
        self.bits[word] |= bit;
        new
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn datagram_number_is_accepted_only_once() {
        let mut window = ReplayWindow::default();
        for number in [1, 3, 2, 10, 9] {
            assert!(window.admit(number), "{number}");
        }
        for number in [1, 2, 3, 9, 10] {
            assert!(!window.admit(number), "{number}");
        }
    }

    #[test]
    fn datagram_numbers_older_than_the_window_are_rejected() {
        let mut window = ReplayWindow::default();
        assert!(window.admit(1000));
        assert!(window.admit(1000 - WINDOW + 1));
        assert!(!window.admit(1000 - WINDOW));
        assert!(window.admit(u64::MAX));
        assert!(!window.admit(u64::MAX));
        assert!(!window.admit(1001));
    }

    proptest! {
        /// Compares the window with a set of all numbers.
        #[test]
        fn replay_window_accepts_exactly_the_recent_numbers_that_it_has_not_seen(steps in proptest::collection::vec(1_u64..1500, 1..400)) {
            let mut window = ReplayWindow::default();
            let mut all = BTreeSet::new();
            let mut highest = 0;
            for number in steps {
                let is_behind = highest >= WINDOW && number <= highest - WINDOW;
                let is_new = !is_behind && all.insert(number);
                highest = highest.max(number);
                prop_assert_eq!(window.admit(number), is_new, "{}", number);
            }
        }
    }
}
