//! The leader's part of a write: it admits the command, and proposes it to Raft.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use crate::limits::PendingWrite;
use crate::security::access::Authorized;
use crate::{Caller, Error, Server};
use agent_acl::UnfilteredOutcome;
use agent_raft::Precondition;
use agent_state::{Command, Outcome, Refusal, Stamped, UndoProposal, WriteId};

/// Maximum time that a write to a new leader waits for the initial management token to be created.
const INITIAL_TOKEN_TIME_MAX: Duration = Duration::from_secs(2);

/// The admission of one write. Its methods are the steps.
struct Admission<'a> {
    server: &'a Server,
    caller: &'a Caller,
    id: Option<WriteId>,
    deadline: Instant,
    /// The encoded command, which a step may rewrite.
    command: Bytes,
    /// The command as the row locks have decoded it. Later steps reuse it, so that a config entry is parsed only once.
    decoded: Option<Box<Stamped>>,
    follow_up: FollowUp,
}

/// A command that is ready for Raft.
struct Admitted {
    command: Bytes,
    precondition: Option<Box<Precondition>>,
    /// The command's share of the quota's reserve, which must be held until the command is applied.
    _reserved: PendingWrite,
    follow_up: FollowUp,
}

/// What the leader still has to do when a command has been applied.
enum FollowUp {
    None,
    /// Delete the reset file if the ACL bootstrap has succeeded.
    AclBootstrap,
    /// Turn the outcome of the transaction into that of the undo which it replaces.
    UndoAsTxn,
}

/// Why a command is not proposed.
enum Rejection {
    /// The request fails.
    Error(Error),
    /// The request gets this outcome, as if the state machine had refused the command.
    Outcome(UnfilteredOutcome),
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Server {
    /// Admits an encoded command, proposes it, and waits until it is applied. When the deadline passes, a command that is still
    /// queued is dropped, but a command that Raft already has may still be committed.
    pub(crate) async fn commit(
        &self,
        caller: &Caller,
        command: Bytes,
        id: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        let admission = Admission {
            server: self,
            caller,
            id,
            deadline,
            command,
            decoded: None,
            follow_up: FollowUp::None,
        };
        let admitted = match admission.run().await {
            Ok(admitted) => admitted,
            Err(Rejection::Outcome(outcome)) => return Ok(self.filter_outcome(caller, outcome)),
            Err(Rejection::Error(error)) => return Err(error),
        };

        let proposal = self
            .consensus
            .propose(admitted.command, admitted.precondition);
        let applied = timeout_at(deadline, proposal).await;
        let outcome = match applied.map_err(|_| Error::TIMEOUT)?? {
            Outcome::Error {
                code: Refusal::ExpiredWrite,
                ..
            } => return Err(Error::ExpiredWrite),
            outcome => self.filter_outcome(caller, outcome.into()),
        };

        match admitted.follow_up {
            FollowUp::UndoAsTxn => return Ok(undo_outcome(outcome)),
            FollowUp::AclBootstrap if outcome == Outcome::Done => self.after_acl_bootstrap(),
            FollowUp::AclBootstrap | FollowUp::None => {}
        }
        Ok(outcome)
    }

    /// Commits a command of the server itself, which needs no permission. `id` belongs to the request that the command serves.
    pub(crate) async fn commit_own(
        &self,
        command: Command,
        id: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        let unix_ms = self.env.clock.unix_ms();
        let command = Stamped { unix_ms, command }.encode();
        self.commit(&Caller::Agent, command, id, deadline).await
    }
}

impl Admission<'_> {
    async fn run(mut self) -> Result<Admitted, Rejection> {
        self.wait_for_initial_token().await;
        self.catch_up_for_acl_command().await?;
        // The locks come first, because they keep the authorization valid until the command is applied.
        let precondition = self.lock_rows().await?;
        self.authorize().await?;
        self.check_quorum()?;
        self.check_config_entry().await?;
        let reserved = self.check_quota().await?;
        self.exclude_ephemeral_keys_from_undo().await?;
        self.stamp()?;
        self.check_features()?;

        Ok(Admitted {
            command: self.command,
            precondition,
            _reserved: reserved,
            follow_up: self.follow_up,
        })
    }

    /// Waits for the initial management token: a caller that sees the first node in the catalog may expect it to work.
    async fn wait_for_initial_token(&self) {
        let acl_duty = &self.server.leader.acl_duty;
        if !acl_duty.is_settled() && *self.caller != Caller::Agent && self.server.leads() {
            let limit = self.deadline.min(Instant::now() + INITIAL_TOKEN_TIME_MAX);
            let _ = timeout_at(limit, acl_duty.settled()).await;
        }
    }

    /// Catches up before an ACL command, because a new leader may not yet have applied the entries that forbid another bootstrap.
    async fn catch_up_for_acl_command(&self) -> Result<(), Error> {
        if *self.caller != Caller::Agent && Stamped::is_acl(&self.command) && self.server.leads() {
            self.server.up_to_date(self.deadline).await?;
        }
        Ok(())
    }

    /// Locks the rows on which the authorization of the command depends.
    async fn lock_rows(&mut self) -> Result<Option<Box<Precondition>>, Error> {
        let server = self.server;
        let Some(locks) = &server.leader.row_locks else {
            return Ok(None);
        };
        // KV permissions depend only on the key, so the most frequent write needs no row lock.
        if Stamped::is_kv(&self.command) {
            return Ok(None);
        }

        self.check_quorum()?;
        let stamped = Stamped::decode_shared(&self.command)
            .map_err(|error| Error::Refused(error.to_string()))?;
        let stamped = self.decoded.insert(Box::new(stamped));
        let locked = locks.lock(&server.consensus, &server.shared, &stamped.command);
        Ok(timeout_at(self.deadline, locked)
            .await
            .map_err(|_| Error::NoLeader)??)
    }

    /// Checks the caller's permissions. Only a leader that has applied every acknowledged entry denies a write.
    async fn authorize(&mut self) -> Result<(), Rejection> {
        let decoded = self.decoded.as_deref_mut();
        let mut authorized = self
            .server
            .authorize(self.caller, self.command.clone(), decoded);
        if matches!(
            authorized,
            Err(Error::Denied(_)) | Ok(Authorized::Refused(_))
        ) {
            // A new leader may not yet have applied the caller's token or permission.
            self.server.up_to_date(self.deadline).await?;
            // The first attempt may have changed the decoded command.
            self.decoded = None;
            authorized = self
                .server
                .authorize(self.caller, self.command.clone(), None);
        }

        (self.command, self.follow_up) = match authorized? {
            Authorized::Command(command) => (command, FollowUp::None),
            Authorized::Bootstrap(command) => (command, FollowUp::AclBootstrap),
            Authorized::Refused(outcome) => return Err(Rejection::Outcome(outcome)),
        };
        Ok(())
    }

    /// Fails early without a quorum, because the outcome of a proposal would be unknown until the quorum is back.
    fn check_quorum(&self) -> Result<(), Error> {
        if self.server.consensus.has_active_leader() {
            Ok(())
        } else {
            Err(Error::NoLeader)
        }
    }

    /// Rejects a change of a config entry that would break the discovery chain of another service.
    async fn check_config_entry(&mut self) -> Result<(), Rejection> {
        let change = match self.decoded.take().map(|stamped| stamped.command) {
            Some(Command::CheckedEntry(change)) => Some(change),
            Some(_) => None,
            None => Stamped::config_entry_change(&self.command),
        };
        let Some(change) = change else {
            return Ok(());
        };

        // A new leader may not have applied the entries that the change builds on.
        self.server.up_to_date(self.deadline).await?;
        let store = self.server.shared.load();
        let refusal = self.server.env.threads.pooled(async move {
            agent_env::move_to_pool().await;
            store.refuse_entry(&change)
        });
        match refusal.await {
            Some(refusal) => Err(Rejection::Outcome(refusal.into())),
            None => Ok(()),
        }
    }

    /// Counts the command against the state quota. While the quota is full, a command that needs room must fit into the reserve.
    async fn check_quota(&self) -> Result<PendingWrite, Error> {
        let server = self.server;
        let is_full = server
            .leader
            .quota
            .note(&server.shared.load(), &self.command);
        if !is_full {
            return Ok(PendingWrite::default());
        }

        let reserved = server.admit_at_quota(&server.shared.load(), self.caller, &self.command);
        match reserved {
            Some(reserved) => Ok(reserved),
            None => Err(server.quota_refusal(self.caller).await),
        }
    }

    /// If an undo would restore ephemeral keys, which belong to sessions, replaces it with a transaction without those keys.
    async fn exclude_ephemeral_keys_from_undo(&mut self) -> Result<(), Rejection> {
        let Some(undo) = Stamped::undo(&self.command) else {
            return Ok(());
        };

        self.server.up_to_date(self.deadline).await?;
        let store = self.server.shared.load();
        let proposal = self.server.env.threads.pooled(async move {
            agent_env::move_to_pool().await;
            store.undo_proposal(&undo)
        });
        match proposal.await {
            UndoProposal::Command => Ok(()),
            UndoProposal::Outdated => Err(Rejection::Outcome(Outcome::Bool(false).into())),
            UndoProposal::TooLarge(key) => Err(Rejection::Error(Error::Refused(format!(
                "this undo must skip keys that belong to sessions, such as {key:?}, and is too large to do so in one transaction: undo the subfolders one by one, each with -index"
            )))),
            UndoProposal::Txn(ops) => {
                let unix_ms = self.server.env.clock.unix_ms();
                let command = Command::Txn(ops);
                self.command = Stamped { unix_ms, command }.encode();
                self.follow_up = FollowUp::UndoAsTxn;
                Ok(())
            }
        }
    }

    /// Adds the leader's time, the write's ID and, if the history is enabled, the writer.
    fn stamp(&mut self) -> Result<(), Error> {
        let server = self.server;
        let store = server.shared.load();
        let writer = match store.revision_settings() {
            Some(_) => server.permissions(&store, self.caller)?.accessor(),
            None => None,
        };
        let command = std::mem::take(&mut self.command);
        self.command = Stamped::attribute(command, writer, server.env.clock.unix_ms());

        if let Some(id) = self.id {
            self.command = Stamped::identify(&self.command, id);
        }
        Ok(())
    }

    /// Refuses a command that would stop an older server.
    fn check_features(&self) -> Result<(), Error> {
        let store = self.server.shared.load();
        Ok(self.server.leader.features.check(&store, &self.command)?)
    }
}

/// The outcome of an undo, which may have been applied as a transaction.
pub(super) fn undo_outcome(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Txn(_) => Outcome::Bool(true),
        Outcome::TxnFailed(_) => Outcome::Bool(false),
        outcome => outcome,
    }
}
