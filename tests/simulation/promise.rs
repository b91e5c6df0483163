//! Decides which failed writes break rule 28: the caller learns the result of a write, if its agent (the origin) keeps running
//! and a quorum returns in time. This module does no I/O.
//!
//! The scenario knows its faults, and tells since when a quorum has been within reach of each origin. A failure is judged by
//! the whole time for which the origin must keep trying, so an origin cannot excuse itself by giving up early.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_client::{Error, Response};

/// How long an origin keeps trying if no copy can have been applied: the default of `rpc_hold_timeout`.
const HOLD_TIME: Duration = Duration::from_secs(7);

/// How long an origin keeps trying if a copy may have been applied.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// Maximum time between two calls of [`Promise::check`].
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// Timeout of a caller that leaves the decision to the origin.
pub(crate) const CALLER_TIMEOUT: Duration = Duration::from_secs(40);

/// The error for another datacenter of which no server responds. An origin returns it without waiting.
const UNREACHABLE: &str = "Remote DC has no server currently reachable";

/// The errors with which an origin says that it has reached no leader.
const UNAVAILABLE: [&str; 5] = [
    "No cluster leader",
    "No known Consul servers",
    "No path to datacenter",
    UNREACHABLE,
    // `acl.down_policy` has denied a token that no server could resolve.
    "AccessorID '00000000-0000-0000-0000-000000000000' lacks",
];

/// What a response tells the caller about a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The status is 200. The body may still say that a condition did not hold.
    Answered,
    /// A server has refused the write, so it is not applied.
    Refused,
    /// No leader was reached, so the write is not applied.
    Unavailable,
    Unknown,
}

/// The time that a scenario allows for elections and reconnects.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Allowance {
    /// From the return of a quorum until it must answer.
    pub(crate) after_return: Duration,
    /// From the start of a write until a quorum that was there all the time must answer.
    pub(crate) after_start: Duration,
}

/// Identifies a write in a [`Promise`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

/// The writes that are pending, or that have failed and are not judged yet.
pub(crate) struct Promise {
    allowance: Allowance,
    writes: BTreeMap<Ticket, Write>,
    serial: u64,
}

struct Write {
    origin: u8,
    what: String,
    sent: Duration,
    /// The earliest time at which a quorum must have answered.
    earliest: Duration,
    /// The first time at which a quorum had been within reach for long enough to answer.
    due: Option<Duration>,
    failure: Option<Failure>,
}

struct Failure {
    at: Duration,
    /// The time until which the origin had to keep trying.
    horizon: Duration,
    text: String,
}

impl Verdict {
    pub(crate) fn of(result: &Result<Response, Error>) -> Self {
        match result {
            Ok(response) if response.status == 200 => Self::Answered,
            Ok(response) => Self::of_error(&String::from_utf8_lossy(&response.body)),
            Err(error) if error.is_before_sending() => Self::Unavailable,
            Err(_) => Self::Unknown,
        }
    }

    /// Classifies the body of an error response.
    pub(crate) fn of_error(body: &str) -> Self {
        let says_unknown = body.contains("outcome") && body.contains("unknown");
        if says_unknown || body.contains("agent is shutting down") {
            Self::Unknown
        } else if UNAVAILABLE.iter().any(|text| body.contains(text)) {
            Self::Unavailable
        } else {
            Self::Refused
        }
    }
}

/// The status and body of a response, or the error.
pub(crate) fn describe(result: &Result<Response, Error>) -> String {
    match result {
        Ok(response) => {
            let body = String::from_utf8_lossy(&response.body);
            format!("{} {:.200}", response.status.as_u16(), body.trim())
        }
        Err(error) => error.to_string(),
    }
}

impl Promise {
    pub(crate) fn new(allowance: Allowance) -> Self {
        Self {
            allowance,
            writes: BTreeMap::new(),
            serial: 0,
        }
    }

    /// Records that `origin` takes a write.
    pub(crate) fn send(&mut self, origin: u8, what: String, now: Duration) -> Ticket {
        self.serial += 1;
        let write = Write {
            origin,
            what,
            sent: now,
            earliest: now + self.allowance.after_start,
            due: None,
            failure: None,
        };
        self.writes.insert(Ticket(self.serial), write);
        Ticket(self.serial)
    }

    /// Records the response to a write.
    pub(crate) fn finish(
        &mut self,
        ticket: Ticket,
        result: &Result<Response, Error>,
        now: Duration,
    ) {
        let Some(mut write) = self.writes.remove(&ticket) else {
            return;
        };
        let patience = match Verdict::of(result) {
            Verdict::Answered | Verdict::Refused => return,
            Verdict::Unavailable => HOLD_TIME,
            Verdict::Unknown => DEADLINE,
        };
        let text = describe(result);
        let horizon = if text.contains(UNREACHABLE) {
            // The write is judged by the next check alone.
            write.earliest = now;
            now + CHECK_INTERVAL_MAX
        } else {
            now.clamp(write.sent + patience, write.sent + DEADLINE)
        };
        write.failure = Some(Failure {
            at: now,
            horizon,
            text,
        });
        self.writes.insert(ticket, write);
    }

    /// Excuses the writes of an origin that does not keep running.
    pub(crate) fn excuse(&mut self, origin: u8) {
        self.writes.retain(|_, write| write.origin != origin);
    }

    /// Whether every write has been answered or judged.
    pub(crate) fn is_settled(&self) -> bool {
        self.writes.is_empty()
    }

    /// The writes without a response: origin, start and description.
    pub(crate) fn pending(&self) -> impl Iterator<Item = (u8, Duration, &str)> {
        let pending = self.writes.values().filter(|write| write.failure.is_none());
        pending.map(|write| (write.origin, write.sent, write.what.as_str()))
    }

    /// Judges the failed writes. `served_since` returns the time since which a quorum has been within reach of an origin.
    ///
    /// # Errors
    /// Describes a write that had to be answered.
    pub(crate) fn check(
        &mut self,
        now: Duration,
        served_since: impl Fn(u8) -> Option<Duration>,
    ) -> Result<(), String> {
        self.writes.retain(|_, write| {
            let failure = write.failure.as_ref();
            failure.is_none_or(|failure| write.due.unwrap_or(now) <= failure.horizon)
        });

        for write in self.writes.values_mut() {
            let is_due = |since: Duration| {
                now >= since + self.allowance.after_return && now >= write.earliest
            };
            if served_since(write.origin).is_some_and(is_due) {
                write.due.get_or_insert(now);
            }
            if let (Some(due), Some(failure)) = (write.due, &write.failure) {
                return Err(format!(
                    "{} through n{}, sent at {:?}, fails at {:?}, although a quorum could answer by {due:?}: {}",
                    write.what, write.origin, write.sent, failure.at, failure.text
                ));
            }
        }
        Ok(())
    }
}
