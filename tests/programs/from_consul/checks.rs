//! Each step of `agent takeover` checks the current state of the host before it stops anything.

use std::fs;
use std::os::unix::fs::symlink;

use tests::{binary, eventually};

use super::back::{ARM, succeed, swap};
use super::guide::assert_refused;
use super::hosts::{FIRST_CLIENT, Hosts, Product, blocks};
use crate::{consul, equal};

const SERVER: u8 = 1;
const SWAP: &str = "agent takeover swap";

/// Adds a configuration file that Consul does not read until its next start, and that `prepare` reports as an error.
const CHANGE: &str = "echo 'ports { dns = 8653 }' >/etc/consul.d/change.hcl";
const REVERT: &str = "rm /etc/consul.d/change.hcl";

#[test]
#[ignore = "make test-all"]
fn a_client_keeps_running_consul_until_the_new_agent_can_start() {
    let hosts = Hosts::start(1, 1);
    for host in hosts.all() {
        succeed(&hosts, host, ARM);
    }
    let unusable = r#"echo 'log_file = "/missing/a.log"' >/etc/consul.d/change.hcl"#;
    hosts.on(FIRST_CLIENT, unusable).success();

    // The command waits for the client that has not swapped, and then reports its name.
    hosts.on(SERVER, SWAP);
    assert_refused(hosts.on(FIRST_CLIENT, SWAP), "Consul keeps running");

    hosts.on(FIRST_CLIENT, REVERT).success();
    hosts.wait_for_product(Product::Agent);
}

#[test]
#[ignore = "make test-all"]
fn swap_rechecks_a_host_whose_configuration_changed_after_arming() {
    let hosts = Hosts::start(1, 1);
    for host in hosts.all() {
        succeed(&hosts, host, ARM);
    }
    assert_refused(
        hosts.on(SERVER, "agent takeover cancel -unit=other"),
        "with -unit=consul.",
    );

    hosts.on(FIRST_CLIENT, CHANGE).success();
    assert_refused(
        hosts.on(FIRST_CLIENT, "agent takeover prepare"),
        "is now disarmed",
    );
    assert_refused(hosts.on(SERVER, SWAP), "not armed: host4.");

    let swap_server = "agent takeover swap -ignore-clients";
    hosts.on(SERVER, CHANGE).success();
    assert_refused(hosts.on(SERVER, swap_server), "(ports.dns)");
    hosts.wait_for_product(Product::Consul);
    hosts.on(SERVER, "agent takeover prepare -force").success();
    hosts.on(SERVER, swap_server).success();

    eventually("the status reports the client", || {
        let status = hosts.run("agent status").stdout;
        status
            .contains("seem to run Consul")
            .then_some(())
            .ok_or(status)
    });
    assert_refused(hosts.on(FIRST_CLIENT, SWAP), "prepare' has failed");
    hosts.on(FIRST_CLIENT, REVERT).success();
    hosts
        .on(FIRST_CLIENT, "agent takeover swap -force")
        .success();
    hosts.wait_for_product(Product::Agent);

    // The steps are idempotent, so a playbook can be run again.
    for host in hosts.all() {
        hosts.on(host, &format!("{ARM} && {SWAP}")).success();
    }
}

#[test]
#[ignore = "make test-all"]
fn takeover_keeps_symlinked_binary_paths_and_refuses_to_roll_back_through_a_bad_link() {
    let hosts = Hosts::start(1, 1);
    let agent_link = hosts.path(SERVER, "agent");
    let consul_link = hosts.path(SERVER, "consul");
    symlink(binary("agent"), &agent_link).unwrap();
    symlink(consul(), &consul_link).unwrap();
    let use_link = r#"sed -i "s#=[^ ]* agent#=$ROOT/consul agent#" $ROOT/lib/systemd/system/consul.service && systemctl poweroff && systemctl boot"#;
    hosts.on(SERVER, use_link).success();
    hosts.wait_for_product(Product::Consul);
    for host in hosts.all() {
        succeed(&hosts, host, ARM);
    }
    // The unit gets the binary path that `arm` has checked, regardless of which binary runs `swap`.
    hosts.on(SERVER, "$ROOT/agent takeover arm").success();
    hosts.on(SERVER, SWAP).success();
    let unit = hosts.on(SERVER, "systemctl cat consul").success();
    assert!(
        unit.contains(&format!("ExecStart={agent_link:?}")),
        "{unit}"
    );

    fs::remove_file(&consul_link).unwrap();
    assert_refused(hosts.on(SERVER, "agent takeover back"), "is missing");
    symlink(&agent_link, &consul_link).unwrap();
    assert_refused(hosts.on(SERVER, "agent takeover back"), "is this agent");
    hosts.wait_for_product(Product::Agent);

    // These commands stand in for the package's removal script and files.
    let removal = "systemctl disable consul; systemctl stop consul; rm $ROOT/consul $ROOT/lib/systemd/system/consul.service";
    let (before, after) = blocks("Remove Consul")[0]
        .split_once("apt remove consul")
        .expect("the guide removes the package");
    hosts.on(SERVER, "ln -s . $ROOT/usr").success();
    hosts
        .on(SERVER, &format!("set -e\n{before}{removal}{after}"))
        .success();
    hosts
        .on(SERVER, "systemctl poweroff; systemctl boot")
        .success();
    hosts.wait_for_product(Product::Agent);
}

#[test]
#[ignore = "make test-all"]
fn a_secondary_that_loses_its_leader_after_the_swap_of_the_primary_swaps_with_the_reported_remedy()
{
    const SECONDARY: [u8; 2] = [9, 10];
    let hosts = Hosts::start(1, 1);
    hosts.start_secondary(&SECONDARY);
    for host in SECONDARY {
        succeed(&hosts, host, ARM);
    }
    swap(&hosts);

    // Force an election without a restart. The next leader then fails to fetch the CA roots from the swapped primary.
    let [running, frozen] = SECONDARY;
    let pid = fs::read_to_string(hosts.path(frozen, "consul.pid")).unwrap();
    hosts.run(&format!("kill -s STOP {pid}")).success();
    eventually("the secondary has no leader", || {
        let reply = hosts.http(running).get("/v1/status/leader");
        equal(
            reply.map_err(|error| error.to_string())?.text().trim(),
            "\"\"",
        )
    });
    hosts.run(&format!("kill -s CONT {pid}")).success();
    eventually("the next leader fails", || {
        let logs =
            SECONDARY.map(|host| fs::read_to_string(hosts.path(host, "consul.log")).unwrap());
        equal(
            logs.concat().contains("failed to establish leadership"),
            true,
        )
    });
    assert_refused(hosts.on(running, SWAP), "failed to establish leadership");

    for host in SECONDARY {
        eventually("the primary's server has failed", || {
            let members = succeed(&hosts, host, "agent members -wan -status=failed");
            members.contains("host1.dc1").then_some(()).ok_or(members)
        });
    }
    for host in SECONDARY {
        let restart = "systemctl kill --signal=KILL consul && systemctl start consul";
        hosts.on(host, restart).success();
    }
    hosts.wait_for_consistent_reads(&SECONDARY);
    succeed(&hosts, running, "agent kv put before value");

    // The swap is refused until both servers see each other as alive again.
    let addresses = SECONDARY.map(|host| hosts.address(host)).join(" ");
    eventually("the secondary swaps", || {
        let output = hosts.run(&format!("ansible '{addresses}' -a '{SWAP} -wait=30s'"));
        equal(output.code, Some(0)).map_err(|_| output.stderr)
    });
    assert_eq!(succeed(&hosts, frozen, "agent kv get before"), "value\n");
}
