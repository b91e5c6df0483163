//! Consul's Go client: every method that Consul's community edition supports.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use parking_lot::Mutex;

use crate::requests::Recorder;
use crate::{addresses, assert_ok, cluster, compatibility, run, source};

/// Consul's Go client, version 1.
const MODULE: &str = "github.com/hashicorp/consul/api";

/// Builds the Go client, with coverage of Consul's module. Go's cache makes repeated builds fast.
pub(crate) fn program(folder: &Path) -> PathBuf {
    // Serialize the builds, because two concurrent builds would both compile everything.
    static BUILDING: Mutex<()> = Mutex::new(());
    let _turn = BUILDING.lock();
    let program = folder.join("go-client");
    let mut build = Command::new("go");
    build.args(["build", "-mod=readonly", "-cover"]);
    // Use the same flags as tests/kube/install-tools, so that both share one build of the standard library.
    build.args(["-trimpath", "-gcflags=all=-l -dwarf=false"]);
    build.arg(format!("-coverpkg={MODULE},clients")).arg("-o");
    run(build.arg(&program).arg(".").current_dir(source("go")));
    program
}

#[test]
fn consuls_go_client_works_with_all_its_methods() {
    let mut cluster = cluster();
    let program = program(cluster.folder());
    let counts = cluster.path("counts");
    fs::create_dir(&counts).expect("a new folder");
    let client = |part: &str| {
        let mut command = Command::new(&program);
        command.env("GOCOVERDIR", &counts).arg(part);
        command
    };
    let addresses = addresses(&cluster);
    let recorder = Recorder::start(&cluster, &["A", "B", "C", "D"]);
    for address in addresses {
        assert_ok(&run(client("calls").arg(address.to_string())));
        assert_ok(&run(client("version2").arg(address.to_string())));
    }
    let mut requests = recorder.requests(&cluster);

    // Test the membership calls after a client agent and a server have failed.
    let b = cluster.address("B");
    cluster["E"].start(&[]);
    cluster["F"].start(&["-retry-join", &b]);
    cluster["E"].wait_until_up();
    cluster["F"].wait_until_up();
    let leader = cluster["D"].wait_for_leader();
    let follower = ["A", "B", "C"]
        .into_iter()
        .find(|name| cluster[name].server_address() != leader)
        .expect("three servers");
    cluster.wait_for_members(
        follower,
        &["A", "B", "C", "D", "F"].map(|name| (name, "alive")),
    );
    for name in ["F", follower] {
        cluster[name].kill();
    }
    let recorder = Recorder::start(&cluster, &["D", "E"]);
    let mut membership = client("membership");
    for name in ["D", "E"] {
        membership.arg(cluster[name].http().address.to_string());
    }
    assert_ok(&run(membership.args(["F", follower])));
    requests.extend(recorder.requests(&cluster));

    // G is a separate cluster with ACLs enabled.
    let file = cluster.path("acl.hcl");
    let settings = r#"acl { enabled = true default_policy = "deny" }"#;
    fs::write(&file, settings).expect("room");
    let file = file.display().to_string();
    let flags = ["-server", "-bootstrap", "-log-level=debug", "-config-file"];
    cluster["G"].start(&[flags.as_slice(), &[file.as_str()]].concat());
    cluster["G"].wait_for_line("consul: cluster leadership acquired");
    let recorder = Recorder::start(&cluster, &["G"]);
    let address = cluster["G"].http().address.to_string();
    assert_ok(&run(client("acl").arg(&address)));
    assert_ok(&run(client("names").arg(address)));
    requests.extend(recorder.requests(&cluster));
    compatibility::check_client("go", &requests);

    let mut table = Command::new("go");
    table.args(["tool", "covdata", "func", "-i"]).arg(&counts);
    let table = run(table.arg(format!("-pkg={MODULE}")));
    let functions = cluster.path("functions");
    fs::write(&functions, table).expect("written");
    assert_ok(&run(client("methods").arg(functions)));
}
