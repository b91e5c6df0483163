//! `agent takeover`: replaces Consul in its own data directories. `docs/internals/takeover.md` has the protocol.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use super::api::ApiFlags;
use super::help::Example as _;
use super::migrate::summary;
use super::{CommandResult, Failure, Io, agent, flags};
use agent_config::Options;
use agent_migrate::Tallies;
use agent_takeover_steps::{self as steps, Observer, Step, Unit};
use agent_types::duration::GoDuration;

/// Environment variable with which tests replace the root directory `/` in the paths of unit files and takeover records.
const ROOT: &str = "AGENT_TAKEOVER_ROOT";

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

/// Runs the command.
pub(super) async fn run(command: Command, io: &mut Io<'_>) -> CommandResult {
    let result = match command {
        Command::Prepare(flags) => {
            let client = flags.consul.api.client(io)?;
            let data_dir = flags.consul.data_dir.as_deref();
            steps::prepare(client, data_dir, flags::on(flags.force), parse_flags, io).await
        }
        Command::Save(flags) => {
            let client = flags.consul.api.client(io)?;
            steps::save(client, flags.consul.data_dir.as_deref()).await
        }
        Command::Undo(flags) => {
            let Some(directory) = flags.data_dir.filter(|path| path.is_dir()) else {
                let text = "-data-dir must name the agent's data directory";
                return Err(Failure::Usage(text.to_owned()));
            };
            steps::undo(&directory, flags::on(flags.force)).await
        }
        Command::Arm(flags) => steps::arm(&flags.step.load(io)?, io).await,
        Command::Watch(flags) => steps::watch(&flags.step.load(io)?, io).await,
        Command::Swap(flags) => {
            let step = Step {
                ignores_clients: flags::on(flags.ignore_clients),
                is_forced: flags::on(flags.force),
                ..flags.step.load(io)?
            };
            steps::swap(&step).await
        }
        Command::Cancel(flags) => steps::cancel(&flags.step.load(io)?, io).await,
        Command::Back(flags) => {
            let step = Step {
                skips_checks: flags::on(flags.skip_checks),
                ignores_datacenters: flags::on(flags.ignore_datacenters),
                ignores_servers: flags::on(flags.ignore_servers),
                ignores_clients: flags::on(flags.ignore_clients),
                is_forced: flags::on(flags.force),
                ..flags.step.load(io)?
            };
            steps::back(&step, io).await
        }
    };
    writeln!(io.out, "{}", result?)?;
    Ok(0)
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
            unit: Unit::new(&self.unit, root.into()).ok_or_else(|| invalid_unit(&self.unit))?,
            wait: self.wait.0,
            parse_flags,
            ignores_clients: false,
            ignores_datacenters: false,
            ignores_servers: false,
            skips_checks: false,
            is_forced: false,
        })
    }
}

fn parse_flags(args: &[String]) -> Result<Options, String> {
    agent::parse(args).map_err(Failure::into_text)
}

fn invalid_unit(name: &str) -> Failure {
    let name = name.strip_suffix(".service").unwrap_or(name);
    Failure::Usage(format!("-unit: {name:?} is not the name of a systemd unit"))
}

impl Observer for Io<'_> {
    fn warn(&mut self, text: &str) {
        Io::warn(self, text);
    }

    fn copied(&mut self, result: &Tallies) {
        // Ignore write errors: the step must complete even if nothing reads the output.
        let _ = self.err.write_all(summary::brief(result).as_bytes());
    }
}

impl From<steps::Error> for Failure {
    fn from(error: steps::Error) -> Self {
        match error {
            steps::Error::Lock(error) => error.into(),
            error => Self::Message(error.to_string()),
        }
    }
}
