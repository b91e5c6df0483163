//! The desired state: the part of the spec that the planner needs.

use kube_core::ResourceExt as _;
use operator_api::crd::{ConsulCluster, Recovery, SERVER_COUNTS, UpdatePolicy};
use operator_api::names;

/// Maximum number of servers. The operator observes this many slots, whatever `spec.servers` is.
pub const MAX_SERVERS: usize = SERVER_COUNTS[SERVER_COUNTS.len() - 1] as usize;

/// The name and address that are reserved for an agent, even if the agent does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slot {
    /// Node name.
    pub name: String,
    /// Host name or IP address.
    pub address: String,
}

/// Desired state of a cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Desired {
    /// Name of the resource.
    pub name: String,
    /// Namespace of the resource. Empty for a local cluster.
    pub namespace: String,
    /// Number of servers.
    pub servers: usize,
    /// All possible servers, [`MAX_SERVERS`] of them. The first `servers` are wanted.
    pub server_slots: Vec<Slot>,
    /// Wanted clients.
    pub client_slots: Vec<Slot>,
    /// Hash of the servers' configuration.
    pub revision: String,
    /// Hash of the clients' configuration.
    pub client_revision: String,
    /// Hash of the reloadable settings. Empty if there are none.
    pub live_settings: String,
    /// The desired value of autopilot's `MinQuorum`. It is `autopilot.min_quorum` of `spec.config` if that is set, and otherwise
    /// a majority of the servers. Agents only read that key when a cluster is formed.
    pub min_quorum: u32,
    /// `spec.updatePolicy`.
    pub update_policy: UpdatePolicy,
    /// Value of the retry annotation, which requests another attempt at a failed change.
    pub retry: String,
    /// Whether the operator is paused.
    pub paused: bool,
    /// Whether all agents should be stopped, with their data kept.
    pub hibernate: bool,
    /// Whether the only server stores its data in its pod.
    pub is_ephemeral: bool,
    /// URL of the cluster whose data a new cluster starts with.
    pub copies_from: Option<String>,
    /// `spec.recovery`.
    pub recovery: Recovery,
    /// Whether the agents deny requests without a token, and the operator has none.
    pub lacks_token: bool,
    /// Name of the datacenter, in lower case.
    pub datacenter: String,
    /// Whether the spec configures federation, or other datacenters are still federated from an earlier spec.
    pub is_federated: bool,
    /// The primary datacenter, if this is a secondary one.
    pub secondary_of: Option<String>,
}

/// Mode of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Server, with Raft and state.
    Server,
    /// Client, with gossip and forwarding.
    Client,
}

impl Desired {
    /// The command of the kubectl plugin that gives this server a new pod.
    pub(super) fn replace_command(&self, slot: &Slot) -> String {
        format!(
            "kubectl consulcluster replace {} --namespace {} --server {}",
            self.name, self.namespace, slot.name
        )
    }

    /// Ordinal of the server with this node name.
    pub fn server_ordinal(&self, name: &str) -> Option<usize> {
        self.server_slots.iter().position(|slot| slot.name == name)
    }

    /// Derives the desired state from the resource. `address` returns the address of an agent by
    /// mode and ordinal.
    pub fn new(cluster: &ConsulCluster, address: impl Fn(Mode, usize) -> String) -> Self {
        let spec = &cluster.spec;
        let name = cluster.metadata.name.clone().unwrap_or_default();
        let prefix = spec.prefix(&name);
        let slot = |mode: Mode, number: usize| {
            let kind = match mode {
                Mode::Server => "server",
                Mode::Client => "client",
            };
            Slot {
                name: format!("{prefix}-{kind}-{number}"),
                address: address(mode, number),
            }
        };
        let count = |number: i32| usize::try_from(number).unwrap_or(0);
        Desired {
            namespace: cluster.namespace().unwrap_or_default(),
            servers: count(spec.servers).min(MAX_SERVERS),
            server_slots: (0..MAX_SERVERS)
                .map(|number| slot(Mode::Server, number))
                .collect(),
            client_slots: (0..count(spec.clients))
                .map(|number| slot(Mode::Client, number))
                .collect(),
            revision: revision(cluster),
            client_revision: revision(cluster),
            live_settings: String::new(),
            min_quorum: min_quorum(cluster),
            update_policy: spec.update_policy.clone(),
            retry: cluster
                .annotations()
                .get(names::RETRY)
                .cloned()
                .unwrap_or_default(),
            paused: spec.paused,
            hibernate: spec.hibernate,
            is_ephemeral: spec.ephemeral,
            copies_from: spec.copies_from().map(|from| from.address.clone()),
            recovery: spec.recovery.clone(),
            lacks_token: false,
            datacenter: spec.agent_datacenter(),
            is_federated: spec.federation.is_some(),
            secondary_of: spec.secondary_of().map(str::to_owned),
            name,
        }
    }

    /// Servers that the spec asks for.
    pub fn wanted(&self) -> &[Slot] {
        &self.server_slots[..self.servers.min(self.server_slots.len())]
    }

    /// Hash of the configuration of the servers or of the clients.
    pub fn revision_of(&self, mode: Mode) -> &str {
        match mode {
            Mode::Server => &self.revision,
            Mode::Client => &self.client_revision,
        }
    }

    /// Hash of everything that servers are started with, including the reloadable settings.
    pub fn full_revision(&self) -> String {
        format!("{}{}", self.revision, self.live_settings)
    }

    /// Servers beyond the number in the spec.
    pub fn unwanted(&self) -> &[Slot] {
        &self.server_slots[self.wanted().len()..]
    }
}

fn min_quorum(cluster: &ConsulCluster) -> u32 {
    let spec = &cluster.spec;
    let said = crate::agent_config::merged(spec, Mode::Server)
        .get("autopilot")
        .and_then(|block| block.get("min_quorum")?.as_u64())
        .and_then(|servers| u32::try_from(servers).ok());
    said.unwrap_or_else(|| u32::try_from(spec.servers).unwrap_or(0) / 2 + 1)
}

/// Hash of the part of the spec that agents are started with. A new hash restarts them, so it must
/// not depend on the version of the operator.
fn revision(cluster: &ConsulCluster) -> String {
    let spec = &cluster.spec;
    let mut keys: Vec<_> = spec.config.iter().collect();
    keys.sort_by_key(|(key, _)| key.as_str());
    let mesh = if spec.has_mesh() { "\nmesh" } else { "" };
    let text = format!(
        "{}\n{}\n{:?}\n{keys:?}{mesh}",
        spec.datacenter, spec.domain, spec.extra_args
    );
    hash(&text)
}

/// FNV-1a as ten hexadecimal digits: short and stable across Rust versions. Not cryptographic.
pub fn hash(text: &str) -> String {
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    format!("{:010x}", hash >> 24)
}
