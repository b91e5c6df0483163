//! Runs the test suite of the Python client `py-consul`. Each test starts its own agent.

use std::fs;
use std::process::Command;

use tests::{AddressBlock, binary, report_second_run};

use crate::{run, scripts, source};

#[test]
#[ignore = "make test-all"]
fn tests_of_py_consul_pass() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let folder = folder.path();
    let files = source("python-suite");
    let python = scripts::python(folder, "python-suite");

    // Only the source distribution contains the tests.
    let mut download = Command::new(&python);
    download.args(["-m", "pip", "download", "--quiet", "--no-deps"]);
    download.args(["--disable-pip-version-check", "--no-binary=py-consul"]);
    download.arg("--constraint");
    download.arg(files.join("requirements.txt"));
    let archives = folder.join("archives");
    run(download.arg("--dest").arg(&archives).arg("py-consul"));
    let mut archives = fs::read_dir(&archives).expect("a folder");
    let archive = archives.next().expect("an archive").expect("readable");
    let suite = folder.join("suite");
    fs::create_dir(&suite).expect("a new folder");
    let mut unpack = Command::new("tar");
    unpack.args(["-x", "--strip-components=1", "-f"]);
    run(unpack.arg(archive.path()).arg("-C").arg(&suite));
    fs::copy(files.join("conftest.py"), suite.join("conftest.py")).expect("a copy");

    let addresses = AddressBlock::take();
    let mut tests = Command::new(&python);
    // Override the suite's pytest options, which need a coverage plugin.
    tests.args(["-m", "pytest", "--override-ini=addopts=", "--tb=short"]);
    tests.env("AGENT", binary("agent"));
    tests.env("BIND", addresses.ip(1).to_string());
    tests.env("FAILING", files.join("failing.tsv"));
    let first = tests.current_dir(&suite).output().expect("it is installed");
    if !first.status.success() {
        // Some tests allow the agent only a few milliseconds, so retry the failed ones.
        let output = String::from_utf8_lossy(&first.stdout);
        let failed = output
            .lines()
            .filter_map(|line| line.strip_prefix("FAILED ").or(line.strip_prefix("ERROR ")));
        failed.for_each(report_second_run);
        run(tests.arg("--last-failed"));
    }
}
