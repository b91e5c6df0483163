//! The transitions of the model: Raft steps and faults.

use super::rules::{Input, Rules};
use super::world::{COPY, Checked, Disk, RECOVERY_TERM, Role, Server, Vote, World};

/// One transition. Where a step names two servers, the first is the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Campaign(usize),
    Ask(usize, usize),
    Lead(usize),
    /// A new leader opens a connection before it has recorded its own leadership.
    ConnectAndLead(usize, usize),
    Write(usize),
    Append(usize, usize),
    Commit(usize),
    Supervise(usize),
    Greet(usize, usize),
    GreetAfterSilence(usize, usize),
    BackUp(usize),
    /// A server restarts, and its roll call reaches the listed servers.
    Restart(usize, Fault, &'static [usize]),
    /// A second process starts on a copy of the disk. Each other server may mistake it for the original at any time.
    Duplicate(usize),
    Recover(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    /// A power loss. Raft does not wait for the epochs and the commit index to be synced, so both revert to the backup's values.
    PowerLoss,
    Rollback,
    /// The disk is rolled back to the time when server 0 was the only voter.
    RollbackToBootstrap,
}

/// How many more times each kind of step may happen. Steps that are not listed are unlimited.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Bounds {
    pub(super) campaigns: u8,
    pub(super) writes: u8,
    pub(super) greetings: u8,
    pub(super) backups: u8,
    pub(super) crashes: u8,
    pub(super) power_losses: u8,
    pub(super) rollbacks: u8,
    pub(super) copies: u8,
    pub(super) recoveries: u8,
}

impl Bounds {
    pub(super) const fn each(times: u8) -> Self {
        Self {
            campaigns: times,
            writes: times,
            greetings: times,
            backups: times,
            crashes: times,
            power_losses: times,
            rollbacks: times,
            copies: times,
            recoveries: times,
        }
    }

    fn of(&mut self, step: Step) -> Option<&mut u8> {
        Some(match step {
            Step::Campaign(_) => &mut self.campaigns,
            Step::Write(_) => &mut self.writes,
            Step::Greet(..) | Step::GreetAfterSilence(..) => &mut self.greetings,
            Step::BackUp(_) => &mut self.backups,
            Step::Restart(_, Fault::Crash, _) => &mut self.crashes,
            Step::Restart(_, Fault::PowerLoss, _) => &mut self.power_losses,
            Step::Restart(..) => &mut self.rollbacks,
            Step::Duplicate(_) => &mut self.copies,
            Step::Recover(_) => &mut self.recoveries,
            _ => return None,
        })
    }
}

const ROLL_CALLS: [[&[usize]; 4]; 3] = [
    [&[1, 2], &[1], &[2], &[]],
    [&[0, 2], &[0], &[2], &[]],
    [&[0, 1], &[0], &[1], &[]],
];

#[derive(Clone, Copy, Hash)]
pub(super) struct State {
    pub(super) world: World,
    /// One backup for each server, followed by the disk of server 0 at bootstrap.
    backups: [Disk; 4],
    left: Bounds,
}

impl State {
    pub(super) fn first(rules: &mut Rules, left: Bounds) -> Self {
        let (world, alone) = World::formed(rules).unwrap();
        let [a, b, c, _] = world.servers.map(|server| server.disk);
        Self {
            world,
            backups: [a, b, c, alone],
            left,
        }
    }

    pub(super) fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut left = self.left;
        let mut add = |is_possible: bool, step| {
            if is_possible && !matches!(left.of(step), Some(0)) {
                steps.push(step);
            }
        };

        let World {
            servers, recovered, ..
        } = &self.world;
        let running = &servers[..COPY + usize::from(servers[COPY].incarnation > 0)];
        for (at, server) in running.iter().enumerate() {
            let leads = server.role == Role::Leader;
            let wins = server.role == Role::Winner;
            add(!leads, Step::Campaign(at));
            add(wins, Step::Lead(at));
            add(leads, Step::Write(at));
            add(leads, Step::Supervise(at));
            add(server.confirmed > 0, Step::Commit(at));
            for to in (0..running.len()).filter(|to| running[*to].disk.id != server.disk.id) {
                add(server.role == Role::Candidate, Step::Ask(at, to));
                add(wins, Step::ConnectAndLead(at, to));
                add(leads, Step::Append(at, to));
                add(true, Step::Greet(at, to));
                add(recovered.is_some(), Step::GreetAfterSilence(at, to));
            }
        }

        for (at, roll_calls) in ROLL_CALLS.iter().enumerate() {
            let is_old = *recovered != Some(at);
            add(
                self.left.rollbacks + self.left.power_losses > 0,
                Step::BackUp(at),
            );
            add(is_old, Step::Duplicate(at));
            add(recovered.is_none(), Step::Recover(at));
            for heard in roll_calls {
                add(true, Step::Restart(at, Fault::Crash, heard));
                add(is_old, Step::Restart(at, Fault::PowerLoss, heard));
                add(is_old, Step::Restart(at, Fault::Rollback, heard));
                add(
                    is_old && at == 0,
                    Step::Restart(at, Fault::RollbackToBootstrap, heard),
                );
            }
        }

        steps
    }

    /// The state after `step`; `None` if the step changes nothing.
    pub(super) fn after(&self, rules: &mut Rules, step: Step) -> Checked<Option<Self>> {
        let mut next = *self;
        let world = &mut next.world;
        match step {
            Step::Campaign(at) => world.campaign(rules, at)?,
            Step::Ask(from, to) => world.ask(rules, from, to)?,
            Step::Lead(at) => world.lead(rules, at)?,
            Step::ConnectAndLead(from, to) => {
                world.connect(rules, from, to)?;
                world.lead(rules, from)?;
            }
            Step::Write(at) => world.write(at),
            Step::Append(from, to) => world.append(rules, from, to)?,
            Step::Commit(at) => world.commit(rules, at)?,
            Step::Supervise(at) => world.supervise(rules, at)?,
            Step::Greet(from, to) => _ = world.hello(rules, from, to, false)?,
            Step::GreetAfterSilence(from, to) => _ = world.hello(rules, from, to, true)?,
            Step::BackUp(at) => next.backups[at] = world.servers[at].disk,
            Step::Restart(at, fault, heard) => {
                let disk = world.servers[at].disk;
                let backup = self.backups[at];
                let disk = match fault {
                    Fault::Crash => disk,
                    Fault::PowerLoss => Disk {
                        known: backup.known,
                        applied: backup.applied.min(disk.applied),
                        ..disk
                    },
                    Fault::Rollback => backup,
                    Fault::RollbackToBootstrap => self.backups[3],
                };
                world.has_lost_epochs |= fault == Fault::PowerLoss;
                if matches!(fault, Fault::Rollback | Fault::RollbackToBootstrap) {
                    world.has_disk_fault = true;
                    world.servers[at].was_rolled_back = true;
                    world.lose_responses();
                }
                world.start(rules, at, disk);
                world.call_roll(rules, at, heard)?;
            }
            Step::Duplicate(at) => {
                world.has_disk_fault = true;
                world.may_fork = true;
                world.start(rules, COPY, world.servers[at].disk);
            }
            Step::Recover(at) => {
                world.recovered = Some(at);
                world.may_fork = true;
                let mut disk = world.servers[at].disk;
                disk.vote = Vote::new(RECOVERY_TERM, disk.id);
                disk.only_voter = Some(disk.id);
                world.start(rules, at, disk);
                world.record(
                    rules,
                    at,
                    Input::Recovered {
                        term: RECOVERY_TERM,
                    },
                );
            }
        }

        if next.world == self.world && next.backups == self.backups {
            return Ok(None);
        }
        if let Some(left) = next.left.of(step) {
            *left -= 1;
        }
        if next.left.rollbacks + next.left.power_losses == 0 {
            (next.backups, next.left.backups) = Default::default();
        }
        Ok(Some(next))
    }
}

impl World {
    fn start(&mut self, rules: &mut Rules, at: usize, disk: Disk) {
        let before = self.servers[at];
        self.servers[at] = Server {
            disk,
            incarnation: before.incarnation + 4,
            was_rolled_back: before.was_rolled_back,
            is_returning: true,
            ..Server::default()
        };
        self.record(rules, at, Input::Restarted);
        self.disconnect(at);
    }

    /// Runs the roll call, in which a restarted server asks the others for their epochs. A disk rollback is only safe if the
    /// servers that respond know of the last commit and the last leader.
    fn call_roll(&mut self, rules: &mut Rules, at: usize, heard: &[usize]) -> Checked {
        let lists = || {
            heard
                .iter()
                .copied()
                .chain([at])
                .map(|of| rules.epochs(self.servers[of].disk.known))
        };
        let is_informed = lists().any(|list| list.last_committed() >= self.committed.last())
            && lists().any(|list| list.last_term() >= self.led_terms.ilog2().into());
        self.may_fork |= self.servers[at].was_rolled_back && !is_informed;
        heard
            .iter()
            .try_for_each(|from| self.hello(rules, *from, at, false).map(drop))
    }
}
