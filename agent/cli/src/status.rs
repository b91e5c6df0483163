//! `agent status`: an agent's diagnosis of its cluster, on one screen.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::{Args, ValueEnum};
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::Value;

use super::api::ApiFlags;
use super::help::CONNECTION;
use super::{CommandResult, Failure, Io};
use agent_client::{Client, Error, api};
use agent_raft::recovery::LostServer;
use agent_rpc::StateUsage;
use agent_types::access::Access;
use agent_types::colour::{Palette, Tone};
use agent_types::diagnosis::{self, CatalogHealth, Problem, Severity, Step, Survivor};
use agent_types::table::{self, Cell, toned};
use agent_types::{duration, size};

/// Exit code if there is a critical problem.
const CRITICAL: u8 = 2;

/// Exit code if there are only warnings.
const WARNING: u8 = 3;

/// An unhealthy server stops counting as alive when it has not responded to the leader for this long.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(1);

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

/// The diagnosis that an agent returns. Agents of 0.2.0 omit some fields.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Diagnosis {
    #[serde(rename = "ClusterID")]
    cluster_id: String,
    datacenter: String,
    pub(super) node: String,
    release: String,
    #[serde(rename = "PID")]
    pid: Option<u32>,
    pub(super) leader: String,
    pub(super) voters: usize,
    quorum: usize,
    failure_tolerance: usize,
    servers: Vec<Server>,
    catalog: Option<CatalogHealth>,
    state: Option<StateUsage>,
    access: Option<Access>,
    pub(super) problems: Vec<Problem>,
    pub(super) survivor: Option<Survivor>,
    history: Vec<HistoryEntry>,
    restarting: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HistoryEntry {
    at: String,
    event: String,
    text: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Server {
    name: String,
    #[serde(rename = "ID")]
    id: String,
    address: String,
    release: String,
    status: String,
    healthy: bool,
    last_contact: String,
    last_term: Option<u64>,
    last_index: Option<u64>,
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
            io.out.write_all(diagnosis.print(palette).as_bytes())?;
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
    let request = api::agent::diagnosis::<Value>().params(params);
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

impl Server {
    /// Whether this server is a running voter. A lagging voter counts as running although it is unhealthy, because it still
    /// responds to the leader.
    fn is_live_voter(&self) -> bool {
        let responds = duration::parse(&self.last_contact).is_ok_and(|age| age < CONTACT_AGE_MAX);
        self.status != "non-voter" && (self.healthy || responds)
    }
}

impl Diagnosis {
    /// Whether the quorum depends on the responding server, because another voter is down.
    pub(super) fn is_essential(&self) -> bool {
        let (own, others): (Vec<&Server>, Vec<&Server>) = self
            .servers
            .iter()
            .partition(|server| server.name == self.node);
        self.failure_tolerance == 0
            && own
                .iter()
                .any(|server| server.healthy && server.status != "non-voter")
            && others
                .iter()
                .any(|server| !server.healthy && server.status != "non-voter")
    }

    /// The names of the servers that have not reported their log.
    pub(super) fn unread_logs(&self) -> Vec<&str> {
        let servers = self.servers.iter();
        let unread = servers.filter(|server| server.last_index.is_none());
        unread.map(|server| server.name.as_str()).collect()
    }

    /// The servers that have not reported their log. A recovery treats them as lost.
    pub(super) fn servers_without_log(&self) -> Vec<LostServer> {
        let lost = |server: &Server| {
            Some(LostServer {
                id: server.id.parse().ok()?,
                address: server.address.parse().ok()?,
            })
        };
        let servers = self.servers.iter();
        servers
            .filter(|server| server.last_index.is_none())
            .filter_map(lost)
            .collect()
    }

    fn print(&self, palette: Palette) -> String {
        let release = format!(
            "{} {}",
            agent_types::version::PRODUCT,
            or(&self.release, "0.2.0")
        );
        let agent = match (self.node.as_str(), self.pid) {
            ("", _) => release,
            (node, None) => format!("{node}, {release}"),
            (node, Some(pid)) => format!("{node}, {release}, PID {pid}"),
        };

        let alive = self.servers.iter().filter(|server| server.is_live_voter());
        let alive = alive.count();
        let quorum = format!(
            "{alive} of {} voters alive, {} needed",
            self.voters, self.quorum
        );
        let quorum_tone = diagnosis::quorum_tone(alive, self.voters, self.quorum);
        let leader = match self.leader.as_str() {
            "" => rated("Leader", Tone::Bad, "none"),
            name => rated("Leader", Tone::Good, name),
        };
        let tolerance = self.failure_tolerance.to_string();
        let known = |is_known: bool, text| if is_known { text } else { "-" };

        let mut facts = vec![
            row(["Agent", &agent]),
            row(["Datacenter", &self.datacenter]),
            row(["Cluster ID", or(&self.cluster_id, "-")]),
            leader,
            rated("Quorum", quorum_tone, known(self.voters > 0, &quorum)),
            row([
                "Failure tolerance",
                known(!self.leader.is_empty(), &tolerance),
            ]),
        ];
        let [services, nodes] = match &self.catalog {
            Some(catalog) => catalog.lines().map(|(_, line)| line),
            None => ["-", "-"].map(str::to_owned),
        };
        facts.extend([row(["Services", &services]), row(["Nodes", &nodes])]);
        facts.extend(self.state.iter().flat_map(state_facts));
        if let Some(access) = &self.access {
            facts.push(row(["Access", &access.to_string()]));
        }
        let repairs = self
            .history
            .iter()
            .filter(|entry| entry.event == "repaired");
        for repair in repairs.rev().take(REPAIRS_MAX) {
            facts.push(row(["Repair", &format!("{}: {}", repair.at, repair.text)]));
        }

        let mut text = table::paint(&facts, palette);
        if !self.servers.is_empty() {
            text.push('\n');
            text.push_str(&table::paint(&self.server_rows(), palette));
        }

        let checks = match self.catalog {
            Some(catalog) if catalog.filtered_by_acls => {
                "No check that this token may read is critical."
            }
            Some(_) => "No check is critical.",
            None => "Checks were not counted.",
        };
        text.push_str(&match &self.problems[..] {
            [] => {
                let verdict = "No problem with servers, members or certificates.";
                format!("\n{} {checks}\n", palette.paint(Tone::Good, verdict))
            }
            problems => diagnosis::paint(problems, palette),
        });
        text
    }

    /// The table of the servers.
    pub(super) fn servers(&self) -> String {
        table::paint(&self.server_rows(), Palette::Plain)
    }

    fn server_rows(&self) -> Vec<Vec<Cell>> {
        let head = [
            "Server", "Address", "Role", "Health", "Term", "Index", "Release",
        ];
        let mut rows = vec![toned(Tone::Heading, head)];
        let number = |number: Option<u64>| number.map_or("-".to_owned(), |n| n.to_string());
        rows.extend(self.servers.iter().map(|server| {
            let (tone, health) = match (server.healthy, self.leader.is_empty()) {
                (true, false) => (Tone::Good, "healthy"),
                (true, true) => (Tone::Warning, "alive"),
                (false, _) if self.restarting.contains(&server.name) => {
                    (Tone::Warning, "restarting")
                }
                (false, _) => (Tone::Bad, "unhealthy"),
            };
            vec![
                (Tone::Normal, server.name.clone()),
                (Tone::Normal, server.address.clone()),
                (Tone::Normal, server.status.clone()),
                (tone, health.to_owned()),
                (Tone::Normal, number(server.last_term)),
                (Tone::Normal, number(server.last_index)),
                (Tone::Normal, or(&server.release, "-").to_owned()),
            ]
        }));
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_voter_counts_as_alive_and_an_unresponsive_one_does_not() {
        let response = r#"{"Leader": "s1", "Voters": 3, "Quorum": 2, "Servers": [
            {"Status": "leader", "Healthy": true},
            {"Status": "voter", "Healthy": false, "LastContact": "12ms"},
            {"Status": "voter", "Healthy": false, "LastContact": "1m3s"},
            {"Status": "non-voter", "Healthy": true}]}"#;
        let screen = serde_json::from_str::<Diagnosis>(response)
            .unwrap()
            .print(Palette::Plain);
        assert!(screen.contains("2 of 3 voters alive, 2 needed"), "{screen}");
    }

    #[test]
    fn status_from_an_agent_of_release_0_2_0_can_be_printed() {
        let response = r#"{"ClusterID": "", "Datacenter": "dc1", "Leader": "s1", "Voters": 1, "Quorum": 1,
            "FailureTolerance": 0, "Problems": [], "Certificates": [], "History": [],
            "Servers": [{"Name": "s1", "Address": "10.0.0.1:8300", "Status": "leader", "Healthy": true}]}"#;
        let screen = serde_json::from_str::<Diagnosis>(response)
            .unwrap()
            .print(Palette::Plain);
        for part in [
            "consulcluster 0.2.0",
            "10.0.0.1:8300",
            "Checks were not counted",
        ] {
            assert!(screen.contains(part), "{screen}");
        }
    }
}
