//! Validates the hollow-client method: servers and clients should use the same resources among hollow clients as among the same
//! number of real clients.

use super::clients::SERVICES;
use super::datacenter::{Datacenter, REAL_CLIENTS, config};
use super::rest::Rest;
use crate::fleet::{Fleet, bring_up_loopback, run_inside};
use crate::table::{Row, row};

/// The most agent processes that two cores can run at the default rates.
const CLIENTS: usize = 400;

pub(crate) fn measure() -> Vec<Row> {
    run_inside("agents")
}

/// Runs the measurement inside the network namespace.
pub(crate) fn inside() -> Vec<Row> {
    bring_up_loopback();
    let real = {
        let mut fleet = Fleet::new(config());
        fleet.grow(CLIENTS, SERVICES);
        Rest::measure(&fleet, CLIENTS)
    };
    let (datacenter, _) = Datacenter::start(CLIENTS - REAL_CLIENTS);
    let hollow = Rest::measure(&datacenter.real, CLIENTS);
    let rows = |what: &str, unit: &str, of: fn(Rest) -> f64| {
        [
            row(format!("{what}, with real clients"), unit).ours(of(real)),
            row(format!("{what}, simulated relative to real"), "times").ours(of(hollow) / of(real)),
        ]
    };
    [
        rows("CPU time of a server per minute", "ms", |of| {
            of.server_cores * 60e3
        }),
        rows("memory of a server", "MB", |of| of.server_megabytes),
        rows("CPU time of a client per minute", "ms", |of| {
            of.client_millis
        }),
        rows("memory of a client", "MB", |of| of.client_megabytes),
    ]
    .concat()
}
