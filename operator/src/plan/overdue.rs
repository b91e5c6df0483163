//! When a wait has lasted so long that somebody has to look, and at what. Pure.

use std::time::Duration;

use super::{Stall, Waiting};
use crate::observe::Observed;

const MINUTE: Duration = Duration::from_secs(60);

/// The stall to report instead of a wait that has lasted this long. The operator goes on waiting.
pub fn overdue(waiting: &Waiting, waited: Duration, observed: &Observed) -> Option<Stall> {
    let logs = "read its log with kubectl logs";
    let (minutes, remedy) = match waiting {
        // Somebody asked for it, or a Job has a time limit of its own.
        Waiting::Paused
        | Waiting::PausedBefore(_)
        | Waiting::Backup(_)
        | Waiting::Copy { .. }
        | Waiting::ImageCheck(_) => return None,
        Waiting::Token { .. } => (
            1,
            "create the token of Secret NAME-security in the cluster, or store a valid management token under its key \"token\"; a secondary datacenter needs acl.tokens.replication in spec.config, or a token of the primary",
        ),
        Waiting::Answer(_) => (
            5,
            "inspect its pod with kubectl describe pod, and check that no NetworkPolicy blocks the operator",
        ),
        Waiting::Exit(_) | Waiting::Hibernation(_) => (
            5,
            "check with kubectl describe pod what blocks the termination of its pod, such as a finalizer or its node",
        ),
        Waiting::Leader
        | Waiting::Peer(_)
        | Waiting::Voters { .. }
        | Waiting::FlagInGossip { .. }
        | Waiting::Member(_)
        | Waiting::Death(_) => (
            5,
            "check that the agents can reach each other on ports 8300 and 8301, and read the servers' logs",
        ),
        Waiting::Start { .. } | Waiting::NotReady { .. } => (5, logs),
        Waiting::Federation(check) => (15, check.remedy()),
        Waiting::Address(_) => (
            10,
            "check the controller of the load balancers, or change spec.externalAccess",
        ),
        Waiting::Resize { .. } => (
            10,
            "free up resources on its node, or revert spec.resources",
        ),
        Waiting::Replication { .. } => (15, "check its disk and network, and read its log"),
        // `updatePolicy` may ask for long pauses.
        Waiting::Unsafe(_) => (60, "see kubectl consulcluster status"),
    };
    (waited >= MINUTE * minutes).then(|| Stall::Overdue {
        waiting: explained(waiting, observed),
        minutes,
        remedy: remedy.to_owned(),
    })
}

/// The text of a wait, with the reason why an agent does not respond.
pub fn explained(waiting: &Waiting, observed: &Observed) -> String {
    let Waiting::Answer(name) = waiting else {
        return waiting.to_string();
    };
    let agent = observed.servers.get(name).or(observed.clients.get(name));
    match agent.map(|agent| agent.silence.as_str()) {
        None | Some("") => waiting.to_string(),
        Some(why) => format!("{waiting}: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::Agent;

    #[test]
    fn a_long_wait_is_a_stall_with_its_cause_and_a_pause_is_not() {
        let agent = Agent {
            silence: "no response within 3 s".to_owned(),
            ..Agent::default()
        };
        let observed = Observed {
            servers: [("a".to_owned(), agent)].into(),
            ..Observed::default()
        };
        let waiting = Waiting::Answer("a".to_owned());
        assert_eq!(overdue(&waiting, MINUTE * 4, &observed), None);
        let said = overdue(&waiting, MINUTE * 5, &observed)
            .unwrap()
            .to_string();
        let wanted =
            "for more than 5 min, a does not respond yet: no response within 3 s; inspect its pod";
        assert!(said.starts_with(wanted), "{said}");
        assert_eq!(overdue(&Waiting::Paused, Duration::MAX, &observed), None);
    }
}
