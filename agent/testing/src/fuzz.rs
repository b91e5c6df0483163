//! A fuzzer for decoders of untrusted input, on the stable toolchain.
//!
//! A target returns a short description of the outcome of each input. Inputs with a new outcome join the pool that
//! further inputs are mutated from, so that the search gets past the first checks without instrumentation. Each run
//! starts with the corpus in `agent/testing/corpus/TARGET/`. `FUZZ` is the number of inputs per target (default 2000),
//! `FUZZ_SEED` the random seed, and `FUZZ_KEEP=1` adds inputs with new outcomes to the corpus. Inputs that panic are
//! saved there as `crash-*` and run again until the bug is fixed.

use std::collections::BTreeSet;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};

use agent_env::{Random as _, SeededRandom};

/// Default number of inputs per target.
const INPUTS: u64 = 2000;

/// Maximum number of distinct outcomes tracked for a target.
const OUTCOMES_MAX: usize = 100;

/// Longest generated input in bytes.
const LEN_MAX: usize = 4096;

/// Boundary values for lengths and counts.
const EDGES: [u64; 9] = [
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0xffff,
    0x7fff_ffff,
    0xffff_ffff,
    u64::MAX,
];

/// A number from an environment variable.
fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Runs `target` on the corpus of `name`, on `seeds`, and on mutations of both.
///
/// # Panics
/// The target panics.
pub fn run(name: &str, seeds: &[Vec<u8>], target: impl Fn(&[u8]) -> String) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("corpus")
        .join(name);
    let keep = std::env::var_os("FUZZ_KEEP").is_some();
    let mut fuzzer = Fuzzer {
        folder,
        pool: Vec::new(),
        outcomes: BTreeSet::new(),
        target,
    };

    for path in fuzzer.corpus() {
        let input = fs::read(&path).expect("a readable file");
        fuzzer.try_input(input, false);
    }
    assert!(!fuzzer.pool.is_empty() || keep, "no corpus for {name}");
    for seed in seeds {
        fuzzer.try_input(seed.clone(), keep);
    }

    let random = SeededRandom::new(env_number("FUZZ_SEED", 1));
    for _ in 0..env_number("FUZZ", INPUTS) {
        let input = mutate(&fuzzer.pool, &random);
        fuzzer.try_input(input, keep);
    }
}

struct Fuzzer<T> {
    folder: PathBuf,
    pool: Vec<Vec<u8>>,
    outcomes: BTreeSet<String>,
    target: T,
}

impl<T: Fn(&[u8]) -> String> Fuzzer<T> {
    /// The files of the corpus, sorted.
    fn corpus(&self) -> Vec<PathBuf> {
        let Ok(entries) = fs::read_dir(&self.folder) else {
            return Vec::new();
        };
        let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        paths
    }

    /// Runs the target. An input with a new outcome joins the pool and, with `keep`, the corpus.
    fn try_input(&mut self, input: Vec<u8>, keep: bool) {
        let outcome = match catch_unwind(AssertUnwindSafe(|| (self.target)(&input))) {
            Ok(outcome) => outcome,
            Err(panic) => {
                let path = self.write("crash", &input);
                eprintln!("the input is in {}", path.display());
                resume_unwind(panic);
            }
        };
        // Outcomes that differ only in numbers or quoted input are the same.
        let unquoted: String = outcome.split(['"', '\'', '`']).step_by(2).collect();
        let outcome: String = unquoted.chars().filter(|c| !c.is_ascii_digit()).collect();
        let new = self.outcomes.len() < OUTCOMES_MAX && self.outcomes.insert(outcome);
        if new && keep {
            self.write("kept", &input);
        }
        if new || self.pool.len() < 16 {
            self.pool.push(input);
        }
    }

    fn write(&self, kind: &str, input: &[u8]) -> PathBuf {
        fs::create_dir_all(&self.folder).expect("a writable folder");
        let path = self
            .folder
            .join(format!("{kind}-{:08x}", crc32c::crc32c(input)));
        fs::write(&path, input).expect("a writable file");
        path
    }
}

/// Mutates an input from the pool.
fn mutate(pool: &[Vec<u8>], random: &SeededRandom) -> Vec<u8> {
    let below = |bound: usize| random.below(bound as u64) as usize;
    let empty = Vec::new();
    let pick = || pool.get(below(pool.len())).unwrap_or(&empty);
    let mut input = pick().clone();
    for _ in 0..=below(4) {
        let at = below(input.len() + 1);
        match below(8) {
            0 => input.truncate(at),
            1 => input.insert(at, random.next_u64() as u8),
            2 if at < input.len() => input[at] ^= 1 << below(8),
            3 if at < input.len() => drop(input.remove(at)),
            4 if at < input.len() => input[at] = random.next_u64() as u8,
            // Writes a boundary value of any width.
            5 => {
                let edge = EDGES[below(EDGES.len())].to_le_bytes();
                for (byte, new) in input[at..].iter_mut().zip(&edge[..1 << below(4)]) {
                    *byte = *new;
                }
            }
            // Inserts a part of another input.
            6 => {
                let other = pick();
                let from = below(other.len() + 1);
                let part = other[from..].iter().take(1 + below(64));
                input.splice(at..at, part.copied());
            }
            // Repeats a part of itself.
            _ => {
                let from = below(input.len() + 1);
                let part: Vec<u8> = input[from..].iter().take(1 + below(64)).copied().collect();
                input.splice(at..at, part);
            }
        }
    }
    input.truncate(LEN_MAX);
    input
}
