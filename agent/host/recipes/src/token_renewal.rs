//! Keeps a valid token in the sink file until the command is stopped.
//!
//! A token is replaced after half of its lifetime, and is then left to expire. So a reader has the other half to notice the new
//! token, and an outage that is shorter than that half does no harm.

use std::pin::pin;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use agent_env::{Backoff, OsRandom};

/// Interval of the check whether the token still exists. Each check is one read on the leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Pause after the first failure. It doubles up to [`RETRY_PAUSE_MAX`], and jitter adds as much again.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Time for which a failed logout is retried. Kubernetes kills a container 30 seconds after SIGTERM by default.
const LOGOUT_TIME_MAX: Duration = Duration::from_secs(5);

/// The token of a login.
pub struct Token {
    /// The secret ID.
    pub secret: String,
    /// `None` if the token does not expire.
    pub lifetime: Option<Duration>,
}

impl Token {
    /// Reads the response to a login. Both of its times come from the server, so the local clock need not agree with it.
    pub fn from_response(response: &Value) -> Self {
        let time = |key: &str| response[key].as_str()?.parse::<Timestamp>().ok();
        let lifetime = time("ExpirationTime").zip(time("CreateTime"));
        Self {
            secret: response["SecretID"].as_str().unwrap_or_default().to_owned(),
            lifetime: lifetime.and_then(|(end, start)| end.duration_since(start).try_into().ok()),
        }
    }
}

/// The requests and the sink file. Errors are messages for the user. Tests use a fake.
pub trait Logins {
    /// Logs in, and stores the token in the sink file.
    fn log_in(&mut self) -> impl Future<Output = Result<Token, String>>;
    /// Whether the servers accept this token.
    fn is_valid(&mut self, secret: &str) -> impl Future<Output = Result<bool, String>>;
    /// Deletes this token. Succeeds if it is gone already.
    fn log_out(&mut self, secret: &str) -> impl Future<Output = Result<(), String>>;
    /// Prints a line of the log.
    fn log(&mut self, text: &str);
}

/// The tokens that may still be valid.
struct Tokens {
    /// The token in the sink file.
    current: Option<String>,
    previous: Option<String>,
    /// When the next login is due. `None` if the current token does not expire.
    login_at: Option<Instant>,
}

/// Renews the token until `stop` completes, and then logs out. `inherited` is the token that an earlier run left in the sink file.
///
/// # Errors
/// The logout failed.
pub async fn run(
    logins: &mut impl Logins,
    inherited: Option<String>,
    stop: impl Future,
) -> Result<(), String> {
    let mut stop = pin!(stop);
    let mut tokens = Tokens {
        current: inherited,
        previous: None,
        login_at: Some(Instant::now()),
    };

    let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
    loop {
        // A stop does not interrupt this, because the token of an abandoned login could not be logged out.
        let wake_at = match tokens.refresh(logins).await {
            Ok(()) => {
                backoff.reset();
                let check_at = Instant::now() + CHECK_INTERVAL;
                check_at.min(tokens.login_at.unwrap_or(check_at))
            }
            Err(error) => {
                logins.log(&format!("{error}; retrying"));
                Instant::now() + backoff.next_pause(&OsRandom)
            }
        };

        tokio::select! {
            biased;
            _ = &mut stop => return tokens.log_out(logins).await,
            () = sleep_until(wake_at) => {}
        }
    }
}

impl Tokens {
    /// Logs in if that is due, or if the current token is no longer valid.
    async fn refresh(&mut self, logins: &mut impl Logins) -> Result<(), String> {
        let now = Instant::now();
        let is_due = self.login_at.is_some_and(|at| at <= now);
        if !is_due && let Some(secret) = &self.current {
            if logins.is_valid(secret).await? {
                return Ok(());
            }
            logins.log("The token is no longer valid; logging in again");
            self.login_at = Some(now);
        }

        let token = logins.log_in().await?;
        self.previous = self.current.replace(token.secret);
        self.login_at = token.lifetime.map(|lifetime| now + lifetime / 2);
        Ok(())
    }

    async fn log_out(self, logins: &mut impl Logins) -> Result<(), String> {
        let deadline = Instant::now() + LOGOUT_TIME_MAX;
        for secret in self.current.iter().chain(&self.previous) {
            while let Err(error) = logins.log_out(secret).await {
                if Instant::now() >= deadline {
                    return Err(error);
                }
                sleep(RETRY_PAUSE_MIN).await;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ops::Range;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Servers that issue the tokens `0`, `1` and so on. Times are seconds since the start.
    struct Fake {
        start: Instant,
        lifetime: Option<Duration>,
        outage: Range<u64>,
        /// When the first token is deleted.
        deletion: u64,
        logins: Vec<u64>,
        logouts: BTreeMap<String, u64>,
    }

    impl Fake {
        fn new(lifetime: Option<Duration>) -> Self {
            Fake {
                start: Instant::now(),
                lifetime,
                outage: 0..0,
                deletion: u64::MAX,
                logins: Vec::new(),
                logouts: BTreeMap::new(),
            }
        }

        /// The time of a request that gets a response.
        fn request(&self) -> Result<u64, String> {
            let now = self.start.elapsed().as_secs();
            if self.outage.contains(&now) {
                return Err("No cluster leader".to_owned());
            }
            Ok(now)
        }

        async fn run_for(&mut self, seconds: u64) -> Result<(), String> {
            run(self, None, sleep(Duration::from_secs(seconds))).await
        }
    }

    impl Logins for Fake {
        async fn log_in(&mut self) -> Result<Token, String> {
            let secret = self.logins.len().to_string();
            self.logins.push(self.request()?);
            let lifetime = self.lifetime;
            Ok(Token { secret, lifetime })
        }

        async fn is_valid(&mut self, secret: &str) -> Result<bool, String> {
            Ok(self.request()? < self.deletion || secret != "0")
        }

        async fn log_out(&mut self, secret: &str) -> Result<(), String> {
            self.logouts.insert(secret.to_owned(), self.request()?);
            Ok(())
        }

        fn log(&mut self, _: &str) {}
    }

    #[tokio::test(start_paused = true)]
    async fn token_is_replaced_at_half_its_lifetime_and_stays_valid_until_the_stop() {
        let mut fake = Fake::new(Some(HOUR));
        fake.run_for(4000).await.unwrap();

        assert_eq!(fake.logins, [0, 1800, 3600]);
        let unexpired = [("1".to_owned(), 4000), ("2".to_owned(), 4000)];
        assert_eq!(fake.logouts, BTreeMap::from(unexpired));
    }

    #[tokio::test(start_paused = true)]
    async fn login_that_is_due_in_an_outage_follows_soon_after_it() {
        for (outage, count) in [(0..600, 1), (1000..2000, 2)] {
            let mut fake = Fake::new(Some(HOUR));
            fake.outage = outage.clone();
            fake.run_for(2100).await.unwrap();

            assert_eq!(fake.logins.len(), count);
            let delay = fake.logins[count - 1] - outage.end;
            assert!(delay <= 2 * RETRY_PAUSE_MAX.as_secs(), "{delay}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn deleted_token_is_replaced_but_an_outage_is_not_taken_for_a_deletion() {
        let mut fake = Fake::new(None);
        fake.outage = 100..200;
        fake.deletion = 500;
        fake.run_for(1000).await.unwrap();

        assert_eq!(fake.logins.len(), 2);
        assert!((500..=515).contains(&fake.logins[1]), "{:?}", fake.logins);
    }

    #[tokio::test(start_paused = true)]
    async fn logout_is_retried_for_a_limited_time() {
        for (end, is_logged_out) in [(102, true), (200, false)] {
            let mut fake = Fake::new(Some(HOUR));
            fake.outage = 99..end;
            assert_eq!(fake.run_for(100).await.is_ok(), is_logged_out);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn token_of_an_earlier_run_is_replaced_and_logged_out_at_the_stop() {
        let mut fake = Fake::new(None);
        let inherited = Some("earlier".to_owned());
        run(&mut fake, inherited, sleep(HOUR)).await.unwrap();

        assert_eq!(fake.logins, [0]);
        assert_eq!(fake.logouts["earlier"], 3600);
    }

    #[test]
    fn lifetime_is_the_time_from_creation_to_expiration() {
        let mut response = serde_json::json!({"CreateTime": "2020-01-01T12:00:00.5+02:00"});
        assert_eq!(Token::from_response(&response).lifetime, None);

        response["ExpirationTime"] = "2020-01-01T11:00:00.5Z".into();
        let hour = Duration::from_secs(3600);
        assert_eq!(Token::from_response(&response).lifetime, Some(hour));
    }
}
