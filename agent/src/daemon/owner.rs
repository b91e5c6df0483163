//! Records which ConsulCluster (namespace and name) owns a server's volume. If the volume is restored into another cluster, the
//! agent detects that before it sends a packet.
//!
//! The current owner is read from the pod, because anything that the operator writes may have been copied along with the volume.

use std::io;
use std::path::{Path, PathBuf};

use super::{Error, failed};
use agent_config::Config;
use agent_data_dir::{self as data_dir, OWNER, clone::Role};
use agent_env::{Env, write_atomic};
pub(super) use agent_node::pod::of_pod;

/// File in a configuration directory that confirms a move. It contains the former owner, a space, and the new owner.
const MOVED: &str = "moved";

/// Applies the `raft_clone` block, unless the data already belongs to the cluster that the block names.
pub(super) async fn clone_if_ordered(
    env: &Env,
    config: &Config,
    here: Option<&str>,
) -> Result<(), Error> {
    let directory = &config.data_dir;
    let Some(order) = config.raft_clone.as_ref().filter(|order| {
        here == Some(&order.owner) && data_dir::cluster(directory) != Some(order.cluster_id)
    }) else {
        return Ok(());
    };
    let role = if order.node_name == config.node_name {
        Role::Voter(order.cluster_id)
    } else {
        Role::EmptyServer(order.cluster_id)
    };
    let cloned = replace_identity(env, directory, role).await;
    cloned.map_err(failed("clone", directory))?;
    tracing::warn!(target: "agent", "this server now belongs to the cloned cluster {}, as requested by the raft_clone setting", order.cluster_id);
    Ok(())
}

/// Records that the data belongs to `here`. `config_paths` are searched for the confirmation of a move.
///
/// # Errors
/// The data belongs to another ConsulCluster, or a file operation failed.
pub(super) async fn bind(
    env: &Env,
    directory: &Path,
    here: &str,
    config_paths: &[PathBuf],
) -> Result<(), Error> {
    let path = directory.join(OWNER);
    if path.exists() {
        let text = agent_env::bounded_file::read_to_string(&path);
        let text = text.map_err(failed("read", &path))?;
        let owner = text.trim();
        if owner == here {
            return Ok(());
        }
        let confirms = |path: &PathBuf| {
            let text = agent_env::bounded_file::read_to_string(path.join(MOVED));
            text.is_ok_and(|text| text.split_whitespace().eq([owner, here]))
        };
        if config_paths.iter().any(confirms) {
            tracing::warn!(target: "agent", "the data of ConsulCluster {owner} now belongs to {here}, because the move was confirmed");
        } else if data_dir::has_raft(directory) {
            let owner = owner.to_owned();
            let here = here.to_owned();
            return Err(Error::ForeignVolume { owner, here });
        } else {
            // The Raft data was moved aside, but the volume still lists the other cluster's gossip members, so reset its
            // identity.
            let replaced = replace_identity(env, directory, Role::Unbound).await;
            replaced.map_err(failed("reset", directory))?;
        }
    }
    // A full volume must not keep a server from starting. The next start tries again.
    if let Err(error) = write_atomic(&*env.disk, &path, format!("{here}\n").as_bytes()) {
        tracing::warn!(target: "agent", "cannot write {}: {error}", path.display());
    }
    Ok(())
}

async fn replace_identity(env: &Env, directory: &Path, role: Role) -> io::Result<()> {
    data_dir::clone::prepare(env, directory, role).await?;
    data_dir::clone::commit(env, directory)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn volume_of_another_cluster_is_refused_until_the_move_is_confirmed() {
        let data = tempfile::tempdir().unwrap();
        let config = tempfile::tempdir().unwrap();
        let env = Env::real();
        let paths = [config.path().to_owned()];
        let start = async |here: &str| bind(&env, data.path(), here, &paths).await;
        fs::create_dir(data.path().join("raft")).unwrap();
        start("prod/c").await.unwrap();
        start("prod/c").await.unwrap();
        fs::write(config.path().join(MOVED), "prod/c new/c").unwrap();
        for elsewhere in ["drill/c", "prod/d"] {
            let error = start(elsewhere).await.unwrap_err().to_string();
            assert!(error.contains("data of ConsulCluster prod/c,"), "{error}");
        }
        start("new/c").await.unwrap();
        assert!(start("prod/c").await.is_err());
    }

    #[tokio::test]
    async fn gossip_snapshot_is_deleted_when_a_volume_without_raft_data_changes_owner() {
        let env = Env::real();
        let data = tempfile::tempdir().unwrap();
        let members = data.path().join("serf/local.snapshot");
        fs::create_dir(data.path().join("serf")).unwrap();
        fs::write(&members, "").unwrap();
        bind(&env, data.path(), "prod/c", &[]).await.unwrap();
        assert!(members.exists());
        bind(&env, data.path(), "drill/c", &[]).await.unwrap();
        assert!(!members.exists());
        assert_eq!(fs::read(data.path().join(OWNER)).unwrap(), b"drill/c\n");
    }
}
