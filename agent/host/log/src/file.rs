//! The log file, rotated as in Consul: by size and age, with a timestamp in the names of rotated files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use super::Error;
use agent_config::LogRotation;

/// Permissions of a new log file, before the umask. Reading the log through the API needs a token. Consul's value.
const DEFAULT_MODE: u32 = 0o640;

/// The file name if only a directory is configured.
const NAME: &str = "consul.log";

/// Pause after a failed rotation, in milliseconds. The old file stays in use.
const RETRY_MS: i64 = 60_000;

/// Number of digits of the timestamp in a rotated file's name. It distinguishes these files from those of other programs, which
/// have a date or a counter in their name.
const TIME_DIGITS: usize = 19;

/// The open log file.
pub(super) struct LogFile {
    path: PathBuf,
    rotation: LogRotation,
    /// Permissions; `None` leaves them to the umask.
    mode: Option<u32>,
    file: File,
    size_bytes: u64,
    /// When the file was created.
    created_ms: i64,
    /// No rotation before this time.
    next_rotation_ms: i64,
    /// Timestamp in the name of the most recently rotated file.
    last_name_ns: i128,
}

impl LogFile {
    /// Opens or creates the file, and removes rotated files beyond the retention limit. A path that ends in `/` is a directory.
    pub(super) fn open(path: &Path, rotation: LogRotation, now_ms: i64) -> Result<Self, Error> {
        let path = if path.as_os_str().as_bytes().ends_with(b"/") {
            path.join(NAME)
        } else {
            path.to_owned()
        };
        let opened = Self::open_file(path.clone(), rotation, None, now_ms);
        opened.map_err(|source| Error::OpenFile { path, source })
    }

    /// Like [`LogFile::open`], but `path` always names a file. `mode` sets the permissions of this file and of those created by
    /// rotation.
    pub(super) fn open_file(
        path: PathBuf,
        rotation: LogRotation,
        mode: Option<u32>,
        now_ms: i64,
    ) -> io::Result<Self> {
        let (file, size_bytes, created_ms) = open(&path, mode, now_ms)?;
        let log = Self {
            path,
            rotation,
            mode,
            file,
            size_bytes,
            created_ms,
            next_rotation_ms: i64::MIN,
            last_name_ns: 0,
        };
        // A failed removal is retried at the next rotation, which reports the error.
        let _ = log.remove_old();
        Ok(log)
    }

    /// Opens the file again, after another program has moved it.
    pub(super) fn reopen(&mut self, now_ms: i64) -> Result<(), Error> {
        *self = Self::open(&self.path, self.rotation, now_ms)?;
        Ok(())
    }

    /// Appends a line. Rotates the file first if a rotation is due.
    ///
    /// # Errors
    /// If the file could not be rotated, at most once per minute. The line is still written if the disk allows it.
    pub(super) fn write(&mut self, line: &str, now_ms: i64) -> io::Result<()> {
        let rotated = self.rotate_if_due(now_ms);
        // A full disk must not stop the node.
        let _ = self.append(line);
        rotated
    }

    /// Rotates the file if a rotation is due. Returns at most one error per minute.
    pub(super) fn rotate_if_due(&mut self, now_ms: i64) -> io::Result<()> {
        if self.is_due(now_ms) {
            self.rotate(now_ms)
        } else {
            Ok(())
        }
    }

    /// Appends a whole line or nothing. A partial line would be merged with the next line.
    pub(super) fn append(&mut self, line: &str) -> io::Result<()> {
        let mut written = 0;
        while written < line.len() {
            let error = match self.file.write(&line.as_bytes()[written..]) {
                Ok(0) => io::ErrorKind::WriteZero.into(),
                Ok(bytes) => {
                    written += bytes;
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => error,
            };
            if written > 0 {
                let size_bytes = self.file.metadata()?.len();
                self.file
                    .set_len(size_bytes.saturating_sub(written as u64))?;
            }
            return Err(error);
        }
        self.size_bytes += line.len() as u64;
        Ok(())
    }

    /// Whether the path no longer refers to the open file.
    pub(super) fn is_moved(&self) -> bool {
        is_moved(&self.path, &self.file)
    }

    fn is_due(&self, now_ms: i64) -> bool {
        let LogRotation {
            max_bytes,
            interval,
            ..
        } = self.rotation;
        let age_ms = u128::try_from(now_ms - self.created_ms).unwrap_or(0);
        let is_full = max_bytes > 0 && self.size_bytes >= max_bytes;
        let is_old = interval.is_some_and(|interval| age_ms >= interval.as_millis());
        (is_full || is_old) && now_ms >= self.next_rotation_ms
    }

    fn rotate(&mut self, now_ms: i64) -> io::Result<()> {
        self.next_rotation_ms = now_ms + RETRY_MS;
        // Devices and pipes must not be renamed. Neither must /dev/stdout, which may point to a regular file.
        if !self.file.metadata()?.is_file() || self.path.parent() == Some(Path::new("/dev")) {
            return Ok(());
        }
        let (prefix, suffix) = self.old_names();
        // Two rotations can happen within one millisecond.
        self.last_name_ns = (i128::from(now_ms) * 1_000_000).max(self.last_name_ns + 1);
        let old = format!("{prefix}{:0TIME_DIGITS$}{suffix}", self.last_name_ns);
        match fs::rename(&self.path, self.path.with_file_name(old)) {
            // Another program has moved the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        (self.file, self.size_bytes, _) = open(&self.path, self.mode, now_ms)?;
        self.created_ms = now_ms;
        self.next_rotation_ms = i64::MIN;
        self.remove_old()
    }

    /// Returns the prefix and suffix around the timestamp in the names of rotated files, such as
    /// `consul-1735689600000000000.log`.
    fn old_names(&self) -> (String, String) {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        match name.rfind('.') {
            Some(dot) => (format!("{}-", &name[..dot]), name[dot..].to_owned()),
            None => (format!("{name}-"), ".log".to_owned()),
        }
    }

    fn remove_old(&self) -> io::Result<()> {
        let kept = match self.rotation.max_files {
            0 => return Ok(()),
            max_files => usize::try_from(max_files).unwrap_or(0),
        };

        let (prefix, suffix) = self.old_names();
        let folder = match self.path.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder,
            _ => Path::new("."),
        };
        let is_old = |name: &str| {
            let time = name.strip_prefix(prefix.as_str());
            let time = time.and_then(|rest| rest.strip_suffix(suffix.as_str()));
            time.is_some_and(|time| {
                time.len() == TIME_DIGITS && time.bytes().all(|b| b.is_ascii_digit())
            })
        };

        let mut old = Vec::new();
        for entry in fs::read_dir(folder)? {
            let name = entry?.file_name();
            if name.to_str().is_some_and(is_old) {
                old.push(name);
            }
        }

        // All timestamps have the same number of digits, so sorting by name sorts by time.
        old.sort();
        old.truncate(old.len().saturating_sub(kept));
        old.iter()
            .try_for_each(|name| fs::remove_file(folder.join(name)))
    }
}

/// Whether `path` no longer refers to `file`.
pub(super) fn is_moved(path: &Path, file: &File) -> bool {
    let id = |found: io::Result<fs::Metadata>| found.ok().map(|file| (file.dev(), file.ino()));
    id(fs::metadata(path)) != id(file.metadata())
}

/// Opens or creates a file. Returns it with its size, and the time when it was created.
fn open(path: &Path, mode: Option<u32>, now_ms: i64) -> io::Result<(File, u64, i64)> {
    let mut options = OpenOptions::new();
    let file = options
        .create(true)
        .append(true)
        .mode(mode.unwrap_or(DEFAULT_MODE))
        .open(path)?;
    if let Some(mode) = mode {
        // Override the umask. This fails for a file of another user, whose permissions then stay.
        let _ = file.set_permissions(fs::Permissions::from_mode(mode));
    }
    let metadata = file.metadata()?;
    // Not every file system records the creation time.
    let created = metadata.created().ok();
    let created = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let created_ms = created.and_then(|time| i64::try_from(time.as_millis()).ok());
    Ok((file, metadata.len(), created_ms.unwrap_or(now_ms)))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn rotation(max_bytes: u64, max_files: i64) -> LogRotation {
        LogRotation {
            max_bytes,
            interval: Some(Duration::from_secs(24 * 3600)),
            max_files,
        }
    }

    fn now_ms() -> i64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        i64::try_from(now.as_millis()).unwrap()
    }

    /// Returns the contents of the files, sorted by file name. The current file comes last.
    fn contents(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        let texts = paths.iter().map(|path| fs::read_to_string(path).unwrap());
        texts.collect()
    }

    #[test]
    fn full_files_are_rotated_and_the_oldest_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        // Not a rotated file, although Consul's pattern matches it.
        fs::write(dir.path().join("a-audit.log"), "precious").unwrap();
        let now = now_ms();
        let mut log = LogFile::open(&path, rotation(4, 2), now).unwrap();
        for line in ["one\n", "two\n", "three\n", "four\n", "five\n"] {
            log.write(line, now).unwrap();
        }
        assert_eq!(
            contents(dir.path()),
            ["three\n", "four\n", "precious", "five\n"]
        );
        let old = dir.path().join(format!("a-{now}000002.log"));
        assert_eq!(fs::read_to_string(old).unwrap(), "three\n");
        // The size counts across a restart.
        let mut log = LogFile::open(&path, rotation(4, -1), now).unwrap();
        assert_eq!(contents(dir.path()), ["precious", "five\n"]);
        log.write("six\n", now).unwrap();
        assert_eq!(contents(dir.path()), ["precious", "six\n"]);
    }

    #[test]
    fn old_files_are_rotated_and_all_kept_by_default() {
        let dir = tempfile::tempdir().unwrap();
        let now = now_ms();
        let mut log = LogFile::open(&dir.path().join("log"), rotation(0, 0), now).unwrap();
        for (hour, line) in [(0, "a"), (23, "b"), (25, "c"), (48, "d"), (50, "e")] {
            log.write(line, now + hour * HOUR_MS).unwrap();
        }
        assert_eq!(contents(dir.path()), ["e", "ab", "cd"]);
        let old = dir
            .path()
            .join(format!("log-{}000000.log", now + 25 * HOUR_MS));
        assert!(old.exists());
    }

    #[test]
    fn failed_rotation_is_reported_once_a_minute_and_loses_no_line() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("logs");
        let moved = dir.path().join("moved");
        fs::create_dir(&folder).unwrap();
        let now = now_ms();
        let mut log = LogFile::open(&folder.join("a.log"), rotation(1, 0), now).unwrap();
        log.write("one\n", now).unwrap();
        fs::rename(&folder, &moved).unwrap();
        log.write("two\n", now).unwrap_err();
        log.write("three\n", now).unwrap();
        log.write("four\n", now + RETRY_MS).unwrap_err();
        assert_eq!(contents(&moved), ["one\ntwo\nthree\nfour\n"]);
        fs::create_dir(&folder).unwrap();
        log.write("five\n", now + 2 * RETRY_MS).unwrap();
        assert_eq!(contents(&folder), ["five\n"]);
    }

    #[test]
    fn log_directory_gets_consuls_file_name() {
        let dir = tempfile::tempdir().unwrap();
        let mut folder = dir.path().as_os_str().to_owned();
        folder.push("/");
        let log = LogFile::open(Path::new(&folder), rotation(0, 0), 0).unwrap();
        assert_eq!(log.path, dir.path().join(NAME));
    }

    #[test]
    fn numbered_files_of_other_programs_are_neither_deleted_nor_counted() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a-1.log", "a-20250101.log"] {
            fs::write(dir.path().join(name), "other").unwrap();
        }
        let mut log = LogFile::open(&dir.path().join("a.log"), rotation(1, 1), 0).unwrap();
        for line in ["one", "two", "three"] {
            log.write(line, 0).unwrap();
        }
        assert_eq!(contents(dir.path()), ["two", "other", "other", "three"]);
    }

    #[test]
    fn device_is_not_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        std::os::unix::fs::symlink("/dev/null", &path).unwrap();
        let mut log = LogFile::open(&path, rotation(1, -1), 0).unwrap();
        for line in ["one", "two"] {
            log.write(line, 0).unwrap();
        }
        assert!(path.is_symlink());
    }
}
