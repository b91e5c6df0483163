//! Reads the current term from the Raft data of a Consul server, and notices changes of its log.
//!
//! Both of Consul's log stores keep the term in a BoltDB file, in a bucket so small that it is stored in the root page.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::{Error, failed};
use agent_data_dir::RAFT;
use agent_env::FileLock;

/// The BoltDB file of Consul's `boltdb` log store, which also contains the log. Consul uses this store if the file exists.
pub(super) const BOLT_DB: &str = "raft.db";
/// The BoltDB file of Consul's `wal` log store. The log's segments are in the same directory.
const WAL_META: &str = "wal/wal-meta.db";

const TERM_KEY: &[u8] = b"CurrentTerm";

const MAGIC: u32 = 0xED0C_DAED;
/// Offsets in a meta page.
const MAGIC_AT: usize = 16;
const PAGE_SIZE_AT: usize = 24;
const ROOT_AT: usize = 32;
const TRANSACTION_AT: usize = 64;
const META_BYTES: usize = 80;
/// Maximum accepted page size of a BoltDB file. The actual size varies, because BoltDB uses the operating system's page size.
const PAGE_BYTES_MAX: u32 = 1 << 20;

/// The Raft data of a Consul server.
pub struct ConsulRaft {
    database: PathBuf,
}

/// A BoltDB meta page. The first two pages of the file are meta pages, and transactions write them alternately.
struct Meta {
    page_bytes: u32,
    root_page: u64,
    transaction: u64,
}

impl ConsulRaft {
    /// Finds Consul's Raft data in a data directory, if there is any.
    pub fn find(directory: &Path) -> Option<Self> {
        let paths = [BOLT_DB, WAL_META].map(|name| directory.join(RAFT).join(name));
        let database = paths.into_iter().find(|path| path.is_file())?;
        Some(Self { database })
    }

    /// Takes the lock that a running Consul holds.
    pub(super) fn lock(&self) -> Result<FileLock, Error> {
        let file = File::open(&self.database).map_err(failed("read", &self.database))?;
        FileLock::try_new(file).map_err(|error| match error {
            fs::TryLockError::WouldBlock => Error::Running(self.database.display().to_string()),
            fs::TryLockError::Error(error) => failed("lock", &self.database)(error),
        })
    }

    /// The highest term that the server has seen.
    pub fn term(&self) -> Result<u64, Error> {
        let read = || {
            let (file, meta) = self.open()?;
            let mut page = vec![0; meta.page_bytes as usize];
            file.read_exact_at(
                &mut page,
                meta.root_page.saturating_mul(meta.page_bytes.into()),
            )?;
            let mut pairs = page.windows(TERM_KEY.len() + size_of::<u64>());
            let value = pairs.find_map(|pair| pair.strip_prefix(TERM_KEY));
            let value = bytes_at(value.ok_or_else(|| io::Error::other("it has no term"))?, 0);
            Ok(if self.is_wal() {
                u64::from_le_bytes(value)
            } else {
                u64::from_be_bytes(value)
            })
        };
        read().map_err(failed("read", &self.database))
    }

    /// A fingerprint of Consul's log: a number that changes whenever an entry is appended.
    pub fn fingerprint(&self) -> Result<u64, Error> {
        let read = || {
            let mut segments = Vec::new();
            if self.is_wal()
                && let Some(wal) = self.database.parent()
            {
                for entry in fs::read_dir(wal)? {
                    segments.push(entry?.path());
                }
            }
            segments.retain(|path| path.extension().is_some_and(|end| end == "wal"));
            let tail = segments.into_iter().max().map(fs::read).transpose()?;
            let checksum = crc32c::crc32c(&tail.unwrap_or_default());
            Ok(self.open()?.1.transaction ^ (u64::from(checksum) << 32))
        };
        read().map_err(failed("read", &self.database))
    }

    fn is_wal(&self) -> bool {
        self.database.ends_with(WAL_META)
    }

    /// The file, and the meta page of its last transaction.
    fn open(&self) -> io::Result<(File, Meta)> {
        let file = File::open(&self.database)?;
        let first = Meta::read(&file, 0)?;
        let second = Meta::read(&file, first.page_bytes.into())?;
        Ok((
            file,
            std::cmp::max_by_key(first, second, |meta| meta.transaction),
        ))
    }
}

impl Meta {
    fn read(file: &File, offset: u64) -> io::Result<Self> {
        let mut page = [0; META_BYTES];
        file.read_exact_at(&mut page, offset)?;
        let page_bytes = u32::from_ne_bytes(bytes_at(&page, PAGE_SIZE_AT));
        if u32::from_ne_bytes(bytes_at(&page, MAGIC_AT)) != MAGIC || page_bytes > PAGE_BYTES_MAX {
            return Err(io::Error::other("it is not a BoltDB file"));
        }
        Ok(Self {
            page_bytes,
            root_page: u64::from_ne_bytes(bytes_at(&page, ROOT_AT)),
            transaction: u64::from_ne_bytes(bytes_at(&page, TRANSACTION_AT)),
        })
    }
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    std::array::from_fn(|at| bytes[offset + at])
}

/// A `raft.db` whose last transaction has set the term to `term`. The previous transaction had term 1.
#[cfg(test)]
pub(super) fn sample(term: u64, transaction: u64) -> Vec<u8> {
    const PAGE: usize = 256;
    let mut file = vec![0; 4 * PAGE];
    for (transaction, term) in [(transaction - 1, 1), (transaction, term)] {
        let meta = (transaction % 2) as usize;
        let mut put = |at: usize, bytes: &[u8]| {
            file[meta * PAGE + at..][..bytes.len()].copy_from_slice(bytes);
        };
        put(MAGIC_AT, &MAGIC.to_ne_bytes());
        put(PAGE_SIZE_AT, &(PAGE as u32).to_ne_bytes());
        put(ROOT_AT, &(meta as u64 + 2).to_ne_bytes());
        put(TRANSACTION_AT, &transaction.to_ne_bytes());
        put(2 * PAGE + 99, &[TERM_KEY, &term.to_be_bytes()].concat());
    }
    file
}
