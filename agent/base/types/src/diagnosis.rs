//! An agent's diagnosis of its cluster: the problems and their remedies. Pure.
//!
//! Agents return a [`Diagnosis`] from `GET /v1/internal/ui/cluster`. The web interface, `agent status` and the operator's status
//! commands all show it.

mod response;

use std::borrow::Cow;
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use super::colour::{Palette, Tone};
use super::escape;

pub use response::{
    CONTACT_AGE_MAX, Certificate, Diagnosis, Event, MembershipChange, Role, Server, TimelineEntry,
};

/// HTTP path at which an agent serves its diagnosis.
pub const PATH: &str = "/v1/internal/ui/cluster";

/// The severity of a problem, ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster or this agent does not work.
    Critical,
    /// The cluster and this agent work, but something needs attention.
    Warning,
}

/// The kind of a problem. Scripts match these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The agent cannot reach any server that belongs to a cluster.
    NoServers,
    /// A quorum is alive, but this agent knows no leader.
    NoLeader,
    /// Too few voters are alive to elect a leader.
    QuorumLost,
    /// This server lacks disk space, file descriptors, memory or threads.
    Shortage,
    /// The disk of this agent does not respond.
    DiskStalled,
    /// The Raft data of a server is damaged, and has not been repaired.
    DamagedData,
    /// A component of this agent makes no progress, although the disk responds.
    Stuck,
    /// Two servers have committed different entries.
    DivergedHistory,
    /// The state of a server differs from that of the others.
    StateMismatch,
    /// Two processes use the same node ID.
    DuplicateIdentity,
    /// An agent of another cluster was refused.
    ForeignCluster,
    /// A Raft peer has failed, or is not a gossip member.
    ServerDown,
    /// A Raft peer is alive, but not healthy.
    ServerUnhealthy,
    /// The failure tolerance is 0.
    NoFailureTolerance,
    /// The number of voters is even.
    EvenVoters,
    /// A server still runs with `-bootstrap`.
    BootstrapFlag,
    /// The servers run different releases.
    MixedReleases,
    /// A TLS certificate of this agent expires soon, or has expired.
    CertificateExpiry,
    /// The root certificate of the service mesh expires soon, has expired, or is unusable.
    MeshRootExpiry,
    /// No server of another datacenter is alive in the WAN pool.
    DatacenterUnreachable,
    /// This secondary datacenter fails to replicate some of the primary datacenter's data.
    NotReplicated,
    /// Gossip members that are not Raft peers have failed.
    FailedMembers,
    /// A takeover from Consul is not complete.
    Takeover,
    /// Nodes have a critical node check.
    CriticalNodes,
    /// Services have a critical instance.
    CriticalServices,
    /// Proxies have no xDS stream, or their agent cannot read their configuration.
    ProxiesCutOff,
    /// Proxies have rejected a part of their configuration.
    ProxiesRejecting,
    /// Proxy tokens are rejected, or lack a read permission that the proxy needs.
    ProxiesUnauthorized,
    /// The state is close to its quota, or exceeds a quota that is not enforced.
    StateLarge,
    /// The state has reached its quota, so writes are refused.
    StateFull,
    /// Services or checks of this agent are not synced to the catalog.
    NotSynced,
    /// Changes to this agent's services or checks are not persisted in the data directory.
    NotStored,
    /// A live server is not a voter, and is not being promoted.
    ServerNotVoting,
    /// The ACL settings of clients differ from those of the servers.
    AclMismatch,
    /// This agent refuses another one, or is refused, because of a public address without a gossip key or a certificate.
    PublicAddress,
    /// A server stopped gracefully a short time ago and is expected back. No action is needed, but no other server should be
    /// stopped meanwhile.
    ServerRestarting,
    /// An unknown kind, reported by an agent of another release.
    #[serde(other)]
    Other,
}

impl Kind {
    /// Whether the remedy starts, stops or reconfigures agents. If the Kubernetes operator manages the agents, users should not
    /// carry out such a remedy by hand.
    pub fn changes_agents(self) -> bool {
        match self {
            Self::NoServers
            | Self::NoLeader
            | Self::QuorumLost
            | Self::DamagedData
            | Self::DivergedHistory
            | Self::StateMismatch
            | Self::ServerDown
            | Self::ServerUnhealthy
            | Self::ServerNotVoting
            | Self::NoFailureTolerance
            | Self::EvenVoters
            | Self::BootstrapFlag
            | Self::MixedReleases
            | Self::CertificateExpiry
            | Self::DatacenterUnreachable
            | Self::Other => true,
            Self::Shortage
            | Self::DiskStalled
            | Self::Stuck
            | Self::DuplicateIdentity
            | Self::ForeignCluster
            | Self::MeshRootExpiry
            | Self::FailedMembers
            | Self::AclMismatch
            | Self::PublicAddress
            | Self::ServerRestarting
            | Self::Takeover
            | Self::CriticalNodes
            | Self::CriticalServices
            | Self::StateLarge
            | Self::StateFull
            | Self::NotReplicated
            | Self::NotSynced
            | Self::NotStored
            | Self::ProxiesCutOff
            | Self::ProxiesRejecting
            | Self::ProxiesUnauthorized => false,
        }
    }
}

/// One step of a remedy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Step {
    /// What to do, and when. Backticks mark code.
    pub text: String,
    /// A command line for a POSIX shell; empty if the step has none.
    pub command: String,
    /// For an `agent` command, its subcommand. Connection flags are inserted after the subcommand.
    pub verb: String,
    /// The node on which the command must be run; empty if it can be run anywhere with access to the reporting agent's API.
    pub node: String,
}

impl Step {
    /// A step without a command.
    pub fn manual(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..Self::default()
        }
    }

    /// A step that runs `agent VERB ARGUMENTS`.
    pub fn agent(text: impl Into<String>, verb: &str, arguments: &[&str]) -> Self {
        let mut command = format!("agent {verb}");
        command.extend(arguments.iter().map(|word| format!(" {}", quote(word))));
        Self {
            command,
            verb: verb.to_owned(),
            ..Self::manual(text)
        }
    }

    /// A step that runs any command line.
    pub fn shell(text: impl Into<String>, command: String) -> Self {
        Self {
            command,
            ..Self::manual(text)
        }
    }

    /// Sets the node on whose machine the step must run.
    #[must_use]
    pub fn on(self, node: &str) -> Self {
        let node = node.to_owned();
        Self { node, ..self }
    }

    /// Rewrites an `agent` command to run the binary `program` with the additional connection `flags`.
    pub fn connect(&mut self, program: &str, flags: &[String]) {
        let verb = &self.verb;
        let arguments = self.command.strip_prefix(&format!("agent {verb}"));
        if let Some(arguments) = arguments
            && !verb.is_empty()
        {
            let flags = flags.iter().map(|flag| format!(" {}", quote(flag)));
            self.command = format!("{program} {verb}{}{arguments}", flags.collect::<String>());
        }
    }
}

/// A problem, with its remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    /// The kind of the problem.
    pub kind: Kind,
    /// The severity of the problem.
    pub severity: Severity,
    /// Description of the problem, in whole sentences.
    pub what: String,
    /// All steps joined into one string.
    pub remedy: String,
    /// The steps of the remedy, in order.
    pub steps: Vec<Step>,
    /// The kind of the root cause, if another problem fully explains this one. Users are then shown only the root cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caused_by: Option<Kind>,
}

impl Problem {
    /// A problem with these steps.
    pub fn new(kind: Kind, severity: Severity, what: impl Into<String>, steps: Vec<Step>) -> Self {
        let mut problem = Self {
            kind,
            severity,
            what: what.into(),
            remedy: String::new(),
            steps: Vec::new(),
            caused_by: None,
        };
        problem.set_steps(steps);
        problem
    }

    /// Replaces the remedy.
    pub fn set_steps(&mut self, steps: Vec<Step>) {
        let texts = steps.iter().map(|step| match step.command.as_str() {
            "" => step.text.clone(),
            command => format!("{} `{command}`", step.text),
        });
        self.remedy = texts.collect::<Vec<_>>().join(" ");
        self.steps = steps;
    }

    /// Calls [`Step::connect`] on each step for which `applies` returns true.
    pub fn connect(&mut self, program: &str, flags: &[String], applies: impl Fn(&Step) -> bool) {
        let mut steps = self.steps.clone();
        for step in steps.iter_mut().filter(|step| applies(step)) {
            step.connect(program, flags);
        }
        self.set_steps(steps);
    }
}

/// Numbers of services or nodes by health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthCounts {
    /// The total number.
    pub total: usize,
    /// The number whose checks all pass.
    pub passing: usize,
    /// The number whose worst check is a warning.
    pub warning: usize,
    /// The number with a critical check.
    pub critical: usize,
}

impl std::fmt::Display for HealthCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let total = self.total;
        let passing = self.passing;
        let warning = self.warning;
        let critical = self.critical;
        write!(
            f,
            "{total}: {passing} passing, {warning} warning, {critical} critical"
        )
    }
}

/// The health of the services and nodes that the token is allowed to read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CatalogHealth {
    /// Service counts. A service has the health of its worst instance, and an instance's health includes the checks of its node
    /// and of its sidecar proxy.
    pub services: HealthCounts,
    /// Nodes, counted by the status of their node checks.
    pub nodes: HealthCounts,
    /// Whether the counts come from a server that has no leader.
    pub stale: bool,
    /// Whether the token lacks `service:read` or `node:read` for some names.
    #[serde(rename = "FilteredByACLs")]
    pub filtered_by_acls: bool,
}

impl CatalogHealth {
    /// The `services` and `nodes` lines of the status output.
    pub fn lines(&self) -> [(&'static str, String); 2] {
        let line = |counts: HealthCounts, resource: &str| {
            let mut text = counts.to_string();
            if self.stale {
                text.push_str(" (stale)");
            }
            if self.filtered_by_acls {
                // Writing to a string cannot fail.
                let _ = write!(text, " (only those with {resource}:read)");
            }
            text
        };
        [
            ("services", line(self.services, "service")),
            ("nodes", line(self.nodes, "node")),
        ]
    }
}

/// The surviving server from which a cluster that has lost its quorum can be recovered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Survivor {
    /// Node name.
    pub name: String,
    /// Node ID.
    #[serde(rename = "ID")]
    pub id: uuid::Uuid,
    /// Address of its server port.
    pub address: std::net::SocketAddr,
    /// Term of its last log entry.
    pub last_term: u64,
    /// Index of its last log entry.
    pub last_index: u64,
}

/// Formats problems for a terminal, each preceded by an empty line. Problems that are caused by another one are omitted. Each
/// command is printed on its own line.
pub fn print(problems: &[Problem]) -> String {
    paint(problems, Palette::Plain)
}

/// Formats problems as [`print()`] does, with severities and commands in colour.
pub fn paint(problems: &[Problem], palette: Palette) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    for problem in problems {
        if problem.caused_by.is_some() {
            continue;
        }

        let severity = match problem.severity {
            Severity::Critical => palette.paint(Tone::Bad, "CRITICAL"),
            Severity::Warning if problem.kind == Kind::ServerRestarting => {
                palette.paint(Tone::Warning, "RESTARTING")
            }
            Severity::Warning => palette.paint(Tone::Warning, "WARNING"),
        };
        let _ = writeln!(text, "\n{severity}: {}", escape::line(&problem.what));
        for (step, number) in problem.steps.iter().zip(1..) {
            let _ = match problem.steps.len() {
                1 => writeln!(text, "  {}", escape::line(&step.text)),
                _ => writeln!(text, "  {number}. {}", escape::line(&step.text)),
            };
            if !step.command.is_empty() {
                let command = palette.paint(Tone::Command, &escape::line(&step.command));
                let _ = writeln!(text, "       {command}");
            }
        }
    }
    text
}

/// Quotes a word for a POSIX shell, unless it needs no quotes.
pub fn quote(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=./:,@+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        Cow::Borrowed(word)
    } else {
        Cow::Owned(format!("'{}'", word.replace('\'', r"'\''")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quote_turns_any_name_into_one_shell_argument() {
        let mut step = Step::agent("Do:", "force-leave", &["a b; it's $(x)"]);
        step.connect("/bin/agent", &["-http-addr=[::1]:8500".to_owned()]);
        assert_eq!(
            step.command,
            r"/bin/agent force-leave '-http-addr=[::1]:8500' 'a b; it'\''s $(x)'"
        );
    }

    #[test]
    fn problems_reported_by_other_releases_can_be_parsed_and_printed() {
        let newer = r#"{"Kind": "new", "Severity": "critical", "What": "New.", "Remedy": "",
            "Steps": [{"Text": "Do \u001b[2J."}, {"Text": "Then:", "Command": "true", "More": 1}]}"#;
        assert_eq!(
            print(&[serde_json::from_str(newer).unwrap()]),
            "\nCRITICAL: New.\n  1. Do \\u{1b}[2J.\n  2. Then:\n       true\n"
        );
    }
}
