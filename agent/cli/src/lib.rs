//! The command line interface, with one file for each command. All commands except `agent`, `clone`, `completion`, `keygen`,
//! `tls`, `validate`, `version` and some of `snapshot` are clients of the HTTP API.
//!
//! The commands form a tree, whose root is in `command.rs`. `place.rs` resolves a command line to a command in the tree, and
//! `line.rs` parses the remaining arguments. Help, completion and suggestions are derived from the same tree.
//!
//! Exit codes are Consul's: 0 for success, 1 for a failure, 2 for a negative answer (`members -status` without a match),
//! 127 for a missing or unknown command.
//!
//! May use the groups from `from-consul` down. A command reaches a running node only through its API.

use agent_types::{escape, table};
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

mod acl;
pub mod agent;
mod api;
mod catalog;
mod clone;
mod command;
mod completion;
mod config;
mod connect;
mod debug;
mod document_file;
mod event;
mod exec;
mod flags;
mod force_leave;
mod help;
mod history;
mod ignored;
mod info;
mod intention;
mod io;
mod join;
mod keygen;
mod keyring;
mod kv;
mod leave;
mod line;
mod lock;
mod maint;
mod members;
mod migrate;
mod monitor;
mod omissions;
mod operator;
mod peering;
mod place;
mod reload;
mod report_file;
mod rtt;
mod services;
mod snapshot;
mod status;
mod suggestion;
mod takeover;
#[cfg(test)]
mod tests;
mod tls;
mod top;
mod troubleshoot;
mod unsupported;
mod validate;
mod verb;
mod version;
mod watch;

use command::Command;
pub use io::{CommandResult, Failure, Io};
use line::Line;
use place::{Place, Request};

/// Default name of the binary, used if the command line does not provide one.
const PROGRAM: &str = "agent";

/// Exit code if the first argument is missing or is not a command. Source: Consul.
const NO_COMMAND: u8 = 127;

/// The build information and the daemon entry point, which the binary's `main` supplies.
#[derive(Debug)]
pub struct Binary {
    /// The commit that the binary was built from; may be empty.
    pub revision: &'static str,
    /// The date of that commit in RFC 3339 format.
    pub build_date: &'static str,
    /// Runs an agent until it stops.
    pub daemon: fn(agent_config::Options, &mut Io<'_>) -> CommandResult,
}

/// The names of all top-level commands, including hidden ones.
pub fn verbs() -> Vec<String> {
    let tree = command::tree(PROGRAM);
    let commands = tree.get_subcommands();
    commands
        .map(|command| command.get_name().to_owned())
        .collect()
}

/// All commands that can be run, such as `kv get`, including hidden ones.
pub fn commands() -> Vec<String> {
    let tree = command::tree(PROGRAM);
    let mut places = vec![Place::root(&tree)];
    let mut commands = Vec::new();
    while let Some(place) = places.pop() {
        if place.is_group() {
            places.extend(place.children());
        } else {
            commands.push(place.words().join(" "));
        }
    }
    commands
}

/// Runs a command line, which starts with the program's name, and returns its exit code.
pub fn main(args: impl IntoIterator<Item = OsString>, binary: &Binary) -> ExitCode {
    let mut args = args.into_iter();
    let path = args.next().unwrap_or_default();
    let program = Path::new(&path).file_name().and_then(|name| name.to_str());
    let args: Result<Vec<String>, OsString> = args.map(OsString::into_string).collect();

    let env = |name: &str| std::env::var(name).ok();
    let mut io = Io {
        out: &mut std::io::stdout(),
        err: &mut std::io::stderr(),
        input: &mut std::io::stdin(),
        env: &env,
    };
    match args {
        Ok(args) => ExitCode::from(run(program.unwrap_or(PROGRAM), &args, &mut io, binary)),
        Err(arg) => ExitCode::from(io.fail(format!("the argument {arg:?} is not valid UTF-8"))),
    }
}

/// Runs a command line, and returns its exit code. `program` is the name of the binary, or of the link to it.
fn run(program: &str, args: &[String], io: &mut Io<'_>, binary: &Binary) -> u8 {
    let tree = command::tree(program);

    // A shell sets `COMP_LINE` when it requests completions.
    if let Some(line) = (io.env)("COMP_LINE") {
        let point = (io.env)("COMP_POINT").and_then(|point| point.parse().ok());
        let line = point
            .and_then(|point: usize| line.get(..point))
            .unwrap_or(&line);
        let result = completion::answer(&tree, line, io);
        return io.finish(program, result);
    }

    let args = match args.first().map(String::as_str) {
        Some("-autocomplete-install" | "--autocomplete-install") => {
            let result = completion::install(io);
            return io.finish(program, result);
        }
        Some("-autocomplete-uninstall" | "--autocomplete-uninstall") => {
            let result = completion::uninstall(io);
            return io.finish(program, result);
        }
        Some("-v" | "-version" | "--version") => vec!["version".to_owned()],
        // `agent -server ...` is short for `agent agent -server ...`.
        Some(flag) if flag.starts_with('-') && !flags::is_help(flag) => {
            if let Some(hint) = suggestion::flag_before_command(&tree, args) {
                io.warn(hint);
            }
            [&["agent".to_owned()], args].concat()
        }
        _ => args.to_vec(),
    };

    match place::request(&tree, &args) {
        Request::Run(place, args) => run_command(&place, args, io, binary),
        Request::Help(place) => print_help(&place, io),
        Request::Missing(root) if root.is_root() => {
            print_help(&root, io);
            NO_COMMAND
        }
        Request::Missing(group) => io.fail(help::page(&group).trim_end()),
        Request::Unknown(group, word) => {
            let code = io.fail(suggestion::unknown_command(&group, word));
            if group.is_root() { NO_COMMAND } else { code }
        }
    }
}

/// Runs the command at `place` with its flags and arguments, and returns its exit code.
fn run_command(place: &Place<'_>, args: &[String], io: &mut Io<'_>, binary: &Binary) -> u8 {
    let result = match Line::read(place, args) {
        Ok(line) => run_line(&line, io, binary),
        Err(flags::Error::Help) => return print_help(place, io),
        Err(error) => Err(error.explain(place.definition())),
    };

    if matches!(result, Err(Failure::Usage(_))) && line::may_ask_for_help(place, args) {
        return print_help(place, io);
    }

    let has_failed = result.is_err();
    match io.finish(&place.invocation(), result) {
        1 if has_failed => line::failure_code(place),
        code => code,
    }
}

fn run_line(line: &Line<'_>, io: &mut Io<'_>, binary: &Binary) -> CommandResult {
    line.check_flag_positions()?;
    let command = line.parse()?;

    let mut out = io::DiscardWhenClosed(&mut *io.out);
    // `monitor` only streams output, so it must stop when its reader closes the pipe.
    let out: &mut dyn std::io::Write = match command {
        Command::Monitor(_) => &mut *out.0,
        _ => &mut out,
    };
    let io = &mut Io {
        out,
        err: &mut *io.err,
        input: &mut *io.input,
        env: io.env,
    };
    command::run(command, line, io, binary)
}

fn print_help(place: &Place<'_>, io: &mut Io<'_>) -> u8 {
    let written = io.out.write_all(help::page(place).as_bytes());
    io.finish(
        &place.invocation(),
        written.map(|()| 0).map_err(Failure::from),
    )
}
