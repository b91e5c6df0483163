//! Go profiles (pprof). Consul's agents have them; this project's agents answer with an error.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{Capture, Cause};
use agent_client::Error;
use agent_client::api::{Request, agent};

/// Extra time that a response may take beyond the duration of its profile.
const SLACK: Duration = Duration::from_secs(30);

/// Collects a CPU profile and a trace over the whole duration, and heap and goroutine profiles at each interval.
pub(super) async fn collect(capture: &Capture, end: Instant) -> Result<(), Cause> {
    // Fetch the heap profile first, to fail early: an agent that does not serve it serves no other profile either.
    download(capture, agent::profile("heap"), "heap.prof", SLACK).await?;
    let seconds = capture.duration.as_secs().to_string();
    let long = capture.duration + SLACK;
    let profile = agent::profile("profile").param("seconds", &seconds);
    let trace = agent::profile("trace").param("seconds", &seconds);
    let (profile, trace, regular) = tokio::join!(
        download(capture, profile, "profile.prof", long),
        download(capture, trace, "trace.out", long),
        at_intervals(capture, end),
    );
    profile.and(trace).and(regular)
}

async fn at_intervals(capture: &Capture, end: Instant) -> Result<(), Cause> {
    let mut next = Instant::now() + capture.interval;
    while next <= end {
        sleep_until(next).await;
        next += capture.interval;
        let folder = jiff::Timestamp::now().strftime("%Y-%m-%dT%H-%M-%SZ");
        for name in ["heap", "goroutine"] {
            let file = format!("{folder}/{name}.prof");
            download(capture, agent::profile(name), &file, SLACK).await?;
        }
    }
    Ok(())
}

/// Downloads a profile into a file.
async fn download(
    capture: &Capture,
    request: Request,
    file: &str,
    time: Duration,
) -> Result<(), Cause> {
    match capture.client.with_timeout(time).execute(&request).await {
        Ok(response) => Ok(capture.write(file, &response.body)?),
        Err(Error::Status { body, .. }) => Err(Cause::ProfileRefused(body)),
        Err(error) => Err(error.into()),
    }
}
