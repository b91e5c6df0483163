//! Keeps retrying the join addresses after startup. Gossip contacts a missing member only at its old address, and refuses a
//! different node at that address. So only the join addresses can lead to servers that were rebuilt, or that were down when the
//! first join succeeded.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use uuid::Uuid;

use super::join::Pool;
use crate::Membership;
use agent_config::discovery;
use agent_gossip::affiliation::CLUSTER;
use agent_gossip::{Member, Status};
use agent_leader::peers::server_addr;

/// Minimum interval between a server's join rounds, which repeat for as long as it runs.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// How a join round uses the join addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Round {
    /// Joins nothing.
    Skip,
    /// Joins the nodes at the configured addresses and host names that are not members yet.
    Addresses,
    /// As `Addresses`, but also queries the discovery providers. Their APIs have quotas, so this is used only when a server seems
    /// to be missing.
    Providers,
    /// For an isolated agent: joins all addresses as at startup, and logs every failure.
    Alone,
}

impl Membership {
    /// Keeps this agent connected to the nodes at the addresses of `retry_join`.
    pub(crate) async fn join_again(&self) {
        let config = &self.config;
        if config.retry_join.is_empty() {
            return;
        }
        let plan = || lan_round(&self.servers(), self.id, config.server);
        let interval = if config.server {
            config.retry_interval.max(INTERVAL_MIN)
        } else {
            config.retry_interval
        };
        let mut members = self.lan.watch_servers();
        loop {
            members.mark_unchanged();
            if plan() == Round::Skip {
                if members.changed().await.is_err() {
                    return;
                }
                continue;
            }
            // Wait first, because a server that is only restarting rejoins by itself.
            tokio::time::sleep(self.join_pause(interval)).await;
            self.run_round(Pool::Lan, &config.retry_join, plan()).await;
        }
    }

    /// Keeps this server connected to the servers at the addresses of `retry_join_wan`.
    pub(crate) async fn join_wan_again(&self) {
        let config = &self.config.wan;
        while !config.retry_join.is_empty() {
            tokio::time::sleep(config.retry_interval.max(INTERVAL_MIN)).await;
            let round = if self.unreachable_datacenters().is_empty() {
                Round::Addresses
            } else {
                Round::Providers
            };
            self.run_round(Pool::Wan, &config.retry_join, round).await;
        }
    }

    async fn run_round(&self, pool: Pool, entries: &[String], round: Round) {
        let mut entries = entries.to_vec();
        match round {
            Round::Skip => return,
            Round::Addresses => entries.retain(|entry| !discovery::has_provider(entry)),
            Round::Providers => {}
            Round::Alone => {
                tracing::warn!(target: "agent", "(LAN) no server is left, joining again: lan_addresses={:?}", discovery::redacted(&entries));
                self.join_all(pool, &entries).await;
                return;
            }
        }
        self.join_outsiders(pool, &entries).await;
    }

    /// Joins the nodes at `entries` that are not live members.
    pub(super) async fn join_outsiders(&self, pool: Pool, entries: &[String]) {
        let Some((gossip, port)) = self.pool(pool) else {
            return;
        };
        let searches = entries.iter().map(|entry| async move {
            let addresses = discovery::addresses(&self.env, entry).await;
            let addresses = addresses.unwrap_or_default();
            let found = addresses
                .iter()
                .map(|address| gossip.find_outsiders(address, port));
            join_all(found).await.concat()
        });
        let mut found = join_all(searches).await.concat();
        if pool == Pool::Wan {
            self.hold_back_new_primary(&mut found).await;
        }
        let joins = found.into_iter().map(|(address, member)| async move {
            match gossip.join(&address.to_string(), port).await {
                Ok(_) => tracing::info!(target: "agent", "({pool}) joined a node that was missing: node={} address={address}", member.name),
                Err(error) => tracing::warn!(target: "agent", "({pool}) couldn't join: {address}: {error}"),
            }
        });
        join_all(joins).await;
    }
}

/// Chooses the next round in the LAN pool. Servers look for all other servers; a client needs only one.
fn lan_round(members: &[Arc<Member>], own: Uuid, is_server: bool) -> Round {
    let servers = || {
        let others = members.iter().filter(|m| m.id != own);
        others.filter(|m| server_addr(m).is_some())
    };
    let have = |status: Status| servers().any(|m| m.status == status);
    // A server that has no failed peers is not isolated: it may be the only server.
    if !have(Status::Alive) && (!is_server || have(Status::Failed)) {
        return Round::Alone;
    }
    if is_server {
        return if have(Status::Failed) {
            Round::Providers
        } else {
            Round::Addresses
        };
    }
    // Ignore servers without data, which may be as isolated as this client.
    if servers().any(|m| m.status == Status::Alive && m.tags.contains_key(CLUSTER)) {
        Round::Skip
    } else {
        Round::Providers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(n: u8, status: Status, has_data: bool) -> Arc<Member> {
        let cluster = has_data.then_some((CLUSTER, "c"));
        Arc::new(Member {
            name: format!("s{n}"),
            id: Uuid::from_u128(n.into()),
            addr: ([127, 0, 0, n], 8301).into(),
            generation: 1,
            status,
            tags: cluster.into_iter().chain([("port", "8300")]).collect(),
        })
    }

    #[test]
    fn client_skips_the_periodic_join_while_a_server_with_data_is_alive_but_a_server_does_not() {
        let alive = server(1, Status::Alive, true);
        let failed = server(2, Status::Failed, true);
        let left = server(3, Status::Left, true);
        let empty = server(4, Status::Alive, false);
        for (others, as_server, as_client) in [
            (vec![], Round::Addresses, Round::Alone),
            (vec![&alive, &left], Round::Addresses, Round::Skip),
            (vec![&alive, &failed], Round::Providers, Round::Skip),
            (vec![&failed], Round::Alone, Round::Alone),
            (vec![&empty], Round::Addresses, Round::Providers),
        ] {
            let others: Vec<_> = others.into_iter().cloned().collect();
            assert_eq!(
                lan_round(&others, Uuid::nil(), true),
                as_server,
                "{others:?}"
            );
            assert_eq!(
                lan_round(&others, Uuid::nil(), false),
                as_client,
                "{others:?}"
            );
        }
    }
}
