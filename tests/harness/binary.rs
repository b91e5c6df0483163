use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// `target/PROFILE` of the running program.
fn profile_dir() -> PathBuf {
    let program = env::current_exe().expect("the running program has a path");
    let levels = if is_test(&program) { 5 } else { 1 };
    let folder = program.ancestors().nth(levels);
    folder
        .expect("the running program is in the target directory")
        .to_owned()
}

/// Whether this is `target/PROFILE/build/PACKAGE/HASH/out/TEST`, and not a binary such as `target/PROFILE/bench`.
fn is_test(program: &Path) -> bool {
    program
        .parent()
        .is_some_and(|folder| folder.ends_with("out"))
}

/// The previous release. `make test-e2e` builds it.
pub const LAST_RELEASE: &str = "0.8.0";

/// Path of the agent of an earlier release.
///
/// # Panics
/// When it has not been built.
pub fn released_agent(version: &str) -> PathBuf {
    crate::tier::require_e2e_tier("an earlier release");
    let program = profile_dir().join(format!("../release-{version}/agent"));
    assert!(
        program.is_file(),
        "{} is missing: build it first, with `tests/releases/build {version}` (`make test-e2e` does)",
        program.display()
    );
    program
}

/// Builds the agent and the operator, because `cargo test` builds a package's binaries only for that package's own tests. Does
/// nothing outside of `cargo test`, or if make has already built them.
fn build_binaries() -> Result<(), String> {
    let folder = profile_dir();
    let runs_test = env::current_exe().is_ok_and(|program| is_test(&program));
    let is_needed = runs_test && env::var_os("BINARIES_ARE_BUILT").is_none();
    if !is_needed {
        return Ok(());
    }
    let Some(cargo) = env::var_os("CARGO") else {
        return Ok(());
    };
    let mut build = Command::new(cargo);
    build.args(["build", "--workspace", "--bin=agent", "--bin=operator"]);
    build.arg("--target-dir").args(folder.parent());
    if !folder.ends_with("debug") {
        build.arg("--profile").args(folder.file_name());
    }
    // Build scripts track the package variables, so inheriting the test's values would make cargo rerun them.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            build.env_remove(name);
        }
    }
    build.current_dir(env!("CARGO_MANIFEST_DIR"));
    crate::run_command(&mut build).map(drop)
}

/// Path of the binary `name`, in the profile of the running test.
///
/// # Panics
/// When it is missing and cannot be built.
pub fn binary(name: &str) -> PathBuf {
    static BUILT: LazyLock<Result<(), String>> = LazyLock::new(build_binaries);
    if let Err(output) = &*BUILT {
        panic!("cannot build the binaries: {output}");
    }
    let program = profile_dir().join(name);
    assert!(
        program.is_file(),
        "{} is missing: build it first, with `cargo build --workspace --bins` in the same profile (`make test` does)",
        program.display()
    );
    program
}
