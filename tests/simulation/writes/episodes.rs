//! Executes the faults of the episodes, and records which origins they separate from a quorum.

use std::time::Duration;

use agent_env::{Keep, Random as _};

use super::Run;
use super::plan::{
    Blow, CLIENT, Episode, FORGET_TIME, Fault, IDLE_CLIENT, SERVERS, Twist, is_remote, pick,
};
use crate::cluster::ip;

/// Longest stall of a write when one leader of three fails.
const FAILOVER_STALL_MAX: Duration = Duration::from_secs(2);

/// Longest time for the write of an idle client, whose connection is dead.
const IDLE_STALL_MAX: Duration = Duration::from_secs(3);

/// Time for which the idle client has sent nothing before its fault.
const IDLE_TIME: Duration = Duration::from_secs(6);

/// Time for which programs run before a fault, and after it.
const LOAD_TIME: Duration = Duration::from_secs(1);

/// Time for which programs run in a fault that lasts minutes. Afterwards all origins are quiet.
const BUSY_TIME: Duration = Duration::from_secs(5);

/// Longest time from a burst of writes to the fault: about as long as the writes take.
const FLIGHT_TIME: Duration = Duration::from_millis(40);

impl Run {
    pub(super) fn carry_out(&mut self, episode: Episode) {
        match episode.fault {
            Fault::LeaderOfIdleClient(blow) => self.surprise_idle_client(Some(blow), episode.lasts),
            Fault::ForgottenConnections => self.surprise_idle_client(None, episode.lasts),
            _ => self.disturb_load(episode),
        }
        self.settle();
        self.audit();
    }

    /// The idle client writes `delay` after the failure of the leader or, without a blow, of its connections.
    fn surprise_idle_client(&mut self, blow: Option<Blow>, delay: Duration) {
        self.pause(IDLE_TIME);
        let leader = self.leader();
        match blow {
            Some(blow) => self.strike(leader, blow),
            None => self.cluster.net.silence_connections(ip(IDLE_CLIENT)),
        }
        self.pause(delay);

        self.stall_limits.insert(IDLE_CLIENT, IDLE_STALL_MAX);
        self.burst(&[IDLE_CLIENT]);
        self.drain();
        self.stall_limits.clear();
        self.heal();
    }

    fn disturb_load(&mut self, episode: Episode) {
        let snapshot = (episode.twist == Some(Twist::Restore)).then(|| self.save());
        self.load.is_on = true;
        self.pause(LOAD_TIME);

        let origins = self.setup.origins();
        let leader = self.leader();
        let followers: Vec<u8> = SERVERS.into_iter().filter(|host| *host != leader).collect();
        let follower = pick(&self.random, &followers);
        // The origin that the fault or the twist concerns. The leader's own writes use no connection.
        let mut candidates = origins.clone();
        candidates.retain(|host| *host != leader && *host != follower);
        let origin = match episode.fault {
            Fault::Leader(_) | Fault::LeaderFromSnapshot => CLIENT,
            _ => pick(&self.random, &candidates),
        };

        self.burst(&origins);
        self.pause(self.random.time_below(FLIGHT_TIME));
        let end = self.now() + episode.lasts;
        self.begin_fault(episode, leader, follower, origin);
        self.burst(&[origin]);
        if let Some(twist) = episode.twist {
            self.pause(self.random.time_below(LOAD_TIME));
            self.begin_twist(twist, origin, snapshot);
        }

        if episode.lasts == FORGET_TIME {
            self.pause(BUSY_TIME);
            self.fall_quiet_until(end);
        }
        self.pause(end.saturating_sub(self.now()));
        if episode.fault == Fault::LeaderFromSnapshot {
            self.cluster.restart(follower);
            self.make_leader(follower);
        }

        self.stall_limits.clear();
        self.heal();
        self.pause(LOAD_TIME);
        self.drain();
        self.remove_obstacles();
    }

    fn begin_fault(&mut self, episode: Episode, leader: u8, follower: u8, origin: u8) {
        self.note(format!(
            "leader n{leader}, follower n{follower}, origin n{origin}"
        ));
        match episode.fault {
            Fault::Leader(blow) => {
                self.strike(leader, blow);
                let is_only_fault = !matches!(episode.twist, Some(Twist::Restore | Twist::Restart));
                if is_only_fault {
                    let others = self.served.keys().filter(|host| !is_remote(**host));
                    self.stall_limits = others.map(|host| (*host, FAILOVER_STALL_MAX)).collect();
                }
            }
            Fault::Quorum(blow) => {
                self.strike(leader, blow);
                self.strike(follower, blow);
                self.served.clear();
            }
            Fault::Transfer => self.cluster.transfer(leader),
            Fault::LostReplies => self.lose_replies(origin),
            Fault::LeaderFromSnapshot => {
                self.strike(follower, Blow::Kill);
                self.lose_replies(origin);
            }
            Fault::HeldRequests => self.cluster.net.hold_requests(ip(origin)),
            Fault::LeaderOfIdleClient(_) | Fault::ForgottenConnections => {
                unreachable!("these faults have no load")
            }
        }
    }

    /// Stops the programs until `end`. In half of the cases they resume just before, so that a late copy meets an origin that
    /// the servers have forgotten and then met again.
    fn fall_quiet_until(&mut self, end: Duration) {
        self.load.is_on = false;
        self.wait_until("the programs with a quorum end", |run| {
            !run.served.keys().any(|host| run.load.is_busy(*host))
        });
        self.remove_obstacles();
        self.pause((end - BUSY_TIME).saturating_sub(self.now()));
        self.load.is_on = self.random.below(2) == 0;
    }

    pub(super) fn strike(&mut self, host: u8, blow: Blow) {
        self.note(format!("{blow:?} n{host}"));
        self.served.remove(&host);
        let others = self
            .setup
            .hosts()
            .into_iter()
            .filter(|other| *other != host);
        let net = &self.cluster.net;
        match blow {
            Blow::Kill => self.cluster.crash(host, Keep::Everything),
            Blow::PowerLoss => self.cluster.crash(host, Keep::Torn(&self.random)),
            Blow::Pause => {
                self.cluster.set_frozen(host, true);
                self.load.paused.push(host);
                self.ledger.borrow_mut().pause(host);
            }
            Blow::CutOff => others.for_each(|other| net.cut(ip(host), ip(other))),
            Blow::Mute => others.for_each(|other| net.cut_oneway(ip(host), ip(other))),
            Blow::Deafen => others.for_each(|other| net.cut_oneway(ip(other), ip(host))),
        }
        if !self.cluster.has_process(host) {
            self.end_programs(host);
        }
    }

    fn lose_replies(&mut self, origin: u8) {
        self.cluster.net.hold_replies(ip(origin));
        // The client of the second datacenter writes through its server.
        self.served
            .retain(|host, _| *host != origin && !(is_remote(origin) && is_remote(*host)));
    }

    fn make_leader(&mut self, host: u8) {
        self.wait_until("the server has caught up", |run| {
            run.cluster.is_up(host) && run.cluster.has_all_committed(host)
        });
        let leader = self.leader();
        self.serve(host);
        self.cluster.transfer_to(leader, host);
        self.pause(LOAD_TIME);
    }

    /// Ends all faults.
    fn heal(&mut self) {
        self.note("the fault ends");
        self.cluster.net.heal_all();
        self.cluster.net.drop_held_replies();
        self.cluster.net.release_held_requests();
        self.load.paused.clear();
        for host in self.setup.hosts() {
            self.cluster.set_frozen(host, false);
            if !self.cluster.has_process(host) {
                self.cluster.restart(host);
            }
            self.serve(host);
        }
    }

    /// Waits until all programs have ended.
    fn drain(&mut self) {
        self.load.is_on = false;
        self.wait_until("the programs end", |run| run.load.is_idle());
    }

    pub(super) fn leader(&mut self) -> u8 {
        self.wait_until("a leader", |run| run.healthy_leader().is_some());
        self.healthy_leader().expect("a leader")
    }
}
