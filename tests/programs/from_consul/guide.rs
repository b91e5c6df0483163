//! Both procedures of docs/start/migration.md, and their ways back.

use std::fs;

use serde_json::{Value, json};
use tests::{Process, Signal, binary, eventually};

use super::hosts::{CLIENTS, GUIDE, Hosts, blocks};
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

/// The holders of all locks, the mesh's root, and the IDs of the nodes.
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
fn snapshot_and_swap_keeps_writes_and_locks_and_has_a_way_back() {
    let mut hosts = Hosts::start();
    let data = fill(&hosts.secure);
    register(&hosts.secure);
    let [_, prepare, swap, check, cancel, undo, preview, apply, ..] =
        blocks("Snapshot and swap")[..]
    else {
        panic!("the guide lacks a step");
    };

    // An attempt that is given up: the followers serve nothing, and Consul continues afterwards.
    let writer = Writer::start(&hosts.secure, "cancelled");
    hosts.set_roles(&hosts.run(prepare).success());
    hosts
        .run(r#"on "$FOLLOWERS" "$SWAP" && on "$LEADER" "agent takeover save""#)
        .success();
    let waiting =
        hosts.run(r#"on "$FOLLOWERS" "agent acl bootstrap || agent kv get -stale -keys""#);
    assert!(
        waiting.code != Some(0) && waiting.stdout.is_empty(),
        "{waiting:?}"
    );
    hosts.run(cancel).success();
    let cancelled = writer.stop();
    hosts.wait_for_agents();

    let primary = patroni::start_primary(&hosts.secure);
    let vault = Vault::initialize(&hosts.secure);
    let nomad = Nomad::start(&hosts.secure);
    let before = identities(&hosts.secure);
    let writer = Writer::start(&hosts.secure, "swapped");
    hosts.set_roles(&hosts.run(prepare).success());
    let [punctual @ .., late] = CLIENTS;
    hosts.set("CLIENTS", punctual);
    hosts.run(swap).success();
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
    hosts.set("CLIENTS", CLIENTS);
    hosts
        .run(&format!(r#"on {} "$SWAP""#, hosts.address(late)))
        .success();
    let secure = &hosts.secure;
    eventually("no node is awaited", || {
        equal(
            secure.get("/v1/catalog/nodes?node-meta=consul-awaited:true")?,
            json!([]),
        )
    });
    let status = hosts.run(check).stdout;
    assert!(
        status.contains("host1") && !status.contains("Consul"),
        "{status}"
    );
    assert_has(secure, &data);
    secure.wait_for_passing("web", &["serving"]);
    patroni::assert_stays_primary(&primary);
    vault.assert_stays_active();
    nomad.assert_undisturbed(secure);
    assert_eq!(identities(secure), before);
    cancelled.assert_in(secure);
    swapped.assert_in(secure);

    drop((primary, vault, nomad));
    let refused = hosts.run(cancel).stderr;
    assert!(refused.contains("The new cluster has formed"), "{refused}");
    Writer::start(secure, "restarted").stop();
    hosts.wait_for_agents();
    let token = change(secure, &data);
    maintain(secure, "drained", false);
    maintain(secure, "serving", true);
    secure.wait_for_passing("filed", &["filed"]);
    maintain(secure, "filed", true);
    hosts.run(undo).success();
    let preview = hosts.run(preview).success();
    assert!(
        preview.contains("keys: no longer in the old cluster: other"),
        "{preview}"
    );
    hosts.run(apply).success();
    hosts.wait_for_agents();
    assert!(
        secure
            .get("/v1/agent/ready")
            .is_err_and(|error| error.starts_with("404"))
    );
    assert_changed(secure, &data, &token);
    swapped.assert_in(secure);
    secure.wait_for_passing("web", &["drained"]);
    secure.wait_for_passing("filed", &[]);
}

#[test]
#[ignore = "make test-all"]
fn gradual_way_keeps_writes_and_maintenance_and_has_a_way_back() {
    let (mut hosts, new) = (Hosts::start(), Secure::start());
    let [sides, copy, host, verify, back] = blocks("The gradual way")[..] else {
        panic!("the guide has other steps");
    };
    hosts.variables += &format!("OLD={} NEW={}\n{sides}", hosts.secure.url(), new.url());
    hosts.set("HOST", [CLIENTS[0]]);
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

    hosts.run(host).success();
    let _agent = start_beside_consul(&hosts, &new, CLIENTS[0]);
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
