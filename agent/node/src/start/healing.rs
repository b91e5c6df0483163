//! Self-healing of a server that finds damaged Raft data at startup (safety rule 26).
//!
//! The server joins the gossip pool without a server port, so it takes no part in Raft. Once a leader of its cluster has proved
//! that it can commit without this server, the server sets its data aside, and starts empty with a new Raft ID.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{LAN_SNAPSHOT, StartError, gossip_settings, result_of};
use crate::Membership;
use agent_config::Config;
use agent_data_dir::{RAFT, damaged};
use agent_env::Env;
use agent_gossip::affiliation::CLUSTER;
use agent_gossip::{Status, Tags};
use agent_leader::peers::server_addr;
use agent_raft::identity;
use agent_raft::transport::{Pool, Purpose, VersionRange, Versions};
use agent_rpc::{RaftServer, call};
use agent_tls::Tls;
use agent_types::repair::{DAMAGED_TAG, Repair, RepairKind};

/// Maximum wait for a leader. Long enough for an election after a power failure, and shorter than systemd's start timeout. When
/// it expires, the agent exits, so that its supervisor shows the damage and restarts it.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Timeout of a request to another server.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between attempts to verify that a leader can commit without this server.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// Number of times that a leader is asked whether its followers have caught up.
const CATCH_UP_ATTEMPTS: usize = 10;

/// Maximum number of damaged copies of the Raft data in a data directory. Copies are never deleted automatically (safety rule 6),
/// so this limit bounds their total size. It also stops self-healing on a disk that keeps failing.
const COPIES_MAX: usize = 2;

/// The manual remedy for damage that is not healed.
const BY_HAND: &str = "If the other servers have a quorum, run `agent operator raft set-aside -data-dir=DIR` with this server's data directory, and start it again without -bootstrap. For a cluster's only server, see docs/operate/recovery.md.";

/// Why a server does not heal itself.
#[derive(Debug, thiserror::Error)]
pub enum NotHealed {
    /// `raft_self_heal` is false.
    #[error("Nothing was changed, because raft_self_heal is false. {BY_HAND}")]
    Disabled,
    /// The data directory already holds the maximum number of damaged copies.
    #[error(
        "Nothing was changed, because this disk has damaged the Raft data before. The earlier damaged copies are: {}. Check or replace the disk. When you delete these copies, the server heals itself again.",
        .0.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
    )]
    FailingDisk(Vec<PathBuf>),
    /// The server's cluster ID is not stored in any readable file.
    #[error(
        "Nothing was changed, because no file says which cluster this server belongs to. {BY_HAND}"
    )]
    UnknownCluster,
    /// The server remembers no other member, and has no address to join.
    #[error("Nothing was changed, because this server knows no other server. {BY_HAND}")]
    Alone,
    /// No leader proved in time that it can commit without this server.
    #[error(
        "Nothing was changed, because no leader was found that can commit without this server, so its data may be the last copy. Bring the other servers back, and start this one again: it then heals itself. If too few of them are intact, or this is the only server, see docs/operate/recovery.md."
    )]
    NoLeader,
    /// `raft/` is a mount point, or in a directory that the agent cannot write.
    #[error(
        "The data was not changed, because the Raft directory cannot be renamed: {0}. If the other servers have a quorum, move its content elsewhere, and start this server again without -bootstrap. To heal itself, a server needs a Raft directory that is no mount point, in a directory that it may write."
    )]
    Immovable(io::Error),
    /// A file operation failed.
    #[error("The data cannot be set aside: {0}. Check or replace the disk.")]
    Disk(#[from] io::Error),
}

/// The inputs that a damaged server needs to find its leader.
pub(super) struct Healing<'a> {
    pub(super) env: &'a Env,
    /// For connections to servers, which may need TLS.
    pub(super) server_env: &'a Env,
    pub(super) config: &'a Arc<Config>,
    pub(super) tls: &'a Arc<Tls>,
    pub(super) node_id: Uuid,
    /// The gossip tags of a healthy server, before Raft has started.
    pub(super) tags: &'a Tags,
    pub(super) own_versions: VersionRange,
}

impl Healing<'_> {
    /// Sets the data aside as soon as that is safe. After that, Raft can start.
    pub(super) async fn run(&self, damage: agent_raft::StartError) -> Result<Repair, StartError> {
        let text = damage.to_string();
        let refuse = |reason| StartError::Damaged {
            damage: text.clone(),
            reason,
        };
        let cluster = self.check_preconditions().map_err(refuse)?;
        tracing::error!(
            target: "raft",
            "{damage}; this server does not vote, and waits for a leader that can commit without it"
        );

        let membership = self.join_gossip(cluster).await?;
        let leader = timeout(WAIT_MAX, self.wait_for_proof(&membership)).await;
        membership.lan.shutdown().await;
        let leader = leader.map_err(|_| refuse(NotHealed::NoLeader))?;

        let aside = damaged::set_aside(self.env, &self.config.data_dir, cluster);
        let aside = aside.map_err(|error| match error.kind() {
            io::ErrorKind::ResourceBusy | io::ErrorKind::PermissionDenied => {
                refuse(NotHealed::Immovable(error))
            }
            _ => refuse(error.into()),
        })?;
        tracing::warn!(
            target: "raft",
            "repaired: the leader {leader} can commit without this server, which rejoins under a new Raft ID; check the disk, and delete the damaged data in {} when you no longer need it",
            aside.display()
        );
        Ok(Repair {
            kind: RepairKind::Rejoined,
            unix_ms: self.env.clock.unix_ms(),
            damage: text,
        })
    }

    /// Checks that this server may heal itself, and returns its cluster ID.
    fn check_preconditions(&self) -> Result<Uuid, NotHealed> {
        let env = self.env;
        let config = self.config;
        if !config.raft.self_heal {
            return Err(NotHealed::Disabled);
        }

        let copies = damaged::copies(env, &config.data_dir)?;
        if copies.len() >= COPIES_MAX {
            return Err(NotHealed::FailingDisk(copies));
        }

        let pool = agent_gossip::remembered_pool(env, &config.data_dir.join(LAN_SNAPSHOT));
        if !pool.has_members && config.retry_join.is_empty() {
            return Err(NotHealed::Alone);
        }

        // Use the ID in a damaged identity file only as a last resort. If that ID is wrong, no leader will match it.
        let raft = config.data_dir.join(RAFT);
        identity::verified_cluster(env, &raft)
            .or(pool.cluster)
            .or_else(|| identity::stored_cluster(env, &raft))
            .ok_or(NotHealed::UnknownCluster)
    }

    /// Starts the LAN pool. This server announces its cluster ID in a gossip tag, so it neither joins nor connects to another
    /// cluster.
    async fn join_gossip(&self, cluster: Uuid) -> Result<Arc<Membership>, StartError> {
        let mut tags: Tags = self
            .tags
            .iter()
            .filter(|(name, _)| *name != "port")
            .collect();
        tags.insert(CLUSTER, cluster.to_string());
        tags.insert(DAMAGED_TAG, "1".to_owned());

        let settings = gossip_settings(self.config, self.tls, self.node_id, tags);
        let start = agent_gossip::start(self.env.clone(), settings);
        let lan = result_of(self.env.threads.spawn_timer(start)).await?;
        let versions = Arc::new(Versions::new(self.own_versions));
        Ok(Membership::new(
            self.env,
            self.config,
            self.node_id,
            (lan, None),
            versions,
        ))
    }

    /// Waits for a leader that can commit entries without this server, and returns that leader's name.
    async fn wait_for_proof(&self, membership: &Membership) -> String {
        let pool = Pool::new(
            self.server_env.net.clone(),
            self.env.random.clone(),
            membership.versions.clone(),
            Purpose::Call,
        );
        let ask_all = async {
            loop {
                let servers = membership.servers();
                let mut proofs: FuturesUnordered<_> = servers
                    .iter()
                    .filter(|member| member.status == Status::Alive)
                    .filter_map(|member| server_addr(member))
                    .map(|address| self.ask_for_proof(&pool, address))
                    .collect();
                while let Some(proof) = proofs.next().await {
                    if let Some(leader) = proof {
                        return leader;
                    }
                }
                sleep(ASK_INTERVAL).await;
            }
        };
        let join = async {
            // If the join gives up, other servers may still find this one.
            let _ = membership.join_at_start(|| true).await;
            std::future::pending().await
        };

        tokio::select! {
            biased;
            leader = ask_all => leader,
            never = join => never,
        }
    }

    /// Returns the name of the server at `address` if two conditions hold: a quorum confirms it as the leader, and a quorum of
    /// other voters has its whole log. That log contains every committed entry.
    async fn ask_for_proof(&self, pool: &Pool, address: SocketAddr) -> Option<String> {
        let configuration = async || {
            let request = call::RaftConfiguration { leader_only: true };
            let response = call::send(request, pool, address, ASK_TIMEOUT).await;
            response.ok()?.ok().map(|(servers, _)| servers)
        };

        let servers = configuration().await?;
        let leader = servers.into_iter().find(|server| server.leader)?;
        let request = call::ReadIndex { quorum: true };
        let response = call::send(request, pool, address, ASK_TIMEOUT).await;
        response.ok()?.ok()?;

        let is_own = |server: &RaftServer| {
            server.id == self.node_id || server.node.eq_ignore_ascii_case(&self.config.node_name)
        };
        for _ in 0..CATCH_UP_ATTEMPTS {
            if others_are_quorum(&configuration().await?, is_own, leader.last_index) {
                return Some(leader.node);
            }
            sleep(ASK_INTERVAL).await;
        }
        None
    }
}

/// Whether a quorum of the voters has the log up to `index`, without the damaged server.
fn others_are_quorum(
    servers: &[RaftServer],
    is_damaged: impl Fn(&RaftServer) -> bool,
    index: u64,
) -> bool {
    let voters = servers.iter().filter(|server| server.voter);
    let holders = voters
        .clone()
        .filter(|server| !is_damaged(server) && server.last_index >= index);
    holders.count() > voters.count() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_for_healing_counts_only_other_voters_that_have_the_whole_log() {
        let server = |(node, voter, last_index): (&str, bool, u64)| RaftServer {
            id: Uuid::nil(),
            node: node.to_owned(),
            address: "10.0.0.1:8300".parse().unwrap(),
            leader: false,
            voter,
            last_index,
        };
        for (third, expected) in [
            (("c", true, 10), true),
            (("c", true, 9), false),
            (("c", false, 10), false),
        ] {
            let servers = [("damaged", true, 10), ("b", true, 11), third].map(server);
            let is_quorum = others_are_quorum(&servers, |server| server.node == "damaged", 10);
            assert_eq!(is_quorum, expected, "{third:?}");
        }
    }
}
