//! A change of the Raft configuration that is in progress.
//!
//! The leader does its other work meanwhile: before a server is added, Raft writes a snapshot of the whole state, and a
//! change that cannot be committed does not end by itself.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::backoff::Subject;
use agent_raft::Error;

/// Time after which a change counts as refused, so that changes for other servers can proceed. A snapshot that takes longer
/// continues, and the next attempt uses it.
const TIMEOUT: Duration = Duration::from_secs(60);

/// At most one change of the Raft configuration. It is aborted when the leadership ends.
#[derive(Default)]
pub(super) struct ServerChange(Option<Running>);

struct Running {
    subject: Subject,
    task: AbortOnDropHandle<Result<(), Error>>,
    /// The task's result, which can be received only once.
    result: Option<Result<(), Error>>,
}

impl ServerChange {
    /// Starts a change, which replaces the former one.
    pub(super) fn start(
        &mut self,
        subject: Subject,
        change: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) {
        let limited = async move {
            let result = timeout(TIMEOUT, change).await;
            result.unwrap_or_else(|_| Err(Error::Refused(format!("not done within {TIMEOUT:?}"))))
        };
        self.0 = Some(Running {
            subject,
            task: AbortOnDropHandle::new(tokio::spawn(limited)),
            result: None,
        });
    }

    /// Whether there is a change whose result has not been taken.
    pub(super) fn is_running(&self) -> bool {
        self.0.is_some()
    }

    /// Waits until [`Self::take_result`] has a result. Never returns if no change is running.
    pub(super) async fn finished(&mut self) {
        let Some(running) = &mut self.0 else {
            return pending().await;
        };
        if running.result.is_none() {
            let result = (&mut running.task).await;
            running.result =
                Some(result.unwrap_or_else(|failed| Err(Error::Refused(failed.to_string()))));
        }
    }

    /// Removes a finished change, and returns its subject and result.
    pub(super) fn take_result(&mut self) -> Option<(Subject, Result<(), Error>)> {
        self.finished().now_or_never()?;
        let running = self.0.take()?;
        Some((running.subject, running.result?))
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hanging_change_does_not_block_the_caller_and_fails_after_the_timeout() {
        let mut change = ServerChange::default();
        assert!(change.take_result().is_none() && !change.is_running());
        change.start(Subject::JointConfiguration, pending());
        assert!(change.take_result().is_none() && change.is_running());
        // The paused clock moves on to the timeout by itself.
        change.finished().await;
        let (subject, result) = change.take_result().expect("it has ended");
        assert_eq!(subject, Subject::JointConfiguration);
        assert!(matches!(result, Err(Error::Refused(_))), "{result:?}");
        assert!(!change.is_running());
    }

    #[tokio::test]
    async fn result_of_a_finished_change_is_returned_only_once() {
        let mut change = ServerChange::default();
        change.start(Subject::JointConfiguration, ready(Ok(())));
        change.finished().await;
        change.finished().await;
        let (subject, result) = change.take_result().expect("it has ended");
        assert_eq!(subject, Subject::JointConfiguration);
        assert!(result.is_ok());
        assert!(change.take_result().is_none());
    }
}
