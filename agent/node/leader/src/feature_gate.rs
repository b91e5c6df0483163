//! Keeps commands out of the log that would stop an older server. Every proposal of the leader passes this gate.
//!
//! A live server supports the features that it announces in gossip. A Raft peer that is down may return with the previous
//! release. It therefore blocks the features that are new in this release, unless its last gossip tags announced them. It does
//! not block older features, because upgrades never skip a release.

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;

use super::peers::server_addr;
use agent_gossip::{Member, Status};
use agent_raft::Error;
use agent_state::{Feature, Stamped, Store};

/// The features that some server lacks, or may lack.
pub struct FeatureGate(ArcSwap<Vec<Feature>>);

impl Default for FeatureGate {
    /// Until the servers are known, every feature counts as missing.
    fn default() -> Self {
        Self(ArcSwap::from_pointee(Feature::all().collect()))
    }
}

impl FeatureGate {
    /// Reads the features of the live servers and of the Raft peers from their gossip tags.
    pub fn follow(&self, members: &[Arc<Member>], raft: &agent_raft::Status) {
        self.follow_with(members, raft, Feature::is_new);
    }

    fn follow_with(
        &self,
        members: &[Arc<Member>],
        raft: &agent_raft::Status,
        is_new: fn(Feature) -> bool,
    ) {
        let all_peers_support = |tag| {
            raft.peers.values().all(|peer| {
                let member = members.iter().find(|member| member.id == peer.node_id);
                member.is_some_and(|member| member.tags.contains_key(tag))
            })
        };
        let is_missing = |feature: &Feature| {
            !all_servers_support(members, feature.tag())
                || (is_new(*feature) && !all_peers_support(feature.tag()))
        };
        let missing: Vec<_> = Feature::all().filter(is_missing).collect();
        if **self.0.load() != missing {
            self.0.store(Arc::new(missing));
        }
    }

    /// Whether the log may use a feature. If the state already uses the feature, an older server cannot read it anyway and must
    /// not block the others.
    pub fn allows(&self, store: &Store, feature: Feature) -> bool {
        !self.0.load().contains(&feature) || store.uses(feature)
    }

    /// Checks that all servers support an encoded command. Call this before every
    /// [`Consensus::propose`](agent_raft::Consensus::propose).
    ///
    /// # Errors
    /// [`Error::Refused`] if a server may lack the command's feature.
    pub fn check(&self, store: &Store, command: &Bytes) -> Result<(), Error> {
        // Usually no feature is missing, and the command need not be decoded.
        if self.0.load().is_empty() {
            return Ok(());
        }

        let (stamped, write) =
            Stamped::decode_entry(command).map_err(|error| Error::Refused(error.to_string()))?;
        let needed = [stamped.command.feature(), write.map(|_| Feature::WriteIds)];
        let mut needed = needed.into_iter().flatten();
        match needed.find(|feature| !self.allows(store, *feature)) {
            Some(feature) => Err(Error::Refused(format!(
                "a server in this cluster runs a version without the feature {}, and would stop when it applies this command: upgrade that server first",
                feature.tag()
            ))),
            None => Ok(()),
        }
    }
}

/// A feature that the state uses, and that a server lacks.
pub(crate) fn unreadable_feature(store: &Store, server: &Member) -> Option<Feature> {
    Feature::all().find(|feature| store.uses(*feature) && !server.tags.contains_key(feature.tag()))
}

/// Whether all servers that are alive have a gossip tag.
pub fn all_servers_support(members: &[Arc<Member>], tag: &str) -> bool {
    members
        .iter()
        .filter(|m| m.status == Status::Alive && server_addr(m).is_some())
        .all(|m| m.tags.contains_key(tag))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use agent_raft::PeerNode;
    use agent_state::{AclCommand, AclToken, Command, RestoreCommand, VirtualIpCommand};

    fn member(tags: &[&str], status: Status) -> Arc<Member> {
        let tags = tags
            .iter()
            .map(|tag| ((*tag).to_owned(), "8300".to_owned()));
        Arc::new(Member {
            name: "m".into(),
            id: Uuid::nil(),
            addr: ([127, 0, 0, 1], 8301).into(),
            generation: 0,
            status,
            tags: tags.collect(),
        })
    }

    #[test]
    fn failed_server_blocks_a_new_feature_unless_it_has_announced_support() {
        let mut raft = agent_raft::Status::of_leader(1, 1, 1);
        raft.peers.insert(2, PeerNode::default());
        let passes = |members: &[Arc<Member>], step| {
            let gate = FeatureGate::default();
            let command = Command::Virtual(step);
            gate.follow_with(members, &raft, |feature| feature == Feature::RetainedIps);
            let stamped = Stamped {
                unix_ms: 0,
                command,
            };
            gate.check(&Store::default(), &stamped.encode()).is_ok()
        };
        let upgraded = member(&["port", "ft_retained_ips"], Status::Failed);
        assert!(passes(&[upgraded], VirtualIpCommand::Retain));
        for members in [vec![member(&["port"], Status::Failed)], vec![]] {
            assert!(!passes(&members, VirtualIpCommand::Retain));
            assert!(passes(&members, VirtualIpCommand::Begin));
        }
    }

    #[test]
    fn server_cannot_read_a_state_that_uses_a_feature_that_it_lacks() {
        let [old, new] = [&["port"][..], &["port", "ft_session_checks"][..]]
            .map(|tags| member(tags, Status::Alive));
        let mut store = Store::default();
        assert_eq!(unreadable_feature(&store, &old), None);

        let stamped = Stamped {
            unix_ms: 0,
            command: Command::BeginSessionChecks,
        };
        store.apply(1, &stamped);
        assert_eq!(
            unreadable_feature(&store, &old),
            Some(Feature::SessionChecks)
        );
        assert_eq!(unreadable_feature(&store, &new), None);
    }

    #[test]
    fn the_first_use_of_a_feature_waits_for_all_live_servers() {
        let token = AclToken {
            name: "Ann".into(),
            accessor: Uuid::from_u128(31),
            secret: "a".into(),
            ..AclToken::default()
        };
        for (tag, command) in [
            ("ft_mesh", Command::Virtual(VirtualIpCommand::Begin)),
            ("ft_session_checks", Command::BeginSessionChecks),
            (
                "ft_index_offset",
                Command::Restore(RestoreCommand::RaiseIndexes { above: 9 }),
            ),
            (
                "ft_token_names",
                Command::Acl(AclCommand::set_token(Box::new(token), 0)),
            ),
        ] {
            let gate = FeatureGate::default();
            let mut store = Store::default();
            let [gated, plain] = [command, Command::Noop].map(|command| Stamped {
                unix_ms: 0,
                command,
            });
            for (old, passes) in [(Status::Left, true), (Status::Alive, false)] {
                let client = member(&[], Status::Alive);
                let members = [
                    member(&["port", tag], Status::Alive),
                    member(&["port"], old),
                    client,
                ];
                gate.follow(&members, &agent_raft::Status::of_leader(1, 1, 1));
                assert_eq!(gate.check(&store, &gated.encode()).is_ok(), passes, "{tag}");
                gate.check(&store, &plain.encode()).unwrap();
            }
            store.apply(1, &gated);
            gate.check(&store, &gated.encode()).unwrap();
        }
    }
}
