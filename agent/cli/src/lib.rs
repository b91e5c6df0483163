//! The command line, with a file for each command. All but `agent`, `clone`, `completion`, `keygen`, `tls`, `validate`,
//! `version` and `snapshot inspect` are clients of the HTTP API.
//!
//! Exit codes are Consul's: 0 for success, 1 for a failure, 2 for a negative answer (`members -status` without a match),
//! 127 for a missing or unknown command.

use agent_types::{escape, table};
use std::ffi::OsString;
use std::pin::{Pin, pin};
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::ValueEnum;
use clap::builder::PossibleValue;

mod acl;
pub mod agent;
mod api;
mod catalog;
mod child_process;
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
mod lock;
mod maint;
mod members;
mod migrate;
mod monitor;
mod omissions;
mod operator;
mod peering;
mod reload;
mod rtt;
mod services;
mod snapshot;
mod status;
mod takeover;
#[cfg(test)]
mod tests;
mod tls;
mod top;
mod troubleshoot;
mod unsupported;
mod validate;
mod verb;
pub mod version;
mod watch;

pub use io::{CommandResult, Failure, Io};

/// What the binary adds to the command line.
#[derive(Debug)]
pub struct Binary {
    /// The commit that it was built from; may be empty.
    pub revision: &'static str,
    /// The date of that commit in RFC 3339 format.
    pub build_date: &'static str,
    /// Runs an agent until it stops.
    pub daemon: fn(agent_config::Options, &mut Io<'_>) -> CommandResult,
}

impl Binary {
    /// For command lines that start no agent, such as those that only print the help.
    const WITHOUT_DAEMON: Self = Self {
        revision: "",
        build_date: agent_types::version::UNKNOWN_BUILD_DATE,
        daemon: |_, _| Err(Failure::Message("cannot run an agent here".to_owned())),
    };
}

/// The commands, in the order of the usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Command {
    /// Runs an agent; the default when the first argument is a flag
    Agent,
    /// Manages ACL tokens, policies, roles and auth methods
    Acl,
    /// Queries the catalog: nodes, services and datacenters
    Catalog,
    /// Turns copied data directories into a new cluster
    Clone,
    /// Prints the completion script of a shell
    Completion,
    /// Manages config entries
    Config,
    /// Runs Envoy proxies, and manages the service mesh and its CA
    Connect,
    /// Collects diagnostics into an archive
    Debug,
    /// Fires a user event
    Event,
    /// Runs a command on remote nodes
    Exec,
    /// Forces a failed member into the left state
    ForceLeave,
    /// Prints runtime information about an agent
    Info,
    /// Manages service intentions
    Intention,
    /// Joins an agent to a cluster
    Join,
    /// Generates a gossip encryption key
    Keygen,
    /// Manages the gossip encryption keys of a cluster
    Keyring,
    /// Reads and writes the key/value store
    Kv,
    /// Makes an agent leave the cluster gracefully and shut down
    Leave,
    /// Runs a command while holding a lock
    Lock,
    /// Exchanges a bearer token for an ACL token
    Login,
    /// Deletes an ACL token that login created
    Logout,
    /// Controls maintenance mode of a node or a service
    Maint,
    /// Lists the members of a cluster
    Members,
    /// Copies the contents of a Consul cluster to another cluster
    Migrate,
    /// Streams the log of an agent
    Monitor,
    /// Manages Raft peers and autopilot, and shows usage
    Operator,
    /// Manages peerings with other clusters
    Peering,
    /// Triggers an agent to reload its configuration
    Reload,
    /// Not supported: Consul's experimental resource API
    Resource,
    /// Estimates the network round-trip time between two nodes
    Rtt,
    /// Registers, deregisters and exports services
    Services,
    /// Saves, restores and inspects snapshots of the cluster state
    Snapshot,
    /// Shows whether the cluster is healthy, and how to repair it
    Status,
    /// Replaces Consul in its own data directories
    Takeover,
    /// Creates certificates for agents
    Tls,
    /// Shows which clients send the most requests
    Top,
    /// Finds where the way from an Envoy proxy to an upstream ends
    Troubleshoot,
    /// Validates configuration files
    Validate,
    /// Prints the version
    Version,
    /// Watches for changes, and runs a command at each
    Watch,
}

/// The name of every command, in the order of the usage.
pub fn verbs() -> impl Iterator<Item = &'static str> {
    static VALUES: LazyLock<Vec<PossibleValue>> = LazyLock::new(|| {
        let commands = Command::value_variants().iter();
        commands.filter_map(Command::to_possible_value).collect()
    });
    VALUES.iter().map(PossibleValue::get_name)
}

/// What a command line asks for.
#[derive(Debug, PartialEq, Eq)]
enum Request<'a> {
    /// To run a command with these arguments.
    Run(Command, &'a [String]),
    /// To print the usage.
    Usage,
    /// To install completion in the shells' startup files.
    InstallCompletion,
    /// To remove completion from them.
    UninstallCompletion,
    /// There are no arguments.
    Missing,
    /// There is no such command.
    Unknown(&'a str),
}

/// Runs a command line, which starts with the program's name, and returns its exit code.
pub fn main(args: impl IntoIterator<Item = OsString>, binary: &Binary) -> ExitCode {
    let args: Result<Vec<String>, OsString> = args
        .into_iter()
        .skip(1)
        .map(OsString::into_string)
        .collect();
    let env = |name: &str| std::env::var(name).ok();
    let (mut out, mut err, mut input) = (std::io::stdout(), std::io::stderr(), std::io::stdin());
    let mut io = Io {
        out: &mut out,
        err: &mut err,
        input: &mut input,
        env: &env,
    };
    match args {
        Ok(args) => ExitCode::from(run(&args, &mut io, binary)),
        Err(arg) => ExitCode::from(io.fail(format!("the argument {arg:?} is not valid UTF-8"))),
    }
}

/// Runs a command line without the program's name, and returns its exit code.
fn run(args: &[String], io: &mut Io<'_>, binary: &Binary) -> u8 {
    // The shell asks for completions of a command line.
    if let Some(line) = (io.env)("COMP_LINE") {
        let point = (io.env)("COMP_POINT").and_then(|point| point.parse().ok());
        let line = point
            .and_then(|point: usize| line.get(..point))
            .unwrap_or(&line);
        let result = completion::answer(line, io);
        return io.finish("agent", result);
    }
    if let [help, words @ ..] = args
        && help == "help"
        && words.first().is_some_and(|word| !word.starts_with('-'))
    {
        return run(&[words, &["-help".to_owned()]].concat(), io, binary);
    }
    let (command, args) = match request(args) {
        Request::Run(command, args) => (command, args),
        Request::Usage => return io.finish("agent", Err(Failure::Help(usage()))),
        Request::InstallCompletion => {
            let result = completion::install(io);
            return io.finish("agent", result);
        }
        Request::UninstallCompletion => {
            let result = completion::uninstall(io);
            return io.finish("agent", result);
        }
        Request::Missing => {
            io.finish("agent", Err(Failure::Help(usage())));
            return 127;
        }
        Request::Unknown(word) => {
            io.fail(command::unknown::<Command>("", word));
            return 127;
        }
    };
    let mut out = io::DiscardWhenClosed(&mut *io.out);
    // A stream that is only output ends with its reader.
    let out: &mut dyn std::io::Write = match command {
        Command::Monitor => &mut *out.0,
        _ => &mut out,
    };
    let io = &mut Io {
        out,
        err: &mut *io.err,
        input: &mut *io.input,
        env: io.env,
    };
    let result = run_command(command, args, io, binary);
    let name = command::name(&command);
    let name = match &result {
        // The hint is for the sub-command, which has the flags.
        Err(Failure::Usage(_)) => {
            let words = args.iter().map(String::as_str);
            let words = [name.as_str()].into_iter().chain(words);
            completion::command_path(words, &completion::help).join(" ")
        }
        _ => name,
    };
    io.finish(&name, result)
}

fn run_command(
    command: Command,
    args: &[String],
    io: &mut Io<'_>,
    binary: &Binary,
) -> CommandResult {
    match command {
        Command::Agent => (binary.daemon)(agent::parse(args)?, io),
        Command::Acl => block_on(acl::run(args, io)),
        Command::Catalog => block_on(catalog::run(args, io)),
        Command::Clone => block_on(clone::run(args, io)),
        Command::Completion => completion::run(args, io),
        Command::Config => block_on(config::run(args, io)),
        Command::Connect => block_on(connect::run(args, io)),
        Command::Debug => block_on(debug::run(args, io)),
        Command::Event => block_on(event::run(args, io)),
        Command::Exec => block_on(exec::run(args, io)),
        Command::ForceLeave => block_on(force_leave::run(args, io)),
        Command::Info => block_on(info::run(args, io)),
        Command::Intention => block_on(intention::run(args, io)),
        Command::Join => block_on(join::run(args, io)),
        Command::Keygen => keygen::run(args, io),
        Command::Keyring => block_on(keyring::run(args, io)),
        Command::Kv => block_on(kv::run(args, io)),
        Command::Leave => block_on(leave::run(args, io)),
        Command::Lock => block_on(lock::run(args, io)),
        Command::Login => block_on(acl::login(args, io)),
        Command::Logout => block_on(acl::logout(args, io)),
        Command::Maint => block_on(maint::run(args, io)),
        Command::Members => block_on(members::run(args, io)),
        Command::Migrate => block_on(migrate::run(args, io)),
        Command::Monitor => block_on(monitor::run(args, io)),
        Command::Operator => block_on(operator::run(args, io)),
        Command::Peering => block_on(peering::run(args, io)),
        Command::Reload => block_on(reload::run(args, io)),
        Command::Resource => unsupported::run("resource", unsupported::RESOURCE, args),
        Command::Rtt => block_on(rtt::run(args, io)),
        Command::Services => block_on(services::run(args, io)),
        Command::Snapshot => block_on(snapshot::run(args, io)),
        Command::Status => block_on(status::run(args, io)),
        Command::Takeover => block_on(takeover::run(args, io)),
        Command::Tls => tls::run(args, io),
        Command::Top => block_on(top::run(args, io)),
        Command::Troubleshoot => block_on(troubleshoot::run(args, io)),
        Command::Validate => validate::run(args, io, binary),
        Command::Version => version::run(args, io, binary),
        Command::Watch => block_on(watch::run(args, io)),
    }
}

fn request(args: &[String]) -> Request<'_> {
    let Some(first) = args.first() else {
        return Request::Missing;
    };
    match first.as_str() {
        "-h" | "-help" | "--help" | "help" => Request::Usage,
        "-autocomplete-install" | "--autocomplete-install" => Request::InstallCompletion,
        "-autocomplete-uninstall" | "--autocomplete-uninstall" => Request::UninstallCompletion,
        "-v" | "-version" | "--version" => Request::Run(Command::Version, &[]),
        // `agent -server ...` is short for `agent agent -server ...`.
        flag if flag.starts_with('-') => Request::Run(Command::Agent, args),
        word => match Command::from_str(word, false) {
            Ok(command) => Request::Run(command, &args[1..]),
            Err(_) => Request::Unknown(word),
        },
    }
}

/// Whether this argument asks for the help of a command.
fn is_help(word: &str) -> bool {
    matches!(word, "-h" | "-help" | "--help")
}

fn usage() -> String {
    let (product, version) = (
        agent_types::version::PRODUCT,
        agent_types::version::AGENT_VERSION,
    );
    let commands = command::usage::<Command>("");
    format!(
        "{commands}\n{product} {version} is compatible with Consul, and independent of HashiCorp.\n"
    )
}

/// Runs a command that waits for the network, on a runtime of one thread.
fn block_on(command: impl Future<Output = CommandResult>) -> CommandResult {
    let command = pin!(command);
    block_on_dyn(command)
}

/// Not generic, so that the runtime is compiled once and not for each command.
fn block_on_dyn(command: Pin<&mut dyn Future<Output = CommandResult>>) -> CommandResult {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| Failure::Message(format!("cannot start the runtime: {e}")))?
        .block_on(command)
}
