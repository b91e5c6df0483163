//! Generates the plan of a seed. This module does no I/O.
//!
//! Each seed uses only a few kinds of episodes, so that rare combinations are exercised for a whole run. Any change here changes
//! the plan of every seed, so the seeds in `OLD_BUGS` must be found again afterwards.

use std::time::Duration;

use agent_env::{Random as _, SeededRandom};

use super::plan::{Action, Event, Plan, Target};
use super::topology::{Disks, Formation, Topology};

/// Faults that end by themselves, and routine operations on single agents.
const FAULTS: &[Action] = &[
    Action::Crash,
    Action::PowerLoss,
    Action::Freeze,
    Action::SlowDisk,
    Action::StallDisk,
    Action::Isolate,
    Action::CutLinks,
    Action::Mute,
    Action::Deafen,
    Action::Firewall,
    Action::Silence,
    Action::HalfOpen,
    Action::Lossy,
    Action::SlowNetwork,
    Action::Restart,
    Action::Leave,
    Action::Move,
    Action::Transfer,
];

/// The actions that identify the episodes involving disks and data. Actions with many variants are listed twice, to make them
/// more likely.
const EPISODES: &[Action] = &[
    Action::StallDisk,
    Action::Wipe,
    Action::Wipe,
    Action::RollBack,
    Action::RollBack,
    Action::RollBackFiles,
    Action::Copy,
    Action::Restore,
    Action::Rebuild,
    Action::Rebuild,
    Action::Drill,
    Action::Recover,
];

/// Faults that may continue to affect a minority after all other faults have ended.
const OUTAGES: &[Action] = &[
    Action::PowerLoss,
    Action::Freeze,
    Action::StallDisk,
    Action::Isolate,
    Action::Mute,
    Action::Deafen,
    Action::Firewall,
];

/// How long such an outage continues, in milliseconds. It exceeds every time limit of the checks.
const OUTAGE_MS: u64 = 30_000;

/// The plan of a seed.
pub(super) fn plan(seed: u64) -> Plan {
    // Derive a different seed, because the cluster's generator uses the plain seed.
    let random = SeededRandom::new(SeededRandom::new(seed).next_u64());
    let mut topology = topology(&random);
    let mut draw = Draw {
        random,
        topology,
        events: Vec::new(),
    };

    let kinds: Vec<Action> = (0..draw.between(1, 3))
        .map(|_| draw.pick(if draw.one_in(2) { FAULTS } else { EPISODES }))
        .collect();
    let mut at = 0;
    for turn in 0..kinds.len() + draw.between(0, 3) as usize {
        draw.episode(kinds[turn % kinds.len()], at);
        at = draw.next_start();
    }

    if topology.servers > 1 && draw.one_in(4) {
        draw.outage_of_minority();
    }

    topology.accidents = draw.one_in(2);
    // Skip accidents with a rollback or a restore, which would bring back leaked keys and revert an undo.
    if topology.accidents
        && kinds
            .iter()
            .all(|kind| FAULTS.contains(kind) && *kind != Action::Leave)
    {
        for action in [Action::Undo, Action::Leak, Action::Undo] {
            let start = draw.between(0, at);
            draw.add(start, action, Target::Hosts(vec![1]), 0);
        }
    }

    // Chosen by the seed itself, so that even a short sweep covers both kinds of image.
    topology.disks = match seed % 8 {
        0 => Disks::ImageWithoutNodeId,
        1 => Disks::Image,
        _ => Disks::Empty,
    };

    // Skip moves in a star formation: other agents could not find the first server again without its address in a join list.
    let is_possible =
        |event: &Event| event.action != Action::Move || topology.formation != Formation::Star;
    let mut events: Vec<Event> = draw.events.into_iter().filter(is_possible).collect();
    events.sort_by_key(|event| event.at);
    Plan { topology, events }
}

/// The plan of a seed, plus one or two episodes of damage. A server that is damaged more often stops repairing itself.
pub(super) fn plan_with_damage(seed: u64) -> Plan {
    let Plan { topology, events } = plan(seed);
    let mut draw = Draw {
        random: SeededRandom::new(SeededRandom::new(!seed).next_u64()),
        topology,
        events,
    };
    for _ in 0..draw.between(1, 2) {
        draw.damage(draw.next_start());
    }

    let mut events = draw.events;
    events.sort_by_key(|event| event.at);
    Plan { topology, events }
}

fn topology(random: &SeededRandom) -> Topology {
    let pick = |choices: &[u8]| choices[random.below(choices.len() as u64) as usize];
    let servers = pick(&[1, 3, 3, 3, 3, 3, 3, 5]);
    Topology {
        servers,
        clients: pick(&[0, 1, 1, 2]),
        remote: pick(&[0, 0, 0, 0, 0, 0, 0, 1, 1, 3]),
        formation: match pick(&[3, 0, 1, 2]) {
            1 if servers > 1 => Formation::Manual,
            2 if servers > 1 => Formation::Star,
            3 if servers > 1 => Formation::ExpectOnOne,
            _ => Formation::Expect,
        },
        acls: random.below(2) == 0,
        short_log: random.below(2) == 0,
        accidents: false,
        disks: Disks::Empty,
    }
}

/// A plan under construction. Times are in milliseconds.
struct Draw {
    random: SeededRandom,
    topology: Topology,
    events: Vec<Event>,
}

impl Draw {
    fn episode(&mut self, kind: Action, at: u64) {
        match kind {
            Action::StallDisk => self.stall(at),
            Action::RollBack | Action::RollBackFiles => self.rollback(kind, at),
            Action::Restore | Action::Rebuild | Action::Drill => self.restore(kind, at),
            Action::Recover => self.recovery(at),
            Action::Copy | Action::Transfer => {
                let server = Target::Hosts(self.servers(1).0);
                self.add(at, kind, server, self.duration());
            }
            _ => self.add(at, kind, self.target(), self.duration()),
        }
    }

    /// Adds an episode that damages files of one or more servers. A running server detects the damage when it verifies its files
    /// or restarts.
    fn damage(&mut self, at: u64) {
        let servers = self.topology.servers;
        let count = self.pick(&[1, 1, 1, servers / 2, servers / 2 + 1]).max(1);
        let target = match self.between(0, 2) {
            0 => Target::Leader,
            _ => Target::Hosts(self.servers(count).0),
        };

        match self.between(0, 5) {
            0 | 1 => self.add(at, Action::Damage, target, self.duration()),
            2 => {
                self.add(at, Action::Restart, target.clone(), 2000);
                self.add(at + 1500, Action::Damage, target, self.duration());
            }
            choice => {
                self.add(at, Action::DamageRunning, target.clone(), 0);
                let later = at + self.between(0, 3000);
                if choice > 3 {
                    self.add(later, Action::Verify, target.clone(), 0);
                }
                let stop = self.pick(&[Action::Crash, Action::PowerLoss, Action::Restart]);
                self.add(later + 1, stop, target, self.between(0, 2000));
            }
        }
    }

    /// Adds an episode in which disks stall, often at the start of an election.
    fn stall(&mut self, at: u64) {
        let lasts = self.duration().max(self.between(0, 30_000));
        self.add(at, Action::StallDisk, self.target(), lasts);
        if !self.one_in(3) {
            let cause = self.pick(&[Action::Restart, Action::Crash, Action::Isolate]);
            let at = at + self.between(0, 500);
            self.add(at, cause, Target::Leader, self.between(0, 2000));
        }
    }

    /// Adds an episode in which disks are backed up and later rolled back, often while a fault affects the other servers.
    fn rollback(&mut self, kind: Action, at: u64) {
        let all = self.topology.servers;
        let majority = self.topology.servers / 2 + 1;
        let (hosts, others) = self.servers(self.pick(&[1, majority, majority, majority, all]));
        let hosts = Target::Hosts(hosts);
        let others = Target::Hosts(others);
        // Without a new backup, the hosts roll back to an earlier one, which may date from the bootstrap.
        if self.topology.formation != Formation::Manual || !self.one_in(3) {
            self.add(at, Action::BackUp, hosts.clone(), 0);
        }

        let back = at + self.between(3000, 7000);
        let down = self.between(0, 500);
        self.add(back, kind, hosts.clone(), down);
        match self.between(0, 4) {
            0 => self.add(at + 100, Action::Move, others, 0),
            1 | 2 => {
                // The fault ends at about the time of the rolled-back servers' first election, which they may delay by 6 s.
                let fault = self.pick(&[Action::Freeze, Action::Freeze, Action::Isolate]);
                let lasts = self.pick(&[0, 6000]) + down + self.between(300, 1800);
                self.add(back, fault, others, lasts);
                if self.one_in(2) {
                    self.add(back, Action::SlowDisk, hosts, 9000);
                }
            }
            3 => self.add(back, self.pick(FAULTS), others, self.duration()),
            _ => {}
        }
    }

    /// Adds an episode that restores a snapshot once or twice: into the same servers, into new servers, or for a drill.
    fn restore(&mut self, kind: Action, mut at: u64) {
        let servers = Target::Hosts(self.topology.servers());
        self.add(at, Action::Save, servers.clone(), 0);
        if kind == Action::Drill {
            self.add(at + 500, kind, servers, self.between(10_000, 20_000));
            for restart in 1..=self.between(1, 5) {
                let clients = Target::Hosts(self.topology.clients());
                self.add(at + 2500 * restart, Action::Crash, clients, 0);
            }
            return;
        }
        for _ in 0..self.between(1, 2) {
            at += self.between(500, 3000);
            if kind == Action::Rebuild {
                self.add(at, kind, servers.clone(), self.between(0, 2000));
                if self.one_in(3) {
                    self.add(at, Action::Move, servers.clone(), 0);
                }
                at += self.between(2000, 5000);
            }
            if kind == Action::Restore || !self.one_in(4) {
                self.add(at, Action::Restore, servers.clone(), 0);
            }
            at += self.pick(&[0, 20_000]);
        }
    }

    /// Adds an episode in which a majority is lost, or only appears to be, and the remaining servers are recovered.
    fn recovery(&mut self, at: u64) {
        let (lost, others) = self.servers(self.topology.servers / 2 + 1);
        let loss = self.pick(&[Action::Wipe, Action::PowerLoss, Action::Isolate]);
        self.add(at, loss, Target::Hosts(lost), self.between(16_000, 25_000));
        self.add(at + 15_000, Action::Recover, Target::Hosts(others), 0);
    }

    /// Adds a fault of a minority that outlasts all other faults.
    fn outage_of_minority(&mut self) {
        let ends = self.events.iter().map(|event| event.at + event.lasts);
        let end = ends.max().unwrap_or_default().as_millis() as u64;
        let at = self.between(0, end);
        let target = match self.between(0, 1) {
            0 => Target::Leader,
            _ => Target::Hosts(self.servers(self.topology.servers / 2).0),
        };
        self.add(at, self.pick(OUTAGES), target, end - at + OUTAGE_MS);
    }

    /// The start of the next episode: close to the start or end of another event, or a few seconds after one.
    fn next_start(&self) -> u64 {
        let choice = self.random.below(self.events.len() as u64) as usize;
        let Some(event) = self.events.get(choice) else {
            return 0;
        };
        let anchor = self.pick(&[event.at, event.at, event.at + event.lasts]);
        anchor.as_millis() as u64 + self.between(0, self.pick(&[100, 1000, 6000]))
    }

    fn target(&self) -> Target {
        let topology = self.topology;
        Target::Hosts(match self.between(0, 11) {
            0 | 1 => return Target::Leader,
            2 | 3 if topology.servers > 1 => return Target::Followers,
            4 | 5 => self.servers(topology.servers / 2 + 1).0,
            6 => topology.servers(),
            7 => topology.agents(),
            8 if topology.remote > 0 => topology.remote(),
            8 | 9 => self.servers(1).0,
            _ => vec![self.pick(&topology.agents())],
        })
    }

    /// Draws the duration of a fault. It is usually shorter than failure detection, and sometimes several minutes.
    fn duration(&self) -> u64 {
        match self.between(0, 39) {
            0..=19 => self.between(0, 2000),
            20..=32 => self.between(2000, 12_000),
            33..=38 => self.between(12_000, 40_000),
            _ => self.between(40_000, 180_000),
        }
    }

    /// `count` random servers of the primary datacenter, and the others.
    fn servers(&self, count: u8) -> (Vec<u8>, Vec<u8>) {
        let mut others = self.topology.servers();
        let choose = |_| others.remove(self.random.below(others.len() as u64) as usize);
        let mut chosen: Vec<u8> = (0..count).map(choose).collect();
        chosen.sort_unstable();
        (chosen, others)
    }

    fn add(&mut self, at: u64, action: Action, target: Target, lasts: u64) {
        if target != Target::Hosts(Vec::new()) {
            self.events.push(Event {
                at: Duration::from_millis(at),
                action,
                target,
                lasts: Duration::from_millis(lasts),
            });
        }
    }

    fn between(&self, least: u64, most: u64) -> u64 {
        least + self.random.below(most - least + 1)
    }

    fn one_in(&self, n: u64) -> bool {
        self.random.below(n) == 0
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }
}
