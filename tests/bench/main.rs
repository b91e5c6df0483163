//! Measures this project beside its peers and beside what kernel and disk take by themselves, in one run, and prints one table.
//!
//! `make bench` writes it into `docs/reference/benchmarks.md` and `docs/internals/benchmarks.md`, too, without the goals.
//! `BENCH=PART` chooses a part, and `CONSUL=PATH`
//! measures that binary of Consul beside ours. `CONSUL_NOTE` is printed after its version, for a build that is no release.
//! Each part names its own settings. Progress is on stderr.

mod catalog;
mod cluster;
mod core;
mod cores;
mod dns;
mod fill;
mod fleet;
mod gossip;
mod health;
mod hollow;
mod huge;
mod instructions;
mod kube;
mod large;
mod limit;
mod mesh;
mod million;
mod page;
mod secure;
mod servers;
mod summary;
mod table;
mod usage;
mod value;
mod waiting;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tests::binary;

use table::{Part, Row, Who};

/// Bounds a hang of one request.
const REQUEST_LIMIT: Duration = Duration::from_secs(20);

/// Name, title and measurement of a part.
type Subject = (&'static str, &'static str, fn() -> Vec<Row>);

/// The parts that run without BENCH. Together they take less than a quarter of an hour.
const TOGETHER: [Subject; 6] = [
    ("cluster", "Forming and failover", cluster::measure),
    ("core", "Key-value store", core::measure),
    (
        "million",
        "A million keys, and 4 writers of 4 KB values",
        million::measure,
    ),
    ("dns", "DNS, ten instances", dns::measure),
    ("catalog", "Service discovery", catalog::measure),
    ("secure", "TLS and ACLs", secure::measure),
];

/// Two rows of `core`, without its other servers and loads.
const WATCHERS: Subject = ("watchers", "Blocking queries", core::measure_watchers);

/// The parts that take longer or need a Kubernetes.
const ALONE: [Subject; 10] = [
    (
        "large",
        "One server, 10,000 nodes, 100,000 instances",
        large::measure,
    ),
    ("production", "Three servers", large::production::measure),
    (
        "agents",
        "Three servers and 400 real clients, at rest",
        hollow::calibration::measure,
    ),
    (
        "mesh",
        "Three servers, proxies with 10 upstreams each",
        mesh::measure,
    ),
    ("kube", "Kubernetes", kube::measure),
    (
        "hollow",
        "Three servers, and clients with ten services each",
        hollow::measure,
    ),
    ("gossip", "Simulated pools", gossip::measure),
    (
        "health",
        "Three servers, and clients with a TTL check for each service",
        health::measure,
    ),
    ("huge", "One server, values of 4 KiB", huge::measure),
    (
        "instructions",
        "Instructions of one server per request",
        instructions::measure,
    ),
];

/// Sections of the page: of the parts that run together, and of each of the others.
const SECTIONS: [&str; 11] = [
    "make bench",
    "BENCH=agents make bench",
    "BENCH=kube make bench",
    "BENCH=large make bench",
    "BENCH=production make bench",
    "BENCH=mesh make bench",
    "BENCH=hollow make bench",
    "BENCH=gossip make bench",
    "BENCH=health make bench",
    "BENCH=huge make bench",
    "BENCH=instructions make bench",
];

/// The section at the top of the page, with the headline figures of the parts that run together.
const SUMMARY: &str = "summary";

fn main() {
    end_children_on_panic();
    let part = std::env::var("BENCH").unwrap_or_default();
    // Said at once, not after minutes.
    binary("agent");
    binary(limit::PROGRAM);
    if matches!(part.as_str(), "" | "cluster" | "kube") {
        binary("operator");
    }
    if in_memory(&std::env::temp_dir()) {
        panic!(
            "{} is in memory, where a sync costs nothing: set TMPDIR to a folder on a disk",
            std::env::temp_dir().display()
        );
    }
    allow_connections();
    cores::take_those_of_servers();
    if let Some(what) = fleet::inside() {
        fleet::hand_over(&match what.as_str() {
            "agents" => hollow::calibration::inside(),
            "hollow" => hollow::inside(),
            _ => catalog::registering::inside(),
        });
        return;
    }
    let consul = servers::consul_version();
    let begun = Instant::now();
    let parts: Vec<Part> = chosen(&part).into_iter().map(measured).collect();
    let mut programs = vec![format!("consulcluster {}", env!("CARGO_PKG_VERSION"))];
    if table::has(&parts, Who::Etcd) {
        programs.push(format!("etcd {}", core::etcd_version()));
    }
    if let Some(version) = consul.filter(|_| table::has(&parts, Who::Consul)) {
        programs.push(
            match std::env::var("CONSUL_NOTE").unwrap_or_default().trim() {
                "" => format!("Consul {version}"),
                note => format!("Consul {version} ({note})"),
            },
        );
    }
    let about = page::describe(begun.elapsed(), programs);
    println!("{about}\n\n{}", table::render(&parts));
    // The page names the sizes.
    let is_resized = [
        large::SIZE,
        mesh::SIZE,
        gossip::SIZES,
        health::SIZE,
        huge::SIZE,
        instructions::SIZE,
    ]
    .iter()
    .chain(&hollow::SETTINGS)
    .chain(&kube::SETTINGS.map(|(name, _)| name))
    .any(|name| std::env::var_os(name).is_some());
    if let Some(section) = section(&part).filter(|_| !is_resized) {
        publish(section, &about, &parts);
    }
    let rows = parts.iter().flat_map(|part| &part.rows);
    let missed = rows.filter(|row| row.is_met() == Some(false)).count();
    if missed > 0 {
        eprintln!("{missed} goals are missed");
        std::process::exit(1);
    }
}

/// Writes the results of a run into their section of the page.
fn publish(section: &str, about: &str, parts: &[Part]) {
    let mut results = table::without_goals(table::lines(parts));
    if section != SECTIONS[0] {
        return page::write(section, &format!("{about}\n\n{}", table::markdown(results)));
    }
    let summary = summary::take(&mut results);
    page::write_chart(&summary::chart(&summary));
    page::write(SUMMARY, &format!("{}\n{about}", table::markdown(summary)));
    page::write(section, &table::markdown(results));
}

/// The parts that BENCH names, or all that run together.
fn chosen(part: &str) -> Vec<Subject> {
    if part.is_empty() {
        return TOGETHER.to_vec();
    }
    let all = TOGETHER.into_iter().chain([WATCHERS]).chain(ALONE);
    let found: Vec<Subject> = all.clone().filter(|(name, ..)| *name == part).collect();
    assert!(
        !found.is_empty(),
        "BENCH={part} is none of {}",
        all.map(|(name, ..)| name).collect::<Vec<_>>().join(", ")
    );
    found
}

/// The section of the page for what BENCH names. One of several parts is only printed: the page shows them from the same run.
fn section(part: &str) -> Option<&'static str> {
    if part.is_empty() {
        return Some(SECTIONS[0]);
    }
    let command = format!("BENCH={part} make bench");
    SECTIONS.into_iter().find(|section| *section == command)
}

fn measured((name, title, measure): Subject) -> Part {
    eprintln!("{name} ...");
    let begun = Instant::now();
    let rows = measure();
    eprintln!("{name}: {} s", begun.elapsed().as_secs());
    Part { title, rows }
}

/// A panic ends what this program has started: release programs abort, which drops nothing, and what were left running
/// would be in the way of the next run.
fn end_children_on_panic() {
    let tell = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        tell(panic);
        for child in children() {
            let killed = rustix::process::kill_process(child, rustix::process::Signal::KILL);
            if let Err(error) = killed {
                eprintln!("cannot end process {}: {error}", child.as_raw_nonzero());
            }
        }
    }));
}

/// The children of every thread.
fn children() -> Vec<rustix::process::Pid> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    let lists = threads.filter_map(|thread| {
        let list = thread.ok()?.path().join("children");
        fs::read_to_string(list).ok()
    });
    let all: Vec<String> = lists.collect();
    let pids = all.iter().flat_map(|list| list.split_whitespace());
    pids.filter_map(|pid| rustix::process::Pid::from_raw(pid.parse().ok()?))
        .collect()
}

/// Allows as many connections as the system lets this process and the servers have: some parts need more than 10,000.
fn allow_connections() {
    let limit = getrlimit(Resource::Nofile);
    let most = Rlimit {
        current: limit.maximum,
        ..limit
    };
    setrlimit(Resource::Nofile, most).expect("up to the maximum is allowed");
}

/// Whether nothing that is written there goes to a disk.
fn in_memory(folder: &Path) -> bool {
    /// `TMPFS_MAGIC` and `RAMFS_MAGIC` of Linux' `magic.h`.
    const KINDS: [u32; 2] = [0x0102_1994, 0x8584_58f6];
    let found = rustix::fs::statfs(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    // The field's width and sign are the architecture's.
    KINDS.contains(&(found.f_type as u32))
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text:?} is not a number"))
    })
}

// Not `tests`: that is the crate of the harness.
#[cfg(test)]
mod unit_tests {
    use super::*;

    #[test]
    fn parts_are_chosen_by_name() {
        let names =
            |part: &str| -> Vec<&str> { chosen(part).into_iter().map(|(name, ..)| name).collect() };
        assert_eq!(names("").len(), TOGETHER.len());
        assert_eq!(names("dns"), ["dns"]);
        assert_eq!(names("kube"), ["kube"]);
    }

    #[test]
    #[should_panic(expected = "BENCH=dsn is none of cluster, core, ")]
    fn an_unknown_part_is_refused_with_the_known_ones() {
        chosen("dsn");
    }

    #[test]
    fn only_whole_runs_change_the_page() {
        assert_eq!(section(""), Some("make bench"));
        assert_eq!(section("core"), None);
        for (name, ..) in ALONE {
            assert_eq!(
                section(name),
                Some(format!("BENCH={name} make bench").as_str())
            );
        }
    }
}
