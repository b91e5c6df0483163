//! An exclusive lock on a file.

use std::fs::{File, TryLockError};

/// An exclusive file lock, held until it is dropped or the process exits.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks a file without waiting.
    ///
    /// # Errors
    /// If the file is already locked, or cannot be locked.
    pub fn try_new(file: File) -> Result<Self, TryLockError> {
        file.try_lock().map(|()| Self(file))
    }
}

impl Drop for FileLock {
    /// Unlocks explicitly. Closing the file is not enough, because a child process has a copy of the descriptor until it calls
    /// `exec`.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_released_although_a_child_process_still_has_the_descriptor() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = || FileLock::try_new(file.reopen().unwrap());
        let first = lock().unwrap();
        let _of_the_child = first.0.try_clone().unwrap();
        assert!(matches!(lock(), Err(TryLockError::WouldBlock)));
        drop(first);
        assert!(lock().is_ok());
    }
}
