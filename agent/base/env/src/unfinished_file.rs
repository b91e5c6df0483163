use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Maximum number of attempts to open and lock the file. An attempt is repeated when the file's inode number has changed, which
/// indicates a rename. Some network file systems change that number by themselves, so the attempts need a limit.
const ATTEMPTS_MAX: u32 = 100;

/// A file that is written under a temporary name and renamed when complete, replacing any older file. Only its owner can read it.
///
/// All processes use the same temporary name, so a file left by a killed process is reused. Concurrent writers of the same file
/// run one after another.
pub struct UnfinishedFile {
    /// The temporary file, which is locked.
    file: fs::File,
    target: PathBuf,
    is_finished: bool,
}

impl UnfinishedFile {
    /// The temporary name of the file `target`.
    pub fn name(target: &Path) -> PathBuf {
        let mut name = target.as_os_str().to_owned();
        name.push(".unverified");
        name.into()
    }

    /// Creates an empty temporary file. Blocks while another process is writing it.
    ///
    /// # Errors
    /// An I/O error, or an error if `target` is a directory, a device or a pipe, which must not be replaced.
    pub fn create(target: &Path) -> io::Result<Self> {
        // Also reject links such as /dev/stdout, which lead to a regular file if the output is redirected.
        if fs::metadata(target).is_ok_and(|found| !found.is_file())
            || fs::read_link(target).is_ok_and(|to| to.starts_with("/proc/self/fd"))
        {
            let text = format!(
                "{} is not a regular file: specify the path of a regular file",
                target.display()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }

        let name = Self::name(target);
        let mut options = fs::File::options();
        options.write(true).create(true).truncate(false).mode(0o600);
        let mut attempts = 0;
        let file = loop {
            let file = options.open(&name)?;
            // Some network file systems have no locks. There, only one process at a time may write the file.
            let _ = file.lock();
            // The previous lock holder may have renamed or removed the file.
            let own = file.metadata()?.ino();
            let is_current = fs::metadata(&name).is_ok_and(|found| found.ino() == own);
            attempts += 1;
            if is_current || attempts == ATTEMPTS_MAX {
                break file;
            }
        };

        file.set_len(0)?;
        Ok(Self {
            file,
            target: target.to_owned(),
            is_finished: false,
        })
    }

    /// Writes the content durably.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&mut self, content: &[u8]) -> io::Result<()> {
        self.file.write_all(content)?;
        self.file.sync_all()
    }

    /// Renames the file to its final name.
    ///
    /// # Errors
    /// An I/O error.
    pub fn finish(mut self) -> io::Result<()> {
        fs::rename(Self::name(&self.target), &self.target)?;
        self.is_finished = true;
        let folder = self.target.parent();
        let folder = folder.filter(|folder| !folder.as_os_str().is_empty());
        // Makes the new name durable.
        fs::File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // Ignore this error: the caller reports the error that caused the drop.
            let _ = fs::remove_file(Self::name(&self.target));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_writers_of_a_file_are_serialized() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x.snap");
        fs::write(UnfinishedFile::name(&path), "left by a killed command").unwrap();
        let mut first = UnfinishedFile::create(&path).unwrap();
        let target = path.clone();
        let second = std::thread::spawn(move || {
            let mut second = UnfinishedFile::create(&target).unwrap();
            second.write(b"second").unwrap();
            second.finish().unwrap();
        });
        first.write(b"first").unwrap();
        assert_eq!(fs::read(UnfinishedFile::name(&path)).unwrap(), b"first");
        first.finish().unwrap();
        second.join().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);

        let mut given_up = UnfinishedFile::create(&path).unwrap();
        given_up.write(b"wrong").unwrap();
        drop(given_up);
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn only_a_regular_file_or_a_link_to_one_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let file = fs::File::create(path("file")).unwrap();
        let descriptor = std::os::fd::AsRawFd::as_raw_fd(&file);
        for (name, to, is_replaced) in [
            ("latest", "file", true),
            ("directory", ".", false),
            (
                "stdout",
                format!("/proc/self/fd/{descriptor}").as_str(),
                false,
            ),
        ] {
            std::os::unix::fs::symlink(to, path(name)).unwrap();
            assert_eq!(
                UnfinishedFile::create(&path(name)).is_ok(),
                is_replaced,
                "{name}"
            );
        }
    }
}
