//! Outages in a datacenter: its servers restart, or a third of its clients die.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tests::{SERVERS, write_until_accepted};

use super::datacenter::Datacenter;
use super::{MINUTE, shortened};
use crate::table::{Row, row};

/// After a restart of the servers, an application on each client makes a request within this time.
const REQUEST_PERIOD: Duration = Duration::from_secs(20);

impl Datacenter {
    /// Kills and restarts all servers.
    pub(super) fn restart(&mut self) -> Row {
        let served = self.hollow.read_on_each(REQUEST_PERIOD);
        let cluster = &mut self.cluster;
        SERVERS.iter().for_each(|name| cluster[*name].kill());
        SERVERS.iter().for_each(|name| cluster[*name].start(&[]));
        write_until_accepted(&cluster.http_clients(&SERVERS), "first");

        let served = served();
        self.wait_for_health(0);
        row("all servers restart, until each client was served", "s").ours(served.as_secs_f64())
    }

    /// Kills a third of the clients at once, and restarts them after five minutes.
    pub(super) fn outage(&mut self) -> [Row; 2] {
        let third = (1..=self.size).step_by(3);
        let begun = Instant::now();
        self.hollow.kill(third.clone());
        self.wait_for_health(third.clone().count());
        let noticed = begun.elapsed();
        sleep(shortened(MINUTE * 5).saturating_sub(noticed));

        let begun = Instant::now();
        self.hollow.start(third);
        self.wait_for_health(0);
        [
            row(
                "a third of the clients die, until all are marked as failed",
                "s",
            )
            .ours(noticed.as_secs_f64()),
            row(
                "a third of the clients return, until all are marked as alive",
                "s",
            )
            .ours(begun.elapsed().as_secs_f64()),
        ]
    }
}
