//! Service mesh tests that send requests through real Envoy proxies.
//!
//! `ENVOY=VERSION` selects the version of Envoy. With `CONSUL=PATH`, that binary runs instead of the agent.

mod agents;
mod api_gateway;
mod chains;
mod changes;
mod common;
mod faults;
mod gateways;
mod intentions;
mod settings;
mod sidecars;
mod status;
mod tokens;
mod transparent;

use std::process::Command;

use agent_xds::ENVOY_VERSIONS;

#[test]
#[ignore = "make test-all"]
fn all_cases_pass_with_the_oldest_envoy() {
    let mut tests = Command::new(std::env::current_exe().expect("this program has a path"));
    tests.env("ENVOY", ENVOY_VERSIONS[ENVOY_VERSIONS.len() - 1]);
    let output = tests.output().expect("this program runs");
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}");
}
