//! Divides the keys of a cluster into pieces that one request reads. Pure.

use std::ops::Range;

/// Keys that one request reads: a single one, or all that begin with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Piece {
    /// Positions in the sorted list of keys.
    pub(crate) range: Range<usize>,
    /// Length of the common prefix, which is read from the first key; `None` for a single key.
    prefix: Option<usize>,
}

impl Piece {
    /// The key, or the prefix of all keys.
    pub(crate) fn name<'k>(&self, keys: &'k [String]) -> &'k str {
        let first = &keys[self.range.start];
        &first[..self.prefix.unwrap_or(first.len())]
    }

    /// Whether the piece is read by prefix.
    pub(crate) fn is_tree(&self) -> bool {
        self.prefix.is_some()
    }

    /// Splits a piece whose values are too large for one response into smaller pieces.
    pub(crate) fn split(&self, keys: &[String]) -> Vec<Piece> {
        divide(keys, self.range.clone(), (self.range.len() / 8).max(1))
    }
}

/// Divides sorted keys into pieces of at most `keys_max`.
pub(crate) fn pieces(keys: &[String], keys_max: usize) -> Vec<Piece> {
    divide(keys, 0..keys.len(), keys_max)
}

/// Divides a range of keys. The range must contain every key that starts with the range's common prefix.
fn divide(keys: &[String], range: Range<usize>, keys_max: usize) -> Vec<Piece> {
    let mut done = Vec::new();
    let mut open = vec![range];
    while let Some(range) = open.pop() {
        if range.is_empty() {
            continue;
        }
        if range.len() == 1 {
            done.push(Piece {
                range,
                prefix: None,
            });
            continue;
        }
        let common = common_length(&keys[range.start], &keys[range.end - 1]);
        if range.len() <= keys_max {
            done.push(Piece {
                range,
                prefix: Some(common),
            });
            continue;
        }
        // Split by the character after the common prefix. A key that equals the prefix sorts first, and forms its own range.
        let mut start = range.start;
        while start < range.end {
            let next = keys[start][common..].chars().next();
            let rest = &keys[start..range.end];
            let length = rest.partition_point(|key| key[common..].chars().next() <= next);
            open.push(start..start + length);
            start += length;
        }
    }
    done.sort_unstable_by_key(|piece| piece.range.start);
    done
}

/// Length in bytes of the common prefix of two strings, ending at a character boundary.
fn common_length(a: &str, b: &str) -> usize {
    let pairs = a.chars().zip(b.chars());
    let same = pairs.take_while(|(a, b)| a == b);
    same.map(|(c, _)| c.len_utf8()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(keys: impl IntoIterator<Item = String>) -> Vec<String> {
        let mut keys: Vec<_> = keys.into_iter().collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Checks that each key is in one piece, and that each piece reads its own keys alone.
    fn check(keys: &[String], pieces: &[Piece], keys_max: usize) {
        let mut ranges: Vec<_> = pieces.iter().map(|piece| piece.range.clone()).collect();
        ranges.sort_unstable_by_key(|range| range.start);
        let flat: Vec<_> = ranges.into_iter().flatten().collect();
        assert_eq!(flat, (0..keys.len()).collect::<Vec<_>>());
        for piece in pieces {
            assert!(piece.range.len() <= keys_max, "{piece:?}");
            let name = piece.name(keys);
            let is_read = |key: &String| {
                if piece.is_tree() {
                    key.starts_with(name)
                } else {
                    key == name
                }
            };
            let read: Vec<_> = (0..keys.len()).filter(|at| is_read(&keys[*at])).collect();
            assert_eq!(read, piece.range.clone().collect::<Vec<_>>(), "{name:?}");
        }
    }

    #[test]
    fn every_key_is_in_exactly_one_read_batch_of_limited_size() {
        let numbers = (0..700).map(|n| format!("app/{}/{n}", n % 7));
        let chain = (1..40).map(|n| "a".repeat(n));
        let odd = ["", "é", "é/x", "è", "/lead", "app/", "app//x", "日本/語"].map(str::to_owned);
        let keys = sorted(numbers.chain(chain).chain(odd));
        for keys_max in [1, 2, 10, 100, 10_000] {
            check(&keys, &pieces(&keys, keys_max), keys_max);
        }
        assert_eq!(pieces(&[], 10), []);
    }

    #[test]
    fn read_batch_can_be_split_down_to_single_keys() {
        let keys = sorted((0..64).map(|n| format!("k{n:02}")));
        let mut open = pieces(&keys, 64);
        assert_eq!(open.len(), 1);
        let mut singles = 0;
        while let Some(piece) = open.pop() {
            if piece.is_tree() {
                open.extend(piece.split(&keys))
            } else {
                singles += 1;
            }
        }
        assert_eq!(singles, 64);
    }
}
