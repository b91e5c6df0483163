//! A minimal Raft around the rules, with openraft's order of votes. Each step checks the properties that it could break.

use super::log::Entries;
use super::rules::{Input, Known, Rules};
use crate::admission::{Pass, Refusal, Verdict};

/// Index of the process that runs on a copied disk. Servers 0 to 2 are the voters.
pub(super) const COPY: usize = 3;

/// The term of a recovery. It is higher than any term that the bounds allow otherwise.
pub(super) const RECOVERY_TERM: u8 = 20;

/// A violated property.
///
/// The first four properties are not checked in three cases: a process runs on a copied disk, a server went through a quorum
/// recovery, or a rolled-back server did not learn of the last commit and the last leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    LostWrite,
    TwoLeaders,
    IncompleteLeader,
    FalseAlarm,
    /// A server overwrites an applied entry, or appends entries of a different history to its log. This property is checked even
    /// after a fork, unless a power loss has erased epochs.
    MixedHistories,
    /// The rules refuse a vote that Raft would grant. Checked only if no disk was rolled back or copied.
    BlockedElection,
    /// Liveness fails: a majority that has all committed entries cannot commit, a recovered server cannot commit, or a former
    /// voter cannot rejoin. Not checked after a fork, or while a process runs on a copied disk.
    Stuck,
    /// Former voters restart, learn of a quorum recovery, and still elect their own leader. Always checked.
    SecondCluster,
    /// A quorum recovery on another server deposes the latest leader, or makes that leader's followers forget commits. The former
    /// is checked only if no disk was rolled back or copied.
    StoppedByRecovery,
}

pub(super) type Checked<T = ()> = Result<T, Violation>;

pub(super) fn require(holds: bool, otherwise: Violation) -> Checked {
    if holds { Ok(()) } else { Err(otherwise) }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Vote {
    pub(super) term: u8,
    candidate: u8,
    has_won: bool,
}

impl Vote {
    pub(super) fn new(term: u8, candidate: u8) -> Self {
        Self {
            term,
            candidate,
            has_won: false,
        }
    }

    fn yields_to(self, other: Self) -> bool {
        self == other || (self.term, self.has_won) < (other.term, other.has_won)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Disk {
    pub(super) id: u8,
    pub(super) vote: Vote,
    pub(super) log: Entries,
    pub(super) applied: u8,
    /// The only voter of its configuration; `None` if all three vote.
    pub(super) only_voter: Option<u8>,
    pub(super) known: Known,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Role {
    #[default]
    Follower,
    Candidate,
    /// The candidate has won, but has not received the deciding vote yet.
    Winner,
    Leader,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) disk: Disk,
    /// Identifies the server's running process; 0 if the server is stopped.
    pub(super) incarnation: u8,
    pub(super) role: Role,
    /// One bit for each server that has admitted this leader's connection.
    pub(super) connections: u8,
    /// The index that an in-flight response will commit; 0 for none.
    pub(super) confirmed: u8,
    pub(super) was_rolled_back: bool,
    /// Whether this process has had no leader yet.
    pub(super) is_returning: bool,
    /// Whether this process heard from the recovered server before it had a leader.
    pub(super) knows_recovery: bool,
}

impl Server {
    fn follow(&mut self, vote: Vote) {
        self.disk.vote = vote;
        self.role = Role::Follower;
        self.connections = 0;
        self.confirmed = 0;
    }
}

/// The servers, and the global history against which the properties are checked.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) servers: [Server; 4],
    /// The committed entries of the original history, as opposed to those of a fork.
    pub(super) committed: Entries,
    /// One bit for each term that has had a leader.
    pub(super) led_terms: u64,
    /// Whether a disk was rolled back or copied.
    pub(super) has_disk_fault: bool,
    pub(super) recovered: Option<usize>,
    /// Whether one of the documented exceptions to the guarantees applies, so that a fork is allowed.
    pub(super) may_fork: bool,
    pub(super) has_forked: bool,
    /// Whether a server has kept log entries but lost the epochs that describe them. The epochs can then miss a fork, and only a
    /// comparison of the servers' states is sure to find it.
    pub(super) has_lost_epochs: bool,
}

impl World {
    /// Returns three servers with two committed entries, led by server 0 in term 1, and the disk of server 0 before the others
    /// joined.
    pub(super) fn formed(rules: &mut Rules) -> Checked<(Self, Disk)> {
        let mut world = Self::default();
        for (id, server) in (0..3).zip(&mut world.servers) {
            (server.disk.id, server.incarnation) = (id, id + 1);
        }
        world.servers[0].disk.only_voter = Some(0);
        world.campaign(rules, 0)?;
        world.lead(rules, 0)?;
        world.commit(rules, 0)?;
        let alone = world.servers[0].disk;
        world.servers[0].disk.only_voter = None;
        world.write(0);
        for follower in [1, 1, 1, 2, 2] {
            world.append(rules, 0, follower)?;
            world.commit(rules, 0)?;
        }
        Ok((world, alone))
    }

    pub(super) fn input(&mut self, rules: &mut Rules, to: usize, input: Input) -> Checked<Verdict> {
        let disk = &mut self.servers[to].disk;
        let (known, verdict) = rules.apply(disk.known, disk.log, input);
        disk.known = known;
        require(
            self.may_fork || !matches!(verdict, Err(Refusal::Fork(_))),
            Violation::FalseAlarm,
        )?;
        Ok(verdict)
    }

    /// Sends a hello, and returns whether it is admitted. `after_silence` means that the receiver has not heard from a leader for
    /// a long time.
    pub(super) fn hello(
        &mut self,
        rules: &mut Rules,
        from: usize,
        to: usize,
        after_silence: bool,
    ) -> Checked<bool> {
        let sender = self.servers[from].disk;
        let before = self.servers[to];
        let hello = Input::Hello {
            from: sender.id,
            is_peer: before.disk.only_voter.is_none_or(|id| id == sender.id),
            theirs: sender.known,
            after_silence,
        };
        let is_admitted = self.input(rules, to, hello)?.is_ok();
        if !is_admitted {
            self.servers[from].connections &= !(1 << to);
        }

        if self.recovered == Some(from) {
            let after = &mut self.servers[to];
            after.knows_recovery = after.is_returning;
            let has_changed_sides = rules
                .epochs(before.disk.known)
                .merged(rules.epochs(after.disk.known))
                .is_err();
            require(
                after_silence || after.is_returning || !has_changed_sides,
                Violation::StoppedByRecovery,
            )?;
        }
        Ok(is_admitted)
    }

    pub(super) fn campaign(&mut self, rules: &mut Rules, at: usize) -> Checked {
        let disk = self.servers[at].disk;
        let vote = Vote::new(disk.vote.term + 1, disk.id);
        if self.input(rules, at, Input::Campaign)?.is_err() {
            let mut voters = (0..3).filter(|voter| *voter != at);
            return voters.try_for_each(|voter| self.check_refusal(vote, disk.log, voter));
        }
        let role = match disk.only_voter {
            None => Role::Candidate,
            Some(id) if id == disk.id => Role::Winner,
            Some(_) => return Ok(()),
        };
        self.servers[at].follow(vote);
        self.servers[at].role = role;
        Ok(())
    }

    pub(super) fn ask(&mut self, rules: &mut Rules, from: usize, to: usize) -> Checked {
        let Disk { vote, log, .. } = self.servers[from].disk;
        let voter = self.servers[to].disk;
        if self.input(rules, from, Input::Campaign)?.is_err()
            || !self.hello(rules, from, to, false)?
        {
            return self.check_refusal(vote, log, to);
        }

        let Ok(pass) = self.input(
            rules,
            to,
            Input::Vote {
                term: vote.term,
                log,
            },
        )?
        else {
            return self.check_refusal(vote, log, to);
        };

        if voter.vote.yields_to(vote)
            && (log.last() >= voter.log.last() || pass == Pass::AsUpToDate)
        {
            self.servers[to].follow(vote);
            self.servers[from].role = Role::Winner;
            require(!self.servers[from].knows_recovery, Violation::SecondCluster)?;
        } else {
            self.notice_term(from, voter.vote);
        }
        Ok(())
    }

    /// The winner of an election becomes the leader.
    pub(super) fn lead(&mut self, rules: &mut Rules, at: usize) -> Checked {
        let server = &mut self.servers[at];
        server.role = Role::Leader;
        server.disk.vote.has_won = true;
        server.is_returning = false;
        server.knows_recovery = false;
        let term = server.disk.vote.term;
        let leader = server.incarnation;

        let is_outdated = self
            .committed
            .last()
            .is_some_and(|last| last.term > term.into());
        let is_complete = server.disk.log.starts_with(self.committed);
        require(
            self.may_fork || is_complete || is_outdated,
            Violation::IncompleteLeader,
        )?;
        if self.led_terms & 1 << term != 0 {
            self.has_forked = true;
            require(self.may_fork, Violation::TwoLeaders)?;
        }

        self.led_terms |= 1 << term;
        self.write(at);
        if rules
            .epochs(self.servers[at].disk.known)
            .leader_of(term.into())
            .is_some()
        {
            self.disconnect(at);
        }
        self.record(rules, at, Input::Elected { term, leader });
        Ok(())
    }

    pub(super) fn write(&mut self, at: usize) {
        let Server {
            disk,
            incarnation,
            confirmed,
            ..
        } = &mut self.servers[at];
        disk.log = disk.log.and(disk.vote.term, *incarnation);
        if disk.only_voter.is_some() {
            *confirmed = disk.log.len();
        }
    }

    /// Opens a leader's connection to a follower if necessary, and returns whether it is open. A recovered server adds the other
    /// servers as learners.
    pub(super) fn connect(&mut self, rules: &mut Rules, from: usize, to: usize) -> Checked<bool> {
        let Server {
            disk, connections, ..
        } = self.servers[from];
        let has_recovered = disk
            .log
            .id(disk.applied)
            .is_some_and(|id| id.term > RECOVERY_TERM.into());
        let is_open = (disk.only_voter.is_none() || has_recovered)
            && (connections & 1 << to != 0 || self.hello(rules, from, to, false)?);
        self.servers[from].connections |= u8::from(is_open) << to;
        Ok(is_open)
    }

    /// Sends the entries of `log` after the index `previous`. Returns whether the admission rules and Raft both accept the sender
    /// as the leader.
    pub(super) fn offer(
        &mut self,
        rules: &mut Rules,
        from: usize,
        to: usize,
        log: Entries,
        previous: u8,
    ) -> Checked<bool> {
        if !self.connect(rules, from, to)? {
            return Ok(false);
        }

        let vote = self.servers[from].disk.vote;
        let own = self.servers[to].disk.vote;
        let append = Input::Append {
            leader: self.servers[from].incarnation,
            term: vote.term,
            own_term: own.term,
            log,
            previous,
        };
        if self.input(rules, to, append)?.is_err() {
            self.servers[from].connections &= !(1 << to);
            self.check_deposal(from)?;
            return Ok(false);
        }

        if !own.yields_to(vote) {
            self.notice_term(from, own);
            return Ok(false);
        }

        let follower = &mut self.servers[to];
        follower.follow(vote);
        follower.is_returning = false;
        follower.knows_recovery = false;
        Ok(true)
    }

    /// Sends the next entry that a follower lacks, if any, and the commit index.
    pub(super) fn append(&mut self, rules: &mut Rules, from: usize, to: usize) -> Checked {
        let leader = self.servers[from].disk;
        let own = self.servers[to].disk;
        let mut previous = leader.log.len();
        while leader.log.id(previous) != own.log.id(previous) {
            previous -= 1;
        }
        let sent = leader.log.up_to(leader.log.len().min(previous + 1));
        if !self.offer(rules, from, to, sent, previous)? {
            return Ok(());
        }

        let keeps_applied = sent.len() == previous || own.applied <= previous;
        if !sent.starts_with(own.log.up_to(previous)) || !keeps_applied {
            return require(
                self.may_fork && self.has_lost_epochs,
                Violation::MixedHistories,
            );
        }
        if sent.len() > previous {
            let disk = &mut self.servers[to].disk;
            (disk.log, disk.only_voter) = (sent, leader.only_voter);
        }

        self.apply(rules, to, leader.applied.min(sent.len()));
        if sent.len() > leader.applied && sent.last().unwrap().term == leader.vote.term as u64 {
            let confirmed = &mut self.servers[from].confirmed;
            *confirmed = sent.len().max(*confirmed);
        }
        Ok(())
    }

    /// Delivers the responses to a leader's appends, which commits the confirmed entries.
    pub(super) fn commit(&mut self, rules: &mut Rules, at: usize) -> Checked {
        let index = std::mem::take(&mut self.servers[at].confirmed);
        let entries = self.servers[at].disk.log.up_to(index);
        if entries.starts_with(self.committed) {
            self.committed = entries;
        } else if !self.committed.starts_with(entries) {
            self.has_forked = true;
            require(self.may_fork, Violation::LostWrite)?;
        }
        self.apply(rules, at, index);
        Ok(())
    }

    /// A leader checks whether it must step down.
    pub(super) fn supervise(&mut self, rules: &mut Rules, at: usize) -> Checked {
        let term = self.servers[at].disk.vote.term;
        if self.input(rules, at, Input::Lead { term })?.is_err() {
            self.check_deposal(at)?;
            self.servers[at].follow(Vote::new(term + 1, u8::MAX));
        }
        Ok(())
    }

    /// Ends the connections of all leaders to a server.
    pub(super) fn disconnect(&mut self, at: usize) {
        for server in &mut self.servers {
            server.connections &= !(1 << at);
        }
    }

    pub(super) fn lose_responses(&mut self) {
        for server in self
            .servers
            .iter_mut()
            .filter(|server| server.disk.only_voter.is_none())
        {
            server.confirmed = 0;
            if server.role == Role::Winner {
                server.role = Role::Candidate;
            }
        }
    }

    /// Applies an event to a server's knowledge and ignores the verdict.
    pub(super) fn record(&mut self, rules: &mut Rules, at: usize, event: Input) {
        let disk = &mut self.servers[at].disk;
        disk.known = rules.apply(disk.known, disk.log, event).0;
    }

    fn apply(&mut self, rules: &mut Rules, at: usize, committed: u8) {
        for index in self.servers[at].disk.applied + 1..=committed {
            self.servers[at].disk.applied = index;
            self.record(rules, at, Input::Applied { index });
        }
    }

    fn notice_term(&mut self, at: usize, other: Vote) {
        if other.term > self.servers[at].disk.vote.term {
            self.servers[at].follow(Vote::new(other.term, other.candidate));
        }
    }

    /// With intact disks, the rules must not withhold a vote that Raft would give.
    fn check_refusal(&self, vote: Vote, log: Entries, voter: usize) -> Checked {
        let voter = self.servers[voter].disk;
        let would_grant = voter.vote.yields_to(vote) && log.last() >= voter.log.last();
        require(
            !would_grant || self.has_disk_fault || self.recovered.is_some(),
            Violation::BlockedElection,
        )
    }

    /// Checks that a leader is deposed only by a later leader of the same set of voters, unless a disk was rolled back or copied.
    fn check_deposal(&self, at: usize) -> Checked {
        let term = self.servers[at].disk.vote.term;
        let is_latest = (self.led_terms % (1 << RECOVERY_TERM)).ilog2() == u32::from(term);
        require(
            !is_latest || self.has_disk_fault,
            Violation::StoppedByRecovery,
        )
    }
}
