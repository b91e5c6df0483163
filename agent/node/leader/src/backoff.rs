//! Backoff for changes that are refused or keep being overwritten, so that one such change neither floods the log nor blocks the
//! others. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use agent_raft::RaftId;

/// Pause after the first refusal. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

/// Maximum pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Number of consecutive successful changes to one subject that are allowed without a pause. A new node that takes over a name
/// needs two changes, and if it is a server, its `consul` service may need a third.
const FREE_CHANGES: u32 = 4;

/// A subject counts as settled, and its backoff is forgotten, if it needs no further change for this long after its pause ends.
const SETTLED_AFTER: Duration = Duration::from_secs(1);

/// The target of a change by the leader. Each subject has its own backoff.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The cluster id in the state.
    ClusterId,
    /// The first autopilot configuration.
    Autopilot,
    /// The configured initial management token.
    InitialToken,
    /// Deletion of expired ACL tokens.
    ExpiredTokens,
    /// Enabling virtual IPs.
    VirtualIps,
    /// Enabling session checks, whose status depends on a session.
    SessionChecks,
    /// A config entry of `config_entries.bootstrap`.
    ConfigEntry {
        /// Kind of the config entry.
        kind: String,
        /// Name of the config entry.
        name: String,
    },
    /// The first root certificate, or the removal of old ones.
    CertificateAuthority,
    /// A joint Raft configuration that a former leader left behind.
    JointConfiguration,
    /// A server of the Raft configuration.
    Server {
        /// The server's Raft id.
        id: RaftId,
        /// The server's node name.
        name: String,
    },
    /// The catalog's node of a gossip member, by its name in lower case.
    Member(String),
    /// The history of the cluster's servers.
    History,
    /// Expiry of sessions, lock delays and tombstones, and the write of coordinates. The state machine always accepts these
    /// commands, even if their rows are gone.
    Expiry,
}

impl Subject {
    /// Whether each change to this subject affects different rows. Such changes may follow each other without a pause.
    fn is_stream(&self) -> bool {
        matches!(
            self,
            Subject::ExpiredTokens | Subject::Expiry | Subject::History
        )
    }

    /// What an administrator can do about refusals, if there is anything.
    fn remedy(&self) -> Option<&'static str> {
        match self {
            Subject::Autopilot => Some(
                "set the autopilot configuration with 'operator autopilot set-config', and correct the autopilot block of the servers",
            ),
            Subject::InitialToken => Some("correct acl.tokens.initial_management of the servers"),
            Subject::ConfigEntry { .. } => Some(
                "correct config_entries.bootstrap of the servers, or the entries it conflicts with",
            ),
            Subject::CertificateAuthority => Some("correct connect.ca_config of the servers"),
            Subject::Member(_) => Some(
                "if this persists, remove the conflicting node with PUT /v1/catalog/deregister",
            ),
            Subject::JointConfiguration | Subject::Server { .. } => Some(
                "if a server of 'operator raft list-peers' is permanently gone, remove it with 'operator raft remove-peer'",
            ),
            Subject::ClusterId
            | Subject::ExpiredTokens
            | Subject::VirtualIps
            | Subject::SessionChecks
            | Subject::History
            | Subject::Expiry => None,
        }
    }

    /// The log message for a refusal.
    pub(super) fn refusal_text(&self, reason: &str) -> String {
        let remedy = self
            .remedy()
            .map_or_else(String::new, |remedy| format!("; {remedy}"));
        let action = match self {
            Subject::ConfigEntry { .. } => "apply",
            _ => "reconcile",
        };
        format!("failed to {action} {self}, will retry: {reason}{remedy}")
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::ClusterId => f.write_str("the cluster id"),
            Subject::Autopilot => f.write_str("the autopilot configuration"),
            Subject::InitialToken => f.write_str("the initial management token"),
            Subject::ExpiredTokens => f.write_str("expired ACL tokens"),
            Subject::VirtualIps => f.write_str("virtual IPs"),
            Subject::SessionChecks => f.write_str("checks of sessions"),
            Subject::ConfigEntry { kind, name } => {
                write!(f, "configuration entry {kind:?} / {name:?}")
            }
            Subject::CertificateAuthority => f.write_str("the CA"),
            Subject::JointConfiguration => f.write_str("the joint Raft configuration"),
            Subject::Server { name, .. } => write!(f, "Raft peer {name}"),
            Subject::Member(name) => write!(f, "member {name}"),
            Subject::History => f.write_str("the history of the servers"),
            Subject::Expiry => f.write_str("expired sessions, lock delays and tombstones"),
        }
    }
}

/// The backoff of each subject. A new leader starts without any.
#[derive(Debug, Default)]
pub(super) struct Backoff(BTreeMap<Subject, Attempts>);

/// The consecutive attempts to change one subject. They are forgotten when the subject has settled.
#[derive(Debug)]
struct Attempts {
    count: u32,
    paused_until: Instant,
    /// Whether a change is in progress, which may take longer than the pause.
    in_progress: bool,
    /// Why the last change was refused.
    refusal: Option<String>,
}

impl Attempts {
    fn none(now: Instant) -> Self {
        Self {
            count: 0,
            paused_until: now,
            in_progress: false,
            refusal: None,
        }
    }

    fn is_settled(&self, now: Instant) -> bool {
        !self.in_progress && now > self.paused_until + SETTLED_AFTER
    }
}

impl Backoff {
    /// Whether changes to a subject are paused by its backoff.
    pub(super) fn is_paused(&self, subject: &Subject, now: Instant) -> bool {
        let attempts = self.0.get(subject);
        attempts.is_some_and(|attempts| now < attempts.paused_until)
    }

    /// The servers of the Raft configuration whose changes are paused by their backoff.
    pub(super) fn paused_servers(&self, now: Instant) -> BTreeSet<RaftId> {
        // Scan only the range of servers: every reconciliation calls this, and the map can hold thousands of members when many
        // agents start at once.
        let first = Subject::Server {
            id: 0,
            name: String::new(),
        };
        let servers = self
            .0
            .range(first..)
            .map_while(|(subject, attempts)| match subject {
                Subject::Server { id, .. } => Some((now < attempts.paused_until).then_some(*id)),
                _ => None,
            });
        servers.flatten().collect()
    }

    /// Records that a long change begins, or ends without a result.
    pub(super) fn set_in_progress(&mut self, subject: &Subject, in_progress: bool) {
        if let Some(attempts) = self.0.get_mut(subject) {
            attempts.in_progress = in_progress;
        }
    }

    /// Records that a change was refused. Returns whether the reason is new and should be logged.
    pub(super) fn refused(&mut self, subject: Subject, reason: &str, now: Instant) -> bool {
        let attempts = self.attempts(subject, now);
        attempts.count = attempts.count.max(FREE_CHANGES).saturating_add(1);
        attempts.paused_until = now + pause(attempts.count);
        let is_new = attempts.refusal.as_deref() != Some(reason);
        attempts.refusal = Some(reason.to_owned());
        is_new
    }

    /// Records a successful change. Returns `true` the first time that a subject has been changed too often in a row. That means
    /// that something else keeps undoing the change, which the caller should log.
    pub(super) fn made(&mut self, subject: Subject, now: Instant) -> bool {
        if subject.is_stream() {
            self.0.remove(&subject);
            return false;
        }
        let attempts = self.attempts(subject, now);
        attempts.count = attempts.count.saturating_add(1);
        attempts.paused_until = now + pause(attempts.count);
        attempts.refusal = None;
        attempts.count == FREE_CHANGES + 1
    }

    /// The earliest time at which a pause ends.
    pub(super) fn next_end(&self, now: Instant) -> Option<Instant> {
        let ends = self.0.values().map(|attempts| attempts.paused_until);
        ends.filter(|end| *end > now).min()
    }

    /// Removes the subjects that are settled.
    pub(super) fn forget_settled(&mut self, now: Instant) {
        self.0.retain(|_, attempts| !attempts.is_settled(now));
    }

    fn attempts(&mut self, subject: Subject, now: Instant) -> &mut Attempts {
        let attempts = self.0.entry(subject).or_insert_with(|| Attempts::none(now));
        if attempts.is_settled(now) {
            *attempts = Attempts::none(now);
        }
        attempts.in_progress = false;
        attempts
    }
}

/// The pause after `count` changes in a row.
fn pause(count: u32) -> Duration {
    match count.checked_sub(FREE_CHANGES + 1) {
        None => Duration::ZERO,
        Some(doublings) => agent_env::doubled(FIRST_PAUSE, LONGEST_PAUSE, doublings),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> Subject {
        Subject::Member("n".to_owned())
    }

    /// Retries a change whenever its pause ends, for an hour, and returns the number of attempts.
    fn attempts_in_an_hour(mut attempt: impl FnMut(&mut Backoff, Instant)) -> usize {
        let mut backoff = Backoff::default();
        let start = Instant::now();
        let mut now = start;
        let mut count = 0;
        while now < start + Duration::from_secs(3600) {
            assert!(!backoff.is_paused(&member(), now));
            attempt(&mut backoff, now);
            count += 1;
            now = backoff.next_end(now).unwrap_or(now);
        }
        count
    }

    #[test]
    fn refused_change_backs_off_to_once_a_minute() {
        let count = attempts_in_an_hour(|backoff, now| {
            backoff.refused(member(), "taken", now);
        });
        assert!((60..80).contains(&count), "{count}");
    }

    #[test]
    fn repeatedly_undone_change_backs_off_to_once_a_minute() {
        let mut reports = 0;
        let count = attempts_in_an_hour(|backoff, now| {
            reports += usize::from(backoff.made(member(), now));
        });
        assert!((60..80).contains(&count), "{count}");
        assert_eq!(reports, 1);
    }

    #[test]
    fn repeated_refusal_is_reported_once_even_if_attempts_take_longer_than_the_backoff() {
        let mut backoff = Backoff::default();
        let mut now = Instant::now();
        let mut reports = 0;
        for _ in 0..10 {
            backoff.set_in_progress(&member(), true);
            now += Duration::from_secs(60);
            backoff.forget_settled(now);
            reports += usize::from(backoff.refused(member(), "not done", now));
            now = backoff.next_end(now).unwrap();
        }
        assert_eq!(reports, 1);
        backoff.forget_settled(now + 2 * SETTLED_AFTER);
        assert!(backoff.0.is_empty());
    }

    #[test]
    fn refused_change_delays_only_further_changes_to_the_same_member_or_server() {
        let mut backoff = Backoff::default();
        let now = Instant::now();
        assert!(backoff.refused(member(), "taken", now));
        assert!(backoff.is_paused(&member(), now));
        assert!(!backoff.is_paused(&Subject::Member("other".to_owned()), now));
        assert!(!backoff.is_paused(&Subject::Expiry, now));
        assert_eq!(backoff.paused_servers(now), BTreeSet::new());
        let server = |id| Subject::Server {
            id,
            name: "s".to_owned(),
        };
        backoff.refused(server(3), "no snapshot", now);
        backoff.made(server(4), now);
        assert_eq!(backoff.paused_servers(now), BTreeSet::from([3]));
        let later = backoff.next_end(now).unwrap();
        assert!(!backoff.is_paused(&member(), later));
        assert!(!backoff.refused(member(), "taken", later));
        assert!(backoff.refused(member(), "another reason", later));
    }

    #[test]
    fn infrequent_changes_are_never_paused() {
        let mut backoff = Backoff::default();
        let mut now = Instant::now();
        for _ in 0..100 {
            assert!(!backoff.made(member(), now));
            assert!(!backoff.is_paused(&member(), now));
            now += 2 * SETTLED_AFTER;
        }
        backoff.forget_settled(now);
        assert!(backoff.0.is_empty());
    }

    #[test]
    fn expiry_commands_cause_no_backoff_however_frequent() {
        let mut backoff = Backoff::default();
        let now = Instant::now();
        for _ in 0..100 {
            assert!(!backoff.made(Subject::Expiry, now));
            assert!(!backoff.is_paused(&Subject::Expiry, now));
        }
    }
}
