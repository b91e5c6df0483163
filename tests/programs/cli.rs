//! Checks that the Consul CLI prints the same output against this agent as against Consul.
//!
//! `cli/commands.txt` lists the commands. `cli/masks.sed` masks output that varies between runs, and `cli/differences.sed` masks
//! the known differences and gives their reasons.

use std::fmt::Write as _;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::{fs, thread};

use serde_json::json;
use tests::{Output, eventually};

use crate::https_server::{HttpsServer, Request};
use crate::page::Section;
use crate::secure::{CLIENT, Management, Secure};
use crate::{consul, run, source};

const COMMANDS: &str = include_str!("cli/commands.txt");

/// Shell definitions that precede every command. Redirects stderr to stdout, which preserves the order of the output.
const PRELUDE: &str = r#"set -o pipefail; exec 2>&1; PATH=$HOME/bin:$PATH
field() { sed -nE "s/^$1:? +//p"; }
JWT=eyJhbGciOiJIUzI1NiJ9.e30.c2lnbmF0dXJl"#;

/// A command and its output.
struct Entry {
    line: &'static str,
    output: Output,
    /// The output with variable parts and known differences masked.
    masked: String,
}

/// A mock Kubernetes API that authenticates every token as the service account `default/web`.
fn kubernetes_api(request: &Request) -> (u16, String) {
    let uid = "76091af4-4b56-11e9-ac4b-708b11801cbe";
    let answer = if request.line.contains("/tokenreviews") {
        let user = json!({"username": "system:serviceaccount:default:web", "uid": uid});
        json!({"status": {"authenticated": true, "user": user}})
    } else {
        json!({"metadata": {"namespace": "default", "name": "web", "uid": uid}})
    };
    (200, answer.to_string())
}

/// Runs all commands against a cluster.
fn transcript(mut secure: Secure) -> Vec<Entry> {
    let token = Section::of("Consul's command line").token(&secure);
    fs::create_dir(secure.cluster.path("bin")).expect("a new directory");
    symlink(consul(), secure.cluster.path("bin/consul")).expect("a new link");
    let kubernetes = HttpsServer::new(kubernetes_api);
    secure.write_file("kubernetes.pem", &kubernetes.ca);

    let mut killed = String::new();
    let mut entries = Vec::new();
    for line in COMMANDS.lines() {
        let bash = |line: &str| {
            // The timeout keeps a hanging command from blocking the test.
            let mut command = secure.command("timeout", &token);
            command.args(["120", "bash", "-c", &format!("{PRELUDE}\n{line}")]);
            command.env("A", secure.cluster.address("A"));
            command.env("KUBERNETES", kubernetes.url(""));
            run(command.env("KILLED", &killed))
        };
        if line == "kill" {
            killed = secure.kill_leader();
        } else if let Some(condition) = line.strip_prefix("wait ") {
            eventually(line, || match bash(condition) {
                Output { code: Some(0), .. } => Ok(()),
                output => Err(output.stdout),
            });
        } else if !line.is_empty() && !line.starts_with('#') {
            let (command, must_fail) = line
                .strip_prefix("! ")
                .map_or((line, false), |rest| (rest, true));
            let output = bash(command);
            // Check the exit code, because two clusters that both reject every command would also have equal output.
            assert_eq!(output.code != Some(0), must_fail, "{line}: {output:?}");
            let masked = masked(&secure, &output.stdout);
            entries.push(Entry {
                line,
                output,
                masked,
            });
        }
    }

    let (code, _) = secure.cluster[CLIENT].wait_for_exit();
    assert_eq!(code, Some(0), "the last command makes the client leave");
    entries
}

fn masked(secure: &Secure, output: &str) -> String {
    let output = secure.cluster.block.with_manual_addresses(output);
    let mut sed = Command::new("sed");
    sed.env("LC_ALL", "C").arg("-E");
    for script in ["cli/masks.sed", "cli/differences.sed"] {
        sed.arg("-f").arg(source(script));
    }
    run(sed.arg(secure.write_file("output", &output))).success()
}

#[test]
#[ignore = "make test-all"]
fn consul_cli_prints_the_same_output_as_against_consul() {
    let theirs = thread::Builder::new().name("Consul".to_owned());
    let (ours, theirs) = thread::scope(|scope| {
        let theirs = theirs.spawn_scoped(scope, || {
            transcript(Secure::start_consul(Management::Configured))
        });
        let theirs = theirs.expect("a thread");
        (transcript(Secure::start()), theirs.join())
    });
    let theirs = theirs.expect("the commands work against Consul");

    let mut report = String::new();
    for (ours, theirs) in ours.iter().zip(&theirs) {
        if (ours.output.code, &ours.masked) != (theirs.output.code, &theirs.masked) {
            let _ = writeln!(report, "$ {}", ours.line);
            for (side, Entry { output, .. }) in [("Consul", theirs), ("this agent", ours)] {
                let _ = writeln!(report, "--- {side}: {:?}\n{}", output.code, output.stdout);
            }
        }
    }
    assert!(report.is_empty(), "{report}");
}
