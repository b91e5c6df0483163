//! The node id in the data directory.

use uuid::Uuid;

use super::{LAN_SNAPSHOT, StartError};
use agent_config::Config;
use agent_env::{Env, is_data_loss, text_file, write_atomic};

/// Whether the data directory may come from a machine image, in which case its node ID is replaced. This is assumed if the agent
/// last ran at another address, and knows no member and no cluster. If the agent has only moved, replacing the ID is harmless,
/// because no other node knows it.
pub fn is_from_image(env: &Env, config: &Config) -> bool {
    let path = config.data_dir.join("node-id");
    let stored = env.disk.read(&path).ok().as_deref().and_then(parse);
    let snapshot = config.data_dir.join(LAN_SNAPSHOT);
    let former = stored.and_then(|id| agent_gossip::address_of_lone_node(env, &snapshot, id));
    former.is_some_and(|address| address != config.gossip_advertise())
        && agent_raft::identity::is_unbound(env, &config.data_dir.join(agent_data_dir::RAFT))
}

/// The node id: the one in the data directory, else the one of `-node-id`, else a new one. It is then stored in the
/// data directory. A damaged file is rebuilt from the gossip snapshot.
pub(super) fn load_or_create(env: &Env, config: &Config) -> Result<Uuid, StartError> {
    let path = config.data_dir.join("node-id");
    let failed = |action| {
        let path = path.clone();
        move |source| StartError::DataDir {
            action,
            path,
            source,
        }
    };
    if is_from_image(env, config) {
        tracing::info!(target: "agent", "replacing the node ID: the data directory was last used at another address, by an agent that belonged to no cluster");
    } else if env.disk.exists(&path) {
        let stored = match env.disk.read(&path) {
            Err(error) if is_data_loss(&error) => None,
            read => parse(&read.map_err(failed("read"))?),
        };
        let found = match stored {
            Some(id) => id,
            None => {
                let pool = agent_gossip::remembered_pool(env, &config.data_dir.join(LAN_SNAPSHOT));
                let id = pool
                    .id
                    .ok_or_else(|| StartError::NodeId { path: path.clone() })?;
                write_atomic(&*env.disk, &path, id.to_string().as_bytes())
                    .map_err(failed("write"))?;
                tracing::warn!(target: "agent", "repaired: {} held no node ID, and now has the last one, {id}", path.display());
                id
            }
        };
        return match config.node_id {
            Some(configured) if configured != found => Err(StartError::OtherNode {
                path: config.data_dir.clone(),
                found,
                configured,
            }),
            _ => Ok(found),
        };
    }
    let id = config.node_id.unwrap_or_else(|| env.random.uuid());
    write_atomic(&*env.disk, &path, id.to_string().as_bytes()).map_err(failed("write"))?;
    Ok(id)
}

fn parse(bytes: &[u8]) -> Option<Uuid> {
    text_file::decode(bytes).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use agent_config::testing::load_text;
    use agent_env::MemoryDisk;

    #[test]
    fn node_id_is_replaced_only_at_a_new_address_and_outside_any_cluster() {
        let text = r#"{"bind_addr": "127.0.0.1", "data_dir": "/d"}"#;
        let config = load_text("a.json", text).unwrap().config;
        let other = Uuid::from_u128(7);
        let members = json!({other: {"name": "b", "addr": "127.0.0.3:8301", "seen": 1}});
        for (field, value, has_raft_cluster, is_kept) in [
            ("left", json!(false), false, false),
            ("left", json!(true), false, false),
            ("left", json!(true), true, true),
            ("address", json!("127.0.0.1:8301"), false, true),
            ("id", json!(other), false, true),
            ("members", members, false, true),
            ("cluster", json!(other), false, true),
        ] {
            let env = Env {
                disk: Arc::new(MemoryDisk::new()),
                ..Env::real()
            };
            env.disk.create_dir_all("/d/serf".as_ref()).unwrap();
            let first = load_or_create(&env, &config).unwrap();

            let mut snapshot = json!({
                "version": 1, "generation": 1, "left": false, "members": {}, "address": "127.0.0.2:8301",
            });
            snapshot[field] = value;
            let path = config.data_dir.join(LAN_SNAPSHOT);
            write_atomic(&*env.disk, &path, snapshot.to_string().as_bytes()).unwrap();
            if has_raft_cluster {
                agent_raft::clone::write_empty(&env, "/d/raft".as_ref(), other).unwrap();
            }

            let second = load_or_create(&env, &config).unwrap();
            assert_eq!(first == second, is_kept, "{snapshot}");
        }
    }
}
