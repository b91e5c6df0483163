//! Go profiles (pprof). Consul's agents have them; this project's agents answer with an error.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{CaptureError, Plan};
use agent_client::Error;
use agent_client::api::{Request, agent};

/// Extra time that a response may take beyond the duration of its profile.
const SLACK: Duration = Duration::from_secs(30);

/// Collects a CPU profile and a trace over the whole duration, and heap and goroutine profiles at each interval.
pub(super) async fn capture(plan: &Plan, end: Instant) -> Result<(), CaptureError> {
    if !plan.wants("pprof") {
        return Ok(());
    }
    // Fetch the heap profile first, to fail early: an agent that does not serve it serves no other profile either.
    download(plan, agent::profile("heap"), "heap.prof", SLACK).await?;
    let seconds = plan.duration.as_secs().to_string();
    let long = plan.duration + SLACK;
    let profile = agent::profile("profile").param("seconds", &seconds);
    let trace = agent::profile("trace").param("seconds", &seconds);
    let (profile, trace, regular) = tokio::join!(
        download(plan, profile, "profile.prof", long),
        download(plan, trace, "trace.out", long),
        at_intervals(plan, end),
    );
    profile.and(trace).and(regular)
}

async fn at_intervals(plan: &Plan, end: Instant) -> Result<(), CaptureError> {
    let mut next = Instant::now() + plan.interval;
    while next <= end {
        sleep_until(next).await;
        next += plan.interval;
        let folder = jiff::Timestamp::now().strftime("%Y-%m-%dT%H-%M-%SZ");
        for name in ["heap", "goroutine"] {
            let file = format!("{folder}/{name}.prof");
            download(plan, agent::profile(name), &file, SLACK).await?;
        }
    }
    Ok(())
}

/// Downloads a profile into a file.
async fn download(
    plan: &Plan,
    request: Request,
    file: &str,
    time: Duration,
) -> Result<(), CaptureError> {
    match plan.client.with_timeout(time).execute(&request).await {
        Ok(response) => {
            let written = plan.write(file, &response.body);
            written.map_err(CaptureError::ProfileNotWritten)
        }
        Err(Error::Status { body, .. }) => Err(CaptureError::ProfileRefused(body)),
        Err(source) => Err(CaptureError::Request {
            target: "pprof",
            source,
        }),
    }
}
