//! The entry point of the `consul` image, without Docker: which command it runs for its arguments and variables.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Output};

use tempfile::TempDir;
use tests::{binary, source_path};

/// Stubs for the commands in the image. They print their arguments, except that `consul help` runs the real agent.
const COMMANDS: [(&str, &str); 5] = [
    (
        "consul",
        r#"[ "$1" != help ] || exec "$AGENT" "$@"; echo "consul $*${CONSUL_LOCAL_CONFIG:+ (variable is set)}""#,
    ),
    ("setpriv", r#"echo "setpriv $*""#),
    ("chown", r#"echo "chown $*""#),
    (
        "id",
        r#"case $* in -u) echo "${CALLER:-100}" ;; "-u consul") echo 100 ;; -G) echo 0 16 ;; "-G consul") echo 1000 17 ;; *) echo 1000 ;; esac"#,
    ),
    (
        "ip",
        r#"[ "$6" != eth0 ] || echo '2: eth0    inet 192.0.2.7/24 brd 192.0.2.255 scope global eth0'"#,
    ),
];

struct Container {
    directory: TempDir,
}

impl Container {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        for (name, script) in COMMANDS {
            let file = directory.path().join(name);
            fs::write(&file, format!("#!/bin/sh\n{script}\n")).expect("a new file");
            fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).expect("our own file");
        }
        Self { directory }
    }

    fn run(&self, variables: &[(&str, &str)], arguments: &str) -> Output {
        let directory = self.directory.path();
        let mut command = Command::new(source_path("deploy/consul-entrypoint"));
        command.current_dir(directory).env_clear();
        command.env("PATH", format!("{}:/usr/bin:/bin", directory.display()));
        command.env("AGENT", binary("agent"));
        command.envs([("CONSUL_DATA_DIR", "data"), ("CONSUL_CONFIG_DIR", "config")]);
        command.envs(variables.iter().copied());
        command.args(arguments.split(' '));
        command.output().expect("the script starts")
    }

    /// The commands that the script runs, one per line.
    #[track_caller]
    fn commands(&self, variables: &[(&str, &str)], arguments: &str) -> String {
        let output = self.run(variables, arguments);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }
}

#[test]
fn only_the_agent_subcommand_gets_default_flags() {
    let container = Container::new();
    for (arguments, expected) in [
        (
            "agent -server",
            "consul agent -data-dir=data -config-dir=config -server",
        ),
        ("agent -dev", "consul agent -config-dir=config -dev"),
        ("consul agent -server", "consul agent -server"),
        ("-dev", "consul agent -config-dir=config -dev"),
        ("kv get key", "consul kv get key"),
        ("-version", "consul -version"),
        ("echo another program", "another program"),
    ] {
        assert_eq!(container.commands(&[], arguments), expected);
    }
}

#[test]
fn consul_agent_prints_a_hint_that_it_gets_no_default_flags() {
    let output = Container::new().run(&[], "consul agent -dev");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        message.contains("start the command with 'agent'"),
        "{output:?}"
    );
}

#[test]
fn consul_local_config_is_written_to_a_file_and_unset() {
    let container = Container::new();
    let json = r#"{"node_meta": {"note": "a\nb %s"}}"#;
    let command = container.commands(&[("CONSUL_LOCAL_CONFIG", json)], "agent -dev");
    assert_eq!(command, "consul agent -config-dir=config -dev");
    let file = container.directory.path().join("config/local.json");
    assert_eq!(fs::read_to_string(file).expect("a file").trim(), json);
}

#[test]
fn interface_variables_resolve_to_addresses_or_prevent_the_start() {
    let container = Container::new();
    for (variable, flag) in [
        ("CONSUL_BIND_INTERFACE", "-bind"),
        ("CONSUL_CLIENT_INTERFACE", "-client"),
    ] {
        assert_eq!(
            container.commands(&[(variable, "eth0")], "agent -dev"),
            format!("consul agent -config-dir=config {flag}=192.0.2.7 -dev")
        );
        let output = container.run(&[(variable, "eth9")], "agent -dev");
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(message.contains("'eth9' has no IPv4 address"), "{output:?}");
        assert!(!output.status.success() && output.stdout.is_empty());
    }
}

#[test]
fn root_chowns_the_directories_and_drops_its_privileges() {
    let container = Container::new();
    let root = [("CALLER", "0"), ("CONSUL_UID", "54321")];
    assert_eq!(
        container.commands(&root, "members"),
        "chown 54321:1000 data\nchown 54321:1000 config\n\
         setpriv --reuid=54321 --regid=1000 --groups=1000,16,17 consul members"
    );
    let unmanaged = [("CALLER", "0"), ("CONSUL_DISABLE_PERM_MGMT", "")];
    assert_eq!(container.commands(&unmanaged, "members"), "consul members");
}
