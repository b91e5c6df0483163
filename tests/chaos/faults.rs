//! Generates the faults of a round from the seed, without I/O. Servers are numbered from 1.

use std::time::Duration;

use tests::Random;

use super::SERVERS;

/// Maximum number of overlapping faults.
const FAULTS_MAX: u64 = 3;

/// Maximum delay of a sync on a slow disk: more than an election timeout.
const DELAY_MAX: Duration = Duration::from_millis(700);

/// A failure of one machine or one link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    /// Killed with SIGKILL.
    Killed(usize),
    /// Frozen with SIGSTOP.
    Frozen(usize),
    /// The messages of the first server do not reach the second.
    Cut(usize, usize),
    /// The last server's disk is full.
    DiskFull,
    /// Each sync of the server takes this long.
    DiskSlow(usize, Duration),
    /// The disk does not respond.
    DiskStalled(usize),
}

impl Effect {
    /// Whether this effect applies to the server or to one of its links.
    pub(crate) fn concerns(self, server: usize) -> bool {
        match self {
            Self::Killed(target) | Self::Frozen(target) => target == server,
            Self::DiskSlow(target, _) | Self::DiskStalled(target) => target == server,
            Self::Cut(from, to) => from == server || to == server,
            Self::DiskFull => server == SERVERS,
        }
    }
}

/// Effects that begin together.
#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) effects: Vec<Effect>,
    /// Whether a leadership transfer follows, so that an election happens during the fault.
    pub(crate) with_transfer: bool,
}

/// Faults that start one after the other and then overlap.
#[derive(Debug)]
pub(crate) struct Round {
    pub(crate) faults: Vec<Fault>,
    /// The server whose faults continue until the other servers have accepted writes.
    pub(crate) minority: Option<usize>,
}

impl Round {
    pub(crate) fn draw(random: &mut Random) -> Self {
        let count = 1 + random.below(FAULTS_MAX);
        Self {
            faults: (0..count).map(|_| Fault::draw(random)).collect(),
            minority: (random.below(2) == 0).then(|| any_server(random)),
        }
    }
}

impl Fault {
    fn draw(random: &mut Random) -> Self {
        let first = any_server(random);
        let next = 1 + first % SERVERS;
        let last = 1 + (first + 1) % SERVERS;
        let some = match random.below(4) {
            0 => vec![first, next, last],
            1 => vec![first, next],
            _ => vec![first],
        };
        let each = |effect: &dyn Fn(usize) -> Effect| some.iter().copied().map(effect).collect();
        let outbound = [Effect::Cut(first, next), Effect::Cut(first, last)];
        let inbound = [Effect::Cut(next, first), Effect::Cut(last, first)];
        let delay = random.time_up_to(DELAY_MAX);
        let effects: Vec<Effect> = match random.below(14) {
            0 | 1 => each(&Effect::Killed),
            2 => each(&Effect::Frozen),
            3 => [outbound, inbound].concat(),
            4 => outbound.into(),
            5 => inbound.into(),
            6 => vec![Effect::Cut(first, next), Effect::Cut(next, first)],
            7 => vec![Effect::DiskFull],
            8 => vec![Effect::DiskFull, Effect::Killed(SERVERS)],
            9 | 10 => each(&|server| Effect::DiskSlow(server, delay)),
            _ => each(&Effect::DiskStalled),
        };

        let delays_votes = matches!(effects[0], Effect::DiskSlow(..) | Effect::DiskStalled(_));
        Self {
            with_transfer: delays_votes && random.below(2) == 0,
            effects,
        }
    }
}

fn any_server(random: &mut Random) -> usize {
    1 + random.below(SERVERS as u64) as usize
}
