//! The lock that keeps a second process out of a data directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use agent_env::{FileLock, startup};

/// Why a data directory cannot be locked.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum LockError {
    #[error("data_dir \"{0}\" is not a directory")]
    NotADirectory(PathBuf),
    #[error("cannot use data_dir \"{path}\": {source}")]
    DataDir { path: PathBuf, source: io::Error },
    #[error("data_dir \"{path}\" is in use by another agent: {remedy}")]
    InUse { path: PathBuf, remedy: &'static str },
}

/// Creates the data directory if necessary and locks it until the result is dropped. Two agents that write to the same Raft log
/// would corrupt it. `remedy` is the advice in the error if the directory is in use.
pub fn lock(path: &Path, remedy: &'static str) -> Result<FileLock, LockError> {
    if fs::metadata(path).is_ok_and(|found| !found.is_dir()) {
        return Err(LockError::NotADirectory(path.to_owned()));
    }
    let failed = |source| LockError::DataDir {
        path: path.to_owned(),
        source,
    };
    startup::retry(|| fs::create_dir_all(path)).map_err(failed)?;
    let file = path.join("agent.lock");
    let mut options = fs::File::options();
    options.create(true).truncate(false).write(true);
    let lock = startup::retry(|| options.open(&file)).map_err(failed)?;
    match FileLock::try_new(lock) {
        Ok(lock) => Ok(lock),
        Err(fs::TryLockError::WouldBlock) => Err(LockError::InUse {
            path: path.to_owned(),
            remedy,
        }),
        Err(fs::TryLockError::Error(e)) => Err(failed(e)),
    }
}
