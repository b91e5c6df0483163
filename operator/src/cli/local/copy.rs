//! Detects that a local cluster's directory is a copy, and whether `agent clone` was run on it.

use std::path::Path;

use anyhow::{Result, bail};

use operator_local::cluster_dir::{ClusterDir, State};
use operator_plan::observe::BootstrapState;

/// Fails if the directory is a copy of one that still exists. Otherwise returns the state for this directory, with the new
/// cluster ID if `agent clone` has assigned one. `agent` is the path of the agent binary.
pub(super) fn adopt(cluster_dir: &ClusterDir, mut state: State, agent: &Path) -> Result<State> {
    let here = cluster_dir.path();
    let ids = cluster_dir.cluster_ids();
    let home = state.home.replace(here.to_owned());
    let original = home.and_then(|home| ClusterDir::open_read_only(&home).ok());
    if let Some(original) = original.filter(|original| original.path() != here)
        && let Some(id) = original.cluster_ids().intersection(&ids).next()
    {
        bail!(
            "{here} is a copy of cluster {id} in {original}, and its agents would impersonate \
             those of the original. To make it a separate cluster, run `{agent} clone {here}/*/` \
             and start it again. If it replaces the original, delete or rename {original} first",
            here = here.display(),
            original = original.path().display(),
            agent = agent.display(),
        );
    }

    if let (BootstrapState::Done(recorded), Some(id), 1) =
        (&state.bootstrap, ids.first(), ids.len())
        && cluster_dir.is_clone_of(*recorded)
    {
        state.bootstrap = BootstrapState::Done(*id);
        if let Some(status) = state.cluster.as_mut().and_then(|c| c.status.as_mut()) {
            status.cluster_id = Some(id.to_string());
        }
    }
    Ok(state)
}
