//! Rebuilds a damaged identity from the log.
//!
//! The Raft configuration lists a Raft ID for this node, but that ID may belong to an earlier data directory of the node, whose
//! votes this directory lacks (safety rule 7). So the ID counts only if a second file confirms it.

use std::path::Path;

use uuid::Uuid;

use super::{CHECKSUM, Content, Error, FILE, VERSION, checksum, disk, encode, parse};
use crate::RaftId;
use agent_env::{Env, write_atomic};

/// What the snapshot and the log say about the identity.
pub(crate) struct Evidence {
    /// The cluster ID in the state.
    pub(crate) cluster: Uuid,
    /// The Raft ID that the latest configuration lists for this node.
    pub(crate) listed_id: RaftId,
    /// The server that the stored vote is for.
    pub(crate) voted_for: Option<RaftId>,
}

impl Evidence {
    /// Returns the identity if the remains of its two files, or the vote, confirm it.
    fn confirmed(&self, file: &[u8], stored_checksum: &[u8]) -> Option<Content> {
        let content = Content {
            version: VERSION,
            raft_id: self.listed_id.to_string(),
            cluster_id: Some(self.cluster),
            promised_to: None,
        };
        let is_confirmed = stored_checksum.trim_ascii() == checksum(&content).as_bytes()
            || parse(file).is_ok_and(|stored| stored == content)
            // A node does not run with two directories at once, so it cannot have voted for an earlier Raft ID of its own.
            || self.voted_for == Some(self.listed_id);
        is_confirmed.then_some(content)
    }
}

/// Writes the identity in `directory` again, if the evidence is confirmed. Returns whether it was.
pub(crate) fn rebuild(env: &Env, directory: &Path, evidence: &Evidence) -> Result<bool, Error> {
    let path = directory.join(FILE);
    let checksum_path = path.with_extension(CHECKSUM);
    let remains = |path| env.disk.read(path).unwrap_or_default();
    let Some(content) = evidence.confirmed(&remains(&path), &remains(&checksum_path)) else {
        return Ok(false);
    };

    // Unlike `save`, never remove the checksum: after a crash, a damaged identity would pass as intact.
    let write = |path, bytes| write_atomic(&*env.disk, path, bytes).map_err(disk("write", path));
    let identity = encode(&content);
    let checksum = format!("{}\n", checksum(&content));
    write(&path, &identity)?;
    write(&checksum_path, checksum.as_bytes())?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_raft_id_counts_only_if_the_identity_its_checksum_or_the_vote_confirms_it() {
        let cluster = Uuid::from_u128(1);
        let evidence = |voted_for| Evidence {
            cluster,
            listed_id: 7,
            voted_for: Some(voted_for),
        };
        for (own_id, is_listed) in [(7, true), (8, false)] {
            let own = Content {
                version: VERSION,
                raft_id: own_id.to_string(),
                cluster_id: Some(cluster),
                promised_to: None,
            };
            let expected = is_listed.then(|| own.clone());
            assert_eq!(evidence(9).confirmed(&encode(&own), b"0"), expected);
            let sum = checksum(&own);
            assert_eq!(evidence(9).confirmed(b"{", sum.as_bytes()), expected);
            assert_eq!(evidence(own_id).confirmed(b"", b""), expected);
            assert_eq!(evidence(9).confirmed(b"", b""), None);
        }
    }
}
