//! When a wait has lasted so long that somebody has to look. Pure.

use std::time::Duration;

use super::{Stall, Waiting};
use crate::observe::Observed;

const MINUTE: Duration = Duration::from_secs(60);

/// The stall to report instead of a wait that has lasted this long. The operator goes on waiting.
pub fn overdue(waiting: &Waiting, waited: Duration, observed: &Observed) -> Option<Stall> {
    let minutes = match waiting {
        // Somebody asked for it, or a Job has a time limit of its own.
        Waiting::Paused
        | Waiting::PausedBefore(_)
        | Waiting::Backup(_)
        | Waiting::Copy { .. }
        | Waiting::ImageCheck(_) => return None,
        Waiting::Snapshot { problem, .. } if problem.is_empty() => return None,
        Waiting::Snapshot { .. } => 2,
        Waiting::Token { .. } => 1,
        Waiting::Answer(_)
        | Waiting::Exit(_)
        | Waiting::Hibernation(_)
        | Waiting::Leader
        | Waiting::Peer(_)
        | Waiting::Voters { .. }
        | Waiting::FlagInGossip { .. }
        | Waiting::Member(_)
        | Waiting::Death(_)
        | Waiting::Start { .. }
        | Waiting::NotReady { .. } => 5,
        Waiting::Address(_) | Waiting::Resize { .. } => 10,
        Waiting::Federation(_) | Waiting::Replication { .. } => 15,
        // `updatePolicy` may ask for long pauses.
        Waiting::Unsafe(_) => 60,
    };
    (waited >= MINUTE * minutes).then(|| Stall::Overdue {
        waiting: waiting.clone(),
        silence: waiting.silence(observed).to_owned(),
        minutes,
    })
}

impl Waiting {
    /// Why the awaited agent does not respond. Empty if that is unknown, or the wait is for something else.
    pub(super) fn silence<'a>(&self, observed: &'a Observed) -> &'a str {
        let Waiting::Answer(name) = self else {
            return "";
        };
        let agent = observed.servers.get(name).or(observed.clients.get(name));
        agent.map_or("", |agent| &agent.silence)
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
