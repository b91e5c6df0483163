//! The plan of a run as data, and its generation from a seed. This module does no I/O.

use std::time::Duration;

use agent_env::{Random as _, SeededRandom};

use super::objects::Kind;

/// The servers of the primary datacenter.
pub(super) const SERVERS: [u8; 3] = [1, 2, 3];
pub(super) const CLIENT: u8 = 4;
/// A client without programs, except for single writes.
pub(super) const IDLE_CLIENT: u8 = 5;
/// The server of the second datacenter. The next host is its client.
pub(super) const REMOTE_SERVER: u8 = 6;

/// Number of hosts.
pub(super) const HOSTS: u8 = 7;

const EPISODES: usize = 4;

/// Time after which the servers must have forgotten a quiet origin.
pub(super) const FORGET_TIME: Duration = Duration::from_secs(190);

/// What a seed has switched on.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) kinds: Vec<Kind>,
    pub(super) has_acls: bool,
    /// Whether a second datacenter writes to the first.
    pub(super) has_remote: bool,
    /// Whether so few log entries are kept that a lagging server receives a snapshot.
    pub(super) has_short_log: bool,
}

/// A fault under load, from a healthy cluster back to a healthy cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Episode {
    pub(super) fault: Fault,
    pub(super) lasts: Duration,
    pub(super) twist: Option<Twist>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Leader(Blow),
    /// The leader and a follower fail together.
    Quorum(Blow),
    /// The leadership is transferred.
    Transfer,
    /// The leader fails, and the idle client writes once.
    LeaderOfIdleClient(Blow),
    /// A firewall forgets the connections of the idle client, which then writes once.
    ForgottenConnections,
    /// The writes of an origin arrive, but the replies are lost.
    LostReplies,
    /// As `LostReplies`. Meanwhile a server that has missed the writes receives a snapshot, and becomes the leader.
    LeaderFromSnapshot,
    /// The requests on the current connections of an origin stay in the servers' socket buffers.
    HeldRequests,
}

/// How a server fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blow {
    /// `kill -9`.
    Kill,
    PowerLoss,
    /// SIGSTOP.
    Pause,
    CutOff,
    /// Its outgoing packets are dropped.
    Mute,
    /// Its incoming packets are dropped.
    Deafen,
}

/// A change between two copies of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Twist {
    Obstacle(Obstacle),
    /// A snapshot from before the fault is restored.
    Restore,
    /// The origin is killed and restarted.
    Restart,
}

/// A reason for the servers to refuse new writes of the programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    Permission,
    RateLimit,
    Quota,
}

impl Setup {
    pub(super) fn hosts(&self) -> Vec<u8> {
        let hosts = 1..=HOSTS;
        hosts
            .filter(|host| self.has_remote || !is_remote(*host))
            .collect()
    }

    /// The hosts with programs.
    pub(super) fn origins(&self) -> Vec<u8> {
        let mut hosts = self.hosts();
        hosts.retain(|host| *host != IDLE_CLIENT);
        hosts
    }
}

pub(super) fn is_remote(host: u8) -> bool {
    host >= REMOTE_SERVER
}

pub(super) fn pick<T: Copy>(random: &SeededRandom, items: &[T]) -> T {
    items[random.below(items.len() as u64) as usize]
}

pub(super) fn draw(seed: u64) -> (Setup, Vec<Episode>) {
    let random = &SeededRandom::new(seed.rotate_left(16));
    let faults: Vec<Fault> = (0..3).map(|_| fault(random)).collect();
    let twists: Vec<Twist> = (0..2).map(|_| twist(random)).collect();
    let episodes: Vec<Episode> = (0..EPISODES)
        .map(|number| episode(random, faults[number % faults.len()], &twists))
        .collect();

    let has = |obstacle| {
        let twist = Some(Twist::Obstacle(obstacle));
        episodes.iter().any(|episode| episode.twist == twist)
    };
    let mut kinds: Vec<Kind> = (0..3).map(|_| pick(random, &Kind::SMALL)).collect();
    let needs_large_keys = has(Obstacle::Quota) || faults.contains(&Fault::ForgottenConnections);
    kinds.extend(needs_large_keys.then_some(Kind::LargeKey));
    kinds.sort_unstable();
    kinds.dedup();

    let needs_acls = kinds.iter().any(|kind| kind.needs_acls())
        || has(Obstacle::Permission)
        || has(Obstacle::RateLimit);
    let setup = Setup {
        kinds,
        has_acls: needs_acls,
        has_remote: random.below(3) == 0,
        has_short_log: faults.contains(&Fault::LeaderFromSnapshot) || random.below(3) == 0,
    };
    (setup, episodes)
}

fn fault(random: &SeededRandom) -> Fault {
    use Blow::{CutOff, Deafen, Kill, Mute, Pause, PowerLoss};
    let blow = pick(random, &[Kill, PowerLoss, Pause, CutOff, Mute, Deafen]);
    match random.below(16) {
        0..5 => Fault::Leader(blow),
        5 | 6 => Fault::Quorum(pick(random, &[Kill, PowerLoss, Pause])),
        7 => Fault::Transfer,
        8 => Fault::LeaderOfIdleClient(blow),
        9 => Fault::ForgottenConnections,
        10 | 11 => Fault::LostReplies,
        12 => Fault::LeaderFromSnapshot,
        _ => Fault::HeldRequests,
    }
}

fn twist(random: &SeededRandom) -> Twist {
    let twists = [
        Twist::Obstacle(Obstacle::Permission),
        Twist::Obstacle(Obstacle::RateLimit),
        Twist::Obstacle(Obstacle::Quota),
        Twist::Restore,
        Twist::Restart,
    ];
    pick(random, &twists)
}

fn episode(random: &SeededRandom, fault: Fault, twists: &[Twist]) -> Episode {
    let up_to = |seconds| random.time_below(Duration::from_secs(seconds));
    let short = Duration::from_secs(3) + up_to(8);
    let lasts = match fault {
        Fault::HeldRequests if random.below(2) == 0 => FORGET_TIME,
        Fault::Leader(Blow::Pause) if random.below(3) == 0 => FORGET_TIME,
        // Both sides of the hold timeout and of the deadline.
        Fault::Quorum(_) => up_to(pick(random, &[4, 25, 40])),
        Fault::LeaderOfIdleClient(_) | Fault::ForgottenConnections => up_to(pick(random, &[1, 8])),
        _ => short,
    };
    let takes_twist = matches!(
        fault,
        Fault::Leader(_) | Fault::LostReplies | Fault::HeldRequests
    );
    let has_twist = takes_twist && random.below(3) > 0;
    Episode {
        fault,
        lasts,
        twist: has_twist.then(|| pick(random, twists)),
    }
}
