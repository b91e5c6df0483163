//! `agent status`: an agent's diagnosis of its cluster, on one screen.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::{Args, ValueEnum};
use hyper::StatusCode;
use serde::Deserialize as _;
use serde_json::Value;

use super::api::ApiFlags;
use super::help::CONNECTION;
use super::{CommandResult, Failure, Io};
use agent_client::{Client, Error, api};
use agent_types::colour::{Palette, Tone};
use agent_types::diagnosis::{self, Diagnosis, Event, Severity, Step};
use agent_types::table::{self, Cell, toned};
use agent_types::usage::StateUsage;
use agent_types::{duration, size};

/// Exit code if there is a critical problem.
const CRITICAL: u8 = 2;

/// Exit code if there are only warnings.
const WARNING: u8 = 3;

/// Maximum number of repairs to show, latest first.
const REPAIRS_MAX: usize = 3;

/// Time limit for asking whether the agent knows a leader. An agent without servers takes longer to respond.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The advice to print if a request without a token is refused.
const WITHOUT_TOKEN: &str =
    "Give a token with operator:read: set CONSUL_HTTP_TOKEN, or use -token or -token-file.";

/// The advice to print if the agent may have refused a valid token.
const WITHOUT_SERVERS: &str = "Only a server with data can resolve a token. If this agent cannot reach such a server, run the command on that server. If no such server is alive, use the token in acl.tokens.agent_recovery; the agent loads it from the configuration on SIGHUP.";

/// Shows the leader, the quorum, the health of servers, services and nodes, and each problem with its remedy. Works
/// without a leader. Needs operator:read. The exit code is 0 without problems, 1 if the agent cannot be queried, 2 for a
/// critical problem, and 3 for warnings only.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
}

/// The values of `-format`.
#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Format {
    Pretty,
    Json,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, io: &mut Io<'_>) -> CommandResult {
    let client = flags.api.client(io)?;
    let (mut diagnosis, mut json) = fetch(&client, flags.datacenter.as_deref()).await?;

    // Remedies for another datacenter must be run there, so this command's connection flags do not apply to them.
    let is_remote = flags.datacenter.is_some() && diagnosis.node.is_empty();
    let node = &diagnosis.node;
    let given = flags.api.given();
    if !is_remote {
        for problem in &mut diagnosis.problems {
            problem.connect("agent", &given, |step| {
                step.node.is_empty() || step.node == *node
            });
        }
    }

    match flags.format {
        Format::Json => {
            json["Problems"] = serde_json::json!(diagnosis.problems);
            writeln!(io.out, "{json:#}")?;
        }
        Format::Pretty => {
            let palette = Palette::select(std::io::stdout().is_terminal(), io.env);
            io.out.write_all(screen(&diagnosis, palette).as_bytes())?;
            let mut steps = diagnosis.problems.iter().flat_map(|problem| &problem.steps);
            if steps.clone().any(|step| !step.verb.is_empty()) {
                if is_remote {
                    writeln!(
                        io.out,
                        "\nRun these commands with an agent of the datacenter shown above."
                    )?;
                }
                let is_elsewhere = |step: &Step| {
                    !step.verb.is_empty() && !step.node.is_empty() && step.node != diagnosis.node
                };
                if !is_remote && flags.api.names_files() && steps.any(is_elsewhere) {
                    writeln!(
                        io.out,
                        "\nOn another node, add the flags for that node's agent: address, certificates and token."
                    )?;
                }
                if flags.api.token.is_some() {
                    writeln!(
                        io.out,
                        "\nThese commands need your token: set CONSUL_HTTP_TOKEN."
                    )?;
                }
            }
        }
    }

    Ok(
        match diagnosis
            .problems
            .iter()
            .map(|problem| problem.severity)
            .min()
        {
            None => 0,
            Some(Severity::Critical) => CRITICAL,
            Some(Severity::Warning) => WARNING,
        },
    )
}

/// Asks an agent for its diagnosis. Also returns the whole response.
pub(super) async fn fetch(
    client: &Client,
    datacenter: Option<&str>,
) -> Result<(Diagnosis, Value), Failure> {
    const FAILED: &str = "Error querying the status";
    let params = datacenter.map(|name| ("dc", Some(name)));
    let request = api::agent::diagnosis().returning::<Value>().params(params);
    // A valid token that cannot be resolved normally gives a 403. A client agent that inherits the servers' ACL policy returns a
    // 500 instead.
    let may_be_unresolved = |status: StatusCode| {
        status == StatusCode::FORBIDDEN
            || (status == StatusCode::INTERNAL_SERVER_ERROR && datacenter.is_none())
    };
    let json = match client.send(&request).await {
        Ok(json) => json,
        Err(error @ Error::Status { status, .. }) if may_be_unresolved(status) => {
            let mut text = format!("{FAILED}: {error}");
            if status == StatusCode::FORBIDDEN && !client.has_token() {
                text = format!("{text}\n{WITHOUT_TOKEN}");
            }
            if !knows_leader(client).await {
                text = format!("{text}\n{WITHOUT_SERVERS}");
            }
            return Err(Failure::Message(text));
        }
        Err(error) => return Err(Failure::because(FAILED)(error)),
    };
    if !json["Problems"].is_array() {
        let text = format!(
            "{FAILED}: the response is not that of a {} agent",
            agent_types::version::PRODUCT
        );
        return Err(Failure::Message(text));
    }
    let diagnosis = Diagnosis::deserialize(&json).map_err(Failure::because(FAILED))?;
    Ok((diagnosis, json))
}

/// Whether the agent knows a leader, and can therefore resolve tokens. The request needs no token.
async fn knows_leader(client: &Client) -> bool {
    let leader = tokio::time::timeout(LEADER_TIMEOUT, client.leader()).await;
    matches!(leader, Ok(Ok(Some(_))))
}

fn or<'a>(text: &'a str, empty: &'a str) -> &'a str {
    if text.is_empty() { empty } else { text }
}

/// A row with a label and an ordinary value.
fn row(cells: [&str; 2]) -> Vec<Cell> {
    toned(Tone::Normal, cells)
}

/// A row with a label and a value that is coloured by `tone`.
fn rated(label: &str, tone: Tone, value: &str) -> Vec<Cell> {
    vec![(Tone::Normal, label.to_owned()), (tone, value.to_owned())]
}

/// The rows for the quota, the history and rate limits. A rate limit is not a problem, but is shown because it is easily
/// forgotten.
fn state_facts(usage: &StateUsage) -> Vec<Vec<Cell>> {
    let state = format!("{}; quota {}", size::print(usage.bytes), usage.quota_text());
    let history = usage.history_seconds.map(Duration::from_secs);
    let history = history.map_or("off".to_owned(), |age| {
        format!("for {}", duration::print(age))
    });
    let mut rows = vec![row(["State", &state]), row(["History for undo", &history])];
    if usage.limited_clients > 0 {
        let text = format!(
            "{}; see `agent operator limit` and `agent top`",
            usage.limited_clients
        );
        rows.push(row(["Limited clients", &text]));
    }
    rows
}

/// The facts, the servers and the problems.
fn screen(diagnosis: &Diagnosis, palette: Palette) -> String {
    let release = format!("{} {}", agent_types::version::PRODUCT, diagnosis.release);
    let agent = match (diagnosis.node.as_str(), diagnosis.pid) {
        ("", _) => release,
        (node, None) => format!("{node}, {release}"),
        (node, Some(pid)) => format!("{node}, {release}, PID {pid}"),
    };

    let (quorum_tone, quorum) = diagnosis.quorum_text();
    let leader = match diagnosis.leader.as_str() {
        "" => rated("Leader", Tone::Bad, "none"),
        name => rated("Leader", Tone::Good, name),
    };
    let tolerance = diagnosis.failure_tolerance.to_string();
    let known = |is_known: bool, text| if is_known { text } else { "-" };

    let mut facts = vec![
        row(["Agent", &agent]),
        row(["Datacenter", &diagnosis.datacenter]),
        row(["Cluster ID", or(&diagnosis.cluster_id, "-")]),
        leader,
        rated("Quorum", quorum_tone, known(diagnosis.voters > 0, &quorum)),
        row([
            "Failure tolerance",
            known(!diagnosis.leader.is_empty(), &tolerance),
        ]),
    ];
    let [services, nodes] = match &diagnosis.catalog {
        Some(catalog) => catalog.lines().map(|(_, line)| line),
        None => ["-", "-"].map(str::to_owned),
    };
    facts.extend([row(["Services", &services]), row(["Nodes", &nodes])]);
    facts.extend(diagnosis.state.iter().flat_map(state_facts));
    if let Some(access) = &diagnosis.access {
        facts.push(row(["Access", &access.to_string()]));
    }
    let repairs = diagnosis
        .history
        .iter()
        .filter(|entry| entry.event == Event::Repaired);
    for repair in repairs.rev().take(REPAIRS_MAX) {
        facts.push(row(["Repair", &format!("{}: {}", repair.at, repair.text)]));
    }

    let mut text = table::paint(&facts, palette);
    if !diagnosis.servers.is_empty() {
        text.push('\n');
        text.push_str(&server_table(diagnosis, palette));
    }

    let checks = match diagnosis.catalog {
        Some(catalog) if catalog.filtered_by_acls => {
            "No check that this token may read is critical."
        }
        Some(_) => "No check is critical.",
        None => "Checks were not counted.",
    };
    text.push_str(&match &diagnosis.problems[..] {
        [] => {
            let verdict = "No problem with servers, members or certificates.";
            format!("\n{} {checks}\n", palette.paint(Tone::Good, verdict))
        }
        problems => diagnosis::paint(problems, palette),
    });
    text
}

/// The table of the servers.
pub(super) fn server_table(diagnosis: &Diagnosis, palette: Palette) -> String {
    let head = [
        "Server", "Address", "Role", "Health", "Term", "Index", "Release",
    ];
    let mut rows = vec![toned(Tone::Heading, head)];
    let number = |number: Option<u64>| number.map_or("-".to_owned(), |n| n.to_string());
    rows.extend(diagnosis.servers.iter().map(|server| {
        let (tone, health) = match (server.healthy, diagnosis.leader.is_empty()) {
            (true, false) => (Tone::Good, "healthy"),
            (true, true) => (Tone::Warning, "alive"),
            (false, _) if diagnosis.restarting.contains(&server.name) => {
                (Tone::Warning, "restarting")
            }
            (false, _) => (Tone::Bad, "unhealthy"),
        };
        vec![
            (Tone::Normal, server.name.clone()),
            (Tone::Normal, server.address.to_string()),
            (Tone::Normal, server.role.name().to_owned()),
            (tone, health.to_owned()),
            (Tone::Normal, number(server.last_term)),
            (Tone::Normal, number(server.last_index)),
            (Tone::Normal, or(&server.release, "-").to_owned()),
        ]
    }));
    table::paint(&rows, palette)
}
