//! The blocks that `info` prints.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Node, Server};
use agent_config::Bootstrap;
use agent_config::service_definition::Kind;
use agent_leader::peers::server_addr;
use agent_rpc::formats;
use agent_types::{alarm, repair};

type Block = BTreeMap<String, String>;

fn block<const N: usize>(pairs: [(&str, String); N]) -> Block {
    pairs.map(|(key, value)| (key.to_owned(), value)).into()
}

/// Numbers of the services and checks on this agent.
fn agent(node: &Node) -> Block {
    let local = &node.inner.local;
    let checks = local.checks();
    let count = |is_kind: fn(&Kind) -> bool| {
        let of_kind = checks
            .values()
            .filter(|check| is_kind(&check.definition.kind));
        of_kind.count().to_string()
    };
    block([
        (
            "check_monitors",
            count(|kind| matches!(kind, Kind::Script { .. })),
        ),
        ("check_ttls", count(|kind| matches!(kind, Kind::Ttl(_)))),
        ("checks", checks.len().to_string()),
        ("services", local.services().len().to_string()),
    ])
}

/// All values, by block and key.
pub(crate) fn info(node: &Node) -> BTreeMap<String, Block> {
    let config = node.config();
    let mut blocks = BTreeMap::from([
        (
            "build".to_owned(),
            block([
                ("prerelease", String::new()),
                ("version", agent_types::version::VERSION.to_owned()),
                (
                    "version_metadata",
                    format!("agent {}", env!("CARGO_PKG_VERSION")),
                ),
            ]),
        ),
        ("agent".to_owned(), agent(node)),
        ("runtime".to_owned(), runtime()),
        ("serf_lan".to_owned(), node.membership().lan.stats()),
    ]);

    let digest = node.inner.tls.digest();
    if !digest.is_empty() {
        // Not in Consul. The operator reads it to see which certificates are in use.
        blocks.insert("tls".to_owned(), block([("files_sha256", digest)]));
    }

    let acl = if config.acl.enabled {
        "enabled"
    } else {
        "disabled"
    };
    let mut consul = match &node.inner.server {
        Some(server) => {
            let mut raft = raft(server);
            raft.append(&mut crate::health::disk_full::info(server));
            blocks.insert("raft".to_owned(), raft);
            if let Some(last) = &*server.consensus.watch_repairs().borrow() {
                // Not in Consul. The operator reports it as an Event.
                blocks.insert(repair::INFO_BLOCK.to_owned(), last.info());
            }
            let formats = formats::in_use(&server.shared.load()).into_iter();
            let formats = formats.map(|(name, versions)| (name, versions.to_string()));
            // Not in Consul. The operator reads it before it changes the servers' image.
            blocks.insert("formats".to_owned(), formats.collect());
            let usage = server.leader.quota.usage(&server.shared.load());
            if let Some(quota) = usage.quota_bytes
                && server.leads()
            {
                // Not in Consul. The operator reports it as a condition.
                let state = block([
                    ("bytes", usage.bytes.to_string()),
                    ("near_quota", usage.is_near_quota().to_string()),
                    ("quota_bytes", quota.to_string()),
                    ("quota_enforced", usage.is_enforced.to_string()),
                ]);
                blocks.insert("state".to_owned(), state);
            }

            let status = server.consensus.status();
            let cluster = server.consensus.identity().cluster();
            let mut consul = block([
                ("acl", acl.to_owned()),
                (
                    "bootstrap",
                    (config.bootstrap == Bootstrap::Alone).to_string(),
                ),
                (
                    "cluster_id",
                    cluster.map_or_else(String::new, |id| id.to_string()),
                ),
                (
                    "known_datacenters",
                    node.membership().known_datacenters().to_string(),
                ),
                ("leader", status.is_leader().to_string()),
                (
                    "leader_addr",
                    server
                        .active_leader_address()
                        .map_or_else(String::new, |addr| addr.to_string()),
                ),
                ("server", "true".to_owned()),
            ]);
            consul.append(&mut node.inner.dropped.counts());
            consul
        }
        None => block([
            ("acl", acl.to_owned()),
            (
                "known_servers",
                node.membership()
                    .servers()
                    .iter()
                    .filter(|m| server_addr(m).is_some())
                    .count()
                    .to_string(),
            ),
            ("server", "false".to_owned()),
        ]),
    };

    let alarms = node.own_health().alarms();
    if !alarms.is_empty() {
        // Not in Consul. The operator shows them in the status.
        let alarms = alarms
            .iter()
            .map(|alarm| (alarm.info_key(), alarm.to_string()));
        blocks.insert(alarm::INFO_BLOCK.to_owned(), alarms.collect());
    }
    let incompatible = node.membership().incompatible_members();
    if !incompatible.is_empty() {
        // Not in Consul.
        consul.insert("incompatible_members".to_owned(), incompatible.join(", "));
    }
    blocks.insert("consul".to_owned(), consul);
    if let Some(wan) = &node.membership().wan {
        blocks.insert("serf_wan".to_owned(), wan.gossip.stats());
    }
    blocks
}

fn raft(server: &Server) -> Block {
    let status = server.consensus.status();
    let (snapshot_index, snapshot_term) = status.snapshot.unwrap_or((0, 0));
    let last_contact = match server.consensus.last_contact() {
        None => "never".to_owned(),
        Some(age) if age.is_zero() => "0".to_owned(),
        Some(age) => format!("{:?}", Duration::from_millis(age.as_millis() as u64)),
    };
    let latest: Vec<String> = status
        .peers
        .iter()
        .map(|(id, node)| {
            let suffrage = if status.voters.contains(id) {
                "Voter"
            } else {
                "Nonvoter"
            };
            format!(
                "{{Suffrage:{suffrage} ID:{} Address:{}}}",
                node.node_id, node.addr
            )
        })
        .collect();

    let mut fields = block([
        ("applied_index", status.applied_index.to_string()),
        ("commit_index", status.commit_index.to_string()),
        (
            "fsm_pending",
            status
                .commit_index
                .saturating_sub(status.applied_index)
                .to_string(),
        ),
        ("last_contact", last_contact),
        ("last_log_index", status.last_index.to_string()),
        ("last_log_term", status.log_term.to_string()),
        ("last_snapshot_index", snapshot_index.to_string()),
        ("last_snapshot_term", snapshot_term.to_string()),
        ("latest_configuration", format!("[{}]", latest.join(" "))),
        (
            "latest_configuration_index",
            status.membership_index.to_string(),
        ),
        ("num_peers", status.other_voters().to_string()),
        ("protocol_version", "3".to_owned()),
        ("protocol_version_max", "3".to_owned()),
        ("protocol_version_min", "0".to_owned()),
        ("raft_id", status.id.to_string()),
        ("snapshot_version_max", "1".to_owned()),
        ("snapshot_version_min", "0".to_owned()),
        ("state", status.role.to_string()),
        ("term", status.term.to_string()),
    ]);

    // Not in Consul. The operator reads them to see whether a change of the voters can complete.
    let joint = status.joint_voters.iter().flatten();
    for (name, voters) in ["voters_outgoing", "voters_incoming"]
        .into_iter()
        .zip(joint)
    {
        let peers = voters.iter().filter_map(|id| status.peers.get(id));
        let ids: Vec<String> = peers.map(|peer| peer.node_id.to_string()).collect();
        fields.insert(name.to_owned(), ids.join(","));
    }
    fields
}

fn runtime() -> Block {
    let workers =
        tokio::runtime::Handle::try_current().map_or(0, |handle| handle.metrics().num_workers());
    let tasks = tokio::runtime::Handle::try_current()
        .map_or(0, |handle| handle.metrics().num_alive_tasks());
    block([
        ("arch", std::env::consts::ARCH.to_owned()),
        (
            "cpu_count",
            std::thread::available_parallelism()
                .map_or(1, usize::from)
                .to_string(),
        ),
        // Consul shows its goroutines; tasks are the closest equivalent.
        ("goroutines", tasks.to_string()),
        ("max_procs", workers.to_string()),
        ("os", std::env::consts::OS.to_owned()),
        (
            "version",
            format!("rust {}", env!("CARGO_PKG_RUST_VERSION")),
        ),
    ])
}
