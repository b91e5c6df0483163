//! Problems of a cluster that has a leader.

use std::fs;

use serde_json::Value;
use tests::{Cluster, LAST_RELEASE, SERVERS, Signal, eventually, released_agent};

use super::{put, servers, status, wait_for_kinds, wait_for_problem};

#[test]
fn failed_agents_are_removed_and_the_number_of_voters_is_corrected() {
    let mut cluster = servers(&SERVERS);
    let a = cluster.address("A");
    // Use a node name that needs quoting in a shell.
    cluster["F"].start(&["-retry-join", &a, "-node", "web$(1)'x"]);
    cluster["F"].wait_for_leader();
    wait_for_kinds(&cluster, "A", &[]);
    for name in ["C", "F"] {
        cluster[name].kill();
    }
    let remedy = wait_for_problem(&cluster, "A", "server-down", "Server C");
    let refusal = super::shell(&cluster, "B", "agent operator raft set-aside -node=B").failure();
    assert!(refusal.contains("would lose its quorum"), "{refusal}");
    remedy.run(&cluster, 2).success();
    wait_for_problem(&cluster, "A", "failed-members", "web")
        .run(&cluster, 2)
        .success();
    wait_for_kinds(&cluster, "A", &["no-failure-tolerance"]);

    let remedy = wait_for_problem(&cluster, "A", "no-failure-tolerance", "one more server");
    assert_eq!(remedy.screen.code, Some(3));
    cluster["D"].start(&["-server", &remedy.retry_join(1)]);
    wait_for_kinds(&cluster, "A", &[]);

    cluster["E"].start(&["-server", "-retry-join", &a]);
    wait_for_problem(&cluster, "A", "even-voters", "4 voters")
        .run(&cluster, 2)
        .success();
    wait_for_kinds(&cluster, "A", &[]);
}

#[test]
fn status_reports_a_graceful_stop_as_a_restart_and_a_crash_as_one_warning() {
    let mut cluster = servers(&SERVERS);
    wait_for_kinds(&cluster, "A", &[]);
    let consequences = [
        "no-failure-tolerance",
        "critical-nodes",
        "critical-services",
    ];

    // The leader only records a state that it has seen, so each state must last until it is in the timeline.
    wait_for_runs(&cluster, &["running"]);
    cluster["C"].signal(Signal::TERM);
    cluster["C"].wait_for_exit();
    wait_for_kinds(
        &cluster,
        "A",
        &[&["server-restarting"], &consequences[..]].concat(),
    );
    wait_for_only_message(&cluster, "RESTARTING: Server C");
    wait_for_runs(&cluster, &["running", "stopped"]);

    cluster["C"].start(&["-server"]);
    wait_for_kinds(&cluster, "A", &[]);
    wait_for_runs(&cluster, &["running", "stopped", "running"]);

    cluster["C"].kill();
    wait_for_kinds(
        &cluster,
        "A",
        &[&["server-down"], &consequences[..]].concat(),
    );
    wait_for_only_message(&cluster, "WARNING: ");
    wait_for_runs(&cluster, &["running", "stopped", "running", "failed"]);
}

/// Waits until `status` prints one message, and exits with 3. On a slow machine, the two other servers can lose their
/// leader for a moment.
#[track_caller]
fn wait_for_only_message(cluster: &Cluster, start: &str) {
    eventually(&format!("status prints only {start}"), || {
        let screen = cluster["A"].cli(&["status"]);
        let labels = ["RESTARTING:", "WARNING", "CRITICAL"];
        let counts = labels.map(|label| screen.stdout.matches(label).count());
        let is_only = counts.iter().sum::<usize>() == 1 && screen.stdout.contains(start);
        (is_only && screen.code == Some(3))
            .then_some(())
            .ok_or(format!("{screen:?}"))
    });
}

/// Waits until the timeline ends with these events about the process of server C.
#[track_caller]
fn wait_for_runs(cluster: &Cluster, wanted: &[&str]) {
    eventually(&format!("the timeline of C is {wanted:?}"), || {
        let status = status(cluster, "A")?;
        let events = status["Timeline"].as_array().expect("a list").iter();
        let runs = events.filter(|event| event["Node"] == "C" && event["Release"].is_string());
        let found: Vec<_> = runs.filter_map(|event| event["Event"].as_str()).collect();
        if found.ends_with(wanted) {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
}

#[test]
fn a_server_with_a_duplicate_raft_id_gets_a_new_one() {
    let mut cluster = servers(&["A"]);
    // Setting `promised_to` makes the server keep the copied ID across a restart.
    let identity = fs::read_to_string(cluster["A"].data.join("raft/identity.json"));
    let mut identity: Value = identity.expect("A has run").parse().expect("JSON");
    identity["promised_to"] = cluster["A"].json("/v1/agent/self")["Config"]["NodeID"].take();
    let data = cluster["B"].data.clone();
    fs::create_dir_all(data.join("raft")).expect("a directory");
    fs::write(data.join("raft/identity.json"), identity.to_string()).expect("a file");
    let flags = ["-server", "-retry-join", &cluster.address("A")];
    cluster["B"].start(&flags);

    let remedy = wait_for_problem(&cluster, "A", "server-not-voting", "the same Raft ID");
    remedy.says(
        1,
        "On B, stop the agent, run `agent operator raft set-aside -data-dir=DIR`",
    );
    wait_for_not_voting_gauge(&cluster, 1.0);

    cluster["B"].kill();
    let directory = format!("-data-dir={}", data.display());
    cluster["B"]
        .cli(&["operator", "raft", "set-aside", &directory])
        .success();
    cluster["B"].start(&flags);
    cluster.wait_for_voters(&["A", "B"]);
    wait_for_not_voting_gauge(&cluster, 0.0);
}

#[track_caller]
fn wait_for_not_voting_gauge(cluster: &Cluster, expected: f64) {
    eventually(&format!("the gauge is {expected}"), || {
        let metrics = cluster["A"].json("/v1/agent/metrics");
        let mut gauges = metrics["Gauges"].as_array().expect("a list").iter();
        match gauges.find(|gauge| gauge["Name"].to_string().contains("servers_not_voting")) {
            Some(gauge) if gauge["Value"] == expected => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn the_suggested_remedy_restarts_the_first_server_without_the_bootstrap_flag() {
    let mut cluster = Cluster::bootstrapped();
    let remedy = wait_for_problem(&cluster, "B", "bootstrap-flag", "agent leave");
    let refusal = super::shell(&cluster, "B", remedy.field(1, "Command")).failure();
    assert!(refusal.contains("This agent is B, not A"), "{refusal}");
    remedy.run(&cluster, 1).success();
    cluster["A"].wait_for_exit();
    cluster["A"].start(&["-server", &remedy.retry_join(2)]);
    cluster.wait_for_voters(&SERVERS);
    wait_for_kinds(&cluster, "B", &[]);
}

#[test]
fn status_reports_mixed_releases_during_an_upgrade() {
    let mut cluster = Cluster::new();
    cluster["C"].set_program(&released_agent(LAST_RELEASE));
    cluster.form_at_once();
    let own = env!("CARGO_PKG_VERSION");
    let older = format!("{LAST_RELEASE} on C");
    let remedy = wait_for_problem(&cluster, "A", "mixed-releases", &older);
    assert!(
        remedy.problem["Remedy"]
            .as_str()
            .unwrap()
            .contains(&format!("Install {own} on C"))
    );
    let members = cluster["A"].cli(&["members"]).success();
    let releases: Vec<_> = members
        .lines()
        .filter_map(|line| line.split(' ').next_back())
        .collect();
    assert_eq!(releases, ["Release", own, own, LAST_RELEASE]);
    let older = cluster["C"].cli(&["status"]);
    let release = format!("consulcluster {LAST_RELEASE}");
    assert!(older.stdout.contains(&release), "{older:?}");

    cluster["C"].kill();
    cluster["C"].set_program(&tests::binary("agent"));
    cluster["C"].start(&["-server"]);
    wait_for_kinds(&cluster, "A", &[]);
}

#[test]
fn health_counts_include_only_the_services_and_nodes_that_the_token_may_read() {
    let mut cluster = Cluster::new();
    let acl = r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
    cluster["A"].start(&["-server", "-bootstrap", acl]);
    cluster["A"].wait_for_leader();
    let register = |body: &str| cluster["A"].put("/v1/catalog/register?token=root", body);
    let instance = |node: &str, service: &str, check: &str| {
        register(&format!(
            r#"{{"Node": "{node}", "Address": "10.0.0.1", "Service": {service}, "Checks": [{check}]}}"#
        ));
    };
    let check = |id: &str, status: &str| {
        format!(r#"{{"Name": "c{id}", "ServiceID": "{id}", "Status": "{status}"}}"#)
    };
    let proxy = r#"{"Service": "web-proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}}"#;
    instance("n1", r#"{"Service": "web"}"#, &check("web", "warning"));
    instance("n1", proxy, &check("web-proxy", "critical"));
    instance("n1", r#"{"Service": "cache"}"#, &check("cache", "warning"));
    instance("n2", r#"{"Service": "db"}"#, &check("", "critical"));

    let refusal = cluster["A"].cli(&["status"]).failure();
    assert!(refusal.contains("operator:read"), "{refusal}");
    let members = cluster["A"].cli(&["members"]);
    assert!(
        members.code == Some(2) && members.stderr.contains("node:read"),
        "{members:?}"
    );
    let shows = |token: &str, parts: &[&str]| {
        tests::eventually("the counts are shown", || {
            let screen = cluster["A"].cli(&["status", token]).stdout;
            let is_right =
                parts.iter().all(|part| screen.contains(part)) && !screen.contains("root");
            if is_right { Ok(()) } else { Err(screen) }
        });
    };
    shows(
        "-token=root",
        &[
            "4: 1 passing, 1 warning, 2 critical",
            "3: 2 passing, 0 warning, 1 critical",
        ],
    );
    let rules = r#"operator = \"read\" service \"cache\" { policy = \"read\" } node \"n1\" { policy = \"read\" }"#;
    put(
        &cluster,
        "/v1/acl/policy?token=root",
        &format!(r#"{{"Name": "p", "Rules": "{rules}"}}"#),
    );
    let secret = "7b1ad1f0-0000-4000-8000-000000000001";
    put(
        &cluster,
        "/v1/acl/token?token=root",
        &format!(r#"{{"SecretID": "{secret}", "Policies": [{{"Name": "p"}}]}}"#),
    );
    shows(
        &format!("-token={secret}"),
        &["1: 0 passing, 1 warning, 0 critical (only those with service:read)"],
    );

    put(
        &cluster,
        "/v1/agent/token/default?token=root",
        r#"{"Token": "root"}"#,
    );
    let listed = wait_for_problem(&cluster, "A", "critical-services", "2 of 4").run(&cluster, 1);
    assert!(listed.success().contains("cweb-proxy"));
    wait_for_problem(&cluster, "A", "critical-nodes", "1 of 3");
    instance("n1", proxy, &check("web-proxy", "passing"));
    instance("n2", r#"{"Service": "db"}"#, &check("", "passing"));
    wait_for_kinds(&cluster, "A", &[]);
    assert_eq!(
        status(&cluster, "A").unwrap()["Catalog"]["Services"]["Warning"],
        2
    );
    cluster["A"].cli(&["status"]).success();
}

#[test]
fn a_peer_that_gossip_has_forgotten_is_removed() {
    let mut cluster = servers(&SERVERS);
    let a = cluster.address("A");
    for name in SERVERS {
        cluster[name].kill();
    }
    for name in ["A", "B"] {
        std::fs::remove_dir_all(cluster[name].data.join("serf")).unwrap();
        cluster[name].start(&["-server", "-retry-join", &a, "-retry-interval=1s"]);
    }
    let remedy = wait_for_problem(&cluster, "A", "server-down", "Server C is in the Raft");
    remedy.run(&cluster, 2).success();
    cluster.wait_for_voters(&["A", "B"]);
    wait_for_kinds(&cluster, "A", &["no-failure-tolerance"]);
}

#[test]
fn status_of_another_datacenter_is_available_through_a_local_agent() {
    let mut cluster = servers(&["A"]);
    let a = cluster.address("A");
    cluster["B"].start(&[
        "-server",
        "-bootstrap",
        "-datacenter=dc2",
        "-retry-join-wan",
        &a,
        "-retry-interval-wan=1s",
    ]);
    tests::eventually("dc2 is healthy", || {
        let output = cluster["A"].cli(&["status", "-datacenter=dc2", "-format=json"]);
        let status: serde_json::Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let is_right = status["Leader"] == "B" && status["Catalog"]["Nodes"]["Passing"] == 1;
        is_right.then_some(()).ok_or(format!("{output:?}"))
    });
}

#[test]
fn maintenance_of_a_node_reaches_the_catalog_with_the_token_of_the_request() {
    let mut cluster = Cluster::new();
    let acl = r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
    cluster["A"].start(&["-server", "-bootstrap", acl]);
    cluster["A"].wait_for_leader();
    cluster["A"].wait_for_token("root");
    put(&cluster, "/v1/agent/maintenance?enable=true&token=root", "");
    tests::eventually("the node is critical", || {
        let screen = cluster["A"].cli(&["status", "-token=root"]).stdout;
        screen.contains("1 of 1 nodes").then_some(()).ok_or(screen)
    });
}

#[test]
fn secondary_datacenter_logs_no_old_server_warning_if_all_servers_are_current() {
    let mut cluster = Cluster::new();
    let acl = r#"-hcl=primary_datacenter = "dc1" acl { enabled = true enable_token_replication = true tokens { initial_management = "root" replication = "root" } }"#;
    cluster["A"].start(&["-server", "-bootstrap", acl]);
    cluster["A"].wait_for_leader();
    let a = cluster.address("A");
    cluster["B"].start(&[
        "-server",
        "-bootstrap",
        acl,
        "-datacenter=dc2",
        "-retry-join-wan",
        &a,
    ]);
    cluster["B"].wait_until_up();
    cluster["B"].wait_for_token("root");
    assert_eq!(cluster["B"].count("without the feature"), 0);
}

#[test]
fn a_server_whose_name_is_in_use_is_reported_until_it_is_renamed() {
    let mut cluster = servers(&["A"]);
    let a = cluster.address("A");
    cluster["B"].start(&["-server", "-retry-join", &a, "-node", "A"]);
    wait_for_problem(&cluster, "A", "server-not-voting", "has its name").says(1, "node_name");

    cluster["B"].kill();
    cluster["B"].start(&["-server", "-retry-join", &a]);
    cluster.wait_for_voters(&["A", "B"]);
    let status = status(&cluster, "A").expect("a status").to_string();
    assert!(!status.contains("has its name"), "{status}");
}
