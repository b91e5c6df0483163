//! The checks that a command passes on the leader before it is proposed.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::time::{Instant, timeout_at};

use crate::security::access::Admitted;
use crate::{Caller, Error, Server};
use agent_acl::UnfilteredOutcome;
use agent_leader::RowLocks;
use agent_raft as raft;
use agent_state::{
    Command, ConfigEntryCommand, Feature, Outcome, Refusal, Stamped, Undo, UndoProposal, WriteId,
};

/// Maximum time that a write to a new leader waits for the initial management token to be created.
const INITIAL_TOKEN_TIME_MAX: Duration = Duration::from_secs(2);

impl Server {
    /// Proposes a command of the server itself, without permission checks. `write` is the ID of the request that it serves.
    pub(crate) async fn propose_own(
        &self,
        command: Command,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        let stamped = Stamped {
            unix_ms: self.env.clock.unix_ms(),
            command,
        };
        self.propose(&Caller::Agent, stamped.encode(), write, deadline)
            .await
    }

    /// Checks the caller's permissions, and proposes an encoded command. When the deadline passes, a command that is still queued
    /// is dropped, but a command that was already proposed may still be committed.
    pub(crate) async fn propose(
        &self,
        caller: &Caller,
        command: Bytes,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        if !self.acl_duty.is_settled() && *caller != Caller::Agent && self.leads() {
            // Wait for the initial management token: a caller that sees the first node in the catalog may expect it to work.
            let limit = deadline.min(Instant::now() + INITIAL_TOKEN_TIME_MAX);
            let _ = timeout_at(limit, self.acl_duty.settled()).await;
        }
        if *caller != Caller::Agent && Stamped::is_acl(&command) && self.leads() {
            // Catch up first, because a new leader may not yet have applied the entries that forbid another ACL bootstrap.
            Box::pin(self.up_to_date(deadline)).await?;
        }

        // KV permissions depend only on the key, so the most frequent write needs no row lock.
        let precondition = match &self.row_locks {
            Some(locks) if !Stamped::is_kv(&command) => {
                Box::pin(self.lock_rows(locks, &command, deadline)).await?
            }
            Some(_) | None => None,
        };
        let mut admitted = self.admit(caller, command.clone());
        if matches!(admitted, Err(Error::Denied(_)) | Ok(Admitted::Refused(_))) {
            // A new leader may not yet have applied the caller's token or permission.
            Box::pin(self.up_to_date(deadline)).await?;
            admitted = self.admit(caller, command);
        }
        let (command, is_bootstrap) = match admitted? {
            Admitted::Command(command) => (command, false),
            Admitted::Bootstrap(command) => (command, true),
            Admitted::Refused(outcome) => return Ok(self.filter_outcome(caller, outcome)),
        };

        // Fail early without a quorum, because the outcome of a proposal would be unknown until the quorum is back.
        if !self.consensus.has_active_leader() {
            return Err(Error::NoLeader);
        }
        if let Some(change) = Stamped::config_entry_change(&command) {
            // Boxed, to keep the future of other proposals small.
            let refusal = Box::pin(self.refuse_entry(change, deadline)).await?;
            if let Some(refusal) = refusal {
                return Ok(self.filter_outcome(caller, refusal));
            }
        }
        if let Some(undo) = Stamped::undo(&command)
            && let Some(outcome) =
                Box::pin(self.undo_around_ephemeral_keys(caller, undo, write, deadline)).await?
        {
            return Ok(outcome);
        }

        let proposed = if self.quota.note(&self.shared.load(), &command) {
            // Boxed, to keep the future of a write below the quota small.
            Box::pin(async move {
                let Some(_pending) = self.admit_at_quota(&self.shared.load(), caller, &command)
                else {
                    return Err(self.quota_refusal(caller).await);
                };
                self.submit(caller, command, write, precondition, deadline)?
                    .await
            })
            .await?
        } else {
            // Keep these as two statements. Otherwise the future would reserve space for the proposal twice.
            let proposal = self.submit(caller, command, write, precondition, deadline)?;
            proposal.await?
        };

        let outcome = self.filter_outcome(caller, proposed);
        if is_bootstrap && outcome == Outcome::Done {
            self.after_acl_bootstrap();
        }
        Ok(outcome)
    }

    /// Locks the rows on which the authorization of a command depends.
    async fn lock_rows(
        &self,
        locks: &RowLocks,
        command: &Bytes,
        deadline: Instant,
    ) -> Result<Option<Box<raft::Precondition>>, Error> {
        if !self.consensus.has_active_leader() {
            return Err(Error::NoLeader);
        }
        let stamped =
            Stamped::decode_shared(command).map_err(|error| Error::Refused(error.to_string()))?;
        let locked = locks.lock(&self.consensus, &self.shared, &stamped.command);
        Ok(timeout_at(deadline, locked)
            .await
            .map_err(|_| Error::NoLeader)??)
    }

    /// If an undo would restore ephemeral keys, which belong to sessions, performs it without those keys. Returns `None`, and
    /// does nothing, if the undo affects no such key.
    async fn undo_around_ephemeral_keys(
        &self,
        caller: &Caller,
        undo: Box<Undo>,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Option<Outcome>, Error> {
        self.up_to_date(deadline).await?;
        let store = self.shared.load();
        let proposal = self.env.threads.pooled(async move {
            agent_env::move_to_pool().await;
            store.undo_proposal(&undo)
        });
        let command = match proposal.await {
            UndoProposal::Command => return Ok(None),
            UndoProposal::Outdated => return Ok(Some(Outcome::Bool(false))),
            UndoProposal::TooLarge(key) => {
                return Err(Error::Refused(format!(
                    "this undo must skip keys that belong to sessions, such as {key:?}, and is too large to do so in one transaction: undo the subfolders one by one, each with -index"
                )));
            }
            UndoProposal::Txn(ops) => Command::Txn(ops),
        };
        let unix_ms = self.env.clock.unix_ms();
        let command = Stamped { unix_ms, command }.encode();
        let proposed = self.submit(caller, command, write, None, deadline)?.await?;
        let outcome = self.filter_outcome(caller, proposed);
        Ok(Some(undo_outcome(outcome)))
    }

    /// Stamps a command with the leader's time and, if the history is enabled, its writer. The returned future proposes it.
    fn submit(
        &self,
        caller: &Caller,
        command: Bytes,
        write: Option<WriteId>,
        precondition: Option<Box<raft::Precondition>>,
        deadline: Instant,
    ) -> Result<impl Future<Output = Result<UnfilteredOutcome, Error>>, Error> {
        let store = self.shared.load();
        let writer = match store.revision_settings() {
            Some(_) => self.permissions(&store, caller)?.accessor(),
            None => None,
        };
        let mut command = Stamped::attribute(command, writer, self.env.clock.unix_ms());
        if let Some(id) = write {
            // An older server has joined since the origin asked. The origin asks again.
            if !self.features.allows(&store, Feature::WriteIds) {
                return Err(Error::ExpiredWrite);
            }
            command = Stamped::identify(&command, id);
        }

        let proposed =
            self.features
                .propose(&self.consensus, &self.shared, command, precondition)?;
        Ok(timeout_at(deadline, proposed).map(|proposed| {
            match proposed.map_err(|_| Error::TIMEOUT)?? {
                Outcome::Error {
                    code: Refusal::ExpiredWrite,
                    ..
                } => Err(Error::ExpiredWrite),
                outcome => Ok(outcome.into()),
            }
        }))
    }

    /// Returns a refusal if the config entry change would break the discovery chain of another service.
    async fn refuse_entry(
        &self,
        change: ConfigEntryCommand,
        deadline: Instant,
    ) -> Result<Option<UnfilteredOutcome>, Error> {
        // A new leader may not have applied the entries that the change builds on.
        self.up_to_date(deadline).await?;
        let store = self.shared.load();
        let is_slow = store.is_slow(&Command::CheckedEntry(change.clone()));
        let check = self.env.threads.pooled(async move {
            if is_slow {
                agent_env::move_to_pool().await;
            }
            store.refuse_entry(&change)
        });
        Ok(check.await.map(UnfilteredOutcome::from))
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
