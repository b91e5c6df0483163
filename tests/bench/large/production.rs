//! Three servers with a catalog of the size that Criteo has published, and with a tenth of it: changes, watchers, a
//! failover and a restart.

use std::time::Instant;

use tests::{LargeCatalog, SERVERS, eventually, write_until_accepted};

use super::loads::{Load, Reader, during, small_requests};
use super::{ALL_CHECKS, NAMES, SERVICES_PAGE, megabytes, read_time};
use crate::servers::servers;
use crate::table::{Goal, Row, count, row};
use crate::usage::size_of_directory;

const FULL: LargeCatalog = LargeCatalog {
    nodes: 40_000,
    services: 4001,
    instances: 260_000,
};

const TENTH: LargeCatalog = LargeCatalog {
    nodes: 4000,
    services: 401,
    instances: 26_000,
};

/// Watchers of single services on each follower.
const WATCHERS: usize = 100;

pub(crate) fn measure() -> Vec<Row> {
    let (tenth, full) = (figures(TENTH), figures(FULL));
    let rows = tenth
        .into_iter()
        .zip(full)
        .flat_map(|((what, unit, small), (_, _, large))| {
            let of = |catalog: LargeCatalog, value: f64| {
                let line = row(
                    format!("{what}: {} instances", count(catalog.instances)),
                    unit,
                )
                .ours(value);
                if unit.is_empty() {
                    line.goal(Goal::AtMost(0.0))
                } else {
                    line
                }
            };
            [of(TENTH, small), of(FULL, large)]
        });
    rows.collect()
}

fn figures(catalog: LargeCatalog) -> Vec<(&'static str, &'static str, f64)> {
    let mut cluster = servers();
    let leader = cluster.leader_among(&SERVERS);
    let followers: Vec<_> = SERVERS.into_iter().filter(|name| *name != leader).collect();
    write_until_accepted(&cluster.http_clients(&SERVERS), "small");
    let mut all = vec![(
        "registration",
        "s",
        seconds(|| catalog.register(cluster[&leader].http())),
    )];
    cluster.wait_until_equal(&SERVERS);
    let largest = |of: &dyn Fn(&str) -> f64| SERVERS.into_iter().map(of).fold(0.0, f64::max);
    all.push((
        "memory at rest (RSS, largest)",
        "MB",
        largest(&|name| megabytes(&cluster[name])),
    ));
    all.push((
        "`/v1/catalog/services`",
        "ms",
        read_time(&cluster[&leader], NAMES),
    ));
    all.push((
        "`/v1/health/state/any`",
        "ms",
        read_time(&cluster[&leader], ALL_CHECKS),
    ));

    let paths = (1..=WATCHERS).map(|n| format!("/v1/health/service/svc-{n}"));
    let paths: Vec<_> = paths
        .chain([NAMES, SERVICES_PAGE, "/v1/health/state/warning"].map(String::from))
        .collect();
    let http = cluster.http_clients(&followers);
    let watchers = http
        .iter()
        .flat_map(|server| paths.iter().map(|path| (*server, Load::Watching(path))));
    let loads: Vec<_> = watchers
        .chain([(http[0], Load::Changing(catalog))])
        .collect();
    during(&loads, || {
        let seen = small_requests(&cluster[followers[0]]);
        all.push(("under load: mean small GET", "ms", seen.mean_ms));
        all.push(("under load: longest small request", "ms", seen.longest_ms));
        all.push(("under load: CPU of a follower", "cores", seen.cores));
        all.push((
            "under load: memory of a follower",
            "MB",
            megabytes(&cluster[followers[0]]),
        ));
        let failed = SERVERS.map(|name| cluster[name].count("EventMemberFailed"));
        all.push((
            "members declared failed without a fault",
            "",
            failed.iter().sum::<usize>() as f64,
        ));
        all.push((
            "data directory",
            "MB",
            size_of_directory(&cluster[&leader].data) as f64 / 1e6,
        ));

        cluster[&leader].kill();
        all.push((
            "leader killed, until the next write",
            "s",
            seconds(|| write_until_accepted(&http, "small")),
        ));
        let restart = seconds(|| {
            cluster[&leader].start(&[]);
            cluster[&leader].wait_until_up();
            let server = cluster[&leader].http();
            eventually("it is ready", || Reader::new(server).get("/v1/agent/ready"));
        });
        all.push(("its restart, until it is ready", "s", restart));
    });
    all
}

fn seconds<T>(work: impl FnOnce() -> T) -> f64 {
    let begun = Instant::now();
    work();
    begun.elapsed().as_secs_f64()
}
