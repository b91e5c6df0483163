//! Files that exist only while the agent runs: a temporary data directory and the PID file.

use std::fs;
use std::path::PathBuf;

use super::{Error, failed, scratch};
use agent_config::Config;
use agent_env::{bounded_file, startup};

/// The temporary data directory of an agent in development mode or of a scratch server, deleted on drop.
pub(super) struct TemporaryDataDir(Option<PathBuf>);

impl TemporaryDataDir {
    pub(super) fn create(config: &Config) -> Result<Self, Error> {
        use std::os::unix::fs::DirBuilderExt as _;
        if scratch::is_scratch(config) {
            return Ok(Self(Some(config.data_dir.clone())));
        }
        if !config.data_dir_is_temporary {
            return Ok(Self(None));
        }
        let path = config.data_dir.clone();
        // Fails if the directory exists, because another user may have created it in the shared temporary directory.
        let created = fs::DirBuilder::new().mode(0o700).create(&path);
        created.map_err(failed("create the directory", &path))?;
        Ok(Self(Some(path)))
    }
}

impl Drop for TemporaryDataDir {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // Ignore errors: any leftovers are in the system's temporary directory.
            let _ = fs::remove_dir_all(path);
        }
    }
}

/// The file with the process ID, deleted on drop.
pub(super) struct PidFile {
    path: Option<PathBuf>,
    /// The previous content of the file, restored if startup fails. It may be the PID of a running agent that holds the ports.
    previous: Option<Vec<u8>>,
}

impl PidFile {
    pub(super) fn write(config: &Config) -> Result<Self, Error> {
        let path = config.pid_file.clone();
        let existing = path.as_ref().filter(|path| path.is_file());
        let previous = existing.and_then(|path| bounded_file::read(path).ok());
        if let Some(path) = &path {
            startup::retry(|| fs::write(path, format!("{}\n", std::process::id()))).map_err(
                |source| Error::PidFile {
                    path: path.clone(),
                    source,
                },
            )?;
        }
        Ok(Self { path, previous })
    }

    /// Discards the previous content after a successful start, so that the file is deleted on drop.
    pub(super) fn forget_previous(&mut self) {
        self.previous = None;
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            let _ = match &self.previous {
                Some(previous) => fs::write(path, previous),
                None => fs::remove_file(path),
            };
        }
    }
}
