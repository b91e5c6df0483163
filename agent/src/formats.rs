//! The formats and features that this program understands, and those that a cluster uses. The operator compares both
//! before it gives the servers another program.

use crate::leader::{
    SUPPORTS_ACL, SUPPORTS_HISTORY, SUPPORTS_INTERMEDIATE, SUPPORTS_MESH, SUPPORTS_SESSION_CHECKS,
    SUPPORTS_TOKEN_NAMES,
};
use crate::rpc;
use agent_raft::transport;
use agent_state::Store;
use agent_types::formats::{Formats, VersionRange};

/// Gossip tag of servers on which a restore can raise the indexes of the state above those of the log.
pub(crate) const SUPPORTS_INDEX_OFFSET: &str = "ft_index_offset";

/// Gossip tag of servers that can keep a history of keys and config entries.
pub(crate) const SUPPORTS_REVISIONS: &str = "ft_revisions";

/// A feature of the replicated state. A leader uses it once every living server announces it with its gossip tag.
pub(crate) struct Feature {
    /// The gossip tag.
    pub(crate) tag: &'static str,
    /// Whether the state has data of this feature, which a server without it could not read.
    is_used: fn(&Store) -> bool,
}

/// All features. Servers announce exactly these.
pub(crate) static FEATURES: [Feature; 8] = [
    Feature {
        tag: SUPPORTS_ACL,
        is_used: |store| !store.acl().is_empty(),
    },
    Feature {
        tag: SUPPORTS_HISTORY,
        is_used: |store| !store.history().is_empty(),
    },
    Feature {
        tag: SUPPORTS_INDEX_OFFSET,
        is_used: Store::has_index_offset,
    },
    Feature {
        tag: SUPPORTS_INTERMEDIATE,
        is_used: |store| {
            let mut roots = store.ca_roots().iter();
            roots.any(|root| !root.intermediate_certs.is_empty())
        },
    },
    Feature {
        tag: SUPPORTS_MESH,
        is_used: |store| store.has_virtual_ips() || store.ca_config().is_some(),
    },
    Feature {
        tag: SUPPORTS_REVISIONS,
        is_used: Store::has_used_revisions,
    },
    Feature {
        tag: SUPPORTS_SESSION_CHECKS,
        is_used: Store::has_session_checks,
    },
    Feature {
        tag: SUPPORTS_TOKEN_NAMES,
        is_used: |store| store.acl().has_token_names(),
    },
];

/// Formats on disk and between agents.
fn formats() -> impl Iterator<Item = (&'static str, VersionRange)> {
    let sent = [
        ("gossip", agent_gossip::FORMAT_VERSION),
        ("rpc_message", rpc::VERSION),
    ];
    let stored = agent_raft::FORMATS.into_iter().chain(agent_state::FORMATS);
    let single = stored.chain(sent);
    let single = single.map(|(name, version)| (name, VersionRange::only(version)));
    single.chain([("rpc", transport::CURRENT)])
}

fn with_features(features: impl Iterator<Item = &'static Feature>) -> Formats {
    let features = features.map(|feature| (feature.tag, VersionRange::only(1)));
    let all = formats().chain(features);
    all.map(|(name, versions)| (name.to_owned(), versions))
        .collect()
}

/// What this program understands.
pub(crate) fn understood() -> Formats {
    with_features(FEATURES.iter())
}

/// What a program has to understand to take the place of this server.
pub(crate) fn in_use(store: &Store) -> Formats {
    with_features(used_features(store))
}

/// The features that a state uses.
pub(crate) fn used_features(store: &Store) -> impl Iterator<Item = &'static Feature> {
    FEATURES
        .iter()
        .filter(move |feature| (feature.is_used)(store))
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::{Command, Stamped, VirtualIpCommand};
    use agent_types::formats::{first_unknown, release_0_1_0};

    #[test]
    fn data_and_servers_of_release_0_1_0_are_understood() {
        assert_eq!(first_unknown(&understood(), &release_0_1_0()), None);
    }

    #[test]
    fn a_feature_is_in_use_once_the_state_has_its_data() {
        let mut store = Store::default();
        let is_feature = |name: &&String| name.starts_with("ft_");
        let unused = in_use(&store);
        assert_eq!(unused.keys().find(is_feature), None);
        assert!(unused.contains_key("raft_log"));
        let begin = Stamped {
            unix_ms: 0,
            command: Command::Virtual(VirtualIpCommand::Begin),
        };
        store.apply(1, &begin);
        let used = in_use(&store);
        let used: Vec<_> = used.keys().filter(is_feature).collect();
        assert_eq!(used, [SUPPORTS_MESH]);
    }
}
