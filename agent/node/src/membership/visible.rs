//! The members of the gossip pools, filtered by the caller's `node:read` permissions.

use std::net::IpAddr;
use std::sync::Arc;

use uuid::Uuid;

use super::Membership;
use super::wan::node_of_wan_name;
use crate::security::keyring::skipped_by_keyring;
use agent_acl::{Access, Filtered, Permissions, Resource};
use agent_gossip::Member;
use agent_types::version::RELEASE_TAG;

/// Replaces the name of a member that the caller may not read.
pub(crate) const HIDDEN_NAME: &str = "<hidden>";

/// The members of both pools. Every method that returns names checks the caller's permissions.
pub struct Members {
    lan: Vec<Arc<Member>>,
    wan: Vec<Arc<Member>>,
}

/// The versions that an agent announces.
pub struct AgentVersions<'a> {
    /// Its node ID.
    pub id: Uuid,
    /// Its address.
    pub address: IpAddr,
    /// The version of Consul that it is compatible with.
    pub compatible: Option<&'a str>,
    /// The agent's release version.
    pub release: Option<&'a str>,
}

impl Membership {
    /// The members of both pools, for a request.
    pub fn pools(&self) -> Members {
        Members::new(self.members(), self.wan_members())
    }
}

impl Members {
    /// Takes the members of the LAN pool and of the WAN pool.
    pub fn new(lan: Vec<Arc<Member>>, wan: Vec<Arc<Member>>) -> Self {
        Self { lan, wan }
    }

    /// The members of the LAN pool.
    pub fn lan(self, permissions: &Permissions) -> Filtered<Arc<Member>> {
        permissions.filter(self.lan, |member| (Resource::Node, &member.name))
    }

    /// The members of the WAN pool.
    pub fn wan(self, permissions: &Permissions) -> Filtered<Arc<Member>> {
        permissions.filter(self.wan, |member| (Resource::Node, node_in_wan(member)))
    }

    /// The warning about failed members that a keyring change did not reach.
    pub fn keyring_warning(&self, permissions: &Permissions) -> Option<String> {
        let lan = self
            .lan
            .iter()
            .map(|member| redacted(member, &member.name, permissions));
        let wan = self
            .wan
            .iter()
            .map(|member| redacted(member, node_in_wan(member), permissions));
        skipped_by_keyring(&lan.chain(wan).collect::<Vec<_>>())
    }

    /// Returns the versions of all members, which are added to nodes that the caller has already read. Members of the LAN pool
    /// come last.
    pub fn versions(&self) -> impl Iterator<Item = AgentVersions<'_>> {
        self.wan
            .iter()
            .chain(&self.lan)
            .map(|member| AgentVersions {
                id: member.id,
                address: member.addr.ip(),
                // The tag is `VERSION:REVISION`.
                compatible: member
                    .tags
                    .get("build")
                    .and_then(|build| build.split(':').next()),
                release: member.tags.get(RELEASE_TAG),
            })
    }
}

/// Returns the member, with its name replaced by [`HIDDEN_NAME`] if the caller may not read its node.
pub(crate) fn redacted(member: &Arc<Member>, node: &str, permissions: &Permissions) -> Arc<Member> {
    if permissions.may(Resource::Node, node, Access::Read) {
        return member.clone();
    }
    Arc::new(Member {
        name: HIDDEN_NAME.to_owned(),
        ..Member::clone(member)
    })
}

/// The node name of a member of the WAN pool, where it is named `NODE.DATACENTER`.
pub(crate) fn node_in_wan(member: &Member) -> &str {
    let datacenter = member.tags.get("dc");
    datacenter.map_or(&member.name, |datacenter| {
        node_of_wan_name(&member.name, datacenter)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_acl::{DefaultPolicy, ResolvedToken, TokenRules};
    use agent_gossip::{Status, Tags};

    #[test]
    fn acl_rules_match_the_whole_member_name_even_if_it_contains_dots() {
        let member = Arc::new(Member {
            name: "db.prod.dc1".to_owned(),
            id: Uuid::nil(),
            addr: ([127, 0, 0, 1], 8301).into(),
            generation: 1,
            status: Status::Failed,
            tags: Tags::from([("dc", "dc1")]),
        });
        let rules = TokenRules {
            accessor: Uuid::nil(),
            rules: vec![r#"node "db.prod" { policy = "read" }"#.to_owned()],
            expires_ms: None,
        };
        let token = ResolvedToken::new(&rules, DefaultPolicy::Deny, false).unwrap();
        let permissions = Permissions::Token(token.into());
        let members = || Members::new(vec![member.clone()], vec![member.clone()]);

        assert!(members().lan(&permissions).rows.is_empty());
        assert_eq!(members().wan(&permissions).rows.len(), 1);
        let warning = members().keyring_warning(&permissions).unwrap();
        assert!(warning.contains(": <hidden>, db.prod.dc1."), "{warning}");
    }
}
