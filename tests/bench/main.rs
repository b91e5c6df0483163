//! Benchmarks this project against etcd and Consul, prints a table, and writes it to `docs/reference/benchmarks.md`.
//!
//! `BENCH=PART` selects a part, and `CONSUL=PATH` adds that Consul binary to the comparison. `CONSUL_NOTE` is printed after
//! Consul's version. Each part documents its own environment variables, which start with `BENCH_`. A run that sets such a
//! variable does not write the page.

mod catalog;
mod cluster;
mod cores;
mod dns;
mod failover;
mod fill;
mod health;
mod hollow;
mod instructions;
mod kube;
mod kv;
mod large;
mod mesh;
mod namespace;
mod page;
mod reader;
mod release;
mod secure;
mod servers;
mod slow_disk;
mod table;
mod usage;
mod value;
mod waiting;
mod watches;
mod width;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tests::binary;

use release::Program;
use table::{Row, Who};

/// The timeout of a single request.
const REQUEST_LIMIT: Duration = Duration::from_secs(20);

/// The name of a benchmark part, and the function that measures it.
type Part = (&'static str, fn() -> Vec<Row>);

/// The parts of the summary table, which run when `BENCH` is not set.
const SUMMARY: [Part; 7] = [
    ("cluster", cluster::measure),
    // Runs early, because it fails without permission to trace processes.
    ("disk", slow_disk::measure),
    ("failover", failover::measure),
    ("kv", kv::measure),
    ("watchers", waiting::measure),
    ("dns", dns::measure),
    ("catalog", catalog::measure),
];

/// The parts that have their own section of the page.
const ALONE: [Part; 9] = [
    ("width", width::measure),
    ("health", health::measure),
    ("watches", watches::measure),
    ("large", large::measure),
    ("production", large::production::measure),
    ("mesh", mesh::measure),
    ("hollow", hollow::measure),
    ("kube", kube::measure),
    ("instructions", instructions::measure),
];

fn main() -> anyhow::Result<()> {
    end_children_on_panic();
    let part = std::env::var("BENCH").unwrap_or_default();
    anyhow::ensure!(
        !in_memory(&std::env::temp_dir()),
        "{} is in memory, where a sync costs nothing: set TMPDIR to a directory on a disk",
        std::env::temp_dir().display()
    );
    allow_connections();
    cores::take_those_of_servers();
    if let Some(part) = namespace::part_inside() {
        tests::ip("link set lo up");
        let rows = match part.as_str() {
            "failover" => failover::inside(),
            _ => hollow::inside(),
        };
        println!("{}", serde_json::json!(rows));
        return Ok(());
    }

    let consul = servers::consul_version();
    let variables = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    let section = section(&part, variables);
    if section.is_some() {
        release::check(&programs(&part)).context(
            "only release builds may write the page: run `make bench`, or set BENCH_TRIAL=1 to only print the results",
        )?;
    } else {
        eprintln!("This run is partial or has a BENCH_ variable, so it will not write the page.");
    }

    let rows: Vec<Row> = chosen(&part).into_iter().flat_map(measured).collect();
    let caption = page::caption(&versions(&rows, consul));
    let text = format!("{}\n{caption}", table::render(&rows));
    let machine = page::machine();
    println!("{text}\n{machine}");
    if let Some(section) = section {
        page::write(section, &text, &machine);
    }
    Ok(())
}

/// Returns the binaries that a run starts.
fn programs(part: &str) -> Vec<Program> {
    let mut programs = vec![Program::Ours(binary("agent"))];
    programs.extend(servers::consul().map(|path| Program::Go(path.into())));
    match part {
        "" => programs.push(Program::Go(kv::build_etcd())),
        "kube" => programs.push(Program::Ours(binary("operator"))),
        "mesh" => programs.push(Program::Envoy(tests::envoy_binary())),
        _ => {}
    }
    programs
}

/// Returns the names and versions of the systems that have results in `rows`.
fn versions(rows: &[Row], consul: Option<String>) -> Vec<String> {
    let mut versions = vec![format!("consulcluster {}", env!("CARGO_PKG_VERSION"))];
    if table::has(rows, Who::Etcd) {
        versions.push(format!("etcd {}", kv::etcd_version()));
    }
    if let Some(version) = consul
        && table::has(rows, Who::Consul)
    {
        let note = std::env::var("CONSUL_NOTE").unwrap_or_default();
        versions.push(match note.trim() {
            "" => format!("Consul {version}"),
            note => format!("Consul {version} ({note})"),
        });
    }
    versions
}

/// The part that BENCH names, or all parts of the summary.
fn chosen(part: &str) -> Vec<Part> {
    if part.is_empty() {
        return SUMMARY.to_vec();
    }
    let all = SUMMARY.into_iter().chain(ALONE);
    let found: Vec<Part> = all.clone().filter(|(name, _)| *name == part).collect();
    assert!(
        !found.is_empty(),
        "BENCH={part} is not one of {}",
        all.map(|(name, _)| name).collect::<Vec<_>>().join(", ")
    );
    found
}

/// Returns the section of the page that a run with these environment variables writes, if any. The page reports only default
/// settings, and its summary must come from a single run.
fn section(part: &str, variables: impl IntoIterator<Item = String>) -> Option<&str> {
    if variables.into_iter().any(|name| name.starts_with("BENCH_")) {
        return None;
    }
    if part.is_empty() {
        return Some("summary");
    }
    ALONE.iter().any(|(name, _)| *name == part).then_some(part)
}

fn measured((name, measure): Part) -> Vec<Row> {
    eprintln!("{name} ...");
    let begun = Instant::now();
    let rows = measure();
    eprintln!("{name}: {} s", begun.elapsed().as_secs());
    rows
}

/// Installs a panic hook that kills this process's children. Release builds abort on panic without running destructors, and
/// leftover processes would disturb the next run.
fn end_children_on_panic() {
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        previous_hook(panic);
        for child in children() {
            let killed = rustix::process::kill_process(child, rustix::process::Signal::KILL);
            if let Err(error) = killed {
                eprintln!("cannot kill process {}: {error}", child.as_raw_nonzero());
            }
        }
    }));
}

/// Returns the child processes of all threads of this process.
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

/// Raises the open-file limit, which the servers inherit, to its maximum. Some parts need more than 10,000 connections.
fn allow_connections() {
    let limit = getrlimit(Resource::Nofile);
    let most = Rlimit {
        current: limit.maximum,
        ..limit
    };
    setrlimit(Resource::Nofile, most).expect("up to the maximum is allowed");
}

/// Returns whether the directory is on an in-memory file system.
fn in_memory(folder: &Path) -> bool {
    /// `TMPFS_MAGIC` and `RAMFS_MAGIC` from Linux's `magic.h`.
    const KINDS: [u32; 2] = [0x0102_1994, 0x8584_58f6];
    let found = rustix::fs::statfs(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    // The width and signedness of `f_type` depend on the architecture.
    KINDS.contains(&(found.f_type as u32))
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text:?} is not a number"))
    })
}

// Not named `tests`, because that is the name of the harness crate.
#[cfg(test)]
mod unit_tests {
    use super::*;

    #[test]
    fn benchmark_parts_are_selected_by_name() {
        let names =
            |part: &str| -> Vec<&str> { chosen(part).into_iter().map(|(name, ..)| name).collect() };
        assert_eq!(names("").len(), SUMMARY.len());
        assert_eq!(names("dns"), ["dns"]);
        assert_eq!(names("kube"), ["kube"]);
    }

    #[test]
    #[should_panic(expected = "BENCH=dsn is not one of cluster, disk, ")]
    fn the_error_for_an_unknown_part_lists_the_known_parts() {
        chosen("dsn");
    }

    #[test]
    fn only_complete_runs_with_default_settings_update_the_benchmark_page() {
        assert_eq!(section("", []), Some("summary"));
        assert_eq!(section("mesh", ["BENCH".to_owned()]), Some("mesh"));
        assert_eq!(section("kv", []), None);
        assert_eq!(section("", ["BENCH_KV_KEYS".to_owned()]), None);
    }
}
