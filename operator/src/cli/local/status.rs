//! `operator local status`: observes a cluster without changing it.

mod tables;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use agent_client::{Client, api};
use anyhow::Result;
use k8s_openapi::jiff::Timestamp;

use super::hints::{self, display_path, shell_path};
use super::snapshot::{FINISH_BY_HAND, lacks_data, restore_file};
use super::{ClusterSelector, advice, locate, progress};
use crate::cli::Stalled;
use agent_types::diagnosis;
use operator_api::crd::{
    ConsulCluster, ConsulClusterStatus, JobPhase, MemberRole, Phase, Restored, condition,
};
use operator_backup::initial_restore::{self, Debt};
use operator_local::Local;
use operator_local::cluster_dir::{ClusterDir, LOCK};
use operator_plan::findings::{Access, Findings};
use operator_plan::observe::Observed;
use operator_plan::plan::{Step, plan};

/// Time limit for the diagnosis. It allows for a cluster without a leader, where the agent makes two waits of two seconds each.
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
    let next = match &step {
        Step::Steady if restore_file(local.cluster()).is_some() => {
            Some("restore spec.restoreFrom".to_owned())
        }
        Step::Steady if lacks_data(local.cluster()) => Some(FINISH_BY_HAND.to_owned()),
        Step::Steady | Step::Hibernated { .. } => None,
        other => Some(advice::step(other)),
    };
    let next = next.filter(|_| is_unlocked(local.cluster_dir().path()));
    let is_abandoned = next.is_some();
    if let Some(next) = &next {
        mark_abandoned(&mut status, next);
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
            let palette = progress::palette();
            // Report a stall, such as lost data, even if no agent is running.
            let is_stopped =
                is_abandoned && local.running().is_empty() && !matches!(step, Step::Stalled(_));
            let text = if is_stopped {
                let name = &local.desired().name;
                let dir = display_path(local.cluster_dir().path());
                let start = hints::resume(&local).paint(palette);
                format!("{name} is stopped; its data is in {dir}\n{start}\n")
            } else {
                let tables = tables::paint(&local, &status, &observed, args.output, palette);
                let (findings, server) = findings(&local, &status).await.unwrap_or_default();
                let access = Access {
                    resume: is_abandoned.then(|| resume_step(&local, &step)),
                    ..access(&local, &server)
                };
                format!("{tables}{}", findings.paint(&status, &access, palette))
            };
            super::super::print(&text)?;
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
    let mut status =
        operator_plan::status::status(local.cluster(), local.desired(), observed, step, now);
    advice::reword(&mut status, step);

    // `status.restored` records that the restore has started, so the wait for it shows only in the conditions.
    let recorded = status.restored.clone();
    if let Some(file) = restore_file(local.cluster()) {
        status.restored = Some(Restored {
            phase: JobPhase::Pending,
            by: None,
            message: Some(format!("{} is not restored yet", file.display())),
        });
    }
    initial_restore::qualify(local.cluster(), &mut status, &Debt::None, None, now);
    status.restored = recorded;
    status
}

/// Whether the directory's lock file is unlocked, according to `/proc/locks`. The lock is not taken as a test, because an
/// operator that starts at that moment would fail to get it.
fn is_unlocked(dir: &Path) -> bool {
    let Ok(file) = dir.join(LOCK).metadata() else {
        return true;
    };
    let inode = format!(":{} ", file.ino());
    fs::read_to_string("/proc/locks").is_ok_and(|locks| !locks.contains(&inode))
}

/// Marks the status as stalled because no operator is running.
fn mark_abandoned(status: &mut ConsulClusterStatus, next_step: &str) {
    let message =
        format!("no operator is running for this cluster; the next step would be: {next_step}");
    for found in &mut status.conditions {
        let value = match found.type_.as_str() {
            condition::STALLED => "True",
            condition::RECONCILING => "False",
            _ => continue,
        };
        // An existing stall keeps its reason, because scripts match on it.
        if found.status != value {
            found.status = value.to_owned();
            found.reason = "OperatorNotRunning".to_owned();
            found.message.clone_from(&message);
        }
    }
    status.phase = Some(Phase::Stalled);
    status.message = Some(message);
}

/// Fetches the diagnosis from the leader, or else from another server. Also returns that server's HTTP address.
async fn findings(local: &Local, status: &ConsulClusterStatus) -> Option<(Findings, String)> {
    let mut servers: Vec<_> = status.members.iter().filter(|m| m.role.is_some()).collect();
    servers.sort_by_key(|member| member.role != Some(MemberRole::Leader));
    let address = format!("{}:8500", servers.first()?.address.as_ref()?);
    let client = local
        .tokens()
        .for_servers(&Client::new(&address).ok()?)
        .ok()?;
    let client = client.with_timeout(DIAGNOSIS_TIME_MAX);
    let diagnosis = client.send(&api::agent::diagnosis()).await.ok()?;
    Some((Findings::new(diagnosis), address))
}

fn access(local: &Local, server: &str) -> Access {
    Access {
        agent: shell_path(local.program()),
        flags: vec![format!("-http-addr={server}")],
        resource: None,
        new_token: Timestamp::now().as_second().to_string(),
        resume: None,
    }
}

/// The remedy for a cluster without an operator, whose next step would be `step`.
fn resume_step(local: &Local, step: &Step) -> diagnosis::Step {
    let text = match step {
        Step::Stalled(stall) => format!(
            "No operator is running for this cluster, and the cluster needs manual intervention: {}. After that, start the operator:",
            advice::stall(stall)
        ),
        _ => "No operator is running for this cluster, so nothing is repaired. Run the operator until the cluster is ready:".to_owned(),
    };
    diagnosis::Step::shell(text, hints::resume_command(local))
}
