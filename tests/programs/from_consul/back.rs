//! Tests `agent takeover back` in a federation, with a client that was not swapped, and after Consul or the new cluster has lost
//! data.

use std::fs;

use tests::{eventually, in_own_network, watch_until};

use super::guide::assert_refused;
use super::hosts::{FIRST_CLIENT, Hosts, Product};

const PRIMARY: u8 = 1;
const SECONDARY: u8 = 9;

pub(super) const ARM: &str = "agent takeover prepare && agent takeover arm";

pub(super) fn swap(hosts: &Hosts) {
    for host in hosts.all() {
        succeed(hosts, host, ARM);
    }
    hosts
        .run("ansible servers -a 'agent takeover swap'")
        .success();
}

/// Repeats a script on a host until it succeeds, and returns its output.
#[track_caller]
pub(super) fn succeed(hosts: &Hosts, host: u8, script: &str) -> String {
    eventually(script, || {
        let output = hosts.on(host, script);
        (output.code == Some(0))
            .then_some(output.stdout)
            .ok_or(output.stderr)
    })
}

#[test]
#[ignore = "make test-all"]
fn a_federation_rolls_back_one_datacenter_at_a_time() {
    let mut hosts = Hosts::start(1, 2);
    hosts.start_secondary(&[SECONDARY]);
    let absent = hosts.clients.pop().unwrap();
    hosts.on(absent, "systemctl stop consul").success();
    succeed(&hosts, SECONDARY, "agent kv put before value");
    succeed(&hosts, SECONDARY, ARM);
    swap(&hosts);
    hosts.on(SECONDARY, "agent takeover swap").success();
    succeed(&hosts, SECONDARY, "agent kv put after value");

    assert_refused(hosts.on(PRIMARY, "agent takeover back"), "meanwhile: dc2.");
    hosts.wait_for_product(Product::Agent);
    let back = "agent takeover back -ignore-datacenters";
    hosts.on(PRIMARY, back).success();
    let blocked = |host| fs::read_to_string(hosts.path(host, "consul.blocked")).unwrap();
    assert_eq!(
        Vec::from_iter(blocked(PRIMARY).lines()),
        [hosts.address(absent), hosts.address(SECONDARY)]
    );

    // Copying the secondary's data must not delete objects that exist only in the primary.
    succeed(&hosts, PRIMARY, "agent acl policy create -name=newer");
    hosts.on(SECONDARY, back).success();
    assert_eq!(blocked(SECONDARY), "");
    assert_eq!(hosts.product(SECONDARY), Ok(Product::Consul));
    assert!(succeed(&hosts, PRIMARY, "agent acl policy list").contains("newer"));
    assert_eq!(succeed(&hosts, SECONDARY, "agent kv get after"), "value\n");
}

#[test]
#[ignore = "make test-all"]
fn a_client_that_was_not_swapped_cannot_write_until_the_copy_has_finished() {
    if !in_own_network(
        "from_consul::back::a_client_that_was_not_swapped_cannot_write_until_the_copy_has_finished",
    ) {
        return;
    }
    let mut hosts = Hosts::start(1, 1);
    hosts.variables += "export ENFORCE_FILTER=1 PATH=$PATH:/usr/sbin:/sbin\n";
    // On loopback, Consul's gossip connections have the source address 127.0.0.1 instead of their host's.
    for (from, to) in [(FIRST_CLIENT, PRIMARY), (PRIMARY, FIRST_CLIENT)] {
        let from = hosts.address(from);
        let to = hosts.address(to);
        let rule = format!("-d {to} -p tcp --dport 8301 -j SNAT --to-source {from}");
        hosts
            .run(&format!("iptables -t nat -A POSTROUTING {rule}"))
            .success();
    }
    let allow_all = "echo IPAddressAllow=127.0.0.0/8 >>$ROOT/lib/systemd/system/consul.service";
    hosts.on(PRIMARY, allow_all).success();
    hosts.on(FIRST_CLIENT, "systemctl poweroff").success();
    succeed(&hosts, PRIMARY, ARM);
    hosts
        .on(PRIMARY, "agent takeover swap -ignore-clients")
        .success();
    succeed(&hosts, PRIMARY, "agent kv put app/after 1");

    // The rollback stops just before the copy, because it cannot store Consul's snapshot.
    let obstacle = hosts.path(PRIMARY, "opt/consul/before-takeover/consul.snap.tmp");
    fs::create_dir(&obstacle).unwrap();
    assert_refused(hosts.on(PRIMARY, "agent takeover back"), "consul.snap");
    hosts.on(FIRST_CLIENT, "systemctl boot").success();
    eventually("the client's connection to the server times out", || {
        let log = fs::read_to_string(hosts.path(FIRST_CLIENT, "consul.log")).unwrap();
        let timeout = format!("{}:8301: i/o timeout", hosts.address(PRIMARY));
        log.contains(&timeout).then_some(()).ok_or(log)
    });
    let write = "agent kv put app/late 2";
    assert_refused(hosts.on(FIRST_CLIENT, write), "No known Consul servers");

    fs::remove_dir(obstacle).unwrap();
    hosts.on(PRIMARY, "agent takeover back").success();
    succeed(&hosts, FIRST_CLIENT, write);
    assert_eq!(
        succeed(&hosts, FIRST_CLIENT, "agent kv get -recurse app/"),
        "app/after:1\napp/late:2\n"
    );
}

#[test]
#[ignore = "make test-all"]
fn rollback_restores_all_data_after_consul_has_lost_its_log() {
    let hosts = Hosts::start(1, 1);
    succeed(&hosts, PRIMARY, "agent kv put app/before 1");
    swap(&hosts);
    succeed(&hosts, PRIMARY, "agent kv put app/after 2");

    let log = hosts.path(PRIMARY, "opt/consul/before-takeover/raft/raft.db");
    fs::write(log, [0; 8192]).unwrap();
    assert_refused(
        hosts.on(PRIMARY, "agent takeover back -wait=2s"),
        "journalctl",
    );
    let again =
        "systemctl kill consul; mv /opt/consul/raft /opt/consul/damaged; agent takeover back";
    hosts.on(PRIMARY, again).success();

    assert_eq!(hosts.product(PRIMARY), Ok(Product::Consul));
    assert_eq!(
        succeed(&hosts, PRIMARY, "agent kv get -recurse app/"),
        "app/after:2\napp/before:1\n"
    );
}

#[test]
#[ignore = "make test-all"]
fn rollback_after_quorum_loss_requires_the_ignore_servers_flag() {
    let emptied = 2;
    let lost = 3;
    let mut hosts = Hosts::start(3, 1);
    swap(&hosts);
    succeed(&hosts, PRIMARY, "agent kv put app/after 1");
    succeed(&hosts, PRIMARY, "agent kv get -stale app/after");

    // A server that starts with an empty log takes a new Raft ID, so only one voter is left.
    hosts.on(lost, "systemctl poweroff").success();
    hosts.servers.pop();
    let empty =
        "systemctl poweroff; rm -r /opt/consul/raft/wal /opt/consul/raft/snapshots; systemctl boot";
    hosts.on(emptied, empty).success();
    eventually("the empty server runs", || hosts.product(emptied));

    let back =
        |flags: &str| hosts.run(&format!("ansible servers -a 'agent takeover back {flags}'"));
    let wait_for_refusal = |flags: &str, reason: &str| {
        watch_until(reason, || {
            let output = back(&format!("-wait=5s {flags}"));
            assert_ne!(output.code, Some(0), "{output:?}");
            output
                .stderr
                .contains(reason)
                .then_some(())
                .ok_or(output.stderr)
        });
    };
    wait_for_refusal("", "add -ignore-servers");

    // `-ignore-servers` does not apply to a running server.
    hosts.on(lost, "systemctl boot").success();
    eventually("the lost server runs", || hosts.product(lost));
    wait_for_refusal("-ignore-servers", "host3 may have later writes");
    hosts.on(lost, "systemctl poweroff").success();
    back("-ignore-servers").success();

    assert_eq!(hosts.product(emptied), Ok(Product::Consul));
    assert_eq!(succeed(&hosts, emptied, "agent kv get app/after"), "1\n");
}
