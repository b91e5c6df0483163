//! Damage to synced files, on stopped and on running servers (safety rule 26).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use agent_client::FileResult;
use agent_env::{Disk as _, Keep, MemoryDisk, Random as _};

use super::topology::name;
use super::{Broken, Swarm};

const RAFT: &str = "/data/raft";

/// Size of a zeroed block, and of the header of a log segment.
const BLOCK_BYTES: u64 = 512;

/// Offset of the high byte of the format version in segments and snapshots. Damage there looks like a newer release.
const VERSION_OFFSET: u64 = 9;

/// What the checker knows about damage.
#[derive(Default)]
pub(super) struct Damages {
    /// Servers that may have unrepaired damage.
    open: BTreeSet<u8>,
    /// The number of times that each server was damaged and not repaired in place. It limits how often the server may move its
    /// data aside.
    counts: BTreeMap<u8, usize>,
    /// Each server's start count at the time when it was damaged.
    processes: BTreeMap<u8, u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Harm {
    ChangedByte,
    ZeroedBlock,
    CutShort,
    Missing,
    Unreadable,
}

const HARMS: [Harm; 6] = [
    Harm::ChangedByte,
    Harm::ChangedByte,
    Harm::ZeroedBlock,
    Harm::CutShort,
    Harm::Missing,
    Harm::Unreadable,
];

impl Damages {
    pub(super) fn is_open(&self, host: u8) -> bool {
        self.open.contains(&host)
    }

    pub(super) fn has_happened(&self) -> bool {
        !self.counts.is_empty()
    }
}

impl Swarm {
    /// Stops a server by a crash or a power loss, unless it has stopped already, and damages a file.
    pub(super) fn damage_stopped(&mut self, host: u8) -> bool {
        if !self.can_be_damaged(host) || !self.has_other_intact_copy(host) {
            return false;
        }
        if self.random.below(2) == 0 {
            self.cluster.crash(host, Keep::Torn(&self.random));
        }
        self.kill(host);

        let may_look_torn = self.damage_file(host);
        self.cluster.distrust_disk(host);
        if may_look_torn {
            // The guarantees compare this with a rollback.
            self.expose_rollback(host, 0);
        }
        true
    }

    /// Damages a file of a running server. If the server has the last intact copy, it is verified immediately.
    pub(super) fn damage_running(&mut self, host: u8) {
        let is_last_copy = !self.has_other_intact_copy(host);
        let is_calm = self.faults.0.is_empty() && self.is_ready(host);
        if !self.can_be_damaged(host) || !self.is_running(host) || (is_last_copy && !is_calm) {
            return;
        }

        self.damage_file(host);
        if is_last_copy {
            self.verify(host);
        }
    }

    /// Runs `agent operator raft verify` through the host `via`.
    pub(super) fn verify(&mut self, via: u8) {
        let api = self.api(via);
        let was_calm = self.faults.0.is_empty();
        let Ok(comparison) = self.call(async move { api.raft_verify().await }) else {
            return;
        };

        for server in comparison.servers {
            let Some(host) = self.host_named(&server.node) else {
                continue;
            };
            let result = server.files;
            let detail = &server.files_detail;
            self.note(format!("the files of n{host}: {result:?} {detail}"));

            match result {
                FileResult::Repaired if !self.damages.has_happened() => {
                    self.fail(Broken::FalseProblem, format!("n{host}: {detail}"));
                }
                FileResult::Damaged if was_calm => {
                    self.fail(Broken::NotBack, format!("n{host} stays damaged: {detail}"));
                }
                // A later start must find no damage.
                FileResult::Intact | FileResult::Repaired if self.damages.open.remove(&host) => {
                    *self.damages.counts.entry(host).or_insert(1) -= 1;
                }
                _ => {}
            }
        }
    }

    /// Updates the state of the damaged servers. Runs before every step.
    pub(super) fn watch_damage(&mut self) {
        for host in self.damages.open.clone() {
            if self.cluster.is_up(host) && self.cluster.starts(host) > self.damages.processes[&host]
            {
                // The server has restarted, so either it has repaired the damage or the damage was harmless.
                self.damages.open.remove(&host);
            } else if !self.cluster.has_process(host) && self.cluster.raft(host).is_some() {
                self.cluster.distrust_disk(host);
            }
        }
    }

    /// Checks that no server has moved undamaged data aside.
    pub(super) fn check_repairs(&self) {
        for host in self.topology.servers() {
            let names = self.cluster.disk(host).read_dir(Path::new("/data"));
            let names = names.unwrap_or_default().into_iter();
            let copies = names.filter(|name| name.to_string_lossy().contains("aside-damaged"));

            let allowed = self.damages.counts.get(&host).copied().unwrap_or(0);
            if copies.count() > allowed {
                let what = format!("{} has set intact data aside", name(host));
                self.fail(Broken::FalseProblem, what);
            }
        }
    }

    /// Whether a server other than `host` has the cluster's data and is undamaged.
    pub(super) fn has_other_intact_copy(&self, host: u8) -> bool {
        self.topology.servers().into_iter().any(|other| {
            let has_data = self
                .cluster
                .raft(other)
                .is_some_and(|raft| raft.committed > 0);
            other != host && has_data && !self.damages.is_open(other)
        })
    }

    fn can_be_damaged(&self, host: u8) -> bool {
        let has_data = self
            .cluster
            .raft(host)
            .is_some_and(|raft| raft.committed > 0);
        has_data && self.topology.servers().contains(&host) && !self.damages.is_open(host)
    }

    /// Damages a random file. Returns whether the damage could be mistaken for a torn write. Such damage is only done to stopped
    /// servers, because a running server could crash at any later time.
    fn damage_file(&mut self, host: u8) -> bool {
        let disk = self.cluster.disk(host);
        let files = data_files(&disk);
        let path = &files[self.random.below(files.len() as u64) as usize];
        let harm = HARMS[self.random.below(HARMS.len() as u64) as usize];

        let content = disk.read(path).expect("an intact file");
        let is_segment = path.extension().is_some_and(|extension| extension == "wal");
        let last_batch = is_segment.then(|| last_batch(&content));
        let end = match &last_batch {
            Some(batch) if self.cluster.has_process(host) => {
                batch.start / BLOCK_BYTES * BLOCK_BYTES
            }
            Some(batch) => batch.end,
            None => content.len() as u64,
        };
        // Most offsets are in the middle of a log, but its end is the harder case, so bias the choice towards the end.
        let from = if self.random.below(4) == 0 {
            end.saturating_sub(200)
        } else {
            0
        };
        let offset = match from + self.random.below(end - from) {
            VERSION_OFFSET => 0,
            offset => offset,
        };

        self.note(format!(
            "n{host}: {harm:?} in {} at {offset}",
            path.display()
        ));
        self.damages.open.insert(host);
        *self.damages.counts.entry(host).or_default() += 1;
        self.damages
            .processes
            .insert(host, self.cluster.starts(host));

        let changed = apply(&disk, path, &content, harm, offset);
        last_batch.is_some_and(|batch| changed.end > batch.start)
    }
}

/// The files that a server reads at startup. Segments are listed several times, because they hold most of the data.
fn data_files(disk: &MemoryDisk) -> Vec<PathBuf> {
    let with_extension = |directory: &str, extensions: &[&str]| -> Vec<PathBuf> {
        let directory = Path::new(RAFT).join(directory);
        let names = disk.read_dir(&directory).expect("a server's directory");
        let paths = names.into_iter().map(|name| directory.join(name));
        paths
            .filter(|path| {
                extensions
                    .iter()
                    .any(|wanted| path.extension() == Some(wanted.as_ref()))
            })
            .collect()
    };
    let segments = with_extension("wal", &["wal"]);
    let snapshots = with_extension("snapshots", &["snap"]);
    let small = with_extension("", &["json", "crc32c"]);
    let small = small
        .into_iter()
        .filter(|path| !path.ends_with("peers.json"));
    [&segments, &segments, &segments, &snapshots]
        .into_iter()
        .flatten()
        .cloned()
        .chain(small)
        .collect()
}

/// Damages the file at `offset`. Returns the range of bytes that were changed in place.
fn apply(disk: &MemoryDisk, path: &Path, content: &[u8], harm: Harm, offset: u64) -> Range<u64> {
    let file = disk.open(path).expect("an intact file");
    let mut changed = 0..0;
    let done = match harm {
        Harm::ChangedByte => {
            // Flip the lowest bit, so that a digit in JSON stays a digit.
            changed = offset..offset + 1;
            file.write_all_at(&[content[offset as usize] ^ 1], offset)
        }
        Harm::ZeroedBlock => {
            let start = offset / BLOCK_BYTES * BLOCK_BYTES;
            changed = start..(start + BLOCK_BYTES).min(content.len() as u64);
            file.write_all_at(&vec![0; (changed.end - start) as usize], start)
        }
        Harm::CutShort => file.set_len(offset),
        Harm::Missing => disk
            .remove_file(path)
            .and_then(|()| disk.sync_dir(path.parent().expect("a file in a directory"))),
        Harm::Unreadable => disk.make_unreadable(path, offset),
    };
    done.and_then(|()| file.sync_data())
        .expect("the simulated disk has power");
    changed
}

/// The bytes of the last batch of records in a segment.
fn last_batch(segment: &[u8]) -> Range<u64> {
    const RECORD_HEADER_BYTES: usize = 24;
    let mut start = BLOCK_BYTES as usize;
    let mut end = start;
    let mut batch = 0;
    while let Some(header) = segment.get(end..end + RECORD_HEADER_BYTES) {
        let body = u32::from_le_bytes(header[4..8].try_into().expect("4 bytes")) as usize;
        let number = u64::from_le_bytes(header[8..16].try_into().expect("8 bytes"));
        let next = end + (RECORD_HEADER_BYTES + body).next_multiple_of(8);
        if number == 0 || number < batch || next > segment.len() {
            break;
        }

        if number > batch {
            start = end;
            batch = number;
        }
        end = next;
    }
    start as u64..end as u64
}
