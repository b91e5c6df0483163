//! The agents of a run, and their configuration.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::plan::word;
use super::services::Service;

/// The first client host. Hosts 1 to 5 are reserved for the servers of the primary datacenter.
const FIRST_CLIENT: u8 = 6;

/// The spare host on which a copy of a disk runs.
pub(super) const COPY: u8 = 8;

/// The host of the single server in a restore drill.
pub(super) const DRILL: u8 = 9;

/// The first server of the second datacenter.
const FIRST_REMOTE: u8 = 10;

/// Number of hosts.
pub(super) const HOSTS: u8 = 12;

/// The initial management token, which the agents and the administrator use.
pub(super) const ROOT_TOKEN: &str = "11111111-1111-4111-8111-111111111111";

/// The agent recovery token, which works without servers.
pub(super) const RECOVERY_TOKEN: &str = "33333333-3333-4333-8333-333333333333";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Topology {
    pub(super) servers: u8,
    pub(super) clients: u8,
    /// Number of servers of a second datacenter.
    pub(super) remote: u8,
    pub(super) formation: Formation,
    pub(super) acls: bool,
    /// Whether so few log entries are kept that a lagging server receives a snapshot.
    pub(super) short_log: bool,
    /// Whether servers keep a history, and have a quota of 1 MiB.
    pub(super) accidents: bool,
    pub(super) disks: Disks,
}

/// The initial contents of a new disk of a server in the primary datacenter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Disks {
    Empty,
    /// The data directory of a server that has run alone.
    Image,
    ImageWithoutNodeId,
}

/// How the servers of the primary datacenter form their cluster, and find each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Formation {
    /// `bootstrap_expect`, with all servers in each server's join list.
    Expect,
    /// As `Expect`, but only the first server has the setting.
    ExpectOnOne,
    /// The manual bootstrap. From its next start on, each server has all servers in its join list.
    Manual,
    /// `bootstrap_expect`. The first server has no join list and the others join it, as in many Compose files.
    Star,
}

/// Whether a host belongs to the second datacenter.
pub(super) fn is_remote(host: u8) -> bool {
    host >= FIRST_REMOTE
}

/// Node name and DNS name of a host.
pub(super) fn name(host: u8) -> String {
    format!("n{host}")
}

impl Topology {
    /// The servers of the primary datacenter.
    pub(super) fn servers(self) -> Vec<u8> {
        (1..=self.servers).collect()
    }

    pub(super) fn clients(self) -> Vec<u8> {
        (FIRST_CLIENT..FIRST_CLIENT + self.clients).collect()
    }

    pub(super) fn remote(self) -> Vec<u8> {
        (FIRST_REMOTE..FIRST_REMOTE + self.remote).collect()
    }

    /// The agents of the primary datacenter.
    pub(super) fn primary(self) -> Vec<u8> {
        [self.servers(), self.clients()].concat()
    }

    /// All agents that should be running.
    pub(super) fn agents(self) -> Vec<u8> {
        [self.primary(), self.remote()].concat()
    }

    /// The configuration of a host, as members of a JSON object. Join lists use DNS names, which still resolve after a host has
    /// moved.
    pub(super) fn settings(self, host: u8, service: &Service) -> String {
        let is_client = self.clients().contains(&host);
        let mut join = match self.formation {
            _ if host == DRILL || service.is_joined_by_hand => Vec::new(),
            _ if is_remote(host) => self.remote(),
            Formation::Star if host == 1 => Vec::new(),
            Formation::Star if !is_client => vec![1],
            _ => self.servers(),
        };
        if is_client {
            join.insert(0, DRILL);
        }

        let names = |hosts: Vec<u8>| hosts.into_iter().map(name).collect::<Vec<_>>();
        let mut settings = json!({
            "server": !is_client,
            "datacenter": if is_remote(host) { "dc2" } else { "dc1" },
            "primary_datacenter": "dc1",
            "retry_join": names(join),
            "retry_interval": "1s",
            // A secondary datacenter would generate a key with random numbers of the operating system.
            "connect": {"enabled": false},
        });

        if let Some(number) = service.bootstrap_expect {
            settings["bootstrap_expect"] = number.into();
        }
        if self.remote > 0 && !is_client && host != DRILL {
            settings["ports"] = json!({"serf_wan": 8302});
        }
        if is_remote(host) {
            settings["retry_join_wan"] = names(self.servers()).into();
            settings["retry_interval_wan"] = "1s".into();
        }

        if self.acls {
            let mut tokens = json!({"agent": ROOT_TOKEN, "agent_recovery": RECOVERY_TOKEN});
            if is_remote(host) {
                tokens["replication"] = ROOT_TOKEN.into();
            } else if !is_client {
                tokens["initial_management"] = ROOT_TOKEN.into();
            }
            settings["acl"] = json!({
                "enabled": true,
                "default_policy": "deny",
                "enable_token_replication": is_remote(host),
                "tokens": tokens,
            });
        }

        if self.accidents {
            settings["history"] = json!({"enabled": true});
            settings["limits"] = json!({"state_quota": "1MiB"});
        }
        if self.short_log {
            settings["raft_snapshot_threshold"] = 40.into();
            settings["raft_trailing_logs"] = 10.into();
        }

        let object = settings.to_string();
        object[1..object.len() - 1].to_owned()
    }
}

impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = self.servers;
        let clients = self.clients;
        let remote = self.remote;
        let formation = word(self.formation);
        let acls = if self.acls { " acls" } else { "" };
        let log = if self.short_log { " short-log" } else { "" };
        let accidents = if self.accidents { " accidents" } else { "" };
        write!(
            f,
            "servers={servers} clients={clients} remote={remote} {formation}{acls}{log}{accidents}"
        )?;
        match self.disks {
            Disks::Empty => Ok(()),
            disks => write!(f, " disks={}", word(disks)),
        }
    }
}

impl FromStr for Topology {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let mut topology = Self {
            servers: 3,
            clients: 0,
            remote: 0,
            formation: Formation::Expect,
            acls: false,
            short_log: false,
            accidents: false,
            disks: Disks::Empty,
        };
        for word in text.split_whitespace() {
            match word.split_once('=') {
                Some(("servers", number)) => topology.servers = number.parse()?,
                Some(("clients", number)) => topology.clients = number.parse()?,
                Some(("remote", number)) => topology.remote = number.parse()?,
                Some(("disks", disks)) => topology.disks = serde_json::from_value(disks.into())?,
                None if word == "acls" => topology.acls = true,
                None if word == "accidents" => topology.accidents = true,
                None if word == "short-log" => topology.short_log = true,
                _ => topology.formation = serde_json::from_value(word.into())?,
            }
        }
        Ok(topology)
    }
}
