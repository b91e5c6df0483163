//! Tests of the help output and of suggestions for typos.

use std::fs;

use tests::run;

#[test]
fn help_shows_the_usage_of_the_named_command() {
    for words in [
        &["kv"][..],
        &["kv", "put"],
        &["operator", "raft", "recover"],
    ] {
        let help = run("agent", &[&["help"], words].concat()).success();
        assert!(
            help.contains(&format!("Usage: agent {} ", words.join(" "))),
            "{help}"
        );
    }
    let name = concat!("consulcluster ", env!("CARGO_PKG_VERSION"));
    assert!(run("agent", &["help"]).success().contains(name));
    let version = run("agent", &["version"]).success();
    assert!(
        version.starts_with(&format!("Consul v1.19.0\n{name} ")),
        "{version}"
    );
}

#[test]
fn mistyped_commands_flags_and_keys_get_a_suggestion() {
    for (words, wanted) in [
        (&["memebrs"][..], "Did you mean 'agent members'?"),
        (&["-bootstrap_expect=3"], "Did you mean -bootstrap-expect?"),
    ] {
        let said = run("agent", words).failure();
        assert!(said.contains(wanted), "{said}");
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("agent.hcl");
    for (text, wanted) in [
        ("retry_jion = []", "retry_jion; did you mean retry_join?"),
        (
            "datadir = \"x\"\nacl { enabeld = true }",
            "acl.enabeld; did you mean acl.enabled?",
        ),
        (
            "default_policy = \"deny\"",
            "did you mean acl.default_policy?",
        ),
        ("telemtry { }", "did you mean telemetry?"),
        ("service { name = \"a\" prot = 1 }", "did you mean port?"),
        ("zzzzzz = 1", "invalid config key zzzzzz\n"),
    ] {
        fs::write(&file, text).unwrap();
        let said = run("agent", &["validate", file.to_str().unwrap()]).failure();
        assert!(said.contains(wanted), "{text}: {said}");
    }
}
