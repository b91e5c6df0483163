//! `agent members`: the gossip members of the cluster, as one agent sees them.

use clap::Args;
use regex_lite::Regex;

use super::api::ApiFlags;
use super::table::{self, row};
use super::{CommandResult, Failure, Io, flags};
use agent_client::{Address, AgentMember, api};

/// Exit code when no member matches.
const NOTHING_MATCHED: u8 = 2;

const NO_MEMBERS: &str = "No member is visible without the permission node:read. Give a token with -token-file or CONSUL_HTTP_TOKEN.";
const NO_WAN_MEMBERS: &str = "No member is visible. Ask a server whose WAN port is enabled; with ACLs, use a token with the permission node:read.";

/// Lists the members of the cluster, as the agent sees them. The exit code is 2 if no member matches.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Print the tags of each member
    #[arg(long)]
    detailed: Option<bool>,
    /// Regular expression for the status: alive, leaving, left or failed
    #[arg(long, default_value = ".*")]
    status: String,
    /// Network segment; only "_all" is supported
    #[arg(long)]
    segment: Option<String>,
    /// List the members of the WAN pool, which contains the servers of all datacenters
    #[arg(long)]
    wan: Option<bool>,
    /// Filter expression, such as 'Tags.role == consul'
    #[arg(long)]
    filter: Option<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    if !matches!(flags.segment.as_deref(), None | Some("" | "_all")) {
        return Err(Failure::Message(
            "-segment is not supported: only \"_all\" exists".into(),
        ));
    }

    let status =
        Regex::new(&flags.status).map_err(Failure::because("Failed to compile status regexp"))?;
    let client = flags.api.client(io)?;
    let request = if flags::on(flags.wan) {
        api::agent::members_wan()
    } else {
        api::agent::members().returning()
    };
    let filter = flags.filter.as_deref().filter(|filter| !filter.is_empty());
    let request = request.params(filter.map(|filter| ("filter", Some(filter))));
    let mut members = client
        .send(&request)
        .await
        .map_err(Failure::because("Error retrieving members"))?
        .unwrap_or_default();

    // Every agent is a member of its own LAN pool, so an empty list is unexpected. Print the likely cause.
    if members.is_empty() && filter.is_none() {
        io.warn(if flags::on(flags.wan) {
            NO_WAN_MEMBERS
        } else {
            NO_MEMBERS
        });
    }
    members.retain(|member| status.is_match(&member.status.to_string()));
    if members.is_empty() {
        return Ok(NOTHING_MATCHED);
    }

    sort(&mut members);
    let rows = if flags.detailed == Some(true) {
        detailed(&members)
    } else {
        brief(&members)
    };
    io.out.write_all(table::print(&rows).as_bytes())?;
    Ok(0)
}

/// Sorts servers first, then by name.
fn sort(members: &mut [AgentMember]) {
    members.sort_by(|a, b| (!is_server(a), &a.name).cmp(&(!is_server(b), &b.name)));
}

fn is_server(member: &AgentMember) -> bool {
    member.tags.get("role").is_some_and(|role| role == "consul")
}

fn address(member: &AgentMember) -> String {
    Address::host_and_port(&member.addr, member.port)
}

fn brief(members: &[AgentMember]) -> Vec<Vec<String>> {
    let header = [
        "Node",
        "Address",
        "Status",
        "Type",
        "Build",
        "Protocol",
        "DC",
        "Partition",
        "Segment",
        "Release",
    ];
    let mut rows = vec![row(header)];
    for member in members {
        let tag = |name: &str| member.tags.get(name).map_or("", String::as_str);
        let (kind, segment) = match tag("role") {
            "consul" => ("server", "<all>"),
            "node" => ("client", "<default>"),
            _ => ("unknown", "<default>"),
        };
        let segment = match tag("segment") {
            "" => segment,
            named => named,
        };
        let partition = match tag("ap") {
            "" => "default",
            named => named,
        };
        // The tag is `VERSION:REVISION`.
        let build = tag("build").split(':').next().unwrap_or_default();
        rows.push(row([
            &member.name,
            &address(member),
            &member.status.to_string(),
            kind,
            build,
            tag("vsn"),
            tag("dc"),
            partition,
            segment,
            member
                .tags
                .get(agent_types::version::RELEASE_TAG)
                .map_or("-", String::as_str),
        ]));
    }
    rows
}

fn detailed(members: &[AgentMember]) -> Vec<Vec<String>> {
    let mut rows = vec![row(["Node", "Address", "Status", "Tags"])];
    for member in members {
        let tags: Vec<_> = member
            .tags
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        rows.push(row([
            &member.name,
            &address(member),
            &member.status.to_string(),
            &tags.join(","),
        ]));
    }
    rows
}
