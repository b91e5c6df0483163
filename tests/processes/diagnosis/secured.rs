//! Tests of remedies in a cluster with ACLs whose agents require TLS with client certificates.

use serde_json::Value;
use tests::{Cluster, Output, SERVERS, Signal, eventually, run};

use super::{Remedy, shell};
use crate::security::tls::{Authority, write_authorities, write_certificate, write_config};

const ROOT: &str = "0b7e3c52-8d41-4f6a-9c15-2e7a4d9b6f30";
const RECOVERY: &str = "7c1d9e84-3b52-4a07-8f6e-5d2a0c4b9e13";

/// Configures agents A to D without starting them. Only A has the initial management token.
fn secured() -> Cluster {
    let mut cluster = Cluster::new();
    let authority = Authority::new(&cluster, "authority");
    write_authorities(&cluster, &authority.ca());
    for token in [ROOT, RECOVERY] {
        std::fs::write(cluster.path(token), token).expect("room");
    }
    for name in ["A", "B", "C", "D"] {
        let role = if name == "D" { "-client" } else { "-server" };
        write_certificate(
            &cluster,
            name,
            &authority.issue(role, &cluster.address(name)),
        );
        let initial = if name == "A" { ROOT } else { "" };
        let settings = format!(
            r#"-hcl=ports {{ http = -1 }} autopilot {{ cleanup_dead_servers = false }} retry_interval = "1s"
            acl {{ enabled = true default_policy = "deny"
                tokens {{ initial_management = "{initial}" agent = "{ROOT}" agent_recovery = "{RECOVERY}" }} }}"#
        );
        let tls = write_config(&cluster, name);
        cluster[name].set_common_flags(&["-config-file", &tls, &settings]);
    }
    cluster
}

/// The flags with which a command reaches an agent.
fn flags(cluster: &Cluster, name: &str, token: &str) -> Vec<String> {
    let file = |flag: &str, name: &str| format!("-{flag}={}", cluster.path(name).display());
    vec![
        format!("-http-addr=https://{}:8501", cluster.address(name)),
        file("token-file", token),
        file("ca-file", "ca.pem"),
        file("client-cert", "D.pem"),
        file("client-key", "D-key.pem"),
    ]
}

fn status(cluster: &Cluster, asked: &str, token: &str, format: &str) -> Output {
    let verb = vec!["status".to_owned(), format!("-format={format}")];
    run("agent", &[verb, flags(cluster, asked, token)].concat())
}

/// Waits until `choose` returns `Some` for the reported problems.
#[track_caller]
fn wait_for<T>(
    cluster: &Cluster,
    (asked, token): (&str, &str),
    choose: impl Fn(&[Value]) -> Option<T>,
) -> T {
    eventually(&format!("{asked} reports what is expected"), || {
        let output = status(cluster, asked, token, "json");
        let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let problems = status["Problems"].as_array();
        problems
            .and_then(|all| choose(all))
            .ok_or(format!("{}{}", output.stdout, output.stderr))
    })
}

#[track_caller]
fn wait_for_problem(cluster: &Cluster, asker: (&str, &str), part: &str) -> Remedy {
    let problem = wait_for(cluster, asker, |problems| {
        problems
            .iter()
            .find(|problem| problem.to_string().contains(part))
            .cloned()
    });
    let screen = status(cluster, asker.0, asker.1, "pretty");
    Remedy { problem, screen }
}

#[track_caller]
fn wait_until_well(cluster: &Cluster, asked: &str) {
    wait_for(cluster, (asked, ROOT), |problems| {
        problems.is_empty().then_some(())
    });
}

/// Extracts the command from the text of a step, and runs it on the data directory of a stopped server.
#[track_caller]
fn set_aside(cluster: &Cluster, remedy: &Remedy, number: usize, node: &str) {
    let command = remedy
        .field(number, "Text")
        .split('`')
        .nth(1)
        .expect("a command");
    let directory = format!("={}", cluster[node].data.display());
    shell(cluster, "", &command.replace("=DIR", &directory)).success();
}

#[test]
#[ignore = "make test-all"]
fn lost_servers_rejoin_a_recovered_cluster_after_their_data_is_moved_aside() {
    let mut cluster = secured();
    let a = cluster.address("A");
    // A forms the cluster, so that it has the initial token.
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["B"].start(&["-server", "-retry-join", &a]);
    cluster["C"].start(&["-server", "-retry-join", &a]);
    cluster["D"].start(&["-retry-join", &a]);
    wait_for(&cluster, ("D", ROOT), |problems| match problems {
        [only] => only["What"]
            .as_str()?
            .contains("has 3 servers")
            .then_some(()),
        _ => None,
    });
    // Reach a state in which A has had no leader since its start, and the others have entries that A lacks.
    cluster["A"].kill();
    wait_for_problem(&cluster, ("B", ROOT), "Server A has failed");
    for name in ["B", "C"] {
        cluster[name].kill();
    }
    cluster["A"].start(&["-server"]);

    let remedy = wait_for_problem(&cluster, ("D", ROOT), "recover on A");
    assert!(
        remedy
            .screen
            .stdout
            .contains("On another node, add the flags"),
        "{:?}",
        remedy.screen
    );
    let remedy = wait_for_problem(&cluster, ("A", ROOT), "recover on A");
    let steps = remedy.problem["Steps"].as_array().expect("a list").len();
    remedy.run(&cluster, steps - 1).success();
    cluster["A"].kill();
    cluster["A"].start(&["-server"]);

    let remedy = wait_for_problem(&cluster, ("A", ROOT), "2 members have failed");
    // Start B with its old data, against the advice of the remedy, and then repair it.
    let join = remedy.retry_join(2);
    cluster["B"].start(&["-server", &join]);
    let diverged = wait_for_problem(&cluster, ("B", ROOT), "discard the history of B");
    diverged.run(&cluster, 1).success();
    cluster["B"].wait_for_exit();
    set_aside(&cluster, &remedy, 1, "C");
    for name in ["B", "C"] {
        cluster[name].start(&["-server", &join]);
    }
    // The alarm stays active after the repair. It must still name the server, and must not advise discarding the new data.
    wait_for(&cluster, ("A", ROOT), |problems| {
        let is_over = |problem: &Value| {
            problem["What"]
                .as_str()
                .is_some_and(|what| what.starts_with("Server B, with data"))
                && problem["Steps"][0]["Command"] == ""
        };
        for alarm in problems
            .iter()
            .filter(|problem| problem["Kind"] == "diverged-history")
        {
            let what = alarm["What"].as_str().unwrap_or_default();
            assert!(what.starts_with("Server B"), "{alarm}");
        }
        problems.iter().all(is_over).then_some(())
    });
    wait_until_well(&cluster, "C");
}

#[test]
#[ignore = "make test-all"]
fn an_agent_without_servers_is_diagnosed_with_its_recovery_token() {
    let mut cluster = secured();
    cluster["D"].start(&[]);
    let remedy = wait_for_problem(&cluster, ("D", RECOVERY), "knows no server");
    let refusal = status(&cluster, "D", ROOT, "pretty").failure();
    assert!(refusal.contains("agent_recovery"), "{refusal}");

    cluster["A"].start(&["-server", "-bootstrap"]);
    wait_until_well(&cluster, "A");
    remedy.says(1, "`agent join`");
    let join = [
        vec!["join".to_owned()],
        flags(&cluster, "D", RECOVERY),
        vec![cluster.address("A")],
    ];
    run("agent", &join.concat()).success();
    wait_until_well(&cluster, "D");
    let refusal = status(&cluster, "D", RECOVERY, "pretty").failure();
    assert!(refusal.contains("operator:read"), "{refusal}");
}

#[test]
fn separately_bootstrapped_server_can_be_joined_to_a_cluster_with_acls() {
    let mut cluster = secured();
    cluster["A"].start(&["-server", "-bootstrap"]);
    wait_until_well(&cluster, "A");
    let a = cluster.address("A");
    cluster["B"].start(&["-server", "-retry-join", &a]);
    wait_for_problem(&cluster, ("A", ROOT), "has 2 servers");
    cluster["C"].start(&["-server", "-bootstrap"]);
    // Wait for this line, because C becomes the leader before it stores the cluster ID. Without the ID, it would join the pool
    // and later rejoin it by itself.
    cluster["C"].wait_for_line("consul: formed cluster");
    cluster["C"].kill();
    cluster["C"].start(&["-server", "-retry-join", &a]);

    let remedy = wait_for_problem(&cluster, ("A", ROOT), "C has probably formed");
    remedy.says(3, "On C, stop the agent");
    cluster["C"].signal(Signal::TERM);
    cluster["C"].wait_for_exit();
    set_aside(&cluster, &remedy, 3, "C");
    cluster["C"].start(&["-server"]);
    wait_for_problem(&cluster, ("C", RECOVERY), "no-servers");
    remedy.run(&cluster, 5).success();
    wait_for_problem(
        &cluster,
        ("C", ROOT),
        &format!("has {} servers", SERVERS.len()),
    );
}
