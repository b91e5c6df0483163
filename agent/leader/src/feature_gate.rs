//! Keeps commands out of the log at which an older server would stop. Every proposal of the leader passes this gate.

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use uuid::Uuid;

use super::peers::server_addr;
use agent_gossip::{Member, Status};
use agent_state::{DecodeError, Feature, Stamped, Store};

/// The features that some live server lacks.
pub struct FeatureGate(ArcSwap<Vec<Feature>>);

/// Why a command must not be proposed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "a server in this cluster runs a version without the feature {0}, and would stop at this command: upgrade it first"
    )]
    MissingFeature(&'static str),
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

impl Default for FeatureGate {
    /// Until the servers are known, every feature counts as missing.
    fn default() -> Self {
        Self(ArcSwap::from_pointee(Feature::all().collect()))
    }
}

impl FeatureGate {
    /// Reads the features of the servers from their gossip tags.
    pub fn follow(&self, members: &[Arc<Member>]) {
        let missing: Vec<_> = Feature::all()
            .filter(|feature| !all_servers_support(members, feature.tag()))
            .collect();
        if **self.0.load() != missing {
            self.0.store(Arc::new(missing));
        }
    }

    /// Checks an encoded command. Decodes it only while some feature is missing.
    pub fn check(&self, store: &Store, command: &Bytes) -> Result<(), Error> {
        let missing = self.0.load();
        if missing.is_empty() {
            return Ok(());
        }
        match Stamped::decode_shared(command)?.command.feature() {
            // A server that cannot read the state anyway must not hold up the others.
            Some(feature) if missing.contains(&feature) && !store.uses(feature) => {
                Err(Error::MissingFeature(feature.tag()))
            }
            _ => Ok(()),
        }
    }
}

/// Whether all servers that are alive have a gossip tag.
pub fn all_servers_support(members: &[Arc<Member>], tag: &str) -> bool {
    members
        .iter()
        .filter(|m| m.status == Status::Alive && server_addr(m).is_some())
        .all(|m| m.tags.contains_key(tag))
}

/// Whether all live servers support a feature, and also the Raft peers with these node IDs. A peer that is down, or that
/// gossip does not know yet, may return with an older release, and would stop at the feature's first command.
pub fn all_peers_support(
    members: &[Arc<Member>],
    mut peers: impl Iterator<Item = Uuid>,
    feature: Feature,
) -> bool {
    let tag = feature.tag();
    all_servers_support(members, tag)
        && peers.all(|id| {
            members
                .iter()
                .any(|m| m.id == id && m.tags.contains_key(tag))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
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
    fn a_peer_that_is_down_holds_up_a_feature_unless_it_has_announced_it() {
        let feature = Feature::RetainedIps;
        let supports = |members: &[Arc<Member>]| {
            all_peers_support(members, std::iter::once(Uuid::nil()), feature)
        };
        assert!(supports(&[member(
            &["port", feature.tag()],
            Status::Failed
        )]));
        assert!(!supports(&[member(&["port"], Status::Failed)]));
        assert!(!supports(&[]));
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
            let (gate, mut store) = (FeatureGate::default(), Store::default());
            let [gated, plain] = [command, Command::Noop].map(|command| Stamped {
                unix_ms: 0,
                command,
            });
            for (old, passes) in [(Status::Left, true), (Status::Alive, false)] {
                let client = member(&[], Status::Alive);
                gate.follow(&[
                    member(&["port", tag], Status::Alive),
                    member(&["port"], old),
                    client,
                ]);
                assert_eq!(gate.check(&store, &gated.encode()).is_ok(), passes, "{tag}");
                gate.check(&store, &plain.encode()).unwrap();
            }
            store.apply(1, &gated);
            gate.check(&store, &gated.encode()).unwrap();
        }
    }
}
