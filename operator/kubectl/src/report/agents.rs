//! Collects the same data from the servers as `agent debug`, through the API server's pod proxy.

use std::io;
use std::time::Duration;

use agent_client::api::{Request, agent, autopilot, raft};
use futures::future::join_all;
use serde_json::Value;
use tokio::time::timeout;

use super::ReadError;
use super::collect::{Collector, bounded};
use super::logs::{Tail, read_lines};
use super::redact::Redactor;
use operator_kube::agents::{Target, proxy_request};
use operator_kube::client::Endless;

/// File names and the requests whose responses they hold. The names up to `metrics.json` match those in an archive of `agent
/// debug`.
fn queries() -> [(&'static str, Request<Value>); 7] {
    [
        ("agent.json", agent::self_()),
        ("host.json", agent::host()),
        ("members.json", agent::members().returning()),
        ("metrics.json", agent::metrics()),
        (
            "raft-configuration.json",
            raft::configuration().stale().returning(),
        ),
        (
            "autopilot-configuration.json",
            autopilot::configuration().stale().returning(),
        ),
        // `health` is not used, because it returns an error while a server is unhealthy.
        ("autopilot-state.json", autopilot::state().returning()),
    ]
}

/// Streams that are recorded for a while, as `agent debug` does.
fn streams() -> [(&'static str, Request); 2] {
    [
        ("metrics-recorded.json", agent::metrics_stream()),
        ("consul.log", agent::monitor("DEBUG")),
    ]
}

/// Maximum size of each recording. Those of all servers are in memory at the same time.
const RECORDING_BYTES_MAX: usize = 4 << 20;

impl Collector<'_> {
    /// Adds the servers' responses, and records their logs and metrics for the duration `recorded`.
    ///
    /// # Errors
    /// The archive cannot be written.
    pub(super) async fn agents(
        &mut self,
        servers: &[Target],
        recorded: Duration,
    ) -> io::Result<()> {
        let mut reached = Vec::new();
        for server in servers {
            if self.answers(server).await? {
                reached.push(server);
            }
        }
        if recorded.is_zero() {
            return Ok(());
        }
        let context = self.context;
        let redactor = &self.redactor;
        let recordings = reached.iter().flat_map(move |server| {
            streams().map(move |(name, request)| async move {
                let file = format!("agents/{}/{name}", server.pod);
                let (tail, ended) =
                    record(&context.client, redactor, server, &request, recorded).await;
                (file, tail, ended)
            })
        });
        let recordings = join_all(recordings).await;
        for (file, tail, ended) in recordings {
            self.add_log(&file, tail, ended)?;
        }
        Ok(())
    }

    /// Adds the responses of one server. Returns whether the server responded.
    async fn answers(&mut self, server: &Target) -> io::Result<bool> {
        for (name, request) in queries() {
            let file = format!("agents/{}/{name}", server.pod);
            match ask(&self.context.client, server, &request).await {
                Ok(answer) => {
                    let answer = match serde_json::from_str::<Value>(&answer) {
                        Ok(mut json) => {
                            self.redactor.json(&mut json);
                            format!("{json:#}\n")
                        }
                        Err(_) => self.redactor.text(&answer),
                    };
                    self.archive.add(&file, &answer)?;
                }
                Err(why) => {
                    self.gap(format!("{file}: {why}"));
                    // The first query needs no other server and only the weakest token. If it fails, the others would fail too.
                    if request.path == agent::SELF_PATH {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }
}

async fn ask(
    client: &kube::Client,
    server: &Target,
    request: &Request<Value>,
) -> Result<String, ReadError> {
    let request = proxy_request(server, request)?;
    bounded(client.request_text(request)).await
}

/// Records a streaming response for `duration`.
async fn record(
    client: &kube::Client,
    redactor: &Redactor,
    server: &Target,
    request: &Request,
    duration: Duration,
) -> (Tail, Result<(), ReadError>) {
    let mut tail = Tail::new(RECORDING_BYTES_MAX);
    let mut redactor = redactor.log();
    let read = async {
        let mut request = proxy_request(server, request)?;
        request.extensions_mut().insert(Endless);
        let answer = client.request_stream(request).await?;
        read_lines(answer, &mut redactor, &mut tail).await?;
        Err(ReadError::Closed)
    };
    // The timeout is the normal end. The read only returns earlier on an error.
    let ended = timeout(duration, read).await.unwrap_or(Ok(()));
    (tail, ended)
}
