//! Retries of a request until the agent accepts it.
//!
//! A Kubernetes Job connects through the Service of the ready servers, and may start at the same time as those servers. The Job's
//! node may learn about the first ready server slightly later than other nodes do. The Job itself runs only once, so it must
//! retry the request.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use agent_client::{Error, Response};

/// Maximum time that a job waits for the agent to accept its request.
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(30);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// Sends a request with `send`. For a job (`is_job`), retries for up to 30 s, but only if connecting fails or the response has a
/// `Retry-After` header. A request that may have been executed is never sent twice.
///
/// # Errors
/// The error of the last attempt.
pub async fn send_until_accepted<F>(
    is_job: bool,
    mut send: impl FnMut() -> F,
) -> Result<Response, Error>
where
    F: Future<Output = Result<Response, Error>>,
{
    let deadline = Instant::now() + ACCEPT_TIME_MAX;
    loop {
        let result = send().await;
        let not_done = match &result {
            Err(Error::Connect { .. }) => true,
            Ok(response) => asks_for_retry(response),
            Err(_) => false,
        };
        let next = Instant::now() + PAUSE;
        if !not_done || !is_job || next >= deadline {
            return result;
        }
        sleep_until(next).await;
    }
}

/// Whether the agent never got a request, or has refused it. After any other failure the result is unknown.
pub fn was_not_applied(sent: &Result<Response, Error>) -> bool {
    match sent {
        Ok(response) => response.status.is_client_error() || asks_for_retry(response),
        Err(error) => error.is_before_sending(),
    }
}

fn asks_for_retry(response: &Response) -> bool {
    response.headers.contains_key("retry-after")
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_client::Client;
    use agent_testing::ScriptedServer;

    /// A client of an address that refuses connections.
    async fn unreachable() -> Client {
        let listener = (tokio::net::TcpListener::bind("127.0.0.1:0").await).expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        drop(listener);
        Client::new(&address).expect("an address")
    }

    /// Uses the next client for each attempt, and the last client for all remaining attempts. Returns the result and the number
    /// of attempts.
    async fn send(is_job: bool, clients: &[Client]) -> (Result<Response, Error>, usize) {
        let mut tries = 0;
        let result = send_until_accepted(is_job, || {
            let client = clients[tries.min(clients.len() - 1)].clone();
            tries += 1;
            async move { client.put("/v1/snapshot", "state").await }
        });
        let result = result.await;
        (result, tries)
    }

    #[tokio::test]
    async fn snapshot_job_retries_until_the_agent_accepts_connections() {
        let script = ScriptedServer::start(&[(200, "")]).await;
        let there = Client::new(&script.address).expect("an address");
        let (result, tries) = send(true, &[unreachable().await, there]).await;
        assert_eq!(result.expect("an answer").status.as_u16(), 200);
        assert_eq!(tries, 2);
    }

    #[tokio::test]
    async fn snapshot_job_retries_if_the_response_has_a_retry_after_header() {
        let script = ScriptedServer::start(&[(503, "busy"), (200, "")]).await;
        let busy = Client::new(&script.address).expect("an address");
        let (result, tries) = send(true, &[busy]).await;
        assert_eq!(result.expect("an answer").status.as_u16(), 200);
        assert_eq!(tries, 2);
    }

    #[tokio::test]
    async fn a_request_that_may_have_arrived_is_not_sent_again() {
        let script = ScriptedServer::start(&[(0, ""), (200, "")]).await;
        let there = Client::new(&script.address).expect("an address");
        let (result, tries) = send(true, &[unreachable().await, there]).await;
        assert!(matches!(result, Err(Error::Transport { .. })), "{result:?}");
        assert_eq!(tries, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn snapshot_job_stops_retrying_after_30_seconds() {
        let began = Instant::now();
        let (result, tries) = send(true, &[unreachable().await]).await;
        assert!(matches!(result, Err(Error::Connect { .. })), "{result:?}");
        assert!(tries > 10, "{tries}");
        assert!(began.elapsed() <= ACCEPT_TIME_MAX, "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn request_is_not_retried_outside_a_kubernetes_job() {
        let (result, tries) = send(false, &[unreachable().await]).await;
        assert!(matches!(result, Err(Error::Connect { .. })), "{result:?}");
        assert_eq!(tries, 1);
    }
}
