//! Counts the requests of the last minute by token, address, route, key prefix and service.
//!
//! The first requests of each second are all counted. Later ones are sampled at a decreasing rate, and each sample is weighted by
//! the number of requests that it represents. So in a flood, most requests cost only an atomic addition. Each table keeps its
//! busiest names.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{TrafficCounts, TrafficReport, TrafficRow};

/// Number of requests per second that are counted exactly, before sampling starts.
const EXACT_PER_SECOND: u64 = 256;

/// Length of a time slice. A report covers the current slice and `FULL_SLICES` slices before it.
const SLICE_SECONDS: u64 = 10;
const FULL_SLICES: u64 = 6;

/// Maximum number of names in a table of one time slice. At this size, the less busy half is dropped.
const NAMES_MAX: usize = 256;

/// Maximum length of a name in bytes. Longer names are truncated.
const NAME_BYTES_MAX: usize = 128;

/// One value for each list of a [`TrafficReport`], in the order of its fields.
type PerList<T> = [T; 5];
type Tables = PerList<BTreeMap<Box<str>, TrafficCounts>>;

/// The counts of one agent.
pub struct Traffic {
    start: Instant,
    /// The current second in the upper 32 bits, and the number of requests in that second in the lower 32 bits.
    arrivals: AtomicU64,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    /// The time slices with their numbers, oldest first.
    slices: VecDeque<(u64, Tables)>,
    waiting: Tables,
    /// All completed requests.
    total: u64,
}

/// What a request is about.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'a> {
    /// No key or service.
    Nothing,
    /// A key, or a prefix.
    Key(&'a str),
    /// A service, by name.
    Service(&'a str),
}

/// A sampled request that is in progress. It is counted when this value is dropped.
pub struct Sample {
    traffic: Arc<Traffic>,
    weight: u64,
    started: Instant,
    /// The request's name in each list. The first is the secret ID of the token.
    names: PerList<Option<Box<str>>>,
    is_waiting: bool,
    /// Whether the request writes.
    pub is_write: bool,
    /// Whether the request was refused.
    pub is_refused: bool,
    /// Bytes that were transferred.
    pub bytes: u64,
}

impl Traffic {
    /// Creates empty counts.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            start: Instant::now(),
            arrivals: AtomicU64::new(0),
            counts: Mutex::default(),
        })
    }

    /// Records the arrival of a request, and returns a sample if the request is selected for counting.
    pub fn sample(self: &Arc<Self>, now: Instant) -> Option<Box<Sample>> {
        let second = self.second(now);
        let mut arrival = self.arrivals.fetch_add(1, Ordering::Relaxed);
        if arrival >> 32 < second {
            // Another thread may reset the counter too. Then a few more requests are sampled, each with its correct weight.
            arrival = second << 32;
            self.arrivals.store(arrival + 1, Ordering::Relaxed);
        }
        let weight = ((arrival & u64::from(u32::MAX)) / EXACT_PER_SECOND + 1).next_power_of_two();
        // Sample by hash instead of taking every nth request. Otherwise, of two clients that alternate, one could always be
        // counted and the other never.
        let mixed = arrival.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32;
        (mixed & (weight - 1) == 0).then(|| {
            Box::new(Sample {
                traffic: self.clone(),
                weight,
                started: now,
                names: PerList::default(),
                is_waiting: false,
                is_write: false,
                is_refused: false,
                bytes: 0,
            })
        })
    }

    /// Returns the current counts. Tokens are named by their secret IDs, which the caller must replace.
    pub fn report(&self, now: Instant) -> TrafficReport {
        let second = self.second(now);
        let first = (second / SLICE_SECONDS).saturating_sub(FULL_SLICES);
        let mut report = TrafficReport {
            seconds: second + 1 - first * SLICE_SECONDS,
            ..TrafficReport::default()
        };
        let counts = self.counts.lock();
        let recent = counts.slices.iter().filter(|(number, _)| *number >= first);
        for tables in recent.map(|(_, tables)| tables).chain([&counts.waiting]) {
            for (list, table) in report.lists_mut().into_iter().zip(tables) {
                list.extend(table.iter().map(|(name, counts)| TrafficRow {
                    name: name.to_string(),
                    description: String::new(),
                    counts: *counts,
                }));
            }
        }
        drop(counts);
        report.condense();
        report
    }

    /// The number of all completed requests, and the time in which they were counted.
    pub fn total(&self, now: Instant) -> (u64, Duration) {
        (
            self.counts.lock().total,
            now.saturating_duration_since(self.start),
        )
    }

    fn second(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.start).as_secs()
    }
}

impl Sample {
    /// Sets the secret ID of the request's token.
    pub fn set_token(&mut self, secret: &str) {
        self.names[0] = Some(cut(secret));
    }

    /// Sets the request's address, route and subject. `address` is `None` for a Unix socket.
    pub fn describe(&mut self, address: Option<IpAddr>, route: String, subject: Subject<'_>) {
        self.names[1] = Some(name_of(address));
        self.names[2] = Some(route.into());
        match subject {
            Subject::Nothing => {}
            Subject::Key(key) => self.names[3] = Some(cut(prefix_of(key))),
            Subject::Service(name) => self.names[4] = Some(cut(name)),
        }
    }

    /// Counts the request as a waiting blocking query from now on. Its names must already be set.
    pub fn wait(&mut self) {
        self.is_waiting = true;
        let mut counts = self.traffic.counts.lock();
        for (table, name) in counts.waiting.iter_mut().zip(&self.names) {
            if let Some(name) = name {
                table.entry(name.clone()).or_default().waiting += self.weight;
            }
        }
    }
}

impl Drop for Sample {
    fn drop(&mut self) {
        let now = Instant::now();
        let weight = self.weight;
        let time = u64::try_from((now - self.started).as_micros()).unwrap_or(0);
        let own = TrafficCounts {
            requests: weight,
            writes: weight * u64::from(self.is_write),
            refused: weight * u64::from(self.is_refused),
            bytes: weight * self.bytes,
            microseconds: weight * time * u64::from(!self.is_waiting),
            waiting: 0,
        };

        let number = self.traffic.second(now) / SLICE_SECONDS;
        let Counts {
            slices,
            waiting,
            total,
        } = &mut *self.traffic.counts.lock();
        *total += weight;
        if slices.back().is_none_or(|(last, _)| *last < number) {
            slices.retain(|(old, _)| old + FULL_SLICES >= number);
            slices.push_back((number, Tables::default()));
        }
        let (_, tables) = slices.back_mut().expect("one was added");

        for ((table, waiting), name) in tables.iter_mut().zip(waiting).zip(&mut self.names) {
            let Some(name) = name.take() else { continue };
            if self.is_waiting
                && let Some(counts) = waiting.get_mut(&name)
            {
                counts.waiting -= weight;
                if counts.waiting == 0 {
                    waiting.remove(&name);
                }
            }
            table.entry(name).or_default().add(&own);
            if table.len() >= NAMES_MAX {
                let mut rows = Vec::from_iter(std::mem::take(table));
                rows.sort_by_key(|(_, counts)| std::cmp::Reverse(counts.weight()));
                table.extend(rows.into_iter().take(NAMES_MAX / 2));
            }
        }
    }
}

fn name_of(address: Option<IpAddr>) -> Box<str> {
    match address.map(|ip| ip.to_canonical()) {
        // Formatted by hand, because `Display` would take a tenth of the instructions of a stale read.
        Some(IpAddr::V4(ip)) => {
            let mut text = String::with_capacity(".255".len() * 4);
            for octet in ip.octets() {
                text.push('.');
                text.push_str(itoa::Buffer::new().format(octet));
            }
            text[1..].into()
        }
        Some(ip) => ip.to_string().into(),
        None => "(socket)".into(),
    }
}

/// The first two path segments of a key, or only the first if the second looks like an ID.
fn prefix_of(key: &str) -> &str {
    let mut ends = key.match_indices('/').map(|(at, _)| at + 1);
    match (ends.next(), ends.next()) {
        (Some(first), Some(second))
            if !key[first..second].contains(|c: char| c.is_ascii_digit()) =>
        {
            &key[..second]
        }
        (first, _) => &key[..first.unwrap_or(key.len())],
    }
}

fn cut(name: &str) -> Box<str> {
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].into()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    fn request(traffic: &Arc<Traffic>, client: u32, key: &str) -> Option<Box<Sample>> {
        let mut sample = traffic.sample(Instant::now())?;
        let address = Some(Ipv4Addr::from_bits(client).into());
        sample.describe(address, "GET".to_owned(), Subject::Key(key));
        Some(sample)
    }

    #[tokio::test(start_paused = true)]
    async fn busiest_client_is_reported_among_many_while_memory_stays_bounded() {
        let traffic = Traffic::new();
        for number in 0..200_000 {
            match number % 4 {
                0 => request(&traffic, 1, &format!("app/jobs/{number}")),
                _ => request(&traffic, number + 1, &format!("{number}/x")),
            };
            if number % 20_000 == 0 {
                tokio::time::advance(Duration::from_secs(3)).await;
            }
        }
        let report = traffic.report(Instant::now());
        let address = &report.addresses[0];
        let key = &report.keys[0];
        assert_eq!((&*address.name, &*key.name), ("0.0.0.1", "app/jobs/"));
        assert!(
            address.counts.requests.abs_diff(50_000) < 5_000,
            "{address:?}"
        );
        let counts = traffic.counts.lock();
        let mut tables = counts.slices.iter().flat_map(|(_, tables)| tables);
        assert!(tables.all(|table| table.len() < NAMES_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn traffic_stats_keep_finished_requests_for_a_minute_and_blocking_queries_while_they_wait()
     {
        let traffic = Traffic::new();
        drop(request(&traffic, 1, "a"));
        let mut query = request(&traffic, 1, "a").unwrap();
        query.wait();
        let counts = || traffic.report(Instant::now()).keys[0].counts;
        assert_eq!((counts().requests, counts().waiting), (1, 1));
        tokio::time::advance(Duration::from_secs(70)).await;
        assert_eq!((counts().requests, counts().waiting), (0, 1));
        drop(query);
        let ended = counts();
        assert_eq!(
            (ended.requests, ended.waiting, ended.microseconds),
            (1, 0, 0)
        );
    }
}
