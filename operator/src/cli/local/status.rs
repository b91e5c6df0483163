//! `operator local status`: observes a cluster without changing it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use agent_client::Client;
use anyhow::Result;
use k8s_openapi::jiff::Timestamp;

use super::up::own_command;
use super::{ClusterSelector, locate};
use crate::cli::Stalled;
use agent_types::diagnosis::{self, quote};
use agent_types::table;
use operator_api::crd::{
    ConsulCluster, ConsulClusterStatus, MemberRole, MemberStatus, Phase, condition,
};
use operator_local::Local;
use operator_local::cluster_dir::{ClusterDir, LOCK};
use operator_plan::findings::{Access, Findings};
use operator_plan::observe::{Agent, Observed};
use operator_plan::plan::{Step, plan};

/// Time limit for the diagnosis. Without a leader, the agent waits two seconds twice.
const DIAGNOSIS_TIME_MAX: Duration = Duration::from_secs(6);

/// Arguments of `operator local status`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    #[command(flatten)]
    selector: ClusterSelector,
    /// Output format; json and yaml print the resource with its status
    #[arg(short = 'o', long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Output {
    Table,
    Wide,
    Json,
    Yaml,
    /// The observed state, as `operator plan --observed` reads it
    Observed,
}

/// Runs the sub-command.
pub(super) async fn run(args: &Args) -> Result<()> {
    let dir = locate::find(&args.selector)?;
    let mut local = locate::driver(ClusterDir::open_read_only(&dir)?)?;
    let observed = local.observe().await?;
    let step = plan(local.desired(), &observed);
    let mut status = current(&local, &observed, &step);
    let is_idle = matches!(step, Step::Steady | Step::Hibernated { .. });
    let is_abandoned = !is_idle && is_unlocked(local.cluster_dir().path());
    if is_abandoned {
        mark_abandoned(&mut status, &step);
    }
    let cluster = ConsulCluster {
        status: Some(status.clone()),
        ..local.cluster().clone()
    };
    super::super::print(&match args.output {
        Output::Json => serde_json::to_string_pretty(&cluster)? + "\n",
        Output::Yaml => serde_yaml::to_string(&cluster)?,
        Output::Observed => crate::yaml::without_tags(&observed)?,
        Output::Table | Output::Wide => {
            let tables = tables(&cluster, &status, &observed, args.output == Output::Wide);
            let (findings, server) = findings(&local, &status).await.unwrap_or_default();
            let access = access(&local, &server, is_abandoned);
            super::super::print(&format!("{tables}\n{}", findings.render(&status, &access)))?;
            return match status.phase {
                Some(Phase::Stalled) => Err(Stalled.into()),
                _ => Ok(()),
            };
        }
    })
}

/// The status of the resource at this moment.
pub(super) fn current(local: &Local, observed: &Observed, step: &Step) -> ConsulClusterStatus {
    let now = Timestamp::now();
    operator_plan::status::status(local.cluster(), local.desired(), observed, step, now)
}

/// Whether the kernel lists no lock on the directory's lock file. Taking the lock to find out would refuse an operator
/// that starts at the same time.
fn is_unlocked(dir: &Path) -> bool {
    let Ok(file) = dir.join(LOCK).metadata() else {
        return true;
    };
    let inode = format!(":{} ", file.ino());
    fs::read_to_string("/proc/locks").is_ok_and(|locks| !locks.contains(&inode))
}

/// Says in the status that nothing carries out the next step.
fn mark_abandoned(status: &mut ConsulClusterStatus, step: &Step) {
    let message =
        format!("no operator is running for this cluster; the next step would be: {step}");
    for found in &mut status.conditions {
        let value = match found.type_.as_str() {
            condition::STALLED => "True",
            condition::RECONCILING => "False",
            _ => continue,
        };
        // A stall keeps its reason, which scripts match.
        if found.status != value {
            (found.status, found.reason) = (value.to_owned(), "OperatorNotRunning".to_owned());
            found.message.clone_from(&message);
        }
    }
    (status.phase, status.message) = (Some(Phase::Stalled), Some(message));
}

/// The diagnosis of the leader, or of another server, and its HTTP address.
async fn findings(local: &Local, status: &ConsulClusterStatus) -> Option<(Findings, String)> {
    let mut servers: Vec<_> = status.members.iter().filter(|m| m.role.is_some()).collect();
    servers.sort_by_key(|member| member.role != Some(MemberRole::Leader));
    let address = format!("{}:8500", servers.first()?.address.as_ref()?);
    let client = local
        .tokens()
        .for_servers(&Client::new(&address).ok()?)
        .ok()?;
    let client = client.with_timeout(DIAGNOSIS_TIME_MAX);
    Some((client.get_json(diagnosis::PATH).await.ok()?, address))
}

fn access(local: &Local, server: &str, is_abandoned: bool) -> Access {
    let dir = local.cluster_dir().path();
    let word = |path: &Path| quote(&path.to_string_lossy()).into_owned();
    let start = format!(
        "{} local up --resume --detach --dir {}",
        quote(&own_command()),
        word(dir)
    );
    let text = "No operator is running for this cluster, so nothing is repaired. Run it until the cluster is ready:";
    Access {
        agent: word(local.program()),
        flags: vec![format!("-http-addr={server}")],
        resource: None,
        new_token: Timestamp::now().as_second().to_string(),
        resume: is_abandoned.then(|| diagnosis::Step::shell(text, start)),
    }
}

/// The columns of `kubectl get`, then one line per agent and per alarm.
fn tables(
    cluster: &ConsulCluster,
    status: &ConsulClusterStatus,
    observed: &Observed,
    wide: bool,
) -> String {
    let mut agents = vec![table::row([
        "NODE",
        "ADDRESS",
        "PROCESS",
        "ROLE",
        "LAST-LOG-INDEX",
        "BOOTSTRAP",
    ])];
    agents.extend(status.members.iter().map(|m| server_row(m, observed)));
    agents.extend(observed.clients.iter().map(client_row));
    let whole = table::print(&cluster_table(cluster, status, wide));
    let alarms = status.alarms.iter();
    let alarms: String = alarms.map(|alarm| format!("\nalarm: {alarm}\n")).collect();
    format!("{whole}\n{}{alarms}", table::print(&agents))
}

/// The text, or `-`.
fn or_dash(text: Option<&str>) -> String {
    text.unwrap_or("-").to_owned()
}

/// The cluster, with the columns of `kubectl get`.
fn cluster_table(
    cluster: &ConsulCluster,
    status: &ConsulClusterStatus,
    wide: bool,
) -> [Vec<String>; 2] {
    let phase = status.phase.map(|phase| format!("{phase:?}"));
    let clients = format!("{}/{}", status.clients, cluster.spec.clients);
    let mut columns = vec![
        ("NAME", or_dash(cluster.metadata.name.as_deref())),
        ("READY", or_dash(status.ready.as_deref())),
        ("PHASE", or_dash(phase.as_deref())),
        ("LEADER", or_dash(status.leader.as_deref())),
        ("VOTERS", status.voters.to_string()),
        ("CLIENTS", clients),
        ("VERSION", or_dash(status.version.as_deref())),
    ];
    if wide {
        columns.extend([
            ("CLUSTER-ID", or_dash(status.cluster_id.as_deref())),
            ("FLAGGED", or_dash(status.flagged.as_deref())),
            ("MESSAGE", or_dash(status.message.as_deref())),
        ]);
    }
    let (head, row): (Vec<_>, _) = columns.into_iter().unzip();
    [head.into_iter().map(str::to_owned).collect(), row]
}

fn server_row(member: &MemberStatus, observed: &Observed) -> Vec<String> {
    let agent = observed.servers.get(&member.name);
    let role = member.role.map(|role| format!("{role:?}").to_lowercase());
    let index = member.last_log_index.map(|index| index.to_string());
    let runs = agent.is_some_and(|agent| agent.running().is_some());
    let flag = if member.bootstrap_flag { "yes" } else { "no" };
    vec![
        member.name.clone(),
        or_dash(member.address.as_deref()),
        process_word(runs),
        or_dash(role.as_deref()),
        or_dash(index.as_deref()),
        flag.to_owned(),
    ]
}

fn client_row((name, agent): (&String, &Agent)) -> Vec<String> {
    let address = agent.answers.as_ref().map(|answers| &answers.address);
    let host = address.and_then(|address| Some(address.rsplit_once(':')?.0));
    let process = process_word(agent.running().is_some());
    table::row([name, &or_dash(host), &process, "client", "-", "-"])
}

fn process_word(runs: bool) -> String {
    if runs { "running" } else { "stopped" }.to_owned()
}
