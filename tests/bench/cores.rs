//! Pins the servers and the load generator to separate cores if there are more than two, and measures the generator's CPU
//! utilization. If the generator is saturated, a result shows the generator's limit and not the server's.

use std::fs;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};

/// The unit of CPU times in `/proc/PID/stat`. It is a hundredth of a second on every architecture that Rust supports.
const TICK: Duration = Duration::from_millis(10);

/// The assignment of cores to the servers and the load generator.
#[derive(Debug, PartialEq)]
struct Cores {
    all: Vec<usize>,
    servers: Vec<usize>,
    generator: Vec<usize>,
}

impl Cores {
    /// Splits the cores. With at most two, all are shared, because a single core would be the bottleneck of three servers.
    fn divide(all: Vec<usize>) -> Self {
        let (servers, generator) = match all.len() {
            0..=2 => (all.clone(), all.clone()),
            count => {
                let (servers, generator) = all.split_at(count - count / 2);
                (servers.to_vec(), generator.to_vec())
            }
        };
        Self {
            all,
            servers,
            generator,
        }
    }
}

/// Returns the assignment of the cores that this process was allowed to use at startup.
fn cores() -> &'static Cores {
    static CORES: OnceLock<Cores> = OnceLock::new();
    CORES.get_or_init(|| {
        let allowed = sched_getaffinity(None).expect("the kernel tells the cores of a thread");
        let all = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
        Cores::divide(all.collect())
    })
}

/// Pins this thread to the servers' cores, so that the servers it starts inherit them. Call this first.
pub(crate) fn take_those_of_servers() {
    stay_on(&cores().servers);
}

/// Returns whether servers that use `used_cores` cores have no CPU to spare. Under a fixed load, such servers are overloaded.
pub(crate) fn are_saturated(used_cores: f64) -> bool {
    used_cores >= 0.9 * cores().servers.len() as f64
}

/// Returns the number of available cores.
pub(crate) fn count() -> usize {
    cores().all.len()
}

/// Returns the number of cores that are reserved for the load generator.
pub(crate) fn of_generator() -> usize {
    if cores().generator == cores().all {
        0
    } else {
        cores().generator.len()
    }
}

/// Returns the number of load generator threads for this many connections. On shared cores it is one, because a second thread
/// would only add contention.
pub(crate) fn generator_threads(connections: usize) -> usize {
    of_generator().clamp(1, connections.max(1))
}

/// Runs `work` on all cores. This is for a child process that divides the cores itself.
pub(crate) fn with_all<T>(work: impl FnOnce() -> T) -> T {
    on(&cores().all, work)
}

/// Runs `work`, which generates load, on the generator's cores. Returns its result and its CPU utilization, as a fraction of the
/// time available to `threads` threads. The CPU time of child processes that `work` waits for is included.
pub(crate) fn generate<T>(threads: usize, work: impl FnOnce() -> T) -> (T, f64) {
    let cores = &cores().generator;
    on(cores, || {
        let before = used();
        let begun = Instant::now();
        let result = work();
        let had = begun.elapsed().as_secs_f64() * threads.clamp(1, cores.len()) as f64;
        let share = used().saturating_sub(before).as_secs_f64() / had;
        (result, share)
    })
}

fn on<T>(cores: &[usize], work: impl FnOnce() -> T) -> T {
    let before = sched_getaffinity(None).expect("the kernel tells the cores of a thread");
    stay_on(cores);
    let result = work();
    sched_setaffinity(None, &before).expect("these were allowed before");
    result
}

/// Keeps this thread, and all threads and processes that it starts, on these cores.
fn stay_on(cores: &[usize]) {
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core);
    }
    sched_setaffinity(None, &set).expect("this process may use them");
}

/// Returns the CPU time of this process and of the children that it has waited for.
fn used() -> Duration {
    let own = clock_gettime(ClockId::ProcessCPUTime);
    let stat = fs::read_to_string("/proc/self/stat").expect("a readable file of the kernel");
    Duration::new(own.tv_sec as u64, own.tv_nsec as u32) + children(&stat)
}

/// Returns the user and system time of exited children, from `/proc/PID/stat`.
fn children(stat: &str) -> Duration {
    cpu_time(stat, 16)
}

/// Returns the sum of a user time field of `/proc/PID/stat` and the system time field that follows it. Fields are numbered from
/// 1, as in proc(5).
pub(crate) fn cpu_time(stat: &str, user_field: usize) -> Duration {
    // The second field is the command name in parentheses, which may contain spaces.
    let (_, rest) = stat.rsplit_once(')').expect("a name in brackets");
    let ticks = rest.split_whitespace().skip(user_field - 3).take(2);
    let ticks: u32 = ticks
        .map(|ticks| ticks.parse::<u32>().expect("a number of ticks"))
        .sum();
    TICK * ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_and_load_generator_get_separate_cores_if_there_are_at_least_three() {
        for (count, servers, generator) in [
            (1, vec![0], vec![0]),
            (2, vec![0, 1], vec![0, 1]),
            (3, vec![0, 1], vec![2]),
            (4, vec![0, 1], vec![2, 3]),
            (5, vec![0, 1, 2], vec![3, 4]),
        ] {
            let all: Vec<usize> = (0..count).collect();
            let wanted = Cores {
                all: all.clone(),
                servers,
                generator,
            };
            assert_eq!(Cores::divide(all), wanted);
        }
    }

    #[test]
    fn servers_are_saturated_when_they_use_nearly_all_their_cores() {
        let available = cores().servers.len() as f64;
        assert!(are_saturated(available * 0.99));
        assert!(!are_saturated(available * 0.73));
    }

    #[test]
    fn child_cpu_time_is_parsed_after_any_command_name() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 1 2 3 4 50 60 120 30 20 0 1 0 9";
        assert_eq!(children(stat), Duration::from_millis(1500));
    }

    #[test]
    fn the_generators_cpu_utilization_is_measured() {
        let (sum, share) = generate(1, || {
            let begun = Instant::now();
            let mut sum = 0_u64;
            while begun.elapsed() < Duration::from_millis(20) {
                sum = std::hint::black_box(sum + 1);
            }
            sum
        });
        assert!(sum > 0 && share > 0.0);
    }
}
