//! The cost of one change to a large list that many clients watch.
//!
//! `BENCH_CLIENTS` (default 24) is the number of real clients, and `BENCH_SIMULATED` (default 1,000) that of simulated ones.

mod list;
mod real_clients;
mod simulated_clients;

use tests::Cluster;

use crate::servers::{choose_program, consul, consul_config};
use crate::setting;
use crate::table::{Row, Who, row};
use list::List;
use real_clients::RealClients;

const LISTS: [List; 4] = [
    List::Instances(200),
    List::Instances(2000),
    List::Keys(1000),
    List::Keys(10_000),
];

/// The name of the only server.
const SERVER: &str = "A";

pub(crate) fn measure() -> Vec<Row> {
    let clients = setting("BENCH_CLIENTS", 24) as usize;
    let mut traffic = LISTS.map(|list| row(format!("{list}: sent to a client per change"), "KB"));
    let mut cpu = LISTS.map(|list| row(format!("{list}: server's CPU time per change"), "ms"));

    let mut systems = vec![(Who::Ours, None)];
    systems.extend(consul().map(|program| (Who::Consul, Some(program))));
    for (who, consul) in systems {
        let cluster = start_server(consul.as_deref());
        let clients = RealClients::start(&cluster, consul.as_deref(), clients);
        for (position, list) in LISTS.into_iter().enumerate() {
            let cost = clients.cost_of_a_change(&cluster[SERVER], list);
            traffic[position] = traffic[position].clone().with(who, cost.kilobytes);
            cpu[position] = cpu[position].clone().with(who, cost.cpu_millis);
        }
    }

    let simulated = simulated_clients::measure(&start_server(None)[SERVER]);
    traffic.into_iter().chain(cpu).chain(simulated).collect()
}

/// Starts a single server, so that all traffic of its server port goes to clients.
fn start_server(consul: Option<&str>) -> Cluster {
    let mut cluster = Cluster::new();
    let mut config = consul.map_or_else(|| serde_json::json!({}), |_| consul_config());
    // All simulated clients connect from one address.
    config["limits"] = serde_json::json!({"rpc_max_conns_per_client": 15_000});
    let file = cluster.path("server.json");
    std::fs::write(&file, config.to_string()).expect("a file in a temporary directory");

    let server = &mut cluster[SERVER];
    choose_program(server, consul);
    server.start(&[
        "-server",
        "-bootstrap",
        "-config-file",
        &file.to_string_lossy(),
    ]);
    tests::write_until_accepted(&[server.http()], "first");
    cluster
}
