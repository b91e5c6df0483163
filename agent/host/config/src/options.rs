//! The sources of a configuration. They are kept so that a reload can read them again.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{FlagSettings, Format};

/// The configuration sources and settings from the command line.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Configuration files and directories.
    pub paths: Vec<PathBuf>,
    /// Format of all files, overriding their extensions.
    pub format: Option<Format>,
    /// The settings given as flags.
    pub settings: FlagSettings,
    /// Name and value of the environment variable that `-bootstrap` requires.
    pub permit: Option<(String, String)>,
    /// The content last read from each path that is a pipe, since a pipe cannot be read again on reload.
    pub piped: Arc<Mutex<BTreeMap<String, String>>>,
}
