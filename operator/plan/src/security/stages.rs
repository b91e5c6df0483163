//! Rollout stages of gossip encryption, TLS and ACLs.

use std::fmt;

use serde_json::json;

use operator_api::crd::{ConsulClusterSpec, Stage, TlsMode};

/// Current stage of each security feature.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stages {
    /// Gossip encryption.
    pub gossip: Stage,
    /// TLS.
    pub tls: Stage,
    /// Stage of ACLs. They skip [`Stage::Outgoing`].
    pub acl: Stage,
}

impl Stages {
    /// Stages of a new cluster: everything that the spec enables is enforced from the start.
    pub fn initial(spec: &ConsulClusterSpec) -> Self {
        let full = |on: Option<bool>| {
            if on.unwrap_or(true) {
                Stage::Full
            } else {
                Stage::Disabled
            }
        };
        let [gossip, tls, acl] = asked(spec).map(full);
        Stages { gossip, tls, acl }
    }

    /// Parses the format of [`fmt::Display`].
    pub fn read(text: &str) -> Option<Self> {
        let mut stages = Stages::default();
        for part in text.split(',') {
            let (name, stage) = part.split_once('=')?;
            let stage = serde_json::from_value(json!(stage)).ok()?;
            match name {
                "gossip" => stages.gossip = stage,
                "tls" => stages.tls = stage,
                "acl" => stages.acl = stage,
                _ => return None,
            }
        }
        Some(stages)
    }

    /// Whether everything is enforced.
    pub fn are_full(self) -> bool {
        [self.gossip, self.tls, self.acl] == [Stage::Full; 3]
    }

    /// Whether the stages differ by at most one step.
    pub fn is_near(self, other: Self) -> bool {
        let near = |left: Stage, right: Stage| (left as i8 - right as i8).abs() <= 1;
        // ACLs have no stage `Outgoing`.
        let both = self.acl.min(other.acl) > Stage::Disabled;
        near(self.gossip, other.gossip)
            && near(self.tls, other.tls)
            && (both || near(self.acl, other.acl))
    }
}

/// Format of the annotation [`super::STAGES`].
impl fmt::Display for Stages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stages { gossip, tls, acl } = self;
        write!(f, "gossip={gossip:?},tls={tls:?},acl={acl:?}")
    }
}

/// Settings of the spec for gossip encryption, TLS and ACLs. None if the spec does not mention
/// them.
fn asked(spec: &ConsulClusterSpec) -> [Option<bool>; 3] {
    [
        spec.gossip.as_ref().map(|gossip| gossip.enabled),
        spec.tls.as_ref().map(|tls| tls.mode != TlsMode::Disabled),
        spec.acl.as_ref().map(|acl| acl.enabled),
    ]
}

/// Which features should be enabled. Those that the spec does not mention stay as they are.
pub fn wanted(spec: &ConsulClusterSpec, stages: Stages) -> [bool; 3] {
    let [gossip, tls, acl] = asked(spec);
    let on = |asked: Option<bool>, stage: Stage| asked.unwrap_or(stage > Stage::Disabled);
    [
        // Cannot be disabled, because the servers' data directories contain the key.
        on(gossip, stages.gossip) || stages.gossip > Stage::Disabled,
        on(tls, stages.tls),
        on(acl, stages.acl),
    ]
}

/// The next stages towards the spec, or None if they are reached. All features advance together,
/// because each step is safe on its own and they share one rolling update.
pub fn next(spec: &ConsulClusterSpec, stages: Stages) -> Option<Stages> {
    let [gossip, tls, acl] = wanted(spec, stages);
    let next = Stages {
        gossip: step(stages.gossip, gossip),
        tls: step(stages.tls, tls),
        acl: match step(stages.acl, acl) {
            Stage::Outgoing if acl => Stage::Full,
            Stage::Outgoing => Stage::Prepared,
            other => other,
        },
    };
    (next != stages).then_some(next)
}

fn step(stage: Stage, on: bool) -> Stage {
    match (stage, on) {
        (Stage::Disabled, true) | (Stage::Outgoing, false) => Stage::Prepared,
        (Stage::Prepared, true) | (Stage::Full, false) => Stage::Outgoing,
        (Stage::Outgoing | Stage::Full, true) => Stage::Full,
        (Stage::Prepared | Stage::Disabled, false) => Stage::Disabled,
    }
}
