//! One server with a state above 4 GiB, and with a tenth of it: load, Raft snapshot and restart.
//!
//! `BENCH_STATE_MIB` (default 5,120) is the size of all values.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use tests::{Agent, Cluster, eventually, write_until_accepted};

use crate::fill::fill_with;
use crate::setting;
use crate::table::{self, Goal, Row, row};
use crate::usage::peak_memory;
use crate::value::changed;

/// The environment variable with the size.
pub(crate) const SIZE: &str = "BENCH_STATE_MIB";

const VALUE: [u8; 4096] = [b'x'; 4096];

/// Size of the writes that make the log grow until a snapshot is due.
const FILLER_BYTES: usize = 400_000;

/// The rows, with their units.
const FIGURES: [(&str, &str); 4] = [
    ("load", "s"),
    ("Raft snapshot, beside a writer", "s"),
    ("restart after `kill -9`, until it answers reads", "s"),
    ("peak memory (RSS)", "MB"),
];

pub(crate) fn measure() -> Vec<Row> {
    let whole = setting(SIZE, 5120) as usize;
    let sizes = [whole / 10, whole];
    let [small, large] = sizes.map(figures);
    let [tenth, whole] = sizes.map(table::count);
    let rows = FIGURES
        .into_iter()
        .enumerate()
        .flat_map(|(at, (what, unit))| {
            [
                row(format!("{what}: {tenth} MiB"), unit).ours(small[at]),
                row(format!("the same: {whole} MiB"), unit).ours(large[at]),
                row("the same: growth", "times")
                    .ours(large[at] / small[at])
                    .goal(Goal::AtMost(12.0)),
            ]
        });
    rows.collect()
}

/// [`FIGURES`] for a state of this size.
fn figures(size_mib: usize) -> [f64; FIGURES.len()] {
    let keys = (size_mib << 20) / VALUE.len();
    let mut cluster = Cluster::new();
    let server = &mut cluster["A"];
    // With this threshold, only the size of the log decides on snapshots.
    let config = "raft_snapshot_threshold = 64\nlimits { state_quota = \"1TiB\" }";
    server.set_common_flags(&["-server", "-hcl", config]);
    server.start(&["-bootstrap"]);
    write_until_accepted(&[server.http()], "first");

    let begun = Instant::now();
    fill_with(server.http().address, "/v1/txn", "h/", 0..keys, &VALUE);
    let load = begun.elapsed();

    let (loaded, mut filler) = (raft_index(server, "applied_index"), vec![0; FILLER_BYTES]);
    while raft_index(server, "last_snapshot_index") < loaded {
        let reply = server.http().put("/v1/kv/filler", changed(&mut filler));
        assert_eq!(reply.expect("a response").status, 200);
    }
    let peak = peak_memory(server.pid());
    server.kill();
    let snapshot = write_time_of_largest(&server.data.join("raft/snapshots"));

    let begun = Instant::now();
    server.start(&[]);
    let last = format!("/v1/kv/h/{:07}?raw", keys - 1);
    eventually("the last key", || match server.http().get(&last) {
        Ok(reply) if reply.body[..] == VALUE => Ok(()),
        Ok(reply) => Err(reply.text()),
        Err(error) => Err(error.to_string()),
    });
    let restart = begun.elapsed();
    let peak = peak.max(peak_memory(server.pid()));
    let names = server.json("/v1/kv/h/?keys");
    assert_eq!(names.as_array().map(Vec::len), Some(keys));
    let [load, snapshot, restart] = [load, snapshot, restart].map(|time| time.as_secs_f64());
    [load, snapshot, restart, peak as f64 / 1e6]
}

fn raft_index(server: &Agent, name: &str) -> u64 {
    let index = server.info("raft", name).expect("a response");
    index.parse().expect("a number")
}

/// The time from the creation of the largest file in `directory` to its last write.
fn write_time_of_largest(directory: &Path) -> Duration {
    let files = fs::read_dir(directory).expect("the snapshots").flatten();
    let largest = files
        .flat_map(|file| file.metadata())
        .max_by_key(fs::Metadata::len);
    let largest = largest.expect("a snapshot");
    let created = largest
        .created()
        .expect("a file system with creation times");
    let modified = largest.modified().expect("a modification time");
    modified.duration_since(created).unwrap_or_default()
}
