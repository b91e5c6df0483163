//! The formats and features that this binary understands, and those that a cluster uses. The operator compares both before it
//! moves the servers to another binary.

use agent_raft::transport;
use agent_state::{Feature, Store};
use agent_types::formats::{Formats, VersionRange};

/// Formats on disk and between agents.
fn formats() -> impl Iterator<Item = (&'static str, VersionRange)> {
    let sent = [
        ("gossip", agent_gossip::FORMAT_VERSION),
        ("rpc_message", crate::VERSION),
    ];
    let stored = agent_raft::FORMATS.into_iter().chain(agent_state::FORMATS);
    let single = stored.chain(sent);
    let single = single.map(|(name, version)| (name, VersionRange::only(version)));
    single.chain([("rpc", transport::CURRENT)])
}

fn with_features(features: impl Iterator<Item = Feature>) -> Formats {
    let features = features.map(|feature| (feature.tag(), VersionRange::only(1)));
    let all = formats().chain(features);
    all.map(|(name, versions)| (name.to_owned(), versions))
        .collect()
}

/// The formats and features that this binary understands.
pub fn understood() -> Formats {
    with_features(Feature::all())
}

/// The formats and features that a binary must understand to replace this server.
pub fn in_use(store: &Store) -> Formats {
    with_features(used_features(store))
}

/// The features that a state uses.
pub fn used_features(store: &Store) -> impl Iterator<Item = Feature> {
    Feature::all().filter(move |feature| store.uses(*feature))
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::{Command, Stamped, VirtualIpCommand};
    use agent_types::formats::first_unknown;

    #[test]
    fn data_of_release_0_1_0_is_understood() {
        let stored = [
            "command",
            "ft_acl",
            "ft_intermediate",
            "ft_mesh",
            "raft_entry",
            "raft_log",
            "raft_snapshot",
            "state_snapshot",
        ];
        let stored = Formats::from(stored.map(|name| (name.to_owned(), VersionRange::only(1))));
        assert_eq!(first_unknown(&understood(), &stored), None);
    }

    #[test]
    fn feature_counts_as_in_use_once_the_state_contains_its_data() {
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
        assert_eq!(used, [Feature::Mesh.tag()]);
    }
}
