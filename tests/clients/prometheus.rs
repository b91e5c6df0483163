//! Tests Prometheus' service discovery. The test client is a separate Go module, because it depends on most of Prometheus.

use std::process::Command;

use crate::requests::Recorder;
use crate::{assert_ok, cluster, compatibility, run, source};

#[test]
#[ignore = "make test-all"]
fn prometheus_discovers_services_that_appear_change_and_disappear() {
    let cluster = cluster();
    let program = cluster.path("discovery");
    let mut build = Command::new("go");
    build.args(["build", "-mod=readonly", "-o"]).arg(&program);
    run(build.arg(".").current_dir(source("prometheus")));
    let recorder = Recorder::start(&cluster, &["D"]);
    let address = cluster["D"].http().address.to_string();
    assert_ok(&run(Command::new(program).arg(address)));
    compatibility::check_client("prometheus", &recorder.requests(&cluster));
}
