//! What a running agent holds in the file system: the lock of its data directory, a temporary one, and the PID file.

use std::fs;
use std::path::PathBuf;

use super::{Error, failed};
use crate::config::Config;
use agent_env::startup;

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
            startup::retry(|| fs::write(path, format!("{}\n", std::process::id()))).map_err(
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
