//! Tests both procedures of docs/start/migration.md and their rollbacks.

use std::fs;

use serde_json::{Value, json};
use tests::{Output, Process, Signal, binary, eventually};

use super::hosts::{FIRST_CLIENT, GUIDE, Hosts, Product, blocks};
use super::writer::Writer;
use super::{Data, assert_has, cli, fill};
use crate::nomad::Nomad;
use crate::secure::{Secure, text};
use crate::vault::Vault;
use crate::{equal, isolated, patroni};

/// Registers a healthy instance of `web`, and one in maintenance.
fn register(secure: &Secure) {
    for id in ["serving", "drained"] {
        let tcp = secure.cluster["B"].http().address;
        let checks = json!([{"TTL": "1h"}, {"TCP": tcp, "Interval": "1s"}]);
        secure.write(
            "PUT",
            "/v1/agent/service/register",
            &json!({"Name": "web", "ID": id, "Checks": checks}),
        );
        secure.write(
            "PUT",
            &format!("/v1/agent/check/pass/service:{id}:1"),
            &Value::Null,
        );
    }
    maintain(secure, "drained", true);
    secure.wait_for_passing("web", &["serving"]);
}

fn maintain(secure: &Secure, id: &str, is_on: bool) {
    secure.write(
        "PUT",
        &format!("/v1/agent/service/maintenance/{id}?enable={is_on}"),
        &Value::Null,
    );
}

/// Deletes a key, a token and a config entry, adds a query, and returns the secret of a new token.
fn change(secure: &Secure, data: &Data) -> String {
    let own = cli(secure, &data.token, &["acl", "token", "read", "-self"]).success();
    let accessor = own.split_whitespace().nth(1).expect("an accessor ID");
    for path in [
        "kv/other",
        "config/service-defaults/web",
        &format!("acl/token/{accessor}"),
    ] {
        secure.write("DELETE", &format!("/v1/{path}"), &Value::Null);
    }
    secure.write(
        "POST",
        "/v1/query",
        &json!({"Name": "later", "Service": {"Service": "web"}}),
    );
    secure.create_token("later", r#"key_prefix "" { policy = "read" }"#)
}

#[track_caller]
fn assert_changed(secure: &Secure, data: &Data, token: &str) {
    let get = |token: &str, key: &str| cli(secure, token, &["kv", "get", key]);
    get(token, "app/.env").success();
    secure
        .get("/v1/query/later/explain")
        .expect("the new query");
    assert!(get(token, "other").failure().contains("No key exists"));
    assert!(get(&data.token, "app/.env").failure().contains("403"));
    for path in ["/v1/config/service-defaults", "/v1/session/list"] {
        assert_eq!(secure.get(path), Ok(json!([])), "{path}");
    }
}

/// Returns the ID of the mesh's active CA root, the sessions that hold locks, and the node IDs.
fn identities(secure: &Secure) -> Vec<Value> {
    let read = |path| eventually(path, || secure.get(path));
    let mut found = vec![read("/v1/connect/ca/roots")["ActiveRootID"].take()];
    for (path, field) in [("/v1/kv/?recurse", "Session"), ("/v1/catalog/nodes", "ID")] {
        found.extend(
            read(path)
                .as_array()
                .expect("a list")
                .iter()
                .filter_map(|row| row.get(field).cloned()),
        );
    }
    found
}

#[test]
#[ignore = "make test-all"]
fn snapshot_and_swap_keeps_writes_and_locks_and_can_be_rolled_back() {
    let mut hosts = Hosts::start(3, 3);
    let data = fill(&hosts.secure);
    register(&hosts.secure);
    let [prepare, arm, swap, check, cancel, back, ..] = blocks("Snapshot and swap")[..] else {
        panic!("the guide lacks a step");
    };
    let [_, rebooted, late] = hosts.clients[..] else {
        panic!("there are three clients");
    };

    // Each step refuses to run before the previous one.
    assert_refused(hosts.run(arm), "host1 is not prepared");
    hosts.run(prepare).success();
    assert_refused(hosts.run(swap), "host1 is not armed");
    let new_name = hosts.path(late, "etc/consul.d/name.hcl");
    fs::write(&new_name, r#"node_name = "renamed""#).unwrap();
    assert_refused(hosts.on(late, "agent takeover arm"), "would be as renamed");
    fs::remove_file(new_name).unwrap();
    hosts.run(arm).success();
    assert_refused(
        hosts.on(late, "agent takeover swap"),
        "no new server has a leader",
    );
    assert_refused(
        hosts.on(1, "agent takeover swap -wait=1s"),
        "has not started on",
    );
    assert_refused(
        hosts.on(late, "agent takeover swap -force -wait=1s"),
        "has not joined",
    );
    let again = "agent takeover cancel && agent takeover prepare && agent takeover arm";
    hosts.on(1, again).success();
    hosts.on(late, "agent takeover cancel").success();
    assert_refused(hosts.run(swap), &format!("not armed: host{late}."));
    hosts.run(cancel).success();
    hosts.wait_for_product(Product::Consul);

    let primary = patroni::start_primary(&hosts.secure);
    let vault = Vault::initialize(&hosts.secure);
    let nomad = Nomad::start(&hosts.secure);
    let before = identities(&hosts.secure);
    let writer = Writer::start(&hosts.secure, "swapped");
    hosts.run(prepare).success();
    hosts.run(arm).success();
    hosts
        .on(rebooted, "systemctl poweroff; systemctl boot")
        .success();
    hosts.wait_for_product(Product::Consul);
    hosts.on(late, "systemctl kill consul-takeover").success();
    assert_refused(hosts.run(swap), &format!("host{late}.\n"));
    let swapped = writer.stop();
    println!("writes paused for {:?}", swapped.longest_pause());
    eventually("the status names the late host", || {
        let status = hosts.run("agent status").stdout;
        let status = status.split_whitespace().collect::<Vec<_>>().join(" ");
        status
            .contains(&format!("yet: host{late}."))
            .then_some(())
            .ok_or(status)
    });
    assert_refused(hosts.run(back), "still run Consul");
    hosts.on(late, "agent takeover swap").success();
    hosts.run(swap).success();
    let secure = &hosts.secure;
    eventually("no node is awaited", || {
        equal(
            secure.get("/v1/catalog/nodes?node-meta=consul-awaited:true")?,
            json!([]),
        )
    });
    let status = hosts.run(check).stdout;
    assert!(
        status.contains("host1") && !status.contains("Nodes of Consul"),
        "{status}"
    );
    assert_has(secure, &data);
    secure.wait_for_passing("web", &["serving"]);
    patroni::assert_stays_primary(&primary);
    vault.assert_stays_active();
    nomad.assert_undisturbed(secure);
    assert_eq!(identities(secure), before);

    swapped.assert_in(secure);

    drop((primary, vault, nomad));
    assert_refused(hosts.run(cancel), "a cancel could lose writes");
    assert_refused(hosts.on(late, "agent takeover back"), "have not returned");
    let token = change(secure, &data);
    maintain(secure, "drained", false);
    maintain(secure, "serving", true);
    secure.wait_for_passing("filed", &["filed"]);
    maintain(secure, "filed", true);

    // The rollback stops no agent if Consul would be unable to take over.
    let own_key = hosts.path(1, "etc/consul.d/own.hcl");
    fs::write(&own_key, r#"limits { state_quota = "warn" }"#).unwrap();
    assert_refused(hosts.on(1, "agent takeover back"), "Consul would not start");
    fs::remove_file(own_key).unwrap();
    let later_token = format!("agent takeover back -token={token}");
    assert_refused(hosts.on(1, &later_token), "may not know this token");
    let without_data = "cd /opt/consul; mv before-takeover moved; trap 'mv moved before-takeover' EXIT; agent takeover back";
    assert_refused(hosts.on(1, without_data), "was deleted");
    hosts.wait_for_product(Product::Agent);

    // The rollback starts while one server is down. That server is rolled back later.
    let writer = Writer::through(&hosts, "back");
    hosts.on(3, "systemctl poweroff").success();
    hosts.servers.pop();
    hosts.run(back).success();
    hosts.on(3, "systemctl boot").success();
    hosts.servers.push(3);
    hosts.run(back).success();
    hosts.wait_for_product(Product::Consul);
    writer.stop().assert_in(secure);
    assert_changed(secure, &data, &token);
    swapped.assert_in(secure);
    secure.wait_for_passing("web", &["drained"]);
    secure.wait_for_passing("filed", &[]);
}

#[track_caller]
pub(super) fn assert_refused(output: Output, reason: &str) {
    assert!(
        output.code != Some(0) && output.stderr.contains(reason),
        "{output:?}"
    );
}

#[test]
#[ignore = "make test-all"]
fn cancel_works_when_the_leader_is_lost_after_the_followers_were_swapped() {
    let mut hosts = Hosts::start(3, 1);
    let [prepare, arm, _, _, cancel, ..] = blocks("Snapshot and swap")[..] else {
        panic!("the guide lacks a step");
    };
    let writer = Writer::through(&hosts, "cancelled");
    let leader = leader_in(&hosts.run(prepare).success());
    hosts.run(arm).success();

    // The leader cannot store its snapshot.
    fs::create_dir(hosts.path(leader, "opt/consul/before-takeover/consul.snap.tmp")).unwrap();
    assert_refused(
        hosts.run("ansible servers -a 'agent takeover swap -wait=15s'"),
        "consul.snap",
    );
    hosts.on(leader, "systemctl poweroff").success();
    hosts.servers.retain(|host| *host != leader);
    assert_eq!(hosts.product(hosts.servers[0]), Ok(Product::Agent));
    assert_eq!(hosts.product(FIRST_CLIENT), Ok(Product::Consul));

    hosts.run(cancel).success();
    for server in &hosts.servers {
        let blocked = fs::read_to_string(hosts.path(*server, "consul.blocked"));
        assert_eq!(blocked.unwrap(), "", "Consul deregisters a blocked client");
    }
    hosts.wait_for_product(Product::Consul);
    writer.stop().assert_in(&hosts.secure);
}

#[test]
#[ignore = "make test-all"]
fn manual_swap_keeps_writes_and_undo_requires_force() {
    const REPLACE: &str = "systemctl kill consul && sed -i 's/=[^ ]* agent/=agent agent/' $ROOT/lib/systemd/system/consul.service && systemctl boot";
    let hosts = Hosts::start(3, 1);
    let writer = Writer::through(&hosts, "by-hand");
    let leader = leader_in(&hosts.run(blocks("Snapshot and swap")[0]).success());
    for follower in hosts.servers.iter().filter(|host| **host != leader) {
        hosts.on(*follower, REPLACE).success();
    }
    hosts.on(leader, "agent takeover save").success();
    for follower in hosts.servers.iter().filter(|host| **host != leader) {
        let waiting = hosts.on(
            *follower,
            "agent acl bootstrap || agent kv get -stale -keys",
        );
        assert!(
            waiting.code != Some(0) && waiting.stdout.is_empty(),
            "{waiting:?}"
        );
    }
    for host in [leader, FIRST_CLIENT] {
        hosts.on(host, REPLACE).success();
    }
    hosts.wait_for_product(Product::Agent);
    writer.stop().assert_in(&hosts.secure);

    let undo = "systemctl kill consul && agent takeover undo -data-dir=/opt/consul";
    assert_refused(hosts.on(leader, undo), "The new cluster has formed");
    hosts.on(leader, &format!("{undo} -force")).success();
}

/// The host that the output of `agent takeover prepare` names as the leader.
fn leader_in(output: &str) -> u8 {
    let leader = (1..=3).find(|host| output.contains(&format!("host{host} is the leader")));
    leader.expect("a leader")
}

#[test]
#[ignore = "make test-all"]
fn gradual_migration_keeps_writes_and_maintenance_mode_and_can_be_rolled_back() {
    let mut hosts = Hosts::start(3, 2);
    let new = Secure::start();
    let [sides, copy, host, verify, back] = blocks("The gradual way")[..] else {
        panic!("the guide has other steps");
    };
    hosts.variables += &format!("OLD={} NEW={}\n{sides}", hosts.secure.url(), new.url());

    let old = &hosts.secure;
    for (name, side) in [("old", old), ("new", &new)] {
        old.write_file(&format!("{name}-token"), &side.management);
        fs::copy(side.ca_file(), old.cluster.path(&format!("{name}-ca.pem"))).expect("a copy");
    }
    let data = fill(old);
    register(old);
    let writer = Writer::start(old, "old");
    let copy = copy.replace("\nagent", "\nexec agent");
    let mut following = Process::start("migrate", hosts.shell(&copy));
    following.wait_for_line("Copying changes until Ctrl-C");
    new.wait_for_passing("web", &["serving"]);

    hosts.on(FIRST_CLIENT, host).success();
    let _agent = start_beside_consul(&hosts, &new, FIRST_CLIENT);
    eventually("the new agent has replaced the copies", || {
        let checks = new.get("/v1/health/service/web")?.to_string();
        equal(
            (
                checks.contains("migrated"),
                checks.matches("\"serfHealth").count(),
            ),
            (false, 2),
        )
    });
    new.wait_for_passing("web", &["serving"]);
    assert_eq!(
        text(&new.get("/v1/catalog/service/web").expect("a list")[0]["Node"]),
        "host4"
    );

    let written = writer.stop();
    following.signal(Signal::TERM);
    assert!(following.wait().success(), "{}", following.stdout());
    hosts.run(verify).success();
    written.assert_in(&new);
    assert_has(&new, &data);

    let written = Writer::start(&new, "new").stop();
    let token = change(&new, &data);
    hosts.run(back).success();
    written.assert_in(old);
    assert_changed(old, &data, &token);
}

/// Starts a client of the new cluster with the configuration of the guide.
fn start_beside_consul(hosts: &Hosts, new: &Secure, host: u8) -> Process {
    let (_, config) = GUIDE.split_once("```hcl\n").expect("a configuration");
    let config = config.split_once("```").expect("a closing fence").0;
    let config = config
        .replace("10.0.3.17", &new.cluster.address("A"))
        .replace("/var/", "var/");
    let address = hosts.address(host);
    let mut command = isolated(binary("agent"), &hosts.path(host, ""));
    command.args([
        "-hcl",
        &config,
        "-https-port=-1",
        "-bind",
        &address,
        "-client",
        &address,
    ]);
    command
        .arg(format!("-node=host{host}"))
        .arg("-config-file")
        .arg(new.cluster.path("D.json"));
    Process::start("new agent", command)
}
