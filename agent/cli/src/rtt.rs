//! `agent rtt`: estimates the round-trip time between two nodes.

use clap::Args;

use super::api::ApiFlags;
use super::{CommandResult, Failure, Io, flags};
use agent_client::api::coordinate::NodeCoordinate;
use agent_client::{Client, api};

/// Estimates the round-trip time between two nodes from their network coordinates. The second node is the agent's by
/// default.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Use the WAN coordinates of servers; names are NODE.DATACENTER
    #[arg(long)]
    wan: Option<bool>,
    /// Names of one or two nodes
    #[arg(value_name = "NODE [NODE]")]
    nodes: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let (first, second) = match &flags.nodes[..] {
        [first] => (first, None),
        [first, second] => (first, Some(second)),
        _ => {
            let text = "One or two node names must be specified";
            return Err(Failure::Usage(text.into()));
        }
    };

    let client = flags.api.client(io)?;
    let second = match second {
        Some(second) => second.clone(),
        None => own_name(&client, flags::on(flags.wan)).await?,
    };
    if flags::on(flags.wan) && [first, &second].iter().any(|n| !n.contains('.')) {
        let text = "Node names must be specified as <node name>.<datacenter> with -wan";
        return Err(Failure::Message(text.into()));
    }

    let coordinates = coordinates(&client, flags::on(flags.wan)).await?;
    let find = |node: &str| {
        let found = coordinates
            .iter()
            .find(|entry| entry.node.eq_ignore_ascii_case(node));
        found.ok_or_else(|| {
            Failure::Message(format!("Could not find a coordinate for node {node:?}"))
        })
    };
    let ms = find(first)?.coord.distance(&find(&second)?.coord) * 1000.0;
    let source = if flags::on(flags.wan) { "WAN" } else { "LAN" };
    writeln!(
        io.out,
        "Estimated {first} <-> {second} rtt: {ms:.3} ms (using {source} coordinates)"
    )?;
    Ok(0)
}

async fn own_name(client: &Client, wan: bool) -> Result<String, Failure> {
    let own = client.self_().await;
    let own = own.map_err(Failure::because("Unable to look up agent info"))?;
    let node = own.config.node_name;
    let datacenter = own.config.datacenter;
    Ok(if wan {
        format!("{node}.{datacenter}")
    } else {
        node
    })
}

async fn coordinates(client: &Client, wan: bool) -> Result<Vec<NodeCoordinate>, Failure> {
    let failed = || Failure::because("Error getting coordinates");
    if !wan {
        let coordinates = client.send(&api::coordinate::nodes()).await;
        return coordinates.map_err(failed());
    }
    let found = client.send(&api::coordinate::datacenters()).await;
    let found = found.map_err(failed())?;
    let coordinates = found.into_iter().flat_map(|dc| {
        let name = dc.datacenter;
        let entries = dc.coordinates.into_iter();
        entries.map(move |entry| NodeCoordinate {
            node: format!("{}.{name}", entry.node),
            ..entry
        })
    });
    Ok(coordinates.collect())
}
