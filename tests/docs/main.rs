//! Checks the commands in README.md and docs/, and the links between pages.
//!
//! The blocks of a page run in order, in an empty directory and their own network namespace. This needs `ip`, and root or user
//! namespaces. docs/contributing.md describes how blocks are marked.

mod coverage;
mod layout;
mod named_pages;
mod page;
mod references;
mod static_checks;
mod surroundings;
mod terminal;

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, thread};

use page::{Block, Kind, Page};
use parking_lot::Mutex;
use terminal::Terminal;
use tests::{binary, envoy_binary};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Environment variable with the path of the page, in the process that runs its commands.
const PAGE: &str = "DOCS_PAGE";

/// Number of pages that run at once. A page waits for its agents most of the time.
const CONCURRENT_PAGES: usize = 3;

/// Creates a directory for `PATH` that contains the programs under all their names.
fn programs(folder: &Path) -> PathBuf {
    let bin = folder.join("bin");
    fs::create_dir(&bin).expect("a new folder");
    for (name, program) in [
        ("agent", "agent"),
        ("consul", "agent"),
        ("operator", "operator"),
        ("kubectl-consulcluster", "operator"),
    ] {
        symlink(binary(program), bin.join(name)).expect("a new link");
    }
    bin
}

/// Runs the blocks of a page.
///
/// # Panics
/// If a block fails. The message contains its line number and its output.
fn run(page: &Page) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let bin = programs(folder.path());
    symlink(envoy_binary(), bin.join("envoy")).expect("a new link");
    let work = folder.path().join("work");
    fs::create_dir(&work).expect("a new folder");
    surroundings::prepare(&page.name, &bin, &work);

    let mut terminals = BTreeMap::new();
    let mut last = String::new();
    for Block { line, kind, text } in &page.blocks {
        let position = format!("{}:{line}", page.name);
        match kind {
            Kind::Run { terminal } => {
                let new = || Terminal::open(&bin, &work);
                let open = terminals.entry(terminal.clone()).or_insert_with(new);
                open.run(&position, text, terminal.is_some());
                last.clone_from(terminal.as_ref().unwrap_or(&String::new()));
            }
            Kind::Output => {
                let key = (!last.is_empty()).then(|| last.clone());
                let terminal = terminals.get_mut(&key).expect("a block before its output");
                terminal.wait_for(&position, text);
            }
            Kind::Progress { terminal } => {
                let terminal = terminals.get_mut(&Some(terminal.clone()));
                terminal.expect("an open terminal").follow(&position, text);
            }
            Kind::Hcl => {
                let base = "data_dir = \"data\"\nbind_addr = \"127.0.0.1\"\n";
                fs::write(work.join("base.hcl"), base).expect("room");
                fs::write(work.join("block.hcl"), text).expect("room");
                let mut validate = Command::new(bin.join("agent"));
                let output = validate
                    .args(["validate", "base.hcl", "block.hcl"])
                    .current_dir(&work);
                let output = output.output().expect("the program runs");
                // A block may refer to files that only exist on the reader's machine.
                let lacks_file =
                    String::from_utf8_lossy(&output.stderr).contains("No such file or directory");
                assert!(
                    output.status.success() || lacks_file,
                    "{position}: {output:?}"
                );
            }
            Kind::ReadOnly | Kind::Other => {}
        }
    }
}

/// The full name of the test `commands_of_every_page_work`, even if this file is a module of a larger test binary.
fn test_name() -> String {
    let module = module_path!().split_once("::");
    let module = module.map(|(_, module)| format!("{module}::"));
    module.unwrap_or_default() + "commands_of_every_page_work"
}

#[test]
#[ignore = "make test-e2e"]
fn commands_of_every_page_work() {
    let pages = Page::all(Path::new(ROOT));
    if let Ok(name) = env::var(PAGE) {
        tests::ip("link set lo up");
        return run(pages.iter().find(|page| page.name == name).expect("a page"));
    }

    // Download Envoy now, because that is impossible from a page's network namespace.
    envoy_binary();
    let waiting = Mutex::new(pages.iter().filter(|page| page.has_commands()));
    let next = || waiting.lock().next();
    let failures = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..CONCURRENT_PAGES {
            scope.spawn(|| {
                while let Some(page) = next() {
                    if let Err(errors) = run_in_namespaces(page) {
                        failures.lock().push(format!("{}:\n{errors}", page.name));
                    }
                }
            });
        }
    });
    let failures = failures.into_inner();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Runs a page in a new process with its own namespaces. The error is the stderr of that process.
fn run_in_namespaces(page: &Page) -> anyhow::Result<()> {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    // A separate PID namespace ensures that no process started by a block outlives the page.
    command.args([
        "--net",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "--",
    ]);
    command.arg(env::current_exe().expect("this program has a path"));
    command.args(["--exact", &test_name(), "--nocapture", "--ignored"]);
    let output = command.env(PAGE, &page.name).output();
    let output = output.expect("unshare (Debian: util-linux) runs");

    let printed = String::from_utf8_lossy(&output.stdout);
    let has_passed = output.status.success() && printed.contains("1 passed");
    anyhow::ensure!(has_passed, "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn documented_commands_that_are_not_executed_are_still_valid() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let bin = programs(folder.path());
    let mut problems = Vec::new();
    for page in Page::all(Path::new(ROOT)) {
        for block in page
            .blocks
            .iter()
            .filter(|block| block.kind == Kind::ReadOnly)
        {
            let found = static_checks::problems(Path::new(ROOT), &bin, &block.text);
            let position = format!("{}:{}", page.name, block.line);
            problems.extend(
                found
                    .into_iter()
                    .map(|problem| format!("{position}: {problem}")),
            );
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn invalid_commands_are_detected() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let bin = programs(folder.path());
    for line in [
        "agent no-such-verb",
        "agent kv put -no-such-flag a b",
        "agent operator raft no-such-verb",
        "operator local up --no-such-flag deploy/samples/three-servers.yaml",
        "kubectl consulcluster no-such-verb",
        "kubectl apply -f deploy/samples/no-such-file.yaml",
        "make no-such-target",
    ] {
        let found = static_checks::problems(Path::new(ROOT), &bin, line);
        assert_eq!(found.len(), 1, "{line}: {found:?}");
    }
}

#[test]
fn links_between_pages_are_valid() {
    let pages = Page::all(Path::new(ROOT));
    let broken: Vec<_> = pages
        .iter()
        .flat_map(|page| page.broken_links(Path::new(ROOT)))
        .collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}
