//! The retry policy for cloud requests.

use std::time::Duration;

use hyper::StatusCode;
use tokio::time::{Instant, sleep};

use super::transport::{Answer, NoAnswer, Stage};
use agent_env::{OsRandom, Random, doubled, with_jitter};

/// Backoff after the first attempt. It doubles with each further attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// Maximum backoff.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// AWS error codes that indicate a transient error, regardless of the HTTP status.
const TEMPORARY_CODES: [&str; 12] = [
    "ConditionalRequestConflict",
    "EC2ThrottledException",
    "IDPCommunicationError",
    "InternalError",
    "OperationAborted",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

/// A retry policy. All requests that use it are idempotent.
#[derive(Debug, Clone, Copy)]
pub struct Retries {
    /// Pause after the first attempt.
    pub first_pause: Duration,
    /// No attempt starts later than this after the first one.
    pub time_max: Duration,
    /// Whether connection failures are retried too.
    pub connects: bool,
    /// Statuses that are transient for this server, besides the usual ones.
    pub more_statuses: &'static [u16],
}

impl Retries {
    /// The policy for interactive commands. Connection failures are reported immediately, because the usual cause is a wrong
    /// address.
    pub const COMMAND: Self = Self {
        first_pause: FIRST_PAUSE,
        time_max: Duration::from_secs(60),
        connects: false,
        more_statuses: &[],
    };
    /// The policy for unattended jobs. It also retries connection failures, because the storage may be restarting.
    pub const JOB: Self = Self {
        first_pause: FIRST_PAUSE,
        time_max: Duration::from_secs(300),
        connects: true,
        more_statuses: &[],
    };
    /// The policy for `retry_join`, which starts over after its own interval. A request that times out is retried once, and both
    /// attempts fit into the time limit of a search.
    pub(crate) const DISCOVERY: Self = Self {
        time_max: Duration::from_secs(30),
        ..Self::JOB
    };

    /// Disables retries after connection failures. Use it for a server that may not exist, if the caller has a fallback.
    pub(crate) fn without_connects(self) -> Self {
        Self {
            connects: false,
            ..self
        }
    }

    /// Retries a request until the result is not a transient error, or until the time limit is reached.
    ///
    /// # Errors
    /// The last attempt had no answer.
    pub async fn run<F>(&self, send: impl Fn() -> F) -> Result<Answer, NoAnswer>
    where
        F: Future<Output = Result<Answer, NoAnswer>>,
    {
        let began = Instant::now();
        let mut attempts = 1;
        loop {
            let result = send().await;
            let pause = if self.is_temporary(&result) {
                self.pause(attempts, began.elapsed(), &OsRandom)
            } else {
                None
            };
            let asked = result.as_ref().ok().and_then(|answer| answer.retry_after);
            let pause = pause.map(|pause| pause.max(asked.unwrap_or_default()));
            let Some(pause) = pause.filter(|pause| began.elapsed() + *pause <= self.time_max)
            else {
                return match result {
                    Ok(answer) => Ok(Answer { attempts, ..answer }),
                    // Do not add the number of attempts. It was the request for credentials that failed, and its error already
                    // has that number.
                    Err(error) if error.stage == Stage::Credentials => Err(error),
                    Err(error) => Err(NoAnswer {
                        text: error.text + &after(attempts),
                        ..error
                    }),
                };
            };
            sleep(pause).await;
            attempts += 1;
        }
    }

    /// Whether the result is a transient error.
    pub(crate) fn is_temporary(&self, result: &Result<Answer, NoAnswer>) -> bool {
        match result {
            Ok(answer) => {
                self.more_statuses.contains(&answer.status.as_u16()) || is_temporary(answer)
            }
            Err(NoAnswer { stage, .. }) => match stage {
                Stage::Credentials | Stage::Settings => false,
                Stage::Connecting => self.connects,
                Stage::Connected => true,
            },
        }
    }

    /// The backoff after `attempts` attempts, of which the first started `elapsed` ago. Returns `None` when the time limit is
    /// reached. Half of the backoff is jitter, so that clients that failed together do not retry together.
    fn pause(&self, attempts: u32, elapsed: Duration, random: &dyn Random) -> Option<Duration> {
        let longest = doubled(self.first_pause, PAUSE_MAX, attempts.saturating_sub(1));
        let pause = with_jitter(longest / 2, random);
        (elapsed + pause <= self.time_max).then_some(pause)
    }
}

/// The suffix for an error message that gives the number of attempts, if there were several.
pub fn after(attempts: u32) -> String {
    match attempts {
        0 | 1 => String::new(),
        _ => format!(" (after {attempts} attempts)"),
    }
}

fn is_temporary(answer: &Answer) -> bool {
    if answer.status.is_success() {
        return false;
    }
    let status = matches!(
        answer.status,
        StatusCode::REQUEST_TIMEOUT
            | StatusCode::TOO_MANY_REQUESTS
            | StatusCode::INTERNAL_SERVER_ERROR
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
    );
    let json: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    // ECS returns the error code in JSON, sometimes prefixed with a namespace.
    let of_ecs = || Some(json["__type"].as_str()?.rsplit('#').next()?.to_owned());
    let code = answer.code().or_else(of_ecs).unwrap_or_default();
    // Compute Engine throttles with 403.
    let reason = json["error"]["errors"][0]["reason"].as_str();
    let is_throttled = matches!(reason, Some("rateLimitExceeded" | "userRateLimitExceeded"));
    // STS also rejects valid tokens while it cannot fetch the cluster's public keys.
    let lacks_keys = code == "InvalidIdentityToken"
        && answer
            .text("Message")
            .is_some_and(|why| why.contains("retrieve verification key"));
    status || lacks_keys || is_throttled || TEMPORARY_CODES.contains(&code.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_env::SeededRandom;
    use bytes::Bytes;

    #[test]
    fn only_transient_errors_are_retried() {
        let answer = |status: u16, code: &str| {
            let body = format!("<Error><Code>{code}</Code></Error>");
            Ok(Answer {
                status: StatusCode::from_u16(status).expect("a status"),
                body: Bytes::from(body),
                retry_after: None,
                attempts: 1,
            })
        };
        for (status, code, again) in [
            (200, "", false),
            (400, "RequestTimeout", true),
            (400, "ExpiredToken", false),
            (400, "InvalidIdentityToken", false),
            (400, "Throttling", true),
            (403, "SignatureDoesNotMatch", false),
            (404, "NoSuchKey", false),
            (409, "ConditionalRequestConflict", true),
            (412, "PreconditionFailed", false),
            (500, "InternalError", true),
            (501, "NotImplemented", false),
            (503, "SlowDown", true),
            (504, "", true),
        ] {
            let found = Retries::COMMAND.is_temporary(&answer(status, code));
            assert_eq!(found, again, "{status} {code}");
        }
        for (stage, command, job) in [
            (Stage::Credentials, false, false),
            (Stage::Settings, false, false),
            (Stage::Connecting, false, true),
            (Stage::Connected, true, true),
        ] {
            let text = String::new();
            let result = Err(NoAnswer { stage, text });
            assert_eq!(Retries::COMMAND.is_temporary(&result), command);
            assert_eq!(Retries::JOB.is_temporary(&result), job);
        }
    }

    #[test]
    fn backoff_grows_and_stops_at_the_time_limit() {
        let random = SeededRandom::new(3);
        let retries = Retries::COMMAND;
        let mut elapsed = Duration::ZERO;
        let mut pauses = Vec::new();
        for attempts in 1.. {
            let Some(pause) = retries.pause(attempts, elapsed, &random) else {
                break;
            };
            elapsed += pause;
            pauses.push(pause);
        }
        assert!(elapsed <= retries.time_max, "{elapsed:?}");
        assert!((6..16).contains(&pauses.len()), "{pauses:?}");
        assert!(pauses[0] >= FIRST_PAUSE / 2 && pauses[0] <= FIRST_PAUSE);
        assert!(pauses[5] >= PAUSE_MAX / 2, "{pauses:?}");
        assert!(pauses.iter().all(|pause| *pause <= PAUSE_MAX), "{pauses:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn discovery_retries_after_connection_failures_and_timeouts() {
        for (stage, takes) in [
            (Stage::Connecting, Duration::ZERO),
            (Stage::Connected, crate::api::TIME_MAX),
        ] {
            let began = Instant::now();
            let send = || async move {
                sleep(takes).await;
                let text = String::new();
                Err(NoAnswer { stage, text })
            };
            let error = Retries::DISCOVERY
                .run(send)
                .await
                .err()
                .expect("no answer")
                .text;
            assert!(error.contains("attempts"), "{error}");
            assert!(began.elapsed() < crate::SEARCH_TIME_MAX);
        }
    }
}
