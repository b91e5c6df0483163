//! Measures the resource usage of idle real agents.

use std::thread::sleep;
use std::time::Duration;

use tests::Agent;

use super::datacenter::Datacenter;
use super::{MINUTE, largest_megabytes, shortened};
use crate::usage::CpuMark;

#[derive(Clone, Copy)]
pub(super) struct Rest {
    /// The CPU usage of the busiest server.
    pub(super) server_cores: f64,
    pub(super) server_megabytes: f64,
    /// Mean CPU time of a client in a minute.
    pub(super) client_millis: f64,
    /// The memory of the largest client.
    pub(super) client_megabytes: f64,
}

impl Rest {
    /// Measures the real agents of a datacenter whose clients have just started.
    pub(super) fn measure(datacenter: &Datacenter) -> Self {
        // After this interval, the clients begin their periodic full syncs with the catalog.
        let first_sync = agent_local::full_sync_interval(datacenter.size);
        sleep(shortened(first_sync).max(MINUTE / 2));
        // Each client syncs once per interval.
        let time = shortened(first_sync.min(MINUTE * 6)).max(MINUTE / 2);
        let mark = |agent: &Agent| CpuMark::of(agent.pid());
        let servers: Vec<_> = datacenter.servers().map(mark).collect();
        let clients: Vec<_> = datacenter.real_clients.iter().map(mark).collect();
        sleep(time);
        let server = servers.iter().map(CpuMark::used_since).max();
        let client =
            clients.iter().map(CpuMark::used_since).sum::<Duration>() / clients.len() as u32;
        Self {
            server_cores: server.unwrap_or_default().div_duration_f64(time),
            server_megabytes: largest_megabytes(datacenter.servers()),
            client_millis: client.div_duration_f64(time) * 60e3,
            client_megabytes: largest_megabytes(datacenter.real_clients.iter()),
        }
    }
}
