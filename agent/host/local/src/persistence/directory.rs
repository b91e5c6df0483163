//! A directory with one JSON file for each ID.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Error;
use agent_env::{Disk, File, Shortage, text_file};

/// Name of the results directory, which is inside the checks directory.
pub(super) const RESULTS: &str = "state";

/// Longest file name in bytes. File systems allow 255, and `.tmp` is appended.
const NAME_MAX: usize = 200;

/// Why a file is ignored as damaged.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    NotText(#[from] text_file::NotText),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("format version {found}, but this binary supports up to {supported}")]
    UnsupportedVersion { found: u32, supported: u32 },
    #[error("the file for the ID {id:?} must be named {}", expected.display())]
    WrongName { id: String, expected: PathBuf },
    #[error(transparent)]
    Content(#[from] Error),
}

/// A directory whose files each contain a `T`.
pub(super) struct Directory<T> {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The content of the files by ID; `None` if it is unknown after a failure.
    pub(super) files: BTreeMap<String, Option<T>>,
    /// The files that could not be loaded.
    damaged: BTreeSet<PathBuf>,
}

/// Files to write and to delete, by ID.
pub(super) struct Changes<T> {
    pub(super) writes: Vec<(String, T)>,
    pub(super) deletes: Vec<String>,
}

impl<T> Default for Changes<T> {
    fn default() -> Self {
        Self {
            writes: Vec::new(),
            deletes: Vec::new(),
        }
    }
}

impl<T: Clone + Eq> Changes<T> {
    /// Adds a write or a delete if `file`, an entry of [`Directory::files`], differs from the `wanted` content.
    pub(super) fn compare(&mut self, id: &str, wanted: Option<&T>, file: Option<&Option<T>>) {
        match (wanted, file) {
            (None, None) => {}
            (Some(wanted), Some(Some(content))) if wanted == content => {}
            (Some(wanted), _) => self.writes.push((id.to_owned(), wanted.clone())),
            (None, Some(_)) => self.deletes.push(id.to_owned()),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.deletes.is_empty()
    }
}

impl<T: Clone> Directory<T> {
    pub(super) fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self {
            disk,
            path,
            files: BTreeMap::new(),
            damaged: BTreeSet::new(),
        }
    }

    /// Reads all files. `convert` returns the ID and the content of a file, or the reason why it is damaged. `accept` is called
    /// with the content only if the file name matches the ID, because a copy under another name would survive the deletion of the
    /// original.
    pub(super) fn load<F: DeserializeOwned>(
        &mut self,
        mut convert: impl FnMut(F) -> Result<(String, T), FileError>,
        mut accept: impl FnMut(&T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let names = match self.disk.read_dir(&self.path) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotADirectory && !self.is_of_checks() => {
                return Ok(());
            }
            // Treating an unreadable directory as empty would deregister services, and delete their checks or forget their
            // failures.
            Err(source) => {
                let path = self.path.clone();
                return Err(Error::Read { path, source });
            }
        };

        let mut parse = |bytes: io::Result<Vec<u8>>| {
            let text = text_file::decode(&bytes?)?;
            convert(serde_json::from_str(&text)?)
        };

        for name in names {
            // Editors leave backups such as `web~` and `.web.swp`.
            let text = name.to_string_lossy();
            let is_leftover =
                text.ends_with('~') || text.ends_with(".tmp") || text.starts_with(['.', '#']);
            if is_leftover || (self.is_of_checks() && text == RESULTS) {
                continue;
            }

            let path = self.path.join(&name);
            let parsed = parse(unless_shortage(&path, self.disk.read(&path))?);
            let accepted = parsed.and_then(|(id, content)| {
                let own = self.file(&id);
                // Some file systems ignore letter case.
                if !own.as_os_str().eq_ignore_ascii_case(&path) {
                    return Err(FileError::WrongName { id, expected: own });
                }
                accept(&content)?;
                Ok((id, content))
            });
            match accepted {
                Ok((id, content)) => drop(self.files.insert(id, Some(content))),
                Err(error) => {
                    tracing::warn!(target: "agent", "ignoring {}: {error}", path.display());
                    self.damaged.insert(path);
                }
            }
        }
        Ok(())
    }

    /// Whether the file of an ID existed, but could not be loaded.
    pub(super) fn is_damaged(&self, id: &str) -> bool {
        !self.damaged.is_empty() && self.damaged.contains(&self.file(id))
    }

    /// Returns the damaged files that will not be overwritten.
    pub(super) fn ignored(&self) -> impl Iterator<Item = PathBuf> {
        let mut ignored = self.damaged.clone();
        for (id, _) in self.files.iter().filter(|(_, content)| content.is_none()) {
            ignored.remove(&self.file(id));
        }
        ignored.into_iter()
    }

    /// Writes and syncs a temporary file for each write.
    pub(super) fn prepare(
        &self,
        changes: &Changes<T>,
        encode: impl Fn(&T) -> Value,
    ) -> io::Result<()> {
        let mut writes = changes.writes.iter();
        writes.try_for_each(|(id, content)| self.write_temporary(id, &encode(content))?.sync_data())
    }

    /// Renames the prepared files into place, in reverse order, so that a sidecar is stored before its parent service.
    pub(super) fn commit(&mut self, changes: &Changes<T>) -> io::Result<()> {
        if changes.writes.is_empty() {
            return Ok(());
        }
        for (id, _) in changes.writes.iter().rev() {
            self.files.insert(id.clone(), None);
            self.disk.rename(&self.temporary(id), &self.file(id))?;
        }
        self.sync()?;
        let writes = changes.writes.iter().cloned();
        self.files
            .extend(writes.map(|(id, content)| (id, Some(content))));
        Ok(())
    }

    /// Deletes the prepared files.
    pub(super) fn discard(&self, changes: &Changes<T>) {
        for (id, _) in &changes.writes {
            // A leftover temporary file is harmless, because it is never loaded.
            let _ = self.disk.remove_file(&self.temporary(id));
        }
    }

    /// Replaces one file without `fsync`.
    pub(super) fn write_unsynced(
        &mut self,
        id: &str,
        content: &T,
        encoded: &Value,
    ) -> io::Result<()> {
        self.write_temporary(id, encoded)?;
        self.disk.rename(&self.temporary(id), &self.file(id))?;
        self.files.insert(id.to_owned(), Some(content.clone()));
        Ok(())
    }

    /// Tries to replace the file of `id` with an empty file, which usually succeeds even on a full disk.
    pub(super) fn leave_empty(&mut self, id: &str) {
        self.files.insert(id.to_owned(), None);
        let file = self.disk.create(&self.file(id));
        // The error is ignored, because the caller reports the earlier write failure.
        let _ = file
            .and_then(|file| file.sync_data())
            .and_then(|()| self.sync());
    }

    /// Carries out the deletes, durably.
    pub(super) fn delete(&mut self, changes: &Changes<T>) -> io::Result<()> {
        for id in changes.deletes.iter().rev() {
            self.files.insert(id.clone(), None);
            match self.disk.remove_file(&self.file(id)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        if !changes.deletes.is_empty() && self.disk.exists(&self.path) {
            self.sync()?;
        }
        for id in &changes.deletes {
            self.files.remove(id);
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.disk.sync_dir(&self.path)
    }

    fn write_temporary(&self, id: &str, encoded: &Value) -> io::Result<Arc<dyn File>> {
        if !self.disk.exists(&self.path) {
            agent_env::create_dir_durably(&*self.disk, &self.path)?;
        }
        let file = self.disk.create(&self.temporary(id))?;
        file.write_all_at(encoded.to_string().as_bytes(), 0)?;
        Ok(file)
    }

    fn is_of_checks(&self) -> bool {
        self.path.ends_with("checks")
    }

    fn file(&self, id: &str) -> PathBuf {
        if id == RESULTS && self.is_of_checks() {
            // Escape the ID `state`, because the results directory already has that name.
            return self.path.join("%73tate");
        }
        self.path.join(file_name(id))
    }

    fn temporary(&self, id: &str) -> PathBuf {
        self.file(id).with_extension("tmp")
    }
}

/// Returns a resource [`Shortage`] as the outer error, and any other result unchanged.
fn unless_shortage<T>(path: &Path, result: io::Result<T>) -> Result<io::Result<T>, Error> {
    match result {
        Err(source) if Shortage::of(&source).is_some() => Err(Error::Read {
            path: path.to_owned(),
            source,
        }),
        other => Ok(other),
    }
}

/// File name for an id: readable, and unique to the id.
// Not `agent_types::percent`, which writes upper-case hex: stored files must keep their names.
fn file_name(id: &str) -> String {
    use std::fmt::Write as _;
    let mut name = String::with_capacity(id.len() + 1);
    for byte in id.bytes() {
        match byte {
            b'-' | b'_' => name.push(char::from(byte)),
            byte if byte.is_ascii_alphanumeric() => name.push(char::from(byte)),
            // Writing to a string cannot fail.
            byte => drop(write!(name, "%{byte:02x}")),
        }
    }
    if name.len() > NAME_MAX {
        // Keep the truncated name unique by appending checksums of the ID and of the full name. It is practically impossible that
        // both collide.
        let id_checksum = crc32c::crc32c(id.as_bytes());
        let name_checksum = crc32c::crc32c(name.as_bytes());
        name.truncate(NAME_MAX - 20);
        name.push_str(&format!("~{id_checksum:08x}~{name_checksum:08x}"));
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_directory_is_not_treated_as_empty() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("services");
        let mut directory = Directory::<u16>::new(agent_env::Env::real().disk, path.clone());
        assert!(directory.load_notes().is_ok());
        // Unlike missing permissions, a symlink loop also makes the read fail for root.
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert!(directory.load_notes().is_err());
    }
}
