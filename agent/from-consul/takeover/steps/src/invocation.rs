//! The command line of a running agent, and the configuration that this agent would get from it.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::{Error, ParseFlags};
use agent_config::{self as config, Loaded, Machine, Options};

const REFUSED: &str = "This agent refuses Consul's configuration";

/// How a process was started.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Invocation {
    pub(crate) program: String,
    pub(crate) arguments: Vec<String>,
    pub(crate) working_directory: PathBuf,
}

impl Invocation {
    pub(crate) fn of(pid: u32) -> io::Result<Self> {
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
        let mut words = line.split_terminator('\0').map(str::to_owned);
        Ok(Self {
            program: words.next().ok_or(io::ErrorKind::NotFound)?,
            arguments: words.collect(),
            working_directory: fs::read_link(format!("/proc/{pid}/cwd"))?,
        })
    }

    /// Loads the configuration. Changes to the process's working directory first, because the configuration may have relative
    /// paths.
    pub(crate) fn load(&self, parse_flags: ParseFlags) -> Result<Loaded, Error> {
        env::set_current_dir(&self.working_directory)
            .map_err(Error::because("Cannot enter Consul's working directory"))?;

        let options = self.options(parse_flags)?;
        config::files::read(&options.paths, options.format)
            .and_then(|files| config::load(&files, &options.settings, &Machine::detect()))
            .map_err(Error::because(REFUSED))
    }

    pub(crate) fn options(&self, parse_flags: ParseFlags) -> Result<Options, Error> {
        // The first argument is `agent`.
        let flags = self.arguments.get(1..).unwrap_or_default();
        parse_flags(flags).map_err(Error::because(REFUSED))
    }
}

/// The path by which this binary was started. Symlinks are not resolved, because an upgrade may change their target.
///
/// Call this before [`Invocation::load`] changes the working directory.
pub(crate) fn own_binary() -> Result<String, Error> {
    let target = env::current_exe().map_err(Error::because("Cannot find this binary"))?;
    let name = env::args_os().next().unwrap_or_default();
    let search_path = env::var_os("PATH").unwrap_or_default();
    let path = find_link(Path::new(&name), &search_path, &target).unwrap_or(target);
    Ok(path.display().to_string())
}

/// The absolute path that a shell finds for the command `name`, if that path resolves to `target`.
fn find_link(name: &Path, search_path: &OsStr, target: &Path) -> Option<PathBuf> {
    let is_bare = name.parent() == Some(Path::new(""));
    let candidates = if is_bare {
        let directories = env::split_paths(search_path);
        directories.map(|directory| directory.join(name)).collect()
    } else {
        vec![name.to_owned()]
    };
    let leads_to_target = |path: &PathBuf| path.canonicalize().is_ok_and(|found| found == target);
    std::path::absolute(candidates.into_iter().find(leads_to_target)?).ok()
}

/// Finds Consul's process: the one that has the gossip snapshot file in this data directory open. A process in another container
/// is not found.
pub(crate) fn consul_pid(directory: &Path) -> Option<u32> {
    let snapshot = directory.join("serf/local.snapshot").canonicalize().ok()?;
    let has_snapshot = |pid: &u32| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd"));
        let mut descriptors = descriptors.into_iter().flatten().flatten();
        descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|path| path == snapshot))
    };
    let identity = |path: &str| fs::metadata(path).ok().map(|root| (root.dev(), root.ino()));
    let entries = fs::read_dir("/proc").ok()?.flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .find(has_snapshot)
        .filter(|pid| identity(&format!("/proc/{pid}/root")) == identity("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_binary_path_is_the_symlink_and_not_its_target() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().canonicalize().unwrap();
        let target = directory.join("agent-1");
        let link = directory.join("agent");
        fs::write(&target, "").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();

        let search_path = env::join_paths([&directory.join("missing"), &directory]).unwrap();
        for name in [Path::new("agent"), &link] {
            assert_eq!(find_link(name, &search_path, &target), Some(link.clone()));
            assert_eq!(find_link(name, &search_path, &directory), None);
        }
    }
}
