//! Clients in Python and Node.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::requests::Recorder;
use crate::{addresses, assert_ok, cluster, compatibility, run, source};

/// Installs the requirements of a client in Python into a new virtual environment, and returns its interpreter.
pub(crate) fn python(folder: &Path, client: &str) -> PathBuf {
    let environment = folder.join("python");
    run(Command::new("python3")
        .args(["-m", "venv"])
        .arg(&environment));
    let requirements = source(client).join("requirements.txt");
    let mut install = Command::new(environment.join("bin/pip"));
    install.args(["install", "--quiet", "--disable-pip-version-check"]);
    install.args(["--no-compile", "-r"]);
    run(install.arg(requirements));
    environment.join("bin/python")
}

/// Copies the Node client, installs its dependencies, and returns its path.
pub(crate) fn node(folder: &Path) -> PathBuf {
    let copy = folder.join("node");
    fs::create_dir(&copy).expect("a new folder");
    for name in ["main.js", "package.json", "package-lock.json"] {
        fs::copy(source("node").join(name), copy.join(name)).expect("a copy");
    }
    let mut install = Command::new("npm");
    install.args(["ci", "--silent", "--no-audit", "--no-fund"]);
    run(install.current_dir(&copy));
    copy.join("main.js")
}

#[test]
fn a_python_client_works() {
    let cluster = cluster();
    let python = python(cluster.folder(), "python");
    let addresses = addresses(&cluster);
    let recorder = Recorder::start(&cluster, &["A", "B", "C", "D"]);
    for address in addresses {
        let mut command = Command::new(&python);
        command.arg(source("python").join("main.py"));
        command.args([address.ip().to_string(), address.port().to_string()]);
        assert_ok(&run(&mut command));
    }
    compatibility::check_client("python", &recorder.requests(&cluster));
}

#[test]
fn a_node_client_works() {
    let cluster = cluster();
    let program = node(cluster.folder());
    let addresses = addresses(&cluster);
    let recorder = Recorder::start(&cluster, &["A", "B", "C", "D"]);
    for address in addresses {
        let mut command = Command::new("node");
        command.arg(&program);
        command.args([address.ip().to_string(), address.port().to_string()]);
        assert_ok(&run(&mut command));
    }
    compatibility::check_client("node", &recorder.requests(&cluster));
}
