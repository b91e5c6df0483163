//! Runs the test suites of both versions of Consul's Go client, with this agent as `consul`.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tests::{binary, report_second_run};

use crate::compatibility::{GO_SUITES, GoSuite};
use crate::{run, source};

/// Number of tests that run in parallel. Each reserves one of 15 port ranges, and gives up after ten random tries.
const WORKERS: usize = 4;

/// The packages of a module that have tests. Names of tests are unique among them.
const PACKAGES: [&str; 2] = ["api", "watch"];

/// A test of a module.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Test {
    package: &'static str,
    name: String,
}

/// The compiled tests, in a directory with all the files that they need.
struct Suite {
    /// Directory with `consul` and a test binary for each package.
    programs: PathBuf,
    /// Working directory of the tests.
    folder: PathBuf,
    temporary: PathBuf,
}

impl Suite {
    fn build(folder: &Path, GoSuite { module, .. }: &GoSuite) -> Self {
        let new = |name: &str| {
            let new = folder.join(name);
            fs::create_dir(&new).expect("a new folder");
            new
        };
        let suite = Self {
            programs: new("bin"),
            folder: new("api"),
            temporary: new("tmp"),
        };
        let mut build = Command::new("go");
        build.args(["test", "-c", "-mod=readonly", "-o"]);
        // The trailing separator tells `go test -o` that this is a directory.
        build.arg(suite.programs.join(""));
        build.arg(module).arg(format!("{module}/watch"));
        run(build.current_dir(source("go")));
        symlink(binary("agent"), suite.programs.join("consul")).expect("a link");
        write_certificates(&new("made"), &new("test"));
        suite
    }

    fn command(&self, package: &str) -> Command {
        let program = self.programs.join(format!("{package}.test"));
        let mut command = Command::new(program);
        let mut path = vec![self.programs.clone()];
        path.extend(std::env::split_paths(
            &std::env::var_os("PATH").unwrap_or_default(),
        ));
        let path = std::env::join_paths(path).expect("PATH was valid before");
        // Variables such as CONSUL_HTTP_ADDR would change the client.
        command.env_clear().env("PATH", path);
        command.env("TMPDIR", &self.temporary);
        command.current_dir(&self.folder);
        command
    }

    fn tests(&self) -> Vec<Test> {
        let mut tests = Vec::new();
        for package in PACKAGES {
            let list = run(self.command(package).args(["-test.list", "."]));
            tests.extend(list.lines().map(|name| Test {
                package,
                name: name.to_owned(),
            }));
        }
        tests
    }

    /// Runs a test in its own process, because a panic would end the whole test binary. Returns the output if the test fails.
    fn run(&self, test: &Test) -> Option<String> {
        let (mut output, writer) = io::pipe().expect("a pipe");
        let mut command = self.command(test.package);
        command.args(["-test.timeout=2m", "-test.run"]);
        command.arg(format!("^{}$", test.name)).process_group(0);
        command.stdout(writer.try_clone().expect("a second handle"));
        let mut child = command.stderr(writer).spawn().expect("it was built");
        // `command` holds the write ends of the pipe, which must be closed for the read to finish.
        drop(command);
        let mut text = Vec::new();
        output.read_to_end(&mut text).expect("a readable pipe");
        // A test that panics leaves its agents running. Kill its group before `wait`, while the process ID cannot be reused.
        let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let _ = kill_process_group(group.expect("a process id"), Signal::KILL);
        let status = child.wait().expect("a child");
        (!status.success()).then(|| reason(&String::from_utf8_lossy(&text)))
    }

    /// Runs tests in parallel. Returns the failed tests with their output.
    fn failures(&self, tests: &[Test], workers: usize) -> BTreeMap<Test, String> {
        let next = AtomicUsize::new(0);
        let failures = Mutex::new(BTreeMap::new());
        std::thread::scope(|scope| {
            for _ in 0..workers {
                scope.spawn(|| {
                    while let Some(test) = tests.get(next.fetch_add(1, Ordering::Relaxed)) {
                        if let Some(output) = self.run(test) {
                            failures.lock().insert(test.clone(), output);
                        }
                    }
                });
            }
        });
        failures.into_inner()
    }
}

/// The files that [`write_certificates`] creates, each with the paths at which the tests expect it.
const CERTIFICATES: [(&str, &[&str]); 5] = [
    (
        "consul-agent-ca.pem",
        &[
            "client_certs/rootca.crt",
            "hostname/CertAuth.crt",
            "ca_path/ca.crt",
        ],
    ),
    ("dc1-server-consul-0.pem", &["client_certs/server.crt"]),
    ("dc1-server-consul-0-key.pem", &["client_certs/server.key"]),
    (
        "dc1-client-consul-0.pem",
        &["client_certs/client.crt", "hostname/Alice.crt"],
    ),
    (
        "dc1-client-consul-0-key.pem",
        &["client_certs/client.key", "hostname/Alice.key"],
    ),
];

/// Creates certificates for the tests, because the module does not include Consul's test certificates.
fn write_certificates(made: &Path, to: &Path) {
    for words in [
        "ca create",
        "cert create -server -additional-dnsname=consul.test",
        "cert create -client",
    ] {
        let mut command = Command::new(binary("agent"));
        command.arg("tls").args(words.split(' '));
        run(command.current_dir(made));
    }
    for (name, copies) in CERTIFICATES {
        for copy in copies {
            let copy = to.join(copy);
            fs::create_dir_all(copy.parent().expect("a folder")).expect("a folder");
            fs::copy(made.join(name), copy).expect("a copy");
        }
    }
}

/// The output of a test without the log lines of its agents, which start with the time.
fn reason(output: &str) -> String {
    let is_logged = |line: &&str| {
        let mut start = line.trim_start().bytes();
        start.by_ref().take(4).all(|byte| byte.is_ascii_digit()) && start.next() == Some(b'-')
    };
    let lines = output.lines().filter(|line| !is_logged(line));
    lines.map(|line| format!("    {line}\n")).collect()
}

fn check(module: &GoSuite) {
    // Both suites take their ports from the same ranges.
    static RUNNING: Mutex<()> = Mutex::new(());
    let _running = RUNNING.lock();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let suite = Suite::build(folder.path(), module);
    let mut failed = suite.failures(&suite.tests(), WORKERS);
    // Some tests allow a server only a few seconds to start. Retry the unexpected failures one at a time.
    let unexpected = failed
        .keys()
        .filter(|test| !module.expects_failure(&test.name));
    let unexpected: Vec<_> = unexpected.cloned().collect();
    for test in &unexpected {
        report_second_run(&format!("{} of {}", test.name, module.module));
    }
    let again = suite.failures(&unexpected, 1);
    failed.retain(|test, _| !unexpected.contains(test) || again.contains_key(test));
    let failed = failed.into_iter().map(|(test, output)| (test.name, output));
    module.check(&failed.collect());
}

#[test]
#[ignore = "make test-all"]
fn consuls_own_tests_of_its_go_client_pass() {
    check(&GO_SUITES[1]);
}

#[test]
#[ignore = "make test-all"]
fn consuls_own_tests_of_its_older_go_client_pass() {
    check(&GO_SUITES[0]);
}
