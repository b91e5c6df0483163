//! Replaces damaged Raft data with an empty directory that can only join the same cluster.
//!
//! The new directory is prepared before the damaged one is moved. Otherwise a crash could leave the server without `raft/`, and
//! it could then form a second cluster.

use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::RAFT;
use super::clone::rename;
use agent_env::Env;
use agent_raft::{clone::write_empty, identity, log};

/// Suffix that is appended to the name of a damaged Raft directory when it is set aside.
const ASIDE: &str = ".aside-damaged-";

/// Suffix of the directory that is about to replace the Raft directory.
const REPLACEMENT: &str = ".healing-tmp";

/// The directories with damaged data that was set aside earlier.
///
/// # Errors
/// The directory that contains the Raft data cannot be listed.
pub fn copies(env: &Env, data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let raft = location(env, data_dir);
    let parent = raft.parent().unwrap_or(data_dir);
    let prefix = beside(&raft, ASIDE).into_os_string();

    let names = env.disk.read_dir(parent)?.into_iter();
    let is_copy = |path: &PathBuf| {
        let path = path.as_os_str().as_encoded_bytes();
        path.starts_with(prefix.as_encoded_bytes())
    };
    Ok(names
        .map(|name| parent.join(name))
        .filter(is_copy)
        .collect())
}

/// Sets `raft/` aside, and returns its new path.
///
/// # Errors
/// A file operation failed.
pub fn set_aside(env: &Env, data_dir: &Path, cluster: Uuid) -> io::Result<PathBuf> {
    let raft = location(env, data_dir);
    // Remove the spare files: they hold no data, and the new log needs their space. Ignore errors, because a damaged directory
    // may not be listable.
    let _ = log::remove_spares(env.disk.clone(), &raft);

    let replacement = beside(&raft, REPLACEMENT);
    clear(env, &replacement)?;
    write_empty(env, &replacement, cluster)?;
    env.disk.sync_dir(raft.parent().unwrap_or(data_dir))?;

    let aside = beside(&raft, &format!("{ASIDE}{}", env.clock.unix_ms()));
    rename(env, &raft, &aside)?;
    rename(env, &replacement, &raft)?;
    Ok(aside)
}

/// Completes a [`set_aside`] that a crash interrupted after its first rename, or cleans up after one that crashed earlier.
///
/// # Errors
/// A file operation failed.
pub fn finish(env: &Env, data_dir: &Path) -> io::Result<()> {
    let raft = location(env, data_dir);
    let replacement = beside(&raft, REPLACEMENT);
    if !env.disk.exists(&raft) && identity::stored_cluster(env, &replacement).is_some() {
        return rename(env, &replacement, &raft);
    }
    clear(env, &replacement)
}

/// The real path of the Raft directory. `raft/` may be a symbolic link to another disk, and must remain one.
fn location(env: &Env, data_dir: &Path) -> PathBuf {
    let raft = data_dir.join(RAFT);
    let target = env.disk.read_link(&raft);
    target.map_or(raft, |target| data_dir.join(target))
}

fn beside(directory: &Path, suffix: &str) -> PathBuf {
    let mut name = directory.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    directory.with_file_name(name)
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
    fn power_loss_at_any_step_loses_neither_the_damaged_data_nor_the_cluster_id() {
        let data_dir = Path::new("/data");
        let cluster = Uuid::from_u128(7);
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
