//! What a running agent holds in the file system: the lock of its data directory, a temporary one, and the PID file.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Error, failed, shortage};
use crate::config::Config;
use agent_env::FileLock;

/// Creates the data folder if necessary and locks it until the result is dropped. Two agents that write to the
/// same Raft log would corrupt it. `remedy` is what to do if it is in use.
pub(crate) fn lock_data_dir(path: &Path, remedy: &'static str) -> Result<FileLock, Error> {
    if fs::metadata(path).is_ok_and(|found| !found.is_dir()) {
        return Err(Error::NotADirectory(path.to_owned()));
    }
    let failed = |source| Error::DataDir {
        path: path.to_owned(),
        source,
    };
    shortage::retry(|| fs::create_dir_all(path)).map_err(failed)?;
    let file = path.join("agent.lock");
    let mut options = fs::File::options();
    options.create(true).truncate(false).write(true);
    let lock = shortage::retry(|| options.open(&file)).map_err(failed)?;
    match FileLock::try_new(lock) {
        Ok(lock) => Ok(lock),
        Err(fs::TryLockError::WouldBlock) => Err(Error::InUse {
            path: path.to_owned(),
            remedy,
        }),
        Err(fs::TryLockError::Error(e)) => Err(failed(e)),
    }
}

/// The temporary data folder of an agent in development mode, deleted on drop.
pub(super) struct TemporaryDataDir(Option<PathBuf>);

impl TemporaryDataDir {
    pub(super) fn create(config: &Config) -> Result<Self, Error> {
        use std::os::unix::fs::DirBuilderExt as _;
        if !config.data_dir_is_temporary {
            return Ok(Self(None));
        }
        let path = config.data_dir.clone();
        // Fails if it exists: another user may have created it in the shared temporary folder.
        let created = fs::DirBuilder::new().mode(0o700).create(&path);
        created.map_err(failed("create the directory", &path))?;
        Ok(Self(Some(path)))
    }
}

impl Drop for TemporaryDataDir {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // Anything left is in the system's temporary folder.
            let _ = fs::remove_dir_all(path);
        }
    }
}

/// The file with the process ID, deleted on drop.
pub(super) struct PidFile(Option<PathBuf>);

impl PidFile {
    pub(super) fn write(config: &Config) -> Result<Self, Error> {
        if let Some(path) = &config.pid_file {
            shortage::retry(|| fs::write(path, format!("{}\n", std::process::id()))).map_err(
                |source| Error::PidFile {
                    path: path.clone(),
                    source,
                },
            )?;
        }
        Ok(Self(config.pid_file.clone()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            let _ = fs::remove_file(path);
        }
    }
}
