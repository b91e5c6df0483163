//! Goes on joining after the start. Gossip contacts a missing member only at its old address, and refuses another node
//! there. So only the join addresses lead to servers that were rebuilt, or were down when the first join succeeded.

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

/// Shortest time between the rounds of a server, which never end.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// What a round does with the join addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Round {
    /// Nothing.
    Skip,
    /// Joins the nodes that are not members, at addresses and host names.
    Addresses,
    /// The same, and searches the providers too. Their APIs have quotas, so that needs a sign that a server is missing.
    Providers,
    /// Joins as at the start, and logs every failure.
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
            // A server that only restarts returns by itself.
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

    /// Joins the nodes at `entries` that are not living members.
    pub(super) async fn join_outsiders(&self, pool: Pool, entries: &[String]) {
        let Some((gossip, port)) = self.pool(pool) else {
            return;
        };
        let searches = entries.iter().map(|entry| async move {
            let addresses = discovery::addresses(&self.env, entry).await;
            let addresses = addresses.unwrap_or_default();
            let found = addresses.iter().map(|one| gossip.find_outsiders(one, port));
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

/// The next round in the LAN pool. Servers look for each other; a client needs only one of them.
fn lan_round(members: &[Arc<Member>], own: Uuid, is_server: bool) -> Round {
    let servers = || {
        let others = members.iter().filter(|m| m.id != own);
        others.filter(|m| server_addr(m).is_some())
    };
    let have = |status: Status| servers().any(|m| m.status == status);
    // A server that never had others has lost none.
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
    // A server without data is of no use, and may be as cut off as this client.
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
    fn servers_always_look_for_others_and_clients_while_they_have_none_with_data() {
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
