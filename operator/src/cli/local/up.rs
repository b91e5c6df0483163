//! `operator local up`: observes, plans and applies until the cluster matches its file, and keeps
//! it so.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use agent_types::diagnosis::quote;
use anyhow::{Result, anyhow, bail};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::progress::Progress;
use super::{copy, down, locate, snapshot};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus, warnings, warnings_local};
use operator_api::names::GRPC_PORT;
use operator_local::cluster_dir::ClusterDir;
use operator_local::{Local, Tokens, address, process, program};
use operator_plan::agent_config::{splits_gossip, web_interface};
use operator_plan::observe::Observed;
use operator_plan::plan::{ClusterState, Plan, Stall, Step};

/// Interval between observations while a change is in progress. Agents need 50 to 100 ms for most
/// of them.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The same for changes that take longer than [`SLOW_AFTER`].
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Duration after which a change counts as long.
const SLOW_AFTER: Duration = Duration::from_secs(5);
/// Interval between full observations of a steady cluster.
const STEADY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for cheap checks: whether a process ended or the file changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before a failed step is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Interval for writing a status in which only numbers changed.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// How long an address may be in use before the start fails: the kernel releases the address of a
/// killed agent after a moment.
const ADDRESS_TIME_MAX: Duration = Duration::from_secs(1);
/// Ports of a server: RPC, LAN gossip, WAN gossip and HTTP.
const PORTS: [u16; 4] = [8300, 8301, 8302, 8500];

/// The cluster of `operator local up` without a file.
const DEFAULT_CLUSTER: &str = include_str!("../../../../deploy/samples/three-servers.yaml");

/// Arguments of `operator local up`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// File with the ConsulCluster [default: three servers, two clients and the web interface]
    file: Option<PathBuf>,
    /// Directory for data and logs of the agents [default: .consulcluster/NAME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Continue with the ConsulCluster that was last used in --dir, instead of a file
    #[arg(long, requires = "dir", conflicts_with = "file")]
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
}

/// Runs the sub-command.
pub(super) async fn run(args: Args) -> Result<()> {
    let mut interrupt = Interrupt::new()?;
    let mut up = Up::new(&args)?;
    let end = up.reconcile(&mut interrupt).await;
    if args.detach {
        return end;
    }
    // Without --detach, agents never outlive this program.
    if let Ok(()) = end {
        up.progress.step("interrupted: stopping the agents");
    }
    down::stop_all(&mut up.local, &mut up.progress).await?;
    end?;
    let data = up.local.cluster_dir().path().display().to_string();
    let word = |path: &Path| quote(&path.to_string_lossy()).into_owned();
    let mut next = format!("{} local up", own_command());
    next.extend(args.file.map(|file| format!(" {}", word(&file))));
    next.extend(args.resume.then_some(" --resume"));
    next.extend(args.dir.map(|dir| format!(" --dir {}", word(&dir))));
    up.progress
        .print(&format!("the data is in {data}\nnext: {next}"));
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

    /// Waits for that time; true if interrupted. Cancel safe.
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
        // A missing file is being replaced.
        let changed = now.is_some() && now != self.seen;
        self.seen = now.or(self.seen);
        changed
    }
}

struct Up {
    local: Local,
    progress: Progress,
    file: Option<File>,
    detach: bool,
    steady: bool,
    ever_steady: bool,
    /// Why nothing happens, as it was printed.
    rests: Option<String>,
    /// The last step and its error, if it failed. A retry prints only a new error.
    failure: Option<(Step, String)>,
    kept: Option<(ConsulClusterStatus, Instant)>,
}

impl Up {
    fn new(args: &Args) -> Result<Self> {
        let file = args.file.as_deref().map(File::new);
        let resumed = args.dir.as_deref().filter(|_| args.resume);
        let resumed = resumed.map(|dir| locate::driver(ClusterDir::open_read_only(dir)?));
        let resumed = resumed.transpose()?;
        let cluster = match (&args.file, &resumed) {
            (Some(path), _) => read_cluster(path)?,
            (None, Some(before)) => before.cluster().clone(),
            (None, None) => {
                let mut sample = operator_api::crd::read(DEFAULT_CLUSTER)?;
                (sample.spec.resources, sample.spec.client_pods) = (None, None);
                sample
            }
        };
        warn(&cluster);
        let agent = args
            .agent
            .as_deref()
            .or(resumed.as_ref().map(Local::program));
        let program = program(agent)?;
        let name = cluster.metadata.name.clone().unwrap_or_default();
        if let Some(base) = args.bind_base {
            address::check(base)?;
        }
        let cluster_dir = ClusterDir::open(&locate::path(&name, args.dir.as_deref()))?;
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
        // Servers know each other by ID, not by address, but a running server keeps its address.
        if base != known && !found.is_empty() {
            bail!(
                "the servers in {} use addresses starting at {known} and keep them until `operator local down`",
                cluster_dir.path().display()
            );
        }
        let status = before.and_then(|before| before.status.clone());
        let cluster = ConsulCluster { status, ..cluster };
        snapshot::check_restore_file(&cluster)?;
        let mut local = Local::new(cluster_dir, state, program, base, cluster);
        check_addresses(&mut local)?;
        // From here on `locate::check_is_cluster` recognizes the directory.
        local.save_resource()?;
        Ok(Up {
            local,
            progress: Progress::new(),
            file,
            detach: args.detach,
            steady: false,
            ever_steady: false,
            rests: None,
            failure: None,
            kept: None,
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
                        snapshot::restore_initial(&mut self.local, &observed).await?
                    {
                        self.progress.step(&said);
                    }
                    self.report_steady(&observed);
                    if self.detach || self.wait_steady(interrupt).await {
                        return Ok(());
                    }
                    waiting_since = Instant::now();
                    continue;
                }
                Step::Hibernated { .. } => {
                    self.report_rest(step.to_string());
                    if self.detach || self.wait_steady(interrupt).await {
                        return Ok(());
                    }
                    continue;
                }
                Step::Stalled(stall) => {
                    self.report_stalled(stall)?;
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
                    (self.steady, self.rests) = (false, None);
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
                if let Step::Join { .. } = step {
                    self.progress
                        .detail("Successfully joined cluster by contacting 1 nodes.");
                }
                Duration::ZERO
            }
            Err(error) => {
                let text = error.to_string();
                if last_error.as_ref() != Some(&text) {
                    self.progress.detail(&format!("failed, retrying: {text}"));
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
        (self.steady, self.ever_steady) = (true, true);
        let state = ClusterState::new(self.local.desired(), observed);
        let leader = state.leader.map_or("", |leader| leader.slot.name.as_str());
        let (voters, clients) = (state.voters(), state.desired.client_slots.len());
        let id = state.cluster.map(|id| id.to_string()).unwrap_or_default();
        let text = format!(
            "steady: {voters} of {} servers vote, {leader} leads, {clients} clients, cluster {id}",
            state.desired.servers
        );
        let first = state.desired.server_slots.first();
        let first = first.map_or("", |slot| &slot.address);
        self.progress.step(&text);
        if let Some(path) = web_interface(&self.local.cluster().spec) {
            let address = format!("http://{first}:8500{path}");
            self.progress.print(&format!("web interface: {address}"));
        }
        self.progress.print(&self.next_commands(first));
    }

    /// Commands that are useful now.
    fn next_commands(&self, first: &str) -> String {
        let default = first == address::BASE.to_string();
        let http = if default {
            String::new()
        } else {
            format!(" -http-addr={first}:8500")
        };
        let (agent, operator) = (display_path(self.local.program()), own_command());
        let dir = self.local.cluster_dir().path();
        let name = &self.local.desired().name;
        let usual =
            std::env::current_dir().is_ok_and(|cwd| cwd.join(locate::path(name, None)) == dir);
        let selector = if usual {
            name.clone()
        } else {
            format!("--dir {}", display_path(dir))
        };
        if self.detach {
            return format!(
                "next: {agent} members{http}, or: {operator} local status {selector}, or: {operator} local down {selector}"
            );
        }
        format!(
            "next, in another terminal: {agent} members{http}, or: {operator} local status {selector}\n\
             here: Ctrl-C stops the agents and keeps their data"
        )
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
        let text = stall.to_string();
        if self.detach || (!self.ever_steady && matches!(stall, Stall::StartFails { .. })) {
            bail!("{text}");
        }
        self.report_rest(format!("stalled: {text}"));
        Ok(())
    }

    /// Prints once why nothing happens.
    fn report_rest(&mut self, text: String) {
        self.steady = false;
        if self.rests.as_ref() != Some(&text) {
            self.progress.step(&text);
            self.rests = Some(text);
        }
    }

    /// Reloads the file if it has changed, and returns whether it has.
    fn follow_file(&mut self) -> bool {
        let file = self.file.as_mut();
        let changed = file.and_then(|file| file.changed().then(|| file.path.clone()));
        changed.inspect(|path| self.reload_file(path)).is_some()
    }

    /// An invalid file changes nothing.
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
                    self.progress.detail(&format!("warning: {error}"));
                }
            }
            Err(error) => {
                let text = crate::cli::message(&error);
                self.progress.step(&format!("change ignored: {text}"));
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

/// The path relative to the working directory, if possible.
fn display_path(path: &Path) -> String {
    let cwd = std::env::current_dir().ok();
    let below = cwd.and_then(|cwd| path.strip_prefix(cwd).ok());
    let below = below.filter(|below| !below.as_os_str().is_empty());
    below.unwrap_or(path).display().to_string()
}

pub(super) fn own_command() -> String {
    std::env::current_exe().map_or_else(|_| "operator".to_owned(), |path| display_path(&path))
}

/// Evidence of step 4 of the manual bootstrap.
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

fn warn(cluster: &ConsulCluster) {
    for warning in [warnings(&cluster.spec), warnings_local(&cluster.spec)].concat() {
        eprintln!("warning: {warning}");
    }
}

/// Reads the file, and checks that the agents would answer the operator, and that nothing is asked for
/// that has no local effect and would be missed.
fn read_cluster(path: &Path) -> Result<ConsulCluster> {
    let cluster = super::super::read_cluster(path)?;
    if let Some(from) = cluster.spec.copies_from() {
        bail!(
            "{}: spec.bootstrap.from only works on Kubernetes: remove it, and copy the data with `agent migrate -from {} -to URL` when the cluster is steady",
            path.display(),
            from.address
        );
    }
    Tokens::read(&cluster.spec).map_err(|missing| anyhow!("{}: {missing}", path.display()))?;
    Ok(cluster)
}

/// Checks that running agents will answer the operator, and each other, while they are replaced.
fn check_rolling_change(before: &ConsulCluster, now: &ConsulCluster) -> Result<()> {
    if splits_gossip(&before.spec, &now.spec) {
        bail!(
            "spec.config.encrypt: a restarted server could not gossip with the running ones; run `operator local down` first, or add the key with encrypt_verify_incoming and encrypt_verify_outgoing set to false"
        );
    }
    Ok(Tokens::check_change(&before.spec, &now.spec)?)
}

/// Checks the fields that cannot change. The CRD has the same rules for the API server.
fn check_change(before: &ConsulCluster, now: &ConsulCluster) -> Result<()> {
    let (old, new) = (&before.spec, &now.spec);
    let fields = [
        ("metadata.name", before.metadata.name == now.metadata.name),
        ("spec.datacenter", old.datacenter == new.datacenter),
        ("spec.domain", old.domain == new.domain),
        ("spec.nodePrefix", old.node_prefix == new.node_prefix),
        ("spec.restoreFrom", old.restore_from == new.restore_from),
    ];
    if let Some((field, _)) = fields.iter().find(|(_, same)| !same) {
        bail!("{field} cannot change");
    }
    let (from, to) = (old.servers, new.servers);
    if (from - to).abs() > 2 {
        bail!("spec.servers changes by at most two at a time, not from {from} to {to}");
    }
    Ok(())
}

/// Fails if an address is in use, before any agent is started.
fn check_addresses(local: &mut Local) -> Result<()> {
    let since = Instant::now();
    while let Some((slot, address, error)) = address_in_use(local) {
        if since.elapsed() > ADDRESS_TIME_MAX {
            bail!(
                "cannot use {address} for {slot}: {error}; stop the process that uses it, or choose other addresses \
                 with --bind-base"
            );
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// The first address in use, the agent that needs it, and the error.
fn address_in_use(local: &mut Local) -> Option<(String, SocketAddrV4, std::io::Error)> {
    let running = local.running();
    let grpc = local.cluster().spec.has_mesh().then_some(GRPC_PORT);
    let desired = local.desired();
    let slots = desired.wanted().iter().chain(&desired.client_slots);
    let needed = slots.filter(|slot| !running.contains_key(&slot.name));
    needed
        .filter_map(|slot| Some((slot, slot.address.parse::<Ipv4Addr>().ok()?)))
        .find_map(|(slot, ip)| {
            PORTS.into_iter().chain(grpc).find_map(|port| {
                let address = SocketAddrV4::new(ip, port);
                let error = TcpListener::bind(address).err()?;
                Some((slot.name.clone(), address, error))
            })
        })
}
