//! Input that `operator local` rejects, and the error messages.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use tests::local_cluster::LocalCluster;
use tests::{Output, eventually, run};

#[test]
fn invalid_input_is_reported_in_one_line_and_starts_no_agent() {
    let cluster = LocalCluster::new("{servers: 3}");
    let single_line = |output: Output| {
        let stderr = output.failure();
        assert_eq!(stderr.lines().count(), 1, "{stderr}");
        stderr
    };

    cluster.write("{servers: 3, client: 1}");
    let output = single_line(cluster.operator("up", &[]));
    assert!(
        output.contains("cluster.yaml: spec: unknown field `client`")
            && output.contains("line 5 column"),
        "{output}"
    );

    cluster.write("{servers: 4}");
    assert!(
        single_line(cluster.operator("up", &[]))
            .contains("spec.servers: servers must be 1, 3, 5 or 7, got 4")
    );

    cluster.write("{servers: 3, bootstrap: {from: {address: 'http://consul.invalid:8500'}}}");
    let output = single_line(cluster.operator("up", &[]));
    assert!(
        output.contains("spec.bootstrap.from only works on Kubernetes")
            && output.contains("agent migrate -from http://consul.invalid:8500 -to URL"),
        "{output}"
    );

    cluster.write("{servers: 3}\n---\na: 1");
    assert!(single_line(cluster.operator("up", &[])).contains("holds 2 YAML documents"));
    cluster.write("{servers: 3}");
    let output = single_line(cluster.operator("up", &["--agent", "/no/such/agent"]));
    assert!(
        output.contains("/no/such/agent is not an executable file"),
        "{output}"
    );

    let busy = std::net::TcpListener::bind(cluster.block.socket(2, 8300)).expect("a free port");
    let output = single_line(cluster.operator("up", &[]));
    assert!(
        output.contains(":8300 for demo-server-1: Address already in use"),
        "{output}"
    );
    drop(busy);

    let output = single_line(run("operator", &["local", "up", "/no/such/file.yaml"]));
    assert!(output.contains("/no/such/file.yaml"), "{output}");
    let output = single_line(run("operator", &["local", "status", "--dir", "/proc"]));
    assert!(output.contains("is not a cluster directory"), "{output}");
    let output = single_line(run(
        "operator",
        &["local", "destroy", "--yes", "--dir", "/no/such/dir"],
    ));
    assert!(output.contains("there is no cluster in"), "{output}");
    assert!(cluster.agents().is_empty());
}

#[test]
fn cluster_with_default_deny_acls_starts_only_if_the_spec_has_the_operators_tokens() {
    let spec = |tokens: &str| {
        let acl = format!("enabled: true, default_policy: deny, tokens: {{{tokens}}}");
        format!("{{servers: 3, config: {{acl: {{{acl}}}}}}}")
    };
    let cluster = LocalCluster::new(&spec(""));
    let output = cluster.operator("up", &["--detach"]).failure();
    assert!(
        output.contains("tokens.initial_management and tokens.agent_recovery are missing"),
        "{output}"
    );
    assert!(cluster.agents().is_empty());
    cluster.write(&spec(
        "initial_management: 6d1c2f5e-2a0f-4b53-9a39-5d1d1f7f7a11, agent_recovery: 0b9be1c4-58f4-4a37-8f6b-3f4c7e7b5a22",
    ));
    cluster.operator("up", &["--detach"]).success();
    cluster.wait_until_steady(3);
    let reply = cluster.server(0).get("/v1/agent/self");
    assert_eq!(reply.expect("an answer").status, 403);
    let file = cluster.folder.path().join("state.snap");
    cluster
        .operator("snapshot", &[tests::local_cluster::path(&file)])
        .success();
    cluster.operator("down", &[]).success();
}

#[test]
fn a_second_operator_and_changes_of_immutable_fields_are_rejected() {
    let cluster = LocalCluster::new("{servers: 1}");
    let mut up = cluster.up();
    cluster.wait_until_steady(1);
    let output = cluster.operator("down", &[]).failure();
    assert!(output.contains("another operator is running"), "{output}");
    assert_eq!(up.interrupt(), Some(0));
    cluster.write("{servers: 1, datacenter: dc2}");
    let output = cluster.operator("up", &["--detach"]).failure();
    assert!(output.contains("spec.datacenter cannot change"), "{output}");
    cluster.write("{servers: 5}");
    let output = cluster.operator("up", &["--detach"]).failure();
    assert!(
        output.contains("at most two at a time, not from 1 to 5"),
        "{output}"
    );
    assert!(cluster.agents().is_empty());
}

/// An older agent cannot read the data of a newer one: the update stops at the first server with an error, and the data
/// is not changed.
#[test]
fn a_downgrade_across_a_data_format_is_rejected_with_an_error() {
    let cluster = LocalCluster::new("{servers: 3}");
    cluster.operator("up", &["--detach"]).success();
    let before = cluster.status()["status"]["clusterID"].clone();
    cluster.kill("demo-server-2");
    eventually("the server has exited", || match cluster.agents().len() {
        2 => Ok(()),
        left => Err(left),
    });
    let file = cluster.dir().join("demo-server-2/raft/identity.json");
    let original = fs::read_to_string(&file).expect("the folder's identity");
    let newer = original.replace("\"version\": 1", "\"version\": 9");
    assert_ne!(original, newer);
    fs::write(&file, &newer).expect("the server is stopped");
    let output = cluster.operator("up", &["--detach"]).failure();
    assert!(
        output.contains("demo-server-2 exited 3 times without responding")
            && output.contains("identity.json")
            && output.contains("version 9 is newer than this binary"),
        "{output}"
    );
    assert_eq!(fs::read_to_string(&file).expect("it is there"), newer);

    // With the original format version, the server becomes a voter again.
    fs::write(&file, original).expect("the server is stopped");
    cluster.operator("up", &["--detach"]).success();
    let status = cluster.wait_until_steady(3);
    assert_eq!(status["clusterID"], before, "{status}");
}

#[test]
fn interrupted_up_command_reports_that_the_cluster_was_not_ready() {
    let cluster = LocalCluster::new("{servers: 1}");
    let agent = cluster.dir().with_extension("sh");
    fs::write(&agent, "#!/bin/sh\nkill $PPID\n").unwrap();
    fs::set_permissions(&agent, fs::Permissions::from_mode(0o700)).unwrap();
    let agent = agent.to_str().unwrap();
    let output = cluster
        .operator("up", &["--detach", "--agent", agent])
        .failure();
    assert!(output.contains("before the cluster was ready"), "{output}");
    let output = cluster.operator("up", &["--agent", agent]).success();
    assert!(output.contains("cluster.yaml --dir "), "{output}");
}
