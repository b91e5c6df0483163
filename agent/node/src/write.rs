//! Writes that are applied once, and whose caller learns the result (safety rule 28).
//!
//! The agent that takes a request is its *origin*, and gives the write an ID. The state machine applies only the first copy of
//! each ID, so the router may repeat a write as freely as a read.
//!
//! The response to a later copy proves nothing about an earlier one. A permission, the quota or a limit may refuse the later copy,
//! even because the earlier one was applied. So while any copy is unanswered, the origin trusts no response, and asks the leader
//! to *settle* the write. That request passes no check, and no check has to know about repeats.

mod commit;
mod origin;
mod receipts;
mod unanswered;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::limits::Operation;
use crate::route::{LEADERLESS_TIME_MAX, PROPOSE_TIMEOUT};
use crate::{Caller, Error, Route, Server};
use agent_rpc::{Answer, Call as _, Request, Response, UnknownCause, WriteKind, call};
use agent_state::{Command, Outcome, Stamped, WriteId};

pub(crate) use origin::Origin;
pub(crate) use unanswered::Unanswered;

impl<'a> Route<'a> {
    /// Implements [`Node::write`](crate::Node::write): applies this agent's limits, and encodes the command.
    ///
    /// Boxed, because the future takes 3 KB. Inline, it would be part of every long-lived task that can write.
    pub(crate) fn write(self, command: Command) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            self.check_rate_limit(|| match self.local_server() {
                Some(server) => Operation::of_write(&command, &server.shared.load()),
                None => Operation::of_command(&command),
            })?;

            let unix_ms = self.router.env.clock.unix_ms();
            let command = Stamped { unix_ms, command }.encode();
            let concurrency = &self.router.limiter.concurrency;
            let _permit = concurrency.proposal(command.len()).ok_or(Error::Busy)?;
            call::Propose::result(self.send_as_origin(&Request::Propose(command)).await)
        })
    }

    /// Sends a request to the leader of the route's datacenter. A write gets an ID, and a new one if that ID has expired.
    pub(crate) async fn send_as_origin(self, request: &Request) -> Result<Answer, Error> {
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let Some(kind) = request.write_kind() else {
            return self.send_to_leader(request, deadline).await;
        };

        let origin = &self.router.origin;
        let datacenter = &self.scope.remote_datacenter;
        loop {
            let era = self.era(deadline).await?;
            let slot = origin.occupy_slot(era);
            match self.deliver(slot.id, kind, request, deadline).await {
                Err(Error::ExpiredWrite) if Instant::now() < deadline => origin.forget(datacenter),
                result => return result,
            }
        }
    }

    /// Forwards a part of another agent's write to the leader or to another datacenter.
    pub(crate) async fn forward_write(
        self,
        server: &Server,
        request: &Request,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let concurrency = &self.router.limiter.concurrency;
        let permit = |command: &Bytes| concurrency.proposal(command.len()).ok_or(Error::Busy);
        let _permit = request.command().map(permit).transpose()?;

        // A server that is cut off from its leader hands the write back, so that the sender can try another server.
        let may_hand_back =
            self.local_server().is_some() && !matches!(request, Request::Propose(_));
        let unanswered = Unanswered::default();
        let result = tokio::select! {
            biased;
            () = server.until_cut_off(LEADERLESS_TIME_MAX), if may_hand_back => Err(Error::NoLeader),
            result = self.counting(&unanswered).send_to_leader(request, deadline) => result,
        };

        if unanswered.any() {
            return Err(Error::Unknown(UnknownCause::LeaderLost));
        }
        result
    }

    /// The era for new writes to the route's datacenter.
    async fn era(self, deadline: Instant) -> Result<u64, Error> {
        let datacenter = &self.scope.remote_datacenter;
        let now = Instant::now();
        if let Some(era) = self.router.origin.era(datacenter, now) {
            return Ok(era);
        }

        let scope = self.scope.with_caller(Caller::Agent);
        let asked = self
            .with(&scope)
            .send_to_leader(&Request::WriteEra, deadline);
        let era = match call::WriteEra::result(asked.await) {
            // The write itself has not been sent.
            Err(Error::Unknown(_)) => return Err(Error::NoLeader),
            result => result?,
        };
        self.router.origin.remember(datacenter, era, now);
        Ok(era)
    }

    /// Sends copies of a write until its result is known.
    ///
    /// # Errors
    /// [`Error::ExpiredWrite`] if no copy was or will be applied, and the write should start over.
    async fn deliver(
        self,
        id: WriteId,
        kind: WriteKind,
        request: &Request,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let request = Box::new(request.clone());
        let copy = Request::Identified { id, request };
        let unanswered = Unanswered::default();
        let route = self.counting(&unanswered);
        let result = route.send_to_leader(&copy, deadline).await;
        if !unanswered.any() {
            return result;
        }

        let settled = self.settle(id, kind, deadline).await;
        settled_result(result, settled)
    }

    /// Asks the leader to settle a write. Waits for a leader until `deadline` instead of `rpc_hold_timeout`, because the caller
    /// cannot safely repeat this write.
    async fn settle(
        self,
        id: WriteId,
        kind: WriteKind,
        deadline: Instant,
    ) -> Result<Option<Response>, UnknownCause> {
        let request = Request::Settle { id, kind };
        let mut cause = UnknownCause::Timeout;
        while Instant::now() < deadline {
            cause = match call::Settle::result(self.send_to_leader(&request, deadline).await) {
                Ok(response) => return Ok(response),
                Err(Error::ExpiredWrite) => return Err(UnknownCause::Forgotten),
                Err(Error::ShuttingDown) if self.server().is_some_and(Server::leads) => {
                    return Err(UnknownCause::LeaderLost);
                }
                Err(Error::Unknown(cause)) => cause,
                Err(Error::Busy | Error::NoRoom(_)) => UnknownCause::LeaderUnable,
                Err(_) => UnknownCause::NoLeader,
            };
            self.router.wait_for_leader(deadline).await;
        }
        Err(cause)
    }
}

/// The result of a write that had to be settled. `last` is the result of its last copy, and `settled` has the response to the copy
/// that was applied.
fn settled_result(
    last: Result<Answer, Error>,
    settled: Result<Option<Response>, UnknownCause>,
) -> Result<Answer, Error> {
    match (settled, last) {
        (Err(cause), _) => Err(Error::Unknown(cause)),
        (Ok(Some(response)), _) => response.0,
        // The write has only failed to reach a leader, and now there is one.
        (
            Ok(None),
            Err(
                Error::NoLeader
                | Error::NoServers
                | Error::NoRoom(_)
                | Error::NoPath
                | Error::Unreachable
                | Error::ShuttingDown
                | Error::Unknown(_),
            ),
        ) => Err(Error::ExpiredWrite),
        (Ok(None), refusal) => refusal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_of_a_repeat_stands_only_if_no_copy_was_applied() {
        let denied = || Error::Denied("Permission denied".into());
        let applied = Response(Ok(Answer::Applied(Outcome::Done)));
        let result = |last, settled| call::Propose::result(settled_result(Err(last), settled));

        assert_eq!(result(denied(), Ok(Some(applied))), Ok(Outcome::Done));
        assert_eq!(result(denied(), Ok(None)), Err(denied()));
        assert_eq!(result(Error::NoLeader, Ok(None)), Err(Error::ExpiredWrite));
        assert_eq!(
            result(denied(), Err(UnknownCause::NoLeader)),
            Err(Error::Unknown(UnknownCause::NoLeader))
        );
    }
}
