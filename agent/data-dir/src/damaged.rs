//! Replaces damaged Raft data with an empty directory that can only join the same cluster.
//!
//! The new directory is prepared first. A server that had no `raft/` after a crash could form a second cluster.

use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::RAFT;
use super::clone::rename;
use agent_env::Env;
use agent_raft::{clone::write_empty, identity, log};

/// Prefix of the name of damaged Raft data that a server has set aside by itself.
pub const ASIDE: &str = "raft.aside-damaged-";

/// The directory that is about to become `raft/`.
const REPLACEMENT: &str = "raft.new";

/// The directories with damaged data that was set aside earlier.
///
/// # Errors
/// The data directory cannot be listed.
pub fn copies(env: &Env, data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let names = env.disk.read_dir(data_dir)?.into_iter();
    let copies = names.filter(|name| name.to_string_lossy().starts_with(ASIDE));
    Ok(copies.map(|name| data_dir.join(name)).collect())
}

/// Sets `raft/` aside, and returns its new path.
///
/// # Errors
/// A file operation failed.
pub fn set_aside(env: &Env, data_dir: &Path, cluster: Uuid) -> io::Result<PathBuf> {
    let raft = data_dir.join(RAFT);
    // They hold no data, and the new log needs their space. A damaged directory may not be listable.
    let _ = log::remove_spares(env.disk.clone(), &raft);

    let replacement = data_dir.join(REPLACEMENT);
    clear(env, &replacement)?;
    write_empty(env, &replacement, cluster)?;
    env.disk.sync_dir(data_dir)?;

    let aside = data_dir.join(format!("{ASIDE}{}", env.clock.unix_ms()));
    rename(env, &raft, &aside)?;
    rename(env, &replacement, &raft)?;
    Ok(aside)
}

/// Completes a [`set_aside`] that a crash has interrupted after its first rename, or forgets one that had not got so far.
///
/// # Errors
/// A file operation failed.
pub fn finish(env: &Env, data_dir: &Path) -> io::Result<()> {
    let raft = data_dir.join(RAFT);
    let replacement = data_dir.join(REPLACEMENT);
    if !env.disk.exists(&raft) && identity::stored_cluster(env, &replacement).is_some() {
        return rename(env, &replacement, &raft);
    }
    clear(env, &replacement)
}

/// Removes the files of a replacement that was never used.
fn clear(env: &Env, replacement: &Path) -> io::Result<()> {
    if !env.disk.exists(replacement) {
        return Ok(());
    }

    for name in env.disk.read_dir(replacement)? {
        env.disk.remove_file(&replacement.join(name))?;
    }
    env.disk.sync_dir(replacement)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_env::{Disk as _, Keep, MemoryDisk, create_dir_durably, write_atomic};

    use super::*;

    #[test]
    fn a_power_loss_at_any_step_keeps_the_data_and_the_cluster() {
        let (data_dir, cluster) = (Path::new("/data"), Uuid::from_u128(7));
        for operations in 0.. {
            let disk = MemoryDisk::new();
            let env = Env {
                disk: Arc::new(disk.clone()),
                ..Env::real()
            };
            let raft = data_dir.join(RAFT);
            create_dir_durably(&disk, &raft).unwrap();
            write_atomic(&disk, &raft.join("old"), b"damaged").unwrap();

            disk.cut_power_after(operations);
            let is_complete = set_aside(&env, data_dir, cluster).is_ok();
            disk.crash(Keep::Nothing);
            finish(&env, data_dir).unwrap();

            let old = match &copies(&env, data_dir).unwrap()[..] {
                [] if !is_complete => raft,
                [copy] => {
                    assert_eq!(identity::verified_cluster(&env, &raft), Some(cluster));
                    copy.clone()
                }
                copies => panic!("{copies:?} after {operations} operations"),
            };
            assert_eq!(disk.read(&old.join("old")).unwrap(), b"damaged");
            if is_complete {
                return;
            }
        }
    }
}
