//! The readiness and the alarms that servers report about themselves and each other.

use agent_types::alarm::{Alarm, AlarmKind};

use super::{ClusterState, Slot};
use crate::observe::NotReady;

/// An alarm that a server has raised.
#[derive(Debug, Clone, Copy)]
pub struct RaisedAlarm<'a> {
    /// The server that raised the alarm.
    pub by: &'a Slot,
    /// Its kind.
    pub kind: AlarmKind,
    /// Name of the affected node.
    pub node: &'a str,
    /// What was found, and what to do.
    pub text: &'a str,
}

impl<'a> ClusterState<'a> {
    /// Why a responding server cannot take part in a write, according to the server itself or to the leader.
    pub fn unfit(&self, slot: &Slot) -> Option<&'a str> {
        self.server(slot).answers.as_ref()?;
        let own = self.not_ready(slot).map(|why| why.text.as_str());
        own.or_else(|| self.unhealthy(slot))
    }

    /// Like [`Self::unfit`], but ignores transient reasons that occur in every planned restart.
    pub fn impaired(&self, slot: &Slot) -> Option<&'a str> {
        let own = self.not_ready(slot).filter(|why| !why.is_transient);
        own.map(|why| why.text.as_str())
            .or_else(|| self.unhealthy(slot))
    }

    /// The server's own reason for not being ready.
    pub fn not_ready(&self, slot: &Slot) -> Option<&'a NotReady> {
        let reason = self.server(slot).answers.as_ref()?.not_ready.as_ref();
        reason.filter(|why| !why.text.is_empty())
    }

    fn unhealthy(&self, slot: &Slot) -> Option<&'static str> {
        let mut names = self.leader?.answers.unhealthy.iter();
        let listed = names.any(|name| name.eq_ignore_ascii_case(&slot.name));
        listed.then_some("the leader's autopilot reports it as unhealthy")
    }

    /// The alarms of all responding servers. Unknown kinds, from later releases, are skipped.
    pub fn alarms(&self) -> impl Iterator<Item = RaisedAlarm<'a>> {
        self.slots().iter().flat_map(|by| {
            let answers = self.server(by).answers.iter();
            let alarms = answers.flat_map(|answers| &answers.alarms);
            alarms.filter_map(move |(key, text)| {
                let (kind, node) = Alarm::parse_info_key(key)?;
                Some(RaisedAlarm {
                    by,
                    kind,
                    node,
                    text,
                })
            })
        })
    }

    /// The kind of alarm, if any, that calls for replacing this server's data with that of the other servers.
    ///
    /// If the logs have diverged, the leader's log counts as correct. A server that follows the leader is therefore not damaged,
    /// even if a diverged server names it in an alarm.
    pub fn damage(&self, slot: &Slot) -> Option<AlarmKind> {
        let leader = self.leader?;
        let is_apart = leader.slot != slot && !self.caught_up(slot);
        let concerns = |alarm: &RaisedAlarm<'_>| {
            let names = |slot: &Slot| alarm.node.eq_ignore_ascii_case(&slot.name);
            let is_named = names(slot);
            let is_other_side = alarm.by == slot && self.slots().iter().any(names);
            match alarm.kind {
                AlarmKind::DivergedHistory => is_apart && (is_named || is_other_side),
                AlarmKind::StateMismatch => is_named,
                AlarmKind::DuplicateIdentity | AlarmKind::ForeignCluster => false,
            }
        };
        self.alarms().filter(concerns).map(|alarm| alarm.kind).min()
    }
}
