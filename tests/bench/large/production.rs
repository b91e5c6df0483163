//! Three servers with a catalog of the size that Criteo has published: changes, watchers, a failover and a restart.

use std::time::Instant;

use tests::{LargeCatalog, SERVERS, eventually, write_until_accepted};

use super::loads::{Load, during, small_requests};
use super::{NAMES, SERVICES_PAGE, megabytes};
use crate::reader::Reader;
use crate::servers::servers;
use crate::table::{Row, row};
use crate::usage::size_of_directory;

const CATALOG: LargeCatalog = LargeCatalog {
    nodes: 40_000,
    services: 4001,
    instances: 260_000,
};

/// Watchers of single services on each follower.
const WATCHERS: usize = 100;

pub(crate) fn measure() -> Vec<Row> {
    let mut cluster = servers();
    let leader = cluster.leader_among(&SERVERS);
    let followers: Vec<_> = SERVERS.into_iter().filter(|name| *name != leader).collect();
    write_until_accepted(&cluster.http_clients(&SERVERS), "small");
    let mut all = vec![(
        "registration of all instances",
        "s",
        seconds(|| CATALOG.register(cluster[&leader].http())),
    )];
    cluster.wait_until_equal(&SERVERS);
    let largest = |of: &dyn Fn(&str) -> f64| SERVERS.into_iter().map(of).fold(0.0, f64::max);
    all.push((
        "memory of a server at rest",
        "MB",
        largest(&|name| megabytes(&cluster[name])),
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
        .chain([(http[0], Load::Changing(CATALOG))])
        .collect();
    during(&loads, || {
        let seen = small_requests(&cluster[followers[0]]);
        all.push(("mean KV read latency under load", "ms", seen.mean_ms));
        all.push((
            "slowest KV read or DNS lookup under load",
            "ms",
            seen.longest_ms,
        ));
        all.push(("CPU of a follower under load", "cores", seen.cores));
        all.push((
            "memory of a follower under load",
            "MB",
            megabytes(&cluster[followers[0]]),
        ));
        all.push((
            "size of the data directory",
            "MB",
            size_of_directory(&cluster[&leader].data) as f64 / 1e6,
        ));

        cluster[&leader].kill();
        all.push((
            "failover: leader killed, until the next write",
            "s",
            seconds(|| write_until_accepted(&http, "small")),
        ));
        let restart = seconds(|| {
            cluster[&leader].start(&[]);
            cluster[&leader].wait_until_up();
            let server = cluster[&leader].http();
            eventually("it is ready", || Reader::new(server).get("/v1/agent/ready"));
        });
        all.push(("restart of a server, until it is ready", "s", restart));
    });
    all.into_iter()
        .map(|(label, unit, value)| row(label, unit).ours(value))
        .collect()
}

fn seconds<T>(work: impl FnOnce() -> T) -> f64 {
    let begun = Instant::now();
    work();
    begun.elapsed().as_secs_f64()
}
