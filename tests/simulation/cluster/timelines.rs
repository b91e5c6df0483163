//! Timelines: groups of hosts that must agree on one history.
//!
//! A run has one timeline, unless it has several clusters or a fork that the agents cannot prevent. Each timeline has its own
//! clients, keys and checks, and no data may pass between timelines.

use std::rc::Rc;

use agent_raft::Observation;
use agent_state::KvEntry;
use tests::{RaftRules, Source, Violation};

use super::Cluster;
use crate::clients::Shared;

pub(super) struct Timeline {
    pub(super) shared: Rc<Shared>,
    /// Raft's rules, checked in every step.
    pub(super) rules: RaftRules,
    /// The last log index that this timeline may have in common with another timeline.
    inherited: u64,
}

impl Timeline {
    pub(super) fn first() -> Self {
        Self::new(Shared::new(0, None), 0)
    }

    fn new(shared: Shared, inherited: u64) -> Self {
        Self {
            shared: Rc::new(shared),
            rules: RaftRules::default(),
            inherited,
        }
    }

    /// Whether a client of another timeline has written this entry after the two were separated.
    pub(super) fn is_foreign(&self, entry: &KvEntry) -> bool {
        let prefix = entry.key().split('/').next().unwrap_or_default();
        let other = |number: usize| number != self.shared.timeline;
        prefix.parse().is_ok_and(other) && entry.meta().modify_index > self.inherited
    }
}

/// Checks an observation of a server in timeline `own`.
pub(super) fn observe(
    timelines: &mut [Timeline],
    own: usize,
    source: Source,
    observation: &Observation,
) -> Result<(), Violation> {
    for other in timelines
        .iter()
        .filter(|other| other.shared.timeline != own)
    {
        let rules = &timelines[own].rules;
        rules.check_apart(&other.rules, source, observation)?;
    }
    timelines[own].rules.observe(source, observation)
}

impl Cluster {
    /// Puts stopped hosts into a new timeline, whose log begins with at most `inherited` entries of the first one.
    pub(crate) fn fork(&mut self, hosts: &[u8], inherited: u64) {
        let shared = Shared::new(self.timelines.len(), Some(0));
        self.add_timeline(hosts, Timeline::new(shared, inherited));
    }

    /// Puts stopped hosts into a new timeline, in which they form a separate cluster.
    pub(crate) fn add_cluster(&mut self, hosts: &[u8]) {
        self.allowed_clusters += 1;
        let shared = Shared::new(self.timelines.len(), None);
        self.add_timeline(hosts, Timeline::new(shared, 0));
    }

    fn add_timeline(&mut self, hosts: &[u8], timeline: Timeline) {
        for number in hosts {
            let host = &self.hosts[number];
            assert!(!host.running.get());
            host.shared.replace(Rc::clone(&timeline.shared));
        }
        self.timelines.push(timeline);
    }

    pub(super) fn timeline_of(&self, number: u8) -> &Timeline {
        &self.timelines[self.hosts[&number].timeline()]
    }
}
