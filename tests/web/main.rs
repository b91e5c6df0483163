//! Tests the web interface in a real browser. The tests themselves are in `agent/api/ui/tests/`, and this file starts clusters for
//! them.
//!
//! Files that end in `.acl.test.js` get a server with ACLs, and those that end in `.outage.test.js` a cluster of their own,
//! because they kill its servers. Tests that are declared with `variant` run only with `--include-ignored`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use tempfile::TempDir;
use tests::{Cluster, SERVERS};

const MANAGEMENT_TOKEN: &str = "5c0b8a3c-5f0f-4a0e-9d7f-6d1b1f0c6e11";

/// The manual page that contains the tested filter example.
const MANUAL: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../docs/start/web-interface.md"
);

/// A temporary copy of the sources with their npm dependencies, so that the tests leave no files in the source directory.
static SOURCES: LazyLock<TempDir> = LazyLock::new(|| {
    let folder = tempfile::Builder::new()
        .prefix("agent-ui-")
        .tempdir()
        .expect("a temporary folder");
    copy(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../agent/api/ui"),
        folder.path(),
    );
    run(Command::new("npm")
        .args(["ci", "--silent", "--no-audit", "--no-fund"])
        .current_dir(folder.path()));
    folder
});

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).expect("the folder of the web interface") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().expect("a name");
        let target = to.join(name);
        if path.is_file() {
            fs::copy(&path, target).expect("a copy");
        } else if name != "node_modules" {
            fs::create_dir(&target).expect("a new folder");
            copy(&path, &target);
        }
    }
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?}:\n{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Returns the test files whose name ends in `.KIND.test.js`. With `None`, returns those without a kind in their name.
fn files(kind: Option<&str>) -> Vec<PathBuf> {
    let folder = SOURCES.path().join("tests");
    let files = fs::read_dir(folder).expect("the folder of the tests");
    let files = files.map(|file| file.expect("a file").path());
    let of_kind = files.filter(|file| {
        let name = file.file_name().and_then(|name| name.to_str());
        let name = name.and_then(|name| name.strip_suffix(".test.js"));
        name.is_some_and(|name| name.split_once('.').map(|(_, kind)| kind) == kind)
    });
    let found: Vec<_> = of_kind.collect();
    assert!(!found.is_empty(), "no test of this kind");
    found
}

/// Runs test files against these servers.
#[track_caller]
fn browse(cluster: &Cluster, servers: &[&str], files: &[PathBuf]) {
    let list = |show: &dyn Fn(&str) -> String| {
        let shown: Vec<_> = servers.iter().map(|name| show(name)).collect();
        shown.join(" ")
    };
    let with_variants = std::env::args().any(|argument| argument == "--include-ignored");
    run(Command::new("node")
        .args(["--test-reporter=spec", "tests/run.js"])
        .args(files)
        .env(
            "SERVERS",
            list(&|name| format!("http://{}", cluster[name].http().address)),
        )
        .env("PIDS", list(&|name| cluster[name].pid().to_string()))
        .env("TOKEN", MANAGEMENT_TOKEN)
        .env("MANUAL", MANUAL)
        .envs((!with_variants).then_some(("MAIN_PATHS", "1")))
        .current_dir(SOURCES.path()));
}

#[test]
fn web_interface_sources_pass_the_formatter_and_the_type_checker() {
    run(Command::new("npm")
        .args(["run", "check"])
        .current_dir(SOURCES.path()));
}

#[test]
fn web_interface_pages_pass_their_browser_tests() {
    let mut cluster = Cluster::new();
    for name in SERVERS {
        cluster[name].set_common_flags(&["-ui", "-hcl=history { enabled = true }"]);
    }
    cluster.form();
    browse(&cluster, &SERVERS, &files(None));
}

#[test]
fn pages_offer_only_actions_that_the_token_allows() {
    let mut cluster = Cluster::new();
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" \
         tokens {{ initial_management = \"{MANAGEMENT_TOKEN}\" agent = \"{MANAGEMENT_TOKEN}\" }} }}"
    );
    cluster["A"].start(&["-server", "-bootstrap", "-ui", "-hcl", &acl]);
    cluster["A"].wait_for_line("consul: cluster leadership acquired");
    browse(&cluster, &["A"], &files(Some("acl")));
}

#[test]
fn web_interface_passes_its_browser_tests_for_server_outages() {
    let mut cluster = Cluster::new();
    for name in SERVERS {
        cluster[name].set_common_flags(&["-ui"]);
    }
    cluster.form();
    browse(&cluster, &SERVERS, &files(Some("outage")));
}
