//! Datacenters that this server cannot reach.

use super::{NAMES_MAX, list};
use crate::{ClusterObservations, UnreachableDatacenter};
use agent_types::diagnosis::{Kind, Problem, Severity, Step};

pub(super) fn problems(observed: &ClusterObservations) -> impl Iterator<Item = Problem> {
    observed.unreachable.iter().map(|datacenter| {
        let is_primary = observed.primary.as_ref() == Some(&datacenter.name);
        let (what, steps) = describe(datacenter, is_primary);
        Problem::new(Kind::DatacenterUnreachable, Severity::Warning, what, steps)
    })
}

fn describe(datacenter: &UnreachableDatacenter, is_primary: bool) -> (String, Vec<Step>) {
    let UnreachableDatacenter { name, failed, .. } = datacenter;
    if let Some(address) = datacenter.replacement {
        let what = format!(
            "The primary datacenter {name} is unreachable. A new cluster with its name runs at {address}, and has restored no snapshot of the former."
        );
        let steps = vec![
            Step::manual(format!(
                "Restore a snapshot of the former {name} there. This datacenter then joins it by itself."
            )),
            Step::agent(
                "Only if there is no snapshot, join it as it is. Its ACLs and config entries then replace those that were replicated here:",
                "join",
                &["-wan", &address.to_string()],
            ),
        ];
        return (what, steps);
    }
    let what = match failed[..] {
        [] => format!("Datacenter {name} is unreachable: none of its servers is in the WAN pool."),
        _ => format!(
            "Datacenter {name} is unreachable: all its servers have failed: {}.",
            list(failed)
        ),
    };
    let mut steps = vec![
        Step::manual(format!(
            "Start the servers of {name}, or allow TCP and UDP to their WAN gossip port (8302 by default)."
        )),
        Step::manual(
            "If they are new or have new addresses, add one to `retry_join_wan`, and run `agent join -wan` with it.",
        ),
    ];
    // A secondary cannot do without its primary.
    let removable = failed.iter().filter(|_| !is_primary).take(NAMES_MAX);
    steps.extend(removable.map(|server| {
        let text = format!("If {name} is permanently gone, remove {server} instead:");
        Step::agent(text, "force-leave", &["-wan", "-prune", "--", server])
    }));
    (what, steps)
}
