//! Pending OIDC logins, which wait for the provider's callback.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use agent_acl::login::{OidcCallback, OidcSecrets, OidcStart};

/// Time that a user has to log in at the provider. Same as in Consul.
pub(super) const PENDING_TIME_MAX: Duration = Duration::from_secs(600);

/// Maximum number of pending logins. At the limit, a new login evicts the oldest instead of being refused. Any caller may start a
/// login, and eviction ensures that a flood of logins blocks other users only while it lasts.
const PENDING_MAX: usize = 4096;

/// A login that has begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PendingLogin {
    pub(super) start: OidcStart,
    pub(super) secrets: OidcSecrets,
}

/// Why a callback completes no pending login.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallbackError {
    #[error(
        "Expired or missing OAuth state: the login took too long, was already completed, or the leader changed; log in again"
    )]
    UnknownState,
    #[error("the login was started with a different AuthMethod or ClientNonce")]
    OtherClient,
}

/// The pending logins, oldest first.
#[derive(Default)]
pub(super) struct PendingLogins(Mutex<VecDeque<(Instant, PendingLogin)>>);

impl PendingLogins {
    pub(super) fn add(&self, login: PendingLogin, now: Instant) {
        let mut all = self.0.lock();
        while all.len() >= PENDING_MAX || all.front().is_some_and(|(begin, _)| is_over(*begin, now))
        {
            all.pop_front();
        }
        all.push_back((now, login));
    }

    /// Removes and returns the login of a callback. A login can be completed only once, and only by the client that started it.
    pub(super) fn take(
        &self,
        callback: &OidcCallback,
        now: Instant,
    ) -> Result<PendingLogin, CallbackError> {
        let found = self.remove(&callback.state.0);
        let found = found.filter(|(begin, _)| !is_over(*begin, now));
        let (_, login) = found.ok_or(CallbackError::UnknownState)?;
        let begun = (&login.start.method, &login.start.client_nonce);
        if begun == (&callback.method, &callback.client_nonce) {
            Ok(login)
        } else {
            Err(CallbackError::OtherClient)
        }
    }

    fn remove(&self, state: &str) -> Option<(Instant, PendingLogin)> {
        let mut all = self.0.lock();
        let mut states = all.iter().map(|(_, login)| login.secrets.state.0.as_str());
        let at = states.position(|pending| pending == state)?;
        all.remove(at)
    }
}

fn is_over(begin: Instant, now: Instant) -> bool {
    now.duration_since(begin) >= PENDING_TIME_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_types::Secret;

    fn add(pending: &PendingLogins, state: &str, now: Instant) {
        let secret = |text: &str| Secret(text.to_owned());
        let start = OidcStart {
            method: "corp".into(),
            client_nonce: "mine".into(),
            ..OidcStart::default()
        };
        let secrets = OidcSecrets {
            state: secret(state),
            nonce: secret("n"),
            verifier: secret("v"),
        };
        pending.add(PendingLogin { start, secrets }, now);
    }

    fn take(pending: &PendingLogins, state: &str, now: Instant) -> Result<(), CallbackError> {
        let callback = OidcCallback {
            method: "corp".into(),
            state: Secret(state.to_owned()),
            client_nonce: "mine".into(),
            ..OidcCallback::default()
        };
        pending.take(&callback, now).map(drop)
    }

    #[test]
    fn a_login_can_be_completed_only_once_and_before_it_expires() {
        let pending = PendingLogins::default();
        let begin = Instant::now();
        add(&pending, "a", begin);
        add(&pending, "b", begin);
        assert!(take(&pending, "c", begin).is_err());
        let before_end = begin + PENDING_TIME_MAX - Duration::from_secs(1);
        assert_eq!(take(&pending, "a", before_end), Ok(()));
        assert!(take(&pending, "a", before_end).is_err());
        assert!(take(&pending, "b", begin + PENDING_TIME_MAX).is_err());
    }

    #[test]
    fn only_the_client_that_started_a_login_can_complete_it() {
        let now = Instant::now();
        for (method, client_nonce) in [("other", "mine"), ("corp", "")] {
            let pending = PendingLogins::default();
            add(&pending, "a", now);
            let callback = OidcCallback {
                method: method.into(),
                state: Secret("a".into()),
                client_nonce: client_nonce.into(),
                ..OidcCallback::default()
            };
            let why = pending.take(&callback, now).unwrap_err();
            assert_eq!(why, CallbackError::OtherClient);
            assert!(take(&pending, "a", now).is_err(), "the first try ended it");
        }
    }

    #[test]
    fn new_login_evicts_the_oldest_pending_login_at_the_limit() {
        let pending = PendingLogins::default();
        let now = Instant::now();
        for number in 0..=PENDING_MAX {
            add(&pending, &number.to_string(), now);
        }
        assert_eq!(pending.0.lock().len(), PENDING_MAX);
        assert!(take(&pending, "0", now).is_err());
        assert!(take(&pending, "1", now).is_ok());
        add(&pending, "late", now + PENDING_TIME_MAX);
        assert_eq!(pending.0.lock().len(), 1);
    }
}
