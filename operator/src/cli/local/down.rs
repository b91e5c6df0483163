//! `operator local down`: stops the agents, clients first and the leader last. The agents do not
//! leave the cluster, so it continues with the same members after the next start.

use anyhow::Result;

use super::progress::Progress;
use super::{ClusterSelector, locate};
use operator_local::Local;
use operator_local::cluster_dir::ClusterDir;
use operator_plan::plan::ClusterState;

/// Runs the sub-command.
pub(super) async fn run(selector: &ClusterSelector) -> Result<()> {
    let dir = locate::find(selector)?;
    let mut progress = Progress::new();
    let mut local = locate::driver(ClusterDir::open(&dir)?)?;
    let name = local.desired().name.clone();
    let stopped = stop_all(&mut local, &mut progress).await?;
    let data = local.cluster_dir().path().display();
    progress.print(&match stopped {
        0 => format!("{name} is not running; its data is in {data}"),
        _ => format!("stopped {name}; its data is in {data}"),
    });
    Ok(())
}

/// Stops all agents one after the other and returns their number.
pub(super) async fn stop_all(local: &mut Local, progress: &mut Progress) -> Result<usize> {
    let observed = local.observe().await?;
    let leader = ClusterState::new(local.desired(), &observed)
        .leader
        .map(|leader| leader.slot.name.clone());
    let is_leader = |name: &String| Some(name) == leader.as_ref();
    // Highest ordinal first within the same rank.
    let mut names: Vec<_> = local.running().into_keys().rev().collect();
    names.sort_by_key(|name| (is_leader(name), observed.servers.contains_key(name)));
    for name in &names {
        progress.step(&format!("stop {name}"));
        local.stop_and_wait(name).await?;
    }
    Ok(names.len())
}
