//! Raft snapshots in a server's data directory, for the commands that read snapshots.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use agent_client::archive::{self, About};
use agent_raft::snapshot::{MAGIC, SnapshotFile};

/// Whether a file is a Raft snapshot. Does not read from a pipe, which would consume its data.
pub fn is_raft_snapshot(path: &Path) -> bool {
    let mut magic = [0; MAGIC.len()];
    path.is_file()
        && File::open(path)
            .and_then(|mut file| file.read_exact(&mut magic))
            .is_ok()
        && magic == MAGIC
}

/// Converts a Raft snapshot to the format that `snapshot save` writes.
///
/// # Errors
/// The file cannot be read, or is damaged.
pub fn to_archive(path: &Path) -> io::Result<Bytes> {
    let file = SnapshotFile::new(path.to_owned(), Arc::new(File::open(path)?))?;
    let state = file.read().map(|section| section.map(Bytes::from));
    let state: Vec<Bytes> = state.collect::<Result<_, _>>()?;
    let (term, index) = (file.meta().last_log_id).map_or((0, 0), |id| (id.term, id.index));
    let size = state.iter().map(|chunk| chunk.len() as u64).sum();
    let about = About::new(term, index, 0, size);
    Ok(archive::write(&about, state).concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_raft::snapshot::{Meta, SnapshotStore};
    use agent_state::Store;

    #[test]
    fn raft_snapshot_from_a_data_directory_can_be_decoded() {
        let directory = tempfile::tempdir().unwrap();
        let snapshots = SnapshotStore::open(Arc::new(agent_env::RealDisk), directory.path());
        let store = Store::default();
        let file = snapshots
            .unwrap()
            .save(&Meta::default(), store.encode().chunks(3))
            .unwrap();

        assert!(is_raft_snapshot(file.path()));
        let (_, state) = archive::read(&to_archive(file.path()).unwrap()).unwrap();
        assert_eq!(Store::decode(&state).unwrap(), store);
    }
}
