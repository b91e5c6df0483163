//! Detects volumes that hold the data of another ConsulCluster, from their claims' annotations or from the errors of agents that
//! refuse them.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use crate::snapshot::Snapshot;
use crate::{names, ownership, pod_status};
use operator_plan::observe::ForeignVolumes;
use operator_plan::plan::{Desired, Slot};

/// The text that precedes the owner's name in the error of an agent that refuses its volume.
const REFUSAL: &str = "this volume has the data of ConsulCluster ";

/// Finds the volumes of another owner. Returns `None` if any volume belongs to this resource: the cluster is then its own, and a
/// single foreign volume is handled with `recovery.moveAside`.
pub(crate) fn observe(snapshot: &Snapshot) -> Option<ForeignVolumes> {
    let Snapshot { objects, name, .. } = snapshot;
    let here = ownership::volume_owner(&snapshot.namespace, name);
    if objects
        .claims
        .iter()
        .any(|claim| note(claim, names::OWNER) == Some(&here))
    {
        return None;
    }

    let slots = Desired::new(&snapshot.cluster, |_, _| String::new()).server_slots;
    let by_claims = owned(&slots, |number| {
        let claim = objects.claim(name, number)?;
        match &snapshot.original {
            Some(original) => note(claim, names::CLUSTER_ID).map(|_| original.as_str()),
            None => note(claim, names::OWNER),
        }
    });
    let by_agents = || {
        if slots
            .iter()
            .any(|slot| snapshot.answers.contains_key(&slot.name))
        {
            return None;
        }
        let set = names::server(name);
        owned(&slots, |number| refused_owner(objects.pod(&set, number)?))
    };

    let refused = by_claims.is_none();
    let (owner, servers) = by_claims.or_else(by_agents)?;
    Some(ForeignVolumes {
        owner,
        here,
        servers,
        refused,
    })
}

fn note<'a>(claim: &'a PersistentVolumeClaim, key: &str) -> Option<&'a str> {
    claim.annotations().get(key).map(String::as_str)
}

/// The owner that the agent in this pod named when it refused to start.
fn refused_owner(pod: &Pod) -> Option<&str> {
    let container = pod_status::agent_container(pod)?;
    let states = [&container.state, &container.last_state].into_iter();
    let mut ends = states.filter_map(|state| state.as_ref()?.terminated.as_ref());
    let (_, rest) = ends.next()?.message.as_deref()?.rsplit_once(REFUSAL)?;
    Some(rest.split_once(',')?.0)
}

/// The first owner that is found for a server, and the names of all servers with that owner.
fn owned<'a>(
    slots: &[Slot],
    owner_of: impl Fn(usize) -> Option<&'a str>,
) -> Option<(String, Vec<String>)> {
    let owner = (0..slots.len()).find_map(&owner_of)?;
    let numbered = slots.iter().enumerate();
    let same = numbered.filter(|(number, _)| owner_of(*number) == Some(owner));
    let servers = same.map(|(_, slot)| slot.name.clone()).collect();
    Some((owner.to_owned(), servers))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn owner_of_a_foreign_volume_is_read_from_the_agents_termination_message() {
        let pod = |message: &str| -> Pod {
            let ended = json!({"terminated": {"exitCode": 1, "message": message}});
            let container = json!({"name": "agent", "image": "", "imageID": "", "ready": false,
                "restartCount": 1, "state": {"waiting": {}}, "lastState": ended});
            serde_json::from_value(json!({"status": {"containerStatuses": [container]}})).unwrap()
        };
        let refuses = pod(&format!("Starting\n==> {REFUSAL}prod/c, not of drill/c"));
        assert_eq!(refused_owner(&refuses), Some("prod/c"));
        assert_eq!(refused_owner(&pod("==> invalid key, sorry")), None);
    }
}
