//! Finds the directory of a local cluster and loads its saved state.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use super::ClusterSelector;
use operator_api::crd::ConsulCluster;
use operator_local::address::{self, BASE};
use operator_local::cluster_dir::{ClusterDir, State};
use operator_local::process::{self, Found};
use operator_local::{Local, program};

/// Default parent directory of all clusters, in the working directory.
const PARENT: &str = ".consulcluster";

/// Directory of a cluster with that name.
pub(super) fn path(name: &str, given: Option<&Path>) -> PathBuf {
    given.map_or_else(|| Path::new(PARENT).join(name), Path::to_owned)
}

/// Directory of the selected cluster.
pub(super) fn find(selector: &ClusterSelector) -> anyhow::Result<PathBuf> {
    let dir = match (&selector.dir, &selector.name) {
        (Some(dir), _) => dir.clone(),
        (None, Some(name)) => path(name, None),
        (None, None) => only_cluster()?,
    };
    ensure!(dir.is_dir(), "there is no cluster in {}", dir.display());
    fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))?;
    // A mistyped path must not lead to the deletion of an unrelated directory.
    ensure!(
        is_cluster(&dir),
        "{} is not a cluster directory",
        dir.display()
    );
    Ok(dir)
}

fn only_cluster() -> anyhow::Result<PathBuf> {
    let entries = fs::read_dir(PARENT).into_iter().flatten().flatten();
    let mut dirs: Vec<_> = entries
        .map(|entry| entry.path())
        .filter(|path| is_cluster(path))
        .collect();
    dirs.sort();
    match dirs.as_slice() {
        [] => bail!(
            "there is no cluster in {PARENT}; start one with `operator local up`, or select its directory with --dir"
        ),
        [only] => Ok(only.clone()),
        several => {
            let dirs: Vec<_> = several.iter().map(|dir| dir.to_string_lossy()).collect();
            bail!(
                "there are several clusters, select one with --dir: {}",
                dirs.join(", ")
            )
        }
    }
}

/// Whether a cluster was ever started in this directory.
pub(super) fn is_cluster(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        name == "state.json" || name.contains("-server-")
    })
}

/// Returns the ConsulCluster that was last used in this directory. If `state.json` is missing, it is derived from the agents'
/// data directories.
pub(super) fn cluster(cluster_dir: &ClusterDir, state: &State) -> anyhow::Result<ConsulCluster> {
    if let Some(cluster) = &state.cluster {
        return Ok(cluster.clone());
    }
    let servers: Vec<_> = cluster_dir
        .agents("")
        .into_iter()
        .filter(|name| cluster_dir.data(name).join("node-id").exists())
        .filter_map(|name| slot(&name))
        .collect();
    let Some((prefix, _)) = servers.first() else {
        let dir = cluster_dir.path().display();
        bail!("{dir} has neither state.json nor server data");
    };
    let includes_all = |count: usize| servers.iter().all(|(_, number)| *number < count);
    // Use the smallest allowed server count that covers the ordinals of all servers that were found.
    let count = operator_api::crd::SERVER_COUNTS
        .into_iter()
        .find(|count| usize::try_from(*count).is_ok_and(includes_all));
    let text = format!(
        "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {{name: {prefix}}}\nspec: {{servers: {}}}",
        count.unwrap_or(7)
    );
    Ok(operator_api::crd::read(&text)?)
}

/// A driver for an existing cluster, to observe or stop it. The agent binary is only needed to
/// recognize its processes.
pub(super) fn driver(cluster_dir: ClusterDir) -> anyhow::Result<Local> {
    let state = cluster_dir.load();
    let cluster = cluster(&cluster_dir, &state)?;
    let program = state.agent.clone().or_else(|| program(None).ok());
    let program = program.unwrap_or_else(|| "agent".into());
    let found = process::find(cluster_dir.path(), program.file_name().unwrap_or_default());
    let base = base(&state, &found);
    address::check(base)?;
    Ok(Local::new(cluster_dir, state, program, base, cluster))
}

/// Splits `demo-server-2` into its prefix and its ordinal.
fn slot(name: &str) -> Option<(String, usize)> {
    let (prefix, number) = name.rsplit_once("-server-")?;
    Some((prefix.to_owned(), number.parse().ok()?))
}

/// Address of the first server: from `state.json`, else derived from a running server, else the
/// default.
pub(super) fn base<'a>(
    state: &State,
    running: impl IntoIterator<Item = (&'a String, &'a Found)>,
) -> Ipv4Addr {
    let derived = running.into_iter().find_map(|(name, found)| {
        let bind: Ipv4Addr = found.bind.as_deref()?.parse().ok()?;
        let (_, number) = slot(name)?;
        Some(Ipv4Addr::from(
            u32::from(bind).checked_sub(u32::try_from(number).ok()?)?,
        ))
    });
    state.base.or(derived).unwrap_or(BASE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_name_and_size_are_inferred_from_the_data_directories() {
        let dir = tempfile::tempdir().unwrap();
        let cluster_dir = ClusterDir::open(dir.path()).unwrap();
        assert!(cluster(&cluster_dir, &State::default()).is_err());
        assert!(!is_cluster(cluster_dir.path()));
        fs::create_dir(cluster_dir.data("app-server-1")).unwrap();
        assert!(cluster(&cluster_dir, &State::default()).is_err());
        for number in 0..4 {
            let data = cluster_dir.data(&format!("demo-server-{number}"));
            fs::create_dir(&data).unwrap();
            fs::write(data.join("node-id"), "").unwrap();
        }
        let derived = cluster(&cluster_dir, &State::default()).unwrap();
        assert_eq!(
            (derived.metadata.name.as_deref(), derived.spec.servers),
            (Some("demo"), 5)
        );
        assert!(is_cluster(cluster_dir.path()));
    }

    #[test]
    fn base_address_is_inferred_from_the_bind_address_of_a_running_server() {
        let identity = operator_local::process::Identity { pid: 1, started: 1 };
        let found = Found {
            identity,
            bootstrap: false,
            revision: String::new(),
            bind: Some("127.3.0.3".into()),
        };
        let name = "demo-server-2".to_owned();
        assert_eq!(
            base(&State::default(), [(&name, &found)]),
            Ipv4Addr::new(127, 3, 0, 1)
        );
        assert_eq!(base(&State::default(), []), BASE);
    }
}
