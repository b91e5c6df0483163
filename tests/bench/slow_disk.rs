//! Write latency while the leader's disk is slow. Needs `strace`, and permission to trace the servers.

use std::thread::sleep;
use std::time::Duration;

use tests::{Agent, SlowDisk, write_until_accepted};

use crate::servers::System;
use crate::table::{Row, median, row};

const SYNC_DELAY: Duration = Duration::from_millis(500);

/// The writes are spread out, so that many fast writes after a change of the leader cannot outweigh the slow ones.
const WRITES: usize = 21;
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn measure() -> Vec<Row> {
    let label = format!(
        "KV write latency with the leader's syncs {} s slower, median",
        SYNC_DELAY.as_secs_f64()
    );
    let mut row = row(label, "ms");
    for system in System::start_all() {
        // Do not use `System::record`: a slow disk is a fault, so an election does not indicate overload.
        row = row.with(system.who, median_write_millis(system.leader()));
    }
    vec![row]
}

fn median_write_millis(leader: &Agent) -> f64 {
    let _slow_disk = SlowDisk::delay(leader.pid(), SYNC_DELAY);
    let write = |number| {
        // Consul skips a write that changes nothing, so each write has its own key.
        let latency = write_until_accepted(&[leader.http()], &format!("slow/{number}"));
        sleep(WRITE_INTERVAL.saturating_sub(latency));
        latency.as_secs_f64() * 1e3
    };
    median((0..WRITES).map(write))
}
