//! The leader's answers from the receipts of writes.

use tokio::time::Instant;

use super::commit::undo_outcome;
use crate::{Caller, Error, Server};
use agent_rpc::{Answer, Response, WriteKind};
use agent_state::{Command, Outcome, Receipt, WriteCommand, WriteId, WriteStatus};

impl Server {
    /// Answers [`Request::WriteEra`](agent_rpc::Request::WriteEra).
    pub(crate) async fn write_era(&self, deadline: Instant) -> Result<Answer, Error> {
        // An outdated era is harmless, because the write is then refused and starts over.
        if !self.leads() {
            self.up_to_date(deadline).await?;
        }
        Ok(Answer::WriteEra(self.shared.load().write_era()))
    }

    /// Answers [`Request::Settle`](agent_rpc::Request::Settle).
    pub(crate) async fn settle(
        &self,
        caller: &Caller,
        id: WriteId,
        kind: WriteKind,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        self.up_to_date(deadline).await?;
        // Only the log can order the cancellation and a copy that is still on its way.
        if self.shared.load().write_status(id) == WriteStatus::Open {
            let cancel = Command::Writes(WriteCommand::Cancel(id));
            self.commit_own(cancel, None, deadline).await?;
        }

        match self.shared.load().write_status(id) {
            WriteStatus::Applied(receipt) => {
                let response = Response(self.answer_from(receipt, kind, caller));
                Ok(Answer::Settled(Some(Box::new(response))))
            }
            WriteStatus::Cancelled => Ok(Answer::Settled(None)),
            WriteStatus::Open | WriteStatus::Expired => Err(Error::ExpiredWrite),
        }
    }

    /// The answer that the first copy of a write has got.
    fn answer_from(
        &self,
        receipt: &Receipt,
        kind: WriteKind,
        caller: &Caller,
    ) -> Result<Answer, Error> {
        let outcome = self.filter_outcome(caller, receipt.outcome.clone().into());
        match (kind, outcome) {
            (WriteKind::Command, outcome) => Ok(Answer::Applied(outcome)),
            (WriteKind::Undo, outcome) => Ok(Answer::Applied(undo_outcome(outcome))),
            (WriteKind::Login | WriteKind::Logout, Outcome::Error { text, .. }) => {
                Err(Error::Refused(text))
            }
            (WriteKind::Logout, _) => Ok(Answer::Done),
            (WriteKind::Login, _) => {
                let token = receipt.token().ok_or(Error::UNEXPECTED_RESPONSE)?;
                Ok(self.login_response(token))
            }
        }
    }
}
