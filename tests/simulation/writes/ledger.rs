//! Compares what the callers were told about each object with what consistent lists show. This module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_client::{Error, Response};
use serde_json::Value;

use super::Broken;
use super::objects::{Kind, identity};
use super::plan::{FORGET_TIME, Obstacle};
use crate::promise::{Allowance, Promise, Verdict, describe};

/// One fault at a time needs one election, and new connections.
const ALLOWANCE: Allowance = Allowance {
    after_return: Duration::from_secs(5),
    after_start: Duration::from_secs(5),
};

/// How long an obstacle may still refuse writes after its removal, because agents cache tokens.
const OBSTACLE_ECHO: Duration = Duration::from_secs(31);

/// Age at which a write that has not been applied must never be applied.
const LATE: Duration = FORGET_TIME.saturating_sub(Duration::from_secs(20));

pub(super) struct Ledger {
    pub(super) promise: Promise,
    /// The first broken rule.
    pub(super) violation: Option<(Broken, String)>,
    objects: BTreeMap<String, Object>,
    /// When each obstacle was removed; `Duration::MAX` while it stands.
    pub(super) obstacles: BTreeMap<Obstacle, Duration>,
    /// When the last restore ended; `Duration::MAX` while it may still take effect.
    pub(super) restored_at: Duration,
}

/// The two writes in the life of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Creation,
    Removal,
}

#[derive(Debug)]
struct Object {
    kind: Kind,
    origin: u8,
    sent: Duration,
    creation: Told,
    removal: Told,
    /// Whether its program is done with it, so that the rival may remove it.
    is_abandoned: bool,
    /// Whether its origin may not have read the request yet.
    may_be_unread: bool,
    /// Whether the rival may have removed it.
    is_swept: bool,
    /// The identity in the first list that had the object.
    identity: Option<String>,
    /// The start of the last list without the object.
    missed_at: Duration,
}

/// What the caller knows about a write.
#[derive(Debug, PartialEq, Eq)]
enum Told {
    NotSent,
    /// The write is pending, or its outcome is unknown.
    Nothing,
    AppliedAt(Duration),
    NotApplied(String),
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            promise: Promise::new(ALLOWANCE),
            violation: None,
            objects: BTreeMap::new(),
            obstacles: BTreeMap::new(),
            restored_at: Duration::ZERO,
        }
    }
}

impl Ledger {
    /// Adds an object whose creation is about to be sent, and returns its name.
    pub(super) fn add(&mut self, kind: Kind, origin: u8, now: Duration) -> String {
        let name = format!("{}{}", kind.prefix(), self.objects.len());
        let object = Object {
            kind,
            origin,
            sent: now,
            creation: Told::Nothing,
            removal: Told::NotSent,
            is_abandoned: false,
            may_be_unread: false,
            is_swept: false,
            identity: None,
            missed_at: Duration::ZERO,
        };
        self.objects.insert(name.clone(), object);
        name
    }

    pub(super) fn begin_removal(&mut self, name: &str) {
        self.object(name).removal = Told::Nothing;
    }

    /// Records that an origin is paused. A request in its socket's buffer becomes a write only when it resumes.
    pub(super) fn pause(&mut self, origin: u8) {
        for object in self.objects.values_mut() {
            object.may_be_unread |= object.origin == origin && object.creation == Told::Nothing;
        }
    }

    /// Lets the rival remove an object.
    pub(super) fn abandon(&mut self, name: &str) {
        self.object(name).is_abandoned = true;
    }

    /// Records a response, and returns whether the write was applied.
    pub(super) fn record(
        &mut self,
        name: &str,
        step: Step,
        result: &Result<Response, Error>,
        now: Duration,
    ) -> bool {
        let verdict = Verdict::of(result);
        let is_false = result
            .as_ref()
            .is_ok_and(|response| response.body == "false");
        let is_applied = verdict == Verdict::Answered && !is_false;
        let response = describe(result);

        let sent = self.objects[name].sent;
        let may_be_gone = step == Step::Removal && sent <= self.restored_at;
        let is_refused = is_false || verdict == Verdict::Refused;
        if is_refused && !may_be_gone && !self.is_explained(&response, sent) {
            let what = format!("the {step:?} is answered with {response}");
            self.report(Broken::WrongAnswer, name, &what);
        }

        let told = match verdict {
            _ if is_applied => Told::AppliedAt(now),
            Verdict::Unknown => Told::Nothing,
            _ => Told::NotApplied(response),
        };
        let object = self.object(name);
        match step {
            Step::Creation => object.creation = told,
            Step::Removal => object.removal = told,
        }
        if object.identity.is_some() && matches!(object.creation, Told::NotApplied(_)) {
            self.report(Broken::RefusedButApplied, name, "it has existed");
        }
        is_applied
    }

    /// Whether an obstacle explains the refusal of a write.
    fn is_explained(&self, response: &str, sent: Duration) -> bool {
        self.obstacles.iter().any(|(obstacle, removed)| {
            let text = match obstacle {
                Obstacle::Permission => "Permission denied",
                Obstacle::RateLimit => "rate limit exceeded",
                Obstacle::Quota => "state quota exceeded",
            };
            response.contains(text) && sent <= removed.saturating_add(OBSTACLE_ECHO)
        })
    }

    /// Checks a consistent list that was requested at `begun`. Returns the objects that the rival now removes.
    pub(super) fn compare(
        &mut self,
        kind: Kind,
        rows: Vec<Value>,
        begun: Duration,
    ) -> Vec<(String, Value)> {
        let mut listed: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for row in rows {
            if let Some(name) = kind.name_of(&row) {
                listed.entry(name).or_default().push(row);
            }
        }

        let mut found = None;
        let mut swept = Vec::new();
        for (name, object) in &mut self.objects {
            if object.kind != kind {
                continue;
            }
            let rows = listed.remove(name).unwrap_or_default();
            let may_be_restored = object.sent <= self.restored_at;
            if let Err((rule, what)) = object.compare(&rows, begun, may_be_restored) {
                found = Some((rule, name.clone(), what));
            }
            if object.is_abandoned {
                object.is_swept |= !rows.is_empty();
                swept.extend(rows.into_iter().map(|row| (name.clone(), row)));
            }
        }
        if let Some((rule, name, what)) = found {
            self.report(rule, &name, &what);
        }
        swept
    }

    fn object(&mut self, name: &str) -> &mut Object {
        self.objects.get_mut(name).expect("an added object")
    }

    fn report(&mut self, rule: Broken, name: &str, what: &str) {
        let object = &self.objects[name];
        let what = format!("{name} of n{}: {what}: {object:?}", object.origin);
        self.violation.get_or_insert((rule, what));
    }
}

impl Object {
    /// Checks the rows that a list has for this object. A restore can undo its creation or its removal.
    fn compare(
        &mut self,
        rows: &[Value],
        begun: Duration,
        may_be_restored: bool,
    ) -> Result<(), (Broken, String)> {
        let is_done = |told: &Told| matches!(told, Told::AppliedAt(at) if *at < begun);
        let broken = |rule, what: &str| Err((rule, what.to_owned()));
        let existing = rows.iter().filter(|row| self.kind.exists(row));
        let identities: Vec<String> = existing.map(identity).collect();
        if identities.is_empty() {
            self.missed_at = begun;
            let must_exist = is_done(&self.creation) && !self.is_swept && !may_be_restored;
            return match self.removal {
                Told::NotSent if must_exist => broken(Broken::LostWrite, "it is missing"),
                Told::NotApplied(_) if must_exist => {
                    broken(Broken::RefusedButApplied, "it is gone")
                }
                _ => Ok(()),
            };
        }

        if matches!(self.creation, Told::NotApplied(_)) {
            return broken(Broken::RefusedButApplied, "it exists");
        }
        if self.identity.is_none() && !self.may_be_unread && self.missed_at > self.sent + LATE {
            return broken(Broken::LateWrite, "it appears only now");
        }
        for listed in identities {
            if *self.identity.get_or_insert_with(|| listed.clone()) != listed {
                return broken(Broken::RepeatedWrite, &format!("it is now {listed}"));
            }
        }
        if is_done(&self.removal) && !may_be_restored {
            return broken(Broken::RepeatedWrite, "it exists after its removal");
        }
        Ok(())
    }
}
