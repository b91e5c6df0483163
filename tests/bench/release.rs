//! Checks that the binaries of a run are release builds. Only such a run may write the page.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

/// A binary that takes part in a run.
pub(crate) enum Program {
    /// The agent, the operator or the benchmark.
    Ours(PathBuf),
    /// Consul or etcd.
    Go(PathBuf),
    Envoy(PathBuf),
}

/// Checks the benchmark itself, and `others`.
///
/// A binary does not record its optimization settings. So a release profile that was changed with `cargo --config`, or in
/// another environment, is not detected.
pub(crate) fn check(others: &[Program]) -> Result<()> {
    ensure!(!cfg!(debug_assertions), "the benchmark is a debug build");
    check_environment(std::env::vars_os().map(|(name, _)| name))?;
    Program::Ours(std::env::current_exe()?).check()?;
    others.iter().try_for_each(Program::check)
}

impl Program {
    fn check(&self) -> Result<()> {
        let (Self::Ours(path) | Self::Go(path) | Self::Envoy(path)) = self;
        let read =
            || std::fs::read(path).with_context(|| format!("cannot read {}", path.display()));
        let is_release = match self {
            Self::Ours(_) => is_cargo_release(path, &read()?),
            Self::Go(_) => is_go_release(&String::from_utf8_lossy(&read()?)),
            Self::Envoy(_) => {
                let version = Command::new(path).arg("--version").output()?.stdout;
                String::from_utf8_lossy(&version).contains("/RELEASE/")
            }
        };
        ensure!(is_release, "{} is not a release build", path.display());
        Ok(())
    }
}

/// Rejects environment variables that change the release build. `make bench` builds and measures in the same environment, so they
/// also applied to the build.
fn check_environment(names: impl IntoIterator<Item = OsString>) -> Result<()> {
    for name in names {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PROFILE_RELEASE_") || name.ends_with("RUSTFLAGS") {
            bail!("{name} changes the release build");
        }
    }
    Ok(())
}

/// Returns whether a binary is in the `release` directory and is stripped. Only the release profile strips symbols, so this
/// detects a binary that was copied from another profile.
fn is_cargo_release(path: &Path, binary: &[u8]) -> bool {
    /// A stripped ELF file ends with its section names and headers, which take fewer bytes than this.
    const TAIL_BYTES: usize = 8192;
    let tail = String::from_utf8_lossy(&binary[binary.len().saturating_sub(TAIL_BYTES)..]);
    let is_stripped = tail.contains(".shstrtab\0") && !tail.contains(".symtab\0");
    is_stripped
        && path
            .parent()
            .is_some_and(|parent| parent.ends_with("release"))
}

/// Go optimizes by default, and records its build flags as lines of text in the binary.
fn is_go_release(binary: &str) -> bool {
    let has = |flag: &str| binary.contains(&format!("\nbuild\t-{flag}="));
    has("compiler")
        && !["gcflags", "race", "cover", "asan", "msan"]
            .into_iter()
            .any(has)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_benchmark_refuses_to_run_unless_it_is_a_release_build() {
        // A test binary is never in the directory of release builds.
        assert!(check(&[]).is_err());
    }

    #[test]
    fn our_binaries_must_come_from_the_release_profile() {
        let release = Path::new("target/release/agent");
        assert!(is_cargo_release(release, b".text\0.shstrtab\0"));
        assert!(!is_cargo_release(release, b".symtab\0.shstrtab\0"));
        assert!(!is_cargo_release(release, b"#!/bin/sh"));
        assert!(!is_cargo_release(
            Path::new("target/soak/agent"),
            b".shstrtab\0"
        ));
    }

    #[test]
    fn a_changed_release_profile_is_refused() {
        assert!(check_environment(["CARGO_PROFILE_DEV_DEBUG".into()]).is_ok());
        assert!(check_environment(["CARGO_PROFILE_RELEASE_LTO".into()]).is_err());
        assert!(check_environment(["RUSTFLAGS".into()]).is_err());
    }

    #[test]
    fn go_binaries_must_have_the_default_optimization() {
        let plain = "\nbuild\t-compiler=gc\nbuild\t-trimpath=true\n";
        assert!(is_go_release(plain));
        assert!(!is_go_release(&format!("{plain}build\t-race=true\n")));
        assert!(!is_go_release(&format!(
            "{plain}build\t-gcflags=\"all=-N -l\"\n"
        )));
        assert!(!is_go_release("#!/bin/sh"));
    }
}
