//! An in-memory disk, for `-dev` and for simulated power losses.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Component, Path};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use self::content::Content;
use super::{Disk, File, Random};

mod content;

/// An in-memory disk that tracks which data is durable.
///
/// Clones share the same disk. Tests inject faults with [`MemoryDisk::crash`], [`MemoryDisk::cut_power_after`],
/// [`MemoryDisk::fail_next_sync`], [`MemoryDisk::set_capacity`], [`MemoryDisk::corrupt`], [`MemoryDisk::copy`],
/// [`MemoryDisk::make_unreadable`], [`MemoryDisk::set_out_of_descriptors`], [`MemoryDisk::set_sync_latency`] and
/// [`MemoryDisk::set_sync_suspended`]. Runs of zeros take no memory.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    inner: Arc<Mutex<Inner>>,
}

/// Which unsynced writes and names survive a crash.
#[derive(Clone, Copy)]
pub enum Keep<'a> {
    /// Nothing unsynced survives, as in a power loss.
    Nothing,
    /// Everything survives, as when the process is killed but the machine keeps running. The writes are still not durable, and
    /// the next crash may lose them.
    Everything,
    /// A random part survives, as in a power loss during a write. In each file, random 512-byte sectors survive. In each
    /// directory, a random prefix of the pending changes survives.
    Torn(&'a dyn Random),
}

#[derive(Default)]
struct Inner {
    root: Arc<Mutex<Folder>>,
    /// Increased by each crash, so that files opened before it cannot be used after it.
    generation: u64,
    operations: u64,
    /// Number of operations after which the power fails.
    power_fails_after: Option<u64>,
    fail_next_sync: Option<io::ErrorKind>,
    capacity: Option<u64>,
    is_copy_on_write: bool,
    sync_latency: Duration,
    sync_suspended: bool,
    out_of_descriptors: bool,
}

#[derive(Default)]
struct Folder {
    live: BTreeMap<OsString, Node>,
    durable: BTreeMap<OsString, Node>,
    pending: Vec<Change>,
}

#[derive(Clone)]
enum Node {
    File(Arc<Mutex<Content>>),
    Folder(Arc<Mutex<Folder>>),
}

#[derive(Clone)]
enum Change {
    Set(OsString, Node),
    Remove(OsString),
    /// A rename. It is recorded as a single change, because it is atomic.
    Rename(OsString, OsString, Node),
}

/// Whether the power fails during an operation.
#[derive(PartialEq)]
enum Power {
    On,
    /// The power fails during this operation. It changes the unsynced content and returns an error. A torn crash may keep parts
    /// of that change.
    Fails,
}

impl Power {
    fn outcome(self) -> io::Result<()> {
        match self {
            Self::On => Ok(()),
            Self::Fails => Err(no_power()),
        }
    }
}

impl Inner {
    /// Counts an operation that is about to start.
    fn begin(&mut self) -> io::Result<Power> {
        self.operations += 1;
        match self.power_fails_after {
            Some(last) if self.operations > last + 1 => Err(no_power()),
            Some(last) if self.operations == last + 1 => Ok(Power::Fails),
            _ => Ok(Power::On),
        }
    }

    /// Returns the parent directory and the last component of `path`.
    fn parent<'a>(&self, path: &'a Path) -> io::Result<(Arc<Mutex<Folder>>, &'a OsStr)> {
        let mut parts = names(path)?;
        let last = parts.pop().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((self.walk(&parts)?, last))
    }

    fn folder(&self, path: &Path) -> io::Result<Arc<Mutex<Folder>>> {
        self.walk(&names(path)?)
    }

    fn walk(&self, parts: &[&OsStr]) -> io::Result<Arc<Mutex<Folder>>> {
        let mut folder = self.root.clone();
        for part in parts {
            let next = match folder.lock().live.get(*part) {
                Some(Node::Folder(next)) => next.clone(),
                Some(Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => return Err(io::ErrorKind::NotFound.into()),
            };
            folder = next;
        }
        Ok(folder)
    }

    fn node(&self, path: &Path) -> io::Result<Node> {
        let (folder, name) = self.parent(path)?;
        let node = folder.lock().live.get(name).cloned();
        node.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Fails if no file or directory can be opened.
    fn check_descriptors(&self) -> io::Result<()> {
        if self.out_of_descriptors {
            Err(io::Error::from_raw_os_error(EMFILE))
        } else {
            Ok(())
        }
    }

    /// Fails if a copy-on-write disk has no space for a new version of `bytes` bytes.
    fn check_space_for_copy(&self, bytes: u64) -> io::Result<()> {
        self.check_space(if self.is_copy_on_write { bytes } else { 0 })
    }

    /// Fails if the files cannot grow by `bytes`.
    fn check_space(&self, bytes: u64) -> io::Result<()> {
        match self.capacity {
            Some(capacity) if bytes > 0 && self.root.lock().bytes() + bytes > capacity => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }
}

impl Folder {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.live);
        self.pending.push(change);
    }

    fn bytes(&self) -> u64 {
        self.live
            .values()
            .map(|node| match node {
                Node::File(content) => content.lock().len(),
                Node::Folder(folder) => folder.lock().bytes(),
            })
            .sum()
    }

    /// Returns a durable copy of the visible state, including unsynced changes.
    fn copy(&self) -> Self {
        let copy = |node: &Node| match node {
            Node::File(content) => Node::File(Arc::new(Mutex::new(content.lock().copy()))),
            Node::Folder(folder) => Node::Folder(Arc::new(Mutex::new(folder.lock().copy()))),
        };
        let names = self.live.iter();
        let live: BTreeMap<_, _> = names
            .map(|(name, node)| (name.clone(), copy(node)))
            .collect();
        Self {
            durable: live.clone(),
            live,
            pending: Vec::new(),
        }
    }

    fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    fn crash(&mut self, keep: Keep<'_>) {
        let kept = match keep {
            Keep::Everything => return,
            Keep::Nothing => 0,
            Keep::Torn(random) => {
                usize::try_from(random.below(self.pending.len() as u64 + 1)).unwrap_or(0)
            }
        };
        self.pending.truncate(kept);
        self.sync();
        self.live = self.durable.clone();
        for node in self.live.values() {
            match node {
                Node::File(content) => content.lock().crash(keep),
                Node::Folder(folder) => folder.lock().crash(keep),
            }
        }
    }
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<OsString, Node>) {
        match self {
            Self::Set(name, node) => {
                names.insert(name.clone(), node.clone());
            }
            Self::Remove(name) => {
                names.remove(name);
            }
            Self::Rename(from, to, node) => {
                names.remove(from);
                names.insert(to.clone(), node.clone());
            }
        }
    }
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Discards unsynced data, except for the data that `keep` selects, and restores the power.
    ///
    /// Files that were opened before the crash return errors from now on, so a writer that is still running cannot change
    /// anything.
    pub fn crash(&self, keep: Keep<'_>) {
        let mut inner = self.inner.lock();
        inner.generation += 1;
        inner.power_fails_after = None;
        let root = inner.root.clone();
        root.lock().crash(keep);
    }

    /// Returns a new disk with the currently visible content of this disk, like a volume snapshot. The whole copy is durable, and
    /// injected faults are not copied.
    pub fn copy(&self) -> Self {
        let root = self.inner.lock().root.lock().copy();
        let inner = Inner {
            root: Arc::new(Mutex::new(root)),
            ..Inner::default()
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
        }
    }

    /// While set, every operation that needs a new file descriptor fails with `EMFILE`. Open files keep working.
    pub fn set_out_of_descriptors(&self, exhausted: bool) {
        self.inner.lock().out_of_descriptors = exhausted;
    }

    /// Number of mutating operations (writes, syncs, directory changes) so far.
    pub fn operations(&self) -> u64 {
        self.inner.lock().operations
    }

    /// Lets `operations` more operations succeed. The next one is interrupted half-way, all later ones fail, until
    /// [`MemoryDisk::crash`].
    pub fn cut_power_after(&self, operations: u64) {
        let mut inner = self.inner.lock();
        inner.power_fails_after = Some(inner.operations + operations);
    }

    /// Makes the next [`File::sync_data`] fail with an input/output error.
    ///
    /// As on Linux, the data counts as clean afterwards, so no later sync writes it either. It stays readable, also for the next
    /// process, until [`File::evict_cache`] or a power loss.
    pub fn fail_next_sync(&self) {
        self.fail_next_sync_with(io::ErrorKind::Other);
    }

    /// As [`MemoryDisk::fail_next_sync`], with another kind of error.
    pub fn fail_next_sync_with(&self, kind: io::ErrorKind) {
        self.inner.lock().fail_next_sync = Some(kind);
    }

    /// Limits the sum of all file lengths; `None` for no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.inner.lock().capacity = bytes;
    }

    /// Makes overwriting need free space too, as on btrfs and ZFS.
    pub fn set_copy_on_write(&self) {
        self.inner.lock().is_copy_on_write = true;
    }

    /// Sum of all file lengths.
    pub fn bytes(&self) -> u64 {
        self.inner.lock().root.lock().bytes()
    }

    /// Sets the simulated duration of a sync, see [`Disk::sync_latency`].
    pub fn set_sync_latency(&self, latency: Duration) {
        self.inner.lock().sync_latency = latency;
    }

    /// Stalls the disk, or ends the stall, see [`Disk::is_sync_suspended`].
    pub fn set_sync_suspended(&self, suspended: bool) {
        self.inner.lock().sync_suspended = suspended;
    }

    /// Flips all bits of one byte, on the medium and in memory.
    ///
    /// # Errors
    /// The file does not exist or is shorter than `offset`.
    pub fn corrupt(&self, path: &Path, offset: u64) -> io::Result<()> {
        match self.inner.lock().node(path)? {
            Node::File(content) => content.lock().corrupt(offset),
            Node::Folder(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    /// Makes every read of the byte at `offset` fail with an input/output error, until that byte is written again.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn make_unreadable(&self, path: &Path, offset: u64) -> io::Result<()> {
        let Node::File(content) = self.inner.lock().node(path)? else {
            return Err(io::ErrorKind::IsADirectory.into());
        };
        content.lock().unreadable = Some(offset);
        Ok(())
    }

    fn file(&self, content: Arc<Mutex<Content>>, generation: u64) -> Arc<dyn File> {
        Arc::new(MemoryFile {
            disk: self.clone(),
            content,
            generation,
        })
    }
}

impl Disk for MemoryDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let power = inner.begin()?;
        let mut folder = inner.root.clone();
        for name in names(path)? {
            let existing = folder.lock().live.get(name).cloned();
            let next = match existing {
                Some(Node::Folder(next)) => next,
                Some(Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => {
                    let next = Arc::<Mutex<Folder>>::default();
                    let node = Node::Folder(next.clone());
                    folder.lock().change(Change::Set(name.to_owned(), node));
                    next
                }
            };
            folder = next;
        }
        power.outcome()
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        let inner = self.inner.lock();
        inner.check_descriptors()?;
        let folder = inner.folder(path)?;
        let names = folder.lock().live.keys().cloned().collect();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> bool {
        let inner = self.inner.lock();
        inner.folder(path).is_ok() || inner.node(path).is_ok()
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let inner = self.inner.lock();
        inner.check_descriptors()?;
        match inner.node(path)? {
            Node::File(content) => Ok(self.file(content, inner.generation)),
            Node::Folder(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let mut inner = self.inner.lock();
        inner.check_descriptors()?;
        let power = inner.begin()?;
        let (folder, name) = inner.parent(path)?;
        let existing = folder.lock().live.get(name).cloned();
        let content = match existing {
            Some(Node::File(content)) => {
                content.lock().set_len(0);
                content
            }
            Some(Node::Folder(_)) => return Err(io::ErrorKind::IsADirectory.into()),
            None => {
                let content = Arc::<Mutex<Content>>::default();
                let node = Node::File(content.clone());
                folder.lock().change(Change::Set(name.to_owned(), node));
                content
            }
        };
        power.outcome()?;
        Ok(self.file(content, inner.generation))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let power = inner.begin()?;
        let node = inner.node(from)?;
        let (old, old_name) = inner.parent(from)?;
        let (new, new_name) = inner.parent(to)?;
        if Arc::ptr_eq(&old, &new) {
            let change = Change::Rename(old_name.to_owned(), new_name.to_owned(), node);
            old.lock().change(change);
        } else {
            new.lock().change(Change::Set(new_name.to_owned(), node));
            old.lock().change(Change::Remove(old_name.to_owned()));
        }
        power.outcome()
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let power = inner.begin()?;
        match inner.node(path)? {
            Node::File(_) => {
                let (folder, name) = inner.parent(path)?;
                folder.lock().change(Change::Remove(name.to_owned()));
                power.outcome()
            }
            Node::Folder(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.check_descriptors()?;
        let power = inner.begin()?;
        let folder = inner.folder(path)?;
        if power == Power::On {
            folder.lock().sync();
        }
        power.outcome()
    }

    fn wants_threads(&self) -> bool {
        false
    }

    fn sync_latency(&self) -> Duration {
        self.inner.lock().sync_latency
    }

    fn is_sync_suspended(&self) -> bool {
        self.inner.lock().sync_suspended
    }
}

struct MemoryFile {
    disk: MemoryDisk,
    content: Arc<Mutex<Content>>,
    generation: u64,
}

impl MemoryFile {
    fn content(&self) -> io::Result<MutexGuard<'_, Content>> {
        if self.disk.inner.lock().generation == self.generation {
            Ok(self.content.lock())
        } else {
            Err(no_power())
        }
    }

    fn begin(&self) -> io::Result<(MutexGuard<'_, Inner>, MutexGuard<'_, Content>, Power)> {
        let mut inner = self.disk.inner.lock();
        if inner.generation != self.generation {
            return Err(no_power());
        }
        let power = inner.begin()?;
        Ok((inner, self.content.lock(), power))
    }

    /// Fails if the disk has no space for a length of `len`.
    fn check_space(&self, len: u64) -> io::Result<()> {
        let grown = len.saturating_sub(self.content()?.len());
        self.disk.inner.lock().check_space(grown)
    }
}

impl File for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let content = self.content()?;
        let read = content.read(buffer, offset);
        if content.has_unreadable_byte(offset, read) {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        Ok(read)
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.check_space(offset + data.len() as u64)?;
        self.disk
            .inner
            .lock()
            .check_space_for_copy(data.len() as u64)?;
        let (_inner, mut content, power) = self.begin()?;
        content.write(data, offset);
        power.outcome()
    }

    fn sync_data(&self) -> io::Result<()> {
        let (mut inner, mut content, power) = self.begin()?;
        if let Some(kind) = inner.fail_next_sync.take() {
            content.fail_sync();
            return Err(match kind {
                io::ErrorKind::Other => io::Error::from_raw_os_error(EIO),
                kind => kind.into(),
            });
        }
        if power == Power::On {
            content.sync();
        }
        power.outcome()
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        if len > self.len()? {
            self.set_len(len)?;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_space(len)?;
        let (_inner, mut content, power) = self.begin()?;
        content.set_len(len);
        power.outcome()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.content()?.len())
    }

    fn evict_cache(&self) {
        if let Ok(mut content) = self.content() {
            content.evict();
        }
    }
}

/// Linux's error number for "Input/output error".
const EIO: i32 = 5;

/// Linux's error number for "Too many open files".
const EMFILE: i32 = 24;

fn no_power() -> io::Error {
    io::Error::other("simulated power loss")
}

fn names(path: &Path) -> io::Result<Vec<&OsStr>> {
    path.components()
        .filter_map(|part| match part {
            Component::Normal(name) => Some(Ok(name)),
            Component::RootDir | Component::CurDir => None,
            Component::ParentDir | Component::Prefix(_) => {
                Some(Err(io::ErrorKind::InvalidInput.into()))
            }
        })
        .collect()
}

#[cfg(test)]
mod tests;
