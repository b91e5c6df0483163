//! `operator local up`: continuously reconciles a local cluster with its manifest.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use agent_encryption::PrivateKeys;
use agent_types::colour::Tone;
use anyhow::{Result, bail};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::hints::{self, Hint, display_path, own_command, shell_path};
use super::preflight::{
    check_addresses, check_change, check_new, check_rolling_change, read_cluster, resumed_cluster,
    warn,
};
use super::progress::Progress;
use super::{ClusterSelector, advice, copy, down, locate, snapshot};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus};
use operator_local::cluster_dir::ClusterDir;
use operator_local::{Local, address, process, program};
use operator_plan::observe::Observed;
use operator_plan::plan::{ClusterState, Launch, Plan, Stall, Step, Waiting};

/// Interval between observations while a change is in progress. Agents complete most changes in 50 to 100 ms.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval between observations for changes that take longer than [`SLOW_AFTER`].
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Duration after which a change counts as slow.
const SLOW_AFTER: Duration = Duration::from_secs(5);
/// Interval between full observations of a steady cluster.
const STEADY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for cheap checks: whether a process ended or the file changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before a failed step is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum interval between status writes if only counters and indexes have changed.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The manifest that `operator local up` uses if no file is given.
const DEFAULT_CLUSTER: &str = include_str!("../../../local/demo.yaml");

/// Arguments of `operator local up`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// File with the ConsulCluster [default: three servers, two clients and the web interface]
    file: Option<PathBuf>,
    /// Directory for data and logs of the agents [default: .consulcluster/NAME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Continue with the ConsulCluster that was last used, instead of a file; needs --dir unless
    /// .consulcluster has exactly one cluster
    #[arg(long, conflicts_with = "file")]
    resume: bool,
    /// Exit when the cluster is ready and leave the agents running
    #[arg(long)]
    detach: bool,
    /// Path of the agent binary [default: next to the operator binary, else on PATH]
    #[arg(long, value_name = "PATH", env = "CONSULCLUSTER_AGENT")]
    agent: Option<PathBuf>,
    /// IP address of the first server; the other agents use the following addresses [default:
    /// 127.0.0.1]
    #[arg(long, value_name = "IP")]
    bind_base: Option<Ipv4Addr>,
    /// File with the private key of an encrypted snapshot in spec.restoreFrom; may be repeated
    #[arg(long, value_name = "FILE")]
    private_key: Vec<PathBuf>,
}

/// Runs the sub-command.
pub(super) async fn run(args: Args) -> Result<()> {
    let mut interrupt = Interrupt::new()?;
    let mut up = Up::new(&args)?;
    let end = up.reconcile(&mut interrupt).await;
    if args.detach {
        return end;
    }
    // Without --detach, the agents never outlive the operator.
    if let Ok(()) = end {
        up.progress.step("interrupted: stopping the agents");
    }
    down::stop_all(&mut up.local, &mut up.progress).await?;
    end?;
    let data = up.local.cluster_dir().path().display().to_string();
    let mut next = format!("{} local up", own_command());
    next.extend(args.file.map(|file| format!(" {}", shell_path(&file))));
    next.extend(args.resume.then_some(" --resume"));
    next.extend(args.dir.map(|dir| format!(" --dir {}", shell_path(&dir))));
    up.progress.print(&format!("the data is in {data}"));
    up.progress.hint(&Hint::command("next", next));
    Ok(())
}

/// SIGINT, SIGTERM and SIGHUP.
struct Interrupt {
    int: Signal,
    term: Signal,
    hangup: Signal,
}

impl Interrupt {
    fn new() -> Result<Self> {
        Ok(Interrupt {
            int: signal(SignalKind::interrupt())?,
            term: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Sleeps for `time` and returns true if a signal arrived first. Cancel safe.
    async fn within(&mut self, time: Duration) -> bool {
        tokio::select! {
            _ = self.int.recv() => true,
            _ = self.term.recv() => true,
            _ = self.hangup.recv() => true,
            () = tokio::time::sleep(time) => false,
        }
    }
}

/// The ConsulCluster file, watched for changes.
struct File {
    path: PathBuf,
    seen: Option<(SystemTime, u64)>,
}

impl File {
    fn new(path: &Path) -> Self {
        let mut file = File {
            path: path.to_owned(),
            seen: None,
        };
        file.changed();
        file
    }

    /// Whether the file changed since the last call.
    fn changed(&mut self) -> bool {
        let meta = std::fs::metadata(&self.path);
        let now = meta
            .and_then(|meta| Ok((meta.modified()?, meta.len())))
            .ok();
        // A missing file is not a change: it is probably being replaced.
        let changed = now.is_some() && now != self.seen;
        self.seen = now.or(self.seen);
        changed
    }
}

struct Up {
    local: Local,
    progress: Progress,
    file: Option<File>,
    /// The keys for `spec.restoreFrom`.
    keys: Option<PrivateKeys>,
    detach: bool,
    steady: bool,
    ever_steady: bool,
    /// The last printed reason why the operator is idle.
    rests: Option<String>,
    /// The last step and its error, if the step failed. On a retry, the error is printed only if it has changed.
    failure: Option<(Step, String)>,
    kept: Option<(ConsulClusterStatus, Instant)>,
    /// The hints printed at the last steady state, so that they are not repeated.
    hints: Vec<Hint>,
}

impl Up {
    fn new(args: &Args) -> Result<Self> {
        let file = args.file.as_deref().map(File::new);
        let resumed = if args.resume {
            let selector = ClusterSelector {
                name: None,
                dir: args.dir.clone(),
            };
            let dir = ClusterDir::open_read_only(&locate::find(&selector)?)?;
            Some(locate::driver(dir)?)
        } else {
            None
        };

        let cluster = match (&args.file, &resumed) {
            (Some(path), _) => read_cluster(path)?,
            (None, Some(before)) => resumed_cluster(before)?,
            (None, None) => operator_api::crd::read(DEFAULT_CLUSTER)?,
        };
        warn(&cluster);
        let keys = PrivateKeys::read_all(&args.private_key)?;

        let agent = args
            .agent
            .as_deref()
            .or(resumed.as_ref().map(Local::program));
        let program = program(agent)?;
        let name = cluster.metadata.name.clone().unwrap_or_default();
        if let Some(base) = args.bind_base {
            address::check(base)?;
        }

        let dir = match &resumed {
            Some(before) => before.cluster_dir().path().to_owned(),
            None => locate::path(&name, args.dir.as_deref()),
        };
        if !locate::is_cluster(&dir) {
            check_new(
                &cluster,
                args.bind_base.unwrap_or(address::BASE),
                keys.as_ref(),
            )?;
        }

        let cluster_dir = ClusterDir::open(&dir)?;
        let agent = PathBuf::from(display_path(&program));
        let state = copy::adopt(&cluster_dir, cluster_dir.load(), &agent)?;
        let found = process::find(cluster_dir.path(), program.file_name().unwrap_or_default());
        let before = state.cluster.as_ref();
        if let Some(before) = before {
            check_change(before, &cluster)?;
            if !found.is_empty() {
                check_rolling_change(before, &cluster)?;
            }
        }

        let known = locate::base(&state, &found);
        let base = args.bind_base.unwrap_or(known);
        // Addresses may change between runs, because servers identify each other by ID. But a running server cannot change its
        // address.
        if base != known && !found.is_empty() {
            bail!(
                "the servers in {} use addresses starting at {known} and cannot change addresses until `operator local down`",
                cluster_dir.path().display()
            );
        }

        let status = before.and_then(|before| before.status.clone());
        let cluster = ConsulCluster { status, ..cluster };
        snapshot::check_restore_file(&cluster, keys.as_ref())?;
        let mut local = Local::new(cluster_dir, state, program, base, cluster);
        check_addresses(&mut local)?;
        // From here on `locate::is_cluster` recognizes the directory.
        local.save_resource()?;

        Ok(Up {
            local,
            progress: Progress::new(),
            file,
            keys,
            detach: args.detach,
            steady: false,
            ever_steady: false,
            rests: None,
            failure: None,
            kept: None,
            hints: Vec::new(),
        })
    }

    /// Runs until interrupted or, with --detach, until the cluster is ready.
    async fn reconcile(&mut self, interrupt: &mut Interrupt) -> Result<()> {
        let desired = self.local.desired();
        self.progress.print(&format!(
            "{}: {} servers, {} clients, data in {}",
            desired.name,
            desired.servers,
            desired.client_slots.len(),
            self.local.cluster_dir().path().display()
        ));

        let mut waiting_since = Instant::now();
        loop {
            let observed = self.local.observe().await?;
            let Plan { rollouts, step } = Plan::new(self.local.desired(), &observed);
            self.local.set_rollouts(rollouts);
            let evidence = self.local.evidence();
            self.progress.evidence(&evidence);
            self.save_status(&observed, &step)?;

            let pause = match &step {
                Step::Steady => {
                    if let Some(said) =
                        snapshot::restore_initial(&mut self.local, &observed, self.keys.as_ref())
                            .await?
                    {
                        self.progress.step(&said);
                        // Observe again, because the restore also replaces the autopilot configuration.
                        continue;
                    }
                    self.report_steady(&observed);
                    if self.detach || self.wait_steady(interrupt).await {
                        return Ok(());
                    }
                    waiting_since = Instant::now();
                    continue;
                }
                Step::Hibernated { .. } => {
                    self.report_rest(Tone::Normal, step.to_string());
                    if self.detach || self.wait_steady(interrupt).await {
                        return Ok(());
                    }
                    continue;
                }
                Step::Stalled(stall) => {
                    self.report_stalled(stall)?;
                    SLOW_POLL_INTERVAL
                }
                Step::Wait(Waiting::Retry(failure)) => {
                    self.report_rest(Tone::Warning, advice::retry(failure));
                    SLOW_POLL_INTERVAL
                }
                Step::Wait(waiting) => {
                    self.rests = None;
                    self.progress.waiting(&waiting.to_string());
                    if waiting_since.elapsed() > SLOW_AFTER {
                        SLOW_POLL_INTERVAL
                    } else {
                        POLL_INTERVAL
                    }
                }
                step => {
                    waiting_since = Instant::now();
                    self.steady = false;
                    self.rests = None;
                    self.carry_out(step, &observed).await
                }
            };

            if interrupt.within(pause).await {
                if self.detach {
                    bail!("interrupted before the cluster was ready; its agents keep running");
                }
                return Ok(());
            }
            self.follow_file();
        }
    }

    /// Carries out a step and returns the delay before the next observation.
    async fn carry_out(&mut self, step: &Step, observed: &Observed) -> Duration {
        let last_error = self.failure.take().filter(|(failed, _)| failed == step);
        let last_error = last_error.map(|(_, error)| error);
        if last_error.is_none() {
            if let Step::RestartFirstWithoutBootstrap { .. } = step {
                let state = ClusterState::new(self.local.desired(), observed);
                self.progress.step(&verified(&state));
            }
            self.progress.step(&step.to_string());
        }

        match self.local.apply(step).await {
            Ok(()) => {
                match step {
                    Step::Join { .. } => self
                        .progress
                        .detail("Successfully joined cluster by contacting 1 nodes."),
                    Step::StartFirst(launch)
                    | Step::StartAgain(launch)
                    | Step::RestartDead(launch) => {
                        self.report_processes(std::slice::from_ref(launch));
                    }
                    Step::StartServers(launches) | Step::StartClients(launches) => {
                        self.report_processes(launches);
                    }
                    _ => {}
                }
                Duration::ZERO
            }
            Err(error) => {
                let text = error.to_string();
                if last_error.as_ref() != Some(&text) {
                    self.progress.warning(&format!("failed, retrying: {text}"));
                }
                self.failure = Some((step.clone(), text));
                RETRY_INTERVAL
            }
        }
    }

    fn report_steady(&mut self, observed: &Observed) {
        self.rests = None;
        if self.steady {
            return;
        }
        self.steady = true;
        self.ever_steady = true;
        let state = ClusterState::new(self.local.desired(), observed);
        let leader = state.leader.map_or("", |leader| leader.slot.name.as_str());
        let voters = state.voters();
        let clients = state.desired.client_slots.len();
        let id = state.cluster.map(|id| id.to_string()).unwrap_or_default();
        let text = format!(
            "steady: {voters} of {} servers vote, {leader} leads, {clients} clients, cluster {id}",
            state.desired.servers
        );
        self.progress.outcome(Tone::Good, &text);

        let mut hints = hints::for_cluster(&self.local);
        if self.detach {
            hints.push(hints::down(&self.local));
        } else {
            let file = self.file.as_ref().map(|file| file.path.as_path());
            hints.extend(hints::for_foreground(&self.local, leader, file));
        }
        for hint in hints.iter().filter(|hint| !self.hints.contains(hint)) {
            self.progress.hint(hint);
        }
        self.hints = hints;
    }

    /// Prints the PID and the log path of each agent that a step has started.
    fn report_processes(&mut self, launches: &[Launch]) {
        for Launch { name, .. } in launches {
            if let Some(pid) = self.local.pid(name) {
                let log = display_path(&self.local.cluster_dir().log(name));
                self.progress
                    .detail(&format!("{name}: PID {pid}, log in {log}"));
            }
        }
    }

    /// Waits for the next full observation; true if interrupted.
    async fn wait_steady(&mut self, interrupt: &mut Interrupt) -> bool {
        let since = Instant::now();
        while since.elapsed() < STEADY_INTERVAL {
            if interrupt.within(CHECK_INTERVAL).await {
                return true;
            }
            if self.follow_file() || self.local.has_exited_agent() {
                return false;
            }
        }
        false
    }

    fn report_stalled(&mut self, stall: &Stall) -> Result<()> {
        let text = advice::stall(stall);
        if self.detach || (!self.ever_steady && matches!(stall, Stall::StartFails { .. })) {
            bail!("{text}");
        }
        self.report_rest(Tone::Bad, format!("stalled: {text}"));
        Ok(())
    }

    /// Prints why the operator is idle, unless the same text was just printed.
    fn report_rest(&mut self, tone: Tone, text: String) {
        self.steady = false;
        if self.rests.as_ref() != Some(&text) {
            self.progress.outcome(tone, &text);
            self.rests = Some(text);
        }
    }

    /// Reloads the file if it has changed, and returns whether it has.
    fn follow_file(&mut self) -> bool {
        let file = self.file.as_mut();
        let changed = file.and_then(|file| file.changed().then(|| file.path.clone()));
        changed.inspect(|path| self.reload_file(path)).is_some()
    }

    /// Applies the changed file. An invalid file is reported and ignored.
    fn reload_file(&mut self, path: &Path) {
        let read = read_cluster(path).and_then(|cluster| {
            check_change(self.local.cluster(), &cluster)?;
            check_rolling_change(self.local.cluster(), &cluster)?;
            Ok(cluster)
        });
        match read {
            Ok(cluster)
                if cluster.spec == self.local.cluster().spec
                    && cluster.metadata == self.local.cluster().metadata => {}
            Ok(cluster) => {
                warn(&cluster);
                let servers = format!(
                    "{} servers, {} clients",
                    cluster.spec.servers, cluster.spec.clients
                );
                self.progress
                    .step(&format!("{} changed: now {servers}", path.display()));
                self.steady = false;
                self.local.set_resource(cluster);
                if let Err(error) = check_addresses(&mut self.local) {
                    self.progress.warning(&format!("warning: {error}"));
                }
            }
            Err(error) => {
                let text = crate::cli::message(&error);
                self.progress
                    .outcome(Tone::Warning, &format!("change ignored: {text}"));
            }
        }
    }

    /// Writes the status to disk: immediately if it changed, after [`STATUS_INTERVAL`] if only
    /// numbers changed.
    fn save_status(&mut self, observed: &Observed, step: &Step) -> Result<()> {
        let status = super::status::current(&self.local, observed, step);
        let due = self.kept.as_ref().is_none_or(|(kept, at)| {
            kept.phase != status.phase
                || kept.conditions != status.conditions
                || kept.voters != status.voters
                || kept.leader != status.leader
                || at.elapsed() > STATUS_INTERVAL
        });
        if due {
            self.local.save_status(status.clone())?;
            self.kept = Some((status, Instant::now()));
        }
        Ok(())
    }
}

/// The evidence line for step 4 of the manual bootstrap procedure.
fn verified(state: &ClusterState<'_>) -> String {
    let Some(leader) = state.leader else {
        return String::new();
    };
    let indexes = state.desired.wanted().iter().filter_map(|slot| {
        let raft = state.server(slot).raft()?;
        Some(format!("{} on {}", raft.last_log_index, slot.name))
    });
    let indexes = indexes.collect::<Vec<_>>().join(", ");
    format!(
        "verified: raft.num_peers = {} on {}; raft.last_log_index = {indexes}",
        leader.raft.num_peers, leader.slot.name
    )
}
