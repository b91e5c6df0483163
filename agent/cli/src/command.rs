//! The root of the tree of commands.
//!
//! A command group is an enum with a variant for each subcommand. A variant's doc comment is its line in the group's help. With
//! `defer`, clap builds only the flags of the selected command. The doc comment of a flags struct is the description at the top
//! of that command's own help.

use std::pin::{Pin, pin};

use clap::Subcommand;

use super::help::Example as _;
use super::{
    Binary, CommandResult, Failure, Io, Line, acl, agent, catalog, clone, completion, config,
    connect, debug, event, exec, force_leave, info, intention, join, keygen, keyring, kv, leave,
    lock, maint, members, migrate, monitor, operator, peering, reload, rtt, services, snapshot,
    status, takeover, tls, top, troubleshoot, unsupported, validate, version, watch,
};
use agent_types::version::{AGENT_VERSION, PRODUCT};

/// The commands, in the order of the help.
#[derive(Subcommand)]
#[command(defer = true)]
#[expect(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum Command {
    /// Runs an agent; the default when the first argument is a flag
    #[command(example = "agent -dev")]
    #[command(
        example = "agent -server -bootstrap -node=a -bind=10.0.0.1 -data-dir=/var/lib/consul"
    )]
    #[command(example = "agent -config-dir=/etc/consul.d -retry-join=10.0.0.1")]
    Agent(agent::Flags),
    /// Manages ACL tokens, policies, roles and auth methods
    #[command(subcommand)]
    #[command(example = "acl bootstrap")]
    #[command(example = "acl token create -service-identity=web")]
    Acl(acl::Command),
    /// Queries the catalog: nodes, services and datacenters
    #[command(subcommand, example = "catalog services")]
    Catalog(catalog::Command),
    /// Turns copied data directories into a new cluster
    #[command(example = "clone copy/a copy/b copy/c")]
    Clone(clone::Flags),
    /// Prints the completion script of a shell
    #[command(subcommand, example = "completion bash > /etc/bash_completion.d/agent")]
    Completion(completion::Shell),
    /// Manages config entries
    #[command(subcommand, example = "config write web-defaults.hcl")]
    Config(config::Command),
    /// Runs Envoy proxies, and manages the service mesh and its CA
    #[command(subcommand, example = "connect envoy -sidecar-for=web")]
    Connect(connect::Command),
    /// Collects diagnostics into an archive
    #[command(example = "debug -duration=1m -output=incident")]
    Debug(debug::Flags),
    /// Fires a user event
    #[command(example = "event -name=deploy -service=web v1.2.0")]
    Event(event::Flags),
    /// Runs a command on remote nodes
    #[command(example = "exec -service=web uptime")]
    Exec(exec::Flags),
    /// Forces a failed member into the left state
    #[command(example = "force-leave -prune web-3")]
    ForceLeave(force_leave::Flags),
    /// Prints runtime information about an agent
    #[command(example = "info")]
    Info(info::Flags),
    /// Manages service intentions
    #[command(subcommand, example = "intention create web db")]
    Intention(intention::Command),
    /// Joins an agent to a cluster
    #[command(example = "join 10.0.0.1 10.0.0.2")]
    Join(join::Flags),
    /// Generates a gossip encryption key
    #[command(example = "keygen")]
    Keygen(keygen::Flags),
    /// Manages the gossip encryption keys of a cluster
    #[command(example = "keyring -list")]
    #[command(example = "keyring -install=\"$NEW_KEY\"")]
    Keyring(keyring::Flags),
    /// Reads and writes the key/value store
    #[command(subcommand)]
    #[command(example = "kv put app/port 8080")]
    #[command(example = "kv get app/port")]
    Kv(kv::Command),
    /// Makes an agent leave the cluster gracefully and shut down
    #[command(example = "leave -node=web-3")]
    Leave(leave::Flags),
    /// Runs a command while holding a lock
    #[command(example = "lock locks/backup ./backup.sh")]
    Lock(lock::Flags),
    /// Exchanges a bearer token for an ACL token
    #[command(example = "login -method=ci -bearer-token-file=ci.jwt -token-sink-file=ci.token")]
    #[command(example = "login -renew -method=pods -bearer-token-file=jwt -token-sink-file=token")]
    Login(acl::LoginFlags),
    /// Deletes an ACL token that login created
    #[command(example = "logout -token-file=ci.token")]
    Logout(acl::LogoutFlags),
    /// Controls maintenance mode of a node or a service
    #[command(example = "maint -enable -service=web -reason='database migration'")]
    #[command(example = "maint -disable -service=web")]
    Maint(maint::Flags),
    /// Lists the members of a cluster
    #[command(example = "members")]
    #[command(example = "members -status=failed")]
    Members(members::Flags),
    /// Copies the contents of a Consul cluster to another cluster
    #[command(example = "migrate -from=10.0.0.1:8500 -dry-run")]
    #[command(example = "migrate -from=10.0.0.1:8500 -follow")]
    Migrate(migrate::Flags),
    /// Streams the log of an agent
    #[command(example = "monitor -log-level=debug")]
    Monitor(monitor::Flags),
    /// Manages Raft peers and autopilot, and shows usage
    #[command(subcommand, example = "operator raft list-peers")]
    Operator(operator::Command),
    /// Not supported: peering of clusters. The list of peerings is always empty, and changes are refused
    #[command(subcommand, hide = true)]
    Peering(peering::Command),
    /// Triggers an agent to reload its configuration
    #[command(example = "reload")]
    Reload(reload::Flags),
    /// Not supported: Consul's experimental resource API
    #[command(hide = true)]
    Resource(unsupported::Arguments),
    /// Estimates the network round-trip time between two nodes
    #[command(example = "rtt web-1 db-1")]
    Rtt(rtt::Flags),
    /// Registers, deregisters and exports services
    #[command(subcommand, example = "services register -name=web -port=8080")]
    Services(services::Command),
    /// Saves, restores and inspects snapshots of the cluster state
    #[command(subcommand, example = "snapshot save backup.snap")]
    Snapshot(snapshot::Command),
    /// Shows whether the cluster is healthy, and how to repair it
    #[command(example = "status")]
    #[command(example = "status -format=json")]
    Status(status::Flags),
    /// Replaces Consul in its own data directories
    #[command(subcommand, example = "takeover prepare -token-file=management.token")]
    Takeover(takeover::Command),
    /// Creates certificates for agents
    #[command(subcommand)]
    #[command(example = "tls ca create")]
    #[command(example = "tls cert create -server")]
    Tls(tls::Command),
    /// Shows which clients send the most requests
    #[command(example = "top -sort=writes")]
    Top(top::Flags),
    /// Diagnoses the connection from an Envoy proxy to an upstream
    #[command(subcommand, example = "troubleshoot upstreams")]
    Troubleshoot(troubleshoot::Command),
    /// Validates configuration files
    #[command(example = "validate /etc/consul.d")]
    Validate(validate::Flags),
    /// Prints the version
    #[command(example = "version -format=json")]
    Version(version::Flags),
    /// Watches for changes, and runs a command on each change
    #[command(example = "watch -type=key -key=app/port ./reload.sh")]
    #[command(example = "watch -type=service -service=web")]
    Watch(watch::Flags),
}

impl Command {
    /// The exit code for a failure of the command, including invalid flags.
    pub(super) fn failure_code(&self) -> u8 {
        match self {
            Self::Intention(intention::Command::Check(_)) => intention::CHECK_FAILED,
            _ => 1,
        }
    }
}

/// The tree of all commands. `program` is the name by which the binary was started.
pub(super) fn tree(program: &str) -> clap::Command {
    let root = Command::augment_subcommands(clap::Command::new("agent"));
    root.bin_name(program)
        .about("Runs an agent for service discovery, configuration and service mesh, and manages its cluster")
        .example("agent -dev")
        .example("members")
        .after_help(format!("{PRODUCT} {AGENT_VERSION} is compatible with Consul, and independent of HashiCorp."))
}

/// Runs a command.
pub(super) fn run(
    command: Command,
    line: &Line<'_>,
    io: &mut Io<'_>,
    binary: &Binary,
) -> CommandResult {
    match command {
        Command::Agent(flags) => (binary.daemon)(flags.options()?, io),
        Command::Acl(command) => block_on(acl::run(command, line, io)),
        Command::Catalog(command) => block_on(catalog::run(command, line, io)),
        Command::Clone(flags) => block_on(clone::run(flags, io)),
        Command::Completion(command) => completion::run(command, io),
        Command::Config(command) => block_on(config::run(command, line, io)),
        Command::Connect(command) => block_on(connect::run(command, line, io)),
        Command::Debug(flags) => block_on(debug::run(flags, io)),
        Command::Event(flags) => block_on(event::run(flags, line, io)),
        Command::Exec(flags) => block_on(exec::run(flags, line, io)),
        Command::ForceLeave(flags) => block_on(force_leave::run(flags, io)),
        Command::Info(flags) => block_on(info::run(flags, io)),
        Command::Intention(command) => block_on(intention::run(command, line, io)),
        Command::Join(flags) => block_on(join::run(flags, io)),
        Command::Keygen(flags) => keygen::run(flags, io),
        Command::Keyring(flags) => block_on(keyring::run(flags, line, io)),
        Command::Kv(command) => block_on(kv::run(command, line, io)),
        Command::Leave(flags) => block_on(leave::run(flags, io)),
        Command::Lock(flags) => block_on(lock::run(flags, line, io)),
        Command::Login(flags) => block_on(acl::login(flags, line, io)),
        Command::Logout(flags) => block_on(acl::logout(flags, line, io)),
        Command::Maint(flags) => block_on(maint::run(flags, line, io)),
        Command::Members(flags) => block_on(members::run(flags, io)),
        Command::Migrate(flags) => block_on(migrate::run(flags, io)),
        Command::Monitor(flags) => block_on(monitor::run(flags, io)),
        Command::Operator(command) => block_on(operator::run(command, line, io)),
        Command::Peering(command) => block_on(peering::run(command, line, io)),
        Command::Reload(flags) => block_on(reload::run(flags, io)),
        Command::Resource(_) => Err(unsupported::resource()),
        Command::Rtt(flags) => block_on(rtt::run(flags, io)),
        Command::Services(command) => block_on(services::run(command, line, io)),
        Command::Snapshot(command) => block_on(snapshot::run(command, line, io)),
        Command::Status(flags) => block_on(status::run(flags, io)),
        Command::Takeover(command) => block_on(takeover::run(command, io)),
        Command::Tls(command) => tls::run(command, io),
        Command::Top(flags) => block_on(top::run(flags, line, io)),
        Command::Troubleshoot(command) => block_on(troubleshoot::run(command, line, io)),
        Command::Validate(flags) => validate::run(flags, io, binary),
        Command::Version(flags) => version::run(flags, io, binary),
        Command::Watch(flags) => block_on(watch::run(flags, line, io)),
    }
}

/// Runs an async command on a single-threaded runtime.
fn block_on(command: impl Future<Output = CommandResult>) -> CommandResult {
    let command = pin!(command);
    block_on_dyn(command)
}

/// The non-generic part of [`block_on`], so that the runtime code is compiled once instead of for each command.
fn block_on_dyn(command: Pin<&mut dyn Future<Output = CommandResult>>) -> CommandResult {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| Failure::Message(format!("cannot start the runtime: {e}")))?
        .block_on(command)
}
