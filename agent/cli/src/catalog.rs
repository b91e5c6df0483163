//! `agent catalog`: nodes, services and datacenters.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use hyper::HeaderMap;
use serde::de::DeserializeOwned;

use super::api::{ApiFlags, ServerFlags};
use super::help::Example as _;
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line, table};
use agent_client::Client;
use agent_client::api::catalog::Node;
use agent_client::api::{self, Request};

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Lists the known datacenters
    #[command(example = "catalog datacenters")]
    Datacenters(DatacentersFlags),
    /// Lists the nodes of a datacenter
    #[command(example = "catalog nodes -service=web")]
    Nodes(NodesFlags),
    /// Lists the services of a datacenter
    #[command(example = "catalog services -tags")]
    Services(ServicesFlags),
}

const NO_NODES: &str = "No nodes match the given query - try expanding your search.";
const NO_SERVICES: &str = "No services match the given query - try expanding your search.";

/// Runs the command.
pub(super) async fn run(command: Command, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    match command {
        Command::Datacenters(flags) => datacenters(flags, io).await,
        Command::Nodes(flags) => nodes(flags, io).await,
        Command::Services(flags) => services(flags, line, io).await,
    }
}

/// Lists the known datacenters.
#[derive(Args)]
pub(crate) struct DatacentersFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
}

async fn datacenters(flags: DatacentersFlags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let request = api::catalog::datacenters().params(flags.server.params());
    let names = client
        .send(&request)
        .await
        .map_err(Failure::because("Error listing datacenters"))?;
    io.print_names(&names)
}

/// Lists the nodes of a datacenter.
#[derive(Args)]
pub(crate) struct NodesFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Print full node IDs, tagged addresses and metadata
    #[arg(long)]
    detailed: Option<bool>,
    /// Filter expression, such as 'Meta.rack == r1'
    #[arg(long)]
    filter: Option<String>,
    /// Sort by the estimated round-trip time from this node; _agent is the agent's own
    #[arg(long)]
    near: Option<String>,
    /// Only nodes with this metadata: KEY=VALUE; may be repeated
    #[arg(long)]
    node_meta: Vec<String>,
    /// Only nodes that provide this service
    #[arg(long)]
    service: Option<String>,
}

async fn nodes(flags: NodesFlags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let (nodes, may_be_filtered) = find_nodes(&flags, &client).await?;
    if nodes.is_empty() {
        io.warn(NO_NODES);
        if may_be_filtered {
            io.warn(acl_hint(match flags.service {
                Some(_) => "node:read and service:read",
                None => "node:read",
            }));
        }
        return Ok(0);
    }

    let detailed = flags.detailed == Some(true);
    let mut rows = vec![if detailed {
        table::row(["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"])
    } else {
        table::row(["Node", "ID", "Address", "DC"])
    }];
    for node in nodes {
        rows.push(if detailed {
            vec![
                node.node,
                node.id,
                node.address,
                node.datacenter,
                pairs(node.tagged_addresses),
                pairs(node.meta),
            ]
        } else {
            let id = node.id.get(..8).unwrap_or(&node.id).to_owned();
            vec![node.node, id, node.address, node.datacenter]
        });
    }
    write!(io.out, "{}", table::print(&rows))?;
    Ok(0)
}

async fn find_nodes(flags: &NodesFlags, client: &Client) -> Result<(Vec<Node>, bool), Failure> {
    let metas: Vec<String> = flags
        .node_meta
        .iter()
        .map(|pair| pair.replacen('=', ":", 1))
        .collect();
    let mut params = flags.server.params();
    params.extend(metas.iter().map(|meta| ("node-meta", Some(meta.as_str()))));
    for (name, value) in [("filter", &flags.filter), ("near", &flags.near)] {
        if let Some(value) = value {
            params.push((name, Some(value)));
        }
    }
    let request = match flags.service.as_ref().filter(|name| !name.is_empty()) {
        Some(service) => api::catalog::service(service),
        None => api::catalog::nodes(),
    };
    let (mut nodes, may_be_filtered) =
        list(client, &request.params(params), "Error listing nodes").await?;
    // A node with several instances of the service is listed once.
    nodes.dedup_by(|a, b| a.node == b.node);
    Ok((nodes, may_be_filtered))
}

/// Fetches a list, and returns whether ACLs may have filtered it.
async fn list<T: DeserializeOwned>(
    client: &Client,
    request: &Request<T>,
    failed: &str,
) -> Result<(T, bool), Failure> {
    let response = client.execute(request).await;
    let response = response.map_err(Failure::because(failed))?;
    let list = request
        .parse(&response.body)
        .map_err(Failure::because(failed))?;
    Ok((list, may_be_filtered(&response.headers)))
}

/// Whether ACLs may have filtered a response. Agents omit the filter header for requests without a token, so this is also true
/// whenever the default ACL policy is deny.
fn may_be_filtered(headers: &HeaderMap) -> bool {
    let policy = headers.get("X-Consul-Default-Acl-Policy");
    headers.contains_key("X-Consul-Results-Filtered-By-Acls")
        || policy.is_some_and(|policy| policy == "deny")
}

fn acl_hint(permissions: &str) -> String {
    format!(
        "ACLs hide results from a token without {permissions}. Give a token with -token-file or CONSUL_HTTP_TOKEN."
    )
}

fn pairs(map: Option<BTreeMap<String, String>>) -> String {
    let pairs = map.unwrap_or_default();
    let pairs = pairs.iter().map(|(key, value)| format!("{key}={value}"));
    pairs.collect::<Vec<_>>().join(", ")
}

/// Lists the services of a datacenter.
#[derive(Args)]
pub(crate) struct ServicesFlags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Only services on this node
    #[arg(long)]
    node: Option<String>,
    /// Only services on nodes with this metadata: KEY=VALUE; may be repeated
    #[arg(long)]
    node_meta: Vec<String>,
    /// Print the tags of each service
    #[arg(long)]
    tags: Option<bool>,
}

async fn services(flags: ServicesFlags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    ignored::check(line, &[Rule::with("-node-meta", "-node")], io)?;
    let client = flags.api.client(io)?;
    let (services, may_be_filtered) = find_services(&flags, &client).await?;
    if services.is_empty() {
        io.warn(NO_SERVICES);
        if may_be_filtered {
            io.warn(acl_hint(match flags.node {
                Some(_) => "node:read and service:read",
                None => "service:read",
            }));
        }
        return Ok(0);
    }
    if flags.tags != Some(true) {
        return io.print_names(services.keys());
    }
    let rows: Vec<_> = services
        .into_iter()
        .map(|(name, mut tags)| {
            tags.sort();
            vec![name, tags.join(",")]
        })
        .collect();
    write!(io.out, "{}", table::print(&rows))?;
    Ok(0)
}

async fn find_services(
    flags: &ServicesFlags,
    client: &Client,
) -> Result<(BTreeMap<String, Vec<String>>, bool), Failure> {
    let failed = "Error listing services";
    if let Some(node) = flags.node.as_ref().filter(|name| !name.is_empty()) {
        let request = api::catalog::node(node).params(flags.server.params());
        let (found, may_be_filtered) = list(client, &request, failed).await?;
        let mut services: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for service in found.into_iter().flat_map(|on| on.services.into_values()) {
            let tags = services.entry(service.service).or_default();
            tags.extend(service.tags.unwrap_or_default());
            tags.sort();
            tags.dedup();
        }
        return Ok((services, may_be_filtered));
    }

    let metas: Vec<String> = flags
        .node_meta
        .iter()
        .map(|pair| pair.replacen('=', ":", 1))
        .collect();
    let mut params = flags.server.params();
    params.extend(metas.iter().map(|meta| ("node-meta", Some(meta.as_str()))));
    list(client, &api::catalog::services().params(params), failed).await
}
