//! The retry policy for failed requests.
//!
//! A cluster that has lost its leader returns errors until it elects a new one, and a restarting server refuses connections. Both
//! conditions are transient.

use std::time::Duration;

use agent_client::{Error, Response};
use agent_env::{Backoff, Random};
use tokio::time::{Instant, sleep};

/// How long requests are retried during an outage.
pub(crate) const OUTAGE_TIME_MAX: Duration = Duration::from_secs(180);
/// How long a read is retried after an error with an unknown cause.
pub(crate) const UNCLEAR_TIME_MAX: Duration = Duration::from_secs(10);
/// Pause after the first failure.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Maximum pause, not counting jitter.
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Phrases in the body of a 500 response that indicate a missing leader or a broken connection to the leader.
const OUTAGES: [&str; 11] = [
    "No cluster leader",
    "leadership",
    "node is not the leader",
    "Not ready to serve consistent reads",
    "No known Consul servers",
    "raft is already shutdown",
    "timed out",
    "timeout",
    "EOF",
    "connection re",
    "broken pipe",
];

/// Text of the error for an answer that is larger than the client accepts.
const TOO_LARGE: &str = "length limit exceeded";

/// Text in Consul's error for a kind of config entry that only newer versions have.
const UNKNOWN_KIND: &str = "invalid config entry kind";

/// Whether a request should be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// A retry would have the same result.
    Final,
    /// A retry may or may not succeed.
    Unclear,
    /// A retry will succeed once the cluster has recovered.
    Outage,
}

/// Why a request failed. Consul's answers and the client's errors have only text for it, which is parsed here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The cluster is unreachable, overloaded, or has no leader.
    Outage,
    /// Consul does not know the kind of config entry.
    UnknownKind,
    /// The requested ACL object does not exist, or the token of the request does not.
    AclNotFound,
    /// The answer is larger than the client accepts.
    TooLarge,
    /// Any other status 500.
    Internal,
    /// Anything else, such as a refusal or an invalid certificate.
    Other,
}

impl Cause {
    /// Decodes an error of the client.
    pub(crate) fn of(error: &Error) -> Self {
        match error {
            Error::Status { status, body } => Self::of_answer(status.as_u16(), body),
            Error::Connect { reason, .. } if reason.contains("certificate") => Self::Other,
            Error::Transport { reason, .. } if reason.contains(TOO_LARGE) => Self::TooLarge,
            Error::Connect { .. } | Error::Transport { .. } | Error::Timeout { .. } => Self::Outage,
            _ => Self::Other,
        }
    }

    /// Decodes an answer. `None` for a success.
    pub(crate) fn of_response(response: &Response) -> Option<Self> {
        let status = response.status;
        (!status.is_success())
            .then(|| Self::of_answer(status.as_u16(), &String::from_utf8_lossy(&response.body)))
    }

    fn of_answer(status: u16, body: &str) -> Self {
        match status {
            429 | 502..=504 => Self::Outage,
            403 if body.contains("ACL not found") => Self::AclNotFound,
            _ if body.contains(UNKNOWN_KIND) => Self::UnknownKind,
            500 if OUTAGES.iter().any(|words| body.contains(words)) => Self::Outage,
            500 => Self::Internal,
            _ => Self::Other,
        }
    }
}

/// Classifies a result for retrying.
pub(crate) fn judge(result: &Result<Response, Error>) -> Verdict {
    let cause = match result {
        Ok(response) => Cause::of_response(response),
        Err(error) => Some(Cause::of(error)),
    };
    match cause {
        Some(Cause::Outage) => Verdict::Outage,
        Some(Cause::Internal) => Verdict::Unclear,
        Some(Cause::UnknownKind | Cause::AclNotFound | Cause::TooLarge | Cause::Other) | None => {
            Verdict::Final
        }
    }
}

/// Retries `send` with backoff until its result is final. Gives up after `outage_max` during an outage, and after `unclear_max`
/// for errors with an unknown cause.
pub(crate) async fn until_final<F>(
    random: &dyn Random,
    outage_max: Duration,
    unclear_max: Duration,
    mut send: impl FnMut() -> F,
) -> Result<Response, Error>
where
    F: Future<Output = Result<Response, Error>>,
{
    let began = Instant::now();
    let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    loop {
        let result = send().await;
        let longest = match judge(&result) {
            Verdict::Final => return result,
            Verdict::Unclear => unclear_max.min(outage_max),
            Verdict::Outage => outage_max,
        };
        let pause = backoff.next_pause(random);
        if began.elapsed() + pause > longest {
            return result;
        }
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_client::Client;
    use agent_env::SeededRandom;
    use agent_testing::{ScriptedAnswer, ScriptedServer};
    use hyper::{HeaderMap, StatusCode};

    fn answer(status: u16, body: &'static str) -> Response {
        Response {
            status: StatusCode::from_u16(status).expect("a status"),
            headers: HeaderMap::new(),
            body: body.into(),
        }
    }

    #[test]
    fn leader_loss_is_distinguished_from_rejections() {
        for (status, body, wanted) in [
            (200, "[]", Verdict::Final),
            (403, "Permission denied", Verdict::Final),
            (429, "", Verdict::Outage),
            (503, "busy", Verdict::Outage),
            (500, "No cluster leader", Verdict::Outage),
            (500, "rpc error making call: EOF", Verdict::Outage),
            (
                500,
                "rpc error making call: Invalid Policy",
                Verdict::Unclear,
            ),
        ] {
            assert_eq!(judge(&Ok(answer(status, body))), wanted, "{status} {body}");
        }
    }

    /// The final status (0 for none) and the number of requests.
    async fn send(answers: &[ScriptedAnswer]) -> (u16, usize) {
        let server = ScriptedServer::start(answers).await;
        let client = Client::new(&server.address).expect("an address");
        let random = SeededRandom::new(1);
        let longest = OUTAGE_TIME_MAX;
        let get = || client.get("/v1/kv/a");
        let result = until_final(&random, longest, longest, get).await;
        let status = result.map_or(0, |response| response.status.as_u16());
        (status, server.lines().len())
    }

    #[tokio::test]
    async fn requests_are_retried_during_an_outage_but_not_after_a_rejection() {
        let outage = [(0, ""), (500, "No cluster leader"), (200, "[]")];
        assert_eq!(send(&outage).await, (200, 3));
        let refused = [(403, "Permission denied"), (200, "")];
        assert_eq!(send(&refused).await, (403, 1));
    }

    #[tokio::test]
    async fn oversized_response_is_not_retried() {
        let server = ScriptedServer::start(&[(200, "0123456789")]).await;
        let client = Client::new(&server.address).expect("an address");
        let result = client.with_answer_bytes_max(5).get("/v1/kv/a").await;
        assert_eq!(
            Cause::of(result.as_ref().expect_err("too large")),
            Cause::TooLarge
        );
        assert_eq!(judge(&result), Verdict::Final);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_stop_sooner_for_an_unknown_error_than_for_an_outage() {
        let random = SeededRandom::new(1);
        for (body, longest) in [
            ("No cluster leader", OUTAGE_TIME_MAX),
            ("invalid config entry", UNCLEAR_TIME_MAX),
        ] {
            let began = Instant::now();
            let send = || async move { Ok(answer(500, body)) };
            let result = until_final(&random, OUTAGE_TIME_MAX, UNCLEAR_TIME_MAX, send).await;
            assert!(result.is_ok());
            let took = began.elapsed();
            assert!(longest / 4 < took && took <= longest, "{body}: {took:?}");
        }
    }
}
