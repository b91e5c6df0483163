use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use agent_io::SeededRandom;

use super::*;
use operator_api::crd::Security;
use operator_kube::OsIssuer;
use operator_plan::security::{Stages, UserSecrets};

fn arguments(node: &str) -> JoinArgs {
    JoinArgs {
        cluster: None,
        node: node.to_owned(),
        services: Vec::new(),
        output: None,
        config_dir: "/etc/agent".to_owned(),
        data_dir: "/var/lib/agent".to_owned(),
    }
}

fn cluster(more: &str) -> (ConsulCluster, ClusterSecrets) {
    let head =
        "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {name: demo}\n";
    let spec = format!("{head}spec: {{externalAccess: {{type: HostPort}}, {more}}}");
    let mut cluster = operator_api::crd::read(&spec).unwrap();
    let stages = Stages::initial(&cluster.spec);
    cluster.status.get_or_insert_default().security = Some(Security {
        gossip: stages.gossip,
        tls: stages.tls,
        acl: stages.acl,
        ..Security::default()
    });
    let user = UserSecrets::default();
    let random = SeededRandom::new(1);
    let secrets = security::issue(&cluster, &user, stages, 0, &random, &OsIssuer).unwrap();
    (cluster, secrets)
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn an_agent_gets_a_private_key_only_if_it_cannot_request_a_certificate() {
    for (more, token, expected) in [
        ("", Some("own"), &["ca.crt", "agent.json"][..]),
        (
            "acl: {enabled: false}",
            None,
            &["ca.crt", "client.crt", "client.key", "agent.json"],
        ),
        ("tls: {mode: Disabled}", Some("own"), &["agent.json"]),
    ] {
        let (cluster, secrets) = cluster(more);
        let files = files(&cluster, &arguments("vm-1"), &[], Some(&secrets), token);
        let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, expected, "{more}");
        let text: String = files.into_iter().map(|(_, content)| content).collect();
        assert_eq!(text.contains("auto_encrypt"), more.is_empty());
        assert!(text.contains(&secrets.gossip_key));
        assert!(
            !text.contains(&secrets.tokens.management) && !text.contains(&secrets.tokens.agent)
        );
    }
}

#[test]
fn pod_node_names_and_shell_metacharacters_are_rejected() {
    let (cluster, _) = cluster("");
    assert!(check_arguments(&cluster, &arguments("demo-server-0")).is_err());
    assert!(check_arguments(&cluster, &arguments("demo-vm")).is_ok());
    for name in ["vm 1", "", "web-"] {
        assert!(identity_name(name, "node").is_err(), "{name}");
    }
    assert!(absolute_path("/etc/$(id)").is_err() && absolute_path("etc").is_err());
}

#[test]
fn only_the_owner_can_read_written_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.json");
    fs::write(&path, "old").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
    write(directory.path(), &[("agent.json", "new".to_owned())]).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "new");
    assert_eq!(mode(&path), 0o600);
}

#[test]
fn install_script_writes_files_verbatim_and_gives_them_the_agents_group() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.json");
    fs::write(&path, "old").unwrap();
    let content = "END\n$(false) '\n".to_owned();
    let script = script(
        directory.path().to_str().unwrap(),
        &[("agent.json", content.clone())],
    );
    // This machine does not have the package's group.
    let script = format!("getent() {{ :; }}\nchgrp() {{ echo \"group $1\"; }}\n{script}");
    let output = Command::new("sh").args(["-c", &script]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(output.stdout.starts_with(b"group consulcluster-agent\n"));
    assert_eq!(fs::read_to_string(&path).unwrap(), content);
    assert_eq!(mode(&path), 0o640);
    let backup = fs::read_to_string(directory.path().join("agent.json~"));
    assert_eq!(backup.unwrap(), "old");
}

#[test]
fn external_access_without_tls_and_acls_causes_a_warning() {
    assert_eq!(security::exposure_warning(&cluster("").0), None);
    let (open, _) = cluster("acl: {enabled: false}, tls: {mode: Disabled}");
    let warning = security::exposure_warning(&open).unwrap();
    assert!(warning.contains("without TLS, ACLs, so"), "{warning}");
}
