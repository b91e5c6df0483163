//! The sources of a configuration, which a reload reads again.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use super::{FlagSettings, Format};

/// What the command line says about the configuration.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Configuration files and directories.
    pub paths: Vec<PathBuf>,
    /// Format of all files, instead of that of their extension.
    pub format: Option<Format>,
    /// The settings of flags.
    pub settings: FlagSettings,
    /// Name and value of the environment variable that `-bootstrap` requires.
    pub permit: Option<(String, String)>,
    /// The last content of each path that is a pipe.
    pub piped: Arc<Mutex<BTreeMap<String, String>>>,
}
