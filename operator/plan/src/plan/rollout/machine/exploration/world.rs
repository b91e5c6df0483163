//! The model of a cluster, and the events that can happen to it.

use std::fmt;

use super::group::{Edit, Group, Pod, check_result};
use super::rules;
use crate::plan::rollout::machine::{Change, Rollout, SpecFacts};
use crate::plan::rollout::{Record, Role, Rollouts, State};

/// How often an agent may still restart, be blocked or lose its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Faults {
    Unlimited,
    AtMost(u8),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    Nothing,
    Minute,
    Becomes {
        group: usize,
        ordinal: usize,
        pod: Pod,
    },
    /// Like `Becomes`, for an agent of the last group, and uses up one of the [`Faults`].
    Fault {
        ordinal: usize,
        pod: Pod,
    },
    CheckEnds {
        has_passed: bool,
    },
    RollbackCheckEnds {
        group: usize,
        has_passed: bool,
    },
    Edits(Edit),
    TogglesPause,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct World {
    /// The servers, and then the clients or node agents if there are any.
    pub groups: Vec<Group>,
    pub spec: Edit,
    /// None while the check of the change has no result.
    pub has_passed_check: Option<bool>,
    pub is_paused: bool,
    may_pause: bool,
    /// The edit that the user may still make.
    next_edit: Option<Edit>,
    faults: Faults,
}

impl World {
    /// Three servers, just after this edit of the spec.
    pub(super) fn of_servers(spec: Edit, faults: Faults) -> World {
        World {
            groups: vec![Group::new(Role::Servers, 3)],
            spec,
            has_passed_check: None,
            is_paused: false,
            may_pause: false,
            next_edit: None,
            faults,
        }
    }

    /// One server, and two agents of this role, to which the faults happen.
    pub(super) fn with_clients(role: Role, spec: Edit, faults: Faults) -> World {
        World {
            groups: vec![Group::new(Role::Servers, 1), Group::new(role, 2)],
            ..World::of_servers(spec, faults)
        }
    }

    pub(super) fn with_pauses(self) -> World {
        World {
            may_pause: true,
            ..self
        }
    }

    pub(super) fn with_second_edit(self, edit: Edit) -> World {
        World {
            next_edit: Some(edit),
            ..self
        }
    }

    pub(super) fn servers(&self) -> &Group {
        &self.groups[0]
    }

    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = vec![Event::Nothing, Event::Minute];
        events.extend(self.recoveries());
        events.extend(self.possible_faults());

        if self.has_passed_check != Some(true) {
            events.extend([true, false].map(|has_passed| Event::CheckEnds { has_passed }));
        }
        for (group, members) in self.groups.iter().enumerate() {
            if members.rollout.state.needs_rollback_check() {
                events.extend(
                    [true, false].map(|has_passed| Event::RollbackCheckEnds { group, has_passed }),
                );
            }
        }
        events.extend(self.next_edit.map(Event::Edits));
        if self.may_pause {
            events.push(Event::TogglesPause);
        }
        events
    }

    /// The events that bring an agent closer to working.
    fn recoveries(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for (group, Group { agents, .. }) in self.groups.iter().enumerate() {
            for (ordinal, agent) in agents.iter().enumerate() {
                let pod = match agent.pod {
                    Pod::Starting => Pod::Working,
                    Pod::Blocked | Pod::Lost => Pod::Starting,
                    Pod::Working | Pod::CrashLoop => continue,
                };
                events.push(Event::Becomes {
                    group,
                    ordinal,
                    pod,
                });
            }
        }
        events
    }

    fn possible_faults(&self) -> Vec<Event> {
        let mut events = Vec::new();
        if self.faults == Faults::AtMost(0) {
            return events;
        }

        let group = self.groups.last().unwrap();
        for (ordinal, agent) in group.agents.iter().enumerate() {
            // The model always keeps one agent working. Total outages are covered by the simulations.
            let pods: &[Pod] = match agent.pod {
                Pod::Working if group.working() > 1 => &[Pod::Starting, Pod::Lost],
                Pod::Starting => &[Pod::Blocked],
                Pod::Working | Pod::Blocked | Pod::Lost | Pod::CrashLoop => &[],
            };
            events.extend(pods.iter().map(|&pod| Event::Fault { ordinal, pod }));
        }
        events
    }

    /// The next event if no further fault occurs.
    pub(super) fn calm_event(&self) -> Event {
        if let Some(event) = self.recoveries().first() {
            return *event;
        }
        if self.is_paused {
            return Event::TogglesPause;
        }
        if self.has_passed_check != Some(true) {
            return Event::CheckEnds { has_passed: true };
        }

        let awaits_check = |group: &Group| {
            group.rollout.state.needs_rollback_check() && group.can_former_start != Some(true)
        };
        match self.groups.iter().position(awaits_check) {
            Some(group) => Event::RollbackCheckEnds {
                group,
                has_passed: true,
            },
            None => Event::Minute,
        }
    }

    pub(super) fn after(&self, event: Event) -> World {
        let mut world = self.clone();
        match event {
            Event::Nothing => {}
            Event::Minute => world.groups.iter_mut().for_each(Group::pass_a_minute),
            Event::Becomes {
                group,
                ordinal,
                pod,
            } => {
                let group = &mut world.groups[group];
                let agent = &mut group.agents[ordinal];
                let crashes = pod == Pod::Working && agent.has.is_bad(group.role);
                agent.pod = if crashes { Pod::CrashLoop } else { pod };
            }
            Event::Fault { ordinal, pod } => {
                world.groups.last_mut().unwrap().agents[ordinal].pod = pod;
                if let Faults::AtMost(left) = &mut world.faults {
                    *left -= 1;
                }
            }
            Event::CheckEnds { has_passed } => world.has_passed_check = Some(has_passed),
            Event::RollbackCheckEnds { group, has_passed } => {
                world.groups[group].can_former_start = Some(has_passed);
            }
            Event::Edits(edit) => {
                world.spec = edit;
                world.next_edit = None;
                world.has_passed_check = None;
            }
            Event::TogglesPause => world.is_paused = !world.is_paused,
        }
        world.reconciled()
    }

    fn reconciled(&self) -> World {
        let mut rollouts = Rollouts::new(SpecFacts {
            check: check_result(self.has_passed_check),
            have_servers_template: self.servers().have_template(self.spec),
            is_paused: self.is_paused,
            hibernates: false,
        });

        let mut next = self.clone();
        for group in &mut next.groups {
            let facts = group.facts(self.spec, rollouts.check_of(group.role));
            let rollout = group.rollout.clone().advance(&facts);
            if rollout.retries > 0 && group.role == Role::Servers {
                next.has_passed_check = None;
            }
            // Reset the retry count, because longer pauses would add states but no new behaviour.
            group.rollout = Rollout {
                retries: 0,
                ..rollout.clone()
            };
            rollouts.insert(
                group.role,
                Record {
                    rollout,
                    ..Record::default()
                },
                facts,
            );
        }

        for (before, group) in self.groups.iter().zip(&mut next.groups) {
            group.apply(&rollouts, self.spec);
            rules::assert_all(self, &rollouts, before, group);

            if !group.rollout.state.needs_rollback_check() {
                group.can_former_start = None;
            }
            // After a complete rollout, the driver makes the change the last good revision.
            if group.rollout.state == State::Idle && group.rollout.change != Change::default() {
                assert!(
                    !self.spec.is_bad(group.role),
                    "a bad change has passed: {self:#?}"
                );
                group.good = self.spec.of(group.role);
                group.rollout = Rollout::default();
            }
        }
        next
    }

    /// Whether a good change has reached every agent, or a bad one is permanently rolled back.
    pub(super) fn has_ended(&self) -> bool {
        self.groups.iter().all(|group| {
            let is_withheld = group.role != Role::Servers && self.spec.is_bad(Role::Servers);
            if is_withheld {
                group.is_unharmed()
            } else {
                group.has_ended(self.spec)
            }
        })
    }

    /// Whether a change has become the last good revision of every role, which is equivalent to the initial state.
    pub(super) fn is_rolled_out(&self) -> bool {
        let mut groups = self.groups.iter();
        self.spec != Edit::Original && groups.all(|group| group.good == self.spec.of(group.role))
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles: Vec<_> = self.groups.iter().map(|group| group.role).collect();
        write!(
            f,
            "{roles:?} with {:?}, then {:?}",
            self.spec, self.next_edit
        )
    }
}
