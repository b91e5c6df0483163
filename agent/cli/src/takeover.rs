//! `agent takeover`: replaces Consul in its own data directories. `docs/internals/takeover.md` has the protocol.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use super::api::ApiFlags;
use super::help::Example as _;
use super::{CommandResult, Failure, Io, flags};
use agent_client::Client;
use agent_env::Env;
use agent_takeover as takeover;
use agent_types::duration::GoDuration;
use agent_types::escape;
use back::Verb;
use consul::Consul;
use unit::Unit;

mod arm;
mod back;
mod board;
mod consul;
mod copy;
mod decide;
mod fallback;
mod host;
mod invocation;
mod manual;
mod prepare;
mod rehearsal;
mod scratch;
mod swap;
mod unit;

/// Environment variable with which tests replace the root directory `/` in the paths of unit files and takeover records.
const ROOT: &str = "AGENT_TAKEOVER_ROOT";

/// Maximum number of hosts listed in a message.
const NAMES_MAX: usize = 20;

#[derive(Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Step 1, on all hosts: rehearses the swap while Consul keeps serving
    #[command(example = "takeover prepare -token-file=management.token")]
    Prepare(PrepareFlags),
    /// Step 2, on all hosts: lets each client swap itself once the servers are swapped
    #[command(example = "takeover arm -token-file=takeover.token")]
    Arm(ArmFlags),
    /// Step 3, on all servers at once: replaces Consul
    #[command(example = "takeover swap -token-file=management.token")]
    Swap(SwapFlags),
    /// Disarms a host, and undoes a swap before the new cluster has formed
    #[command(example = "takeover cancel -token-file=management.token")]
    Cancel(CancelFlags),
    /// Returns to Consul with all writes: first on the servers, then on the clients
    #[command(example = "takeover back -token-file=management.token")]
    Back(BackFlags),
    /// For a swap by hand: saves the last snapshot on Consul's leader
    #[command(example = "takeover save -token-file=management.token")]
    Save(SaveFlags),
    /// For a swap by hand: gives the data directory of a stopped agent back to Consul
    #[command(example = "takeover undo -data-dir=/opt/consul")]
    Undo(UndoFlags),
    #[command(hide = true)]
    Watch(ArmFlags),
}

/// Saves the last snapshot on Consul's leader, and verifies that it contains all writes. Run this after you have replaced Consul
/// on the followers, as Consul's user or as root, with a management token.
#[derive(Args)]
pub(crate) struct SaveFlags {
    #[command(flatten)]
    consul: ConsulFlags,
}

/// Checks that this agent can replace the Consul agent on this host. On the leader, it also converts a snapshot, and compares
/// the result with Consul's responses. A failure disarms the host. Run this as Consul's user or as root; a server needs a
/// management token.
#[derive(Args)]
pub(crate) struct PrepareFlags {
    #[command(flatten)]
    consul: ConsulFlags,
    /// Prepare the host although the rehearsal has found errors
    #[arg(long)]
    force: Option<bool>,
}

/// Readies a prepared host for the swap. A client gets a systemd unit that replaces Consul once the new servers have a leader.
/// Run this as root, with a token that can write the keys below consulcluster-takeover/.
#[derive(Args)]
pub(crate) struct ArmFlags {
    #[command(flatten)]
    step: StepFlags,
}

/// Replaces Consul with this binary. Run this as root on all servers at once, with a management token. On a client, it does
/// what an armed client does by itself.
#[derive(Args)]
pub(crate) struct SwapFlags {
    #[command(flatten)]
    step: StepFlags,
    /// On a server: proceed although some clients are not armed
    #[arg(long)]
    ignore_clients: Option<bool>,
    /// Swap without checking this host again, and on a client without checking the servers
    #[arg(long)]
    force: Option<bool>,
}

/// Disarms this host. If the swap has begun, also starts Consul again, unless that could lose writes. Run this as root, first on
/// all servers at once.
#[derive(Args)]
pub(crate) struct CancelFlags {
    #[command(flatten)]
    step: StepFlags,
}

/// Returns to Consul, and copies the writes of the new cluster. Run this as root, first on all servers at once, with a management
/// token from before the swap.
#[derive(Args)]
pub(crate) struct BackFlags {
    #[command(flatten)]
    step: StepFlags,
    /// On a server: proceed although some clients seem to run Consul
    #[arg(long)]
    ignore_clients: Option<bool>,
    /// On a server: confirm that other datacenters do not write to this one
    #[arg(long)]
    ignore_datacenters: Option<bool>,
    /// On a server: proceed although lost servers may have later writes
    #[arg(long)]
    ignore_servers: Option<bool>,
    /// Do not check Consul's configuration, the token, or that Consul has a record of the swap
    #[arg(long)]
    skip_checks: Option<bool>,
    /// On a server: proceed without the objects that Consul refuses
    #[arg(long)]
    force: Option<bool>,
}

/// Gives the data directory of a stopped agent back to Consul. The current services, checks and maintenance modes are kept, and a
/// server gets back its Raft data from before the takeover.
#[derive(Args)]
pub(crate) struct UndoFlags {
    /// Data directory of the agent
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Proceed although the new cluster has formed; Consul will lack the writes of that cluster
    #[arg(long)]
    force: Option<bool>,
}

#[derive(Args)]
struct ConsulFlags {
    #[command(flatten)]
    api: ApiFlags,
    /// Data directory of the agent [default: the one that it reports]
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

#[derive(Args)]
struct StepFlags {
    #[command(flatten)]
    api: ApiFlags,
    /// Consul's systemd unit
    #[arg(long, default_value = "consul")]
    unit: String,
    /// Maximum time to wait for other hosts or for an agent
    #[arg(long, default_value = "2m")]
    wait: GoDuration,
}

/// The settings of a step that controls Consul's unit.
struct Step {
    /// HTTP client for the local agent, which may be Consul or this agent.
    client: Client,
    token: Option<String>,
    unit: Unit,
    wait: Duration,
    ignores_clients: bool,
    ignores_datacenters: bool,
    ignores_servers: bool,
    skips_checks: bool,
    is_forced: bool,
}

/// Runs the command.
pub(super) async fn run(command: Command, io: &mut Io<'_>) -> CommandResult {
    let env = Env::real();
    let result = match command {
        Command::Prepare(flags) => prepare::prepare(&env, flags, io).await,
        Command::Save(flags) => {
            return manual::save(&env, &flags.consul.connect(io).await?, io).await;
        }
        Command::Undo(flags) => return manual::undo(&env, flags, io).await,
        Command::Arm(flags) => arm::arm(&flags.step.load(io)?, io).await,
        Command::Watch(flags) => {
            let step = flags.step.load(io)?;
            arm::watch(&step.unit, step.wait, io).await
        }
        Command::Swap(flags) => {
            let step = Step {
                ignores_clients: flags::on(flags.ignore_clients),
                is_forced: flags::on(flags.force),
                ..flags.step.load(io)?
            };
            swap::swap(&step).await
        }
        Command::Cancel(flags) => back::run(Verb::Cancel, &flags.step.load(io)?, io).await,
        Command::Back(flags) => {
            let step = Step {
                skips_checks: flags::on(flags.skip_checks),
                ignores_datacenters: flags::on(flags.ignore_datacenters),
                ignores_servers: flags::on(flags.ignore_servers),
                ignores_clients: flags::on(flags.ignore_clients),
                is_forced: flags::on(flags.force),
                ..flags.step.load(io)?
            };
            back::run(Verb::Back, &step, io).await
        }
    };
    writeln!(io.out, "{}", result?)?;
    Ok(0)
}

impl ConsulFlags {
    async fn connect(self, io: &mut Io<'_>) -> Result<Consul, Failure> {
        Consul::find(self.api.client(io)?, self.data_dir.as_deref()).await
    }
}

impl StepFlags {
    fn load(mut self, io: &mut Io<'_>) -> Result<Step, Failure> {
        // Ignore SIGHUP, so that a broken ssh connection does not end a step during the outage. The signal handler stays
        // installed after its stream is dropped.
        drop(signal(SignalKind::hangup()).map_err(Failure::because("Cannot handle signals"))?);
        let root = (io.env)(ROOT).unwrap_or_else(|| "/".to_owned());
        Ok(Step {
            token: self.api.load_token(io)?,
            client: self.api.client(io)?,
            unit: Unit::new(&self.unit, root.into())?,
            wait: self.wait.0,
            ignores_clients: false,
            ignores_datacenters: false,
            ignores_servers: false,
            skips_checks: false,
            is_forced: false,
        })
    }
}

fn ensure(holds: bool, message: impl FnOnce() -> String) -> Result<(), Failure> {
    holds
        .then_some(())
        .ok_or_else(|| Failure::Message(message()))
}

/// Adds the next step to the message of a failure.
fn with_next(next: &str) -> impl FnOnce(Failure) -> Failure {
    move |failure| match failure {
        Failure::Message(text) => {
            let text = text.trim_end_matches(['.', ' ']);
            Failure::Message(format!("{text}.\nNext: {next}"))
        }
        other => other,
    }
}

/// The output of a step on a host that already runs this agent.
fn swapped(node: &str) -> String {
    format!("{node} is swapped.\nNext: run 'agent status'.")
}

fn names(hosts: &[String]) -> String {
    let (shown, rest) = hosts.split_at(hosts.len().min(NAMES_MAX));
    let shown = escape::lines(&shown.join(", ")).to_string();
    match rest.len() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

impl From<takeover::Error> for Failure {
    fn from(error: takeover::Error) -> Self {
        Self::Message(format!("Error: {error}"))
    }
}
