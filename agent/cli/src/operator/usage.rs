//! `agent operator usage instances`: the number of service instances.

use std::collections::BTreeMap;

use clap::Args;

use crate::api::{ApiFlags, ServerFlags};
use crate::{CommandResult, Failure, Io, flags, table};
use agent_client::api;
use agent_client::api::operator::{Counts, Usage};

/// Number of spaces between columns, as in Consul's output of this command.
const GAP: usize = 6;

/// Prints the number of service instances by kind.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Include all datacenters
    #[arg(long)]
    all_datacenters: Option<bool>,
    /// Only billable service instances
    #[arg(long)]
    billable: Option<bool>,
    /// Only service mesh instances
    #[arg(long)]
    connect: Option<bool>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let billable = flags::on(flags.billable);
    let connect = flags::on(flags.connect);
    if billable && connect {
        let text = "Cannot specify both -billable and -connect flags";
        return Err(Failure::Message(text.into()));
    }

    let all = flags::on(flags.all_datacenters);
    let mut params = flags.server.params();
    if all {
        params.push(("global", None));
    }
    let client = flags.api.client(io)?;
    let request = api::operator::usage().params(params);
    let failed = "Error fetching usage information";
    let response = client.execute(&request).await;
    let response = response.map_err(Failure::because(failed))?;
    io.warn_of(&response);
    let Usage { usage } = request
        .parse(&response.body)
        .map_err(Failure::because(failed))?;
    if !connect {
        write!(io.out, "{}", of_billable(&usage, all))?;
    }
    if !billable {
        write!(io.out, "{}", of_connect(&usage, all))?;
    }
    Ok(0)
}

fn of_billable(usage: &BTreeMap<String, Counts>, all: bool) -> String {
    let sum = |of: fn(&Counts) -> u64| usage.values().map(of).sum::<u64>();
    let billable = sum(|counts| counts.billable_service_instances);
    let mut text = format!("Billable Service Instances Total: {billable}\n");
    for (name, counts) in usage {
        let count = counts.billable_service_instances;
        text.push_str(&format!("{name} Billable Service Instances: {count}\n"));
    }

    let mut services = Vec::new();
    let mut nodes = vec![table::row(["Datacenter", "Count"])];
    for (name, counts) in usage {
        let numbers = [counts.services, counts.billable_service_instances];
        let [all_services, instances] = numbers.map(|number| number.to_string());
        services.push(vec![name.clone(), all_services, instances]);
        nodes.push(vec![name.clone(), counts.nodes.to_string()]);
    }
    nodes.extend([
        vec![],
        vec!["Total".to_owned(), sum(|counts| counts.nodes).to_string()],
    ]);
    let mut header = table::row(["Datacenter", "Services", "Service instances"]);
    if all {
        let total = sum(|counts| counts.services).to_string();
        services.extend([
            vec![],
            vec!["Total".to_owned(), total, billable.to_string()],
        ]);
    } else {
        header.remove(0);
        for row in &mut services {
            row.remove(0);
        }
    }

    services.insert(0, header);
    text.push_str("\nBillable Services\n");
    text.push_str(&table::print_apart(&services, GAP));
    text.push_str("\n\nNodes\n");
    text.push_str(&table::print_apart(&nodes, GAP));
    text.push_str("\n\n");
    text
}

fn of_connect(usage: &BTreeMap<String, Counts>, all: bool) -> String {
    let mut rows = vec![table::row(["Datacenter", "Type", "Service instances"])];
    let mut total = 0;
    for (name, counts) in usage {
        for (kind, count) in &counts.connect_service_instances {
            rows.push(vec![name.clone(), kind.clone(), count.to_string()]);
            total += count;
        }
    }
    if all {
        rows.extend([
            vec![],
            vec!["Total".to_owned(), String::new(), total.to_string()],
        ]);
    } else {
        for row in &mut rows {
            row.remove(0);
        }
    }
    format!("Connect Services\n{}", table::print_apart(&rows, GAP))
}
