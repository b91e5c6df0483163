//! Entry point of the command line. It passes the daemon and this build's revision to `agent-cli`.

use std::ffi::OsString;
use std::process::ExitCode;

use crate::{BUILD_DATE, REVISION, daemon};
use agent_cli::{Binary, CommandResult, Failure, Io};
use agent_config::Options;

/// Runs a command line, which starts with the binary's name, and returns its exit code.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let binary = Binary {
        revision: REVISION,
        build_date: BUILD_DATE,
        daemon: run_daemon,
    };
    agent_cli::main(args, &binary)
}

fn run_daemon(options: Options, io: &mut Io<'_>) -> CommandResult {
    daemon::run(options, io.out, io.env)
        .map_err(|error| Failure::startup(&error, daemon::permission::remedy(&error)))
}
