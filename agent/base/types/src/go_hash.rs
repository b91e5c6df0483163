//! Hashes of Go values, as Consul computes them (`mitchellh/hashstructure`): 64-bit FNV-1 over types and fields.
//!
//! Consul exposes these hashes in its API. They must match exactly, because the test suites of Consul's client libraries compare
//! them with known values.

/// The hash of a missing value, which equals the hash of the number 0.
pub const ABSENT: u64 = fnv(&[0; 8]);

const fn fnv(bytes: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut at = 0;
    while at < bytes.len() {
        hash = hash.wrapping_mul(0x0000_0100_0000_01b3) ^ bytes[at] as u64;
        at += 1;
    }
    hash
}

/// The hash of a `string`.
pub fn text(text: &str) -> u64 {
    fnv(text.as_bytes())
}

/// The hash of a 64-bit number, or of an `int`.
pub fn number(number: u64) -> u64 {
    fnv(&number.to_le_bytes())
}

/// The hash of a `bool`.
pub fn flag(flag: bool) -> u64 {
    fnv(&[u8::from(flag)])
}

/// The hash of a slice with these elements.
pub fn list(elements: impl IntoIterator<Item = u64>) -> u64 {
    elements.into_iter().fold(0, pair)
}

/// The hash of a map with string keys. The order of the entries does not matter.
pub fn map<'a>(entries: impl IntoIterator<Item = (&'a str, u64)>) -> u64 {
    let entries = entries.into_iter();
    entries.fold(0, |hash, (key, value)| hash ^ pair(text(key), value))
}

/// The hash of a struct with all its fields. `name` is the name of the Go type.
pub fn structure<const N: usize>(name: &str, fields: [(&str, u64); N]) -> u64 {
    text(name) ^ map(fields)
}

fn pair(first: u64, second: u64) -> u64 {
    fnv(&[first.to_le_bytes(), second.to_le_bytes()].concat())
}
