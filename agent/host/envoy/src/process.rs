//! Checks the version of Envoy, and replaces this process with it.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use rustix::fs::{MemfdFlags, memfd_create};

use agent_xds::ENVOY_VERSIONS;
use agent_xds::discovery::SemanticVersion;

const DISABLE_HOT_RESTART: &str = "--disable-hot-restart";

/// Envoy options whose presence means that the user has configured hot restarts.
const HOT_RESTART_OPTIONS: [&str; 5] = [
    DISABLE_HOT_RESTART,
    "--drain-time-s",
    "--hot-restart-version",
    "--parent-shutdown-time-s",
    "--restart-epoch",
];

/// Why Envoy was not started.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The binary cannot be run.
    #[error(
        "Couldn't run the Envoy binary {binary:?}: {source}. Install Envoy in PATH, or set -envoy-binary."
    )]
    Run {
        /// Name or path of the binary.
        binary: String,
        /// The system's error.
        source: io::Error,
    },
    /// The binary is not a supported version of Envoy.
    #[error("{binary}: {problem}. To start it anyway, add -ignore-envoy-compatibility.")]
    Version {
        /// Name or path of the binary.
        binary: String,
        /// What is wrong with its version.
        problem: String,
    },
    /// The in-memory file for the bootstrap cannot be created.
    #[error("Error passing the bootstrap to Envoy: {0}")]
    PassBootstrap(io::Error),
}

/// Why an Envoy binary is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum VersionError {
    #[error("--version did not print a version of Envoy")]
    Missing,
    #[error("Envoy version {version} is not supported; use one of {supported}")]
    Unsupported { version: String, supported: String },
}

/// Checks the version of the Envoy binary. Returns a warning if it is older than the supported versions, and fails for any other
/// unsupported version.
pub fn check_version(binary: &str) -> Result<Option<String>, Error> {
    let mut command = Command::new(binary);
    let output = command.arg("--version").stderr(Stdio::inherit()).output();
    let output = output.map_err(|source| cannot_run(binary, source))?;
    check_printed_version(&String::from_utf8_lossy(&output.stdout)).map_err(|problem| {
        Error::Version {
            binary: binary.to_owned(),
            problem: problem.to_string(),
        }
    })
}

/// Replaces this process with Envoy. Returns only if that fails.
pub fn exec(binary: &str, args: &[String], bootstrap: &str) -> Error {
    let file = match in_memory(bootstrap) {
        Ok(file) => file,
        Err(error) => return Error::PassBootstrap(error),
    };
    let path = format!("/dev/fd/{}", file.as_raw_fd());
    let error = Command::new(binary).args(arguments(&path, args)).exec();
    cannot_run(binary, error)
}

/// Creates an in-memory file that Envoy inherits. The bootstrap contains the token, so it must not be written to disk.
fn in_memory(content: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("envoy-bootstrap", MemfdFlags::empty())?);
    file.write_all(content.as_bytes())?;
    file.rewind()?;
    Ok(file)
}

/// Envoy's arguments. Hot restart is disabled by default, because with it only one Envoy can run on a machine.
fn arguments<'a>(bootstrap_path: &'a str, given: &'a [String]) -> Vec<&'a str> {
    let mut names = given.iter().filter_map(|arg| arg.split(['=', ' ']).next());
    let mut all = vec!["--config-path", bootstrap_path];
    if !names.any(|name| HOT_RESTART_OPTIONS.contains(&name)) {
        all.push(DISABLE_HOT_RESTART);
    }
    all.extend(given.iter().map(String::as_str));
    all
}

/// Checks what `envoy --version` prints: `envoy  version: COMMIT/1.36.2/Clean/RELEASE/BoringSSL`.
fn check_printed_version(printed: &str) -> Result<Option<String>, VersionError> {
    let (_, build) = printed.rsplit_once("version:").unwrap_or_default();
    let version = build.split('/').nth(1).unwrap_or_default();
    let found = SemanticVersion::minor_of(version).ok_or(VersionError::Missing)?;
    let supported = ENVOY_VERSIONS
        .into_iter()
        .filter_map(SemanticVersion::minor_of);
    if supported.clone().any(|candidate| candidate == found) {
        return Ok(None);
    }
    let supported: Vec<String> = supported
        .map(|release| format!("{}.{}", release.major, release.minor))
        .collect();
    let supported = supported.join(", ");
    if found < SemanticVersion::oldest_supported() {
        return Ok(Some(format!(
            "Envoy version {version} is not tested, and may reject its configuration: use one of {supported}."
        )));
    }
    Err(VersionError::Unsupported {
        version: version.to_owned(),
        supported,
    })
}

fn cannot_run(binary: &str, source: io::Error) -> Error {
    let binary = binary.to_owned();
    Error::Run { binary, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_patch_release_of_a_supported_envoy_version_is_accepted() {
        let check = |version: &str| {
            let printed = format!("\n/opt/1.2.3/envoy  version: b2d8/{version}/Clean/RELEASE\n");
            check_printed_version(&printed)
        };
        for version in ENVOY_VERSIONS {
            assert_eq!(check(version), Ok(None));
            assert_eq!(check(&format!("{version}9-dev")), Ok(None));
        }
        for version in ["1.3.6", "1.35.9"] {
            assert!(check(version).unwrap().unwrap().contains("is not tested"));
        }
        for version in ["1.99.0", "2.36.2"] {
            let refused = check(version).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("Envoy version {version} is not")));
        }
        assert!(check_printed_version("GNU bash, version 5.2.15").is_err());
    }

    #[test]
    fn hot_restart_is_disabled_unless_the_user_configures_it() {
        let all = |given: &str| arguments("F", &[given.to_owned()]).join(" ");
        assert_eq!(all("-x"), "--config-path F --disable-hot-restart -x");
        for given in ["--restart-epoch", "--drain-time-s=1", DISABLE_HOT_RESTART] {
            assert_eq!(all(given), format!("--config-path F {given}"));
        }
    }
}
