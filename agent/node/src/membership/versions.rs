//! Versions of the server protocol that other agents speak, from their gossip tags.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::Membership;
use agent_gossip::{Gossip, Member, Status};
use agent_leader::peers::server_addr;
use agent_raft::transport::VersionRange;
use agent_types::ReportedErrors;

/// Gossip tag with the versions of the server protocol that an agent speaks, such as `2-3`.
pub(crate) const VERSIONS: &str = "ft_rpc";

fn versions_of(member: &Member) -> Option<VersionRange> {
    member.tags.get(VERSIONS)?.parse().ok()
}

/// The protocol versions that the server at `address` announces; `None` if it is in no pool.
pub(crate) fn announced(pools: &[Gossip], address: SocketAddr) -> Option<VersionRange> {
    let members = pools.iter().flat_map(|pool| pool.servers().to_vec());
    let servers = members.filter(|member| server_addr(member) == Some(address));
    // Prefer a live member, because a failed one may have had the same address before.
    let server = servers.max_by_key(|member| member.status == Status::Alive)?;
    versions_of(&server)
}

/// An agent that has no protocol version in common with this one, so that they cannot exchange requests.
struct Incompatible<'a> {
    member: &'a Member,
    versions: VersionRange,
}

/// Finds the agents that this agent must exchange requests with, but that share no protocol version with it. Other clients do not
/// matter to a client, which calls only servers.
fn incompatible(
    own: VersionRange,
    is_server: bool,
    members: &[Arc<Member>],
) -> impl Iterator<Item = Incompatible<'_>> {
    let alive = members
        .iter()
        .filter(|member| member.status == Status::Alive);
    let partners = alive.filter(move |member| is_server || server_addr(member).is_some());
    partners.filter_map(move |member| {
        let versions = versions_of(member)?;
        let is_incompatible = own.highest_common(versions).is_none();
        is_incompatible.then_some(Incompatible { member, versions })
    })
}

impl Incompatible<'_> {
    fn sentence(&self, own: VersionRange) -> String {
        let name = &self.member.name;
        let theirs = self.versions;
        let outdated = if theirs.is_older_than(own) {
            name.as_str()
        } else {
            "this agent"
        };
        format!(
            "{name} speaks version {theirs} of the server protocol, and this agent version {own}: they cannot work together until {outdated} is upgraded"
        )
    }
}

impl Membership {
    /// Names of the members that cannot work together with this agent, for `info`.
    pub(crate) fn incompatible_members(&self) -> Vec<String> {
        let own = self.versions.own();
        let members = if self.config.server {
            self.members()
        } else {
            self.servers().to_vec()
        };
        let found = incompatible(own, self.config.server, &members);
        found.map(|other| other.member.name.clone()).collect()
    }

    /// Logs the clients that cannot work together with this server.
    pub(crate) async fn report_incompatible_clients(self: Arc<Self>) {
        let mut changes = self.lan.watch();
        let reported = ReportedErrors::default();
        loop {
            changes.mark_unchanged();
            let mut clients = self.members();
            clients.retain(|member| server_addr(member).is_none());
            self.report_incompatible(&clients, &reported);
            drop(clients);
            self.pause_after_members().await;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Logs the members that cannot work together with this agent, each of them once.
    pub(crate) fn report_incompatible(&self, members: &[Arc<Member>], reported: &ReportedErrors) {
        let own = self.versions.own();
        for other in incompatible(own, self.config.server, members) {
            let sentence = other.sentence(own);
            if reported.is_new(other.member.addr.ip(), &sentence) {
                tracing::error!(target: "rpc", "{sentence}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn member(name: &str, status: Status, tags: &[(&str, &str)]) -> Arc<Member> {
        Arc::new(Member {
            name: name.to_owned(),
            id: Uuid::nil(),
            addr: ([127, 0, 0, 1], 8301).into(),
            generation: 1,
            status,
            tags: tags.iter().copied().collect(),
        })
    }

    #[test]
    fn incompatibility_message_says_which_agent_to_upgrade() {
        let server = ("port", "8300");
        let members = [
            member("old", Status::Alive, &[server, (VERSIONS, "2")]),
            member("near", Status::Alive, &[server, (VERSIONS, "2-3")]),
            member("new", Status::Alive, &[server, (VERSIONS, "4")]),
            member("gone", Status::Failed, &[server, (VERSIONS, "4")]),
            member("client", Status::Alive, &[(VERSIONS, "4")]),
        ];
        let sentences = |own, is_server| -> Vec<String> {
            let found = incompatible(own, is_server, &members);
            found.map(|other| other.sentence(own)).collect()
        };
        let own = VersionRange::new(3, 3);
        assert_eq!(
            sentences(own, false),
            [
                "old speaks version 2 of the server protocol, and this agent version 3: they cannot work together until old is upgraded",
                "new speaks version 4 of the server protocol, and this agent version 3: they cannot work together until this agent is upgraded",
            ]
        );
        assert_eq!(sentences(own, true).len(), 3);
        assert_eq!(sentences(VersionRange::new(2, 4), true), [""; 0]);
    }
}
