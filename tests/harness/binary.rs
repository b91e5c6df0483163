use std::path::PathBuf;

/// `target/PROFILE` of the running test.
fn folder() -> PathBuf {
    let test = std::env::current_exe().expect("the running test has a path");
    // target/PROFILE/deps/TEST for a test, target/PROFILE/bench for a program.
    let folder = test
        .ancestors()
        .skip(1)
        .find(|folder| !folder.ends_with("deps"));
    folder
        .expect("the running test lies in a folder")
        .to_owned()
}

/// The release before this one, which `make test` builds.
pub const LAST_RELEASE: &str = "0.4.0";

/// Path of the agent of an earlier release.
///
/// # Panics
/// When it has not been built.
pub fn released_agent(version: &str) -> PathBuf {
    let program = folder().join(format!("../release-{version}/agent"));
    assert!(
        program.is_file(),
        "{} is missing: build it first, with `tests/releases/build {version}` (`make test` does)",
        program.display()
    );
    program
}

/// Path of the program `name`, built earlier in the profile of the running test.
///
/// # Panics
/// When it has not been built: cargo builds the binaries of a package only for that package's own tests.
pub fn binary(name: &str) -> PathBuf {
    let program = folder().join(name);
    assert!(
        program.is_file(),
        "{} is missing: build it first, with `cargo build --workspace --bins` in the same profile (`make test` does)",
        program.display()
    );
    program
}
