//! Explores every state that the machine can reach with three servers.
//!
//! Between two reconciles, one thing happens: a server stops, starts or loses its node, a check ends, a minute passes, or
//! the user edits the spec. A small planner restarts or reloads one server that differs from its target.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use operator_api::names;
use serde_json::Value;

use super::{Change, Check, Facts, Quorum, Rollout, State, Target, Verdict};
use crate::observe::Crash;
use crate::plan::rollout::Revision;
use crate::plan::rollout::health::{Health, Member, Presence};

const MINUTE: Duration = Duration::from_secs(60);

/// The present is fixed, and time passes by moving all other timestamps back. That keeps the number of states finite.
const NOW: Timestamp = Timestamp::constant(3600, 0);

/// No time limit in the model exceeds two minutes, so older timestamps are clamped to this one.
const OLDEST: Timestamp = Timestamp::constant(3600 - 180, 0);

/// A revision of the spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Edit {
    Original,
    GoodTemplate,
    /// The agent crashes as soon as it has started.
    BadTemplate,
    GoodSettings,
    /// The agent crashes as soon as it has reloaded.
    BadSettings,
}

impl Edit {
    fn template(self) -> String {
        match self {
            Edit::GoodTemplate | Edit::BadTemplate => format!("{self:?}"),
            Edit::Original | Edit::GoodSettings | Edit::BadSettings => "original".to_owned(),
        }
    }

    fn settings(self) -> String {
        match self {
            Edit::GoodSettings | Edit::BadSettings => format!("{self:?}"),
            Edit::Original | Edit::GoodTemplate | Edit::BadTemplate => "original".to_owned(),
        }
    }

    fn is_bad(self) -> bool {
        matches!(self, Edit::BadTemplate | Edit::BadSettings)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Pod {
    Working,
    Starting,
    Blocked,
    Lost,
    CrashLoop,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Server {
    has: Edit,
    pod: Pod,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Nothing,
    Minute,
    Becomes(usize, Pod),
    CheckPasses,
    CheckFails,
    FormerRevisionBreaks,
    FormerRevisionStarts,
    Edits(Edit),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    servers: [Server; 3],
    spec: Edit,
    /// The edit that the user may still make.
    next_edit: Option<Edit>,
    /// None while the check of the change has no result.
    has_passed_check: Option<bool>,
    /// None while the check before a rollback has no result.
    can_former_start: Option<bool>,
    rollout: Rollout,
}

impl World {
    fn new(first: Edit, second: Option<Edit>) -> World {
        let server = Server {
            has: Edit::Original,
            pod: Pod::Working,
        };
        World {
            servers: [server; 3],
            spec: first,
            next_edit: second,
            has_passed_check: None,
            can_former_start: None,
            rollout: Rollout::default(),
        }
    }

    fn count(&self, pod: Pod) -> usize {
        self.servers
            .iter()
            .filter(|server| server.pod == pod)
            .count()
    }

    fn events(&self) -> Vec<Event> {
        let mut events = vec![Event::Nothing, Event::Minute];
        for (ordinal, server) in self.servers.iter().enumerate() {
            // The model always keeps one server working. Total outages are covered by the simulations.
            let pods: &[Pod] = match server.pod {
                Pod::Working if self.count(Pod::Working) > 1 => &[Pod::Starting, Pod::Lost],
                Pod::Working | Pod::CrashLoop => &[],
                Pod::Starting => &[Pod::Working, Pod::Blocked],
                Pod::Blocked | Pod::Lost => &[Pod::Starting],
            };
            events.extend(pods.iter().map(|pod| Event::Becomes(ordinal, *pod)));
        }

        if self.has_passed_check != Some(true) {
            events.extend([Event::CheckPasses, Event::CheckFails]);
        }
        if self.rollout.state.needs_rollback_check() {
            events.extend([Event::FormerRevisionBreaks, Event::FormerRevisionStarts]);
        }
        events.extend(self.next_edit.map(Event::Edits));
        events
    }

    /// The next event if no further fault occurs.
    fn calm_event(&self) -> Event {
        for (ordinal, server) in self.servers.iter().enumerate() {
            match server.pod {
                Pod::Starting => return Event::Becomes(ordinal, Pod::Working),
                Pod::Blocked | Pod::Lost => return Event::Becomes(ordinal, Pod::Starting),
                Pod::Working | Pod::CrashLoop => {}
            }
        }

        match self.rollout.state {
            _ if self.has_passed_check != Some(true) => Event::CheckPasses,
            State::CheckingRollback { .. } | State::Stuck { .. } => Event::FormerRevisionStarts,
            _ => Event::Minute,
        }
    }

    fn after(&self, event: Event) -> World {
        let mut world = self.clone();
        match event {
            Event::Nothing => {}
            Event::Minute => world.rollout = one_minute_older(&world.rollout),
            Event::Becomes(ordinal, pod) => {
                let server = &mut world.servers[ordinal];
                let crashes = pod == Pod::Working && server.has.is_bad();
                server.pod = if crashes { Pod::CrashLoop } else { pod };
            }
            Event::CheckPasses => world.has_passed_check = Some(true),
            Event::CheckFails => world.has_passed_check = Some(false),
            Event::FormerRevisionBreaks => world.can_former_start = Some(false),
            Event::FormerRevisionStarts => world.can_former_start = Some(true),
            Event::Edits(edit) => {
                world.spec = edit;
                world.next_edit = None;
                world.has_passed_check = None;
            }
        }
        world.reconcile();
        world
    }

    fn reconcile(&mut self) {
        let facts = self.facts();
        let before = self.rollout.clone();
        self.rollout = before.clone().advance(&facts);
        self.assert_rules(&before, &facts);

        if self.rollout.retries > before.retries {
            self.has_passed_check = None;
        }
        // Reset the retry count, because longer pauses would add states but no new behaviour.
        self.rollout.retries = 0;
        if !self.rollout.state.needs_rollback_check() {
            self.can_former_start = None;
        }
        self.apply_one_target(&facts);
    }

    /// Brings one server to its target. A server that cannot start is replaced at any time, and a working server only while all
    /// servers work.
    fn apply_one_target(&mut self, facts: &Facts) {
        let are_all_working = self.count(Pod::Working) == 3;
        for (server, member) in self.servers.iter_mut().zip(&facts.members) {
            let target = match self.rollout.target(member, facts) {
                Target::Good => Edit::Original,
                Target::Change => self.spec,
                Target::Current => server.has,
            };
            let needs_restart = server.has.template() != target.template();
            let pod = match server.pod {
                _ if server.has == target => continue,
                Pod::Blocked | Pod::CrashLoop => Pod::Starting,
                Pod::Working if needs_restart && are_all_working => Pod::Starting,
                Pod::Working if !needs_restart && target.is_bad() => Pod::CrashLoop,
                Pod::Working if !needs_restart => Pod::Working,
                Pod::Working | Pod::Starting | Pod::Lost => continue,
            };
            *server = Server { has: target, pod };
            return;
        }
    }

    fn facts(&self) -> Facts {
        let check = |has_passed| match has_passed {
            None => Check::Pending,
            Some(true) => Check::Passed,
            Some(false) => Check::Failed(String::new()),
        };
        let servers = self.servers.iter().enumerate();
        Facts {
            now: NOW,
            good: Revision {
                template: Edit::Original.template(),
                settings: Some(Edit::Original.settings()),
            },
            change: Change {
                template: self.spec.template(),
                settings: self.spec.settings(),
                retry_token: String::new(),
            },
            check: check(self.has_passed_check),
            rollback_check: check(self.can_former_start),
            can_restore_template: true,
            members: servers
                .map(|(ordinal, server)| server.member(ordinal))
                .collect(),
            awaits_other_agents: false,
            quorum: if self.count(Pod::Working) > 1 {
                Quorum::Present
            } else {
                Quorum::Missing
            },
            first_trial_time: MINUTE,
            later_trial_time: Duration::ZERO,
            deadline: 2 * MINUTE,
        }
    }

    fn assert_rules(&self, before: &Rollout, facts: &Facts) {
        let state = &self.rollout.state;

        // Rule 22.
        let with_bad_change = self.servers.iter().filter(|server| server.has.is_bad());
        assert!(
            with_bad_change.count() <= 1,
            "two servers have a bad change: {self:#?}"
        );

        // Rule 24.
        let verdict = state.failure().map(|failure| failure.verdict);
        assert!(
            verdict != Some(Verdict::Broken) || self.spec.is_bad(),
            "a good change is blamed: {self:#?}"
        );

        // A working server is restarted only for a revision that has passed its check.
        let was_rolling_back = matches!(
            before.state,
            State::RollingBack { .. } | State::Failed { .. }
        );
        for (server, member) in self.servers.iter().zip(&facts.members) {
            let template = match self.rollout.target(member, facts) {
                Target::Good => Edit::Original.template(),
                Target::Change => self.spec.template(),
                Target::Current => continue,
            };
            if server.pod != Pod::Working || server.has.template() == template {
                continue;
            }

            let is_allowed = match state {
                State::Idle => true,
                State::Updating(_) => self.has_passed_check == Some(true),
                State::Refused { .. } => self.can_former_start == Some(true),
                // The rollback may skip its check if only one server works. The planner then stops no server until the failed one
                // has started with the last good revision.
                State::RollingBack { .. } | State::Failed { .. } => {
                    was_rolling_back
                        || !facts.changes_template()
                        || self.can_former_start == Some(true)
                        || self.count(Pod::Working) == 1
                }
                State::Checking { .. } | State::CheckingRollback { .. } | State::Stuck { .. } => {
                    false
                }
            };
            assert!(
                is_allowed,
                "{} must keep its template: {self:#?}",
                member.name
            );
        }
    }

    /// Whether a good change has reached every server, or a bad one is permanently rolled back.
    fn has_ended(&self) -> bool {
        let all_work_with = |edit: Edit| {
            let mut servers = self.servers.iter();
            servers.all(|server| server.has == edit && server.pod == Pod::Working)
        };
        match &self.rollout.state {
            State::Idle => !self.spec.is_bad() && all_work_with(self.spec),
            State::Failed { failure } => {
                failure.verdict == Verdict::Broken && all_work_with(Edit::Original)
            }
            _ => false,
        }
    }

    /// Whether the rollout is complete. The driver would now record the change as the last good revision, which is equivalent to
    /// the initial state.
    fn is_rolled_out(&self) -> bool {
        self.rollout.state == State::Idle && self.rollout.change != Change::default()
    }
}

impl Server {
    fn member(self, ordinal: usize) -> Member {
        let (health, presence) = match self.pod {
            Pod::Working => (Health::Working(Duration::MAX), Presence::Serving),
            Pod::Starting => (Health::Starting, Presence::Silent),
            Pod::Blocked => (Health::Blocked(String::new()), Presence::Down),
            Pod::Lost => (Health::Lost, Presence::Down),
            Pod::CrashLoop => (Health::Broken(String::new()), Presence::Down),
        };
        let crash = Crash {
            container: names::CONTAINER.to_owned(),
            at: NOW,
            ..Crash::default()
        };
        Member {
            name: ordinal.to_string(),
            template: Some(self.has.template()),
            settings: (self.pod == Pod::Working).then(|| self.has.settings()),
            health,
            presence,
            crash: (self.pod == Pod::CrashLoop).then_some(crash),
            reload_error: None,
        }
    }
}

/// Moves all timestamps back by a minute. Works on the serialized form, which also tests serialization.
fn one_minute_older(rollout: &Rollout) -> Rollout {
    fn rewind(value: &mut Value) {
        match value {
            Value::Object(fields) => fields.values_mut().for_each(rewind),
            Value::Array(items) => items.iter_mut().for_each(rewind),
            Value::String(text) => {
                if let Ok(time) = text.parse::<Timestamp>() {
                    *text = (time - SignedDuration::from_mins(1))
                        .max(OLDEST)
                        .to_string();
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    let mut stored = serde_json::to_value(rollout).unwrap();
    rewind(&mut stored);
    serde_json::from_value(stored).unwrap()
}

/// Visits every reachable state, and checks that the rollout terminates from each one once faults stop.
fn explore(first: Edit, second: Option<Edit>) -> usize {
    let start = World::new(first, second);
    let mut is_known_to_end = HashMap::from([(start.clone(), false)]);
    let mut queue = VecDeque::from([start]);

    while let Some(world) = queue.pop_front() {
        if world.is_rolled_out() {
            assert!(!world.spec.is_bad(), "a bad change has passed: {world:#?}");
            continue;
        }
        for event in world.events() {
            let next = world.after(event);
            if !is_known_to_end.contains_key(&next) {
                is_known_to_end.insert(next.clone(), false);
                queue.push_back(next);
            }
        }
    }

    let worlds: Vec<World> = is_known_to_end.keys().cloned().collect();
    for start in &worlds {
        let mut path = Vec::new();
        let mut world = start.clone();
        while !world.has_ended() && is_known_to_end.get(&world) != Some(&true) {
            assert!(path.len() < 100, "the rollout does not end: {world:#?}");
            let next = world.after(world.calm_event());
            path.push(std::mem::replace(&mut world, next));
        }
        is_known_to_end.extend(path.into_iter().map(|world| (world, true)));
    }
    worlds.len()
}

const CHANGES: [Edit; 4] = [
    Edit::GoodTemplate,
    Edit::BadTemplate,
    Edit::GoodSettings,
    Edit::BadSettings,
];

#[test]
fn every_good_change_completes_and_every_bad_change_is_rolled_back() {
    for edit in CHANGES {
        let states = explore(edit, None);
        println!("{edit:?}: {states} states");
    }
}

#[test]
#[ignore = "takes a minute; `make soak` runs it"]
fn rollouts_terminate_after_a_second_edit_at_any_moment() {
    for first in CHANGES {
        let others = CHANGES.into_iter().filter(|edit| *edit != first);
        for second in others.chain([Edit::Original]) {
            let states = explore(first, Some(second));
            println!("{first:?}, then {second:?}: {states} states");
        }
    }
}
