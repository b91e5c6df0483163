//! The alarms of this agent: duplicate identities, foreign clusters, diverged Raft histories and state mismatches.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::membership::formation::peer_of;
use crate::{Health, Server};
use agent_config::Bootstrap;
use agent_gossip::affiliation::{CLUSTER, Outsider};
use agent_raft::{Divergence, RaftId};
use agent_types::alarm::{Alarm, AlarmKind};

/// Interval between checks for new alarms.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which the log repeats an alarm.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The cause of an alarm, which selects its remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// The Raft data of this server differs from that of the cluster.
    DataOf(String),
    /// A join with the agent at this gossip address was refused.
    Join(SocketAddr, Option<Outsider>),
    /// The cause cannot be determined automatically.
    Unknown,
}

impl Health {
    /// The current alarms with their causes, the most severe first. Each node has at most one alarm of each kind.
    pub(crate) fn alarms_with_causes(&self) -> Vec<(Alarm, Cause)> {
        let joins = self.membership.lan.conflicts();
        let cause = |alarm: &Alarm| match (alarm.kind, &self.server) {
            (AlarmKind::ForeignCluster, _) => {
                let found = joins.iter().find(|found| found.alarm == *alarm)?;
                Some(Cause::Join(found.addr, found.outsider.clone()))
            }
            (AlarmKind::StateMismatch, Some(server)) => {
                let differs = server.state_check.differs(&alarm.node);
                differs.then(|| Cause::DataOf(alarm.node.clone()))
            }
            _ => None,
        };
        let with_cause = |alarm| {
            let cause = cause(&alarm).unwrap_or(Cause::Unknown);
            (alarm, cause)
        };

        let conflicts = self.membership.conflicts().into_iter();
        let mut alarms: Vec<_> = conflicts.map(|found| with_cause(found.alarm)).collect();
        if let Some(server) = &self.server {
            let divergences = server.consensus.divergences().into_iter();
            alarms.extend(divergences.map(|found| self.divergence_alarm(server, found)));
            alarms.extend(server.state_check.alarms().into_iter().map(with_cause));
        }

        alarms.sort_by(|(a, _), (b, _)| a.cmp(b));
        alarms.dedup_by(|(a, _), (b, _)| (a.kind, &a.node) == (b.kind, &b.node));
        alarms
    }

    /// The current alarms, the most severe first.
    pub fn alarms(&self) -> Vec<Alarm> {
        let alarms = self.alarms_with_causes().into_iter();
        alarms.map(|(alarm, _)| alarm).collect()
    }

    fn divergence_alarm(&self, server: &Server, found: Divergence) -> (Alarm, Cause) {
        let Divergence { id, is_copy, fork } = found;
        let mut known = server.consensus.status().peers;
        known.extend(
            self.membership
                .servers()
                .iter()
                .filter_map(|member| peer_of(member)),
        );
        let known = known.remove(&id).map(|peer| peer.name);
        let is_former = known.is_none() && !is_copy;
        let name = known.unwrap_or_else(|| {
            let store = server.shared.load();
            let entry = store.history().iter().rfind(|entry| entry.raft_id == id);
            entry.map_or_else(|| id.to_string(), |entry| entry.node.clone())
        });
        let (node, who) = if is_copy {
            (
                format!("{name} (copy)"),
                format!("A second process with the identity of server {name}"),
            )
        } else if is_former {
            // Add a suffix to the name, because a healthy server may be using the same name by now.
            (
                format!("{name} (no member)"),
                format!("Server {name}, whose Raft ID belongs to no current member,"),
            )
        } else {
            (name.clone(), format!("Server {name}"))
        };
        let has_leader = server.consensus.has_active_leader();
        let cause = if is_copy || (is_former && has_leader) {
            Cause::Unknown
        } else if has_leader {
            Cause::DataOf(name.clone())
        } else {
            Cause::DataOf(self.config.node_name.clone())
        };
        let leader = if has_leader {
            "has a leader"
        } else {
            "has no leader"
        };

        let alarm = Alarm {
            kind: AlarmKind::DivergedHistory,
            node,
            what: format!(
                "{who} has a Raft history that diverges from that of {}, which {leader}: {fork}. They exchange no entries, and each may have writes that the other lacks.",
                self.config.node_name
            ),
            remedy: if is_former && has_leader {
                format!(
                    "If {name} was stopped, or its data was set aside, this alarm ends within two minutes. Otherwise stop it, and run `agent operator raft set-aside -data-dir=DIR` there before it starts again."
                )
            } else {
                "A data directory was copied, restored from an older backup, or left out of a recovery. Decide which history to keep, and stop the servers of the other history. To add a stopped server again, run `agent operator raft set-aside -data-dir=DIR` on it and start it; to read its old data, run `agent clone` on a copy of its data directory.".to_owned()
            },
        };
        (alarm, cause)
    }

    /// Logs the alarms, and compares this server's Raft history with that of servers with a duplicate identity.
    pub(crate) async fn watch_alarms(self: Arc<Self>) {
        let mut logged: BTreeMap<String, Instant> = BTreeMap::new();
        loop {
            let alarms = self.alarms();
            logged.retain(|key, at| {
                at.elapsed() < REPEAT_INTERVAL && alarms.iter().any(|a| a.info_key() == *key)
            });
            for alarm in alarms {
                logged.entry(alarm.info_key()).or_insert_with(|| {
                    self.log_alarm(&alarm);
                    Instant::now()
                });
            }
            self.greet_copies().await;
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn greet_copies(&self) {
        let Some(server) = &self.server else {
            return;
        };
        let conflicts = self.membership.lan.conflicts();
        let copies = conflicts
            .iter()
            .filter(|found| found.alarm.kind == AlarmKind::DuplicateIdentity);
        let copies = copies.filter_map(|copy| {
            let id: RaftId = copy.tags.get("raft_id")?.parse().ok()?;
            let port: u16 = copy.tags.get("port")?.parse().ok()?;
            Some(
                server
                    .consensus
                    .greet_copy(id, (copy.addr.ip(), port).into()),
            )
        });
        join_all(copies).await;
    }

    fn log_alarm(&self, alarm: &Alarm) {
        match alarm.kind {
            AlarmKind::DuplicateIdentity => tracing::warn!(target: "consul", "{alarm}"),
            AlarmKind::ForeignCluster => self.log_foreign(alarm),
            // The state check logs its own result.
            AlarmKind::StateMismatch => {}
            AlarmKind::DivergedHistory => tracing::error!(target: "consul", "{alarm}"),
        }
    }

    /// Logs an alarm about an agent of another cluster. On a server, the log lines start with well-known phrases, because users
    /// and tools search for them.
    fn log_foreign(&self, alarm: &Alarm) {
        let mut conflicts = self.membership.lan.conflicts().into_iter();
        let found =
            conflicts.find(|found| found.alarm == *alarm && found.tags.contains_key(CLUSTER));
        let found = match found {
            Some(found) if self.config.server => found,
            _ => return tracing::error!(target: "consul", "{alarm}"),
        };
        let config = &self.config;
        let name = &alarm.node;
        if found.tags.contains_key("bootstrap") && config.bootstrap == Bootstrap::Alone {
            tracing::error!(
                target: "consul",
                "Two nodes are in bootstrap mode. Only one node should be in bootstrap mode, not adding Raft peer.: \
                 node_to_add={name} other={}", config.node_name
            );
        }
        let address = found.addr;
        tracing::error!(target: "consul", "Member {name} ({address}) belongs to another cluster, not adding Raft peer. {alarm}");
    }
}
