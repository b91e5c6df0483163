//! Faults between the operator and the API server, chosen for each request.

use http::request::Parts;
use http::{Method, StatusCode};

use super::api::{Answer, decode, refuse};
use super::{Objects, Outage, Reconciled, World};

/// A fault that is injected into a write request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cut {
    /// The request is lost.
    Before,
    /// The request succeeds, and the response is lost.
    After,
    /// The request fails with a conflict.
    Conflict,
    /// The request succeeds, and the response is a timeout error.
    TimedOut,
    /// The request arrives twice, and the second response is returned.
    Twice,
    /// The operator crashes before it sends the request.
    DiesBefore,
    /// The operator crashes before it receives the response.
    DiesAfter,
    /// The request takes so long that another operator takes over.
    Parked,
    /// The request succeeds, and the next reconcile reads state that is a few seconds old.
    StaleNext,
}

/// All faults.
pub(crate) const CUTS: [Cut; 9] = [
    Cut::Before,
    Cut::After,
    Cut::Conflict,
    Cut::TimedOut,
    Cut::Twice,
    Cut::DiesBefore,
    Cut::DiesAfter,
    Cut::Parked,
    Cut::StaleNext,
];

/// Maximum age of a stale state, in turns.
pub(crate) const STALE_TURNS_MAX: usize = 6;

/// How to handle a request.
pub(super) enum Fate {
    /// Respond.
    Answer(Answer),
    /// Never respond, because the operator has ended.
    Dead,
    /// Respond after the gate opens.
    Park,
}

fn failed(text: &str) -> Fate {
    Fate::Answer(refuse(StatusCode::INTERNAL_SERVER_ERROR, text))
}

/// Name of a write request for the log. None for reads and Events.
fn written(parts: &Parts) -> Option<String> {
    if parts.method == Method::GET {
        return None;
    }
    let path = decode(parts.uri.path());
    let rest = path.split_once("/namespaces/")?.1.split_once('/')?.1;
    if rest.starts_with("events") {
        return None;
    }
    // A request to an agent: its pod and path.
    let rest = match rest.split_once(":8500/proxy") {
        Some((pod, told)) => format!("{}{told}", pod.trim_start_matches("pods/")),
        None => rest.to_owned(),
    };
    Some(format!("{} {rest}", parts.method))
}

impl World {
    /// Handles a request with a possible fault.
    pub(super) fn serve(&mut self, parts: &Parts, body: &[u8]) -> Fate {
        if self.has_outage(&Outage::ApiServer) {
            return Fate::Answer(refuse(
                StatusCode::SERVICE_UNAVAILABLE,
                "ServiceUnavailable",
            ));
        }
        let Some(written) = written(parts) else {
            return Fate::Answer(self.carry_out(parts, body));
        };
        // Strip digits, so that requests for different servers or addresses count as one kind.
        let kind = written.replace(|c: char| c.is_ascii_digit(), "");
        self.requests.push(kind);
        match self.take_cut() {
            Some(Cut::Parked) => {
                self.parked = true;
                return Fate::Park;
            }
            Some(Cut::DiesBefore) => {
                self.died = true;
                return Fate::Dead;
            }
            Some(Cut::Before) => return failed("cut before"),
            Some(Cut::Conflict) => {
                return Fate::Answer(refuse(StatusCode::CONFLICT, "Conflict"));
            }
            Some(cut) => {
                self.writes.push(written.clone());
                let answer = self.carry_out(parts, body);
                return self.after(cut, answer, written, parts, body);
            }
            None => {}
        }
        self.writes.push(written);
        Fate::Answer(self.carry_out(parts, body))
    }

    /// Completes a parked request.
    pub(super) fn resume(&mut self, parts: &Parts, body: &[u8]) -> Answer {
        self.writes.extend(written(parts));
        self.carry_out(parts, body)
    }

    fn after(
        &mut self,
        cut: Cut,
        answer: Answer,
        written: String,
        parts: &Parts,
        body: &[u8],
    ) -> Fate {
        match cut {
            Cut::After => failed("cut after"),
            Cut::TimedOut => Fate::Answer(refuse(StatusCode::GATEWAY_TIMEOUT, "Timeout")),
            Cut::Twice => {
                self.writes.push(written);
                Fate::Answer(self.carry_out(parts, body))
            }
            Cut::DiesAfter => {
                self.died = true;
                Fate::Dead
            }
            Cut::StaleNext => {
                self.stale_next = STALE_TURNS_MAX;
                Fate::Answer(answer)
            }
            Cut::Before | Cut::Conflict | Cut::DiesBefore | Cut::Parked => Fate::Answer(answer),
        }
    }

    /// Appends the name of a reconcile's step to the requests that the reconcile made.
    pub(super) fn note_step(&mut self, earlier: usize, reconciled: &Reconciled) {
        let Reconciled::Step(step) = reconciled else {
            return;
        };
        let step = format!("{step:?}");
        let name = step.split(|c: char| !c.is_alphanumeric()).next();
        for request in self.requests.iter_mut().skip(earlier) {
            request.push_str(" during ");
            request.push_str(name.unwrap_or_default());
        }
    }

    fn take_cut(&mut self) -> Option<Cut> {
        match &mut self.cut {
            Some((0, cut)) => {
                let cut = *cut;
                self.cut = None;
                Some(cut)
            }
            Some((left, _)) => {
                *left -= 1;
                None
            }
            None => None,
        }
    }

    /// The objects that reads return, possibly stale ones.
    pub(super) fn seen(&self) -> &Objects {
        match self.stale {
            0 => &self.objects,
            back => {
                let at = self.history.len().saturating_sub(back);
                self.history.get(at).unwrap_or(&self.objects)
            }
        }
    }

    /// Ends stale reads.
    pub(crate) fn see_all(&mut self) {
        self.stale = 0;
        self.stale_next = 0;
    }

    /// Whether the next reconciliation reads the current state, and no request of it is delayed.
    pub(crate) fn sees_all(&self) -> bool {
        self.stale == 0 && self.stale_next == 0 && self.cut.is_none()
    }

    /// Records the current objects for later stale reads.
    pub(super) fn remember(&mut self) {
        self.history.push_back(self.objects.clone());
        if self.history.len() > STALE_TURNS_MAX {
            self.history.pop_front();
        }
    }
}
