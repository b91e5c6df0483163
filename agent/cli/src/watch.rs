//! `agent watch`: watches for changes, and runs a command on each change.

use std::process::Stdio;

use clap::Args;
use serde_json::Value;

use super::api::{ApiFlags, ServerFlags};
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line, flags};
use agent_config::watch::{TIME_MAX, Target, Watched, state_warning};
use agent_recipes::child_process::{self, RunningCommand, StopSignals};
use agent_recipes::watch::Reader;

const HANDLER_FAILED: &str = "Error executing handler";

/// Runs a command now and at each change of the watched data. The command gets the data as JSON on standard input, and
/// the index in CONSUL_INDEX. If it fails, the exit code is 1. Without a command, prints the data once. SIGINT and SIGTERM are passed on to the command.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    server: ServerFlags,
    /// Type of the watch: key, keyprefix, services, nodes, service, checks, event, connect_roots, connect_leaf or
    /// agent_service
    #[arg(long = "type", default_value = "")]
    kind: String,
    /// Type keyprefix: pass only the changed and the deleted keys, as {"Whole", "Entries", "Deleted"}
    #[arg(long)]
    changes: Option<bool>,
    /// Types services, nodes, service and checks: filter expression, such as 'Service.Port == 80'
    #[arg(long, default_value = "")]
    filter: String,
    /// Type key: key to watch
    #[arg(long, default_value = "")]
    key: String,
    /// Type event: name of the event [default: all]
    #[arg(long, default_value = "")]
    name: String,
    /// Type service: only instances whose checks pass
    // In Consul this flag takes a value, so `true` in `-passingonly true` must not be parsed as the command.
    #[arg(long, num_args = 0..=1)]
    passingonly: Option<bool>,
    /// Type keyprefix: prefix of the keys to watch
    #[arg(long, default_value = "")]
    prefix: String,
    /// Types service, checks and connect_leaf: name of the service; type agent_service: its ID
    #[arg(long, default_value = "")]
    service: String,
    /// Run the command in a shell; -shell=false runs it directly [default: true]
    #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
    shell: bool,
    /// Type checks: state of the checks, such as critical
    #[arg(long, default_value = "")]
    state: String,
    /// Type service: tag of the instances; may be repeated
    #[arg(long)]
    tag: Vec<String>,
    /// Command to run
    #[arg(value_name = "[COMMAND...]", trailing_var_arg = true)]
    command: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [
        Rule::without("-key", "-type=key"),
        Rule::without("-name", "-type=event"),
        Rule::without("-passingonly -tag", "-type=service"),
        Rule::without("-changes -prefix", "-type=keyprefix"),
        Rule::without(
            "-service",
            "-type=service -type=checks -type=connect_leaf -type=agent_service",
        ),
        Rule::without("-shell -shell=false", "arguments"),
        Rule::without("-state", "-type=checks"),
    ];
    ignored::check(line, &rules, io)?;

    let watched = watched(&flags)?;
    if let Some(warning) = state_warning(&flags.state) {
        io.warn(format!("Warning: {warning}"));
    }
    let client = flags.api.client(io)?.with_timeout(TIME_MAX);
    let params = flags.server.params();
    let mut reader = if flags.kind == "keyprefix" && flags::on(flags.changes) {
        Reader::changes(flags.prefix.clone())
    } else {
        Reader::whole(watched)
    };
    if flags.command.is_empty() {
        let found = reader.read(&client, &params).await;
        let found = found.map_err(Failure::because("Error querying Consul agent"))?;
        let text = pretty(&found.map_or(Value::Null, |(value, _)| value))?;
        writeln!(io.out, "{text}")?;
        return Ok(0);
    }

    let mut signals = StopSignals::listen().map_err(Failure::because("Cannot handle signals"))?;
    loop {
        let warn = |error| {
            io.warn(format!(
                "Error querying Consul agent, trying again: {error}"
            ))
        };
        let (value, index) = tokio::select! {
            change = reader.wait_for_change(&client, &params, warn) => change,
            _ = signals.next() => return Ok(0),
        };

        let mut running = start(&flags, &value, index)?;
        tokio::select! {
            status = running.wait() => {
                let status = status.map_err(Failure::because(HANDLER_FAILED))?;
                if !status.success() {
                    return Err(Failure::Message(format!("{HANDLER_FAILED}: {status}")));
                }
            }
            signal = signals.next() => {
                running.stop(signal).await;
                return Ok(0);
            }
        }
    }
}

fn watched(flags: &Flags) -> Result<Watched, Failure> {
    let target = Target {
        kind: &flags.kind,
        key: &flags.key,
        name: &flags.name,
        passing_only: flags.passingonly == Some(true),
        prefix: &flags.prefix,
        service: &flags.service,
        state: &flags.state,
        tags: &flags.tag,
    };
    let watched = target
        .query()
        .map_err(|error| Failure::Message(error.to_string()))?;
    match (flags.filter.as_str(), flags.kind.as_str()) {
        ("", _) => Ok(watched),
        (filter, "services" | "nodes" | "service" | "checks") => {
            Ok(watched.with("filter", Some(filter)))
        }
        (_, kind) => Err(Failure::Message(format!(
            "A watch of the type {kind} has no -filter"
        ))),
    }
}

fn pretty(value: &Value) -> Result<String, Failure> {
    let mut text = Vec::new();
    let indent = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut text, indent);
    serde::Serialize::serialize(value, &mut serializer)
        .map_err(Failure::because("Error encoding output"))?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Starts the command with this data. Changes that occur while it runs are coalesced into one.
fn start(flags: &Flags, value: &Value, index: u64) -> Result<RunningCommand, Failure> {
    let mut command = child_process::command(flags.shell, &flags.command);
    command
        .env("CONSUL_INDEX", index.to_string())
        .stdin(Stdio::piped());
    let input = format!("{value}\n").into_bytes();
    RunningCommand::start(&mut command, input).map_err(Failure::because(HANDLER_FAILED))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(args: &[&str]) -> Result<String, String> {
        let args: Vec<_> = args.iter().map(|&a| a.to_owned()).collect();
        let flags = flags::parse(&args).expect("valid flags");
        match watched(&flags) {
            Ok(watched) => Ok(watched.url().to_owned()),
            Err(Failure::Message(text)) => Err(text),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn every_watch_type_maps_to_its_api_path() {
        for (args, wanted) in [
            (&["-type=key", "-key=a/b"][..], "/v1/kv/a/b"),
            (&["-type", "keyprefix", "-prefix=a/"], "/v1/kv/a/?recurse"),
            (&["-type=services"], "/v1/catalog/services"),
            (
                &["-type=nodes", "-filter=Node==a"],
                "/v1/catalog/nodes?filter=Node%3D%3Da",
            ),
            (
                &[
                    "-type=service",
                    "-service=web",
                    "-tag=x",
                    "-passingonly=true",
                ],
                "/v1/health/service/web?tag=x&passing=1",
            ),
            (
                &["-type=checks", "-state=critical"],
                "/v1/health/state/critical",
            ),
            (
                &["-type=event", "-name=deploy"],
                "/v1/event/list?name=deploy",
            ),
            (&["-type=connect_roots"], "/v1/agent/connect/ca/roots"),
            (
                &["-type=connect_leaf", "-service=web"],
                "/v1/agent/connect/ca/leaf/web",
            ),
            (
                &["-type=agent_service", "-service=web-1"],
                "/v1/agent/service/web-1",
            ),
        ] {
            assert_eq!(path(args).as_deref(), Ok(wanted));
        }
        assert_eq!(
            path(&["-type=zz"]),
            Err("Unsupported watch type: zz".into())
        );
        assert_eq!(path(&[]), Err("Watch type must be specified".into()));
        assert!(path(&["-type=key"]).is_err());
    }
}
